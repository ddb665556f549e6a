//! Checks that the site converges after the faults have ended (L1).

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt;
use statemachine::command::{Actor, Command, Request};
use statemachine::fold::Decision;
use statemachine::ids::VmId;
use statemachine::state::Liveness;
use statemachine::{HostId, Seq};

use super::Checker;
use super::log::{READ_BATCHES, READ_BYTES};
use crate::sim::coverage::CoveragePoint;
use crate::sim::hardware::{Vmm, VmmState};
use crate::sim::host::{Host, SimNode};

impl Checker {
    /// Checks L1 and the end-of-run invariants. Returns the reason while the site has not converged.
    pub fn check_converged(&mut self, hosts: &BTreeMap<HostId, Host>) -> Result<(), String> {
        let mut folds = Vec::new();
        for host in hosts.values() {
            let Some(hostd) = host.hostd() else { return Err(format!("host {} has not started", host.id)) };
            folds.push((host.id, hostd.node.fold()));
        }
        let is_ready_leader =
            |host: &Host| host.hostd().is_some_and(|it| it.node.leadership().borrow().ready_session().is_some());
        if hosts.values().filter(|host| is_ready_leader(host)).count() != 1 {
            return Err("no single leader".to_owned());
        }
        for (id, fold) in &folds {
            if fold.head != self.fold.head {
                return Err(format!("host {id} is at {}, the log at {}", fold.head.seq, self.fold.head.seq));
            }
        }
        if let Some((seq, key)) = self.unverified_acks.first_key_value() {
            return Err(format!("{key}, acknowledged as batch {seq}, is not in the log"));
        }
        self.check_desired_state(hosts)?;
        hosts
            .values()
            .filter_map(|host| Some((host.id, host.hostd()?)))
            .for_each(|(id, it)| self.check_serves_whole_log(id, &it.node));
        Ok(())
    }

    /// E1: whatever a host was away for, purged or not, its stream from the oldest event to the head is the log, byte for byte.
    fn check_serves_whole_log(&mut self, host: HostId, node: &SimNode) {
        let trimmed_upto = self.fold.state.site.as_ref().map_or(Seq(0), |site| site.trimmed_upto);
        let mut after = Seq(node.events().oldest().0.saturating_sub(1));
        if after > trimmed_upto {
            return self.record_violation(
                "E1",
                format!("host {host} serves nothing up to {after}, and {trimmed_upto} is trimmed"),
            );
        }
        self.coverage.add(CoveragePoint::TrimmedStreams, u64::from(after > Seq(0)));
        while after < self.fold.head.seq {
            let read = node.events().read(after, READ_BATCHES, READ_BYTES).now_or_never();
            let Some(Ok(batches)) = read else {
                return self
                    .record_violation("E1", format!("host {host} does not serve what follows {after}: {read:?}"));
            };
            if batches.is_empty() {
                return self.record_violation("E1", format!("host {host} serves nothing after {after}"));
            }
            for stored in batches {
                let log_point = self.log_points.get(stored.seq.0 as usize);
                if stored.seq != after.next()
                    || log_point.is_none_or(|log_point| log_point.hash != stored.encoded.hash())
                {
                    return self.record_violation(
                        "E1",
                        format!("host {host} serves another batch {} than the log", stored.seq),
                    );
                }
                after = stored.seq;
            }
        }
    }

    fn can_be_placed(&self, vm: VmId) -> bool {
        let Some((host, _)) = self.fold.state.hosts.iter().next() else { return false };
        let command = Command::VmPlace { vm };
        let request = Request { actor: Actor::LeaderTask(*host), origin: *host, idempotency: None, command };
        !matches!(self.fold.decide(&request, self.fold.stamp.wall_ms), Decision::Rejected(_))
    }

    /// Each guest that is suspended on this host has its file, and nothing else is kept.
    fn check_suspension_files(&self, host: &Host) -> Result<(), String> {
        let suspended_guests =
            self.fold.state.suspensions.iter().filter(|(_, it)| it.host == host.id && it.saved_file().is_some());
        let suspended_guests: BTreeSet<_> = suspended_guests.map(|(vm, it)| (*vm, it.id)).collect();
        let files = host.hardware.machine().suspension_files.clone();
        match suspended_guests == files {
            true => Ok(()),
            false => {
                Err(format!("host {} has the suspended guests {suspended_guests:?}, but files for {files:?}", host.id))
            }
        }
    }

    fn check_desired_state(&self, hosts: &BTreeMap<HostId, Host>) -> Result<(), String> {
        for (id, host) in self.fold.state.hosts.iter() {
            if host.liveness != Liveness::Alive {
                return Err(format!("host {id} is {:?}", host.liveness));
            }
        }
        let mut running = BTreeMap::new();
        for host in hosts.values() {
            self.check_suspension_files(host)?;
            let machine = host.hardware.machine();
            let is_in_transfer =
                |vmm: &Vmm| vmm.paused_for_migration.is_some() || matches!(vmm.state, VmmState::Incoming { .. });
            if let Some((vm, _)) = machine.vmms.iter().find(|(_, vmm)| is_in_transfer(vmm)) {
                return Err(format!("VM {vm} is still being migrated or suspended on host {}", host.id));
            }
            running.extend(machine.vmms.iter().map(|(vm, vmm)| (*vm, vmm.may_run_vcpus(host.hardware.now()))));
        }
        for (id, vm) in self.fold.state.vms.iter() {
            let should_run = vm.desired == statemachine::state::Desired::Running;
            match (should_run, running.get(id)) {
                (true, Some(true)) | (false, None) => {}
                // No host has capacity for the VM, as the decider confirms.
                (true, None) if vm.permit.is_none() && !self.can_be_placed(*id) => {}
                (true, state) => return Err(format!("vm {} should run, and is {state:?}", vm.name)),
                (false, Some(_)) => return Err(format!("vm {} should not run, and does", vm.name)),
            }
        }
        Ok(())
    }
}

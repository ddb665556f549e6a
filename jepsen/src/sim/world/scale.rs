//! A site of up to 500 hosts without faults, in which the leader's work is counted. The checker does not run, because
//! it would take longer than the hosts.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::{Context, ensure};
use jepsen_bench::process::thread_cpu_time;
use statemachine::HostId;
use statemachine::command::{Actor, Command, HostCandidate, HostChange, Request};
use statemachine::state::{Fingerprint, Liveness, TokenPurpose};

use super::World;
use super::bootstrap::secret_hash;
use crate::sim::clock::SimulatedClock;
use crate::sim::host::{Host, Hostd, boot_id, facts};
use crate::sim::network::traffic::Traffic;
use crate::sim::{STEP_MS, panics};

const VOTERS: usize = 3;
const SETUP_TIMEOUT_MS: u64 = 120_000;
/// For the last reports of the new hosts.
const SETTLE_MS: u64 = 3_000;

/// What the leader did during one measurement.
pub(crate) struct LeaderWork {
    pub traffic: Traffic,
    pub commits: u64,
    /// The CPU time of its steps, including the constant cost of entering its runtime.
    pub cpu_time: Duration,
}

impl World {
    /// Forms a site of `size` hosts that are alive.
    pub(crate) fn form_large_site(&mut self, size: usize) -> anyhow::Result<()> {
        self.form_site(VOTERS);
        self.step_until("the voters are complete", |world| world.voters().len() == VOTERS);
        ensure!(!self.has_violation(), "the first hosts did not form a site: {:?}", self.checker.violation);
        let peers: Vec<HostId> = self.hosts.keys().copied().collect();
        let (leader, hostd) = self.leading_hostd()?;
        for number in VOTERS + 1..=size {
            let secret_hash = secret_hash(number as u64);
            let token = Command::TokenCreate {
                purpose: TokenPurpose::Join,
                secret_hash,
                ttl_ms: 3_600_000,
                note: String::new(),
            };
            let candidate = HostCandidate {
                name: format!("host{number}"),
                address: format!("{}:7443", Ipv4Addr::new(198, 18, (number / 200) as u8, (number % 200 + 1) as u8)),
                public_key: Fingerprint(secret_hash),
                facts: facts(boot_id(HostId(number as u64), 1)),
            };
            self.propose(
                leader,
                [(Actor::Root(leader), token), (Actor::JoiningHost, Command::HostJoin { secret_hash, candidate })],
            );
        }
        self.run_until("all hosts have joined", || hostd.node.fold().state.hosts.len() == size)?;

        // Hosts that boot late install one snapshot, instead of applying every join.
        let fold = hostd.node.fold();
        for (id, _) in fold.state.hosts.iter().filter(|(id, _)| !peers.contains(id)) {
            let clock = SimulatedClock { rate_ppm: 1_000_000, wall_offset_ms: 0, booted_ms: self.now_ms };
            let mut host =
                Host::new(*id, peers.clone(), clock, self.migration_links.clone(), self.fence_devices.clone());
            host.start(&self.network, self.now_ms, None);
            self.hosts.insert(*id, host);
        }
        let all_have_booted = || {
            let has_booted = |(id, host): (&HostId, &statemachine::state::Host)| {
                host.liveness == Liveness::Alive && host.facts.boot == boot_id(*id, 1)
            };
            hostd.node.fold().state.hosts.iter().all(has_booted)
        };
        self.run_until("all hosts are alive", all_have_booted)?;
        self.measure_leader(SETTLE_MS, 0).map(drop)
    }

    /// Runs the site while an administrator changes a host at a fixed rate.
    pub(crate) fn measure_leader(&mut self, duration_ms: u64, commits_per_second: u64) -> anyhow::Result<LeaderWork> {
        let (leader, hostd) = self.leading_hostd()?;
        let (start_ms, first_seq) = (self.now_ms, hostd.node.fold().head.seq);
        let (mut traffic, mut cpu_time, mut proposed) = (self.network.start_counting(), Duration::ZERO, 0);
        while self.now_ms < start_ms + duration_ms {
            if proposed * 1000 < (self.now_ms - start_ms) * commits_per_second {
                proposed += 1;
                let change = HostChange { spm_priority: None, failure_domain: Some(format!("rack{}", self.now_ms)) };
                self.propose(leader, [(Actor::Root(leader), Command::HostChange { host: leader, change })]);
            }
            cpu_time += self.step_unchecked(leader)?;
            self.network.count(leader, &mut traffic);
        }
        ensure!(self.leader() == Some(leader), "the leader has changed during the measurement");
        let final_fold = hostd.node.fold();
        ensure!(final_fold.state.hosts.values().all(|host| host.liveness == Liveness::Alive), "a host is not alive");
        Ok(LeaderWork { traffic, commits: final_fold.head.seq.0 - first_seq.0, cpu_time })
    }

    fn leading_hostd(&self) -> anyhow::Result<(HostId, Hostd)> {
        self.leader().and_then(|id| Some((id, self.hosts.get(&id)?.hostd()?))).context("the site has no leader")
    }

    /// Proposes the commands one after another. Callers check their effect.
    fn propose<const N: usize>(&self, origin: HostId, commands: [(Actor, Command); N]) {
        let Some((host, hostd)) = self.hosts.get(&origin).and_then(|host| Some((host, host.hostd()?))) else { return };
        host.spawn(async move {
            for (actor, command) in commands {
                if let Err(error) = hostd.node.propose(Request { actor, origin, idempotency: None, command }).await {
                    eprintln!("a command has failed: {error}");
                }
            }
        });
    }

    fn run_until(&mut self, description: &str, condition: impl Fn() -> bool) -> anyhow::Result<()> {
        let ((leader, _), deadline_ms) = (self.leading_hostd()?, self.now_ms + SETUP_TIMEOUT_MS);
        while !condition() {
            ensure!(self.now_ms < deadline_ms, "timed out waiting until {description}");
            self.step_unchecked(leader)?;
        }
        Ok(())
    }

    /// Returns the CPU time of the step of `timed`.
    fn step_unchecked(&mut self, timed_host: HostId) -> anyhow::Result<Duration> {
        self.now_ms += STEP_MS;
        self.network.deliver(self.now_ms);
        let mut cpu_time = Duration::ZERO;
        for host in self.hosts.values_mut() {
            let cpu_time_before = (host.id == timed_host).then(thread_cpu_time).transpose()?;
            host.run(self.now_ms);
            if let Some(cpu_time_before) = cpu_time_before {
                cpu_time = thread_cpu_time()? - cpu_time_before;
            }
            if let Some(why) = host.process.as_ref().and_then(|process| process.fatal_exit.reason()) {
                anyhow::bail!("hostd has exited on host {}: {why}", host.id);
            }
        }
        panics::take().map_or(Ok(cpu_time), |panic| Err(anyhow::anyhow!("a host has panicked: {panic}")))
    }
}

//! An operation and its reverse change nothing. Each round trip runs on a copy of the site, with one of its VMs.

use serde_json::{Value, json};
use statemachine::VmId;
use statemachine::command::{Actor, VmSpecChange};
use statemachine::decide::SiteRestore;
use statemachine::state::{Created, Fingerprint, VmSpec};
use statemachine::storage::{
    DiskId, DomainId, DomainMetadata, Snapshot, SnapshotId, disk_paths_mut, exclusive_disks_of,
};

use super::{Check, CheckResult, Finding, teardown, tenants};
use crate::generators::{GeneratorContext, join_candidate};
use crate::kinds::{merged, with_defaults};
use crate::world::World;

pub(crate) type Scenario = fn(&mut RoundTrip<'_>) -> Result<(), Abort>;

pub(crate) const ALL: [(&str, Scenario); 7] = [
    ("RoundTrip.Preview", preview),
    ("RoundTrip.Snapshot", snapshot),
    ("RoundTrip.Backup", backup),
    ("RoundTrip.Move", move_disk),
    ("RoundTrip.Import", import),
    ("RoundTrip.SiteRestore", restore_site),
    ("RoundTrip.PowerSaving", power_saving),
];

pub(crate) enum Abort {
    /// The site cannot start this round trip, for example because a domain is in maintenance.
    NotApplicable,
    Failed(Finding),
}

impl From<Finding> for Abort {
    fn from(finding: Finding) -> Abort {
        Abort::Failed(finding)
    }
}

fn precondition<T>(value: Option<T>) -> Result<T, Abort> {
    value.ok_or(Abort::NotApplicable)
}

pub(crate) struct RoundTrip<'a> {
    name: &'a str,
    world: World,
    generator: &'a GeneratorContext<'a>,
    vm: VmId,
}

pub(crate) fn run(world: &World, name: &str, scenario: Scenario, seed: u64) -> CheckResult {
    let draw = GeneratorContext::new(world, name, Actor::Root(world.leader()), seed);
    // The leader resets or deletes these VMs by itself.
    let state = world.state();
    let is_managed = |id| state.pool_members.contains(&id) || state.replicas.contains(&id) || state.is_drill_guest(id);
    let Some(vm) = draw.vm_where(|id, _| !is_managed(id) && !state.is_locked_by_import(id)) else { return Ok(()) };
    let mut trip = RoundTrip { name, world: world.clone(), generator: &draw, vm };
    match trip.prepare().and_then(|()| scenario(&mut trip)).and_then(|()| Ok(super::check_state(&trip.world)?)) {
        Ok(()) => world.count_accepted(name.to_owned()),
        Err(Abort::NotApplicable) => {}
        Err(Abort::Failed(it)) => return it.check.fail(format!("in {}: {}", trip.name, it.detail)),
    }
    Ok(())
}

impl RoundTrip<'_> {
    fn prepare(&mut self) -> Result<(), Abort> {
        teardown::repair(&mut self.world)?;
        self.submit_or_skip("VmStop", json!({"mode": "power_off"}))?;
        self.write_guest_data();
        Ok(())
    }

    fn write_guest_data(&mut self) {
        self.world.data.write(&self.world.fold.state, self.vm);
    }

    /// Runs a command and its job. Supplies the field `vm`, unless `fields` has it.
    fn submit(&mut self, kind: &str, fields: Value) -> Result<Result<Option<Created>, String>, Finding> {
        let job = statemachine::ids::JobId(self.world.fold.head.seq.next().0);
        let result = self.world.submit_as_root(kind, merged(json!({"vm": self.vm}), fields))?;
        self.world.run_until_idle()?;
        let failure = self.world.state().ended_jobs.get(&job).and_then(|it| it.failure.clone());
        Ok(failure.map_or(result.map_err(|error| error.to_string()), Err))
    }

    fn submit_or_skip(&mut self, kind: &str, fields: Value) -> Result<Option<Created>, Abort> {
        precondition(self.submit(kind, fields)?.ok())
    }

    /// Runs a command that must succeed, because it reverses an earlier one.
    fn submit_or_fail(&mut self, kind: &str, fields: Value) -> CheckResult {
        self.submit(kind, fields)?.map(drop).or_else(|error| Check::RoundTrip.fail(format!("{kind} fails: {error}")))
    }

    /// Sends a command as the leader, without waiting for what it orders.
    fn send_as_leader(&mut self, kind: &str, fields: Value) -> Result<(), Abort> {
        precondition(self.world.submit_as(Actor::LeaderTask(self.world.leader()), kind, fields)?.ok()).map(drop)
    }

    fn snapshot_named(&self, name: &str) -> Result<SnapshotId, Abort> {
        precondition(self.world.state().snapshots_of(self.vm).iter().find(|(_, it)| it.name == name).map(|(id, _)| *id))
    }

    fn take_snapshot(&mut self) -> Result<SnapshotId, Abort> {
        self.submit_or_skip("Storage.SnapshotCreate", json!({"name": "start", "note": "", "memory": false}))?;
        self.write_guest_data();
        self.snapshot_named("start")
    }

    fn add_forwarded_nic(&mut self) -> Result<(), Abort> {
        let plug = json!({"plug": {"disks": [], "nics": [{"id": "added", "network": "lan"}]}});
        self.submit_or_skip("VmChange", json!({"change": {"spec": with_defaults::<VmSpecChange>(plug)}}))?;
        self.submit_or_skip("Traffic.NicAddressesSet", json!({"nic": "added", "ranges": ["172.30.0.0/24"]}))?;
        let (port, to) = (json!({"protocol": "tcp", "port": 8999}), json!({"vm": self.vm, "nic": "added"}));
        self.submit_or_skip("Inbound.ForwardCreate", json!({"port": port, "to": to, "target_port": 80})).map(drop)
    }

    fn first_disk(&self) -> Result<(DiskId, DomainId), Abort> {
        let state = self.world.state();
        let disk = precondition(exclusive_disks_of(&precondition(state.vms.get(&self.vm))?.spec).next())?;
        Ok((disk, precondition(state.disks.get(&disk))?.domain))
    }

    /// What the VM's user can observe. Disks appear with their size and contents instead of their ids.
    fn describe_vm(&self) -> Value {
        let (state, id) = (self.world.state(), &self.vm);
        let Some(vm) = state.vms.get(id) else { return Value::Null };
        let contents = |top| json!([state.volumes.get(&top).map(|it| it.bytes), self.world.data.read(state, top)]);
        let mut spec = VmSpec::clone(&vm.spec);
        // Most operations empty the drive of a lost ISO image.
        spec.cdroms.retain(|path| DiskId::from_path(path).is_some_and(|it| state.disks.contains(&it)));
        let disks = disk_paths_mut(&mut spec).filter_map(|(path, _)| DiskId::from_path(&std::mem::take(path)));
        let disks: Vec<_> = disks.filter_map(|id| Some((id, state.disks.get(&id)?))).collect();
        let owner = |id| state.recorded_owner(&statemachine::project::OwnedObject::Disk(id));
        let snapshots = state.snapshots_of(*id).into_iter().filter(|(_, it)| it.name.starts_with("snapshot"));
        let snapshots = snapshots.map(|(_, it)| (&it.name, Value::from_iter(it.all_volumes().map(contents))));
        json!({
            "spec": spec,
            "disks": Vec::from_iter(disks.iter().map(|(_, it)| (it.top.map(contents), it.wipe, it.shareable))),
            "disk owners": Vec::from_iter(disks.iter().map(|(id, _)| owner(*id))),
            "snapshots": Value::from_iter(snapshots),
            "addresses": state.vm_addresses.get(id),
            "inbound": tenants::inbound_settings(state, *id),
            "metadata": state.vm_metadata.get(id),
            "scheduling": state.vm_scheduling.get(id),
            "project": state.project_of_vm(*id),
        })
    }

    fn check_unchanged(&self, before: &Value, ignored: &[&str]) -> Result<(), Abort> {
        let after = self.describe_vm();
        for (key, value) in precondition(before.as_object())?.iter().filter(|(key, _)| !ignored.contains(&key.as_str()))
        {
            if *value != after[key] {
                return Ok(Check::RoundTrip.fail(format!("`{key}` has changed from {value} to {}", after[key]))?);
            }
        }
        Ok(())
    }
}

/// The NIC is added after the snapshot, so the preview runs without it.
fn preview(trip: &mut RoundTrip<'_>) -> Result<(), Abort> {
    let snapshot = trip.take_snapshot()?;
    trip.add_forwarded_nic()?;
    let before = trip.describe_vm();
    trip.submit_or_skip("Storage.SnapshotRestore", json!({"snapshot": snapshot, "preview": true, "memory": false}))?;
    trip.write_guest_data();
    let undo = trip.snapshot_named(Snapshot::BEFORE_PREVIEW)?;
    trip.submit_or_fail("Storage.SnapshotRestore", json!({"snapshot": undo, "preview": false, "memory": false}))?;
    trip.check_unchanged(&before, &[])
}

fn snapshot(trip: &mut RoundTrip<'_>) -> Result<(), Abort> {
    let before = trip.describe_vm();
    let snapshot = trip.take_snapshot()?;
    trip.add_forwarded_nic()?;
    trip.submit_or_fail("Storage.SnapshotRestore", json!({"snapshot": snapshot, "preview": false, "memory": false}))?;
    trip.submit_or_fail("Storage.SnapshotRemove", json!({"snapshot": snapshot}))?;
    trip.check_unchanged(&before, &[])
}

/// Restores the disks in place, and then the deleted VM.
fn backup(trip: &mut RoundTrip<'_>) -> Result<(), Abort> {
    // A restore does not return a disk that is excluded from backups.
    precondition(trip.world.state().vms.get(&trip.vm).filter(|vm| vm.spec.disks.iter().all(|disk| !disk.no_backup)))?;
    let (before, count) = (trip.describe_vm(), trip.world.data.backups.len());
    trip.submit_or_skip("Backup.Create", json!({"repository": precondition(trip.generator.repository())?}))?;
    let backup = precondition(trip.world.data.backups[count..].iter().find(|it| it.vm == trip.vm))?.clone();
    let restore_order =
        |target| json!({"repository": backup.repository, "backup": backup.id, "vm": backup.saved, "target": target});
    trip.write_guest_data();
    trip.submit_or_skip("Backup.Restore", restore_order(json!({"Disks": {"vm": trip.vm, "devices": []}})))?;
    trip.check_unchanged(&before, &[])?;
    trip.submit_or_skip("VmDelete", json!({}))?;
    let restore =
        json!({"Backup": {"Restore": restore_order(json!({"NewVm": {"name": "restored", "is_copy": false}}))}});
    if let Some(Created::Vm(vm)) =
        trip.submit_or_skip("InProject", json!({"project": before["project"], "command": restore}))?
    {
        trip.vm = vm;
    }
    // hostd completes the spec of a backup, for example with the MAC addresses that derive from the VM's id.
    trip.check_unchanged(&before, &["spec", "snapshots", "addresses", "inbound"])
}

fn move_disk(trip: &mut RoundTrip<'_>) -> Result<(), Abort> {
    trip.take_snapshot()?;
    if trip.generator.next_bool() {
        trip.submit_or_skip("VmStart", json!({}))?;
    }
    let (before, (disk, original_domain)) = (trip.describe_vm(), trip.first_disk()?);
    let target = precondition(trip.generator.domain().filter(|it| *it != original_domain))?;
    for domain in [target, original_domain] {
        trip.submit_or_skip("Storage.DiskMove", json!({"disk": disk, "domain": domain}))?;
    }
    trip.check_unchanged(&before, &[])
}

/// Detaches and deletes the VM's domain, and imports it again.
fn import(trip: &mut RoundTrip<'_>) -> Result<(), Abort> {
    let state = trip.world.state().clone();
    for (vm, _) in state.vms.iter().filter(|(id, vm)| state.active_or_suspended_spec(id, vm).is_some()) {
        trip.submit_or_skip("VmStop", json!({"vm": vm, "mode": "power_off"}))?;
    }
    let (before, (_, domain)) = (trip.describe_vm(), trip.first_disk()?);
    let stored_domain = precondition(
        state.domains.get(&domain).filter(|it| !it.location.is_block() && it.location.local_host().is_none()),
    )?;
    precondition((!state.is_outside_data_center(trip.world.leader(), stored_domain.data_center)).then_some(()))?;
    trip.submit_or_skip("Storage.DomainChange", json!({"domain": domain, "change": {"phase": "detached"}}))?;
    let (items, lost_disks) =
        (precondition(DomainMetadata::from_state(trip.world.state(), domain))?.items, trip.world.lost_disks.clone());
    trip.submit_or_skip("Storage.DomainRemove", json!({"domain": domain, "force": false}))?;
    trip.submit_or_fail(
        "Storage.DomainAdd",
        json!({"domain": domain, "name": stored_domain.name, "place": stored_domain.location, "generation": 9}),
    )?;
    trip.submit_or_fail("Storage.DomainStock", json!({"domain": domain, "items": items}))?;
    trip.submit_or_fail("Storage.DomainStock", json!({"domain": domain, "items": []}))?;
    trip.world.lost_disks = lost_disks;
    trip.check_unchanged(&before, &[])
}

/// An idle host is powered off and on. Either it returns, or the power-off is reported as failed.
fn power_saving(trip: &mut RoundTrip<'_>) -> Result<(), Abort> {
    let (before, state) = (trip.describe_vm(), trip.world.state().clone());
    let idle = state.hosts.iter().filter(|(id, it)| **id != trip.world.leader() && it.usage.vms == 0);
    let (host, cluster) = precondition(trip.generator.pick(idle).map(|(id, it)| (*id, it.cluster)))?;
    trip.submit_or_skip("ClusterSchedule", json!({"cluster": cluster, "change": {"policy": "power_saving"}}))?;
    trip.submit_or_skip(
        "PowerSaving.Set",
        json!({"cluster": cluster, "power_off_idle_hosts": true, "hosts_in_reserve": 0}),
    )?;
    let options = json!({"ip": "idle.invalid"});
    let device = json!({"name": "bmc", "agent": "fence_ipmilan", "options": options, "secrets": {}, "order": 1});
    trip.submit_or_skip("FenceDeviceSet", json!({"host": host, "device": device}))?;
    trip.send_as_leader("FenceDeviceCheck", json!({"host": host, "device": device, "power": "on"}))?;
    trip.send_as_leader("PowerSaving.PowerOff", json!({"host": host}))?;
    if trip.generator.next_bool() {
        let since = precondition(trip.world.state().power_saving_hosts.get(&host))?.since;
        trip.send_as_leader("PowerSaving.Fail", json!({"host": host, "since": since, "action": "off"}))?;
        return trip.check_unchanged(&before, &[]);
    }
    trip.world.run_until_idle()?;
    trip.send_as_leader("HostSuspect", json!({"host": host}))?;
    trip.send_as_leader("PowerSaving.PowerOn", json!({"host": host, "reason": "reserve"}))?;
    trip.world.run_until_idle()?;
    trip.send_as_leader("HostRecover", json!({"host": host}))?;
    let report = precondition(crate::background::reboot_report(&trip.world, host))?;
    precondition(trip.world.submit_as(Actor::Host(host), "ReportHost", report)?.ok())?;
    trip.send_as_leader("PowerSaving.Activate", json!({"host": host}))?;
    if !trip.world.state().accepts_guests(host) {
        return Ok(Check::RoundTrip.fail(format!("host {host} takes no guests after its return"))?);
    }
    trip.check_unchanged(&before, &[])
}

/// A restored site has the definitions, but no storage until its domains are imported.
fn restore_site(trip: &mut RoundTrip<'_>) -> Result<(), Abort> {
    let (before, state) = (trip.describe_vm(), trip.world.state().clone());
    let restore = SiteRestore {
        newest_state: &state,
        host: serde_json::from_value(join_candidate(trip.generator, 9)).expect("the fields of a candidate"),
        ca: Fingerprint(trip.generator.secret()),
        repository: precondition(state.repositories.to_entries().pop())?,
        now_ms: trip.world.clock_ms,
    };
    let restored = restore.apply(&mut trip.world.fold.clone());
    for sealed in restored.or_else(|error| Check::RoundTrip.fail(error.to_string()))?.1 {
        trip.world.append(&sealed.decode().or_else(|error| Check::Replay.fail(error.to_string()))?, sealed);
    }
    precondition(trip.world.submit_as_root("Backup.Site.Resume", Value::Null)?.ok())?;
    trip.check_unchanged(&before, &["spec", "disks", "disk owners", "snapshots"])
}

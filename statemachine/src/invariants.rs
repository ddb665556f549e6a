//! Invariants that are visible in the state, by their ids (docs/design/README.md, *Invariants*). One copy, shared by
//! property tests, fuzzing and the simulation.

use std::collections::BTreeSet;
use std::fmt;

use crate::ids::{Epoch, HostId, VmId};
use crate::state::{
    ExplicitGuarantees, HostUsage, IdempotencyRecord, Liveness, MigrationPhase, OpenVolumes, State, SuspensionPhase,
    TokenStatus, Vm,
};
use crate::storage::extents;
use crate::{references, scheduler};

const SINGLE_PERMIT: &str = "R2";
const NO_OVERALLOCATION: &str = "R3";
const SINGLE_STORAGE_MANAGER: &str = "S1";
const SINGLE_VOLUME_WRITER: &str = "S2";
const SINGLE_ADDRESS_HOLDER: &str = "N1";
const FILTERED_TAPS: &str = "N2";
const CONSISTENT_STATE: &str = "E2";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// R2, R3, S1, S2, N1, E2.
    pub invariant: &'static str,
    pub description: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.description)
    }
}

fn violation(invariant: &'static str, description: String) -> Violation {
    Violation { invariant, description }
}

fn check_storage(state: &State, violations: &mut Vec<Violation>) {
    for (_, domain) in
        state.domains.iter().filter(|(id, domain)| !extents::is_allocation_valid(state, **id, &domain.layout))
    {
        violations.push(violation(SINGLE_VOLUME_WRITER, format!("an extent of domain {} has two owners", domain.name)));
    }
    let mut top_volumes = BTreeSet::new();
    let snapshot_volumes: BTreeSet<_> = state.snapshots.values().flat_map(|snapshot| snapshot.all_volumes()).collect();
    for (id, disk) in state.disks.iter() {
        if disk.top.is_some_and(|top| !top_volumes.insert(top) || snapshot_volumes.contains(&top)) {
            violations.push(violation(
                SINGLE_VOLUME_WRITER,
                format!("disk {} writes to a volume of another disk or of a snapshot", disk.name),
            ));
        }
        if state.disk_names.get(&disk.name) != Some(id) || state.disk_names.len() != state.disks.len() {
            violations.push(violation(CONSISTENT_STATE, format!("the name index differs from disk {}", disk.name)));
        }
    }
    let mut locked = BTreeSet::new();
    for (id, job) in state.jobs.iter().filter(|(_, job)| job.mirror().is_some() || !state.is_queued(job)) {
        if !job.locks.iter().all(|disk| locked.insert(*disk)) {
            violations
                .push(violation(SINGLE_STORAGE_MANAGER, format!("job {id} locks a disk that another job also locks")));
        }
    }
}

/// Everything that must hold of one state.
pub fn check(state: &State) -> Vec<Violation> {
    let mut violations = Vec::new();
    check_capacity(state, &mut violations);
    check_hotplugged(state, &mut violations);
    check_pinnings(state, &mut violations);
    check_host_devices(state, &mut violations);
    check_volumes(state, &mut violations);
    check_storage(state, &mut violations);
    let is_indexed = |(key, record): (_, &IdempotencyRecord)| state.idempotency_order.get(&record.seq) == Some(key);
    if state.idempotency_cache.len() != state.idempotency_order.len() || !state.idempotency_cache.iter().all(is_indexed)
    {
        violations.push(violation(CONSISTENT_STATE, "the idempotency cache differs from its order index".to_owned()));
    }
    if OpenVolumes::from_vms(state.vms.iter()) != state.open_volumes {
        violations.push(violation(
            SINGLE_VOLUME_WRITER,
            "the index of open volumes differs from what guests were granted".to_owned(),
        ));
    }
    if crate::state::PermitIndex::from_vms(state.vms.iter()) != state.permit_index {
        violations.push(violation(
            CONSISTENT_STATE,
            "the index of permits by host differs from the permits of the VMs".to_owned(),
        ));
    }
    if state.digest() != state.recompute_digest() {
        violations
            .push(violation(CONSISTENT_STATE, "the incremental digest differs from the recomputed one".to_owned()));
    }
    for (name, vm) in state.vm_names.iter() {
        if state.vms.get(vm).is_none_or(|vm| vm.name != *name) {
            violations
                .push(violation(CONSISTENT_STATE, format!("the name index points {name} at a VM of another name")));
        }
    }
    for (host, loss) in state.lost_hosts.iter() {
        if state.hosts.get(host).is_none_or(|host| host.liveness != Liveness::Unreachable) {
            violations.push(violation(
                CONSISTENT_STATE,
                format!("host {host} is recorded as lost since {}, but is not unreachable", loss.at),
            ));
        }
    }
    for (id, _) in state.power_saving_hosts.iter() {
        let is_in_use = |host: &crate::state::Host| {
            host.administrative == crate::state::AdministrativeState::Active || host.usage.vms > 0
        };
        if state.hosts.get(id).is_some_and(is_in_use) {
            violations.push(violation(
                CONSISTENT_STATE,
                format!("host {id} is off to save power, but is active or has guests"),
            ));
        }
    }
    check_migrations(state, &mut violations);
    check_suspensions(state, &mut violations);
    check_devices(state, &mut violations);
    check_users(state, &mut violations);
    check_addresses(state, &mut violations);
    check_imports(state, &mut violations);
    check_owners(state, &mut violations);
    // A missing owner would be reported twice.
    if violations.is_empty() {
        violations.extend(references::violations(state).map(|description| violation(CONSISTENT_STATE, description)));
    }
    violations
}

/// R2 across products: a VM that may run on the source of its import neither runs here nor is about to.
fn check_imports(state: &State, violations: &mut Vec<Violation>) {
    for (id, _) in state.vm_imports.iter().filter(|(_, record)| record.phase.locks_vm()) {
        let is_active = |vm: &Vm| vm.permit.is_some() || vm.desired == crate::state::Desired::Running;
        if state.vms.get(id).is_some_and(is_active) || state.suspensions.contains(id) {
            violations.push(violation(
                SINGLE_PERMIT,
                format!("VM {id} is held by its import, but runs, starts or is suspended"),
            ));
        }
    }
}

/// No entry outlives an owner that `maps!` names for it.
fn check_owners(state: &State, violations: &mut Vec<Violation>) {
    state.visit_owners(&mut |map, owner| {
        if !owner.exists(state) {
            violations.push(violation(CONSISTENT_STATE, format!("an entry of {map} has outlived its owner {owner:?}")));
        }
    });
}

/// N1: an address has one holder, every NIC of a running guest has one, and no address outlives its NIC.
fn check_addresses(state: &State, violations: &mut Vec<Violation>) {
    let mut count = 0;
    for (vm, address) in
        state.vm_addresses.iter().flat_map(|(vm, addresses)| addresses.iter().map(move |address| (vm, address)))
    {
        count += 1;
        let network = state.networks.get(&address.network).filter(|it| it.pool().contains(&address.ip.to_bits()));
        let is_holder = network.is_some_and(|network| state.addresses.get(&(network.vni, address.ip)) == Some(vm));
        let specs = state.vms.get(vm).into_iter().flat_map(|stored_vm| state.specs_of(vm, stored_vm));
        let specs = specs.chain(state.spec_before_preview(*vm));
        let is_used = specs.flat_map(|spec| &spec.nics).any(|nic| state.address_of(*vm, nic) == Some(address));
        if !is_holder || !is_used {
            violations.push(violation(
                SINGLE_ADDRESS_HOLDER,
                format!("VM {vm} has {address:?}, but does not hold it or has no NIC for it"),
            ));
        }
    }
    for ((vm, id), additional_addresses) in state.further_addresses.iter() {
        let specs = state.vms.get(vm).into_iter().flat_map(|stored_vm| state.specs_of(vm, stored_vm));
        let mut nics = specs.chain(state.spec_before_preview(*vm)).flat_map(|spec| &spec.nics);
        let is_assigned = |network: &crate::network::Network| {
            let mut in_subnet = additional_addresses.ranges.iter().filter(|range| network.subnet.contains(*range));
            in_subnet.any(|range| state.addresses_in(network).any(|(ip, _)| range.contains(&ip)))
        };
        if !nics.any(|nic| nic.id == *id && nic.network == additional_addresses.network)
            || state.networks.get(&additional_addresses.network).is_some_and(is_assigned)
        {
            violations.push(violation(
                SINGLE_ADDRESS_HOLDER,
                format!("VM {vm} has {additional_addresses:?}, which is assigned or has no NIC"),
            ));
        }
    }
    if count != state.addresses.len() {
        violations.push(violation(
            SINGLE_ADDRESS_HOLDER,
            format!("NICs have {count} addresses, but {} are held", state.addresses.len()),
        ));
    }
    for (id, spec) in state.vms.iter().filter_map(|(id, vm)| Some((id, vm.granted_spec.as_ref()?))) {
        for nic in spec.nics.iter().filter(|nic| nic.is_on_network() && state.address_of(*id, nic).is_none()) {
            match state.physical_networks.get(&nic.network) {
                Some(network) if network.profiles.contains_key(nic.profile_name()) => {}
                Some(_) => violations
                    .push(violation(FILTERED_TAPS, format!("NIC {} of running VM {id} has no profile", nic.id))),
                None => violations.push(violation(
                    SINGLE_ADDRESS_HOLDER,
                    format!("NIC {} of running VM {id} has no address", nic.id),
                )),
            }
        }
    }
}

/// Only an enabled user has valid tokens.
fn check_users(state: &State, violations: &mut Vec<Violation>) {
    for (id, name) in state.token_users.iter() {
        let is_enabled = state.users.get(name).is_some_and(|user| !user.disabled);
        if state.tokens.get(id).is_some_and(|token| token.status == TokenStatus::Valid && !is_enabled) {
            violations.push(violation(CONSISTENT_STATE, format!("token {id} of {name} is left behind")));
        }
    }
}

/// Every device that is being plugged or unplugged is in the granted spec; otherwise S2 would miss it. Device ids are
/// unique, and so are slots once they are assigned.
fn check_devices(state: &State, violations: &mut Vec<Violation>) {
    for (id, plugs) in state.hotplugs.iter() {
        let granted = state.vms.get(id).and_then(|vm| vm.granted_spec.as_ref());
        let is_granted = |device: &String| {
            granted.is_some_and(|spec| spec.has_device(device) || spec.resize_id().as_ref() == Some(device))
        };
        if !plugs.plugging.iter().chain(&plugs.unplugging).all(is_granted)
            || !plugs.plugging.is_disjoint(&plugs.unplugging)
        {
            violations.push(violation(
                SINGLE_VOLUME_WRITER,
                format!("vm {id} may have {plugs:?} open, and is granted {granted:?}"),
            ));
        }
    }
    for (id, spec) in state.vms.iter().filter_map(|(id, vm)| Some((id, vm.granted_spec.as_ref()?))) {
        let mut names = BTreeSet::new();
        let slots: Vec<u8> = spec.assigned_slots().collect();
        let has_duplicate_id = !spec.device_ids().all(|device| names.insert(device));
        if has_duplicate_id || slots.iter().collect::<BTreeSet<_>>().len() != slots.len() {
            violations.push(violation(
                SINGLE_VOLUME_WRITER,
                format!("two devices of vm {id} have one name or one slot: {spec:?}"),
            ));
        }
    }
}

/// R2: a migrating guest holds the permit that it started with, and has a different host as target. After the commit it
/// holds the new permit.
fn check_migrations(state: &State, violations: &mut Vec<Violation>) {
    for (vm, migration) in state.migrations.iter() {
        let (epoch, host) = match migration.phase {
            MigrationPhase::Moving => (migration.epoch, migration.from),
            MigrationPhase::Committed { epoch } => (epoch, migration.to),
        };
        let permit = state.vms.get(vm).and_then(|vm| vm.permit);
        let permit_matches = permit.is_some_and(|permit| permit.epoch == epoch && permit.host == host);
        if !permit_matches || migration.from == migration.to || migration.epoch >= Epoch(migration.id.0) {
            violations.push(violation(SINGLE_PERMIT, format!("vm {vm} has permit {permit:?} in {migration:?}")));
        }
    }
}

/// R2: a guest that is suspending or resuming holds one permit, on the host with its file. A suspended guest has none.
fn check_suspensions(state: &State, violations: &mut Vec<Violation>) {
    for (vm, suspension) in state.suspensions.iter() {
        let permit = state.vms.get(vm).and_then(|vm| vm.permit);
        let permit_matches = match suspension.phase {
            SuspensionPhase::Suspended(_) => permit.is_none(),
            SuspensionPhase::Saving { epoch } | SuspensionPhase::Resuming { epoch, .. } => {
                permit.is_some_and(|permit| permit.epoch == epoch && permit.host == suspension.host)
            }
        };
        if !permit_matches || !state.vms.contains(vm) || state.migrations.contains(vm) {
            violations.push(violation(SINGLE_PERMIT, format!("vm {vm} has permit {permit:?} in {suspension:?}")));
        }
    }
}

/// R3: a host's recorded usage equals the total of its permits.
///
/// A host's capacity may shrink below its usage (memory removed, a lower overcommit ratio). Then nothing new fits,
/// which [`check_step`] verifies; this checks only the accounting.
fn check_capacity(state: &State, violations: &mut Vec<Violation>) {
    for (id, host) in state.hosts.iter() {
        let (mut usage, mut guarantees) = (HostUsage::default(), ExplicitGuarantees::default());
        let migration = state.active_migrations().filter(|(_, migration)| migration.to == *id);
        let incoming_vms = migration.filter_map(|(vm, _)| state.vms.get(&vm));
        for vm in state.permits_on(*id).map(|(_, vm, _)| vm).chain(incoming_vms) {
            let spec = vm.granted_spec.as_ref().unwrap_or(&vm.spec);
            usage.vcpus += spec.vcpus;
            usage.memory_mib += state.allocated_mib(spec);
            usage.vms += 1;
            let guest = ExplicitGuarantees::for_spec(state, spec);
            guarantees.memory_mib += guest.memory_mib;
            guarantees.guaranteed_mib += guest.guaranteed_mib;
        }
        let recorded = state.explicit_guarantees_on(*id);
        if guarantees != recorded {
            violations.push(violation(
                NO_OVERALLOCATION,
                format!("host {} records {recorded:?}, but has {guarantees:?}", host.name),
            ));
        }
        if usage != host.usage {
            let description =
                format!("host {} records usage {:?}, but its permits use {usage:?}", host.name, host.usage);
            violations.push(violation(NO_OVERALLOCATION, description));
        }
    }
}

/// R3: only running and saved guests have hot-plugged resources, within their maxima.
fn check_hotplugged(state: &State, violations: &mut Vec<Violation>) {
    let vms = state.vms.values().map(|it| (&it.name, &it.spec));
    let definitions = vms.chain(state.templates.values().map(|it| (&it.name, &it.spec)));
    for (name, spec) in definitions.filter(|(_, spec)| spec.resize_id().is_some()) {
        violations.push(violation(NO_OVERALLOCATION, format!("the definition of {name} has {:?}", spec.hotplugged)));
    }
    let held_specs = state.vms.iter().filter_map(|(id, vm)| state.active_or_suspended_spec(id, vm));
    for spec in
        held_specs.chain(state.snapshots.values().map(|it| &it.spec)).filter(|spec| !spec.has_valid_hotplugged())
    {
        violations.push(violation(NO_OVERALLOCATION, format!("no hot plug can result in {spec:?}")));
    }
}

/// R3: under one permit a guest keeps its size at the start, and grows only within the limits of its host. Only an
/// unconfirmed booking above the definition shrinks.
fn check_growth(after: &State, old: &Vm, new: &Vm, was_resizing: bool) -> Option<Violation> {
    let permit = new.permit.filter(|permit| old.permit.is_some_and(|it| it.epoch == permit.epoch))?;
    let (old_spec, new_spec) = (old.granted_spec.as_ref()?, new.granted_spec.as_ref()?);
    let (host, policy) = (after.hosts.get(&permit.host)?, &after.clusters.get(&new.cluster)?.scheduling);
    let vcpus_fit = || u64::from(host.usage.vcpus) <= scheduler::vcpu_limit(host, policy);
    let memory_fits = || {
        host.usage.memory_mib <= scheduler::memory_limit_mib(host, policy)
            && after.guaranteed_mib_on(permit.host) <= host.facts.capacity.memory_mib
    };
    let is_valid = (old_spec.start_vcpus(), old_spec.start_memory_mib())
        == (new_spec.start_vcpus(), new_spec.start_memory_mib())
        && (new_spec.vcpus == old_spec.vcpus
            || new_spec.vcpus > old_spec.vcpus && vcpus_fit()
            || was_resizing && new_spec.vcpus.max(new.spec.vcpus) < old_spec.vcpus)
        && (new_spec.memory_mib == old_spec.memory_mib
            || new_spec.memory_mib > old_spec.memory_mib && memory_fits()
            || was_resizing && new_spec.memory_mib.max(new.spec.memory_mib) < old_spec.memory_mib);
    (!is_valid)
        .then(|| violation(NO_OVERALLOCATION, format!("vm {} was resized from {old_spec:?} to {new_spec:?}", new.name)))
}

/// R3: no host CPU is booked twice, and a guest that needs a booking has one exactly where it runs or migrates to.
fn check_pinnings(state: &State, violations: &mut Vec<Violation>) {
    let mut reserved_cpus = BTreeSet::new();
    for ((host, vm), pinning) in state.pinnings.iter() {
        if let Some(cpu) = pinning.dedicated_cpus().find(|cpu| !reserved_cpus.insert((*host, *cpu))) {
            violations.push(violation(
                NO_OVERALLOCATION,
                format!("CPU {cpu} of host {host} is booked twice, also for vm {vm}"),
            ));
        }
    }
    let pinned_vms =
        state.vms.iter().filter(|(_, vm)| vm.granted_spec.as_ref().is_some_and(|spec| spec.needs_pinning()));
    let hosts_of = |id: VmId, vm: &Vm| {
        [vm.permit.map(|permit| permit.host), state.active_migration(id).map(|migration| migration.to)]
    };
    let expected_pinnings: BTreeSet<(HostId, VmId)> =
        pinned_vms.flat_map(|(id, vm)| hosts_of(*id, vm).into_iter().flatten().map(move |host| (host, *id))).collect();
    let recorded_pinnings: BTreeSet<(HostId, VmId)> = state.pinnings.iter().map(|(key, _)| *key).collect();
    for (host, vm) in expected_pinnings.symmetric_difference(&recorded_pinnings) {
        violations.push(violation(
            NO_OVERALLOCATION,
            format!("the booking of vm {vm} on host {host} is missing or left behind"),
        ));
    }
}

/// R3: two VMs never hold one host device. A guest has exactly the bookings that it needs, and stays on their host.
fn check_host_devices(state: &State, violations: &mut Vec<Violation>) {
    for (host, _) in state.hosts.iter().filter(|_| !state.device_assignments.is_empty()) {
        let host_bookings: Vec<_> =
            state.device_assignments_on(*host).map(|(vm, booking)| (vm, &booking.device)).collect();
        for (index, (vm, device)) in host_bookings.iter().enumerate() {
            for (other, other_device) in &host_bookings[..index] {
                if device.excludes(other_device) || vm != other && device.conflicts_with(other_device) {
                    violations.push(violation(
                        NO_OVERALLOCATION,
                        format!("vm {vm} has {device} of host {host}, and vm {other} has {other_device}"),
                    ));
                }
            }
        }
    }
    for (id, spec) in state.vms.iter().filter_map(|(id, vm)| Some((id, vm.granted_spec.as_ref()?))) {
        let bookings = state.device_assignments_of(*id);
        let requests = scheduler::device_requests(state, spec).map(|it| (it.id, it.mapping));
        if !requests.eq(bookings.iter().map(|it| (it.id.as_str(), it.mapping.as_str()))) {
            violations.push(violation(
                NO_OVERALLOCATION,
                format!("the host devices of vm {id} differ from its bookings {bookings:?}"),
            ));
        }
        if !bookings.is_empty() && (state.migrations.contains(id) || state.suspensions.contains(id)) {
            violations.push(violation(NO_OVERALLOCATION, format!("vm {id} migrates or suspends with a host device")));
        }
    }
}

/// S2: a volume has one writer, unless it is shareable.
fn check_volumes(state: &State, violations: &mut Vec<Violation>) {
    let held: Vec<_> =
        state.vms.iter().filter_map(|(id, vm)| Some((id, state.active_or_suspended_spec(id, vm)?))).collect();
    for (index, (vm, spec)) in held.iter().enumerate() {
        for (other, other_spec) in &held[..index] {
            let other_volumes = || other_spec.volumes();
            if spec.volumes().any(|volume| other_volumes().any(|held| held.conflicts_with(&volume))) {
                violations
                    .push(violation(SINGLE_VOLUME_WRITER, format!("vms {vm} and {other} may both write one volume")));
            }
        }
    }
}

/// Everything that must hold between a state and the next.
pub fn check_step(before: &State, after: &State) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (id, vm) in after.vms.iter() {
        let old_vm = before.vms.get(id);
        let previous = old_vm.and_then(|vm| vm.permit);
        check_guest_reports(*id, old_vm, vm, &mut violations);
        violations.extend(old_vm.and_then(|old_vm| check_growth(after, old_vm, vm, before.is_resizing(*id))));
        let Some(current) = vm.permit.filter(|current| previous.is_none_or(|previous| previous.epoch != current.epoch))
        else {
            continue;
        };
        let source_migration = before
            .active_migration(*id)
            .filter(|migration| Some(migration.epoch) == previous.map(|previous| previous.epoch));
        let handed_over =
            source_migration.is_some_and(|migration| migration.to == current.host && migration.to_boot == current.boot);
        check_new_permit(*id, previous.map(|previous| previous.epoch), current.epoch, handed_over, &mut violations);
        if !handed_over {
            check_fit(after, *id, current.host, &mut violations);
        }
    }
    for (vm, migration) in after
        .active_migrations()
        .filter(|(vm, migration)| before.active_migration(*vm).map(|it| it.id) != Some(migration.id))
    {
        check_fit(after, vm, migration.to, &mut violations);
    }
    violations.extend(
        references::step_violations(before, after)
            .into_iter()
            .map(|description| violation(CONSISTENT_STATE, description)),
    );
    for (id, data_center) in after.data_centers.iter() {
        let previous = before.data_centers.get(id).and_then(|dc| dc.spm);
        if let (Some(previous), Some(current)) = (previous, data_center.spm)
            && previous != current
        {
            violations.push(violation(
                SINGLE_STORAGE_MANAGER,
                format!("data center {id} changed its storage manager without a release"),
            ));
        }
    }
    violations
}

/// R2: reports about a guest apply only to the epoch that holds the permit; late reports of older epochs change
/// nothing.
fn check_guest_reports(vm: VmId, before: Option<&Vm>, after: &Vm, violations: &mut Vec<Violation>) {
    let permit = before.and_then(|vm| vm.permit).map(|permit| permit.epoch);
    let exit = after.last_exit.as_ref().filter(|exit| before.and_then(|vm| vm.last_exit.as_ref()) != Some(exit));
    let new_observation =
        after.observed.filter(|new_observation| before.and_then(|vm| vm.observed) != Some(*new_observation));
    for epoch in
        exit.map(|exit| exit.epoch).into_iter().chain(new_observation.map(|new_observation| new_observation.epoch))
    {
        if permit != Some(epoch) {
            let holder = permit.map_or("none".to_owned(), |epoch| epoch.to_string());
            violations.push(violation(
                SINGLE_PERMIT,
                format!("a report for epoch {epoch} of VM {vm} was accepted, but its permit is {holder}"),
            ));
        }
    }
}

/// R2: a next permit exists only after the last was released or handed over by a migration, and epochs rise.
fn check_new_permit(vm: VmId, old: Option<Epoch>, new: Epoch, handed_over: bool, violations: &mut Vec<Violation>) {
    if let Some(old) = old {
        if !handed_over {
            violations
                .push(violation(SINGLE_PERMIT, format!("vm {vm} got epoch {new} while epoch {old} was not released")));
        }
        if old > new {
            violations.push(violation(SINGLE_PERMIT, format!("vm {vm} fell from epoch {old} to {new}")));
        }
    }
}

/// R3: a guest fits its host at the time of placement.
fn check_fit(after: &State, vm: VmId, host: HostId, violations: &mut Vec<Violation>) {
    let Some(entry) = after.vms.get(&vm) else { return };
    let host_and_cluster = after.hosts.get(&host).zip(after.clusters.get(&entry.cluster));
    let is_within_limits = host_and_cluster.is_some_and(|(entry, cluster)| {
        scheduler::is_within_limits(entry, &cluster.scheduling)
            && after.guaranteed_mib_on(host) <= entry.facts.capacity.memory_mib
    });
    if !is_within_limits {
        violations.push(violation(NO_OVERALLOCATION, format!("vm {vm} was placed on host {host} beyond its capacity")));
    }
}

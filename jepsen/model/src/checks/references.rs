//! Every reference resolves, except to lost disks, which raise an alarm.

use std::fmt::Debug;

use statemachine::State;
use statemachine::state::{Affinity, Scope, TemplateKey, VmSpec};
use statemachine::storage::{DiskOwner, disks_of};

use super::{Check, CheckResult};
use crate::world::World;

pub(crate) fn check(world: &World) -> CheckResult {
    check_definitions(world)?;
    check_storage(world)?;
    check_networks(world.state())?;
    check_policies(world.state())
}

fn require_all_exist<T: Debug>(
    referrer: &dyn Debug,
    noun: &str,
    targets: impl IntoIterator<Item = T>,
    exists: impl Fn(&T) -> bool,
) -> CheckResult {
    match targets.into_iter().find(|it| !exists(it)) {
        Some(target) => Check::References.fail(format!("{referrer:?} refers to a missing {noun}: {target:?}")),
        None => Ok(()),
    }
}

fn has_network(state: &State, name: &String) -> bool {
    state.networks.contains(name) || state.physical_networks.contains(name)
}

fn check_definitions(world: &World) -> CheckResult {
    let state = world.state();
    for (id, vm) in state.vms.iter() {
        state.specs_of(id, vm).try_for_each(|it| check_spec(world, &vm.name, it))?;
        let domains = state.domains_of_disks(disks_of(&vm.spec));
        let hosts = domains.iter().filter_map(|id| state.hosts.get(&state.domains.get(id)?.location.local_host()?));
        require_all_exist(&vm.name, "local domain in its cluster", hosts.map(|it| it.cluster), |it| *it == vm.cluster)?;
    }
    let mut disks = state.vms.values().flat_map(|vm| disks_of(&vm.spec));
    if let Some(disk) = disks.find(|it| !state.disks.contains(it))
        && statemachine::references::dangling_references(state).next().is_none()
    {
        return Check::References.fail(format!("the lost disk {disk} raises no alarm"));
    }
    // A restore or a clone leaves the drive of a deleted ISO image empty.
    let saved_specs = state.snapshots.values().map(|it| (&it.name, &it.spec));
    let mut saved_specs = saved_specs.chain(state.templates.values().map(|it| (&it.name, &it.spec)));
    saved_specs.try_for_each(|(name, it)| check_spec(world, name, &VmSpec { cdroms: Vec::new(), ..VmSpec::clone(it) }))
}

fn check_spec(world: &World, name: &dyn Debug, spec: &VmSpec) -> CheckResult {
    let state = world.state();
    require_all_exist(name, "disk", disks_of(spec), |it| state.disks.contains(it) || world.lost_disks.contains(it))?;
    for nic in spec.nics.iter().filter(|it| it.is_on_network()) {
        require_all_exist(name, "network", [&nic.network], |it| has_network(state, it))?;
        require_all_exist(name, "security group", &nic.security_groups, |it| state.security_groups.contains(it))?;
        let profiles = state.physical_networks.get(&nic.network).map(|it| &it.profiles);
        require_all_exist(name, "profile", [&nic.profile], |it| {
            it.is_empty() || profiles.is_some_and(|by_name| by_name.contains_key(*it))
        })?;
    }
    Ok(())
}

fn check_storage(world: &World) -> CheckResult {
    let state = world.state();
    for (_, disk) in state.disks.iter().filter(|(id, _)| !world.lost_disks.contains(id)) {
        require_all_exist(&disk.name, "domain", [disk.domain], |it| state.domains.contains(it))?;
        require_all_exist(&disk.name, "backing chain", disk.top, |it| state.backing_chain(*it).is_some())?;
        if let DiskOwner::Template(template) = disk.owner {
            require_all_exist(&disk.name, "template", [template], |it| state.templates.contains(it))?;
        }
    }
    for snapshot in state.snapshots.values().filter(|it| it.volumes.keys().all(|disk| !world.lost_disks.contains(disk)))
    {
        require_all_exist(&snapshot.name, "backing chain", snapshot.all_volumes(), |it| {
            state.backing_chain(*it).is_some()
        })?;
    }
    for (name, pool) in state.pools.iter() {
        require_all_exist(name, "template", [pool.template], |it| state.templates.contains(it))?;
    }
    for job in state.jobs.values() {
        require_all_exist(&job.kind, "VM", job.vm, |it| state.vms.contains(it))?;
        require_all_exist(&job.kind, "host", job.host, |it| state.hosts.contains(it))?;
        require_all_exist(&job.kind, "domain", &job.domains, |it| state.domains.contains(it))?;
    }
    Ok(())
}

fn check_networks(state: &State) -> CheckResult {
    let forwards = state.port_forwards.iter().map(|((vm, _), to)| (vm, &to.nic));
    let targets = forwards.chain(state.floating_attachments.iter().map(|((vm, _), nic)| (vm, nic)));
    require_all_exist(&"a port forward or floating address", "NIC", targets, |(vm, nic)| {
        state.vm_addresses.get(*vm).is_some_and(|entries| entries.iter().any(|it| it.nic == **nic))
    })?;
    for ((vm, id), extra_addresses) in state.further_addresses.iter() {
        let specs = state.vms.get(vm).into_iter().flat_map(|it| state.specs_of(vm, it)).map(|it| &it.nics);
        // The snapshot of a preview's undo can have the NIC.
        let nics: Vec<_> =
            specs.chain(state.snapshots_of(*vm).into_iter().map(|it| &it.1.spec.nics)).flatten().collect();
        require_all_exist(extra_addresses, "NIC", [id], |id| {
            nics.iter().any(|it| it.id == **id && it.network == extra_addresses.network)
        })?;
        require_all_exist(extra_addresses, "network", [&extra_addresses.network], |it| has_network(state, it))?;
    }
    for (name, options) in state.profile_options.iter() {
        let profiles = state.physical_networks.get(name).map(|it| &it.profiles);
        require_all_exist(name, "profile", options.keys(), |it| {
            profiles.is_some_and(|entries| entries.contains_key(*it))
        })?;
    }
    for (ip, floating) in state.floating_ips.iter() {
        require_all_exist(ip, "attachment", floating.vm, |vm| state.floating_attachments.contains(&(*vm, *ip)))?;
        require_all_exist(ip, "range", [&floating.network], |it| state.floating_ranges.contains(it))?;
    }
    for (name, group) in state.security_groups.iter() {
        let peers = group.rules.iter().filter_map(|it| it.group.as_ref());
        require_all_exist(name, "security group", peers, |it| state.security_groups.contains(it))?;
    }
    for (name, rules) in state.extended_rules.iter() {
        let groups = rules.iter().filter_map(|it| it.traffic.group.as_ref()).chain([name]);
        require_all_exist(name, "security group", groups, |it| state.security_groups.contains(it))?;
        let sets = rules.iter().filter_map(|it| it.address_set.as_ref());
        require_all_exist(name, "address set", sets, |it| state.address_sets.contains(it))?;
    }
    for (name, network) in state.physical_networks.iter() {
        require_all_exist(name, "host", &network.host_uplinks, |(host, _)| state.hosts.contains(host))?;
    }
    Ok(())
}

fn check_policies(state: &State) -> CheckResult {
    let was_recovered = state.site.as_ref().is_some_and(|it| it.recovered_at.0 > 0);
    for group in state.affinity_groups.values() {
        let name = &group.name;
        require_all_exist(name, "VM", &group.vms, |id| {
            state.vms.get(*id).is_some_and(|it| it.cluster == group.cluster)
        })?;
        require_all_exist(name, "host", &group.hosts, |id| {
            state.hosts.get(*id).is_some_and(|it| it.cluster == group.cluster)
        })?;
        if group.with_hosts == Affinity::Together && group.hosts.is_empty() && !was_recovered {
            return Check::References.fail(format!("affinity group {name} allows no host"));
        }
    }
    for (name, schedule) in state.backup_schedules.iter() {
        require_all_exist(name, "VM", schedule.vms.union(&schedule.excluded), |it| state.vms.contains(it))?;
    }
    for replica in state.replicas.values() {
        require_all_exist(&replica.name, "repository", [&replica.settings.repository], |it| {
            state.repositories.contains(it)
        })?;
    }
    for project in state.projects.values() {
        require_all_exist(&project.name, "cluster", &project.clusters, |it| state.clusters.contains(it))?;
        require_all_exist(&project.name, "domain", &project.domains, |it| state.domains.contains(it))?;
        require_all_exist(&project.name, "network", &project.networks, |it| has_network(state, it))?;
        require_all_exist(&project.name, "repository", &project.repositories, |it| state.repositories.contains(it))?;
    }
    let scopes = state.roles.iter().map(|(key, _)| key.1).chain(state.custom_grants.iter().map(|(key, _)| key.1));
    require_all_exist(&"a role", "object", scopes, |scope| match scope {
        Scope::Site => true,
        Scope::Cluster(id) => state.clusters.contains(id),
        Scope::Vm(id) => state.vms.contains(id),
        Scope::Pool(key) => state.pool_name(*key).is_some(),
        Scope::Domain(id) => state.domains.contains(id),
        Scope::Template(key) => state.templates.values().any(|it| TemplateKey::from_name(&it.name) == *key),
        Scope::DataCenter(id) => state.data_centers.contains(id),
        Scope::Network(key) => state.network_name(*key).is_some(),
        Scope::Project(id) => state.projects.contains(id),
    })
}

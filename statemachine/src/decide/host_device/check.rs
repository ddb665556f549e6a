//! Rejects a result that host devices cannot honor. It runs after every rule, so that no way of changing a VM or a
//! network can miss it.

use std::cell::LazyCell;

use crate::command::{Actor, Command, StorageCommand};
use crate::decide::context::wrong_state;
use crate::decide::{Context, validate};
use crate::event::Event;
use crate::ids::VmId;
use crate::network::NicProfile;
use crate::project::OwnedObject;
use crate::reasons;
use crate::rejection::Rejection;
use crate::scheduler::{device_problems, device_requests};
use crate::state::{Nic, State, Vm, VmSpec};

type CheckResult = Result<(), Rejection>;

pub(in crate::decide) fn check_events(context: &Context<'_>, events: &[Event]) -> CheckResult {
    let state = context.state;
    let after = LazyCell::new(|| context.state_after(events));
    let has_devices = |spec: &VmSpec| state.first_host_device(spec).is_some();
    events.iter().try_for_each(|event| match event {
        Event::VmDefined(e) if has_devices(&e.spec) => check_vm(context, &after, e.vm),
        Event::VmSpecChanged(e) if has_devices(&e.spec) => check_vm(context, &after, e.vm),
        // A repeated change books USB devices without changing the definition, whose grant may have been revoked.
        Event::VmHostDevicesBooked(e) if state.vms.get(&e.vm).is_some_and(|vm| vm.permit.is_some()) => {
            check_vm(context, &after, e.vm)
        }
        Event::VmClusterChanged(e) => check_vm(context, &after, e.vm),
        Event::OwnerChanged(e) if matches!(context.request.command, Command::Project(_)) => {
            check_assigned(context, &after, &e.object)
        }
        Event::NicPolicyChanged(e) if state.device_assignments.contains(&e.vm) => check_vm(context, &after, e.vm),
        Event::VmLinkChanged(e) if state.device_assignments.contains(&e.vm) => check_vm(context, &after, e.vm),
        Event::VmDesiredDevices(e) => {
            let vm = context.vm(e.vm)?;
            let mut nics = running_nics(vm).filter(|nic| e.unplug.contains(&nic.id)).chain(&e.plug.nics);
            let vf = nics.find(|nic| state.vf_mapping_of(nic).is_some());
            vf.map_or(Ok(()), |nic| Err(wrong_state(vm, reasons::vf_nic_hot_plug(&nic.id))))
        }
        Event::NicCaptureStarted(e) if state.device_assignments_of(e.vm).iter().any(|it| it.id == e.nic) => {
            Err(wrong_state(context.vm(e.vm)?, reasons::vf_nic_capture(&e.nic)))
        }
        Event::PhysicalNetworkDefined(e) if state.vf_profiles.contains(&e.name) => {
            check_network(state, &after, &e.name)
        }
        Event::VfProfileDefined(e) => check_network(state, &after, &e.network),
        _ => Ok(()),
    })
}

fn check_assigned(context: &Context<'_>, after: &State, object: &OwnedObject) -> CheckResult {
    if let OwnedObject::Vm(id) = object {
        return check_vm(context, after, *id);
    }
    let Some(project) = after.owner_of(object) else { return Ok(()) };
    let versions = after.templates.values().filter(|it| OwnedObject::template(&it.name) == *object);
    let mut requests = versions.flat_map(|it| device_requests(after, &it.spec));
    let Some(denied) = requests.find(|it| !after.project_may_use_mapping(project, it.mapping)) else { return Ok(()) };
    let why = reasons::mapping_not_granted(&denied.mapping, &after.project_name(project).unwrap_or_default());
    Err(validate::invalid("template", why))
}

fn running_nics(vm: &Vm) -> impl Iterator<Item = &Nic> {
    vm.granted_spec.iter().flat_map(|spec| &spec.nics)
}

/// Rejects only new problems, so that a VM with several can be repaired step by step.
fn check_vm(context: &Context<'_>, after: &State, id: VmId) -> CheckResult {
    let Some(vm) = after.vms.get(&id) else { return Ok(()) };
    let before = context.state.vms.get(&id);
    let first_new_problem = |old: Option<&VmSpec>, new: &VmSpec| {
        let old_problems = old.map(|spec| device_problems(context.state, id, spec)).unwrap_or_default();
        device_problems(after, id, new).into_iter().find(|problem| !old_problems.contains(problem))
    };
    let definition_problem =
        first_new_problem(before.map(|it| &*it.spec), &vm.spec).filter(|_| !is_exempt_from_definition_check(context));
    let running_problem = || first_new_problem(before?.granted_spec.as_deref(), vm.granted_spec.as_ref()?);
    definition_problem.or_else(running_problem).map_or(Ok(()), |why| Err(wrong_state(vm, why)))
}

/// A finished job, a restored backup or an imported domain must be recorded even if a mapping or its grant is missing.
/// The scheduler then rejects the start of that VM.
fn is_exempt_from_definition_check(context: &Context<'_>) -> bool {
    match &context.request.command {
        Command::Backup(_) => true,
        Command::Storage(command) if matches!(**command, StorageCommand::DomainImportRecords { .. }) => true,
        _ => matches!(context.request.actor, Actor::Host(_) | Actor::LeaderTask(_)),
    }
}

fn check_network(before: &State, after: &State, name: &str) -> CheckResult {
    let reject = |why| Err(Rejection::NetworkState { name: name.to_owned(), why });
    let Some((network, profiles)) = after.physical_networks.get(name).zip(after.vf_profiles.get(name)) else {
        return Ok(());
    };
    if let Some(profile) = profiles.keys().find(|it| network.profiles.get(*it) != Some(&NicProfile::default())) {
        return reject(reasons::vf_profile_filter(profile));
    }
    if network.vlan.is_none() {
        return reject(reasons::vf_needs_vlan(&name));
    }
    if before.physical_networks.get(name).is_some_and(|it| it.vlan == network.vlan) {
        return Ok(());
    }
    let has_vf = |vm: &&Vm| running_nics(vm).any(|nic| nic.network == name && after.vf_mapping_of(nic).is_some());
    after.vms.values().find(has_vf).map_or(Ok(()), |vm| reject(reasons::vf_vlan_in_use(&vm.name)))
}

//! The security groups, rate limits and mirroring of NICs, and packet captures. Like the link state, a policy applies
//! to a running or suspended guest immediately.

use std::sync::Arc;

use super::{address_sets, further_addresses, groups, nic_move, overlay_options, physical, profiles};
use crate::command::{NicPolicyChange, TrafficCommand};
use crate::decide::context::wrong_state;
use crate::decide::storage::attach;
use crate::decide::table::command_table;
use crate::decide::{Context, Decided, validate};
use crate::event::{Event, NicCaptureStarted, NicPolicyChanged, VmSpecChanged};
use crate::ids::VmId;
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Nic, NicPolicy, State, Vm, VmSpec};

command_table! {
    pub(in crate::decide) fn dispatch(context: &Context<'_>, &TrafficCommand) -> Result<Decided, Rejection>;

    GroupCreate { name, rules }: level 12, role Admin, permission SecurityGroupManage, scope explicit_project()
        => groups::create(context, name, rules);
    GroupChange { name, allow, revoke }: level 12, role Admin, permission SecurityGroupManage, scope owner()
        => groups::change(context, name, &groups::to_filter_rules(allow), &groups::to_filter_rules(revoke));
    GroupRemove { name }: level 12, role Admin, permission SecurityGroupManage, scope owner()
        => groups::remove(context, name);
    GroupRequire { network, group }: level 13, role Admin => groups::set_required_group(context, network, group.as_ref());
    GroupRulesChange { name, add, remove }: level 13, role Admin, permission SecurityGroupManage, scope owner()
        => groups::change(context, name, add, remove);
    AddressSetCreate { name, addresses }: level 13, role Admin, permission SecurityGroupManage
        => address_sets::create(context, name, addresses);
    AddressSetChange { name, add, remove }: level 13, role Admin, permission SecurityGroupManage
        => address_sets::change(context, name, add, remove);
    AddressSetRemove { name }: level 13, role Admin, permission SecurityGroupManage
        => address_sets::remove(context, name);
    NicChange { vm, nic, change }:
        level 12, role Admin, permission VmEdit, scope project_of(*vm), isolation change_policy(*vm, nic, change)
        => set(context, *vm, nic, change);
    Capture { vm, nic }: level 12, role Admin, scope project_of(*vm) => start_capture(context, *vm, nic);
    DhcpSet { network, options }: level 13, role Admin => super::dhcp::set(context, network, options);
    OverlayCreate { name, settings, options }: level 13, role Admin
        => overlay_options::create(context, name, settings, options);
    OverlayChange { name, settings, options }: level 13, role Admin
        => overlay_options::change(context, name, settings, options);
    Layer2Create { name, mtu, encrypted }: level 13, role Admin
        => physical::create_layer2(context, name, *mtu, *encrypted);
    Layer2Change { name, mtu, encrypted, required }: level 13, role Admin
        => physical::change_layer2(context, name, *mtu, *encrypted, *required);
    ProfileSet { network, name, settings, options }: level 13, role Admin
        => profiles::set_with_options(context, network, name, settings, *options);
    NicAddressesSet { vm, nic, ranges }:
        level 13, role Admin, permission VmEdit, scope project_of(*vm), isolation further_addresses(*vm, nic, ranges)
        => further_addresses::set(context, *vm, nic, ranges);
    NicMove { vm, nic, to }:
        level 13, role Admin, permission VmEdit, scope project_of(*vm), isolation move_nic(*vm, nic, to)
        => nic_move::decide(context, *vm, nic, to);
    ReportPaths { host, failures }: level 13, role Host(*host) => super::reports::record_path_failures(context, *host, failures);
    ReportAddresses { host, addresses }: level 13, role Host(*host)
        => super::reports::record_host_addresses(context, *host, addresses);
}

fn set(context: &Context<'_>, vm: VmId, id: &str, change: &NicPolicyChange) -> Result<Decided, Rejection> {
    let (state, stored_vm) = (context.state, context.vm(vm)?);
    super::links::check_nic_exists(context, vm, stored_vm, id)?;
    let with_changed_policy = |nic: &Nic| {
        let mut new_nic = nic.clone();
        new_nic.set_policy(change.applied_to(nic));
        new_nic
    };
    let (mut spec, mut events) = (VmSpec::clone(&stored_vm.spec), Vec::<Event>::new());
    for nic in spec.nics.iter_mut().filter(|nic| nic.id == id) {
        *nic = with_changed_policy(nic);
        check_nic_policy(nic).and_then(|()| check_groups_exist(state, nic))?;
    }
    if spec != *stored_vm.spec {
        attach::check_not_restoring(state, vm, stored_vm)?;
        events.push(VmSpecChanged { vm, spec: Arc::new(spec) }.into());
    }
    let held_nic = state
        .active_or_suspended_spec(&vm, stored_vm)
        .and_then(|held_nic| held_nic.nics.iter().find(|nic| nic.id == id));
    if let Some(new_nic) = held_nic.map(with_changed_policy).filter(|new_nic| Some(new_nic) != held_nic) {
        if !new_nic.is_on_network() {
            let why = reasons::nic_still_on_bridge(&id, &new_nic.bridge);
            return Err(wrong_state(stored_vm, why));
        }
        check_nic_policy(&new_nic).and_then(|()| check_groups_exist(state, &new_nic))?;
        events.push(NicPolicyChanged { vm, nic: id.to_owned(), policy: new_nic.policy() }.into());
    }
    Ok(Decided::many(events))
}

/// Applies the policies of a new definition to the guest. The policy of a NIC whose network also changes is meant for
/// that network, and waits for the next start.
pub(in crate::decide) fn policy_change_events(
    context: &Context<'_>,
    vm: VmId,
    stored_vm: &Vm,
    new_spec: &VmSpec,
) -> Vec<Event> {
    let held_nics = context.state.active_or_suspended_spec(&vm, stored_vm).into_iter().flat_map(|spec| &spec.nics);
    let policy_event = |old: &Nic| {
        let new = new_spec.nics.iter().find(|new| new.id == old.id && new.network == old.network)?;
        (new.policy() != old.policy())
            .then(|| NicPolicyChanged { vm, nic: old.id.clone(), policy: new.policy() }.into())
    };
    held_nics.filter_map(policy_event).collect()
}

/// Gives each NIC that is new on its network the security group that the network requires.
pub(in crate::decide) fn add_required_groups(state: &State, previous_nics: &[Nic], spec: &mut VmSpec) {
    let is_new = |nic: &&mut Nic| !previous_nics.iter().any(|old| old.id == nic.id && old.network == nic.network);
    for nic in spec.nics.iter_mut().filter(is_new) {
        nic.security_groups.extend(state.required_groups.get(&nic.network).cloned());
    }
}

fn start_capture(context: &Context<'_>, vm: VmId, id: &str) -> Result<Decided, Rejection> {
    let stored_vm = context.vm(vm)?;
    super::links::check_nic_exists(context, vm, stored_vm, id)?;
    match stored_vm.granted_spec.as_ref().and_then(|spec| spec.nics.iter().find(|nic| nic.id == id)) {
        Some(nic) if nic.is_on_network() => Ok(Decided::one(NicCaptureStarted { vm, nic: id.to_owned() })),
        Some(nic) => {
            let why = reasons::capture_needs_network(&id, &nic.bridge);
            Err(wrong_state(stored_vm, why))
        }
        None => Err(wrong_state(stored_vm, reasons::capture_nic_inactive(&id, &stored_vm.name))),
    }
}

/// The checks that need no state.
pub(in crate::decide) fn check_nic_policy(nic: &Nic) -> Result<(), Rejection> {
    let reject = |why: String| Err(validate::invalid("NIC", why));
    let policy = nic.policy();
    if !policy.is_default() && !nic.is_on_network() {
        return reject(reasons::bridge_nic_policy(&nic.id));
    }
    if policy.security_groups.len() > NicPolicy::MAX_GROUPS {
        return reject(reasons::nic_too_many_groups(&nic.id, &NicPolicy::MAX_GROUPS));
    }
    if policy.mirror && !policy.security_groups.is_empty() {
        return reject(reasons::mirror_nic_with_groups(&nic.id));
    }
    let mut rates = [policy.rate_in_kbps, policy.rate_out_kbps].into_iter();
    if let Some(rate) = rates.find(|rate| *rate != 0 && !NicPolicy::RATES_KBPS.contains(rate)) {
        let [rate, min, max] =
            [rate, *NicPolicy::RATES_KBPS.start(), *NicPolicy::RATES_KBPS.end()].map(NicPolicy::rate_text);
        return reject(reasons::nic_rate_out_of_range(&nic.id, &rate, &min, &max));
    }
    policy.security_groups.iter().try_for_each(|name| groups::check_name(name))
}

/// The NIC can come from a snapshot or a file, so the error names it.
pub(super) fn check_groups_exist(state: &State, nic: &Nic) -> Result<(), Rejection> {
    nic.security_groups.iter().find(|name| !state.security_groups.contains(name)).map_or(Ok(()), |name| {
        let why = reasons::nic_security_group_missing(&nic.id, &name);
        Err(groups::state_error(name, why))
    })
}

//! Security groups and their rules.

use std::collections::BTreeSet;

use super::address_sets;
use crate::decide::context::or_not_found;
use crate::decide::{Context, Decided, validate};
use crate::event::{Event, ExtendedRulesDefined, RequiredGroupChanged, SecurityGroupDefined, SecurityGroupRemoved};
use crate::names;
use crate::network::{FilterRule, Rule, SecurityGroup};
use crate::project::OwnedObject;
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::State;

pub(super) fn create(context: &Context<'_>, name: &str, rules: &[Rule]) -> Result<Decided, Rejection> {
    check_name(name)?;
    if context.state.security_groups.get(name).is_some() {
        return Err(Rejection::NameTaken { noun: EntityKind::SecurityGroup, name: name.to_owned() });
    }
    if context.state.security_groups.len() >= SecurityGroup::MAX {
        return Err(validate::invalid("security group", reasons::site_limit(&SecurityGroup::MAX)));
    }
    define(context, name, BTreeSet::new(), &to_filter_rules(rules))
}

pub(super) fn to_filter_rules(rules: &[Rule]) -> Vec<FilterRule> {
    rules.iter().cloned().map(FilterRule::from).collect()
}

pub(super) fn change(
    context: &Context<'_>,
    name: &str,
    add: &[FilterRule],
    revoke: &[FilterRule],
) -> Result<Decided, Rejection> {
    find_security_group(context, name)?;
    let mut rules = context.state.rules_of(name);
    for rule in revoke {
        rule.traffic.group.as_deref().map_or(Ok(()), check_name)?;
        rule.address_set.as_deref().map_or(Ok(()), address_sets::check_name)?;
        if !rules.contains(rule) {
            let why = reasons::rule_not_found(&rule, &name);
            return Err(state_error(name, why));
        }
    }
    rules.retain(|rule| !revoke.contains(rule));
    define(context, name, rules, add)
}

pub(super) fn remove(context: &Context<'_>, name: &str) -> Result<Decided, Rejection> {
    find_security_group(context, name)?;
    Ok(Decided::one(SecurityGroupRemoved { name: name.to_owned() }))
}

/// Existing NICs must have the group already, because adding it could cut off their guests.
pub(super) fn set_required_group(
    context: &Context<'_>,
    network: &str,
    group: Option<&String>,
) -> Result<Decided, Rejection> {
    let state = context.state;
    validate::text("network name", network, validate::NOTE_MAX)?;
    or_not_found(OwnedObject::network(network).name(state), EntityKind::Network, network)?;
    if state.required_groups.get(network) == group {
        return Ok(Decided::nothing());
    }
    if let Some(name) = group {
        find_security_group(context, name)?;
        if state.owners.contains(&OwnedObject::security_group(name)) {
            return Err(state_error(name, reasons::REQUIRED_GROUP_OF_PROJECT.to_owned()));
        }
        let vms_without_group = state.vms.iter().filter(|(id, vm)| {
            let mut nics = state.specs_of(id, vm).flat_map(|spec| &spec.nics);
            nics.any(|nic| nic.network == network && !nic.security_groups.contains(name))
        });
        if let Some(vms) = super::format_vm_list(vms_without_group.map(|(_, vm)| vm)) {
            return Err(super::state_error(network, reasons::required_group_missing(&vms, name)));
        }
    }
    Ok(Decided::one(RequiredGroupChanged { network: network.to_owned(), group: group.cloned() }))
}

/// `none` stands for the empty list in the CLI.
pub(super) fn check_name(name: &str) -> Result<(), Rejection> {
    let checked = if name == "none" { Err(reasons::NAME_NONE_RESERVED.to_owned()) } else { names::check_network(name) };
    checked.map_err(|why| validate::invalid("security group name", why))
}

fn find_security_group<'a>(context: &Context<'a>, name: &str) -> Result<&'a SecurityGroup, Rejection> {
    validate::text("security group name", name, validate::NOTE_MAX)?;
    or_not_found(context.state.security_groups.get(name), EntityKind::SecurityGroup, name)
}

fn define(
    context: &Context<'_>,
    name: &str,
    mut rules: BTreeSet<FilterRule>,
    new_rules: &[FilterRule],
) -> Result<Decided, Rejection> {
    address_sets::check_usable(context, new_rules)?;
    for rule in new_rules {
        check_rule(context, name, rule)?;
        rules.insert(rule.clone());
        if rules.len() > SecurityGroup::MAX_RULES {
            let why = reasons::too_many_rules(&SecurityGroup::MAX_RULES);
            return Err(state_error(name, why));
        }
    }
    Ok(Decided::many(rule_events(context.state, name, rules)))
}

/// The events that give a group exactly these rules, and create it if necessary.
pub(in crate::decide) fn rule_events(state: &State, name: &str, rules: BTreeSet<FilterRule>) -> Vec<Event> {
    let (extended, plain): (BTreeSet<_>, BTreeSet<_>) = rules.into_iter().partition(FilterRule::is_extended);
    let definition = SecurityGroup { rules: plain.into_iter().map(|rule| rule.traffic).collect() };
    let mut events: Vec<Event> = Vec::new();
    if state.security_groups.get(name) != Some(&definition) {
        events.push(SecurityGroupDefined { name: name.to_owned(), definition }.into());
    }
    if !state.extended_rules_of(name).eq(&extended) {
        events.push(ExtendedRulesDefined { name: name.to_owned(), rules: extended.into_iter().collect() }.into());
    }
    events
}

fn check_rule(context: &Context<'_>, name: &str, filter_rule: &FilterRule) -> Result<(), Rejection> {
    let rule = &filter_rule.traffic;
    if let Some(group) = rule.group.as_deref().filter(|group| *group != name) {
        find_security_group(context, group)?;
    }
    let why = match (rule.ports, rule.cidr) {
        _ if filter_rule.address_set.is_some() && (rule.cidr.is_some() || rule.group.is_some()) => {
            reasons::RULE_SET_WITH_OTHER_PEER.to_owned()
        }
        (Some(_), _) if !rule.protocol.has_ports() => reasons::PROTOCOL_WITHOUT_PORTS.to_owned(),
        (Some(ports), _) if ports.first == 0 => reasons::PORT_OUT_OF_RANGE.to_owned(),
        (Some(ports), _) if ports.first > ports.last => reasons::ports_reversed(&ports.last, &ports.first),
        (_, Some(_)) if rule.group.is_some() => reasons::RULE_PEER_AMBIGUOUS.to_owned(),
        (_, Some(cidr)) if cidr.trunc() != cidr => reasons::rule_range_has_host_bits(&cidr.addr(), &cidr.trunc()),
        _ => return Ok(()),
    };
    Err(validate::invalid("rule", format!("`{filter_rule}`: {why}")))
}

pub(super) fn state_error(name: &str, why: String) -> Rejection {
    Rejection::SecurityGroupState { name: name.to_owned(), why }
}

//! Limits security groups and address sets to what both the restored and the newest state allow: a group keeps the
//! allow rules that both have, and gets the deny rules of either.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use crate::decide::network::groups::rule_events;
use crate::event::{AddressSetDefined, Event};
use crate::network::{AddressSet, FilterRule};
use crate::state::State;

pub(super) fn rules_and_sets(state: &State, newest: &State) -> Vec<Event> {
    let mut groups: BTreeMap<&String, BTreeSet<FilterRule>> =
        state.security_groups.iter().map(|(name, _)| (name, limited_rules(state, newest, name))).collect();
    let deny_rules = groups.values().flatten().filter(|rule| rule.is_deny());
    let denied: BTreeSet<String> = deny_rules.filter_map(|rule| rule.address_set.clone()).collect();
    let mut events: Vec<Event> = Vec::new();
    for (name, later) in newest.address_sets.iter() {
        let known = state.address_sets.get(name);
        let definition = match known {
            Some(known) if denied.contains(name) => AddressSet { addresses: &known.addresses | &later.addresses },
            Some(known) => intersection(known, later),
            None if denied.contains(name) => later.clone(),
            None => continue,
        };
        // The union that its deny rules need would widen the allow rules of the same set.
        if denied.contains(name) && known != Some(later) {
            let is_kept = |rule: &FilterRule| rule.is_deny() || rule.address_set.as_ref() != Some(name);
            groups.values_mut().for_each(|rules| rules.retain(is_kept));
        }
        if known != Some(&definition) {
            events.push(AddressSetDefined { name: name.clone(), definition }.into());
        }
    }
    events.extend(groups.into_iter().flat_map(|(name, rules)| rule_events(state, name, rules)));
    events
}

fn limited_rules(state: &State, newest: &State, group: &str) -> BTreeSet<FilterRule> {
    let mut rules = state.rules_of(group);
    if newest.security_groups.get(group).is_some() {
        let later = newest.rules_of(group);
        rules.retain(|rule| rule.is_deny() || later.contains(rule));
        // A peer group from after the restore point has no members. The NICs that joined it have their links down.
        let has_peer = |rule: &FilterRule| rule.traffic.group.iter().all(|peer| state.security_groups.contains(peer));
        rules.extend(later.into_iter().filter(|rule| rule.is_deny() && has_peer(rule)));
    }
    rules
}

/// Two subnets are either disjoint, or one contains the other.
fn intersection(one: &AddressSet, other: &AddressSet) -> AddressSet {
    let is_in = |set: &AddressSet, range: &IpNet| set.addresses.iter().any(|wider| wider.contains(range));
    let mut common = AddressSet { addresses: one.addresses.iter().copied().filter(|it| is_in(other, it)).collect() };
    let narrowed: Vec<IpNet> =
        other.addresses.iter().copied().filter(|it| is_in(one, it) && !is_in(&common, it)).collect();
    common.addresses.extend(narrowed);
    common
}

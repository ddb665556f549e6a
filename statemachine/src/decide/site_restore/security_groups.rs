//! Limits security groups and address sets to what both the restored and the newest state allow: a group keeps the
//! allow rules that both have, and gets the deny rules of either.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;

use crate::collect::CollectMap;
use crate::decide::network::groups::rule_events;
use crate::event::{AddressSetDefined, Event};
use crate::network::{AddressSet, FilterRule};
use crate::state::State;

pub(super) fn restrict_rules_and_sets(state: &State, newest: &State) -> Vec<Event> {
    let mut groups: BTreeMap<&String, BTreeSet<FilterRule>> =
        state.security_groups.iter().map(|(name, _)| (name, limited_rules(state, newest, name))).collect_map();
    let deny_rules = groups.values().flatten().filter(|rule| rule.is_deny());
    let denied_sets: BTreeSet<String> = deny_rules.filter_map(|rule| rule.address_set.clone()).collect();
    let mut events: Vec<Event> = Vec::new();
    for (name, newest_set) in newest.address_sets.iter() {
        let restored_set = state.address_sets.get(name);
        let definition = match restored_set {
            Some(restored_set) if denied_sets.contains(name) => {
                AddressSet { addresses: &restored_set.addresses | &newest_set.addresses }
            }
            Some(restored_set) => intersection(restored_set, newest_set),
            None if denied_sets.contains(name) => newest_set.clone(),
            None => continue,
        };
        // The union that its deny rules need would widen the allow rules of the same set.
        if denied_sets.contains(name) && restored_set != Some(newest_set) {
            let is_kept = |rule: &FilterRule| rule.is_deny() || rule.address_set.as_ref() != Some(name);
            groups.values_mut().for_each(|rules| rules.retain(is_kept));
        }
        if restored_set != Some(&definition) {
            events.push(AddressSetDefined { name: name.clone(), definition }.into());
        }
    }
    events.extend(groups.into_iter().flat_map(|(name, rules)| rule_events(state, name, rules)));
    events
}

fn limited_rules(state: &State, newest: &State, group: &str) -> BTreeSet<FilterRule> {
    let mut rules = state.rules_of(group);
    if newest.security_groups.get(group).is_some() {
        let newest_rules = newest.rules_of(group);
        rules.retain(|rule| rule.is_deny() || newest_rules.contains(rule));
        // A peer group from after the restore point has no members. The NICs that joined it have their links down.
        let has_peer = |rule: &FilterRule| rule.traffic.group.iter().all(|peer| state.security_groups.contains(peer));
        rules.extend(newest_rules.into_iter().filter(|rule| rule.is_deny() && has_peer(rule)));
    }
    rules
}

/// Two subnets are either disjoint, or one contains the other.
fn intersection(left: &AddressSet, right: &AddressSet) -> AddressSet {
    let is_covered_by = |set: &AddressSet, range: &IpNet| set.addresses.iter().any(|wider| wider.contains(range));
    let mut common =
        AddressSet { addresses: left.addresses.iter().copied().filter(|it| is_covered_by(right, it)).collect() };
    let narrowed: Vec<IpNet> =
        right.addresses.iter().copied().filter(|it| is_covered_by(left, it) && !is_covered_by(&common, it)).collect();
    common.addresses.extend(narrowed);
    common
}

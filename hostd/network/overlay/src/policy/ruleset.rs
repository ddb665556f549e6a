//! The nftables table of the security groups as data, and the transaction between two versions of it. No I/O.
//!
//! A transaction never deletes and adds an element of the maps that select a tap's chain. Older kernels let a packet
//! miss both versions, and it would then pass unfiltered.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use pnet_base::MacAddr;

use crate::rules::comma_separated;

pub(super) const TABLE_NAME: &str = "quorate_groups";
pub(super) const TABLE: &str = "bridge quorate_groups";
/// The chains `from_TAP` and `to_TAP` are the entry points of a tap.
const SIDES: [&str; 2] = ["from", "to"];
/// The prefix of the sets that hold the MAC addresses of a group.
pub(super) const MEMBERS_PREFIX: &str = "members_";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Ruleset {
    /// The rules of each chain, by its name.
    pub(super) chains: BTreeMap<String, Vec<String>>,
    /// The declaration of each set other than those of members.
    pub(super) sets: BTreeMap<String, String>,
    /// The elements of those of them that packets do not fill.
    pub(super) constant_sets: BTreeMap<String, String>,
    /// The elements of each set of members. `None`: unknown.
    pub(super) members: BTreeMap<String, Option<BTreeSet<MacAddr>>>,
}

impl Ruleset {
    /// A table of which only the names are known. No wanted chain is empty, so all are rewritten.
    pub(super) fn with_unknown_content(chains: Vec<String>, sets: Vec<String>) -> Ruleset {
        let (members, sets): (Vec<_>, Vec<_>) = sets.into_iter().partition(|name| name.starts_with(MEMBERS_PREFIX));
        Ruleset {
            chains: chains.into_iter().map(|name| (name, Vec::new())).collect(),
            sets: sets.into_iter().map(|name| (name, String::new())).collect(),
            constant_sets: BTreeMap::new(),
            members: members.into_iter().map(|name| (name, None)).collect(),
        }
    }

    pub(super) fn delete_commands() -> String {
        format!("add table {TABLE}\ndelete table {TABLE}\n")
    }

    /// The commands that turn `old` into this table, and keep the elements that packets have added.
    pub(super) fn transaction(&self, old: &Ruleset) -> String {
        if self.chains.is_empty() {
            return Ruleset::delete_commands();
        }
        let mut text = format!("add table {TABLE}\n");
        let mut command = |verb: &str, arguments: String| _ = writeln!(text, "{verb} {TABLE} {arguments}");
        for (name, declaration) in self.sets.iter().filter(|(name, new)| old.sets.get(*name) != Some(new)) {
            command("add set", format!("{name} {{ {declaration} }}"));
        }
        for (name, elements) in
            self.constant_sets.iter().filter(|(name, new)| old.constant_sets.get(*name) != Some(new))
        {
            command("flush set", name.clone());
            command("add element", format!("{name} {{ {elements} }}"));
        }
        for (name, members) in self.members.iter().filter(|(name, new)| old.members.get(*name) != Some(new)) {
            command("add set", format!("{name} {{ type ether_addr; }}"));
            let (new, old_members) = (members.clone().unwrap_or_default(), old.members.get(name).cloned().flatten());
            let old_members = old_members.unwrap_or_else(|| {
                command("flush set", name.clone());
                BTreeSet::new()
            });
            for (verb, macs) in [("add element", &new - &old_members), ("delete element", &old_members - &new)] {
                (!macs.is_empty()).then(|| command(verb, format!("{name} {{ {} }}", comma_separated(macs))));
            }
        }
        // The first hook follows the network's own filter, so that forged packets add no connection.
        for (side, hook) in SIDES.into_iter().zip(["prerouting priority -190", "postrouting priority 0"]) {
            command("add map", format!("{side}_taps {{ type ifname : verdict; }}"));
            command("add chain", format!("{side}_hook {{ type filter hook {hook}; policy accept; }}"));
        }
        let changed_chains: Vec<_> =
            self.chains.iter().filter(|(name, new)| old.chains.get(*name) != Some(new)).collect();
        let removed_chains: Vec<_> = old.chains.keys().filter(|name| !self.chains.contains_key(*name)).collect();
        changed_chains.iter().for_each(|(name, _)| command("add chain", (*name).clone()));
        for (name, rules) in changed_chains {
            command("flush chain", name.clone());
            rules.iter().for_each(|rule| command("add rule", format!("{name} {rule}")));
            verdict_map_element(name).into_iter().for_each(|element| command("add element", element));
        }
        for name in &removed_chains {
            // Adding it first makes the deletion succeed if another program has deleted it.
            for verb in ["add element", "delete element"] {
                verdict_map_element(name).into_iter().for_each(|element| command(verb, element));
            }
            command("flush chain", (*name).clone());
        }
        removed_chains.into_iter().for_each(|name| command("delete chain", name.clone()));
        let sets = old.sets.keys().filter(|name| !self.sets.contains_key(*name));
        let members = old.members.keys().filter(|name| !self.members.contains_key(*name));
        sets.chain(members).for_each(|name| command("delete set", name.clone()));
        text
    }
}

/// The map element that leads to a chain, if that is the entry point of a tap.
fn verdict_map_element(chain: &str) -> Option<String> {
    let (side, tap) = chain.split_once('_').filter(|(side, tap)| SIDES.contains(side) && tap.starts_with('q'))?;
    Some(format!("{side}_taps {{ \"{tap}\" : goto {chain} }}"))
}

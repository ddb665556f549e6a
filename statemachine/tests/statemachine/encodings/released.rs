//! Released feature levels are closed: a host of the last release must be able to decode whatever has its level.
//!
//! `tests/encodings/released.txt` has the layouts and events of that release. No test writes it. A tagged field counts as
//! a variant of its table.

use std::collections::BTreeSet;

use statemachine::command::Request;
use statemachine::decide::FEATURE_LEVEL;
use statemachine::state::StateEntry;
use statemachine::{Command, Event};

use super::sampler::{Explorer, unreleased_samples};
use super::{Pinned, lines};

/// The feature level of release 0.4.
const RELEASED_LEVEL: u32 = 13;

/// State entries and actors have no level of their own. Each new one is listed here with a new event, or a new variant
/// in an event, without which it is never written: `("StateEntry::VmTags", "Event::VmTagged")`.
const GATED_BY: &[(&str, &str)] = &[
    ("StateEntry::TokenIssuers", "Event::TokenIssuerRecorded"),
    ("StateEntry::ShutdownOptions", "Event::VmShutdownConfigured"),
    ("StateEntry::FailedShutdown", "Event::VmShutdownTimedOut"),
    ("StateEntry::SealingKeyHolder", "Event::HostSealingKeysStored"),
    ("StateEntry::ConfirmedDomainKey", "Event::DomainKeyConfirmed"),
    ("StateEntry::PathBindings", "Event::VmPathsRecorded"),
    ("StateEntry::DiskSettings", "Event::DiskSettingsChanged"),
];

/// The `Enum::Variant` of a line that describes a variant.
fn variant_of(line: &str) -> Option<&str> {
    line.split(' ').next().filter(|name| name.contains("::"))
}

fn current_layout() -> BTreeSet<String> {
    let mut explorer = Explorer::default();
    explorer.samples::<StateEntry>();
    explorer.samples::<Request>();
    explorer.samples::<Event>();
    // An event is stored under its kind number, not under its position in the enum.
    explorer.layout.retain(|line| !line.starts_with("Event::"));
    explorer.layout.extend(Event::KINDS.iter().map(|(_, name)| format!("Event::{name}")));
    explorer.layout
}

/// The path of each unreleased variant within `T`, with the level of a value that has no other addition.
fn additions<T: Pinned>(released: &BTreeSet<String>) -> Vec<(Vec<String>, Option<u32>)> {
    unreleased_samples::<T>(released).into_iter().map(|(path, value)| (path, value.level())).collect()
}

fn violations(released: &[String], released_level: u32, gated_by: &[(&str, &str)]) -> BTreeSet<String> {
    let current = current_layout();
    let changed = released.iter().filter(|line| !current.contains(*line));
    let mut violations: BTreeSet<_> = changed.map(|line| format!("{line} changed; restore it")).collect();
    let variants: BTreeSet<_> = released.iter().filter_map(|line| variant_of(line)).map(str::to_owned).collect();
    if current.iter().filter_map(|line| variant_of(line)).all(|name| variants.contains(name)) {
        return violations;
    }

    let (events, commands) = (additions::<Event>(&variants), additions::<Command>(&variants));
    for (path, level) in events.iter().chain(&commands) {
        let (path, level) = (path.join(" > "), level.unwrap());
        if level <= released_level {
            violations.insert(format!("{path} is new, but has the released level {level}"));
        } else if level > FEATURE_LEVEL {
            violations.insert(format!("{path} has level {level}; raise `LAST_DOCUMENTED_LEVEL`"));
        }
    }
    let is_in_event = |name: &str| events.iter().any(|(path, _)| path.last().unwrap() == name);
    let actors = additions::<Request>(&variants).into_iter().filter(|(path, _)| !path[0].starts_with("Command::"));
    for (path, _) in additions::<StateEntry>(&variants).into_iter().chain(actors) {
        let name = path.last().unwrap();
        if !is_in_event(name) && !gated_by.iter().any(|(gated, event)| gated == name && is_in_event(event)) {
            violations.insert(format!("{name} is new; list it in `GATED_BY` with the new event that writes it"));
        }
    }
    violations
}

#[test]
fn nothing_is_added_at_a_released_feature_level() {
    let violations = violations(&lines("released.txt"), RELEASED_LEVEL, GATED_BY);
    assert!(violations.is_empty(), "levels up to {RELEASED_LEVEL} are closed: {violations:#?}");
}

/// One addition of each kind from level 12.
const EXAMPLES: [&str; 5] = [
    "Event::VmRunOnceChanged",
    "Command::VmRunOnce",
    "StateEntry::RunOnce",
    "NicFields::mirror",
    "MachineType::q-uefi-2",
];

fn released_without(variants: &[&str]) -> Vec<String> {
    let is_kept = |line: &String| variant_of(line).is_none_or(|name| !variants.contains(&name));
    current_layout().into_iter().filter(is_kept).collect()
}

#[test]
fn each_kind_of_addition_is_reported_at_a_released_level() {
    let mut released = released_without(&EXAMPLES);
    released.push("Iscsi { portal, target }".to_owned());
    let violations = violations(&released, FEATURE_LEVEL, &[]);
    for name in EXAMPLES.iter().chain(&["Iscsi", "Event::TemplateDefined", "Command::VmChange"]) {
        assert!(violations.iter().any(|violation| violation.contains(name)), "{name} is not in {violations:#?}");
    }
}

#[test]
fn each_kind_of_addition_is_accepted_at_the_next_level() {
    assert_eq!(violations(&released_without(&EXAMPLES), 11, &[(EXAMPLES[2], EXAMPLES[0])]), BTreeSet::new());
}

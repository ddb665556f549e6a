//! Deny rules and address sets. The tests of `overlay` compare their verdicts with real packets.

use statemachine::State;
use statemachine::command::{Command, TrafficCommand};
use statemachine::network::{FilterRule, Verdict};

use crate::cluster::Cluster;
use crate::network_rules::{assert_rejected, nic};
use crate::security_group_rules::in_groups;
use crate::site_restore_rules::restore;

fn rules(text: &str) -> Vec<FilterRule> {
    text.split_terminator(';').flat_map(|rule| FilterRule::parse(rule).unwrap()).collect()
}

pub(crate) fn change_rules(name: &str, add: &str, remove: &str) -> Command {
    TrafficCommand::GroupRulesChange { name: name.to_owned(), add: rules(add), remove: rules(remove) }.into()
}

fn entries(text: &str) -> Vec<ipnet::IpNet> {
    text.split_whitespace().map(|it| it.parse().unwrap()).collect()
}

pub(crate) fn create_set(name: &str, addresses: &str) -> Command {
    TrafficCommand::AddressSetCreate { name: name.to_owned(), addresses: entries(addresses) }.into()
}

pub(crate) fn change_set(name: &str, add: &str, remove: &str) -> Command {
    TrafficCommand::AddressSetChange { name: name.to_owned(), add: entries(add), remove: entries(remove) }.into()
}

fn text_of(state: &State, group: &str) -> String {
    state.rules_of(group).iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
}

#[test]
fn extended_rules_are_read_as_they_are_displayed() {
    for (typed, displayed) in [
        ("DENY in tcp 22, 23", "deny in tcp 22;deny in tcp 23"),
        ("out udp 53 to set a, b", "out udp 53 to set a;out udp 53 to set b"),
        ("deny in any from group set", "deny in any from group set"),
    ] {
        assert_eq!(rules(typed).iter().map(ToString::to_string).collect::<Vec<_>>().join(";"), displayed);
        assert_eq!(rules(displayed), rules(typed));
    }
    let many = format!("in tcp 1,2 from set {}", ["a"; 65].join(","));
    for text in ["deny", "deny deny in any", "in any to set a", "in any from set", "in any from ::1 from set a", &many]
    {
        assert!(FilterRule::parse(text).is_err(), "{text}");
    }
}

#[test]
fn the_released_command_keeps_extended_rules_and_counts_them() {
    let mut cluster = Cluster::with_network(1);
    cluster.create_group("web", "in tcp 80").unwrap();
    cluster.root(change_rules("web", "deny in tcp 22; in udp", "")).unwrap();
    cluster.change_group("web", "in tcp 443", "in tcp 80; in udp").unwrap();
    assert_rejected(cluster.change_group("web", "", "in tcp 22"), "it has no rule `in tcp 22`");
    assert_eq!(text_of(&cluster.fold.state, "web"), "deny in tcp 22; in tcp 443");
    let ports: String = (1..=127).map(|port| format!("in udp {port};")).collect();
    assert_rejected(cluster.change_group("web", &ports, ""), "at most 128 rules");

    cluster.root(TrafficCommand::GroupRemove { name: "web".to_owned() }.into()).unwrap();
    cluster.create_group("web", "").unwrap();
    assert_eq!(text_of(&cluster.fold.state, "web"), "");
}

#[test]
fn invalid_sets_and_references_change_nothing() {
    let mut cluster = Cluster::with_network(1);
    ["web", "db"].into_iter().for_each(|name| cluster.create_group(name, "").unwrap());
    cluster.root(create_set("lab", "192.0.2.0/24")).unwrap();
    cluster.root(change_rules("web", "in tcp from set lab; deny out any to group db", "")).unwrap();
    let remove_set = || Command::from(TrafficCommand::AddressSetRemove { name: "lab".to_owned() });
    let ambiguous = FilterRule { address_set: Some("lab".to_owned()), ..rules("in any from ::1").remove(0) };
    let full: String = (0..1024).map(|it| format!("fd00::{it}/128 ")).collect();
    for (command, expected) in [
        (create_set("lab", ""), "exists already"),
        (create_set("a }", ""), "lowercase letters"),
        (create_set("new", "192.0.2.7/24"), "192.0.2.0/24 for the subnet"),
        (change_set("lab", "", "192.0.2.7/32"), "has no entry 192.0.2.7/32"),
        (change_set("lab", &full, ""), "at most 1024 entries"),
        (change_set("lap", "", ""), "you have no set lap"),
        (change_rules("web", "deny in any from set lap", ""), "you have no set lap"),
        (change_rules("web", "deny in icmp 8", ""), "`deny in icmp 8`"),
        (
            TrafficCommand::GroupRulesChange { name: "web".to_owned(), add: vec![ambiguous], remove: Vec::new() }
                .into(),
            "no range and no group",
        ),
        (remove_set(), "`in tcp from set lab` of group web refers to it"),
        (TrafficCommand::GroupRemove { name: "db".to_owned() }.into(), "`deny out any to group db` of group web"),
    ] {
        assert_rejected(cluster.root(command).map(drop), expected);
    }
    cluster.root(change_rules("web", "", "in tcp from set lab")).unwrap();
    cluster.root(remove_set()).unwrap();
    (0..200).for_each(|it| _ = cluster.root(create_set(&format!("set{it}"), "")).unwrap());
    assert_rejected(cluster.root(create_set("more", "")).map(drop), "at most 200");
}

#[test]
fn explain_and_the_probe_warning_follow_deny_rules_and_sets() {
    let mut cluster = Cluster::with_network(1);
    cluster.create_physical("office", 20).unwrap();
    ["a", "b"].into_iter().for_each(|name| cluster.create_group(name, "").unwrap());
    cluster.root(create_set("halves", "192.0.2.0/25 192.0.2.128/25")).unwrap();
    cluster.root(create_set("empty", "")).unwrap();
    for (name, nic) in [("pc", nic("office", None)), ("jump", in_groups("office", &["a", "b"]))] {
        cluster.create_vm(name, vec![nic]).and_then(|()| cluster.start(name).map(drop)).unwrap();
    }
    // The verdicts are for an address in the set, and for a VM whose address is unknown.
    for (a, b, verdicts, is_closed) in [
        ("in any", "deny in tcp 22", [Verdict::Blocked; 2], true),
        ("in any", "deny in tcp 23; deny out any; deny in any from set empty", [Verdict::Allowed; 2], false),
        ("in any", "deny in any from set halves", [Verdict::Blocked, Verdict::Unknown], false),
        ("in any from 192.0.2.0/24", "deny in any from set halves", [Verdict::Blocked, Verdict::Unknown], true),
        ("", "deny in any from 198.51.100.0/24", [Verdict::Blocked; 2], true),
        ("in tcp from set halves", "", [Verdict::Allowed, Verdict::Unknown], false),
        ("in tcp from set empty", "", [Verdict::Blocked; 2], true),
    ] {
        [change_rules("a", a, ""), change_rules("b", b, "")].into_iter().for_each(|it| _ = cluster.root(it).unwrap());
        assert_eq!(["192.0.2.7", "pc"].map(|from| cluster.explain(from, "jump").0), verdicts, "{a}; {b}");
        let state = &cluster.fold.state;
        assert_eq!(state.is_closed_to_lan(&state.vm_by_name("jump").unwrap().1.spec, 22), is_closed, "{a}; {b}");
        [change_rules("a", "", a), change_rules("b", "", b)].into_iter().for_each(|it| _ = cluster.root(it).unwrap());
    }
}

/// Runs the commands, and restores the state from before them.
fn restore_after(cluster: &mut Cluster, commands: Vec<Command>) -> State {
    let before = cluster.fold.clone();
    commands.into_iter().for_each(|command| _ = cluster.root(command).unwrap());
    let newest = std::mem::replace(&mut cluster.fold, before).state;
    restore(cluster, |state| *state = newest)
}

#[test]
fn a_site_restore_keeps_later_denials_and_undoes_later_permissions() {
    let mut cluster = Cluster::with_network(1);
    cluster.create_group("web", "").unwrap();
    cluster.root(create_set("staff", "10.1.0.0/16 10.2.0.0/24 10.3.0.0/24")).unwrap();
    cluster.root(create_set("both", "10.5.0.0/24")).unwrap();
    let old = "deny in tcp 1; deny in tcp 2 from set both; in tcp 3 from set both; in tcp 4,5 from set staff";
    cluster.root(change_rules("web", old, "")).unwrap();
    cluster.create_vm("one", vec![in_groups("lan", &["web"])]).unwrap();
    let later = vec![
        TrafficCommand::GroupCreate { name: "new".to_owned(), rules: Vec::new() }.into(),
        create_set("attackers", "10.9.9.9/32"),
        change_set("staff", "10.1.1.0/24 10.2.0.0/16 10.4.0.0/24", "10.1.0.0/16 10.2.0.0/24 10.3.0.0/24"),
        change_set("both", "10.6.0.0/24", "10.5.0.0/24"),
        change_rules(
            "web",
            "deny in tcp 6 from set attackers; deny in tcp 7 from group new; in tcp 8",
            "deny in tcp 1",
        ),
        change_rules("web", "", "in tcp 5 from set staff"),
    ];
    let state = restore_after(&mut cluster, later);
    let expected =
        "deny in tcp 1; deny in tcp 2 from set both; deny in tcp 6 from set attackers; in tcp 4 from set staff";
    assert_eq!(text_of(&state, "web"), expected);
    let sets =
        ["staff", "both", "attackers"].map(|it| Vec::from_iter(state.address_sets.get(it).unwrap().addresses.clone()));
    assert_eq!(sets, ["10.1.1.0/24 10.2.0.0/24", "10.5.0.0/24 10.6.0.0/24", "10.9.9.9/32"].map(entries));
}

#[test]
fn a_site_restore_disconnects_a_nic_that_came_under_a_deny_rule_later() {
    for (group, rule, is_down) in
        [("new", "deny in tcp", true), ("web", "deny in any from group new", true), ("new", "in tcp", false)]
    {
        let mut cluster = Cluster::with_network(1);
        cluster.create_group("web", "in any").unwrap();
        cluster.create_vm("one", vec![in_groups("lan", &["web"])]).unwrap();
        let (vm, security_groups) = (cluster.vm("one"), Some(in_groups("lan", &["web", "new"]).security_groups));
        let change = statemachine::command::NicPolicyChange { security_groups, ..Default::default() };
        let later = vec![
            TrafficCommand::GroupCreate { name: "new".to_owned(), rules: Vec::new() }.into(),
            change_rules(group, rule, ""),
            TrafficCommand::NicChange { vm, nic: "net0".to_owned(), change }.into(),
        ];
        let state = restore_after(&mut cluster, later);
        assert_eq!(state.vms.get(&vm).unwrap().spec.nics[0].link_down, is_down, "{rule}");
    }
}

//! What a restore to an earlier point undoes, and which later restrictions it keeps.

use std::sync::Arc;

use statemachine::command::{Command, UserChange};
use statemachine::decide::SiteRestore;
use statemachine::network::{NicFilter, NicProfile, SecurityGroup, VlanRange};
use statemachine::state::{DirectoryEntry, Fingerprint, FirstBoot, FirstUser, VmSpec};
use statemachine::{State, VmId, invariants};

use crate::cluster::Cluster;
use crate::inbound_rules::tcp;
use crate::samples::backup::repository;
use crate::samples::users::{account, directory};

/// Restores the state of `cluster` from a log in which `later` has changed it.
pub(crate) fn restore(cluster: &Cluster, later: impl FnOnce(&mut State)) -> State {
    let (mut fold, mut newest) = (cluster.fold.clone(), cluster.fold.state.clone());
    later(&mut newest);
    let (host, repository) = (Cluster::candidate(9), ("vault".to_owned(), repository("/backup")));
    let now_ms = cluster.clock_ms;
    SiteRestore { newest_state: &newest, host, ca: Fingerprint([1; 32]), repository, now_ms }.apply(&mut fold).unwrap();
    let violations = invariants::check(&fold.state);
    assert!(violations.is_empty(), "{violations:?}");
    fold.state
}

fn change_spec(state: &mut State, vm: VmId, change: impl FnOnce(&mut VmSpec)) {
    state.vms.update(&vm, |known| change(Arc::make_mut(&mut known.spec)));
}

#[test]
fn forwards_and_floating_addresses_stay_unless_they_were_removed() {
    let mut cluster = Cluster::with_range();
    cluster.forward(tcp(8080), "a").unwrap();
    cluster.create_floating(None, Some("b")).unwrap();
    let counts = |state: State| (state.port_forwards.len(), state.floating_attachments.len());
    assert_eq!(counts(restore(&cluster, |state| state.port_forwards.retain(|_, _| false))), (0, 1));
    assert_eq!(counts(restore(&cluster, |state| state.floating_attachments.retain(|_, _| false))), (1, 0));
}

#[test]
fn a_network_stays_restricted_but_a_deleted_one_returns_with_its_vms() {
    let (mut cluster, lan) = (Cluster::with_range(), "lan".to_owned());
    cluster.fold.state.networks.update(&lan, |it| {
        (it.encrypted, it.allow) = (false, vec!["192.0.2.0/24".parse().unwrap()]);
        it.ipv6_subnet = Some("fd00::/64".parse().unwrap());
    });
    let mut strict = cluster.fold.state.networks.get(&lan).unwrap().clone();
    (strict.nat, strict.encrypted, strict.mtu, strict.ipv6_subnet) = (false, true, 1200, None);
    strict.allow.clear();
    let restored = restore(&cluster, |state| state.networks.insert(lan.clone(), strict.clone()));
    assert_eq!(restored.networks.get(&lan), Some(&strict));

    let restored = restore(&cluster, |state| {
        state.vms.retain(|_, _| false);
        state.networks.remove(&lan);
    });
    assert_eq!(restored.networks.get(&lan), cluster.fold.state.networks.get(&lan));
    assert!(!restored.vms.get(&cluster.vm("a")).unwrap().spec.nics[0].link_down);
}

#[test]
fn a_profile_passes_what_both_states_allow() {
    let (mut cluster, office) = (Cluster::with_range(), "office".to_owned());
    let profile = |filter, first, last| NicProfile { filter, trunk: vec![VlanRange { first, last }] };
    let set = |state: &mut State, profile: NicProfile| {
        state.physical_networks.update(&office, |it| {
            it.vlan = None;
            it.profiles.insert("router".to_owned(), profile);
        });
    };
    set(&mut cluster.fold.state, profile(NicFilter::Vlan, 10, 20));
    for (later, expected) in [
        (profile(NicFilter::Mac, 15, 30), profile(NicFilter::Mac, 15, 20)),
        (NicProfile { filter: NicFilter::None, trunk: Vec::new() }, profile(NicFilter::Vlan, 10, 20)),
    ] {
        let restored = restore(&cluster, |state| set(state, later));
        assert_eq!(restored.physical_networks.get(&office).unwrap().profiles["router"], expected);
    }
}

#[test]
fn a_nic_keeps_its_groups_and_has_its_link_down_if_they_allow_more() {
    let mut cluster = Cluster::with_range();
    let vm = cluster.vm("a");
    cluster.fold.state.security_groups.insert("web".to_owned(), SecurityGroup { rules: Default::default() });
    let set = |state: &mut State, groups: &str| {
        let groups = groups.split_whitespace().map(str::to_owned);
        change_spec(state, vm, |spec| spec.nics[0].security_groups = groups.collect());
    };
    for (before, later, expected) in [("web", "", (1, true)), ("web", "db web", (1, false)), ("", "web", (0, true))] {
        set(&mut cluster.fold.state, before);
        let restored = restore(&cluster, |state| set(state, later));
        let nic = &restored.vms.get(&vm).unwrap().spec.nics[0];
        assert_eq!((nic.security_groups.len(), nic.link_down), expected, "{before:?}, then {later:?}");
    }
}

#[test]
fn a_definition_returns_without_removed_ssh_keys_and_mirroring() {
    let mut cluster = Cluster::with_range();
    let vm = cluster.vm("a");
    let with_keys = |keys: &str| {
        let user = FirstUser { name: "admin".to_owned(), ssh_keys: keys.split(' ').map(str::to_owned).collect() };
        Some(FirstBoot { user: Some(user), ..FirstBoot::default() })
    };
    let set = |state: &mut State, keys: &str, mirror: bool, vcpus: u32| {
        change_spec(state, vm, |it| (it.first_boot, it.nics[0].mirror, it.vcpus) = (with_keys(keys), mirror, vcpus));
    };
    set(&mut cluster.fold.state, "kept leaked", true, 1);
    for (later, expected) in [("kept new", "kept"), ("new", "new")] {
        let restored = restore(&cluster, |state| set(state, later, false, 2));
        let spec = &restored.vms.get(&vm).unwrap().spec;
        assert_eq!((&spec.first_boot, spec.nics[0].mirror, spec.vcpus), (&with_keys(expected), false, 1));
    }
}

#[test]
fn names_keep_their_newest_directory_identities() {
    let (mut cluster, user, group) = (Cluster::of(1), account("bob@corp"), account("ops@corp"));
    cluster.root(Command::DirectorySet { name: "corp".to_owned(), directory: directory().into() }).unwrap();
    let change = UserChange { disabled: Some(true), ..UserChange::default() };
    cluster.root(Command::UserSet { user: user.clone(), change }).unwrap();
    let entry = DirectoryEntry { name: "bob".to_owned(), id_filter: Some("(entryUUID=7)".to_owned()) };
    let restored = restore(&cluster, |state| {
        state.users.update(&user, |it| it.subject = Some("7".to_owned()));
        state.directory_entries.insert(user.clone(), entry.clone());
        state.exact_groups.insert(group.clone(), ());
    });
    assert_eq!(restored.users.get(&user).unwrap().subject.as_deref(), Some("7"));
    assert_eq!(restored.directory_entries.get(&user), Some(&entry));
    assert!(restored.exact_groups.contains(&group));
}

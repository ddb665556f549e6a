//! Networks on a real kernel. Hosts and guests are network namespaces, and a thread in place of a VMM copies the frames
//! between a guest and its tap. The oracles are the kernel's TCP/IP stack and busybox. WireGuard is covered by
//! `lab show network`.

#[path = "../../../../../statemachine/tests/statemachine/cluster/mod.rs"]
#[allow(dead_code, reason = "the fixture serves the tests of all rules")]
mod cluster;
mod guest;
mod machine;
mod site;

#[path = "."]
mod with_tun {
    mod basics;
    mod deny_rules;
    mod drop_log;
    mod explain;
    mod faults;
    mod floating;
    mod forwards;
    mod further_addresses;
    mod health;
    mod ipv6;
    mod isolation;
    mod layer2;
    mod measure;
    mod migration;
    mod mtu;
    mod nic_move;
    mod outbound_ipv6;
    mod physical;
    mod profile_options;
    mod routers;
    mod routing;
    mod security_groups;
    mod servers;
    mod traffic;
}

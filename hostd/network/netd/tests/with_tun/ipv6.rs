//! IPv6 against the Linux kernel, ISC's dhclient and BusyBox's nslookup.

use std::fs;
use std::process::{Child, Command};

use netd::Table;

use crate::fixture::{Fixture, replace, table, wait_until};
use crate::{assert_lookup, configured_guest};

fn dual_stack_table() -> Table {
    Table { ipv6_subnet: Some("fd00:1:2:3::/64".parse().unwrap()), ..table() }
}

fn show(fixture: &Fixture, arguments: &str) -> String {
    let (succeeded, output) = fixture.guest.run("ip", &format!("-6 {arguments}"));
    assert!(succeeded, "{output}");
    output
}

/// Clears the IPv6 state of the guest's NIC, and waits until its link-local address is usable.
fn restart_ipv6(fixture: &Fixture, solicitations: &str) {
    for (name, value) in [
        ("disable_ipv6", "1"),
        ("accept_dad", "0"),
        ("router_solicitation_delay", "0"),
        ("router_solicitations", solicitations),
        ("disable_ipv6", "0"),
    ] {
        fixture.guest.enter(|| fs::write(format!("/proc/sys/net/ipv6/conf/eth0/{name}"), value)).unwrap();
    }
    wait_until("eth0 has a link-local address", || show(fixture, "address show eth0 -tentative").contains("fe80::"));
}

#[test]
fn linux_learns_the_prefix_and_the_mtu_but_no_router_or_address_with_ipv6_with_tun() {
    let fixture = Fixture::start();
    let has_route = || show(&fixture, "route").contains("fd00:1:2:3::/64 dev eth0");
    let mtu = || fixture.guest.enter(|| fs::read_to_string("/proc/sys/net/ipv6/conf/eth0/mtu")).unwrap();
    restart_ipv6(&fixture, "0");
    fixture.set_table(&dual_stack_table());
    wait_until("the unsolicited advertisement is applied", || has_route() && mtu() == "1390\n");
    assert_eq!(show(&fixture, "route show default"), "");
    assert_eq!(show(&fixture, "address show scope global"), "");

    restart_ipv6(&fixture, "0");
    assert!(!has_route());
    restart_ipv6(&fixture, "3");
    wait_until("the solicited advertisement is applied", has_route);
}

struct KillOnDrop(Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn dhclient_gets_its_address_and_replaces_an_outdated_one_with_ipv6_with_tun() {
    let fixture = Fixture::start();
    restart_ipv6(&fixture, "0");
    let variables = "$new_ip6_address $new_preferred_life $new_max_life $new_renew $new_rebind";
    let script = format!("#!/bin/sh\n[ $reason != BOUND6 ] || echo \"{variables}\" >\"${{0%/*}}/bound\"\n");
    replace(fixture.path("script"), &script);
    replace(fixture.path("dhclient.conf"), "");
    let mut table = dual_stack_table();
    // The second client finds the lease of the first, so it starts with Confirm.
    for (host, address) in [(2, "fd00:1:2:3::a01:1002"), (9, "fd00:1:2:3::a01:1009")] {
        table.records[0].ip = [10, 1, 16, host].into();
        fixture.set_table(&table);
        let mut command = Command::new("dhclient");
        for (flag, name) in [("-cf", "dhclient.conf"), ("-sf", "script"), ("-lf", "leases"), ("-pf", "dhclient.pid")] {
            command.arg(flag).arg(fixture.path(name));
        }
        let _client = KillOnDrop(fixture.guest.enter(|| command.args(["-6", "-d", "eth0"]).spawn()).expect("dhclient"));
        let read = |name| fs::read_to_string(fixture.path(name)).unwrap_or_default();
        wait_until("dhclient stores the lease", || read("leases").contains(address) && read("bound").contains(address));
        assert_eq!(read("bound"), format!("{address} 86400 86400 43200 75600\n"));
    }
}

#[test]
fn nslookup_resolves_aaaa_and_ptr_records_with_ipv6_with_tun() {
    let fixture = configured_guest();
    fixture.set_table(&dual_stack_table());
    assert_lookup(&fixture, "-type=aaaa web.default.internal", "Address: fd00:1:2:3::a01:1002\n");
    assert_lookup(&fixture, "fd00:1:2:3::a01:1002", "name = web.default.internal\n");
    assert_lookup(&fixture, "fd00:1:2:3::a01:1003", "NXDOMAIN");
}

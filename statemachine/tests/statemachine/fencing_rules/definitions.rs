//! Definitions of fence devices that name another host or contradict themselves, and `fence_kdump`.

use statemachine::fencing::kdump;

use super::*;

pub(super) fn definition(name: &str, agent: &str, options: &[(&str, &str)]) -> FenceDevice {
    let options = options.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    FenceDevice { name: name.to_owned(), agent: agent.to_owned(), options, secrets: [].into(), order: 1 }
}

fn rejection(cluster: &mut Cluster, host: HostId, device: FenceDevice) -> String {
    cluster.root(Command::FenceDeviceSet { host, device: Box::new(device) }).expect_err("a mistake").to_string()
}

#[test]
fn a_device_cannot_name_another_host() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    for options in [
        &[("ip", "10.0.0.2"), ("username", "admin")][..],
        &[("ipaddr", "host2")],
        &[("ip", "192.0.2.9"), ("plug", "HOST2")],
        &[("ip", "192.0.2.9"), ("port", "host3,host2")],
        &[("plug", "10.0.0.2")],
        &[("uuid", "host2")],
        &[("ip", "10.0.0.2"), ("ipport", "623")],
        &[("ip", "10.0.0.2:623")],
        &[("ip", "192.0.2.9"), ("plug", "host2.example.test")],
    ] {
        let error = rejection(&mut cluster, home, definition("bmc", "fence_virsh", options));
        assert!(error.contains("of host host2, not of host host3"), "{options:?}: {error}");
    }
    for options in [
        &[("ip", "10.0.0.3")][..],
        &[("ip", "10.0.0.2"), ("plug", "host3")],
        &[("ip", "10.0.0.2"), ("ipport", "6230")],
        &[("ip", "192.0.2.9"), ("plug", "2")],
        &[("ip", "10.0.0.2:6230")],
        &[("ip", "host2.example.test"), ("plug", "host3.example.test")],
    ] {
        add(&mut cluster, home, &definition("bmc", "fence_virsh", options));
    }
}

#[test]
fn two_names_of_one_option_cannot_differ() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    let error = rejection(&mut cluster, home, definition("pdu", "fence_apc", &[("plug", "3"), ("port", "4")]));
    assert!(error.contains("plug and port are the same option"), "{error}");
    add(&mut cluster, home, &definition("pdu", "fence_apc", &[("plug", "3"), ("port", "3")]));
}

#[test]
fn hosts_share_a_kdump_definition_and_each_has_one_with_bounded_timeouts() {
    let mut cluster = site(3);
    let (other, home) = (cluster.host(1), cluster.host(2));
    for host in [other, home] {
        add(&mut cluster, host, &definition("kdump", kdump::AGENT, &[("ipport", "7410")]));
    }
    for (device, expected) in [
        (definition("second", kdump::AGENT, &[]), "already has the kdump device kdump"),
        (definition("kdump", kdump::AGENT, &[("dump_timeout", "3601")]), "dump_timeout must be 1 to 3600"),
        (definition("kdump", kdump::AGENT, &[("timeout", "1m")]), "timeout must be 1 to 3600"),
        (definition("kdump", kdump::AGENT, &[("ipport", "99999")]), "options are invalid: ipport must be"),
        (definition("kdump", kdump::AGENT, &[("family", "bogus")]), "family must be auto, ipv4 or ipv6"),
    ] {
        let error = rejection(&mut cluster, home, device);
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn kdump_switches_nothing_and_delays_only_an_automatic_power_off() {
    let mut cluster = site(3);
    let home = cluster.host(2);
    let usable = |cluster: &Cluster| -> Vec<String> {
        let devices = fencing::devices_for(&cluster.fold.state, home, PowerAction::Off, true);
        devices.iter().map(|device| device.name.clone()).collect()
    };
    let is_delayed = |cluster: &Cluster| {
        let state = &cluster.fold.state;
        kdump::delaying_device(state, home, state.power_orders.get(&home).expect("a power request")).is_some()
    };
    add(&mut cluster, home, &definition("kdump", kdump::AGENT, &[]));
    assert!(usable(&cluster).is_empty());
    let outlook = fencing::failover_summary(&cluster.fold.state, home);
    assert!(outlook.contains("no fence device that controls its power"), "{outlook}");
    assert!(!outlook.contains("kdump message"), "{outlook}");
    has_device(&mut cluster, home);
    assert_eq!(usable(&cluster), ["ipmi"]);
    assert!(fencing::failover_summary(&cluster.fold.state, home).contains("waits 60 s for a kdump message"));

    cluster.root(Cluster::define_ha("db", 1, 64)).expect("a definition");
    start_on(&mut cluster, "db", home);
    mark_unreachable(&mut cluster, home);
    cluster.run_duties();
    assert!(is_delayed(&cluster));
    let order = cluster.fold.state.power_orders.get(&home).expect("a power request").clone();
    let outcome = PowerOutcome::Failed("Unable to connect".to_owned());
    let report = Command::ReportPower { proxy_host: order.proxy_host, host: home, request_seq: order.at, outcome };
    cluster
        .submit(Actor::Host(order.proxy_host), order.proxy_host, report)
        .expect("the request is assigned to this host");
    let retry = Command::HostPower { host: home, action: PowerAction::Off, proxy_host: Some(order.proxy_host) };
    cluster.duty(retry).expect("the host is unreachable");
    assert!(!is_delayed(&cluster), "a retry");

    cluster.duty(Command::HostRecover { host: home }).expect("it responds again");
    mark_unreachable(&mut cluster, home);
    cluster
        .root(Command::HostPower { host: home, action: PowerAction::Off, proxy_host: None })
        .expect("the host is unreachable");
    assert!(!is_delayed(&cluster), "an operator's order");
}

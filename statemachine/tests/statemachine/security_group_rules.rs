//! Security groups, the policies of NICs, and what `explain` reports besides rules. The tests of `overlay` compare its
//! verdicts with real packets.

use statemachine::command::{NetworkSettings, NicPolicyChange, TrafficCommand};
use statemachine::network::{Endpoint, IpProtocol, Rule, Verdict};
use statemachine::rejection::Rejection;
use statemachine::state::{ExitReason, Nic};

use crate::cluster::Cluster;
use crate::network_rules::{assert_rejected, nic, settings};

pub(crate) fn rules(text: &str) -> Vec<Rule> {
    text.split_terminator(';').flat_map(|rule| Rule::parse(rule).unwrap()).collect()
}

pub(crate) fn in_groups(network: &str, groups: &[&str]) -> Nic {
    Nic { security_groups: groups.iter().map(|name| (*name).to_owned()).collect(), ..nic(network, None) }
}

impl Cluster {
    fn traffic(&mut self, command: TrafficCommand) -> Result<(), Rejection> {
        self.root(command.into()).map(drop)
    }

    pub(crate) fn create_group(&mut self, name: &str, text: &str) -> Result<(), Rejection> {
        self.traffic(TrafficCommand::GroupCreate { name: name.to_owned(), rules: rules(text) })
    }

    pub(crate) fn change_group(&mut self, name: &str, allow: &str, revoke: &str) -> Result<(), Rejection> {
        self.traffic(TrafficCommand::GroupChange { name: name.to_owned(), allow: rules(allow), revoke: rules(revoke) })
    }

    fn change_policy(&mut self, vm: &str, change: NicPolicyChange) -> Result<(), Rejection> {
        self.traffic(TrafficCommand::NicChange { vm: self.vm(vm), nic: "net0".to_owned(), change })
    }

    pub(crate) fn set_groups(&mut self, vm: &str, groups: &[&str]) -> Result<(), Rejection> {
        let security_groups = Some(in_groups("", groups).security_groups);
        self.change_policy(vm, NicPolicyChange { security_groups, ..Default::default() })
    }

    /// The policy of the first NIC in the definition, and in the guest.
    fn policies(&self, name: &str) -> [String; 2] {
        let vm = self.fold.state.vm_by_name(name).unwrap().1;
        [&vm.spec, vm.granted_spec.as_ref().unwrap()].map(|spec| spec.nics[0].policy().options().join(","))
    }

    /// The verdict for TCP port 22, and the text of the first step that has it.
    pub(crate) fn explain(&self, from: &str, to: &str) -> (Verdict, String) {
        let end = |text: &str| match text.parse() {
            Ok(ip) => Endpoint { ip: Some(ip), ..Endpoint::default() },
            Err(_) => Endpoint { vm: Some(self.vm(text)), ..Endpoint::default() },
        };
        let explanation = self.fold.state.explain_traffic((&end(from), &end(to)), IpProtocol::Tcp, Some(22)).unwrap();
        let step = explanation.steps.into_iter().find(|step| step.verdict == explanation.verdict).unwrap();
        (step.verdict, step.text)
    }
}

#[test]
fn rules_are_read_as_people_type_them_and_as_they_are_displayed() {
    for (typed, displayed) in [
        ("IN TCP 80, 443", "in tcp 80;in tcp 443"),
        ("ingress udp port 5000:5010 from 192.0.2.7", "in udp 5000-5010 from 192.0.2.7/32"),
        ("out all to FD00::/64,any", "out any to fd00::/64;out any"),
        ("in icmp from group web", "in icmp from group web"),
    ] {
        assert_eq!(rules(typed).iter().map(Rule::to_string).collect::<Vec<_>>().join(";"), displayed);
        assert_eq!(rules(displayed), rules(typed));
    }
    let invalid = [
        "tcp 22",
        "in",
        "in ssh",
        "in tcp 65536",
        "in tcp 22 23",
        "in tcp 22,",
        "in tcp to 192.0.2.7",
        "in tcp from web",
    ];
    invalid.into_iter().for_each(|text| assert!(Rule::parse(text).is_err(), "{text}"));
}

#[test]
fn invalid_rules_change_nothing() {
    let mut cluster = Cluster::with_network(1);
    cluster.create_group("web", "in tcp 80; in any from group web").unwrap();
    for (allow, revoke, expected) in [
        ("in tcp 443; in icmp 8", "", "only tcp and udp have ports"),
        ("in tcp 0-10", "", "ports are from 1"),
        ("in tcp 90-80", "", "write the ports as 80-90"),
        ("in any from 192.0.2.7/24", "", "192.0.2.0/24 for the subnet"),
        ("in any from group db", "", "security group"),
        ("in tcp 443", "in tcp 80; in tcp 81", "it has no rule `in tcp 81`"),
        (&*(1..=127).map(|port| format!("in udp {port};")).collect::<String>(), "", "at most 128 rules"),
    ] {
        assert_rejected(cluster.change_group("web", allow, revoke), expected);
    }
    assert_rejected(cluster.create_group("none", ""), "reserved");
    assert_rejected(cluster.create_group("a }", ""), "lowercase letters");
    cluster.change_group("web", "in tcp 443", "in tcp 80").unwrap();
    let stored = Vec::from_iter(cluster.fold.state.security_groups.get("web").unwrap().rules.clone());
    assert_eq!(stored, rules("in any from group web; in tcp 443"));
}

#[test]
fn a_group_is_deleted_only_when_nothing_refers_to_it() {
    let mut cluster = Cluster::with_network(1);
    let delete = |cluster: &mut Cluster| cluster.traffic(TrafficCommand::GroupRemove { name: "web".to_owned() });
    assert_rejected(cluster.create_vm("one", vec![in_groups("lan", &["web"])]), "security group");
    cluster.create_group("web", "in any from group web").unwrap();
    cluster.create_group("db", "in tcp from group web").unwrap();
    cluster.create_vm("one", vec![in_groups("lan", &["web"])]).unwrap();
    assert_rejected(cluster.set_nics("one", vec![in_groups("lan", &["wbe"])]), "wbe");
    assert_rejected(cluster.set_groups("one", &["wbe"]), "wbe");
    cluster.start("one").unwrap();
    cluster.set_nics("one", vec![Nic::new("net0", "br0")]).unwrap();
    assert_eq!(cluster.policies("one"), ["", "group=web"], "the guest is still on the network");
    assert_rejected(delete(&mut cluster), "in use by VM one");
    cluster.exit("one", ExitReason::GuestPoweredOff);
    assert_rejected(delete(&mut cluster), "`in tcp from group web` of group db refers to it");
    cluster.change_group("db", "", "in tcp from group web").unwrap();
    delete(&mut cluster).unwrap();
}

#[test]
fn a_policy_applies_to_the_running_guest_or_is_rejected() {
    let mut cluster = Cluster::with_network(1);
    cluster.create_group("web", "").unwrap();
    cluster.create_vm("one", vec![nic("lan", None)]).unwrap();
    cluster.start("one").unwrap();
    cluster.set_nics("one", vec![in_groups("lan", &["web"])]).unwrap();
    cluster.change_policy("one", NicPolicyChange { rate_out_kbps: Some(2500), ..Default::default() }).unwrap();
    assert_eq!(cluster.policies("one"), ["group=web,rate-out=2500kbit"; 2]);
    let (mirror, slow) = (NicPolicyChange { mirror: Some(true), ..Default::default() }, Some(63));
    assert_rejected(cluster.change_policy("one", mirror), "both mirroring and security groups");
    assert_rejected(
        cluster.change_policy("one", NicPolicyChange { rate_in_kbps: slow, ..Default::default() }),
        "64kbit to 100Gbit",
    );

    cluster.create_vm("two", vec![Nic::new("net0", "br0")]).unwrap();
    let capture = |cluster: &mut Cluster, vm| {
        cluster.traffic(TrafficCommand::Capture { vm: cluster.vm(vm), nic: "net0".to_owned() })
    };
    assert_rejected(capture(&mut cluster, "two"), "is not running");
    cluster.start("two").unwrap();
    assert_rejected(capture(&mut cluster, "two"), "tcpdump -ni br0");
    capture(&mut cluster, "one").unwrap();
    assert_rejected(cluster.set_groups("two", &["web"]), "is on a bridge");
    cluster.set_nics("two", vec![nic("lan", None)]).unwrap();
    assert_rejected(cluster.set_groups("two", &["web"]), "until the next start");
}

#[test]
fn explain_names_what_blocks_a_connection_besides_rules() {
    let mut cluster = Cluster::with_network(1);
    cluster.create_network("back", NetworkSettings { nat: Some(false), ..settings("10.8.0.0/29") }).unwrap();
    cluster.create_physical("office", 20).unwrap();
    cluster.create_group("admin", "in tcp 22 from 192.0.2.0/24").unwrap();
    let down = Nic { link_down: true, ..nic("lan", None) };
    let vms = [
        ("web", nic("lan", None)),
        ("down", down),
        ("db", nic("back", None)),
        ("pc", nic("office", None)),
        ("jump", in_groups("office", &["admin"])),
    ];
    for (name, nic) in vms {
        cluster.create_vm(name, vec![nic]).and_then(|()| cluster.start(name).map(drop)).unwrap();
    }
    cluster.create_vm("off", vec![nic("lan", None)]).unwrap();
    for (from, to, verdict, text) in [
        ("web", "off", Verdict::Blocked, "the VM is not running"),
        ("web", "10.9.0.3", Verdict::Blocked, "down uses NIC net0 on network lan, 10.9.0.3, but its link is down"),
        ("web", "10.9.0.6", Verdict::Blocked, "no guest on network lan has 10.9.0.6"),
        ("web", "db", Verdict::Blocked, "network back is an overlay"),
        ("192.0.2.7", "web", Verdict::Blocked, "network lan is an overlay"),
        ("db", "192.0.2.7", Verdict::Blocked, "no outbound NAT"),
        ("web", "10.0.0.1", Verdict::Blocked, "10.0.0.1 is a host"),
        ("web", "fd00::1", Verdict::Blocked, "only IPv4"),
        ("web", "jump", Verdict::Blocked, "inbound rules of jump: no rule of admin matches"),
        ("pc", "jump", Verdict::Unknown, "specify it as VM@ADDRESS"),
        ("192.0.2.7", "jump", Verdict::Allowed, "the LAN carries it"),
        ("10.9.0.1", "web", Verdict::Allowed, "both are on network lan"),
    ] {
        let found = cluster.explain(from, to);
        assert!(found.0 == verdict && found.1.contains(text), "{from} to {to}: {found:?}");
    }
    let host = cluster.host(0);
    cluster.fold.state.hosts.update(&host, |host| host.liveness = statemachine::state::Liveness::Unreachable);
    let found = cluster.explain("192.0.2.7", "jump");
    assert!(found.0 == Verdict::Unknown && found.1.contains("may have older rules"), "{found:?}");
}

//! Sites of two hosts, with and without a witness.

use serde_json::{Value, json};

use crate::site::{Host, TestDir, until};

const ONLY_VOTES: &str = "a witness can only vote";

fn member(host: &Host) -> Value {
    host.json("status")["member"].take()
}

fn has_ca_key(dir: &TestDir, name: &str) -> bool {
    dir.path(name).join("data/identity/ca.key").exists()
}

fn join_witness(dir: &TestDir, by: &Host) -> Host {
    let witness = dir.host("w");
    witness.ok(&format!("join --witness --wait {}", by.ok("token create")));
    until("three members vote", || member(by)["voters"].as_array().unwrap().len() == 3);
    witness
}

#[test]
fn maintenance_and_shutdown_pass_the_only_vote_on() {
    let dir = TestDir::new();
    let (mut n1, mut n2) = (dir.site("n1"), dir.host("n2"));
    n2.ok(&format!("join --wait {}", n1.ok("token create")));
    assert_eq!(n1.warnings("host maintenance n1 --wait"), "");
    assert!(has_ca_key(&dir, "n2"));
    until("only n2 has the CA key", || has_ca_key(&dir, "n2") && !has_ca_key(&dir, "n1"));
    n1.kill();
    assert_eq!(member(&n2)["voters"], json!([member(&n2)["host"]]));
    n2.ok("vm create first --kernel /boot/vmlinuz");

    n1.restart();
    n2.ok("host activate n1 --wait");
    n2.ok("host drain");
    n2.kill();
    n1.ok("vm create second --kernel /boot/vmlinuz");
    assert_eq!(n1.names("vm"), ["first", "second"]);
    assert!(has_ca_key(&dir, "n1"));
}

#[test]
fn a_witness_gets_no_key_and_no_storage_and_can_recover_the_site() {
    let dir = TestDir::new();
    let (mut n1, mut n2) = (dir.site("n1"), dir.host("n2"));
    n2.ok(&format!("join --wait {}", n1.ok("token create")));
    let mut witness = join_witness(&dir, &n1);
    n1.ok("storage add one --shared ~/one");
    witness.rejects("storage add two --shared ~/two", ONLY_VOTES);
    n1.ok("vm create web --kernel /boot/vmlinuz");
    until("the witness has the VM in its log", || witness.names("vm") == ["web"]);
    until("n2 has the CA key", || has_ca_key(&dir, "n2"));
    assert!(!has_ca_key(&dir, "w"));
    assert!(!dir.path("w/data/identity/sealing.keys").exists());
    assert!(!witness.ok("status").contains("CA key"));
    assert!(n1.ok("host show w").contains("it is a witness"));
    let second = dir.host("w2");
    let token = n1.ok("token create");
    second.rejects(&format!("join --witness {token}"), "already has the witness w");
    second.ok("init --wait");
    assert_ne!(second.json("host show w2")["item"]["capacity"]["cpu_threads"], 0);

    n1.kill();
    n2.kill();
    witness.recover();
    assert_eq!((witness.names("host"), witness.names("vm")), (vec!["w".to_owned()], vec!["web".to_owned()]));
    until("it is an ordinary host", || witness.json("host show w")["item"]["capacity"]["cpu_threads"] != 0);
}

#[test]
fn root_on_a_witness_reads_the_status_and_leaves_but_administers_nothing() {
    let dir = TestDir::new();
    let (n1, n2) = (dir.site("n1"), dir.host("n2"));
    n2.ok(&format!("join --wait {}", n1.ok("token create")));
    n1.ok("vm create web --kernel /boot/vmlinuz");
    let witness = join_witness(&dir, &n1);
    for line in [
        "token create",
        "web",
        "guest exec web -- /bin/true",
        "vm create db --kernel /boot/vmlinuz",
        "host maintenance n2",
        "host log n1",
        "fencing disarm",
        "repository key vault",
    ] {
        witness.rejects(line, ONLY_VOTES);
    }
    let error = witness.try_to("disk upload writer.raw --thin").unwrap_err();
    assert!(error.contains(ONLY_VOTES) && !error.contains("--storage"), "{error}");
    assert_eq!(member(&witness)["counts"]["hosts"], 3);
    assert_eq!(witness.json("host check --config w/hostd.toml")["checks"][0]["name"], "witness");
    witness.ok("host log w");
    n1.ok("host log w");
    witness.ok("host maintenance w --no-wait");
    witness.ok("leave");
    until("the witness has left", || n1.names("host") == ["n1", "n2"]);
}

#[test]
fn a_removed_voter_deletes_the_ca_key_and_rejoins_after_leave() {
    let dir = TestDir::new();
    let (n1, n2, n3) = (dir.site("n1"), dir.host("n2"), dir.host("n3"));
    let join = |host: &Host| host.ok(&format!("join --wait {}", n1.ok("token create")));
    join(&n2);
    join(&n3);
    until("n3 has the CA key", || has_ca_key(&dir, "n3"));
    n1.ok("host maintenance n3 --wait");
    n1.ok("host remove n3");
    until("n3 knows of its removal", || n3.ok("status").contains("run `quorate leave`"));
    until("n3 has deleted the CA key", || !has_ca_key(&dir, "n3"));
    until("n3 has deleted the sealing keys", || !dir.path("n3/data/identity/sealing.keys").exists());
    assert!(!n3.ok("status").contains("no leader is known"));
    n3.ok("leave");
    join(&n3);
    assert_eq!(n1.names("host"), ["n1", "n2", "n3"]);
}

#[test]
fn with_kvm_two_hosts_and_a_witness_survive_the_loss_of_each() {
    let dir = TestDir::new();
    let mut hosts = ["n1", "n2"].map(|name| dir.host_without_cgroups(name));
    hosts[0].ok("init --wait");
    hosts[1].ok(&format!("join --wait {}", hosts[0].ok("token create")));
    hosts.iter_mut().for_each(Host::enable_lease_fencing);
    let mut witness = join_witness(&dir, &hosts[0]);
    hosts[0].ok("storage add one --shared ~/one");
    hosts[0].ok("vm create db --image writer.raw --firmware bios --memory 64MiB --ha");
    hosts[0].ok("vm start db --host n1 --wait");
    let db = |host: &Host| host.json("vm show db")["item"].take();

    for (lost, survivor) in [(0, "n2"), (1, "n1")] {
        until("db is protected", || !witness.ok("status").contains("would not restart"));
        hosts[lost].kill();
        let began = std::time::Instant::now();
        until("db runs on the other host", || {
            let db = db(&witness);
            db["host_name"] == survivor && db["status"] == "Up"
        });
        println!("db is up on {survivor} after {:.1?}", began.elapsed());
        assert_eq!(member(&witness)["leader_name"], survivor);
        hosts[lost].restart();
        until("all members are up", || member(&witness)["counts"]["hosts_up"] == 3);
    }

    let epoch = db(&witness)["epoch"].take();
    witness.kill();
    until("the witness is lost", || hosts[0].json("host show w")["item"]["status"] == "NonResponsive");
    assert!(hosts[0].ok("status").contains("voter w is unreachable: 2 of 3 voters are up"));
    hosts[1].ok("vm create web --kernel /boot/vmlinuz");
    assert!(hosts[0].warnings("host maintenance n2 --wait").contains("no quorum while host n2 is down"));
    assert_eq!((db(&hosts[1])["epoch"].take(), db(&hosts[1])["status"].take()), (epoch, json!("Up")));
    assert!(!has_ca_key(&dir, "w"));
    hosts[0].ok("host maintenance w --no-wait");
    assert!(hosts[0].warnings("host remove w").contains("only one votes"));
}

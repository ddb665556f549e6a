//! What users with a role can do and see, through the CLI with their own tokens.

use std::fs;
use std::io::Read;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::site::{Host, TestDir, until};

/// Stores a token in the file `name`, and returns the CLI options that use it.
pub(crate) fn token_options(dir: &TestDir, host: &Host, name: &str, token: &str) -> String {
    fs::write(dir.path(name), token).unwrap();
    let address = host.json("host show n1")["item"]["address"].take();
    format!("--server https://{} --ca n1/data/identity/ca.pem --token-file {name}", address.as_str().unwrap())
}

/// Adds a user with a role such as `operator --vm web`, and returns the CLI options to act as that user.
pub(crate) fn user_options(dir: &TestDir, host: &Host, name: &str, role: &str) -> String {
    host.ok(&format!("user add {name}"));
    host.ok(&format!("role grant {role} --user {name}"));
    token_options(dir, host, name, &host.ok(&format!("user token {name}")))
}

/// A site with the VM `web` and the template `base`.
pub(crate) fn site_with_template(dir: &TestDir) -> Host {
    let host = dir.site("n1");
    host.ok("storage add one --shared ~/one");
    host.ok("vm create web --image writer.raw --firmware bios --memory 64MiB");
    host.when_idle("template create web base");
    host
}

#[test]
fn the_ca_option_replaces_the_authorities_of_the_system() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    let site_ca = "n1/data/identity/ca.pem";
    dir.sh("openssl req -x509 -newkey ed25519 -nodes -keyout other.key -out other.pem -subj /CN=other 2>&1");
    let options = token_options(&dir, &host, "viewer", &host.ok("token create --purpose viewer"));
    let list = |ca: &str| {
        let mut command = host.command(&format!("{} vm list", options.replace(site_ca, ca)));
        command.env("SSL_CERT_FILE", dir.path(site_ca)).output().unwrap()
    };
    assert!(list(site_ca).status.success());
    let rejected = list("other.pem");
    let error = String::from_utf8_lossy(&rejected.stderr);
    assert!(!rejected.status.success() && error.contains("certificate"), "{error}");
}

#[test]
fn a_viewer_sees_no_credential_of_a_fence_device() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    let before = host.json("vm list")["applied_seq"].take();
    // Without an address the agents contact nothing.
    host.ok("fence-device create n1 pdu --agent fence_apc_snmp --option plug=1 --option community=s3cret");
    host.ok("fence-device create n1 bmc --agent fence_ipmilan --option hexadecimal_kg=s3cret");
    let viewer = token_options(&dir, &host, "viewer", &host.ok("token create --purpose viewer"));
    for view in ["host show n1", "events", &format!("site diff {before}")] {
        let shown = host.ok(&format!("{viewer} -o json {view}"));
        assert!(shown.contains("fence_apc_snmp") && shown.contains("fence_ipmilan"), "{view}: {shown}");
        assert!(!shown.contains("s3cret"), "{view}: {shown}");
    }
}

#[test]
fn a_token_shows_its_creator_and_is_revoked_when_that_user_is_removed() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    let ann = user_options(&dir, &host, "ann", "admin");
    let token = host.ok(&format!("{ann} token create --purpose admin --ttl 365d"));
    let created = token_options(&dir, &host, "created", &token);
    host.ok(&format!("{created} vm list"));
    let listed = host.ok("token list");
    assert!(listed.lines().any(|line| line.contains(" admin ") && line.contains("ann@local")), "{listed}");

    host.ok("user remove ann");
    host.rejects(&format!("{created} vm list"), "it was revoked");
}

#[test]
fn a_token_never_exceeds_the_current_role_of_its_creator() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    let ann = user_options(&dir, &host, "ann", "admin");
    user_options(&dir, &host, "bob", "admin");
    let admin = token_options(&dir, &host, "admin", &host.ok(&format!("{ann} token create --purpose admin")));
    let as_bob = token_options(&dir, &host, "as-bob", &host.ok(&format!("{ann} user token bob")));
    let limited = || host.ok("token list --limited");

    host.ok("role grant viewer --user ann");
    host.rejects(&format!("{admin} user add eve"), "no longer has the required role");
    host.rejects(&format!("{as_bob} user add eve"), "no longer has the required role");
    host.ok(&format!("{admin} host list"));
    assert!(limited().contains("limited to viewer by the roles of ann@local"), "{}", limited());
    assert_eq!(host.json("token list --limited")["items"].as_array().unwrap().len(), 2);

    let mut follow =
        host.command(&format!("{admin} events --follow --from oldest")).stdout(Stdio::piped()).spawn().unwrap();
    let mut stream = follow.stdout.take().unwrap();
    stream.read_exact(&mut [0]).unwrap();
    host.ok("role revoke viewer --user ann");
    host.rejects(&format!("{admin} host list"), "no longer has a role on the site");
    std::thread::spawn(move || std::io::copy(&mut stream, &mut std::io::sink()));
    until("the open stream has ended", || follow.try_wait().unwrap().is_some());
    assert!(limited().contains("suspended"), "{}", limited());
}

#[test]
fn a_rejected_start_is_an_event_of_its_vm_and_a_wrong_password_is_logged_with_its_user() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create huge --kernel ~/images/missing --memory 4TiB");
    host.ok("vm create broken --kernel ~/images/missing --memory 64MiB");
    let ann = user_options(&dir, &host, "ann", "operator");
    // A host checks KVM before the VM's files.
    let has_kvm = fs::OpenOptions::new().read(true).write(true).open("/dev/kvm").is_ok();
    let preflight_error = if has_kvm { "cannot be opened" } else { "cannot open /dev/kvm" };
    for (vm, reason) in [("huge", "4194304 MiB of memory requested"), ("broken", preflight_error)] {
        host.rejects(&format!("{ann} vm start {vm}"), reason);
        let events = || host.ok(&format!("-o json events --kind RequestFailed --entity vm/{vm}"));
        until("the failure is in the log", || !events().is_empty());
        let event: Value = serde_json::from_str(&events()).unwrap();
        assert_eq!(event["data"]["user"], "ann@local");
        assert!(event["data"]["reason"].as_str().unwrap().contains(reason), "{event}");
        let simulated = host.ok(&format!("simulate start {vm}"));
        assert!(simulated.contains("not start  the start would be rejected: "), "{simulated}");
        assert!(simulated.contains(reason), "{simulated}");
    }

    let address = host.json("host show n1")["item"]["address"].take();
    let url = format!("https://{}/v1/session/password", address.as_str().unwrap());
    let body = json!({"directory": "local", "user": "ann", "password": "a guess"});
    let response = dir.sh(&format!("curl -sS --cacert n1/data/identity/ca.pem {url} -d '{body}'"));
    assert!(response.contains("password is wrong"), "{response}");
    until("the journal names the user", || {
        let log = fs::read_to_string(dir.path("n1/log")).unwrap();
        log.lines().any(|line| line.contains("a sign-in was rejected") && line.contains("ann@local"))
    });
}

#[test]
fn a_vm_from_a_template_is_rejected_if_its_file_names_an_unknown_cluster() {
    let dir = TestDir::new();
    let host = site_with_template(&dir);
    fs::write(dir.path("db.json"), r#"{"cluster": 9999, "spec": {}}"#).unwrap();
    host.rejects("vm create db --template base --file db.json", "cluster 9999 does not exist");
}

#[test]
fn a_cluster_admin_creates_clones_and_resizes() {
    let dir = TestDir::new();
    let host = site_with_template(&dir);
    let admin = user_options(&dir, &host, "ann", "admin --cluster 1");
    for line in [
        "vm create empty --size 16MiB --firmware bios --memory 64MiB",
        "vm create thin --template base",
        "vm clone web copy",
        "disk resize empty-root 32MiB",
    ] {
        host.when_idle(&format!("{admin} {line}"));
    }
    host.rejects("vm create bad --template base --label a/b", "with these scheduling options");
    host.rejects("--dry-run vm create bad --template base --label a/b", "with these scheduling options");
    host.ok("user add tom");
    host.ok("role grant operator --user tom --template base");
    let operator = token_options(&dir, &host, "tom", &host.ok("user token tom"));
    host.rejects(&format!("{operator} vm create bad --template base --priority high"), "needs the role admin");
    assert_eq!(host.names("vm"), ["copy", "empty", "thin", "web"]);
    assert_eq!(host.json("vm show empty")["item"]["spec"]["machine"], "q-bios-3");
    assert_eq!(host.json("disk show empty-root")["item"]["bytes"], 32 << 20);
    assert!(host.ok(&format!("{admin} template list")).contains("base"));
}

#[test]
fn with_kvm_a_pool_user_holds_a_vm_until_it_is_returned() {
    let dir = TestDir::new();
    let host = site_with_template(&dir);
    host.ok("pool set lab --template base --size 1 --stateless true");
    let [ann, bob] = ["ann", "bob"].map(|name| user_options(&dir, &host, name, "operator --pool lab"));
    let take = |user: &str| host.try_to(&format!("{user} pool take lab"));
    until("ann takes the VM", || take(&ann).is_ok());
    assert_eq!(take(&ann).as_deref(), Ok("lab-1"));
    take(&bob).expect_err("the only VM is taken");
    host.rejects(&format!("{bob} vm stop lab-1"), "lab-1 does not exist; see `quorate vm list`");

    // Only a VM that has run is reset and returned to its pool.
    until("the VM runs", || host.json("vm show lab-1")["item"]["status"] == "Up");
    host.ok(&format!("{ann} vm stop lab-1 --power-off --no-wait"));
    until("bob takes the returned VM", || take(&bob).is_ok());
    host.rejects(&format!("{ann} vm stop lab-1"), "lab-1 does not exist; see `quorate vm list`");
    assert_eq!(host.json("role list --vm lab-1")["items"][0]["user"], "bob@local");
}

/// The guest does not run, so a permitted request fails on the VM's state instead of the role.
#[test]
fn an_operator_may_reboot_a_guest_but_not_run_programs_in_it() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("vm create web --kernel /boot/vmlinuz");
    let operator = user_options(&dir, &host, "ann", "operator --vm web");
    host.rejects(&format!("{operator} guest reboot web"), "VM web is not running");
    host.rejects(&format!("{operator} guest exec web -- /bin/id"), "needs the role admin on the VM");
}

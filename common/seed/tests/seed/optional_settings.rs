//! Passwords, search domains, automatic IPv6 and Ignition, as mtools and blkid read them.

use std::process::Command;

use seed::{Addresses, Seed, SeedLayout};
use serde_json::{Value, json};

use crate::world::*;

const HASH: &str = "$6$salt$hash";

fn with_password(hash: &str, seed: Seed) -> Seed {
    Seed { password_hash: Some(hash.to_owned()), ..seed }
}

fn built(seed: &Seed) -> Vec<u8> {
    seed.image(SeedLayout::NamedNics).expect("valid settings")
}

/// Runs `script` in a directory that has the image as `seed.raw`.
fn read_image(image: &[u8], script: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("seed.raw"), image).unwrap();
    let script = format!("PATH=$PATH:/usr/sbin:/sbin; {script}");
    let output = Command::new("sh").args(["-ec", &script]).current_dir(dir.path()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn ignition_config(seed: &Seed) -> Value {
    serde_json::from_str(&read_image(&built(seed), "mtype -i seed.raw ::openstack/latest/user_data")).unwrap()
}

fn ignition(config: &str) -> Seed {
    Seed { user: full().user, ..with_user_data(config) }
}

#[test]
fn the_password_goes_to_the_user_or_the_default_user() {
    let vendor_data = |hash, seed: &Seed| json(&files(&built(&with_password(hash, seed.clone()))), "vendor-data");
    let expected = json!({"password": HASH, "chpasswd": {"expire": false}, "ssh_pwauth": true});
    assert_eq!(vendor_data(HASH, &minimal()), expected);
    let expected = json!({"user": {"hashed_passwd": "$y$a$b", "lock_passwd": false}, "ssh_pwauth": true});
    assert_eq!(vendor_data("$y$a$b", &minimal()), expected);
    let mut keyless = Seed { user: full().user, ..minimal() };
    keyless.user.iter_mut().for_each(|user| user.ssh_keys.clear());
    assert!(keyless.check().is_err());
    let user = &vendor_data(HASH, &keyless)["users"][0];
    assert_eq!((&user["hashed_passwd"], &user["lock_passwd"]), (&json!(HASH), &json!(false)));
}

#[test]
fn a_nic_can_have_only_automatic_ipv6_and_search_domains() {
    let mut seed = with_nic(|nic| {
        (nic.addresses, nic.gateway4, nic.gateway6, nic.dns) = (Addresses::Static(Vec::new()), None, None, Vec::new());
    });
    assert!(seed.check().is_err());
    (seed.network[0].dhcp6, seed.network[0].slaac, seed.dns_search) = (true, true, vec!["example.com.".to_owned()]);
    let expected = json!({
        "match": {"macaddress": MAC.to_string()}, "set-name": "nic0", "dhcp6": true, "accept-ra": true,
        "nameservers": {"search": ["example.com."]},
    });
    assert_eq!(json(&files(&built(&seed)), "network-config")["ethernets"]["nic0"], expected);
    seed.dns_search = vec!["a\nb".to_owned()];
    assert!(seed.check().unwrap_err().to_string().contains("search domain"));
}

#[test]
fn ignition_gets_a_config_drive_with_the_merged_config() {
    let seed = with_password(HASH, ignition(r#"{"systemd": {"units": []}}"#));
    assert_eq!(read_image(&built(&seed), "blkid -p -s LABEL -o value seed.raw"), "config-2\n");
    // Each directory starts with `.` and `..`.
    let image = built(&seed);
    assert_eq!(image.chunks(512).filter(|it| it.starts_with(b". ") && it[32..].starts_with(b".. ")).count(), 2);
    let hostname =
        json!({"path": "/etc/hostname", "mode": 420, "overwrite": true, "contents": {"source": "data:,web1%0A"}});
    let keys = [key("alice@desk"), key("")];
    let user = json!({"name": "alice", "groups": ["sudo"], "passwordHash": HASH, "sshAuthorizedKeys": keys});
    let expected = json!({
        "ignition": {"version": "3.0.0"}, "systemd": {"units": []}, "storage": {"files": [hostname]},
        "passwd": {"users": [user]},
    });
    assert_eq!(ignition_config(&seed), expected);
}

#[test]
fn the_values_of_an_ignition_config_win() {
    let mut config = json!({
        "ignition": {"version": "2.2.0"}, "storage": {"files": [{"path": "/etc/hostname", "filesystem": "root"}]},
        "passwd": {"users": [{"name": "alice", "passwordHash": "own", "sshAuthorizedKeys": [key("")]}]},
    });
    let merged = ignition_config(&with_password(HASH, ignition(&config.to_string())));
    config["passwd"]["users"][0]["sshAuthorizedKeys"] = json!([key(""), key("alice@desk")]);
    assert_eq!(merged, config);
}

#[test]
fn an_invalid_ignition_config_is_rejected_without_quoting_it() {
    for (config, expected) in [
        ("{\n\"hunter2\"", "line 2"),
        (r#"{"hunter2": {}}"#, "other members"),
        (r#"{"storage": "hunter2"}"#, "other members"),
        (r#"{"ignition": {"version": "hunter2"}}"#, "ignition.version"),
        (r#"{"storage": {"files": "hunter2"}}"#, "storage.files"),
        (r#"{"passwd": {"users": {}}}"#, "passwd.users"),
        (r#"{"passwd": {"users": [7, {"name": "alice", "sshAuthorizedKeys": 7}]}}"#, "sshAuthorizedKeys"),
        (r#"{"ignition": {"config": {"replace": {"source": "hunter2"}}}}"#, "would discard"),
    ] {
        let error = ignition(config).check().unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
    let with_network = Seed { user_data: Some("{}".to_owned()), ..full() };
    assert!(with_network.check().unwrap_err().to_string().contains("addresses and DNS"));
}

/// The target of a migration rebuilds the disk under the running guest.
#[test]
fn the_bytes_never_change() {
    let config_drive = built(&with_password(HASH, ignition(r#"{"systemd": {}, "ignition": {}}"#)));
    let mut seed = with_password(HASH, full());
    (seed.network[0].dhcp6, seed.network[1].slaac, seed.dns_search) = (true, true, vec!["example.com".to_owned()]);
    let images = [config_drive, built(&seed), built(&with_password(HASH, minimal()))];
    assert_eq!(
        blake3::hash(&images.concat()).to_hex().as_str(),
        "88062ddc387b0d83b5069bca0484e2cf2bed2ce586dd7f15131f9edade6d74ca"
    );
}

//! Tests of the seed's content and validation rules.

use std::net::IpAddr;

use crate::world::*;
use pnet_base::MacAddr;
use seed::{Addresses, Seed, SeedError, SeedLayout, User};
use serde_json::{Value, json};

fn with_host_name(name: &str) -> Seed {
    Seed { host_name: name.to_owned(), ..minimal() }
}

fn with_user(name: &str, keys: &[&str]) -> Seed {
    let ssh_keys = keys.iter().map(|key| (*key).to_owned()).collect();
    Seed { user: Some(User { name: name.to_owned(), ssh_keys, sudo: false }), ..minimal() }
}

fn with_addresses(addresses: &[&str]) -> Seed {
    let addresses = addresses.iter().map(|text| text.parse().expect("a network")).collect();
    with_nic(|nic| {
        nic.addresses = Addresses::Static(addresses);
        (nic.gateway4, nic.gateway6) = (None, None);
    })
}

fn with_gateway(gateway: &str) -> Seed {
    with_nic(|nic| match gateway.parse().expect("an address") {
        IpAddr::V4(v4) => nic.gateway4 = Some(v4),
        IpAddr::V6(v6) => nic.gateway6 = Some(v6),
    })
}

#[test]
fn a_full_seed_has_every_setting_in_its_file() {
    let files = files(&image(&full()));
    let meta = json!({"instance-id": "6b1f3f0e-4a35-4b7a-9a51-0d5cf7f4c1aa", "local-hostname": "web1.example.org"});
    assert_eq!(json(&files, "meta-data"), meta);
    assert_eq!(files["user-data"], "#cloud-config\npackages: [nginx]\n");
    assert!(files["vendor-data"].starts_with("#cloud-config\n"), "{}", files["vendor-data"]);
    let user = json!({
        "name": "alice",
        "ssh_authorized_keys": [key("alice@desk"), key("")],
        "sudo": "ALL=(ALL) NOPASSWD:ALL",
    });
    assert_eq!(json(&files, "vendor-data"), json!({"users": [user]}));
    let first = json!({
        "match": {"macaddress": "52:54:00:01:02:03"},
        "addresses": ["10.77.9.5/24", "fd00::5/64"],
        "gateway4": "10.77.9.1",
        "gateway6": "fe80::1",
        "nameservers": {"addresses": ["10.77.9.2", "fd00::2"]},
    });
    let second = json!({"match": {"macaddress": "52:54:00:01:02:04"}, "dhcp4": true});
    assert_eq!(json(&files, "network-config"), json!({"version": 2, "ethernets": {"nic0": first, "nic1": second}}));
}

#[test]
fn omitted_settings_are_left_to_the_guest() {
    let files = files(&image(&minimal()));
    assert_eq!(files.keys().collect::<Vec<_>>(), ["meta-data", "user-data"]);
    assert_eq!(files["user-data"], "#cloud-config\n{}\n");
}

#[test]
fn host_names_are_those_of_rfc_1123() {
    for name in ["web1", "WEB-1", "1", "3com", "a.b.c", "web1.example.org", "1.2.3.x4"] {
        assert!(with_host_name(name).check().is_ok(), "{name}");
    }
    for name in ["", ".", "a.", ".a", "a..b", "-a", "a-", "a_b", "a b", "a\n", "ä", "a.-b", "a/b"] {
        assert!(matches!(with_host_name(name).check(), Err(SeedError::HostLabel { .. })), "{name:?}");
    }
    for name in ["10.77.9.5", "a.1"] {
        assert!(matches!(with_host_name(name).check(), Err(SeedError::HostNameIsAddress { .. })), "{name}");
    }
}

#[test]
fn user_names_must_be_portable() {
    for name in ["alice", "_x", "a-b_c9"] {
        assert!(with_user(name, &[&key("")]).check().is_ok(), "{name}");
    }
    for name in ["", "Alice", "9a", "-a", "a b", "a:b", "a\n", "../x", "é"] {
        assert!(matches!(with_user(name, &[&key("")]).check(), Err(SeedError::UserName { .. })), "{name:?}");
    }
    let without_key = with_user("alice", &[]);
    assert!(matches!(without_key.check(), Err(SeedError::UserWithoutKey { .. })));
    let with_password = Seed { user_data: Some("#cloud-config\nchpasswd: {}\n".to_owned()), ..without_key };
    assert!(with_password.check().is_ok(), "user data can let the user in");
}

#[test]
fn keys_must_be_public_keys_that_sshd_accepts() {
    let rsa = key_of("ssh-rsa", &[1; 2048], "an old one");
    let token = key_of("sk-ssh-ed25519@openssh.com", &[1; 32], "");
    assert!(with_user("alice", &[&key("a b c"), &key("jürgen@büro"), &rsa, &token]).check().is_ok());
    let good = key("");
    let cut = &good[..good.len() - 8];
    let other_kind = good.replace("ssh-ed25519", "ssh-rsa");
    let with_options = format!("no-pty {good}");
    let private = "-----BEGIN OPENSSH PRIVATE KEY-----";
    for wrong in [
        "",
        "ssh-ed25519",
        "ssh-ed25519 ",
        "ssh-ed25519 !",
        cut,
        &other_kind,
        &with_options,
        private,
        " ",
        "ssh-dss AAAA",
    ] {
        let error = with_user("alice", &[&key(""), wrong]).check().expect_err("no key");
        assert!(matches!(error, SeedError::SshKey { number: 2, .. }), "{wrong:?}: {error}");
    }
    for (wrong, expected) in [
        ("-----BEGIN OPENSSH PRIVATE KEY-----\nb3Bl\n", "private key"),
        ("---- BEGIN SSH2 PUBLIC KEY ----\nAAAA\n", "ssh-keygen -i"),
        (&with_options, "options"),
    ] {
        let error = with_user("alice", &[wrong]).check().expect_err("no key").to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn addresses_must_be_host_addresses() {
    for good in ["10.77.9.5/24", "10.0.0.0/31", "10.0.0.1/32", "fd00::/64", "2001:db8::1/128"] {
        assert!(with_addresses(&[good]).check().is_ok(), "{good}");
    }
    for wrong in [
        "10.77.9.0/24",
        "10.77.9.255/24",
        "0.0.0.0/8",
        "10.0.0.1/0",
        "224.0.0.1/24",
        "127.0.0.2/8",
        "::1/128",
        "ff02::1/64",
    ] {
        assert!(matches!(with_addresses(&[wrong]).check(), Err(SeedError::Address { .. })), "{wrong}");
    }
    assert!(matches!(with_addresses(&[]).check(), Err(SeedError::NoAddress { .. })));
    let twice = with_addresses(&["10.0.0.1/24", "10.0.0.1/16"]).check();
    assert!(matches!(twice, Err(SeedError::DuplicateAddress { .. })));
}

#[test]
fn a_gateway_is_one_that_the_guest_can_reach() {
    for good in ["10.77.9.1", "10.77.9.254", "fd00::1", "fe80::1"] {
        assert!(with_gateway(good).check().is_ok(), "{good}");
    }
    for outside in ["10.77.8.1", "10.77.9.5", "fd01::1", "fd00::5"] {
        let error = with_gateway(outside).check();
        assert!(matches!(error, Err(SeedError::GatewayOutsideSubnet { .. })), "{outside}");
    }
    let without_v6 =
        with_nic(|nic| nic.addresses = Addresses::Static(vec!["10.77.9.5/24".parse().expect("a network")]));
    assert!(matches!(without_v6.check(), Err(SeedError::GatewayOutsideSubnet { .. })));
    let with_dhcp = with_nic(|nic| nic.addresses = Addresses::Dhcp);
    assert!(matches!(with_dhcp.check(), Err(SeedError::GatewayOutsideSubnet { .. })));
}

/// The gateways and default routes in the network configuration.
fn default_routes(addresses: Addresses, gateways: &[&str]) -> Value {
    let seed = with_nic(|nic| {
        let parsed = gateways.iter().map(|text| text.parse().expect("an address"));
        let (v4, v6): (Vec<IpAddr>, Vec<IpAddr>) = parsed.partition(IpAddr::is_ipv4);
        nic.addresses = addresses;
        nic.gateway4 = v4.first().map(|gateway| gateway.to_string().parse().expect("IPv4"));
        nic.gateway6 = v6.first().map(|gateway| gateway.to_string().parse().expect("IPv6"));
    });
    let nic = json(&files(&image(&seed)), "network-config")["ethernets"]["nic0"].clone();
    json!([nic["gateway4"], nic["gateway6"], nic["routes"]])
}

#[test]
fn a_single_address_can_have_an_on_link_gateway() {
    let of = |texts: &[&str]| Addresses::Static(texts.iter().map(|text| text.parse().expect("a network")).collect());
    let route = |to: &str, via: &str| json!({"to": to, "via": via, "on-link": true});
    let hosters = default_routes(of(&["203.0.113.7/32", "2001:db8::7/128"]), &["192.0.2.1", "fe80::1"]);
    assert_eq!(hosters, json!([null, "fe80::1", [route("0.0.0.0/0", "192.0.2.1")]]));
    let v6 = default_routes(of(&["2001:db8::7/128"]), &["2001:db8:1::1"]);
    assert_eq!(v6, json!([null, null, [route("::/0", "2001:db8:1::1")]]));
    for (addresses, gateway) in [
        (&["203.0.113.7/32", "198.51.100.7/24"][..], "192.0.2.1"),
        (&["203.0.113.7/32"], "203.0.113.7"),
        (&["203.0.113.7/32"], "2001:db8::1"),
        (&["203.0.113.7/32"], "0.0.0.0"),
    ] {
        let seed = with_nic(|nic| {
            nic.addresses = of(addresses);
            let gateway: IpAddr = gateway.parse().expect("an address");
            nic.gateway4 = if let IpAddr::V4(v4) = gateway { Some(v4) } else { None };
            nic.gateway6 = if let IpAddr::V6(v6) = gateway { Some(v6) } else { None };
        });
        assert!(matches!(seed.check(), Err(SeedError::GatewayOutsideSubnet { .. })), "{addresses:?} {gateway}");
    }
}

#[test]
fn a_nic_can_combine_dhcp_and_static_addresses() {
    let both = Addresses::DhcpAndStatic(vec!["2001:db8::5/64".parse().expect("a network")]);
    let seed = with_nic(|nic| {
        nic.addresses = both;
        (nic.gateway4, nic.gateway6) = (None, None);
    });
    let nic = json(&files(&image(&seed)), "network-config")["ethernets"]["nic0"].clone();
    assert_eq!((&nic["dhcp4"], &nic["addresses"]), (&json!(true), &json!(["2001:db8::5/64"])));
}

#[test]
fn nics_are_named_only_in_the_later_form() {
    let disk = full().image(SeedLayout::NamedNics).expect("a seed without fault");
    let nics = json(&files(&disk), "network-config")["ethernets"].clone();
    assert_eq!((&nics["nic0"]["set-name"], &nics["nic1"]["set-name"]), (&json!("nic0"), &json!("nic1")));
    let former = json(&files(&image(&full())), "network-config")["ethernets"].clone();
    assert!(former["nic0"].get("set-name").is_none());
}

#[test]
fn a_name_server_must_be_unicast() {
    for wrong in ["0.0.0.0", "255.255.255.255", "224.0.0.251", "::"] {
        let seed = with_nic(|nic| nic.dns = vec![wrong.parse().expect("an address")]);
        assert!(matches!(seed.check(), Err(SeedError::NameServer { .. })), "{wrong}");
    }
    assert!(with_nic(|nic| nic.dns = vec!["127.0.0.53".parse().expect("an address")]).check().is_ok());
}

#[test]
fn mac_addresses_must_be_unicast_and_unique() {
    for wrong in [MacAddr::zero(), MacAddr::broadcast(), MacAddr::new(1, 0, 0x5e, 0, 0, 1)] {
        assert!(matches!(with_nic(|nic| nic.mac = wrong).check(), Err(SeedError::Mac { .. })), "{wrong}");
    }
    let mut seed = full();
    seed.network[1].mac = MAC;
    assert!(matches!(seed.check(), Err(SeedError::DuplicateMac { mac: MAC })));
}

#[test]
fn user_data_is_of_a_kind_that_guests_act_on() {
    let mime = "Content-Type: multipart/mixed; boundary=\"b\"\nMIME-Version: 1.0\n\n--b\n";
    for good in [
        "#cloud-config",
        "#cloud-config \r\na: b",
        "#Cloud-Config\na: b",
        "#!/bin/sh\n",
        "#!",
        "#include\nhttps://192.0.2.80/x\n",
        "#include-once https://192.0.2.80/x\n",
        "#cloud-config-archive\n- a\n",
        "#cloud-boothook\n",
        "#part-handler\n",
        "## template: jinja\n#cloud-config\na: {{ b }}\n",
        mime,
        &mime.to_lowercase(),
    ] {
        assert!(with_user_data(good).check().is_ok(), "{good:?}");
    }
    let without_version = "Content-Type: text/x-shellscript\n\nMIME-Version: 1.0\n";
    for (wrong, expected) in [
        ("", "empty"),
        ("\n#!/bin/sh", "`#!/bin/sh` for a script"),
        ("echo", "`#!/bin/sh` for a script"),
        ("#cloud-confi", "`#cloud-config`"),
        ("#cloud-configs", "`#cloud-config`"),
        ("# cloud-config", "`#cloud-config`"),
        ("## template: jinja\na: b", "`#cloud-config`"),
        ("```yaml\n#cloud-config\n```", "code fence"),
        ("packages:\n  - htop\n", "write `#cloud-config` as its first line"),
        ("hostname: web1", "write `#cloud-config` as its first line"),
        ("---\npackages:\n", "write `#cloud-config` as its first line"),
        (without_version, "MIME"),
    ] {
        let error = with_user_data(wrong).check().expect_err("no guest acts on it").to_string();
        assert!(error.contains(expected), "{wrong:?}: {error}");
    }
}

#[test]
fn errors_do_not_quote_user_data_or_unattend_files() {
    for text in ["password: hunter2", "hunter2"] {
        assert!(!with_user_data(text).check().expect_err("no header").to_string().contains("hunter2"));
    }
    for password in ["a&hunter2;", "a<hunter2>", "<hunter2:a/>"] {
        let error = seed::unattend::normalized(&format!("<unattend>{password}</unattend>")).expect_err("invalid XML");
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
}

#[test]
fn editor_artifacts_are_removed_from_user_data() {
    let tidy = "#!/bin/sh\ntouch /root/made\n";
    for text in [
        tidy.to_owned(),
        tidy.replace('\n', "\r\n"),
        format!("\u{feff}{tidy}"),
        format!("\n  \n{tidy}"),
        tidy.replace('\n', "\r"),
    ] {
        assert_eq!(seed::normalize_user_data(&text), tidy, "{text:?}");
    }
}

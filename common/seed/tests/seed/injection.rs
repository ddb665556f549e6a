//! Input either round-trips through the disk unchanged, parsed as JSON and as YAML, or is rejected. It never injects
//! another key, user or file.

use crate::world::*;
use proptest::prelude::*;
use seed::{Seed, SeedError, SeedLayout, User};
use serde_json::{Value, json};

fn with_key(key: &str) -> Seed {
    let user = User { name: "alice".to_owned(), ssh_keys: vec![key.to_owned()], sudo: false };
    Seed { user: Some(user), ..minimal() }
}

/// Parses the file as YAML, as guests do.
fn yaml(image: &[u8], name: &str) -> Value {
    serde_norway::from_str(&files(image)[name]).expect("YAML")
}

#[test]
fn a_key_with_a_line_break_is_rejected() {
    for end in ["\n", "\r", "\n- ssh-ed25519 AAAA", "\0", "\t", "\u{7f}", "\u{85}", "\u{2028}", "\u{2029}", "\u{feff}"]
    {
        let error = with_key(&key(end)).check().expect_err("an invalid character in a key");
        assert!(matches!(error, SeedError::SshKey { number: 1, .. }), "{end:?}: {error}");
        assert_eq!(error.to_string().lines().count(), 1, "{error}");
    }
}

#[test]
fn quotes_and_braces_in_a_comment_are_only_a_comment() {
    for comment in [
        r#""], "sudo": "ALL=(ALL) ALL", "x": [""#,
        "'}: {a",
        "# no comment",
        "%{x}",
        r"\n\u0000",
        "- b: c",
        "&a *a !!x",
    ] {
        let image = image(&with_key(&key(comment)));
        let expected = json!({"users": [{"name": "alice", "ssh_authorized_keys": [key(comment)]}]});
        assert_eq!(yaml(&image, "vendor-data"), expected);
        assert_eq!(json(&files(&image), "vendor-data"), expected);
    }
}

#[test]
fn ambiguous_yaml_scalars_stay_strings() {
    for name in ["no", "1e3", "0123", "null", "1-2-3"] {
        let seed = Seed { instance_id: name.to_owned(), host_name: name.to_owned(), ..minimal() };
        assert_eq!(yaml(&image(&seed), "meta-data"), json!({"instance-id": name, "local-hostname": name}));
    }
}

/// Mostly valid names, and occasionally an arbitrary string.
fn name() -> impl Strategy<Value = String> {
    prop_oneof![9 => "[a-z][a-z0-9-]{0,20}[a-z]", 1 => any::<String>()]
}

proptest! {
    #[test]
    fn every_key_round_trips_or_is_rejected(comment in any::<String>()) {
        let key = key(&comment);
        if let Ok(image) = with_key(&key).image(SeedLayout::Original) {
            let expected = json!({"users": [{"name": "alice", "ssh_authorized_keys": [key]}]});
            prop_assert_eq!(yaml(&image, "vendor-data"), expected);
        }
    }

    #[test]
    fn every_printable_comment_is_accepted(comment in "[ -~\\p{L}]{0,200}") {
        let seed = with_key(&key(&comment));
        prop_assert!(seed.check().is_ok());
        let expected = json!({"users": [{"name": "alice", "ssh_authorized_keys": [key(&comment)]}]});
        prop_assert_eq!(yaml(&image(&seed), "vendor-data"), expected);
    }

    #[test]
    fn every_name_round_trips_or_is_rejected(host in name(), id in name(), user in name()) {
        let user = User { name: user, ssh_keys: vec![key("")], sudo: true };
        let seed = Seed { instance_id: id, host_name: host, user: Some(user), ..minimal() };
        if let Ok(image) = seed.image(SeedLayout::Original) {
            let expected = json!({"instance-id": seed.instance_id, "local-hostname": seed.host_name});
            prop_assert_eq!(yaml(&image, "meta-data"), expected);
        }
    }

    #[test]
    fn user_data_is_passed_unchanged(text in any::<String>()) {
        for start in ["#!", "#cloud-config\n", "MIME-Version: 1.0\nContent-Type: text/plain\n\n"] {
            let text = format!("{start}{text}");
            let files = files(&image(&with_user_data(&text)));
            prop_assert_eq!(&files["user-data"], &text);
            prop_assert_eq!(files.len(), 2);
        }
    }

    #[test]
    fn user_data_with_an_unknown_first_line_is_rejected(text in "[^#MmCc{].{0,80}") {
        use SeedError::{UserDataEmpty, UserDataCodeFence, UserDataHeader, UserDataKind};
        let error = with_user_data(&text).check();
        prop_assert!(matches!(error, Err(UserDataEmpty | UserDataCodeFence | UserDataHeader | UserDataKind)), "{:?}", text);
    }
}

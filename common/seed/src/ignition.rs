//! The files of an OpenStack config drive, from which Ignition reads the user data. Ignition has no vendor data, so the
//! hostname, the user and the password are merged into the owner's config, whose own values win.

use serde_json::{Value, json};

use crate::documents::Document;
use crate::{Seed, SeedError};

/// The top-level keys of all versions of the specification.
const SECTIONS: [&str; 6] = ["ignition", "kernelArguments", "networkd", "passwd", "storage", "systemd"];
/// Every release of Ignition 2 reads it.
const DEFAULT_VERSION: &str = "3.0.0";
/// The administrator of Fedora CoreOS, RHCOS and Flatcar.
const DEFAULT_USER: &str = "core";
const HOSTNAME_FILE: &str = "/etc/hostname";

/// No format of cloud-init starts with a brace.
pub(crate) fn config_of(seed: &Seed) -> Option<&str> {
    seed.user_data.as_deref().filter(|text| text.starts_with('{'))
}

pub(crate) fn documents(text: &str, seed: &Seed) -> Result<Vec<Document>, SeedError> {
    if text.len() > Seed::MAX_USER_DATA_BYTES {
        return Err(SeedError::UserDataLength { length: text.len() });
    }
    if !seed.network.is_empty() || !seed.dns_search.is_empty() {
        return Err(SeedError::IgnitionNetwork);
    }
    let mut config: Value = serde_json::from_str(text)
        .map_err(|error| SeedError::IgnitionSyntax { line: error.line(), column: error.column() })?;
    merge(&mut config, seed).map_err(SeedError::Ignition)?;
    let meta_data = json!({"hostname": seed.host_name, "name": seed.host_name, "uuid": seed.instance_id});
    let document = |name, mut value: Value| {
        // The order of a map otherwise depends on a feature of serde_json.
        value.sort_all_objects();
        Document { name, content: format!("{value}\n").into_bytes() }
    };
    Ok(vec![document("openstack/latest/meta_data.json", meta_data), document("openstack/latest/user_data", config)])
}

fn merge(config: &mut Value, seed: &Seed) -> Result<(), &'static str> {
    let is_section =
        |(name, value): (&String, &Value)| SECTIONS.contains(&name.as_str()) && (value.is_object() || value.is_null());
    if !config.as_object().is_some_and(|sections| sections.iter().all(is_section)) {
        return Err("it has other members than objects such as `ignition`, `passwd`, `storage` and `systemd`");
    }
    let version = set_default(&mut config["ignition"]["version"], DEFAULT_VERSION.into());
    let is_version_2 = match version.as_str().and_then(|it| it.split_once('.')) {
        Some(("2", _)) => true,
        Some(("3", _)) => false,
        _ => return Err("its `ignition.version` is not a version such as \"3.0.0\""),
    };
    let has_login = seed.user.is_some() || seed.password_hash.is_some();
    if has_login && is_replaced(config) {
        return Err("its `ignition.config.replace` would discard the user and the password; use `merge`");
    }
    let has_hostname = |kind: &str| {
        config["storage"][kind].as_array().is_some_and(|nodes| nodes.iter().any(|node| node["path"] == HOSTNAME_FILE))
    };
    if !has_hostname("files") && !has_hostname("links") {
        // A valid hostname needs no escaping in a URL.
        let contents = json!({"source": format!("data:,{}%0A", seed.host_name)});
        let mut file = json!({"path": HOSTNAME_FILE, "mode": 0o644, "contents": contents});
        match is_version_2 {
            true => file["filesystem"] = "root".into(),
            false => file["overwrite"] = true.into(),
        }
        array_or_insert(&mut config["storage"]["files"]).ok_or("its `storage.files` is not a list")?.push(file);
    }
    if has_login {
        let users = array_or_insert(&mut config["passwd"]["users"]).ok_or("its `passwd.users` is not a list")?;
        merge_user(users, seed)?;
    }
    Ok(())
}

pub(crate) fn is_replaced(config: &Value) -> bool {
    config.pointer("/ignition/config/replace/source").is_some_and(Value::is_string)
}

fn merge_user(users: &mut Vec<Value>, seed: &Seed) -> Result<(), &'static str> {
    let name = seed.user.as_ref().map_or(DEFAULT_USER, |user| &user.name);
    let index = users.iter().position(|user| user["name"] == name).unwrap_or(users.len());
    if index == users.len() {
        let needs_sudo = seed.user.as_ref().is_some_and(|user| user.sudo) && ![DEFAULT_USER, "root"].contains(&name);
        users.push(if needs_sudo { json!({"name": name, "groups": ["sudo"]}) } else { json!({"name": name}) });
    }
    let user = &mut users[index];
    if let Some(hash) = &seed.password_hash {
        set_default(&mut user["passwordHash"], hash.as_str().into());
    }
    for key in seed.user.iter().flat_map(|user| &user.ssh_keys) {
        let keys = array_or_insert(&mut user["sshAuthorizedKeys"])
            .ok_or("the `sshAuthorizedKeys` of its user are not a list")?;
        // Ignition rejects duplicates.
        if !keys.iter().any(|existing_key| existing_key.as_str() == Some(key.as_str())) {
            keys.push(key.as_str().into());
        }
    }
    Ok(())
}

fn set_default(value: &mut Value, default: Value) -> &mut Value {
    if value.is_null() {
        *value = default;
    }
    value
}

fn array_or_insert(value: &mut Value) -> Option<&mut Vec<Value>> {
    set_default(value, json!([])).as_array_mut()
}

//! Validates a seed. Some rules come from the guest, such as valid Linux names. The others prevent input from being
//! misinterpreted or ignored in the guest.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::error::KeyFault;
use crate::{Seed, SeedError, User, network};

const MAX_QUOTED_CHARS: usize = 64;

/// The key types that `sshd` accepts in `authorized_keys`. OpenSSH rejects DSA.
pub(crate) const KEY_KINDS: [&str; 7] = [
    "ssh-ed25519",
    "ssh-rsa",
    "ecdsa-sha2-nistp256",
    "ecdsa-sha2-nistp384",
    "ecdsa-sha2-nistp521",
    "sk-ssh-ed25519@openssh.com",
    "sk-ecdsa-sha2-nistp256@openssh.com",
];

/// Everything except the user data.
pub(crate) fn check_settings(seed: &Seed) -> Result<(), SeedError> {
    check_search_domains(&seed.dns_search)?;
    check_instance_id(&seed.instance_id)?;
    check_host_name(&seed.host_name)?;
    if let Some(user) = &seed.user {
        check_user(user)?;
        // User data may give the user a password, or fetch its keys.
        if user.ssh_keys.is_empty() && seed.user_data.is_none() && seed.password_hash.is_none() {
            return Err(SeedError::UserWithoutKey { user: user.name.clone() });
        }
    }
    network::check(&seed.network)
}

fn check_search_domains(names: &[String]) -> Result<(), SeedError> {
    if names.len() > Seed::MAX_SEARCH_DOMAINS {
        return Err(SeedError::TooManySearchDomains(names.len()));
    }
    match names.iter().find(|name| check_host_name(name.strip_suffix('.').unwrap_or(name)).is_err()) {
        Some(name) => Err(SeedError::SearchDomain(name.chars().take(MAX_QUOTED_CHARS).collect())),
        None => Ok(()),
    }
}

fn check_instance_id(id: &str) -> Result<(), SeedError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_valid = (1..=Seed::MAX_INSTANCE_ID).contains(&id.len()) && id.bytes().all(is_allowed);
    if is_valid { Ok(()) } else { Err(SeedError::InstanceId { length: id.len() }) }
}

pub(crate) fn check_host_name(name: &str) -> Result<(), SeedError> {
    if name.len() > Seed::MAX_HOST_NAME {
        return Err(SeedError::HostNameLength { length: name.len() });
    }
    if let Some(invalid_label) = name.split('.').find(|label| !is_host_label(label)) {
        return Err(SeedError::HostLabel { label: invalid_label.to_owned() });
    }
    // RFC 1123, 2.1: the last label distinguishes a name from an address.
    let last_label = name.rsplit('.').next().unwrap_or(name);
    if name.contains('.') && last_label.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(SeedError::HostNameIsAddress { name: name.to_owned() });
    }
    Ok(())
}

fn is_host_label(label: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    (1..=Seed::MAX_HOST_LABEL).contains(&label.len())
        && label.bytes().all(is_allowed)
        && !label.starts_with('-')
        && !label.ends_with('-')
}

fn check_user(user: &User) -> Result<(), SeedError> {
    let is_allowed_first = |byte: u8| byte.is_ascii_lowercase() || byte == b'_';
    let is_allowed = |byte: u8| is_allowed_first(byte) || byte.is_ascii_digit() || byte == b'-';
    let has_valid_start = user.name.bytes().next().is_some_and(is_allowed_first);
    if !has_valid_start || user.name.len() > Seed::MAX_USER_NAME || !user.name.bytes().all(is_allowed) {
        let name = user.name.chars().take(Seed::MAX_USER_NAME + 1).collect();
        return Err(SeedError::UserName { name });
    }
    if user.ssh_keys.len() > Seed::MAX_SSH_KEYS {
        return Err(SeedError::TooManyKeys { count: user.ssh_keys.len() });
    }
    for (number, key) in (1..).zip(&user.ssh_keys) {
        check_ssh_key(key).map_err(|why| SeedError::SshKey { number, why })?;
    }
    Ok(())
}

fn check_ssh_key(key: &str) -> Result<(), KeyFault> {
    if key.contains("PRIVATE KEY-----") {
        return Err(KeyFault::PrivateKey);
    }
    if key.starts_with("---- BEGIN SSH2") {
        return Err(KeyFault::Ssh2);
    }
    if key.len() > Seed::MAX_SSH_KEY_BYTES {
        return Err(KeyFault::TooLong { length: key.len() });
    }
    // A second line would inject a second key, with arbitrary options.
    if key.chars().any(is_control_or_line_break) {
        return Err(KeyFault::ControlCharacter);
    }
    let kind = key.split(' ').next().unwrap_or_default();
    if !KEY_KINDS.contains(&kind) {
        return Err(if KEY_KINDS.iter().any(|kind| key.contains(kind)) {
            KeyFault::Options
        } else {
            KeyFault::UnknownType
        });
    }
    let rest = key.strip_prefix(kind).unwrap_or_default().trim_start_matches(' ');
    let encoded_blob = rest.split(' ').next().unwrap_or_default();
    let blob = BASE64.decode(encoded_blob).map_err(|_| KeyFault::Base64)?;
    is_blob_of(kind, &blob).ok_or(KeyFault::InvalidBlob)
}

/// YAML treats some non-ASCII characters as line breaks, and forbids others. All other characters are allowed, because
/// a key comment may be a user's name.
pub(crate) fn is_control_or_line_break(ch: char) -> bool {
    ch.is_control() || matches!(ch, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// RFC 4253, 6.6: a key is a sequence of strings, each with a four-byte length prefix. The first is the key type.
pub(crate) fn is_blob_of(kind: &str, mut blob: &[u8]) -> bool {
    let mut strings = Vec::new();
    while let Some((length, rest)) = blob.split_first_chunk::<4>() {
        let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
        let Some((string, rest)) = rest.split_at_checked(length) else { return false };
        strings.push(string);
        blob = rest;
    }
    blob.is_empty() && strings.len() > 1 && strings[0] == kind.as_bytes()
}

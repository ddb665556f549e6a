//! Converts public key files to lines of OpenSSH's `authorized_keys`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

use crate::Seed;
use crate::check::{KEY_KINDS, is_blob_of, is_control_or_line_break};
use crate::error::KeyFault;

const MAX_KEYS: usize = 64;
/// The options of sshd(8) that take a quoted value.
const VALUE_OPTIONS: [&str; 8] =
    ["command", "environment", "expiry-time", "from", "permitlisten", "permitopen", "principals", "tunnel"];
/// The options that also exist with the prefix `no-`.
const NEGATABLE_OPTIONS: [&str; 7] =
    ["agent-forwarding", "port-forwarding", "pty", "touch-required", "user-rc", "verify-required", "x11-forwarding"];

/// The keys in `.pub` files, `authorized_keys` files, and the RFC 4716 files that PuTTY saves. An error never quotes the
/// text, which may be a secret.
pub fn parse(text: &str) -> Result<Vec<String>, String> {
    if text.contains("PRIVATE KEY") || text.contains("PuTTY-User-Key-File") {
        return Err(KeyFault::PrivateKey.to_string());
    }
    let lines = text.split(['\r', '\n']).map(|line| line.trim_start_matches('\u{feff}').trim());
    let mut lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mut keys = Vec::new();
    while let Some(line) = lines.next() {
        let key = if line.starts_with("---- BEGIN SSH2") {
            parse_rfc4716_key(&mut lines)
        } else {
            Some(line.replace('\t', " "))
        };
        let key = key.filter(|key| key.len() <= Seed::MAX_SSH_KEY_BYTES && !key.contains(is_control_or_line_break));
        if let Some(key) = &key {
            check_line(keys.len() + 1, key)?;
        }
        let Some(key) = key.filter(|key| key_data(key).is_some()) else {
            return Err(format!(
                "key {} is not a complete public key of up to {} bytes; write it as `ssh-ed25519 AAAA... name` on one line",
                keys.len() + 1,
                Seed::MAX_SSH_KEY_BYTES
            ));
        };
        keys.push(key);
    }
    match keys.len() {
        1..=MAX_KEYS => Ok(keys),
        count => Err(format!("found {count} keys; specify 1 to {MAX_KEYS}")),
    }
}

/// Rejects a line with a key that sshd would ignore. Use it only on input: stored seeds may have such lines.
pub fn check_line(number: usize, line: &str) -> Result<(), String> {
    let first_field = split_unquoted(line, &[' ', '\t']).next().unwrap_or_default();
    let has_options = split_unquoted(first_field, &[',']).all(is_option);
    let rest = line.strip_prefix(first_field).filter(|_| has_options).unwrap_or(line);
    let words: Vec<&str> = rest.split_ascii_whitespace().collect();
    // `cat` joins the type of a second key to the last word of the first.
    let starts_key =
        |pair: &[&str]| KEY_KINDS.iter().any(|kind| pair[0].ends_with(kind)) && pair[1].starts_with("AAAA");
    let fault = match words.windows(2).rposition(starts_key) {
        None | Some(0) => return Ok(()),
        Some(_) if words[1].starts_with("AAAA") => KeyFault::Concatenated,
        Some(_) => KeyFault::Prefix,
    };
    Err(format!("key {number} is not a single public key: {fault}"))
}

fn is_option(option: &str) -> bool {
    let option = option.to_ascii_lowercase();
    match option.split_once("=\"") {
        Some((name, value)) => VALUE_OPTIONS.contains(&name) && value.ends_with('"'),
        None => {
            matches!(option.as_str(), "restrict" | "cert-authority")
                || NEGATABLE_OPTIONS.contains(&option.strip_prefix("no-").unwrap_or(&option))
        }
    }
}

fn split_unquoted<'a>(text: &'a str, separators: &'static [char]) -> impl Iterator<Item = &'a str> {
    let (mut is_quoted, mut previous) = (false, ' ');
    let fields = text.split(move |ch: char| {
        is_quoted ^= ch == '"' && previous != '\\';
        previous = ch;
        !is_quoted && separators.contains(&ch)
    });
    fields.filter(|field| !field.is_empty())
}

/// The base64 data of a line's key, which identifies it regardless of options and comment.
pub fn key_data(line: &str) -> Option<&str> {
    // The key type is the first field, or follows the options.
    let fields: Vec<&str> = split_unquoted(line, &[' ', '\t', '\r', '\n', '\x0c']).take(3).collect();
    let is_key = |pair: &&[&str]| BASE64.decode(pair[1]).is_ok_and(|blob| is_blob_of(pair[0], &blob));
    fields.windows(2).find(is_key).map(|pair| pair[1])
}

/// Consumes the lines up to the end marker.
fn parse_rfc4716_key<'a>(lines: &mut impl Iterator<Item = &'a str>) -> Option<String> {
    let (mut data, mut comment) = (String::new(), String::new());
    loop {
        let mut line = lines.next()?.to_owned();
        while line.ends_with('\\') {
            line.pop();
            line.push_str(lines.next()?);
        }
        match line.split_once(':') {
            Some((tag, value)) if tag.eq_ignore_ascii_case("comment") => comment = value.trim().replace('"', ""),
            Some(_) => {}
            None if line.starts_with("---- END SSH2") => break,
            None => data.push_str(&line),
        }
    }
    let blob = BASE64.decode(&data).ok()?;
    let (length, rest) = blob.split_first_chunk::<4>()?;
    let kind = std::str::from_utf8(rest.get(..u32::from_be_bytes(*length) as usize)?).ok()?;
    Some(format!("{kind} {data} {comment}").trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATA: &str = "AAAAC3NzaC1lZDI1NTE5AAAAIEFCQ0RFRkdISUpLTE1OT1BRUlNUVVZXWFlaW1xdXl9g";

    #[test]
    fn key_files_become_authorized_keys_lines() {
        let (line, (head, tail)) = (format!("ssh-ed25519 {DATA} 김 laptop"), DATA.split_at(64));
        let putty = format!(
            "---- BEGIN SSH2 PUBLIC KEY ----\r\nComment: \"김 lap\\\r\ntop\"\r\n{head}\r\n{tail}\r\n---- END SSH2 PUBLIC KEY ----"
        );
        let restricted = format!(r#"no-pty,command="echo \" a b" {line}"#);
        let file = format!("\u{feff}# keys\r\n\r\n {line} \r\n{putty}\n{restricted}");
        assert_eq!(parse(&file).unwrap(), [line.as_str(), line.as_str(), restricted.as_str()]);
        assert_eq!(key_data(&restricted), Some(DATA));
        let quoting = format!(r#"restrict,No-X11-Forwarding,from="a,b",command="echo {line}" {line} was ssh-rsa once"#);
        assert_eq!(parse(&quoting).unwrap(), [quoting.as_str()]);
    }

    #[test]
    fn other_text_is_rejected_without_being_quoted() {
        for (text, expected) in [
            (format!("-----BEGIN OPENSSH PRIVATE KEY-----\n{DATA}"), "private key"),
            (format!("PuTTY-User-Key-File-3: ssh-ed25519\n{DATA}"), "private key"),
            (format!("ssh-ed25519 {DATA}\nssh-ed25519 {}", &DATA[..64]), "key 2 is not"),
            (format!("ssh-rsa {DATA}"), "key 1 is not"),
            (format!("ssh-ed25519 {DATA} \0"), "key 1 is not"),
            (format!("---- BEGIN SSH2 PUBLIC KEY ----\n{DATA}"), "key 1 is not"),
            (format!("ssh-ed25519 {DATA} me").repeat(2), "second key"),
            (format!("ssh-ed25519 {DATA}").repeat(2), "second key"),
            (format!("no-pty ssh-ed25519 {DATA} ").repeat(2), "second key"),
            (format!("host1 ssh-ed25519 {DATA}"), "known_hosts"),
            (format!("|1|c2FsdA==|aGFzaA== ssh-ed25519 {DATA}"), "known_hosts"),
            (format!("@cert-authority *.example ssh-ed25519 {DATA}"), "known_hosts"),
            (format!("no-pty,from=a ssh-ed25519 {DATA}"), "invalid option"),
            ("# none".to_owned(), "found 0 keys"),
        ] {
            let error = parse(&text).unwrap_err();
            assert!(error.contains(expected) && !error.contains(&DATA[..12]), "{error}");
        }
    }
}

//! Fuzzes the text that hostd gets from a guest: serial output, and the lines of its `authorized_keys`.
#![no_main]

use base64::prelude::{BASE64_STANDARD, Engine};
use fuzz::write_accepted_samples;
use hostd_api::serial_log::plain_text;
use libfuzzer_sys::fuzz_target;
use seed::authorized_keys::key_data;

/// The type `ssh-ed25519` and a key of two bytes.
const KEY: &str = "AAAAC3NzaC1lZDI1NTE5AAAAAmFi";

fn samples() -> [String; 2] {
    [
        format!("ssh-ed25519 {KEY} \x1b[1;32m한글\x1b[0m\r\n\x1b]52;c;eA==\x07\u{9b}2J\u{202e}"),
        format!("no-pty,command=\"echo \\\"a b\\\"\"\tssh-ed25519 {KEY}"),
    ]
}

fuzz_target!(init: write_accepted_samples(&samples(), check_key), |data: &[u8]| {
    check_serial_output(data);
    check_key(data);
});

fn check_serial_output(output: &[u8]) {
    let text = plain_text(output);
    let is_unsafe =
        |ch: char| matches!(ch, '\0'..='\x08' | '\x0b'..='\x1f' | '\x7f'..='\u{9f}' | '\u{202a}'..='\u{202e}');
    assert!(!text.contains(is_unsafe), "a control character reaches the terminal");
    assert!(text.chars().count() <= output.len());
    assert_eq!(text.split('\n').count(), output.split(|byte| *byte == b'\n').count(), "a sequence hides a line");
    assert_eq!(plain_text(text.as_bytes()), text);
}

fn check_key(data: &[u8]) -> bool {
    let line = String::from_utf8_lossy(data);
    let option = line.replace('\\', "").replace('"', "\\\"");
    let wrapped = format!("command=\"{option}\" ssh-ed25519 {KEY} {line}");
    assert_eq!(key_data(&wrapped), Some(KEY), "an option or a comment hides the key");
    let Some(key) = key_data(&line) else { return false };
    assert!(BASE64_STANDARD.decode(key).is_ok() && line.split_ascii_whitespace().any(|field| field == key));
    true
}

//! Fuzzes the parsing of tokens and cursors, both from raw input and with a valid checksum.
#![no_main]

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use fuzz::write_samples;
use hostd_api::secret::Secret;
use hostd_api::{ApiToken, Cursor, JoinToken};
use libfuzzer_sys::fuzz_target;
use statemachine::state::Fingerprint;
use statemachine::{Seq, SiteId};

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    for prefix in ["qrt1.", "qra1."] {
        let hashed = [prefix.as_bytes(), data].concat();
        check_round_trip(&armored(prefix, data, &blake3::hash(&hashed).as_bytes()[..8]));
    }
    check_round_trip(&armored("qrc1.", data, &blake3::hash(data).as_bytes()[..4]));
    if let Ok(text) = std::str::from_utf8(data) {
        check_round_trip(text);
    }
});

fn armored(prefix: &str, fields: &[u8], checksum: &[u8]) -> String {
    format!("{prefix}{}", URL_SAFE_NO_PAD.encode([fields, checksum].concat()))
}

/// Parses the text as a join token, an API token and a cursor, and checks that each round-trips.
fn check_round_trip(text: &str) {
    if let Ok(token) = JoinToken::from_text(text) {
        assert!((1..=JoinToken::ADDRESSES_MAX).contains(&token.addresses.len()), "every join token has a host address");
        assert_eq!(token.to_text().expose(), text.trim(), "one token, one text");
    }
    if let Ok(token) = ApiToken::from_text(text) {
        assert_eq!(token.to_text().expose(), text.trim(), "one token, one text");
        assert_eq!(ApiToken::parse_for_site(text, token.site), Ok(token));
    }
    if let Ok(cursor) = text.parse::<Cursor>() {
        assert_eq!(cursor.to_string(), text, "one cursor, one text");
    }
}

fn samples() -> Vec<Vec<u8>> {
    let (site, secret) = (SiteId(uuid::Uuid::from_u128(7)), Secret::from_bytes([3; 32]));
    let join = |addresses: &[&str]| {
        let addresses = addresses.iter().map(|address| (*address).to_owned()).collect();
        JoinToken { site, ca: Fingerprint([9; 32]), secret: secret.clone(), addresses }.to_text()
    };
    let api = ApiToken { site, secret: secret.clone() }.to_text();
    let host_addresses = ["10.0.0.1:7443", "[fd00::2]:7443", "192.168.100.200:7443"];
    let texts = [
        join(&host_addresses[..1]).expose().to_owned(),
        join(&host_addresses).expose().to_owned(),
        api.expose().to_owned(),
        Cursor { site, seq: Seq(70_000), position: 2 }.to_string(),
        Cursor::after_batch(site, Seq(9)).to_string(),
    ];
    // As texts, and as the fields inside them.
    let fields = |text: &String| {
        let bytes = URL_SAFE_NO_PAD.decode(&text[5..]).expect("it was encoded");
        let checksum_len = if text.starts_with("qrc1.") { 4 } else { 8 };
        bytes[..bytes.len() - checksum_len].to_vec()
    };
    texts.iter().map(|text| text.clone().into_bytes()).chain(texts.iter().map(fields)).collect()
}

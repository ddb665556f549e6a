//! TOTP codes (RFC 6238) with the parameters that every authenticator app supports, and recovery codes.
//!
//! Only voters can decrypt a secret, so the leader compares the code and the secret never leaves it. The rules in
//! `statemachine` reject reused codes and delay guesses.

use std::sync::Weak;
use std::time::Duration;

use aws_lc_rs::hmac;
use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection};
use data_encoding::BASE32_NOPAD;
use futures::FutureExt;
use futures::future::BoxFuture;
use hostd_api::credentials::TotpSecret;
use hostd_api::problem::Code;
use hostd_api::{Problem, SecretText};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use statemachine::HostId;
use statemachine::command::CodeCheck;
use statemachine::state::{Account, Sealed, Totp};

use crate::member::Member;
use crate::peer::kind;
use crate::power::secrets;

const STEP_MS: u64 = 30_000;
const DIGITS: usize = 6;
/// The length that RFC 4226 recommends.
const SECRET_BYTES: usize = 20;
/// 80 bits, so that a fast hash protects a code in the log.
const RECOVERY_CODE_BYTES: usize = 10;
/// Stored hashes depend on this string.
const RECOVERY_CODE_CONTEXT: &str = "quorate recovery code";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const TRUNCATION_OFFSET_MASK: u8 = 0xf;
const TRUNCATED_VALUE_MASK: u32 = 0x7fff_ffff;

/// HOTP (RFC 4226, 5.3) of a time step.
fn code_at(secret: &[u8], step: u64) -> u32 {
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret), &step.to_be_bytes());
    let tag = tag.as_ref();
    let offset = usize::from(tag[tag.len() - 1] & TRUNCATION_OFFSET_MASK);
    (u32::from_be_bytes([tag[offset], tag[offset + 1], tag[offset + 2], tag[offset + 3]]) & TRUNCATED_VALUE_MASK)
        % 10_u32.pow(DIGITS as u32)
}

/// The time step of `code`. One step of clock difference is allowed in each direction (RFC 6238, 5.2). The latest match
/// counts, so that a code that occurs twice is not accepted twice.
fn matching_step(secret: &[u8], code: u32, now_ms: u64) -> Option<u64> {
    let current_step = now_ms / STEP_MS;
    (current_step.saturating_sub(1)..=current_step + 1).filter(|step| code_at(secret, *step) == code).max()
}

/// Apps and printouts group the characters with spaces or hyphens.
fn normalized(text: &str) -> String {
    text.chars().filter(|c| !c.is_whitespace() && *c != '-').collect::<String>().to_ascii_uppercase()
}

fn parse_code(text: &str) -> Option<u32> {
    let text = normalized(text);
    text.parse().ok().filter(|_| text.len() == DIGITS && text.bytes().all(|byte| byte.is_ascii_digit()))
}

fn decode_base32(text: &str, bytes: usize) -> Option<Vec<u8>> {
    BASE32_NOPAD.decode(normalized(text).as_bytes()).ok().filter(|decoded| decoded.len() == bytes)
}

pub(crate) fn wrong_code() -> Problem {
    let problem = Problem::new(Code::WrongCode, "the code is wrong or has expired").with_field("code");
    problem.action("enter the current code, and check the clock of the device that shows it")
}

pub(crate) fn new_secret(site_name: &str, user: &Account) -> TotpSecret {
    let secret = BASE32_NOPAD.encode(&rand::random::<[u8; SECRET_BYTES]>());
    // A colon separates the issuer from the user.
    let issuer = format!("Quorate {}", site_name.replace(':', " "));
    let [issuer, user] = [issuer.as_str(), user.name()].map(|text| utf8_percent_encode(text, NON_ALPHANUMERIC));
    let uri = format!("otpauth://totp/{issuer}:{user}?secret={secret}&issuer={issuer}");
    TotpSecret { secret: SecretText::new(secret), uri: SecretText::new(uri) }
}

/// Checks that the user's app has the new secret. Returns the encrypted secret, and the time step of the code.
pub(crate) async fn confirm_enrollment(
    member: &Member,
    user: &Account,
    secret: &SecretText,
    code: &SecretText,
) -> Result<(Sealed, u64), Problem> {
    let bytes = decode_base32(secret.expose(), SECRET_BYTES).ok_or_else(|| {
        let problem = Problem::new(Code::BadRequest, format!("the secret is not {SECRET_BYTES} bytes in Base32"));
        problem.action("use the one from POST /v1/session/totp/secret").with_field("secret")
    })?;
    let step = parse_code(code.expose()).and_then(|code| matching_step(&bytes, code, member.now_ms()));
    let step = step.ok_or_else(wrong_code)?;
    Ok((secrets::encrypt_named(member, secrets::TOTP, user.as_str(), BASE32_NOPAD.encode(&bytes)).await?, step))
}

/// New recovery codes, and their hashes.
pub(crate) fn new_recovery_codes(user: &Account) -> (Vec<SecretText>, Vec<Sealed>) {
    let new_code = |_| {
        let bytes = rand::random::<[u8; RECOVERY_CODE_BYTES]>();
        let text = BASE32_NOPAD.encode(&bytes).to_ascii_lowercase();
        let grouped = [&text[..4], &text[4..8], &text[8..12], &text[12..]].join("-");
        (SecretText::new(grouped), recovery_hash(user, &bytes))
    };
    (0..Totp::RECOVERY_CODES).map(new_code).unzip()
}

/// Needs no key, so recovery codes still work if `quorate site recover` has lost the key of the secrets.
fn recovery_hash(user: &Account, code: &[u8]) -> Sealed {
    Sealed(blake3::derive_key(RECOVERY_CODE_CONTEXT, &[code, user.as_str().as_bytes()].concat()).to_vec())
}

/// Compares what the user has entered. The caller must propose the result before revealing it, or guesses would not be
/// counted.
pub(crate) async fn check(member: &Member, user: &Account, totp: &Totp, entered: &str) -> Result<CodeCheck, Problem> {
    if let Some(bytes) = decode_base32(entered, RECOVERY_CODE_BYTES) {
        return Ok(CodeCheck::Recovery { hash: recovery_hash(user, &bytes) });
    }
    if let Some(seconds) = totp.retry_after_s(member.now_ms()) {
        let problem = Problem::new(Code::TooManyAttempts, format!("too many wrong codes were entered for {user}"));
        return Err(problem.action(format!("wait {seconds} seconds, or enter a recovery code")));
    }
    let Some(code) = parse_code(entered) else {
        let why = format!("a code has {DIGITS} digits, and a recovery code has 16 letters and digits");
        return Err(Problem::new(Code::WrongCode, why).with_field("code"));
    };
    let request = CompareRequest { user: user.clone(), secret: totp.secret.0.clone(), code };
    let step = compare_on_leader(member, &request).await?;
    Ok(step.map_or(CodeCheck::Wrong, |step| CodeCheck::Totp { secret: totp.secret.clone(), step }))
}

#[derive(Serialize, Deserialize)]
struct CompareRequest {
    user: Account,
    /// Encrypted.
    secret: Vec<u8>,
    code: u32,
}

async fn compare_on_leader(member: &Member, request: &CompareRequest) -> Result<Option<u64>, Problem> {
    let leader = member.raft_view().leader.ok_or_else(|| Problem::new(Code::NoLeader, "no leader is known"))?;
    let json_error = |error: serde_json::Error| Problem::new(Code::Internal, error.to_string());
    let body = Bytes::from(serde_json::to_vec(request).map_err(json_error)?);
    let response = member.node().peer_call(leader, kind::TOTP, body, REQUEST_TIMEOUT).await;
    let response =
        response.map_err(|error| Problem::new(Code::Retry, format!("the leader cannot check the code: {error}")))?;
    serde_json::from_slice(&response).map_err(json_error)?
}

fn compare(member: &Member, CompareRequest { user, secret, code }: CompareRequest) -> Result<Option<u64>, Problem> {
    if !member.ca_key_store().has_key() {
        return Err(Problem::new(Code::Retry, "cannot check the code: the leader does not have the CA key yet"));
    }
    let secret = secrets::decrypt_named(member, secrets::TOTP, user.as_str(), &Sealed(secret)).ok();
    let secret = secret.and_then(|text| decode_base32(&text, SECRET_BYTES)).ok_or_else(|| {
        let problem = Problem::new(Code::Forbidden, "cannot check the code: a site recovery has lost its key");
        let reset = format!("quorate user totp reset {}", user.shell_quoted());
        problem.action(format!("enter a recovery code, or have an administrator run `{reset}`"))
    })?;
    Ok(matching_step(&secret, code, member.now_ms()))
}

/// Compares codes on the leader, including its own.
pub(crate) struct TotpHandler(pub Weak<Member>);

impl PeerHandler for TotpHandler {
    fn call(&self, _: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let member = self.0.clone();
        async move {
            let member = member.upgrade().ok_or_else(|| RequestRejection::new("this host is stopping"))?;
            let request = serde_json::from_slice(&body).map_err(|_| RequestRejection::new("malformed TOTP request"))?;
            let json = serde_json::to_vec(&compare(&member, request));
            json.map(Bytes::from).map_err(|error| RequestRejection::new(error.to_string()))
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RFC_SECRET: &[u8] = b"12345678901234567890";

    /// RFC 6238, appendix B, has eight digits, of which a six-digit code is the end.
    #[test]
    fn codes_match_the_test_vectors_of_the_rfc() {
        for (seconds, code) in [
            (59, 94_287_082),
            (1_111_111_109, 7_081_804),
            (1_111_111_111, 14_050_471),
            (1_234_567_890, 89_005_924),
            (2_000_000_000, 69_279_037),
            (20_000_000_000, 65_353_130),
        ] {
            assert_eq!(matching_step(RFC_SECRET, code % 1_000_000, seconds * 1000), Some(seconds / 30), "{seconds}");
        }
    }

    #[test]
    fn a_code_is_valid_from_one_step_before_its_own_to_one_step_after() {
        // The code of step 5 in RFC 4226, appendix D.
        let valid = [119_999, 120_000, 209_999, 210_000].map(|now_ms| matching_step(RFC_SECRET, 254_676, now_ms));
        assert_eq!(valid, [None, Some(5), Some(5), None]);
    }

    #[test]
    fn a_code_has_six_digits_in_any_grouping() {
        assert_eq!(["081804", " 081 804\n", "081-804"].map(parse_code), [Some(81_804); 3]);
        assert_eq!(["", "81804", "+81804", "0818040", "08180x"].map(parse_code), [None; 5]);
    }
}

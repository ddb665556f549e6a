//! Passwords of local users. The log has PBKDF2-HMAC-SHA256 of each: the rounds (4 bytes, big endian), the salt (16), the hash (32).

use std::num::NonZeroU32;
use std::time::Duration;

use aws_lc_rs::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use hostd_api::problem::Code;
use hostd_api::{Problem, SecretText};
use statemachine::names;
use statemachine::state::Sealed;

use crate::work_limit::WorkLimit;

const PBKDF2_ROUNDS: NonZeroU32 = NonZeroU32::new(600_000).unwrap();
const SALT_BYTES: usize = 16;
const LENGTH_CHARS: std::ops::RangeInclusive<usize> = 12..=256;
/// Limits hashing, because anonymous clients can trigger it and the CPUs are needed by guests.
static HASH_LIMIT: WorkLimit = WorkLimit::new("sign-ins", 1, Duration::from_secs(5));

/// The error for a wrong password, and also for an unknown user.
pub fn wrong_password() -> Problem {
    Problem::new(Code::WrongPassword, "the name or the password is wrong")
}

pub async fn hash(password: &SecretText) -> Result<Sealed, Problem> {
    // `ü` is one code point on some keyboards and two on others.
    let password = names::to_nfc(password.expose());
    if !LENGTH_CHARS.contains(&password.chars().count()) {
        let message = format!("a password must have {} to {} characters", LENGTH_CHARS.start(), LENGTH_CHARS.end());
        return Err(Problem::new(Code::BadRequest, message)
            .action("a passphrase of several words works well")
            .with_field("password"));
    }
    HASH_LIMIT.run_blocking(move || derive_hash(&password)).await
}

/// Returns the hash if it matches the password. A missing hash takes as long, so that timing does not reveal which
/// users exist.
pub async fn check(password: &SecretText, hash: Option<Sealed>) -> Result<Sealed, Problem> {
    let password = names::to_nfc(password.expose());
    let compare = move || {
        if hash.is_none() {
            std::hint::black_box(derive_hash(&password));
        }
        hash.filter(|hash| verify(&password, hash).is_some())
    };
    HASH_LIMIT.run_blocking(compare).await?.ok_or_else(wrong_password)
}

fn derive_hash(password: &str) -> Sealed {
    let (salt, mut hash) = (rand::random::<[u8; SALT_BYTES]>(), [0; 32]);
    pbkdf2::derive(PBKDF2_HMAC_SHA256, PBKDF2_ROUNDS, &salt, password.as_bytes(), &mut hash);
    Sealed([&PBKDF2_ROUNDS.get().to_be_bytes()[..], &salt, &hash].concat())
}

fn verify(password: &str, stored: &Sealed) -> Option<()> {
    let (rounds, rest) = stored.0.split_first_chunk()?;
    let (salt, hash) = rest.split_at_checked(SALT_BYTES)?;
    pbkdf2::verify(PBKDF2_HMAC_SHA256, NonZeroU32::new(u32::from_be_bytes(*rounds))?, salt, password.as_bytes(), hash)
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_password_matches_in_any_unicode_normalization() {
        let secret = SecretText::new;
        let stored = hash(&secret("drei gr\u{fc}ne Hunde")).await.unwrap();
        assert_eq!(check(&secret("drei gru\u{308}ne Hunde"), Some(stored.clone())).await, Ok(stored.clone()));
        assert_ne!(hash(&secret("drei gr\u{fc}ne Hunde")).await.unwrap(), stored, "each hash has a new salt");
        for stored in [Some(stored), Some(Sealed::default()), None] {
            assert_eq!(check(&secret("drei grune Hunde"), stored).await, Err(wrong_password()));
        }
        assert!(hash(&secret("elf Zeichen")).await.unwrap_err().detail.contains("12 to 256"));
    }

    /// By Python's `hashlib.pbkdf2_hmac("sha256", b"correct horse", bytes(16), 2)`.
    #[test]
    fn a_stored_hash_includes_its_rounds() {
        let hash = blake3::Hash::from_hex("9af4aaf8d2e79713181582a5a1702da53a6f600aab8f5be99f13dbec0a7aa869").unwrap();
        let stored = Sealed([&[0, 0, 0, 2][..], &[0; 16], hash.as_bytes()].concat());
        assert_eq!((verify("correct horse", &stored), verify("correct house", &stored)), (Some(()), None));
    }
}

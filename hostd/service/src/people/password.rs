//! Passwords of local users. The log has PBKDF2-HMAC-SHA256 of each: the rounds (4 bytes, big endian), the salt (16), the hash (32).

use std::num::NonZeroU32;
use std::time::Duration;

use hostd_api::problem::Code;
use hostd_api::{Problem, SecretText};
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use statemachine::names;
use statemachine::state::Sealed;
use tokio::sync::Semaphore;

const ROUNDS: NonZeroU32 = NonZeroU32::new(600_000).unwrap();
const SALT_BYTES: usize = 16;
const LETTERS: std::ops::RangeInclusive<usize> = 12..=256;
/// Strangers can have it done, and the processors are the guests'.
static AT_ONCE: Semaphore = Semaphore::const_new(1);
const TURN_WITHIN: Duration = Duration::from_secs(5);

/// The same for a name that nobody has.
pub fn wrong() -> Problem {
    Problem::new(Code::WrongPassword, "the name or the password is wrong")
}

pub async fn hash(password: &SecretText) -> Result<Sealed, Problem> {
    // `ü` is one sign on some keyboards and two on others.
    let password = names::normal(password.expose());
    if !LETTERS.contains(&password.chars().count()) {
        let words = format!("a password has {} to {} characters", LETTERS.start(), LETTERS.end());
        return Err(Problem::new(Code::BadRequest, words).action("a few words make a good one").about("password"));
    }
    in_turn(move || derive(&password)).await
}

/// The hash, if it is that of this password. It takes as long without one, so that nobody learns which users there are.
pub async fn check(password: &SecretText, hash: Option<Sealed>) -> Result<Sealed, Problem> {
    let password = names::normal(password.expose());
    let compare = move || {
        if hash.is_none() {
            std::hint::black_box(derive(&password));
        }
        hash.filter(|hash| verify(&password, hash).is_some())
    };
    in_turn(compare).await?.ok_or_else(wrong)
}

fn derive(password: &str) -> Sealed {
    let (salt, mut hash) = (rand::random::<[u8; SALT_BYTES]>(), [0; 32]);
    pbkdf2::derive(PBKDF2_HMAC_SHA256, ROUNDS, &salt, password.as_bytes(), &mut hash);
    Sealed([&ROUNDS.get().to_be_bytes()[..], &salt, &hash].concat())
}

fn verify(password: &str, stored: &Sealed) -> Option<()> {
    let (rounds, rest) = stored.0.split_first_chunk()?;
    let (salt, hash) = rest.split_at_checked(SALT_BYTES)?;
    pbkdf2::verify(PBKDF2_HMAC_SHA256, NonZeroU32::new(u32::from_be_bytes(*rounds))?, salt, password.as_bytes(), hash)
        .ok()
}

async fn in_turn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Problem> {
    let Ok(turn) = tokio::time::timeout(TURN_WITHIN, AT_ONCE.acquire()).await else {
        return Err(Problem::new(Code::Busy, "many sign in on this host at once").action("try again in a moment"));
    };
    // The turn goes with the work, which a caller who hangs up does not end.
    let done = tokio::task::spawn_blocking(move || (work(), turn).0).await;
    done.map_err(|error| Problem::new(Code::Internal, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_password_is_known_by_its_hash_on_any_keyboard() {
        let said = SecretText::new;
        let stored = hash(&said("drei gr\u{fc}ne Hunde")).await.unwrap();
        assert_eq!(check(&said("drei gru\u{308}ne Hunde"), Some(stored.clone())).await, Ok(stored.clone()));
        assert_ne!(hash(&said("drei gr\u{fc}ne Hunde")).await.unwrap(), stored, "each has a salt of its own");
        for stored in [Some(stored), Some(Sealed::default()), None] {
            assert_eq!(check(&said("drei grune Hunde"), stored).await, Err(wrong()));
        }
        assert!(hash(&said("elf Zeichen")).await.unwrap_err().detail.contains("12 to 256"));
    }

    /// By Python's `hashlib.pbkdf2_hmac("sha256", b"correct horse", bytes(16), 2)`.
    #[test]
    fn a_stored_hash_says_its_own_rounds() {
        let hash = blake3::Hash::from_hex("9af4aaf8d2e79713181582a5a1702da53a6f600aab8f5be99f13dbec0a7aa869").unwrap();
        let stored = Sealed([&[0, 0, 0, 2][..], &[0; 16], hash.as_bytes()].concat());
        assert_eq!((verify("correct horse", &stored), verify("correct house", &stored)), (Some(()), None));
    }
}

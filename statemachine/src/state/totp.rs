//! Time-based one-time passwords (TOTP, RFC 6238), the second factor of local users.

use serde::{Deserialize, Serialize};

use super::Sealed;

const MAX_DOUBLINGS: u32 = 16;

/// The feature level of TOTP, of `quorate login` with a password, and of the site certificate.
pub(crate) const AUTH_LEVEL: u32 = 12;

/// Consecutive wrong codes before the first delay.
const FAILURES_BEFORE_DELAY: u32 = 5;
const FIRST_DELAY_MS: u64 = 30_000;
/// Three codes in a million are valid at a time, so a year of guessing at this delay succeeds with a chance below 3 %.
/// Each correct code of the user ends the delay, and so allows about a dozen more guesses.
const MAX_DELAY_MS: u64 = 60 * 60 * 1000;

/// The second factor of one user.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totp {
    /// The encrypted secret that the user's authenticator app shares.
    pub secret: Sealed,
    /// The time step of the last accepted code. Only later codes are valid (RFC 6238, 5.2).
    pub last_step: u64,
    /// The hashes of the unused recovery codes.
    pub recovery_codes: Vec<Sealed>,
    /// Wrong codes since the last correct one.
    pub failures: u32,
    /// The leader's clock at the last wrong code.
    pub failed_at_ms: u64,
}

impl Totp {
    pub const RECOVERY_CODES: usize = 10;

    /// The seconds until the next code is checked, if wrong codes have caused a delay. It doubles with each of them.
    pub fn retry_after_s(&self, now_ms: u64) -> Option<u64> {
        let doublings = self.failures.checked_sub(FAILURES_BEFORE_DELAY)?.min(MAX_DOUBLINGS);
        let delay_ms = (FIRST_DELAY_MS << doublings).min(MAX_DELAY_MS);
        // The absolute difference, so that a former leader whose clock was years ahead locks no user out.
        let remaining_ms = delay_ms.saturating_sub(now_ms.abs_diff(self.failed_at_ms));
        (remaining_ms > 0).then(|| remaining_ms.div_ceil(1000))
    }
}

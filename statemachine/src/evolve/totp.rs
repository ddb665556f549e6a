//! The second factor of users.

use crate::event;
use crate::state::{State, Totp};

pub(super) fn enabled(state: &mut State, e: &event::TotpEnabled) {
    let (secret, recovery_codes) = (e.secret.clone(), e.recovery_codes.clone());
    state.totp.insert(e.user.clone(), Totp { secret, last_step: e.step, recovery_codes, failures: 0, failed_at_ms: 0 });
}

pub(super) fn code_accepted(state: &mut State, e: &event::TotpCodeAccepted) {
    state.totp.update(&e.user, |totp| (totp.last_step, totp.failures) = (e.step, 0));
}

pub(super) fn code_rejected(state: &mut State, e: &event::TotpCodeRejected) {
    state.totp.update(&e.user, |totp| (totp.failures, totp.failed_at_ms) = (totp.failures.saturating_add(1), e.at_ms));
}

pub(super) fn recovery_code_used(state: &mut State, e: &event::RecoveryCodeUsed) {
    state.totp.update(&e.user, |totp| {
        if (e.index as usize) < totp.recovery_codes.len() {
            totp.recovery_codes.remove(e.index as usize);
        }
        totp.failures = 0;
    });
}

pub(super) fn recovery_codes_replaced(state: &mut State, e: &event::RecoveryCodesReplaced) {
    state.totp.update(&e.user, |totp| totp.recovery_codes.clone_from(&e.recovery_codes));
}

//! Limits the size of the state, which every host keeps in memory. The limit is far above the needs of 20,000 VMs, and
//! produces an error before a host runs out of memory.

use super::validate;
use crate::event::Event;
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::State;

/// 200 KB for each VM of a full site.
const STATE_BYTES_MAX: u64 = 4 << 30;

/// Rejects additions by users when the state is full. Events that free space, stop a guest or report on one are always
/// accepted.
pub(super) fn check(state: &State, events: &[Event]) -> Result<(), Rejection> {
    check_below(state, events, STATE_BYTES_MAX)
}

fn check_below(state: &State, events: &[Event], limit: u64) -> Result<(), Rejection> {
    let adds = |event: &Event| {
        matches!(
            event,
            Event::VmDefined(_)
                | Event::VmSpecChanged(_)
                | Event::VmMetadataChanged(_)
                | Event::TokenCreated(_)
                | Event::SignedIn(_)
                | Event::HostJoined(_)
                | Event::TemplateDefined(_)
        )
    };
    if state.bytes() < limit || !events.iter().any(adds) {
        return Ok(());
    }
    let why = reasons::site_definitions_too_large(&(state.bytes() >> 20));
    Err(validate::invalid("site", why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::{TokenCreated, TokenRevoked};
    use crate::evolve;
    use crate::ids::{Seq, TokenId};
    use crate::state::TokenPurpose;

    #[test]
    fn a_full_state_rejects_additions_and_accepts_removals() {
        let token = TokenId(1);
        let created = TokenCreated {
            token,
            purpose: TokenPurpose::Viewer,
            secret_hash: [1; 32],
            expires_ms: 9,
            note: String::new(),
        };
        let mut state = State::default();
        evolve::evolve(&mut state, &created.clone().into(), evolve::At { seq: Seq(1), at_ms: 1 });
        let bytes = state.bytes();
        assert!(bytes > 32, "a token has a hash, {bytes}");
        assert_eq!(check_below(&state, &[created.clone().into()], bytes + 1), Ok(()));
        let error = check_below(&state, &[created.into()], bytes).expect_err("the state is full").to_string();
        assert!(error.contains("quorate vm delete"), "{error}");
        assert_eq!(check_below(&state, &[TokenRevoked { token }.into()], bytes), Ok(()));
    }
}

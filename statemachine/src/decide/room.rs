//! The state is in the memory of every host, so it has an end: far above what 20,000 VMs bring, and told in words before a host fails.

use super::form;
use crate::event::Event;
use crate::rejection::Rejection;
use crate::state::State;

/// 200 KB for each VM of a full site.
const STATE_BYTES_MAX: u64 = 4 << 30;

/// What users add is refused in a state that is full. Whatever frees room, stops a guest or tells of one is not.
pub(super) fn check(state: &State, events: &[Event]) -> Result<(), Rejection> {
    check_below(state, events, STATE_BYTES_MAX)
}

fn check_below(state: &State, events: &[Event], limit: u64) -> Result<(), Rejection> {
    let adds = |event: &Event| {
        matches!(
            event,
            Event::VmDefined(_)
                | Event::VmSpecChanged(_)
                | Event::TokenCreated(_)
                | Event::SignedIn(_)
                | Event::HostJoined(_)
                | Event::TemplateDefined(_)
        )
    };
    if state.bytes() < limit || !events.iter().any(adds) {
        return Ok(());
    }
    let why = format!(
        "the definitions of this site take {} MiB, and its hosts hold no more; delete VMs that are not needed: \
         `quorate vm delete NAME`",
        state.bytes() >> 20
    );
    Err(form::invalid("site", why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::{TokenCreated, TokenRevoked};
    use crate::evolve;
    use crate::ids::{Seq, TokenId};
    use crate::state::TokenPurpose;

    #[test]
    fn a_full_state_takes_nothing_more_and_still_lets_go() {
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
        let refused = check_below(&state, &[created.into()], bytes).expect_err("it is full").to_string();
        assert!(refused.contains("quorate vm delete"), "{refused}");
        assert_eq!(check_below(&state, &[TokenRevoked { token }.into()], bytes), Ok(()));
    }
}

//! Limits the size of the state, which every host keeps in memory. The limit is far above the needs of 20,000 VMs, and
//! produces an error before a host runs out of memory.

use super::validate;
use crate::command::{Command, StorageCommand};
use crate::event::Event;
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::State;

/// 200 KB for each VM of a full site.
const STATE_BYTES_MAX: u64 = 4 << 30;

/// Rejects additions by users when the state is full. Events that free space, stop a guest or report on one are always
/// accepted. So are sign-ins, whose number is limited: an admin needs one to free space.
pub(super) fn check(state: &State, command: &Command, events: &[Event]) -> Result<(), Rejection> {
    check_with_limit(state, command, events, STATE_BYTES_MAX)
}

fn grows_state(event: &Event) -> bool {
    match event {
        Event::VmDefined(_)
        | Event::VmSpecChanged(_)
        | Event::VmMetadataChanged(_)
        | Event::VmRunOnceInitialized(_)
        | Event::TokenCreated(_)
        | Event::HostJoined(_)
        | Event::TemplateDefined(_) => true,
        Event::AnnotationsChanged(changed) => changed.values.values().any(|value| !value.is_empty()),
        Event::VmImportChanged(changed) => changed.record.revision == 1,
        _ => false,
    }
}

fn check_with_limit(state: &State, command: &Command, events: &[Event], limit: u64) -> Result<(), Rejection> {
    // A snapshot copies the VM's definition when its job ends, which is too late for a rejection.
    let is_snapshot = matches!(command, Command::Storage(it)
        if matches!(**it, StorageCommand::SnapshotCreate { .. } | StorageCommand::SnapshotCreatePartial { .. }));
    if state.bytes() < limit || !(is_snapshot || events.iter().any(grows_state)) {
        return Ok(());
    }
    let why = reasons::site_definitions_too_large(&(state.bytes() >> 20));
    Err(validate::invalid("site", why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::{AnnotationsChanged, SignedIn, TokenCreated, TokenRevoked};
    use crate::evolve;
    use crate::ids::{Seq, TokenId, VmId};
    use crate::state::{AnnotatedObject, SignedInBy, TokenPurpose};

    /// Stands for the commands that are judged by their events.
    const OTHER: Command = Command::SignOut;

    #[test]
    fn a_full_state_rejects_snapshots_and_annotations_but_not_sign_ins() {
        let (state, vm) = (State::default(), VmId::default());
        let snapshot = StorageCommand::SnapshotCreate { vm, name: None, note: String::new(), memory: false };
        assert!(check_with_limit(&state, &snapshot.into(), &[], 0).is_err());
        for (value, is_accepted) in [("added", false), ("", true)] {
            let values = [("key".to_owned(), value.to_owned())].into();
            let changed = AnnotationsChanged { object: AnnotatedObject::Vm(vm), values };
            assert_eq!(check_with_limit(&state, &OTHER, &[changed.into()], 0).is_ok(), is_accepted, "{value:?}");
        }
        let signed_in = SignedIn {
            token: TokenId(1),
            by: SignedInBy::User,
            purpose: TokenPurpose::User,
            secret_hash: [1; 32],
            expires_ms: 9,
            note: String::new(),
        };
        assert_eq!(check_with_limit(&state, &OTHER, &[signed_in.into()], 0), Ok(()));
    }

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
        evolve::evolve(&mut state, &created.clone().into(), evolve::BatchPosition { seq: Seq(1), at_ms: 1 });
        let bytes = state.bytes();
        assert!(bytes > 32, "a token has a hash, {bytes}");
        assert_eq!(check_with_limit(&state, &OTHER, &[created.clone().into()], bytes + 1), Ok(()));
        let error =
            check_with_limit(&state, &OTHER, &[created.into()], bytes).expect_err("the state is full").to_string();
        assert!(error.contains("quorate vm delete"), "{error}");
        assert_eq!(check_with_limit(&state, &OTHER, &[TokenRevoked { token }.into()], bytes), Ok(()));
    }
}

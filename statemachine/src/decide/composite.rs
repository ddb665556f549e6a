//! Commands that wrap other commands. Each wrapped command is authorized and checked like a request of its own.

use std::collections::HashSet;

use super::{Context, Decided, decide_with_context, validate};
use crate::command::{AtomicPart, Command, CreatingCommand, Request, VmCopy};
use crate::event::{Event, PoolTpmPolicyChanged};
use crate::evolve::{BatchPosition, evolve};
use crate::ids::ProjectId;
use crate::reasons;
use crate::rejection::Rejection;

pub(super) fn is_composite(command: &Command) -> bool {
    matches!(
        command,
        Command::Atomic { .. } | Command::InProject { .. } | Command::KeepTpm { .. } | Command::Encrypted { .. }
    )
}

pub(super) fn max_feature_level<T: Clone + Into<Command>>(parts: &[T]) -> u32 {
    parts.iter().map(|part| Command::feature_level(&part.clone().into())).fold(0, u32::max)
}

/// Decides each part on the state that the earlier parts produce.
pub(super) fn atomic(context: &Context<'_>, parts: &[AtomicPart]) -> Result<Decided, Rejection> {
    // Two changes of a definition could order two jobs with one id, and the quorum check covers one address change.
    let kinds: HashSet<_> = parts.iter().map(std::mem::discriminant).collect();
    if kinds.len() < parts.len() {
        return Err(validate::invalid("request", reasons::ATOMIC_PART_REPEATED));
    }
    let (mut state, at) = (context.state.clone(), BatchPosition { seq: context.seq, at_ms: context.stamp.at_ms });
    let mut events = Vec::new();
    for part in parts {
        let decided = decide_part(&Context { state: &state, ..*context }, part.clone().into())?;
        decided.events.iter().for_each(|event| evolve(&mut state, event, at));
        events.extend(decided.events);
    }
    Ok(Decided::many(events))
}

pub(super) fn keep_tpm(context: &Context<'_>, copy: &VmCopy) -> Result<Decided, Rejection> {
    let mut decided = decide_part(context, copy.clone().into())?;
    decided.events.retain(|event| !matches!(event, Event::TpmResetOrdered(_) | Event::PoolTpmPolicyChanged(_)));
    if let VmCopy::Pool { name, keep_tpm, .. } = copy {
        let name = crate::names::to_nfc(name);
        let currently_keeps_tpm = !context.state.pool_tpm_resets.contains(&name);
        if currently_keeps_tpm != *keep_tpm {
            decided.events.push(PoolTpmPolicyChanged { name, keep_tpm: *keep_tpm }.into());
        }
    }
    Ok(decided)
}

pub(super) fn encrypted(
    context: &Context<'_>,
    project: Option<ProjectId>,
    command: &CreatingCommand,
) -> Result<Decided, Rejection> {
    let context = Context { encrypts_new_disks: true, ..*context };
    match project {
        Some(project) => super::project::decide_in_project(&context, project, command),
        None => decide_part(&context, command.clone().into()),
    }
}

pub(super) fn decide_part(context: &Context<'_>, command: Command) -> Result<Decided, Rejection> {
    let (actor, origin) = (context.request.actor.clone(), context.request.origin);
    let request = Request { actor, origin, idempotency: None, command };
    decide_with_context(Context { request: &request, ..*context })
}

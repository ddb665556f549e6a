//! A decision in progress: the events so far, and the state after applying them. A storage rule changes several
//! entities, and each step must see the names and extents that earlier steps allocated.

use uuid::Uuid;

use super::RuleResult;
use crate::decide::context::or_not_found;
use crate::decide::{Context, Decided, validate};
use crate::event::Event;
use crate::evolve::{BatchPosition, evolve};
use crate::ids::{self, VmId};
use crate::names;
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{Created, State, Vm};
use crate::storage::{
    DiskId, Domain, DomainId, Snapshot, SnapshotId, StoredDisk, StoredVolume, Template, TemplateId, VolumeId,
};

const NUMBER_SUFFIX_CHARS: usize = 8;

pub(super) struct Draft<'a> {
    pub(super) base: &'a Context<'a>,
    pub(super) state: State,
    decided: Decided,
    generated_ids: u32,
}

impl<'a> Draft<'a> {
    pub(super) fn decide(
        base: &'a Context<'a>,
        rule: impl FnOnce(&mut Draft<'a>) -> RuleResult,
    ) -> RuleResult<Decided> {
        let mut draft = Draft { base, state: base.state.clone(), decided: Decided::nothing(), generated_ids: 0 };
        rule(&mut draft).map(|()| draft.decided)
    }

    pub(super) fn emit(&mut self, event: impl Into<Event>) {
        self.emit_event(event.into());
    }

    // Not generic, so that it is compiled once.
    #[inline(never)]
    fn emit_event(&mut self, event: Event) {
        evolve(&mut self.state, &event, BatchPosition { seq: self.base.seq, at_ms: self.base.stamp.at_ms });
        self.decided.events.push(event);
    }

    pub(super) fn set_created(&mut self, created: Created) {
        self.decided.created = Some(created);
    }

    /// A context on the draft's state, for the rules of other command families.
    pub(super) fn context(&self) -> Context<'_> {
        Context { state: &self.state, ..*self.base }
    }

    /// Runs a rule of another command family, and emits its events into the draft.
    pub(super) fn apply_rule(&mut self, rule: impl FnOnce(&Context<'_>) -> RuleResult<Decided>) -> RuleResult {
        rule(&self.context())?.events.into_iter().for_each(|event| self.emit(event));
        Ok(())
    }

    pub(super) fn new_id(&mut self) -> Uuid {
        self.generated_ids += 1;
        let generation = self.state.site.as_ref().map_or(0, |site| site.generation);
        let source = ids::timestamped_namespace(self.state.timeline_id(), self.base.stamp.at_ms);
        ids::storage_id(source, self.base.seq, generation, self.generated_ids)
    }

    pub(super) fn vm(&self, id: VmId) -> RuleResult<Vm> {
        self.context().vm(id).cloned()
    }

    pub(super) fn domain(&self, id: DomainId) -> RuleResult<Domain> {
        or_not_found(self.state.domains.get(&id).cloned(), EntityKind::Domain, id)
    }

    pub(super) fn disk(&self, id: DiskId) -> RuleResult<StoredDisk> {
        or_not_found(self.state.disks.get(&id).cloned(), EntityKind::Disk, id)
    }

    pub(super) fn snapshot(&self, vm: VmId, id: SnapshotId) -> RuleResult<Snapshot> {
        or_not_found(self.state.snapshots.get(&(vm, id)).cloned(), EntityKind::Snapshot, id)
    }

    pub(super) fn template(&self, id: TemplateId) -> RuleResult<Template> {
        or_not_found(self.state.templates.get(&id).cloned(), EntityKind::Template, id)
    }

    /// Returns the volume if its whole backing chain exists.
    pub(super) fn volume(&self, id: VolumeId) -> RuleResult<StoredVolume> {
        let missing = || validate::invalid("disk", reasons::DISK_PARTLY_MISSING);
        self.state.backing_chain(id).map(|chain| chain[0].1.clone()).ok_or_else(missing)
    }

    pub(super) fn top_volume(&self, id: DiskId) -> RuleResult<(VolumeId, StoredVolume)> {
        let disk = self.disk(id)?;
        let top = disk.top.ok_or_else(|| state_error(EntityKind::Disk, &disk.name, reasons::DISK_BEING_CREATED))?;
        Ok((top, self.volume(top)?))
    }
}

pub(super) fn state_error(entity_kind: EntityKind, name: &str, why: impl Into<String>) -> Rejection {
    Rejection::StorageState { noun: entity_kind, name: name.to_owned(), why: why.into() }
}

/// Validates and normalizes a name. The rules for VM names apply, and the name must not parse as an id.
pub(super) fn validate_new_name(
    entity_kind: EntityKind,
    input: &str,
    is_taken: impl Fn(&str) -> bool,
) -> RuleResult<String> {
    let name = valid_name(entity_kind, input)?;
    if is_taken(&name) { Err(Rejection::NameTaken { noun: entity_kind, name }) } else { Ok(name) }
}

fn valid_name(entity_kind: EntityKind, input: &str) -> RuleResult<String> {
    let field = format!("{} name", entity_kind.label());
    match names::normalize_vm(input).map_err(|why| validate::invalid(&field, why))? {
        name if name.parse::<Uuid>().is_ok() => Err(validate::invalid(&field, reasons::NAME_LIKE_ID)),
        name => Ok(name),
    }
}

/// Like [`validate_new_name`], and also accepts [`names::SNAPSHOT_PUNCTUATION`], except for a space at either end.
pub(super) fn validate_snapshot_name(input: &str, is_taken: impl Fn(&str) -> bool) -> RuleResult<String> {
    let (entity_kind, name) = (EntityKind::Snapshot, names::to_nfc(input));
    let sanitized = if name.trim() == name { name.replace(names::SNAPSHOT_PUNCTUATION, "_") } else { name.clone() };
    validate_new_name(entity_kind, &sanitized, |_| false)?;
    if is_taken(&name) { Err(Rejection::NameTaken { noun: entity_kind, name }) } else { Ok(name) }
}

/// The valid, unused name closest to `wanted`, for objects that are named automatically.
pub(super) fn unique_name(preferred: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let is_free = |name: &String| {
        validate_new_name(EntityKind::Disk, name, &is_taken).is_ok_and(|normalized| normalized == *name)
    };
    let sanitize =
        |character: char| if character.is_alphanumeric() || "._+".contains(character) { character } else { '-' };
    let stem: String =
        names::to_nfc(preferred).chars().take(names::MAX_VM_NAME_CHARS - NUMBER_SUFFIX_CHARS).map(sanitize).collect();
    let stem = names::normalize_vm(&stem).unwrap_or_else(|_| "unnamed".to_owned());
    let numbered = (2..).map(|number: u32| format!("{stem}-{number}"));
    [preferred.to_owned(), stem.clone()].into_iter().chain(numbered).find(is_free).unwrap_or_default()
}

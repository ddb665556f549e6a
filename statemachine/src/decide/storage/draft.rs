//! A decision in progress: the events so far, and the state after applying them. A storage rule changes several
//! entities, and each step must see the names and extents that earlier steps allocated.

use uuid::Uuid;

use super::RuleResult;
use crate::decide::context::found;
use crate::decide::{Context, Decided, validate};
use crate::event::Event;
use crate::evolve::{At, evolve};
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
    ids_made: u32,
}

impl<'a> Draft<'a> {
    pub(super) fn decide(
        base: &'a Context<'a>,
        rule: impl FnOnce(&mut Draft<'a>) -> RuleResult,
    ) -> RuleResult<Decided> {
        let mut draft = Draft { base, state: base.state.clone(), decided: Decided::nothing(), ids_made: 0 };
        rule(&mut draft).map(|()| draft.decided)
    }

    pub(super) fn emit(&mut self, event: impl Into<Event>) {
        self.emit_event(event.into());
    }

    // Not generic, so that it is compiled once.
    #[inline(never)]
    fn emit_event(&mut self, event: Event) {
        evolve(&mut self.state, &event, At { seq: self.base.seq, at_ms: self.base.stamp.at_ms });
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
        self.ids_made += 1;
        let generation = self.state.site.as_ref().map_or(0, |site| site.generation);
        let source = ids::at_time(self.state.history_id(), self.base.stamp.at_ms);
        ids::storage_id(source, self.base.seq, generation, self.ids_made)
    }

    pub(super) fn vm(&self, id: VmId) -> RuleResult<Vm> {
        self.context().vm(id).cloned()
    }

    pub(super) fn domain(&self, id: DomainId) -> RuleResult<Domain> {
        found(self.state.domains.get(&id).cloned(), EntityKind::Domain, id)
    }

    pub(super) fn disk(&self, id: DiskId) -> RuleResult<StoredDisk> {
        found(self.state.disks.get(&id).cloned(), EntityKind::Disk, id)
    }

    pub(super) fn snapshot(&self, vm: VmId, id: SnapshotId) -> RuleResult<Snapshot> {
        found(self.state.snapshots.get(&(vm, id)).cloned(), EntityKind::Snapshot, id)
    }

    pub(super) fn template(&self, id: TemplateId) -> RuleResult<Template> {
        found(self.state.templates.get(&id).cloned(), EntityKind::Template, id)
    }

    /// Returns the volume if its whole backing chain exists.
    pub(super) fn volume(&self, id: VolumeId) -> RuleResult<StoredVolume> {
        let missing = || validate::invalid("disk", reasons::DISK_PARTLY_MISSING);
        self.state.chain(id).map(|chain| chain[0].1.clone()).ok_or_else(missing)
    }

    pub(super) fn top(&self, id: DiskId) -> RuleResult<(VolumeId, StoredVolume)> {
        let disk = self.disk(id)?;
        let top = disk.top.ok_or_else(|| state_error(EntityKind::Disk, &disk.name, reasons::DISK_BEING_CREATED))?;
        Ok((top, self.volume(top)?))
    }
}

pub(super) fn state_error(noun: EntityKind, name: &str, why: impl Into<String>) -> Rejection {
    Rejection::StorageState { noun, name: name.to_owned(), why: why.into() }
}

/// Validates and normalizes a name. The rules for VM names apply, and the name must not parse as an id.
pub(super) fn new_name(noun: EntityKind, input: &str, is_taken: impl Fn(&str) -> bool) -> RuleResult<String> {
    let name = valid_name(noun, input)?;
    if is_taken(&name) { Err(Rejection::NameTaken { noun, name }) } else { Ok(name) }
}

fn valid_name(noun: EntityKind, input: &str) -> RuleResult<String> {
    let field = format!("{} name", noun.label());
    match names::vm(input).map_err(|why| validate::invalid(&field, why))? {
        name if name.parse::<Uuid>().is_ok() => Err(validate::invalid(&field, reasons::NAME_LIKE_ID)),
        name => Ok(name),
    }
}

/// Like [`new_name`], and also accepts [`names::SNAPSHOT_PUNCTUATION`], except for a space at either end.
pub(super) fn new_snapshot_name(input: &str, is_taken: impl Fn(&str) -> bool) -> RuleResult<String> {
    let (noun, name) = (EntityKind::Snapshot, names::normal(input));
    let sanitized = if name.trim() == name { name.replace(names::SNAPSHOT_PUNCTUATION, "_") } else { name.clone() };
    new_name(noun, &sanitized, |_| false)?;
    if is_taken(&name) { Err(Rejection::NameTaken { noun, name }) } else { Ok(name) }
}

/// The valid, unused name closest to `wanted`, for objects that are named automatically.
pub(super) fn free_name(preferred: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let is_free =
        |name: &String| new_name(EntityKind::Disk, name, &is_taken).is_ok_and(|normalized| normalized == *name);
    let sanitize =
        |character: char| if character.is_alphanumeric() || "._+".contains(character) { character } else { '-' };
    let stem: String =
        names::normal(preferred).chars().take(names::VM_MAX - NUMBER_SUFFIX_CHARS).map(sanitize).collect();
    let stem = names::vm(&stem).unwrap_or_else(|_| "unnamed".to_owned());
    let numbered = (2..).map(|number: u32| format!("{stem}-{number}"));
    [preferred.to_owned(), stem.clone()].into_iter().chain(numbered).find(is_free).unwrap_or_default()
}

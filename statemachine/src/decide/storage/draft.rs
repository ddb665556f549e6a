//! A decision in the making: its events so far, and the state as they leave it. A rule of storage goes through several entities, and each part of
//! it has to see the names and extents that the parts before it took.

use uuid::Uuid;

use super::Judged;
use crate::decide::context::found;
use crate::decide::{Context, Decided, form};
use crate::event::Event;
use crate::evolve::{At, evolve};
use crate::ids::{self, VmId};
use crate::names;
use crate::rejection::{Noun, Rejection};
use crate::state::{Created, State, Vm};
use crate::storage::{
    DiskId, Domain, DomainId, Snapshot, SnapshotId, StoredDisk, StoredVolume, Template, TemplateId, VolumeId,
};

pub(super) struct Draft<'a> {
    pub(super) asked: &'a Context<'a>,
    pub(super) state: State,
    decided: Decided,
    ids_made: u32,
}

impl<'a> Draft<'a> {
    pub(super) fn decide(asked: &'a Context<'a>, rule: impl FnOnce(&mut Draft<'a>) -> Judged) -> Judged<Decided> {
        let mut draft = Draft { asked, state: asked.state.clone(), decided: Decided::nothing(), ids_made: 0 };
        rule(&mut draft).map(|()| draft.decided)
    }

    pub(super) fn emit(&mut self, event: impl Into<Event>) {
        let event = event.into();
        evolve(&mut self.state, &event, At { seq: self.asked.seq, at_ms: self.asked.stamp.at_ms });
        self.decided.events.push(event);
    }

    pub(super) fn answer_with(&mut self, created: Created) {
        self.decided.created = Some(created);
    }

    /// For the rules of other families.
    pub(super) fn context(&self) -> Context<'_> {
        Context { state: &self.state, ..*self.asked }
    }

    /// Takes over what one of those decides.
    pub(super) fn follow(&mut self, rule: impl FnOnce(&Context<'_>) -> Judged<Decided>) -> Judged {
        rule(&self.context())?.events.into_iter().for_each(|event| self.emit(event));
        Ok(())
    }

    pub(super) fn new_id(&mut self) -> Uuid {
        self.ids_made += 1;
        let generation = self.state.site.as_ref().map_or(0, |site| site.generation);
        let source = ids::at_time(self.state.history_id(), self.asked.stamp.at_ms);
        ids::storage_id(source, self.asked.seq, generation, self.ids_made)
    }

    pub(super) fn vm(&self, id: VmId) -> Judged<Vm> {
        self.context().vm(id).cloned()
    }

    pub(super) fn domain(&self, id: DomainId) -> Judged<Domain> {
        found(self.state.domains.get(&id).cloned(), Noun::Domain, id)
    }

    pub(super) fn disk(&self, id: DiskId) -> Judged<StoredDisk> {
        found(self.state.disks.get(&id).cloned(), Noun::Disk, id)
    }

    pub(super) fn snapshot(&self, vm: VmId, id: SnapshotId) -> Judged<Snapshot> {
        found(self.state.snapshots.get(&(vm, id)).cloned(), Noun::Snapshot, id)
    }

    pub(super) fn template(&self, id: TemplateId) -> Judged<Template> {
        found(self.state.templates.get(&id).cloned(), Noun::Template, id)
    }

    /// One whose whole chain is there.
    pub(super) fn volume(&self, id: VolumeId) -> Judged<StoredVolume> {
        let missing =
            || form::invalid("disk", "a part of it is on a storage domain that is not here: `quorate storage import`");
        self.state.chain(id).map(|chain| chain[0].1.clone()).ok_or_else(missing)
    }

    pub(super) fn top(&self, id: DiskId) -> Judged<(VolumeId, StoredVolume)> {
        let disk = self.disk(id)?;
        let top =
            disk.top.ok_or_else(|| refusal(Noun::Disk, &disk.name, "it is not made yet; see `quorate job list`"))?;
        Ok((top, self.volume(top)?))
    }
}

pub(super) fn refusal(noun: Noun, name: &str, why: impl Into<String>) -> Rejection {
    Rejection::StorageState { noun, name: name.to_owned(), why: why.into() }
}

/// A name as it is kept: as that of a VM, and never to be taken for an id.
pub(super) fn new_name(noun: Noun, typed: &str, is_taken: impl Fn(&str) -> bool) -> Judged<String> {
    let field = format!("{noun} name");
    match names::vm(typed).map_err(|why| form::invalid(&field, why))? {
        name if name.parse::<Uuid>().is_ok() => Err(form::invalid(&field, "it looks like an id")),
        name if is_taken(&name) => Err(Rejection::NameTaken { noun, name }),
        name => Ok(name),
    }
}

/// The nearest to `wanted` that is a name and is free, for what nobody names by hand.
pub(super) fn free_name(wanted: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let is_free = |name: &String| new_name(Noun::Disk, name, &is_taken).is_ok_and(|kept| kept == *name);
    let plain = |sign: char| if sign.is_alphanumeric() || "._+".contains(sign) { sign } else { '-' };
    let stem: String = names::normal(wanted).chars().take(names::VM_MAX - 8).map(plain).collect();
    let stem = names::vm(&stem).unwrap_or_else(|_| "unnamed".to_owned());
    let numbered = (2..).map(|number: u32| format!("{stem}-{number}"));
    [wanted.to_owned(), stem.clone()].into_iter().chain(numbered).find(is_free).unwrap_or_default()
}

//! Which object refers to which, and what deleting or moving one of them does (ADR 64). Start at `table.rs`.
//!
//! `decide/references.rs` enforces the table, [`crate::invariants`] verifies it, and [`dangling_references`] lists the
//! references whose target is missing.

mod objects;
mod table;

use std::collections::BTreeSet;

pub(crate) use self::objects::{Referrer, Target};
pub(crate) use self::table::TABLE;
use crate::ids::VmId;
use crate::reasons;
use crate::state::State;

type Visitor<'v, 'a> = &'v mut dyn FnMut(Referrer<'a>, Target<'a>);
/// Returns the reason of a rejection.
pub(crate) type ConflictFormatter = fn(&Conflict<'_>) -> String;

/// A row of the table: the references from one kind of object to another.
pub(crate) struct Relation {
    /// Visits the references of one referrer, or with `None` of all.
    visit: for<'v, 'a> fn(&'a State, Option<Referrer<'a>>, Visitor<'v, 'a>),
    has_target_kind: fn(Target<'_>) -> bool,
    pub(crate) on_delete: OnDelete,
    pub(crate) on_move: OnMove,
}

/// The effect of deleting the target.
#[derive(Clone, Copy)]
pub(crate) enum OnDelete {
    /// The target always exists.
    Reject(ConflictFormatter),
    /// The deletion is rejected, but an earlier release, an import, a recovery or the removal of a storage domain can
    /// leave the reference dangling, which raises a warning.
    RejectOrWarn(ConflictFormatter),
    /// `evolve` removes the reference.
    Cascade,
    /// The reference stays, and raises a warning.
    Warn,
    /// The reference follows from other rows, which decide.
    Derived,
}

/// The effect of moving either object.
#[derive(Clone, Copy)]
pub(crate) enum OnMove {
    Allow,
    SameCluster(ConflictFormatter),
    SameDataCenter(ConflictFormatter),
}

/// The references of one row that block a command. It has only referrers that the requester may see.
pub(crate) struct Conflict<'a> {
    pub(crate) state: &'a State,
    pub(crate) target: Target<'a>,
    pub(crate) first_referrer: Referrer<'a>,
    pub(crate) referrers: Vec<Referrer<'a>>,
}

impl Relation {
    /// The matching references of one referrer, or with `None` of all.
    pub(crate) fn select<'a>(
        &self,
        state: &'a State,
        from: Option<Referrer<'a>>,
        matches: impl Fn(Target<'a>) -> bool,
    ) -> Vec<(Referrer<'a>, Target<'a>)> {
        let mut references = Vec::new();
        (self.visit)(state, from, &mut |referrer, target| {
            if matches(target) {
                references.push((referrer, target));
            }
        });
        references
    }

    /// Scans the row's referrers, unless its targets are of another kind.
    pub(crate) fn references_to<'a>(&self, state: &'a State, target: Target<'a>) -> Vec<(Referrer<'a>, Target<'a>)> {
        if (self.has_target_kind)(target) { self.select(state, None, |it| it == target) } else { Vec::new() }
    }
}

/// An object that refers to a missing one.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DanglingReference {
    /// The kind and the name, such as `pool desktops`.
    pub referrer: String,
    /// What is missing, and the next step.
    pub why: String,
}

/// One entry for each object of the site that has a dangling reference.
pub fn dangling_references(state: &State) -> impl Iterator<Item = DanglingReference> {
    describe(state, unresolved_references(state, None))
}

/// The dangling references of a VM and its snapshots. [`crate::decide::address_problem`] covers the VM's own NICs.
pub fn vm_dangling_references(state: &State, vm: VmId) -> Vec<DanglingReference> {
    let snapshots: Vec<_> = state.snapshots_of(vm).into_iter().map(|(id, _)| (vm, id)).collect();
    let vm_references =
        unresolved_references(state, Some(Referrer::Vm(&vm))).filter(|(_, target)| !target.is_named_by_nics());
    let snapshot_references =
        snapshots.iter().flat_map(|key| unresolved_references(state, Some(Referrer::Snapshot(key))));
    describe(state, vm_references.chain(snapshot_references)).collect()
}

fn describe<'a>(
    state: &'a State,
    references: impl Iterator<Item = (Referrer<'a>, Target<'a>)>,
) -> impl Iterator<Item = DanglingReference> {
    let mut seen = BTreeSet::new();
    references.filter(move |(referrer, _)| seen.insert(*referrer)).map(move |(referrer, target)| DanglingReference {
        referrer: referrer.label(state),
        why: missing_reason(state, referrer, target),
    })
}

/// The dangling references of one referrer, or with `None` of all.
pub(crate) fn unresolved_references<'a>(
    state: &'a State,
    from: Option<Referrer<'a>>,
) -> impl Iterator<Item = (Referrer<'a>, Target<'a>)> {
    let rows = TABLE.iter().filter(|row| matches!(row.on_delete, OnDelete::RejectOrWarn(_) | OnDelete::Warn));
    rows.flat_map(move |row| row.select(state, from, |target| !target.exists(state)))
}

pub(crate) fn missing_reason(state: &State, referrer: Referrer<'_>, target: Target<'_>) -> String {
    let template = match referrer {
        Referrer::Template(id) => Some(id),
        Referrer::Pool(name) => state.pools.get(name).map(|pool| &pool.template),
        _ => None,
    };
    match (target, template.and_then(|id| state.lost_template_domains.get(id))) {
        (Target::Disk(_), Some(domain)) => reasons::template_domain_lost(domain),
        (Target::Disk(_) | Target::Domain(_), _) => reasons::referenced_storage_missing(&target.label(state)),
        _ => reasons::referenced_object_missing(&target.label(state)),
    }
}

/// Describes the dangling references that no history can explain.
pub(crate) fn violations(state: &State) -> impl Iterator<Item = String> {
    let rows = TABLE.iter().filter(|row| matches!(row.on_delete, OnDelete::Reject(_) | OnDelete::Cascade));
    let broken_references = rows.flat_map(move |row| row.select(state, None, |target| !target.exists(state)));
    broken_references.map(|(referrer, target)| format!("{referrer:?} refers to the missing {target:?}"))
}

/// Describes the references whose target one batch has deleted. Only storage and hosts can be removed by force.
pub(crate) fn step_violations(before: &State, after: &State) -> Vec<String> {
    let is_forced = |target: &Target<'_>| matches!(target, Target::Disk(_) | Target::Domain(_) | Target::Host(_));
    let broken_references =
        unresolved_references(after, None).filter(|(_, target)| !is_forced(target) && target.exists(before));
    broken_references
        .map(|(referrer, target)| format!("{target:?} was deleted, but {referrer:?} refers to it"))
        .collect()
}

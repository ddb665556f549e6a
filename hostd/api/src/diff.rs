//! `GET /v1/diff`: changes to hosts, VMs, clusters and affinity groups between two points in time.

use std::collections::BTreeSet;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use statemachine::digest::{DigestMap, MapKey, MapValue};
use statemachine::state::{GuestDocument, GuestSecret};
use statemachine::{Fold, Seq, State, VmId};
use utoipa::{IntoParams, ToSchema};

use crate::affinity::AffinityGroupView;
use crate::cluster::ClusterView;
use crate::host::HostView;
use crate::read::At;
use crate::time;
use crate::vm::VmView;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DiffQuery {
    /// A seq, or a time like `2026-12-01T08:30:00Z`.
    #[param(value_type = String)]
    pub from: At,
    /// A seq or a time. Default: now.
    #[param(value_type = Option<String>)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<At>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DiffView {
    #[schema(inline)]
    pub from: DiffPoint,
    #[schema(inline)]
    pub to: DiffPoint,
    pub items: Vec<Difference>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Moment)]
pub struct DiffPoint {
    #[schema(value_type = u64)]
    pub seq: Seq,
    /// When the batch was decided.
    #[schema(value_type = String, format = DateTime)]
    pub time: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Difference {
    /// `vm/<id>`, `host/<id>`, `cluster/<id>`, `affinity_group/<id>`.
    pub entity: String,
    /// The most recent name.
    pub name: String,
    pub what: DifferenceKind,
    /// The changed fields of a changed entity.
    pub fields: Vec<FieldChange>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = What)]
pub enum DifferenceKind {
    New,
    Gone,
    Changed,
}

/// A changed field, named as in the resource's `GET` response.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct FieldChange {
    #[schema(example = "spec.memory_mib")]
    pub field: String,
    pub before: Value,
    pub after: Value,
}

impl DiffView {
    pub fn of(before: &Fold, after: &Fold) -> DiffView {
        let diff_point = |fold: &Fold| DiffPoint { seq: fold.head.seq, time: time::of_ms(fold.stamp.at_ms) };
        let states = (&before.state, &after.state);
        let mut items = Vec::new();
        diff_entities(
            &mut items,
            "host",
            states,
            |state| &state.hosts,
            |state, id, host| (host.name.clone(), to_json(&HostView::of(state, id, host))),
        );
        let view =
            |state: &State, id| state.vms.get(&id).map(|vm| (vm.name.clone(), to_json(&VmView::of(state, id, vm))));
        for id in changed_vms(states.0, states.1) {
            let masked_changes = document_changes(states.0, states.1, id);
            items.extend(Difference::of(format!("vm/{id}"), view(states.0, id), view(states.1, id), masked_changes));
        }
        diff_entities(
            &mut items,
            "cluster",
            states,
            |state| &state.clusters,
            |state, id, cluster| (cluster.name.clone(), to_json(&ClusterView::of(state, id, cluster))),
        );
        diff_entities(
            &mut items,
            "affinity_group",
            states,
            |state| &state.affinity_groups,
            |state, id, group| (group.name.clone(), to_json(&AffinityGroupView::of(state, id, group))),
        );
        DiffView { from: diff_point(before), to: diff_point(after), items }
    }
}

fn to_json(view: &impl Serialize) -> Value {
    serde_json::to_value(view).unwrap_or_default()
}

/// Diffs every entity of one kind. Use it only for kinds with few entities.
fn diff_entities<K, V>(
    items: &mut Vec<Difference>,
    noun: &str,
    (before, after): (&State, &State),
    map: impl Fn(&State) -> &DigestMap<K, V>,
    view: impl Fn(&State, K, &V) -> (String, Value),
) where
    K: MapKey + Copy + std::fmt::Display,
    V: MapValue,
{
    let keys: BTreeSet<K> = map(before).iter().chain(map(after).iter()).map(|(id, _)| *id).collect();
    let view_in = |state, id| map(state).get(&id).map(|it| view(state, id, it));
    let differences = keys
        .into_iter()
        .filter_map(|id| Difference::of(format!("{noun}/{id}"), view_in(before, id), view_in(after, id), Vec::new()));
    items.extend(differences);
}

/// The VMs that may differ. There can be thousands of VMs, so entries that both states share are skipped.
fn changed_vms(before: &State, after: &State) -> BTreeSet<VmId> {
    let State { vms, guests, migrations, suspensions, restart_backoffs, disk_faults, hotplugs, .. } = before;
    let mut changed: BTreeSet<VmId> = vms.changed(&after.vms).copied().collect();
    changed.extend(guests.changed(&after.guests));
    changed.extend(migrations.changed(&after.migrations));
    changed.extend(suspensions.changed(&after.suspensions));
    changed.extend(restart_backoffs.changed(&after.restart_backoffs));
    changed.extend(disk_faults.changed(&after.disk_faults));
    changed.extend(hotplugs.changed(&after.hotplugs));
    changed.extend(before.pauses.changed(&after.pauses));
    changed.extend(before.memory_targets.changed(&after.memory_targets));
    changed.extend(before.vm_scheduling.changed(&after.vm_scheduling));
    changed.extend(before.vm_metadata.changed(&after.vm_metadata));
    changed
}

/// The replaced documents of a VM. Its views mask them, so they show only that one was added or removed.
fn document_changes(before: &State, after: &State, id: VmId) -> Vec<FieldChange> {
    let (Some(before), Some(after)) = (before.vms.get(&id), after.vms.get(&id)) else { return Vec::new() };
    let fields = [(GuestDocument::UserData, "spec.first_boot.user_data"), (GuestDocument::Unattend, "spec.unattend")];
    let mask = || Value::from(GuestSecret::MASK);
    let change = |(document, field): (GuestDocument, &str)| {
        let is_replaced = before.spec.document(document)? != after.spec.document(document)?;
        is_replaced.then(|| FieldChange { field: field.to_owned(), before: mask(), after: mask() })
    };
    fields.into_iter().filter_map(change).collect()
}

impl Difference {
    /// `masked` has the changes that the views hide.
    fn of(
        entity: String,
        before: Option<(String, Value)>,
        after: Option<(String, Value)>,
        masked_changes: Vec<FieldChange>,
    ) -> Option<Difference> {
        let (name, what, fields) = match (before, after) {
            (None, None) => return None,
            (None, Some((name, _))) => (name, DifferenceKind::New, Vec::new()),
            (Some((name, _)), None) => (name, DifferenceKind::Gone, Vec::new()),
            (Some((_, before)), Some((name, after))) => {
                let mut fields = Vec::new();
                diff_fields("", before, after, &mut fields);
                fields.extend(masked_changes);
                if fields.is_empty() {
                    return None;
                }
                (name, DifferenceKind::Changed, fields)
            }
        };
        Some(Difference { entity, name, what, fields })
    }
}

/// Recursively collects the fields that differ. Any value other than an object counts as one field.
fn diff_fields(path: &str, before: Value, after: Value, changes: &mut Vec<FieldChange>) {
    match (before, after) {
        (before, after) if before == after => {}
        (Value::Object(mut before), Value::Object(mut after)) => {
            let names: BTreeSet<String> = before.keys().chain(after.keys()).cloned().collect();
            for name in names {
                let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                let take = |fields: &mut serde_json::Map<String, Value>| fields.remove(&name).unwrap_or_default();
                diff_fields(&path, take(&mut before), take(&mut after), changes);
            }
        }
        (before, after) => changes.push(FieldChange { field: path.to_owned(), before, after }),
    }
}

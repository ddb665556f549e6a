//! Affinity groups. Quorate's group has the VMs and hosts of the group's labels as members too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hostd_api::affinity::AffinityGroupView;
use serde_json::{Value, json};
use statemachine::state::Affinity;

use super::labels::{self, MEMBER_KINDS};
use super::memberships::{self, AnnotationSet};
use super::vm::placement::GROUP_PREFIX;
use crate::call::{Call, annotation_key};
use crate::collection::Collection;
use crate::input::Input;
use crate::site::{percent_encoded, uuid_from_name};
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

const PATH: &str = "clusters/*/affinitygroups";
/// In the order of [`MEMBER_KINDS`], and named like their elements.
pub(super) const LABEL_MEMBERSHIPS: [AnnotationSet; 2] = [AnnotationSet("vm_labels"), AnnotationSet("host_labels")];
/// The ids of the VMs and hosts that are members only through a label.
const MEMBERS_VIA_LABELS: AnnotationSet = AnnotationSet("indirect");
/// By whether the rule is positive, and whether it is enforcing.
const RULES: [((bool, bool), Affinity); 4] = [
    ((true, true), Affinity::Together),
    ((true, false), Affinity::PreferTogether),
    ((false, true), Affinity::Apart),
    ((false, false), Affinity::PreferApart),
];

pub(super) fn collections() -> Vec<Collection> {
    let groups = Collection::new(PATH, "affinity_group", list)
        .on_add(add)
        .on_update(update)
        .on_remove(|call: Call| async move { call.delete(&path(&call.item)).await });
    let mut collections = vec![groups];
    for (kind_index, (kind, singular)) in MEMBER_KINDS.into_iter().enumerate() {
        let list_direct_members = move |call: Call| async move {
            let members = call.parent[kind][singular].elements();
            match kind {
                "hosts" => call.items_where(kind, |host| members.iter().any(|it| it.id() == host.id())).await,
                _ => Ok(members.to_vec()),
            }
        };
        let members = Collection::new(&format!("{PATH}/*/{kind}"), singular, list_direct_members)
            .on_add(move |call: Call| async move {
                let member = call.body_as_reference(kind).await?;
                let add = |it: &mut Members| drop(it.direct.insert(member.id().to_owned(), member.key().to_owned()));
                edit_members(&call, kind_index, add).await.map(|()| member.id().to_owned())
            })
            .on_remove(move |call: Call| async move {
                edit_members(&call, kind_index, |it| drop(it.direct.remove(call.item.id()))).await
            });
        let list_labels = move |call: Call| async move {
            labels::render(&call, Members::from_group(&call.parent, kind_index).labels).await
        };
        let labels = Collection::new(&format!("{PATH}/*/{singular}labels"), "affinity_label", list_labels)
            .on_add(move |call: Call| async move {
                let label = call.body_as_reference("affinitylabels").await?;
                edit_members(&call, kind_index, |it| it.labels.extend([label.key().to_owned()]))
                    .await
                    .map(|()| label.id().to_owned())
            })
            .on_remove(move |call: Call| async move {
                edit_members(&call, kind_index, |it| it.labels.retain(|key| key != call.item.key())).await
            });
        collections.extend([members, labels]);
    }
    collections
}

fn path(group: &Value) -> String {
    format!("affinity-groups/{}", percent_encoded(group.key()))
}

fn group_id(number: impl std::fmt::Display) -> String {
    uuid_from_name(format!("affinity_group/{number}"))
}

fn render_rule(affinity: Affinity) -> Value {
    let (positive, enforcing) = RULES.iter().find(|(_, it)| *it == affinity).map_or((true, false), |(flags, _)| *flags);
    json!({"enabled": affinity != Affinity::None, "positive": positive, "enforcing": enforcing})
}

/// oVirt's priority is any number.
fn native_priority(priority: f64) -> u8 {
    priority.round().clamp(1.0, 100.0) as u8
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let (views, hosts) =
        (call.read_list::<AffinityGroupView>("affinity-groups").await?, call.items_by_id("hosts").await?);
    let (annotations, mut groups) = (call.site_annotations().await?, Vec::new());
    // A VM's `placement_policy` shows its own group.
    for it in views.iter().filter(|it| it.cluster_name == call.parent.key() && !it.name.starts_with(GROUP_PREFIX)) {
        let (id, vms_rule) = (group_id(it.id), render_rule(it.among_vms));
        let exact_priority = annotations.get(&annotation_key(&id, "exact_priority")).and_then(|text| text.parse().ok());
        let exact_priority =
            exact_priority.filter(|exact_priority: &f64| native_priority(*exact_priority) == it.priority);
        let mut group = json!({
            "id": id, "name": it.name, "_key": it.name, "broken": !it.broken.is_empty(),
            "priority": exact_priority.map_or(json!(it.priority), Value::from),
            "positive": (it.among_vms != Affinity::None).then_some(&vms_rule["positive"]),
            "enforcing": vms_rule["enforcing"], "vms_rule": vms_rule, "hosts_rule": render_rule(it.with_hosts),
            // Ansible reads the inline hosts, which a link replaces in some versions of the Python SDK.
            "_without_link": "hosts", "cluster": reference("clusters", call.parent.id()),
        });
        let mut vms = Vec::new();
        for name in &it.vms {
            let vm: Value = call.read_item(&format!("vms/{}", percent_encoded(name))).await?;
            vms.push(reference("vms", vm.id()).merged(json!({"name": name})));
        }
        let hosts = hosts.values().filter(|host| it.hosts.iter().any(|name| name == host.key()));
        let hosts: Vec<_> = hosts.map(|it| reference("hosts", it.id()).merged(json!({"_key": it.key()}))).collect();
        let indirect = MEMBERS_VIA_LABELS.members_of(&annotations, &id);
        for (((kind, singular), set), members) in MEMBER_KINDS.into_iter().zip(LABEL_MEMBERSHIPS).zip([vms, hosts]) {
            // Go's client reads only the inline lists.
            let direct: Vec<_> = members.iter().filter(|it| !indirect.contains(it.id())).cloned().collect();
            group[kind] = json!({singular: direct});
            group[set.0] = json!({"affinity_label": labels::render(&call, set.members_of(&annotations, &id)).await?});
            group["_members"][kind] = members.into();
        }
        groups.push(group);
    }
    Ok(groups)
}

/// The VMs or the hosts of a group, as oVirt has them.
struct Members {
    /// What `/v1` calls each, by id.
    direct: BTreeMap<String, String>,
    labels: BTreeSet<String>,
}

fn keys_by_id(items: &[Value]) -> BTreeMap<String, String> {
    items.iter().map(|it| (it.id().to_owned(), it.key().to_owned())).collect()
}

impl Members {
    fn from_group(group: &Value, kind_index: usize) -> Members {
        let ((kind, singular), labels) =
            (MEMBER_KINDS[kind_index], group[LABEL_MEMBERSHIPS[kind_index].0]["affinity_label"].elements());
        Members {
            direct: keys_by_id(group[kind][singular].elements()),
            labels: keys_by_id(labels).into_values().collect(),
        }
    }

    fn vms_and_hosts(group: &Value) -> [Members; 2] {
        [0, 1].map(|kind_index| Members::from_group(group, kind_index))
    }

    /// Those of `call.item`, with the lists that the request replaces.
    async fn read(call: &Call) -> Result<[Members; 2]> {
        let mut members_by_kind = Members::vms_and_hosts(&call.item);
        for (kind_index, (kind, singular)) in MEMBER_KINDS.into_iter().enumerate() {
            if let Some(items) = memberships::read_list(call, kind, singular, kind).await? {
                members_by_kind[kind_index].direct = keys_by_id(&items);
            }
            if let Some(items) =
                memberships::read_list(call, LABEL_MEMBERSHIPS[kind_index].0, "affinity_label", "affinitylabels")
                    .await?
            {
                members_by_kind[kind_index].labels = keys_by_id(&items).into_values().collect();
            }
        }
        Ok(members_by_kind)
    }
}

/// Sends the members with `change` in one request, because Quorate rejects a rule that its members cannot satisfy.
async fn apply(call: &Call, group: &Value, desired: [Members; 2], mut change: Value) -> Result {
    let (annotations, mut indirect) = (call.site_annotations().await?, BTreeSet::new());
    let mut sets = Vec::new();
    for (((kind, _), set), Members { direct, labels }) in MEMBER_KINDS.into_iter().zip(LABEL_MEMBERSHIPS).zip(desired) {
        let mut desired_members = direct.clone();
        for key in &labels {
            let mut members = labels::members(call, kind, key).await?;
            members.retain(|it| it["cluster"].id() == group["cluster"].id() && !direct.contains_key(it.id()));
            indirect.extend(members.iter().map(|it| it.id().to_owned()));
            desired_members.extend(keys_by_id(&members));
        }
        let current = keys_by_id(group["_members"][kind].elements());
        for (verb, source, excluded) in [("add", &desired_members, &current), ("remove", &current, &desired_members)] {
            let keys: Vec<_> =
                source.iter().filter(|(id, _)| !excluded.contains_key(*id)).map(|(_, key)| key).collect();
            change[format!("{verb}_{kind}")] = json!((!keys.is_empty()).then_some(keys));
        }
        sets.push((set, labels));
    }
    sets.push((MEMBERS_VIA_LABELS, indirect));
    let mut annotation_changes = json!({});
    for (set, desired) in sets {
        for member in desired.symmetric_difference(&set.members_of(&annotations, group.id())) {
            annotation_changes =
                annotation_changes.merged(set.annotation_patch(group.id(), member, desired.contains(member)));
        }
    }
    call.patch(&path(group), change).await?;
    call.annotate_site(annotation_changes).await
}

async fn edit_members(call: &Call, kind_index: usize, change: impl FnOnce(&mut Members)) -> Result {
    let mut members_by_kind = Members::vms_and_hosts(&call.parent);
    change(&mut members_by_kind[kind_index]);
    // The unchanged priority makes a request that changes nothing need the same role.
    apply(
        call,
        &call.parent,
        members_by_kind,
        json!({"priority": call.parent["priority"].as_f64().map(native_priority)}),
    )
    .await
}

/// Updates the groups that refer to a label, after its members have changed.
pub(super) async fn reapply_groups_with_label(call: &Call, key: &str) -> Result {
    let annotations = call.site_annotations().await?;
    let ids: BTreeSet<_> =
        LABEL_MEMBERSHIPS.iter().flat_map(|set| set.objects_with_member(&annotations, key)).collect();
    if ids.is_empty() {
        return Ok(());
    }
    for cluster in call.items_by_id("clusters").await?.values() {
        for group in Call::new(call, PATH, Arc::new(cluster.clone()))?.items().await? {
            if ids.contains(group.id()) {
                apply(call, &group, Members::vms_and_hosts(&group), json!({})).await?;
            }
        }
    }
    Ok(())
}

fn read_rule(call: &Call, name: &str) -> Result<Option<Affinity>> {
    let (rule_input, current) = (call.input.part(name), &call.item[name]);
    let (enabled, mut positive, mut enforcing) =
        (rule_input.flag("enabled")?, rule_input.flag("positive")?, rule_input.flag("enforcing")?);
    // The older form has these in the group itself.
    if name == "vms_rule" {
        (positive, enforcing) =
            (positive.or(call.input.flag("positive")?), enforcing.or(call.input.flag("enforcing")?));
    }
    let flags = (positive.unwrap_or(current["positive"] != false), enforcing.unwrap_or(current["enforcing"] == true));
    let matching_rule = RULES.iter().find(|(rule_flags, _)| *rule_flags == flags && enabled != Some(false));
    // As in oVirt, `enforcing` alone enables no rule.
    Ok(enabled
        .or(positive)
        .or(enforcing.filter(|_| current["enabled"] == true))
        .map(|_| matching_rule.map_or(Affinity::None, |(_, affinity)| *affinity)))
}

fn read_priority(input: &Input) -> Result<Option<f64>> {
    match input.number::<f64>("priority")? {
        Some(priority) if !priority.is_finite() => Err(input.invalid("priority", "must be a finite number")),
        priority => Ok(priority),
    }
}

struct Settings {
    rules: [Option<Affinity>; 2],
    priority: Option<f64>,
    members: [Members; 2],
}

impl Settings {
    async fn read(call: &Call) -> Result<Settings> {
        if call.optional_reference("cluster", "clusters").await?.is_some_and(|it| it.id() != call.parent.id()) {
            return Err(call.input.invalid("cluster", "must be the cluster in the request's path"));
        }
        let name = call.input.peek("name");
        if !name.is_null() && call.items().await?.iter().any(|it| it["name"] == name && it.id() != call.item.id()) {
            return Err(Fault::conflict("an affinity group with that name exists; choose another name"));
        }
        let rules = [read_rule(call, "vms_rule")?, read_rule(call, "hosts_rule")?];
        Ok(Settings { rules, priority: read_priority(&call.input)?, members: Members::read(call).await? })
    }

    async fn apply(self, call: &Call, group: &Value) -> Result {
        let Settings { rules: [vms, hosts], priority, members } = self;
        let change = json!({"among_vms": vms, "with_hosts": hosts, "priority": priority.map(native_priority)});
        apply(call, group, members, change).await?;
        let exact_priority =
            priority.map(|it| if it == f64::from(native_priority(it)) { String::new() } else { it.to_string() });
        call.annotate_site(json!({annotation_key(group.id(), "exact_priority"): exact_priority})).await
    }
}

async fn add(call: Call) -> Result<String> {
    let mut settings = Settings::read(&call).await?;
    let (name, existing_groups) =
        (call.input.required("name")?, call.read_list::<AffinityGroupView>("affinity-groups").await?);
    let key = memberships::unique_dns_label(&name.to_lowercase().replace(GROUP_PREFIX, "hosts-"), |key| {
        existing_groups.iter().any(|it| it.name == key)
    });
    // Quorate creates no group without a rule. This one has no effect while the group is empty.
    let body = json!({"name": key, "cluster": call.parent.key(), "among_vms": Affinity::PreferTogether});
    let id = group_id(call.write("POST", "affinity-groups", body).await?.seq);
    settings.rules[0].get_or_insert(Affinity::None);
    let group = json!({"id": id, "_key": key, "cluster": {"id": call.parent.id()}});
    match settings.apply(&call, &group).await {
        Ok(()) => Ok(id),
        Err(fault) => Err(call.undo_creation(&path(&group), fault).await),
    }
}

async fn update(call: Call) -> Result {
    Settings::read(&call).await?.apply(&call, &call.item).await
}

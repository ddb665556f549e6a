//! Users, groups, roles and permissions. No user gets access to an object that they lack on the source, unless the
//! operator overrides a warning.

use std::collections::{BTreeMap, BTreeSet};

use hostd_api::site_import::PlanResult;
use ovirt::Tree;
use ovirt::plan::{EVERYONE_GROUP_ID, Support};
use serde_json::{Value, json};

use super::draft::{Action, Draft, Request};
use super::infrastructure::data_center_of;
use super::planner::{Planner, RuleResult, TargetCollection, kind_label};
use super::site::name_of;
use crate::inventory::{Inventory, put};

const OPERATOR_RANK: u8 = 2;

const VM_PERMIT_IDS: [std::ops::RangeInclusive<u16>; 2] = [2..=15, 17..=23];

/// The engine lists an inherited permission as if it were on the object itself. So each kind precedes those that inherit
/// from it, and a permission belongs to the first object that lists it.
const PERMISSION_OBJECT_KINDS: [(&str, &str); 11] = [
    ("data_center", "datacenters"),
    ("cluster", "clusters"),
    ("storage_domain", "storagedomains"),
    ("network", "networks"),
    ("vnic_profile", "vnicprofiles"),
    ("host", "hosts"),
    ("quota", "quotas"),
    ("template", "templates"),
    ("vm_pool", "vmpools"),
    ("vm", "vms"),
    ("disk", "disks"),
];

pub(super) fn plan_principals(planner: &mut Planner<'_>) {
    for (kind, collection) in [("user", "users"), ("group", "groups")] {
        planner.plan_each(kind, collection, |planner, draft, object| {
            plan_principal(planner, draft, kind, collection, object)
        });
    }
    let source = planner.source;
    for object in source.list("roles").iter().filter(|it| it["mutable"] == "true") {
        planner.plan_object(Draft::from_object("role", object), |planner, draft| {
            let role = with_permits(source, object);
            let mut body = draft.writable_body("role", "", &role);
            for permit in source.subcollection("roles", object.id(), "permits").iter().filter(|it| !is_known_permit(it))
            {
                draft.note_dropped("permits", permit.text("name"), "this release does not know the permit");
            }
            record_support(draft, "permits", ovirt::plan::role_support(&role))?;
            let permits = role.at("permits/permit").elements().iter().map(|it| json!({"id": it.id()}));
            put(&mut body, "permits", json!({"permit": permits.collect::<Vec<_>>()}));
            // A role of this site with the same name could permit more.
            planner.create_or_merge(draft, TargetCollection::top_level("role", "roles", false), body).map(drop)
        });
    }
}

fn record_support(draft: &mut Draft, element: &str, support: Support) -> RuleResult {
    match support {
        Support::Kept => {}
        Support::Changed(why) => draft.note_changed(element, "", &why),
        Support::Dropped(why) => return Err(why),
    }
    Ok(())
}

fn is_known_permit(permit: &Value) -> bool {
    !matches!(ovirt::plan::role_support(&json!({"name": "any", "permits": {"permit": permit}})), Support::Dropped(_))
}

fn with_permits(source: &Inventory, role: &Value) -> Value {
    let mut role = role.clone();
    let permits: Vec<_> =
        source.subcollection("roles", role.id(), "permits").iter().filter(|it| is_known_permit(it)).collect();
    put(&mut role, "permits", json!({"permit": permits}));
    role
}

fn plan_principal(
    planner: &mut Planner<'_>,
    draft: &mut Draft,
    kind: &'static str,
    collection: &'static str,
    object: &Value,
) -> RuleResult {
    if object.id() == EVERYONE_GROUP_ID {
        return Err("this site has no group of all users".to_owned());
    }
    let name = name_of(kind, object);
    let directory = name.rsplit('@').next().unwrap_or_default();
    let is_local = directory == statemachine::state::Account::LOCAL;
    let has_directory_name = |it: &Value| it.text("name").trim_end_matches("-authz").eq_ignore_ascii_case(directory);
    if !is_local && !planner.site.objects_of_kind("domain").iter().any(has_directory_name) {
        planner.add_manual_step(format!("Run `quorate directory set-ldap {directory}`, and run plan again."));
        return Err(format!("this site lacks the directory {directory}"));
    }
    let mut body = draft.writable_body(kind, "", object);
    put(&mut body, "domain", json!({"name": object.at("domain/name")}));
    if !object.text("domain/id").is_empty() {
        draft.note_changed("domain/id", "", "the directory has another id here");
    }
    if planner.create_or_merge(draft, TargetCollection::top_level(kind, collection, true), body)? && kind == "user" {
        let keys = planner.source.subcollection("users", object.id(), "sshpublickeys").iter();
        let keys = keys.map(|it| json!({"content": it["content"]})).collect();
        draft.add_items(format!("users/{}/sshpublickeys", draft.placeholder()), &["content"], keys);
        if is_local {
            draft.note_dropped("password", "", "the source does not return passwords");
            planner.add_manual_step(format!("Run `quorate user set {name} --password`."));
        }
    }
    for group in planner
        .source
        .subcollection("users", object.id(), "groups")
        .iter()
        .filter(|it| is_local && it.id() != EVERYONE_GROUP_ID)
    {
        draft.note_dropped(
            "groups",
            group.text("name"),
            "set the members of a local group with `quorate user set --group`",
        );
        planner.add_manual_step(format!(
            "Add user {name} to group {} with `quorate user set --group`.",
            group.text("name")
        ));
    }
    super::groups::assign_tags(planner, draft, collection);
    Ok(())
}

struct Grant<'a> {
    permission: &'a Value,
    /// `system`, or one of [`PERMISSION_OBJECT_KINDS`].
    kind: &'static str,
    collection: &'static str,
    object: &'a Value,
}

fn source_grants(source: &Inventory) -> Vec<Grant<'_>> {
    let system_grant = |permission| Grant { permission, kind: "system", collection: "", object: &Value::Null };
    let mut all_grants: Vec<_> = source.list("permissions").iter().map(system_grant).collect();
    for (kind, collection) in PERMISSION_OBJECT_KINDS {
        let paths = match kind {
            "quota" => source.list("datacenters").iter().map(|it| format!("datacenters/{}/quotas", it.id())).collect(),
            _ => vec![collection.to_owned()],
        };
        for (path, object) in paths.iter().flat_map(|path| source.list(path).iter().map(move |it| (path, it))) {
            let permissions = source.subcollection(path, object.id(), "permissions").iter();
            all_grants.extend(permissions.map(|permission| Grant { permission, kind, collection, object }));
        }
    }
    let mut seen = BTreeSet::new();
    all_grants.retain(|it| seen.insert(it.permission.id()));
    all_grants
}

/// The ids of the VMs that have permissions of their own.
pub(super) fn assigned_vms(source: &Inventory) -> BTreeSet<&str> {
    source_grants(source).into_iter().filter(|it| it.kind == "vm").map(|it| it.object.id()).collect()
}

pub(super) fn plan_permissions(planner: &mut Planner<'_>) {
    let source = planner.source;
    let role_of = |grant: &Grant<'_>| with_permits(source, source.find("roles", grant.permission.text("role/id")));
    let mut role_grants: Vec<_> = source_grants(source).into_iter().map(|grant| (role_of(&grant), grant)).collect();
    role_grants.sort_by_cached_key(|(role, it)| {
        (std::cmp::Reverse(ovirt::plan::native_role_rank(role, it.kind)), it.permission.id())
    });
    let staging_vm_ids: BTreeSet<_> =
        source.list("templates").iter().map(|it| super::templates::staging_id(it.id())).collect();
    let is_imported = |id: &str| planner.site.imports.get(id).is_some_and(|it| it.source == planner.plan.source);
    let has_other_vms =
        planner.site.objects_of_kind("vm").iter().any(|it| !is_imported(it.id()) && !staging_vm_ids.contains(it.id()));
    let mut highest_roles = BTreeMap::new();
    for (role, grant) in role_grants {
        let (holder_kind, holder_collection) =
            if grant.permission["user"].is_null() { ("group", "groups") } else { ("user", "users") };
        let holder_id = grant.permission[holder_kind].id();
        let holder_name = if holder_id == EVERYONE_GROUP_ID {
            "Everyone".into()
        } else {
            name_of(holder_kind, source.find(holder_collection, holder_id))
        };
        let object_label = format!("{} {}", kind_label(grant.kind), grant.object.text("name"));
        let name = format!("{} for {holder_name} on {}", role.text("name"), object_label.trim_end());
        let key = (holder_kind, holder_id, grant.kind, grant.object.id());
        planner.plan_object(Draft::new("permission", grant.permission.id(), &name), |planner, draft| {
            let holder_id = planner.require_imported(draft, holder_kind, holder_id)?;
            let body = json!({holder_kind: {"id": holder_id}});
            plan_permission(planner, draft, &grant, &role, body)?;
            if let Some(higher_role) =
                highest_roles.get(&key).filter(|_| ovirt::plan::native_role_rank(&role, grant.kind).is_some())
            {
                return Err(format!("the role {higher_role} on the same object covers it"));
            }
            if has_other_vms && !planner.is_created(grant.kind, grant.object.id()) {
                draft.warn(PlanResult::Changed, "object", "it also covers what this site had before the import");
            }
            Ok(())
        });
        let is_granted =
            planner.drafts.last().is_some_and(|it| !it.object.skip && it.object.result != PlanResult::Dropped);
        if is_granted && ovirt::plan::native_role_rank(&role, grant.kind).is_some() {
            highest_roles.insert(key, role.text("name").to_owned());
        }
    }
}

/// The engine shows the holder of a user role only some objects, whereas every role here includes `viewer`.
fn note_wider_access(draft: &mut Draft, role: &Value, kind: &str) {
    if role["administrative"] != "false" {
        return;
    }
    let rank = ovirt::plan::native_role_rank(role, kind);
    // The permits for existing VMs. Those that only create objects show no VM.
    let is_for_vms =
        |permit: &Value| permit.id().parse::<u16>().is_ok_and(|id| VM_PERMIT_IDS.iter().any(|ids| ids.contains(&id)));
    let shows_vms = match role["mutable"] == "true" {
        true => role.at("permits/permit").elements().iter().any(is_for_vms),
        false => !["PowerUserRole", "VmCreator"].contains(&role.text("name")),
    };
    let warning = match kind {
        "system" => Some("here it also shows all hosts, users, events and VMs"),
        "data_center" | "cluster" if !shows_vms => Some("here it also shows the VMs of others"),
        "template" if rank >= Some(OPERATOR_RANK) => Some("here it also permits creating VMs in the cluster Default"),
        _ => None,
    };
    if let Some(warning) = warning {
        draft.warn(PlanResult::Changed, "role", warning);
    }
    if rank >= Some(OPERATOR_RANK) && ["system", "data_center", "cluster", "vm_pool", "vm"].contains(&kind) {
        draft.note_changed("role", "", "here it also permits migration, the serial console and `quorate vm ssh`");
    }
}

fn plan_permission(
    planner: &Planner<'_>,
    draft: &mut Draft,
    grant: &Grant<'_>,
    role: &Value,
    mut body: Value,
) -> RuleResult {
    let (kind, id) = (grant.kind, grant.object.id());
    if role.id().is_empty() {
        return Err("the source does not list its role".to_owned());
    }
    record_support(draft, "role", ovirt::plan::permission_support(role, kind))?;
    note_wider_access(draft, role, kind);
    let role = if role["mutable"] == "true" {
        planner.require_imported(draft, "role", role.id())?
    } else {
        role.id().to_owned()
    };
    put(&mut body, "role/id", role);
    let mut path = "permissions?partial=true".to_owned();
    if kind != "system" {
        path = format!("{}/{}/{path}", grant.collection, planner.require_imported(draft, kind, id)?);
        // A role on a profile is one on its network.
        let (kind, id) = if kind == "vnic_profile" { ("network", grant.object.text("network/id")) } else { (kind, id) };
        let target_id = planner.target_object(kind, id).id();
        let is_foreign = |it: &Value| {
            it.text("data_center/id") != id
                && planner.reference("cluster", it.id()).is_some()
                && data_center_of(planner, it.id()) == target_id
        };
        let is_wider = kind == "data_center" && planner.source.list("clusters").iter().any(is_foreign);
        if is_wider || kind != "vm" && planner.binding_count(kind, target_id) > 1 {
            return Err(format!("the mappings merge its {} with others, which it does not cover", kind_label(kind)));
        }
    }
    draft.note_changed("id", "", "permissions get new ids");
    // What was revoked here since the cutover must stay revoked.
    match planner.site.imports.get(id).is_some_and(|it| kind == "vm" && !it.is_before_cutover()) {
        true => draft.action = Action::LeaveUnchanged,
        false => {
            draft.requests.push(Request::Add { path, key: &["role/id", "user/id", "group/id"], items: vec![body] })
        }
    }
    Ok(())
}

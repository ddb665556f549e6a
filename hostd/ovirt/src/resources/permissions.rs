//! Roles and permissions.

use std::sync::Arc;

use hostd_api::role::ScopeKind::{self, Cluster, DataCenter, Network, Pool, Site, Storage, Template, Vm};
use hostd_api::role::{CustomRoleView, RoleAssignment};
use serde_json::{Value, json};

use super::catalogs::named;
use super::users;
use crate::call::{Call, annotation_key};
use crate::collection::Collection;
use crate::site::id_of;
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

const EVERYWHERE: &[ScopeKind] = &[Site, DataCenter, Cluster, Vm, Pool, Storage, Template, Network];
/// oVirt's name and id, Quorate's role, and the objects on which the two correspond. On a wider object the role would
/// grant much more than its name says. A binding shows as the first entry that fits.
const ROLES: &[(&str, &str, &str, &[ScopeKind])] = &[
    ("DataCenterAdmin", "def00002-0000-0000-0000-def000000002", "admin", &[DataCenter]),
    ("ClusterAdmin", "def00001-0000-0000-0000-def000000001", "admin", &[Cluster]),
    ("UserVmManager", "def00006-0000-0000-0000-def000000006", "admin", &[Vm]),
    ("StorageAdmin", "def00003-0000-0000-0000-def000000003", "admin", &[Storage]),
    ("TemplateAdmin", "def00008-0000-0000-0000-def000000008", "admin", &[Template]),
    ("SuperUser", "00000000-0000-0000-0000-000000000001", "admin", EVERYWHERE),
    ("UserRole", "00000000-0000-0000-0001-000000000001", "operator", &[Site, DataCenter, Cluster, Vm, Pool]),
    ("UserTemplateBasedVm", "def00009-0000-0000-0000-def000000009", "operator", &[Template]),
    ("DiskCreator", "def0000a-0000-0000-0000-def00000000c", "operator", &[Storage]),
    ("VnicProfileUser", "def0000a-0000-0000-0000-def000000010", "operator", &[Network]),
    ("ReadOnlyAdmin", "def0000c-0000-0000-0000-def00000000c", "viewer", EVERYWHERE),
];
/// The collection and the element of each kind of object.
const OBJECTS: [(ScopeKind, &str, &str); 7] = [
    (DataCenter, "datacenters", "data_center"),
    (Cluster, "clusters", "cluster"),
    (Vm, "vms", "vm"),
    (Pool, "vmpools", "vm_pool"),
    (Storage, "storagedomains", "storage_domain"),
    (Template, "templates", "template"),
    (Network, "networks", "network"),
];

pub(super) fn collections() -> Vec<Collection> {
    let permissions = |path: &str, scope| {
        Collection::new(path, "permission", move |call| list(call, scope))
            .on_add(move |call| add(call, scope))
            .on_remove(remove)
    };
    let mut all = vec![Collection::new("roles", "role", roles), permissions("permissions", Site)];
    all.extend(OBJECTS.map(|(scope, collection, _)| permissions(&format!("{collection}/*/permissions"), scope)));
    all
}

pub(super) async fn assignments(call: &Call) -> Result<Arc<Vec<RoleAssignment>>> {
    call.read_list("role-assignments").await
}

async fn roles(call: Call) -> Result<Vec<Value>> {
    let custom = call.read_list::<CustomRoleView>("custom-roles").await?;
    let custom = custom.iter().map(|it| {
        let role = json!({"name": it.name, "description": it.description, "_role": it.name, "mutable": true});
        named("roles", &it.name).merged(role)
    });
    let built_in = ROLES.iter().map(|(name, id, role, _)| {
        json!({
            "id": id, "name": name, "description": format!("Quorate's role {role}"), "_role": role, "mutable": false,
            "administrative": name.ends_with("Admin") || *name == "SuperUser",
        })
    });
    Ok(built_in.chain(custom).collect())
}

fn object_name(call: &Call) -> Option<&str> {
    call.parent["_key"].as_str().or(call.parent["name"].as_str())
}

fn permission_id(call: &Call, it: &RoleAssignment) -> String {
    id_of(json!(["permission", call.parent.id(), it.user, it.group, it.role]).to_string())
}

async fn list(call: Call, scope: ScopeKind) -> Result<Vec<Value>> {
    let (all, annotations) = (assignments(&call).await?, call.site_annotations().await?);
    let own = all.iter().filter(|it| it.scope == scope && it.object.as_deref() == object_name(&call)).map(|it| {
        let (id, role) = (permission_id(&call, it), it.role.as_deref().unwrap_or_default());
        let mut fitting = ROLES.iter().filter(|(_, _, known, scopes)| *known == role && scopes.contains(&scope));
        let chosen = annotations.get(&annotation_key(&id, "role"));
        let shown = fitting.clone().find(|(name, ..)| chosen.is_some_and(|it| it == name)).or(fitting.next());
        let mut permission = json!({
            "id": id, "role": shown.map_or(named("roles", role), |(_, id, ..)| reference("roles", id)),
            "_assignment": it,
            "user": it.user.as_ref().map(|name| reference("users", users::user_id(name))),
            "group": it.group.as_ref().map(|name| reference("groups", users::group_id(name))),
        });
        if let Some((_, collection, element)) = OBJECTS.iter().find(|(kind, ..)| *kind == scope) {
            permission[element] = reference(collection, call.parent.id());
        }
        permission
    });
    Ok(own.collect())
}

async fn add(call: Call, scope: ScopeKind) -> Result<String> {
    let role = call.required_reference("role", "roles").await?;
    let built_in = ROLES.iter().find(|(_, id, ..)| *id == role.id());
    if built_in.is_some_and(|(.., scopes)| !scopes.contains(&scope)) {
        let names: Vec<_> =
            ROLES.iter().filter(|(.., scopes)| scopes.contains(&scope)).map(|(name, ..)| *name).collect();
        return Err(call
            .input
            .invalid("role", &format!("must be a custom role here, or one of: {}", names.join(", "))));
    }
    let (user, group) = (call.referenced("user", "users").await?, call.referenced("group", "groups").await?);
    let [user, group] = [user, group].map(|principal| principal.map(|it| it.key().to_owned()));
    let wanted =
        RoleAssignment { role: role["_role"].scalar(), user, group, scope, object: object_name(&call).map(Into::into) };
    // A second built-in role would replace the first.
    let held = assignments(&call).await?;
    let has = |role: &&str| {
        role != &wanted.role.as_deref().unwrap_or_default()
            && held.contains(&RoleAssignment { role: Some((*role).to_owned()), ..wanted.clone() })
    };
    if let Some(other) = ["admin", "operator", "viewer"].into_iter().find(has).filter(|_| built_in.is_some()) {
        let why =
            format!("the user or group is {other} on this object, and can have one built-in role; remove it first");
        return Err(Fault::conflict(why));
    }
    call.post("role-assignments", json!(wanted)).await?;
    let id = permission_id(&call, &wanted);
    // Only this name is not implied by the object.
    let chosen = if role["name"] == "SuperUser" && scope != Site { "SuperUser" } else { "" };
    call.annotate_site(json!({annotation_key(&id, "role"): chosen})).await.map(|()| id)
}

async fn remove(call: Call) -> Result {
    call.post("role-assignments/revoke", call.item["_assignment"].clone()).await?;
    // The caller may have revoked their own role.
    crate::site::if_visible(call.annotate_site(json!({annotation_key(call.item.id(), "role"): ""})).await).map(drop)
}

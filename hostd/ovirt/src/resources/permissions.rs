//! Permissions: the roles of users and groups on objects.

use std::sync::Arc;

use hostd_api::role::RoleAssignment;
use hostd_api::role::ScopeKind::{self, Cluster, DataCenter, Network, Pool, Site, Storage, Template, Vm};
use serde_json::{Value, json};

use super::built_in_roles::{BuiltInRole, rank};
use super::catalogs::reference_by_name;
use super::{external_events, permits, roles, users};
use crate::call::{Call, annotation_key};
use crate::collection::Collection;
use crate::site::{if_visible, percent_encoded, uuid_from_name};
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

/// The collection and the element of each kind of object.
pub(super) const SCOPED_OBJECTS: [(ScopeKind, &str, &str); 7] = [
    (DataCenter, "datacenters", "data_center"),
    (Cluster, "clusters", "cluster"),
    (Vm, "vms", "vm"),
    (Pool, "vmpools", "vm_pool"),
    (Storage, "storagedomains", "storage_domain"),
    (Template, "templates", "template"),
    (Network, "networks", "network"),
];
/// The objects on which Quorate has no roles: their collection, their element, and the next step.
pub(super) const OBJECTS_WITHOUT_ROLES: [(&str, &str, &str); 3] = [
    ("hosts", "host", "grant HostAdmin on the system"),
    ("disks", "disk", "grant a role on its VM or its storage domain"),
    ("datacenters/*/quotas", "quota", "grant a role on its project with `quorate role grant --project`"),
];

pub(super) fn collections() -> Vec<Collection> {
    let on_object = |path: &str, scope| {
        let list = move |call: Call| async move { list_on_object(&call, scope, &call.parent).await };
        let add = move |call: Call| async move { add(&call, scope, &call.parent, None).await };
        Collection::new(path, "permission", list).on_add(add).on_remove(remove)
    };
    let mut collections = vec![on_object("permissions", Site)];
    collections
        .extend(SCOPED_OBJECTS.map(|(scope, collection, _)| on_object(&format!("{collection}/*/permissions"), scope)));
    collections.extend(OBJECTS_WITHOUT_ROLES.map(|(collection, ..)| {
        Collection::new(&format!("{collection}/*/permissions"), "permission", |_| async { Ok(Vec::new()) })
    }));
    collections.push(
        Collection::new("vnicprofiles/*/permissions", "permission", list_on_profile)
            .on_add(add_on_profile)
            .on_remove(remove),
    );
    for kind in ["user", "group"] {
        let list_for_principal = move |call: Call| async move { list_of_principal(&call, kind).await };
        let permissions = Collection::new(&format!("{kind}s/*/permissions"), "permission", list_for_principal);
        collections.push(permissions.on_add(move |call| add_to_principal(call, kind)).on_remove(remove));
        collections.push(Collection::new(&format!("{kind}s/*/roles"), "role", move |call| system_roles(call, kind)));
    }
    collections
}

pub(super) fn no_roles_message(element: &str, hint: &str) -> String {
    format!("Quorate has no roles on a {element}; {hint}")
}

pub(super) fn accepts_custom_roles(scope: ScopeKind) -> bool {
    matches!(scope, Site | DataCenter | Cluster | Vm)
}

pub(super) async fn assignments(call: &Call) -> Result<Arc<Vec<RoleAssignment>>> {
    call.read_list("role-assignments").await
}

/// `None` for the system.
fn object_name(object: &Value) -> Option<&str> {
    object["_key"].as_str().or(object["name"].as_str())
}

fn permission_id(object: &Value, assignment: &RoleAssignment) -> String {
    uuid_from_name(json!(["permission", object.id(), assignment.user, assignment.group, assignment.role]).to_string())
}

async fn render(call: &Call, object: &Value, assignment: &RoleAssignment) -> Result<Value> {
    let (id, role) = (permission_id(object, assignment), assignment.role.as_deref().unwrap_or_default());
    let equivalent_roles = match rank(role).is_some() || roles::is_built_in(call, role).await? {
        true => Some(BuiltInRole::equivalents_of(role, assignment.scope)).filter(|assignment| !assignment.is_empty()),
        false => Some(Vec::new()),
    };
    // `quorate role grant` can use a predefined role's custom role on any object.
    let equivalent_roles = equivalent_roles.unwrap_or_else(|| BuiltInRole::named(role).into_iter().collect());
    let annotations = call.site_annotations().await?;
    let stored_role_name = annotations.get(&annotation_key(&id, "role"));
    let shown_role = equivalent_roles
        .iter()
        .find(|assignment| stored_role_name.is_some_and(|name| name == assignment.name))
        .or(equivalent_roles.first());
    let mut permission = json!({
        "id": id, "role": shown_role.map_or(reference_by_name("roles", role), |assignment| reference("roles", assignment.id)), "_assignment": assignment,
        "user": assignment.user.as_ref().map(|name| reference("users", users::user_id(name))),
        "group": assignment.group.as_ref().map(|name| reference("groups", users::group_id(name))),
    });
    if let Some((_, collection, element)) = SCOPED_OBJECTS.iter().find(|(kind, ..)| *kind == assignment.scope) {
        permission[element] = reference(collection, object.id());
    }
    Ok(permission)
}

async fn list_on_object(call: &Call, scope: ScopeKind, object: &Value) -> Result<Vec<Value>> {
    let mut permissions = Vec::new();
    for assignment in assignments(call).await?.iter() {
        if assignment.scope == scope && assignment.object.as_deref() == object_name(object) {
            permissions.push(render(call, object, assignment).await?);
        }
    }
    Ok(permissions)
}

/// `None` for a project, which is no object of oVirt.
async fn object_of(call: &Call, it: &RoleAssignment) -> Result<Option<Value>> {
    let Some(name) = &it.object else { return Ok(Some(Value::Null)) };
    match SCOPED_OBJECTS.iter().find(|(scope, ..)| *scope == it.scope) {
        Some((Vm, ..)) => if_visible(call.read_item(&format!("vms/{}", percent_encoded(name))).await),
        Some((_, collection, _)) => {
            let is_named = |it: &Value| object_name(it) == Some(name) && it["_is_later_version"] != true;
            Ok(call.items_where(collection, is_named).await?.pop())
        }
        None => Ok(None),
    }
}

async fn list_of_principal(call: &Call, kind: &str) -> Result<Vec<Value>> {
    let mut permissions = Vec::new();
    for assignment in assignments(call).await?.iter() {
        let principal = if kind == "user" { &assignment.user } else { &assignment.group };
        if principal.as_deref() == Some(call.parent.key())
            && let Some(object) = object_of(call, assignment).await?
        {
            permissions.push(render(call, &object, assignment).await?);
        }
    }
    Ok(permissions)
}

async fn system_roles(call: Call, kind: &str) -> Result<Vec<Value>> {
    let mut system_permissions = list_of_principal(&call, kind).await?;
    system_permissions.retain(|it| it["_assignment"]["object"].is_null());
    call.items_where("roles", |role| system_permissions.iter().any(|it| it["role"].id() == role.id())).await
}

/// The operator of a network may use its default profile, and no other.
async fn network_of_default_profile(call: &Call) -> Result<Option<Value>> {
    match call.parent["_profile"] == "default" {
        true => call.lookup("networks", call.parent["network"].id()).await.map(Some),
        false => Ok(None),
    }
}

async fn list_on_profile(call: Call) -> Result<Vec<Value>> {
    let Some(network) = network_of_default_profile(&call).await? else { return Ok(Vec::new()) };
    let mut permissions = list_on_object(&call, Network, &network).await?;
    permissions.retain(|it| it["_assignment"]["role"] == "operator");
    Ok(permissions)
}

async fn add_on_profile(call: Call) -> Result<String> {
    let role = call.input.peek("role");
    let role =
        BuiltInRole::with_id(role.id()).or(BuiltInRole::named(role.text("name")).filter(|_| role.id().is_empty()));
    match network_of_default_profile(&call).await?.filter(|_| role.is_some_and(|it| it.name == "VnicProfileUser")) {
        Some(network) => add(&call, Network, &network, None).await,
        None => Err(Fault::bad_request(
            "Quorate has only VnicProfileUser on a network's default profile; grant NetworkAdmin on the network",
        )),
    }
}

async fn add_to_principal(call: Call, kind: &'static str) -> Result<String> {
    if let Some((_, element, hint)) = OBJECTS_WITHOUT_ROLES.iter().find(|(_, element, _)| call.input.has(element)) {
        return Err(Fault::bad_request(no_roles_message(element, hint)));
    }
    // oVirt has no default either. A forgotten object must not become the whole system.
    let missing = || Fault::bad_request("the permission names no object; add one, or use the system's `permissions`");
    let (scope, collection, element) =
        SCOPED_OBJECTS.iter().find(|(.., element)| call.input.has(element)).ok_or_else(missing)?;
    let mut object = call.required_reference(element, collection).await?;
    if object["_is_later_version"] == true {
        object = call.lookup(collection, object.at("version/base_template").id()).await?;
    }
    add(&call, *scope, &object, Some(kind)).await
}

/// `owner` is `user` or `group` if the request's path names the principal.
async fn read_assignment(
    call: &Call,
    scope: ScopeKind,
    object: &Value,
    principal_kind: Option<&str>,
) -> Result<RoleAssignment> {
    if let Some((_, collection, element)) = SCOPED_OBJECTS.iter().find(|(kind, ..)| *kind == scope)
        && call.optional_reference(element, collection).await?.is_some_and(|it| it.id() != object.id())
    {
        return Err(call.input.invalid(element, "must be the object in the request's path"));
    }
    let mut principals = [None, None];
    for (principal_name, kind) in principals.iter_mut().zip(["user", "group"]) {
        *principal_name = call.optional_reference(kind, &format!("{kind}s")).await?.map(|it| it.key().to_owned());
        if principal_kind == Some(kind)
            && principal_name.get_or_insert(call.parent.key().to_owned()) != call.parent.key()
        {
            return Err(call.input.invalid(kind, "must be the one in the request's path"));
        }
    }
    let [user, group] = principals;
    Ok(RoleAssignment { role: None, user, group, scope, object: object_name(object).map(Into::into) })
}

async fn add(call: &Call, scope: ScopeKind, object: &Value, principal_kind: Option<&str>) -> Result<String> {
    let (role, allows_partial) = (call.required_reference("role", "roles").await?, call.input.is_set("?partial")?);
    let built_in = BuiltInRole::with_id(role.id());
    let native_role = match built_in {
        Some(built_in) => built_in.native_role(scope),
        None => accepts_custom_roles(scope).then(|| role.key().to_owned()),
    };
    let Some(native_role) = native_role else {
        let names: Vec<_> = BuiltInRole::all().filter(|it| it.native_role(scope).is_some()).map(|it| it.name).collect();
        let custom = if accepts_custom_roles(scope) { "a custom role here, or " } else { "" };
        return Err(call.input.invalid("role", &format!("must be {custom}one of: {}", names.join(", "))));
    };
    let ineffective_permits =
        permits::describe_ineffective(&roles::permits_of(&role), scope).filter(|_| rank(&native_role).is_none());
    if let Some(ineffective_permits) = ineffective_permits.as_ref().filter(|_| built_in.is_none() && !allows_partial) {
        let reason = format!(
            "has permits without an effect here: {ineffective_permits}; change the role, or add the parameter partial=true"
        );
        return Err(call.input.invalid("role", &reason));
    }
    let assignment = RoleAssignment {
        role: Some(native_role.clone()),
        ..read_assignment(call, scope, object, principal_kind).await?
    };
    let existing_assignments = assignments(call).await?;
    // A second built-in role would replace the first.
    let has_other_role = |role: &&str| {
        *role != native_role
            && existing_assignments.contains(&RoleAssignment { role: Some((*role).to_owned()), ..assignment.clone() })
    };
    if let Some(other_role) =
        ["admin", "operator", "viewer"].into_iter().find(has_other_role).filter(|_| rank(&native_role).is_some())
    {
        let reason = format!(
            "the user or group is {other_role} on this object, and can have one built-in role; remove it first"
        );
        return Err(Fault::conflict(reason));
    }
    if let Some(built_in) = built_in.filter(|_| rank(&native_role).is_none()) {
        roles::define_built_in(call, built_in).await?;
    }
    call.post("role-assignments", json!(assignment)).await?;
    if let Some(ineffective_permits) = ineffective_permits.filter(|_| !existing_assignments.contains(&assignment)) {
        let principal = assignment.user.as_ref().or(assignment.group.as_ref()).map_or("", String::as_str);
        external_events::record_warning(
            call,
            format!("{principal} got role {} without these permits: {ineffective_permits}", role.text("name")),
        )
        .await?;
    }
    let id = permission_id(object, &assignment);
    let is_implied = BuiltInRole::equivalents_of(&native_role, scope).first().is_none_or(|first| first.id == role.id());
    let role_name_to_store = built_in.filter(|_| !is_implied).map_or("", |it| it.name);
    call.annotate_site(json!({annotation_key(&id, "role"): role_name_to_store})).await.map(|()| id)
}

async fn remove(call: Call) -> Result {
    call.post("role-assignments/revoke", call.item["_assignment"].clone()).await?;
    // The caller may have revoked their own role.
    if_visible(call.annotate_site(json!({annotation_key(call.item.id(), "role"): ""})).await).map(drop)
}

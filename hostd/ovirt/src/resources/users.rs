//! Users, groups, and their directories, which oVirt calls domains.

use std::collections::BTreeSet;

use hostd_api::role::RoleAssignment;
use hostd_api::users::{DirectoryView, UserView};
use serde_json::{Value, json};
use statemachine::state::Account;

use crate::call::{Call, with_prefix};
use crate::collection::Collection;
use crate::search::Field::Text;
use crate::site::{percent_encoded, uuid_from_name};
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

/// Declares a group, which otherwise exists only while it has a member or a role. The value is oVirt's spelling.
const GROUP_PREFIX: &str = "ovirt/group/";

pub(super) fn collections() -> Vec<Collection> {
    let users = Collection::new("users", "user", list_users)
        .with_search_fields(&[
            ("usrname", Text("_names")),
            ("login", Text("principal")),
            ("directory", Text("domain/name")),
            ("lastname", Text("last_name")),
            ("department", Text("department")),
        ])
        .on_add(add_user)
        .on_update(|call: Call| async move {
            call.patch(&user_path(call.item.key()), json!({"full_name": call.input.text("last_name")?})).await
        })
        .on_remove(|call: Call| async move { call.delete(&user_path(call.item.key())).await });
    let groups =
        Collection::new("groups", "group", list_groups).with_search_fields(&[("directory", Text("domain/name"))]);
    let list_user_groups = |call: Call| async move {
        call.items_where("groups", |it| call.parent["_groups"].elements().contains(&it["_key"])).await
    };
    let mut collections = vec![
        users,
        groups.on_add(add_group).on_remove(remove_group),
        Collection::new("users/*/groups", "group", list_user_groups),
        Collection::new("domains", "domain", list_domains),
    ];
    collections.extend([("users", "user"), ("groups", "group")].map(|(kind, singular)| {
        let list =
            move |call: Call| async move { call.items_where(kind, |it| it["domain"].id() == call.parent.id()).await };
        Collection::new(&format!("domains/*/{kind}"), singular, list).with_search_fields(&[("usrname", Text("_names"))])
    }));
    collections
}

fn user_path(principal_name: &str) -> String {
    format!("users/{}", percent_encoded(principal_name))
}

/// The user and the directory in one of oVirt's user names, such as `admin@internal`.
pub fn split_user_name(name: &str) -> (&str, &str) {
    let (user, profile) = name.trim().rsplit_once('@').unwrap_or((name.trim(), Account::LOCAL));
    match profile.strip_suffix("-authz").unwrap_or(profile) {
        "internal" => (user, Account::LOCAL),
        "internalsso" | "internalkeycloak" => (user.strip_suffix("@ovirt").unwrap_or(user), Account::LOCAL),
        directory => (user, directory),
    }
}

pub(super) fn user_id(principal_name: &str) -> String {
    uuid_from_name(format!("user/{principal_name}"))
}

pub(super) fn group_id(principal_name: &str) -> String {
    uuid_from_name(format!("group/{principal_name}"))
}

/// The name without its directory, and oVirt's name of that directory.
fn split_principal(principal_name: &str) -> (&str, &str) {
    let (name, directory) = principal_name.rsplit_once('@').unwrap_or((principal_name, Account::LOCAL));
    (name, if directory == Account::LOCAL { "internal" } else { directory })
}

/// The names by which clients search for a user. The first is oVirt's `user_name`.
pub(super) fn user_name_variants(principal_name: &str) -> [String; 3] {
    let (name, directory) = split_principal(principal_name);
    [format!("{name}@{directory}-authz"), format!("{name}@{directory}"), principal_name.to_owned()]
}

fn render_domain(directory: &str) -> Value {
    let name = format!("{directory}-authz");
    reference("domains", uuid_from_name(&name)).merged(json!({"name": name}))
}

async fn list_domains(call: Call) -> Result<Vec<Value>> {
    let directories = call.read_list::<DirectoryView>("directories").await?;
    Ok(["internal"].into_iter().chain(directories.iter().map(|it| it.name.as_str())).map(render_domain).collect())
}

fn render_principal(principal_name: &str) -> Value {
    json!({"_key": principal_name, "namespace": "*", "domain": render_domain(split_principal(principal_name).1)})
}

/// A user of a directory can have roles before the first sign-in.
async fn list_users(call: Call) -> Result<Vec<Value>> {
    let (user_views, roles) =
        (call.read_list::<UserView>("users").await?, super::permissions::assignments(&call).await?);
    let mut principals: std::collections::BTreeMap<_, _> =
        roles.iter().filter_map(|it| Some((it.user.as_deref()?, None))).collect();
    principals.extend(user_views.iter().map(|user| (user.name.as_str(), Some(user))));
    let users = principals.into_iter().map(|(principal_name, user)| {
        let (name, names) = (split_principal(principal_name).0, user_name_variants(principal_name));
        render_principal(principal_name).merged(json!({
            "id": user_id(principal_name), "name": name, "principal": name, "user_name": names[0],
            "last_name": user.map(|it| &it.full_name), "_names": names, "_groups": user.map(|it| &it.groups),
            "_status": if user.is_some_and(|it| it.disabled) { "disabled" } else { "enabled" },
        }))
    });
    Ok(users.collect())
}

/// Consumes the name at `path` and the domain. Returns `NAME@DIRECTORY`.
async fn read_principal(call: &Call, path: &str) -> Result<String> {
    // The id of another engine's domain means nothing here, so the name wins.
    let (name, domain) = match (call.input.required(path)?, call.input.trimmed_text("domain/name")?) {
        (name, None) => (name, call.optional_reference("domain", "domains").await?.and_then(|it| it["name"].scalar())),
        named => named,
    };
    call.input.take("domain");
    let suffix = domain.map(|domain| format!("@{domain}")).filter(|suffix| !name.ends_with(suffix));
    let qualified = name + &suffix.unwrap_or_default();
    let (name, directory) = split_user_name(&qualified);
    Ok(format!("{name}@{directory}"))
}

async fn add_user(call: Call) -> Result<String> {
    let principal_name = Account::user(&read_principal(&call, "user_name").await?)
        .map_err(|reason| call.input.invalid("user_name", &reason))?;
    call.post(&user_path(principal_name.as_str()), json!({"full_name": call.input.trimmed_text("last_name")?})).await?;
    Ok(user_id(principal_name.as_str()))
}

async fn list_groups(call: Call) -> Result<Vec<Value>> {
    let (users, annotations) = (call.read_list::<UserView>("users").await?, call.site_annotations().await?);
    let roles = super::permissions::assignments(&call).await?;
    let mut principals: BTreeSet<_> = users.iter().flat_map(|user| &user.groups).map(Account::as_str).collect();
    principals.extend(roles.iter().filter_map(|it| it.group.as_deref()));
    principals.extend(with_prefix(&annotations, GROUP_PREFIX).map(|(principal_name, _)| principal_name));
    let groups = principals.into_iter().map(|principal_name| {
        let name = annotations
            .get(&format!("{GROUP_PREFIX}{principal_name}"))
            .map_or(split_principal(principal_name).0, String::as_str);
        render_principal(principal_name).merged(json!({"id": group_id(principal_name), "name": name}))
    });
    Ok(groups.collect())
}

async fn add_group(call: Call) -> Result<String> {
    let principal_text = read_principal(&call, "name").await?;
    let principal_name = Account::group(&principal_text).map_err(|reason| call.input.invalid("name", &reason))?;
    call.annotate_site(json!({format!("{GROUP_PREFIX}{principal_name}"): split_principal(&principal_text).0})).await?;
    Ok(group_id(principal_name.as_str()))
}

/// As in oVirt, the group loses its permissions.
async fn remove_group(call: Call) -> Result {
    let principal_name = call.item.key();
    if call
        .read_list::<UserView>("users")
        .await?
        .iter()
        .flat_map(|user| &user.groups)
        .any(|it| it.as_str() == principal_name)
    {
        return Err(Fault::conflict("the group has members; remove its permissions instead"));
    }
    let is_for_group = |it: &&RoleAssignment| it.group.as_deref() == Some(principal_name);
    let group_assignments: Vec<_> =
        super::permissions::assignments(&call).await?.iter().filter(is_for_group).map(|it| json!(it)).collect();
    for assignment in group_assignments {
        call.post("role-assignments/revoke", assignment).await?;
    }
    call.annotate_site(json!({format!("{GROUP_PREFIX}{principal_name}"): ""})).await
}

//! Users and groups.

use std::collections::BTreeSet;

use hostd_api::role::RoleAssignment;
use hostd_api::users::UserView;
use serde_json::{Value, json};
use statemachine::state::Account;

use crate::call::{Call, with_prefix};
use crate::collection::Collection;
use crate::search::Field::Text;
use crate::site::{encoded, id_of};
use crate::wire::Tree;
use crate::{Fault, Result};

/// Declares a group, which otherwise exists only while it has a member or a role. The value is oVirt's spelling.
const GROUP_PREFIX: &str = "ovirt/group/";

pub(super) fn collections() -> Vec<Collection> {
    let users = Collection::new("users", "user", users)
        .searched_by(&[("usrname", Text("_names")), ("directory", Text("domain/name"))])
        .on_add(add_user)
        .on_remove(|call: Call| async move { call.delete(&format!("users/{}", encoded(call.item.key()))).await });
    vec![users, Collection::new("groups", "group", groups).on_add(add_group).on_remove(remove_group)]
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

pub(super) fn user_id(account: &str) -> String {
    id_of(format!("user/{account}"))
}

pub(super) fn group_id(account: &str) -> String {
    id_of(format!("group/{account}"))
}

/// The name without its directory, and oVirt's name of that directory.
fn parts(account: &str) -> (&str, &str) {
    let (name, directory) = account.rsplit_once('@').unwrap_or((account, Account::LOCAL));
    (name, if directory == Account::LOCAL { "internal" } else { directory })
}

fn principal(account: &str) -> Value {
    let domain = format!("{}-authz", parts(account).1);
    json!({"_key": account, "namespace": "*", "domain": {"id": id_of(&domain), "name": domain}})
}

/// A user of a directory can have roles before the first sign-in.
async fn users(call: Call) -> Result<Vec<Value>> {
    let (known, roles) = (call.read_list::<UserView>("users").await?, super::permissions::assignments(&call).await?);
    let mut all: std::collections::BTreeMap<_, _> =
        roles.iter().filter_map(|it| Some((it.user.as_deref()?, None))).collect();
    all.extend(known.iter().map(|user| (user.name.as_str(), Some(user))));
    let users = all.into_iter().map(|(account, user)| {
        let (name, directory) = parts(account);
        let user_name = format!("{name}@{directory}-authz");
        principal(account).merged(json!({
            "id": user_id(account), "name": name, "principal": name, "user_name": user_name,
            "last_name": user.map(|it| &it.full_name), "_names": [user_name, format!("{name}@{directory}"), account],
            "_status": if user.is_some_and(|it| it.disabled) { "disabled" } else { "enabled" },
        }))
    });
    Ok(users.collect())
}

/// Consumes the name at `path` and the domain. Returns `NAME@DIRECTORY`.
fn read_account(call: &Call, path: &str) -> Result<String> {
    call.input.accept_hints(&["namespace", "principal", "domain_entry_id"]);
    let (name, domain) = (call.input.required(path)?, call.input.word("domain/name")?);
    let suffix = domain.map(|domain| format!("@{domain}")).filter(|suffix| !name.ends_with(suffix));
    let qualified = name + &suffix.unwrap_or_default();
    let (name, directory) = split_user_name(&qualified);
    Ok(format!("{name}@{directory}"))
}

async fn add_user(call: Call) -> Result<String> {
    let account =
        Account::user(&read_account(&call, "user_name")?).map_err(|why| call.input.invalid("user_name", &why))?;
    call.post(&format!("users/{}", encoded(account.as_str())), json!({})).await?;
    Ok(user_id(account.as_str()))
}

async fn groups(call: Call) -> Result<Vec<Value>> {
    let (users, annotations) = (call.read_list::<UserView>("users").await?, call.site_annotations().await?);
    let roles = super::permissions::assignments(&call).await?;
    let mut all: BTreeSet<_> = users.iter().flat_map(|user| &user.groups).map(Account::as_str).collect();
    all.extend(roles.iter().filter_map(|it| it.group.as_deref()));
    all.extend(with_prefix(&annotations, GROUP_PREFIX).map(|(account, _)| account));
    let groups = all.into_iter().map(|account| {
        let name = annotations.get(&format!("{GROUP_PREFIX}{account}")).map_or(parts(account).0, String::as_str);
        principal(account).merged(json!({"id": group_id(account), "name": name}))
    });
    Ok(groups.collect())
}

async fn add_group(call: Call) -> Result<String> {
    let typed = read_account(&call, "name")?;
    let account = Account::group(&typed).map_err(|why| call.input.invalid("name", &why))?;
    call.annotate_site(json!({format!("{GROUP_PREFIX}{account}"): parts(&typed).0})).await?;
    Ok(group_id(account.as_str()))
}

/// As in oVirt, the group loses its permissions.
async fn remove_group(call: Call) -> Result {
    let account = call.item.key();
    if call.read_list::<UserView>("users").await?.iter().flat_map(|user| &user.groups).any(|it| it.as_str() == account)
    {
        return Err(Fault::conflict("the group has members; remove its permissions instead"));
    }
    let is_own = |it: &&RoleAssignment| it.group.as_deref() == Some(account);
    let own: Vec<_> = super::permissions::assignments(&call).await?.iter().filter(is_own).map(|it| json!(it)).collect();
    for assignment in own {
        call.post("role-assignments/revoke", assignment).await?;
    }
    call.annotate_site(json!({format!("{GROUP_PREFIX}{account}"): ""})).await
}

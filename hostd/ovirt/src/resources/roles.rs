//! Roles and their permits. A custom role keeps all its permits, and has the permissions that they add up to.

use std::collections::BTreeSet;

use hostd_api::role::{CustomRoleView, ScopeKind};
use serde_json::{Value, json};
use statemachine::state::Permission;

use super::built_in_roles::BuiltInRole;
use super::catalogs::reference_by_name;
use super::permits::{self, Permits};
use super::{external_events, memberships};
use crate::call::Call;
use crate::collection::Collection;
use crate::site::percent_encoded;
use crate::stored::site_object_key;
use crate::wire::Tree;
use crate::{Fault, Result};

const TYPE: &str = "role";
/// The annotation with the ids of a role's permits. It starts with 0, so that it is never empty.
const PERMIT_IDS_KEY: &str = "permit_ids";

pub(super) fn collections() -> Vec<Collection> {
    let roles =
        Collection::new("roles", "role", list).on_add(add).on_update(update).on_remove(|call: Call| async move {
            require_custom(&call.item)?;
            call.delete(&path(call.item.key())).await
        });
    let list_permits = |call: Call| async move {
        let role = json!({"role": {"id": call.parent["id"], "href": call.parent["href"]}});
        Ok(permits::render(&permits_of(&call.parent)).into_iter().map(|it| it.merged(role.clone())).collect())
    };
    let permits =
        Collection::new("roles/*/permits", "permit", list_permits).on_add(add_permit).on_remove(remove_permit);
    vec![roles, permits]
}

fn path(name: &str) -> String {
    format!("custom-roles/{}", percent_encoded(name))
}

pub(super) fn permits_of(role: &Value) -> Permits {
    serde_json::from_value(role["_permits"].clone()).unwrap_or_default()
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let (custom, annotations) =
        (call.read_list::<CustomRoleView>("custom-roles").await?, call.site_annotations().await?);
    let custom = custom.iter().filter(|it| !mirrors_built_in_role(it)).map(|it| {
        let (role_reference, derived_permits) =
            (reference_by_name("roles", &it.name), permits::from_permissions(&it.permissions));
        // `quorate role custom set` may have changed the role since.
        let is_current = |stored_permits: &Permits| {
            permits::from_permissions(&permits::to_permissions(stored_permits)) == derived_permits
        };
        let stored_permits = annotations
            .get(&site_object_key(TYPE, role_reference.id(), PERMIT_IDS_KEY))
            .map(|ids| permits::parse_id_ranges(ids))
            .filter(is_current);
        role_reference.merged(json!({
            "name": it.name, "_key": it.name, "description": it.description, "mutable": true,
            "_permits": stored_permits.unwrap_or(derived_permits), "_permissions": it.permissions,
        }))
    });
    let built_in = BuiltInRole::all().map(|it| {
        json!({
            "id": it.id, "name": it.name, "description": it.description(), "mutable": false,
            "administrative": it.is_administrative, "_permits": it.permits(),
        })
    });
    Ok(built_in.chain(custom).collect())
}

fn mirrors_built_in_role(role: &CustomRoleView) -> bool {
    BuiltInRole::named(&role.name).is_some_and(|it| permits::to_permissions(&it.permits()) == role.permissions)
}

/// Whether this custom role of Quorate is what a predefined role of oVirt has become.
pub(super) async fn is_built_in(call: &Call, name: &str) -> Result<bool> {
    Ok(call
        .read_list("custom-roles")
        .await?
        .iter()
        .any(|it: &CustomRoleView| it.name == name && mirrors_built_in_role(it)))
}

/// Creates the custom role that a predefined role of oVirt becomes.
pub(super) async fn define_built_in(call: &Call, role: BuiltInRole) -> Result {
    let name = role.name.to_lowercase();
    match call.read_list::<CustomRoleView>("custom-roles").await?.iter().find(|it| it.name == name) {
        Some(existing) if mirrors_built_in_role(existing) => Ok(()),
        Some(_) => Err(Fault::conflict(format!(
            "custom role {name} differs from oVirt's {}; delete it, or grant it by id",
            role.name
        ))),
        None => {
            let description = format!("oVirt's role {}", role.name);
            call.post(
                &path(&name),
                json!({"description": description, "permissions": permits::to_permissions(&role.permits())}),
            )
            .await
        }
    }
}

fn require_custom(role: &Value) -> Result {
    match role["mutable"] == true {
        true => Ok(()),
        false => Err(Fault::conflict(format!("role {} is predefined; create a custom role", role.text("name")))),
    }
}

fn read_permit(call: &Call, path: &str, permit: &Value) -> Result<u16> {
    permits::find_id(permit)
        .ok_or_else(|| call.input.invalid(path, "is not a permit; see the permits of the role SuperUser"))
}

fn read_permits(call: &Call) -> Result<Option<Permits>> {
    if !memberships::has_list(call, "permits", "permit") {
        return Ok(None);
    }
    let listed = call.input.take("permits/permit");
    memberships::consume_list(call, "permits", "permit")?;
    listed.elements().iter().map(|it| read_permit(call, "permits/permit", it)).collect::<Result<_>>().map(Some)
}

/// Permissions that have no permit, such as `vm.agent`, stay as they are.
async fn set_permits(call: &Call, role: &Value, requested_permits: Permits) -> Result {
    require_custom(role)?;
    let (old_permits, new_permissions) = (permits_of(role), permits::to_permissions(&requested_permits));
    let native_permissions: BTreeSet<Permission> =
        serde_json::from_value(role["_permissions"].clone()).unwrap_or_default();
    let old_permissions = permits::to_permissions(&old_permits);
    let permissions =
        &(&native_permissions - &(&old_permissions - &new_permissions)) | &(&new_permissions - &old_permissions);
    call.write("PATCH", &path(role.key()), json!({"permissions": permissions})).await?;
    let ids = requested_permits.iter().fold("0".to_owned(), |text, id| format!("{text} {id}"));
    call.annotate_site(json!({site_object_key(TYPE, role.id(), PERMIT_IDS_KEY): ids})).await?;
    match permits::describe_ineffective(&requested_permits, ScopeKind::Site) {
        Some(ineffective)
            if Some(&ineffective) != permits::describe_ineffective(&old_permits, ScopeKind::Site).as_ref() =>
        {
            external_events::record_warning(
                call,
                format!("These permits of role {} have no effect: {ineffective}", role.key()),
            )
            .await
        }
        _ => Ok(()),
    }
}

async fn add(call: Call) -> Result<String> {
    let name = call.input.required("name")?.to_lowercase();
    let key = statemachine::names::normalize_vm(&name).map_err(|reason| call.input.invalid("name", &reason))?;
    if BuiltInRole::named(&key).is_some() {
        return Err(Fault::conflict(format!("role {key} is predefined; choose another name")));
    }
    let (requested_permits, description) = (read_permits(&call)?.unwrap_or_default(), call.input.text("description")?);
    // Quorate creates no role without a permission. No user has the role yet.
    let initial_permissions = BTreeSet::from([Permission::VmMigrate]);
    call.post(&path(&key), json!({"description": description, "permissions": initial_permissions})).await?;
    let role = json!({"_key": key, "mutable": true, "_permissions": initial_permissions, "_permits": permits::from_permissions(&initial_permissions)});
    let role = reference_by_name("roles", &key).merged(role);
    match set_permits(&call, &role, requested_permits).await {
        Ok(()) => Ok(role.id().to_owned()),
        Err(fault) => Err(call.undo_creation(&path(&key), fault).await),
    }
}

async fn update(call: Call) -> Result {
    require_custom(&call.item)?;
    let (requested_permits, description) = (read_permits(&call)?, call.input.text("description")?);
    call.patch(&path(call.item.key()), json!({"description": description})).await?;
    match requested_permits {
        Some(requested_permits) => set_permits(&call, &call.item, requested_permits).await,
        None => Ok(()),
    }
}

async fn add_permit(call: Call) -> Result<String> {
    let id = read_permit(
        &call,
        "id",
        &json!({"id": call.input.trimmed_text("id")?, "name": call.input.trimmed_text("name")?}),
    )?;
    set_permits(&call, &call.parent, &permits_of(&call.parent) | &[id].into()).await.map(|()| id.to_string())
}

async fn remove_permit(call: Call) -> Result {
    let mut requested_permits = permits_of(&call.parent);
    requested_permits.retain(|id| id.to_string() != call.item.id());
    set_permits(&call, &call.parent, requested_permits).await
}

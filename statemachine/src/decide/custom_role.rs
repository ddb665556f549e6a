//! Defines custom roles, and grants them to users and groups.

use std::collections::BTreeSet;

use super::context::or_not_found;
use super::{Context, Decided, metadata, users, validate};
use crate::event::{CustomRoleDefined, CustomRoleGranted, CustomRoleRemoved, CustomRoleRevoked};
use crate::names;
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{CustomRole, Permission, Principal, Scope, UserRole};

const CUSTOM_ROLES_MAX: usize = 256;

pub(super) fn set(
    context: &Context<'_>,
    name: &str,
    is_new: bool,
    description: Option<&str>,
    permissions: Option<&BTreeSet<Permission>>,
) -> Result<Decided, Rejection> {
    let (name, roles) = (normalized_name(name)?, &context.state.custom_roles);
    let before = match roles.get(&name) {
        Some(_) if is_new => return Err(Rejection::NameTaken { noun: EntityKind::CustomRole, name }),
        None if is_new && roles.len() >= CUSTOM_ROLES_MAX => {
            return Err(validate::invalid("role", reasons::too_many_custom_roles(&CUSTOM_ROLES_MAX)));
        }
        None if is_new => CustomRole::default(),
        existing => or_not_found(existing, EntityKind::CustomRole, &name)?.clone(),
    };
    let definition = CustomRole {
        description: description.unwrap_or(&before.description).to_owned(),
        permissions: permissions.unwrap_or(&before.permissions).clone(),
    };
    validate::text("description", &definition.description, metadata::DESCRIPTION_MAX)?;
    // Clients replace the permissions of a role that is in use by removing all and adding the new ones.
    if definition.permissions.is_empty() && is_new {
        return Err(validate::invalid("permissions", reasons::ROLE_WITHOUT_PERMISSIONS));
    }
    Ok(if definition == before { Decided::nothing() } else { Decided::one(CustomRoleDefined { name, definition }) })
}

pub(super) fn remove(context: &Context<'_>, name: &str) -> Result<Decided, Rejection> {
    Ok(Decided::one(CustomRoleRemoved { name: existing_role_name(context, name)? }))
}

/// Unlike built-in roles, a principal can have several custom roles on one scope.
pub(super) fn grant(
    context: &Context<'_>,
    role: &str,
    principal: &Principal,
    scope: Scope,
    is_granted: bool,
) -> Result<Decided, Rejection> {
    let role = existing_role_name(context, role)?;
    users::check_assignment(context, principal, scope)?;
    if !matches!(scope, Scope::Site | Scope::DataCenter(_) | Scope::Cluster(_) | Scope::Project(_) | Scope::Vm(_)) {
        return Err(validate::invalid("role", reasons::CUSTOM_ROLE_SCOPE));
    }
    let principal = principal.clone();
    match (context.state.custom_grants.contains(&(principal.clone(), scope, role.clone())), is_granted) {
        (true, true) => Ok(Decided::nothing()),
        (true, false) => Ok(Decided::one(CustomRoleRevoked { principal, scope, role })),
        (false, true) => {
            users::new_assignment(context, &principal.clone(), CustomRoleGranted { principal, scope, role }.into())
        }
        (false, false) => {
            let why = reasons::role_not_assigned(&principal.account(), &role, &scope.display_name());
            Err(validate::invalid("role", why))
        }
    }
}

fn existing_role_name(context: &Context<'_>, requested_name: &str) -> Result<String, Rejection> {
    let name = normalized_name(requested_name)?;
    or_not_found(context.state.custom_roles.get(&name), EntityKind::CustomRole, &name).map(|_| name)
}

fn normalized_name(requested_name: &str) -> Result<String, Rejection> {
    let name =
        names::normalize_vm(&requested_name.to_lowercase()).map_err(|why| validate::invalid("role name", why))?;
    match [UserRole::Viewer, UserRole::Operator, UserRole::Admin].iter().any(|role| role.to_string() == name) {
        true => Err(validate::invalid("role name", reasons::name_built_in(&name))),
        false => Ok(name),
    }
}

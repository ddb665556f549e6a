//! What becomes of the roles, permissions and quotas of an oVirt engine. Each function takes objects as they were read.

use hostd_api::role::ScopeKind;
use serde_json::Value;

use super::built_in_roles::{self, BuiltInRole};
use super::permissions::{OBJECTS_WITHOUT_ROLES, SCOPED_OBJECTS, accepts_custom_roles, no_roles_message};
use super::permits::{self, Permits};
use super::quota_limits::LIMIT_KINDS;
use crate::wire::Tree;

/// The id of oVirt's group of all users, which Quorate lacks.
pub const EVERYONE_GROUP_ID: &str = "eee00000-0000-0000-0000-123456789eee";

/// Whether Quorate can express an object, with the difference or the reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Support {
    Kept,
    Changed(String),
    Dropped(String),
}

fn support_for_permits(permits: &Permits, scope: ScopeKind) -> Support {
    permits::describe_ineffective(permits, scope)
        .map_or(Support::Kept, |ineffective| Support::Changed(format!("these permits have no effect: {ineffective}")))
}

fn inline_permits(role: &Value) -> Permits {
    role.at("permits/permit").elements().iter().filter_map(permits::find_id).collect()
}

/// A custom role with its permits inline.
pub fn role_support(role: &Value) -> Support {
    let unknown_permit = role.at("permits/permit").elements().iter().find(|it| permits::find_id(it).is_none());
    match (statemachine::names::normalize_vm(&role.text("name").to_lowercase()), unknown_permit) {
        (Err(reason), _) => Support::Dropped(format!("its name is invalid: {reason}")),
        (_, Some(permit)) => {
            Support::Dropped(format!("permit {} is unknown", permit["name"].as_str().unwrap_or(permit.id())))
        }
        _ => support_for_permits(&inline_permits(role), ScopeKind::Site),
    }
}

fn scope_of_element(object: &str) -> Option<ScopeKind> {
    SCOPED_OBJECTS
        .iter()
        .find(|(.., element)| *element == object)
        .map(|(scope, ..)| *scope)
        .or((object == "system").then_some(ScopeKind::Site))
}

/// A role on an object of this type, which is `system` or an element such as `vm`.
pub fn permission_support(role: &Value, object: &str) -> Support {
    let Some(scope) = scope_of_element(object) else {
        let object_without_roles = OBJECTS_WITHOUT_ROLES.iter().find(|(_, element, _)| *element == object);
        return Support::Dropped(no_roles_message(
            object,
            object_without_roles.map_or("grant a role on an object above it", |(.., hint)| *hint),
        ));
    };
    let no_equivalent = Support::Dropped(format!("Quorate has no equivalent of this role on a {object}"));
    match BuiltInRole::with_id(role.id()).map(|it| (it, it.native_role(scope))) {
        Some((_, Some(native))) if built_in_roles::rank(&native).is_some() => Support::Kept,
        Some((role, Some(_))) => support_for_permits(&role.permits(), scope),
        None if accepts_custom_roles(scope) => support_for_permits(&inline_permits(role), scope),
        _ => no_equivalent,
    }
}

/// The order of the roles of which a user or group has one on an object. `None` for a role that adds to others.
pub fn native_role_rank(role: &Value, object: &str) -> Option<u8> {
    built_in_roles::rank(&BuiltInRole::with_id(role.id())?.native_role(scope_of_element(object)?)?)
}

/// A quota with these limits.
pub fn quota_support(cluster_limits: &[Value], storage_limits: &[Value]) -> Support {
    let mut has_limit = false;
    for (kind, limits) in LIMIT_KINDS.into_iter().zip([cluster_limits, storage_limits]) {
        let amounts =
            limits.iter().flat_map(|limit| kind.resources.iter().filter_map(|(element, ..)| limit[*element].scalar()));
        let is_finite = amounts.filter_map(|text| text.trim().parse::<f64>().ok()).any(|amount| amount >= 0.0);
        if limits.len() > 1 && (is_finite || limits.iter().any(|it| it[kind.element].is_null())) {
            let noun = kind.element.replace('_', " ");
            return Support::Dropped(format!("it has several {noun} limits, and Quorate enforces only one"));
        }
        has_limit |= is_finite;
    }
    match has_limit {
        true => Support::Changed(
            "it becomes a project without grace, and roles on clusters do not apply to its VMs".to_owned(),
        ),
        false => Support::Dropped("it has no limit".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_plan_lists_what_is_lost() {
        let [super_user, power_user] =
            ["0000-000000000001", "0001-000000000002"].map(|end| json!({"id": format!("00000000-0000-0000-{end}")}));
        assert_eq!(
            (permission_support(&super_user, "system"), native_role_rank(&super_user, "vm")),
            (Support::Kept, Some(3))
        );
        assert!(
            matches!(permission_support(&power_user, "cluster"), Support::Changed(why) if why.contains("create_template"))
        );
        assert!(matches!(permission_support(&super_user, "host"), Support::Dropped(_)));
        let custom = json!({"name": "Mover", "permits": {"permit": [{"id": "6"}, {"name": "login"}]}});
        assert_eq!((role_support(&custom), native_role_rank(&custom, "vm")), (Support::Kept, None));
        assert!(matches!(permission_support(&custom, "template"), Support::Dropped(_)));
        let on = |domain, limit| json!({"storage_domain": {"id": domain}, "limit": limit});
        assert!(matches!(
            quota_support(&[json!({"vcpu_limit": "4"})], &[on("a", "-1"), on("b", "-1")]),
            Support::Changed(_)
        ));
        assert!(
            matches!(quota_support(&[], &[on("a", "10"), on("b", "-1")]), Support::Dropped(why) if why.contains("several"))
        );
    }
}

//! `quorate role ...` and `quorate role custom ...`.

pub(crate) mod args;
pub(crate) mod tables;

use hostd_api::cluster::ClusterView;
use hostd_api::data_center::DataCenterView;
use hostd_api::read::List;
use hostd_api::role::{CustomRoleBody, CustomRoleView, RoleAssignment, ScopeKind};
use hostd_api::routes;
use hostd_api::users::{RoleBinding, RoleResponse, RolesQuery};
use statemachine::names;
use statemachine::state::UserRole;

use self::args::{BindingArgs, CustomRoleArgs, CustomRoleCommand, ObjectArgs, RoleCommand};
use self::tables::principal_and_object;
use super::Context;
use crate::args::Format;
use crate::commands::job::print_success;
use crate::common::listed;
use crate::exit::Failure;
use crate::output;

pub(crate) async fn run(context: &Context, command: RoleCommand) -> Result<(), Failure> {
    match command {
        RoleCommand::List { all: true, .. } => output::show(context.format, &assignments(context).await?),
        RoleCommand::List { object, .. } => list(context, scope_of(context, object)).await,
        RoleCommand::Grant { role, binding } => grant_or_revoke(context, Some(role), binding, true).await,
        RoleCommand::Revoke { role, binding } => grant_or_revoke(context, role, binding, false).await,
        RoleCommand::Custom(command) => run_custom(context, command).await,
    }
}

/// The selected project replaces the site as the default object.
fn scope_of(context: &Context, object: ObjectArgs) -> (ScopeKind, Option<String>) {
    match (object.into_scope(), &context.project) {
        ((ScopeKind::Site, _), Some(project)) => (ScopeKind::Project, Some(project.name.clone())),
        (scope, _) => scope,
    }
}

async fn assignments(context: &Context) -> Result<List<RoleAssignment>, Failure> {
    Ok(context.client.call(routes::role_assignments_list()).await?)
}

async fn list(context: &Context, (scope, object): (ScopeKind, Option<String>)) -> Result<(), Failure> {
    let (Context { client, format, .. }, name) = (context, object.as_deref().unwrap_or_default());
    match scope {
        ScopeKind::Project => {
            let project = client.call(routes::projects_show(name)).await?;
            output::show(*format, &List { applied_seq: project.applied_seq, items: project.item.members })
        }
        ScopeKind::Pool => output::show(*format, &client.call(routes::pools_roles_list(name)).await?),
        ScopeKind::Storage => output::show(*format, &client.call(routes::storage_roles_list(name)).await?),
        ScopeKind::Template => output::show(*format, &client.call(routes::templates_roles_list(name)).await?),
        ScopeKind::DataCenter | ScopeKind::Cluster | ScopeKind::Network => {
            let (mut roles, object_name) = (assignments(context).await?, names::to_nfc(&name.to_lowercase()));
            roles.items.retain(|it| {
                it.scope == scope && it.object.as_ref().is_some_and(|it| it.to_lowercase() == object_name)
            });
            if roles.items.is_empty() {
                match scope {
                    ScopeKind::Cluster => drop(listed::find::<ClusterView>(context, name).await?),
                    ScopeKind::DataCenter => drop(listed::find::<DataCenterView>(context, name).await?),
                    _ => drop(client.call(routes::networks_show(name).decode_as::<serde_json::Value>()).await?),
                }
                output::advise(*format, &format!("no role names {name}; `quorate role list --all` shows every role"));
            }
            output::show(*format, &roles)
        }
        ScopeKind::Site | ScopeKind::Vm => {
            output::show(*format, &client.call(routes::roles().query(&RolesQuery { vm: object, at: None })).await?)?;
            let all_assignments = if *format == Format::Table { assignments(context).await.ok() } else { None };
            if all_assignments
                .is_some_and(|all_assignments| all_assignments.items.iter().any(|it| built_in_binding(it).is_none()))
            {
                output::advise(
                    *format,
                    "there are also custom roles or roles on other objects; see `quorate role list --all`",
                );
            }
            Ok(())
        }
    }
}

/// The assignment as `/v1/roles` has it, if that route can express it.
fn built_in_binding(assignment: &RoleAssignment) -> Option<RoleBinding> {
    let RoleAssignment { role, user, group, scope, object } = assignment.clone();
    let built_in = |name: String| {
        [UserRole::Viewer, UserRole::Operator, UserRole::Admin].into_iter().find(|it| it.to_string() == name)
    };
    let role = role.map_or(Some(None), |name| built_in(name).map(Some))?;
    let binding = RoleBinding { role, user, group, cluster: None, vm: None };
    match scope {
        ScopeKind::Site => Some(binding),
        ScopeKind::Cluster => Some(RoleBinding { cluster: object, ..binding }),
        ScopeKind::Vm => Some(RoleBinding { vm: object, ..binding }),
        _ => None,
    }
}

async fn grant_or_revoke(
    context: &Context,
    role: Option<String>,
    binding: BindingArgs,
    is_granted: bool,
) -> Result<(), Failure> {
    let (BindingArgs { user, group, object }, client) = (binding, &context.client);
    let ((scope, object), role) = (scope_of(context, object), role.map(|name| name.to_lowercase()));
    let assignment = RoleAssignment { role, user, group, scope, object };
    let request = match built_in_binding(&assignment).filter(|it| it.role.is_some() == is_granted) {
        Some(binding) => routes::roles_set(&binding),
        None if is_granted => routes::role_assignments_grant(&assignment),
        None => routes::role_assignments_revoke(&assignment),
    };
    let response = client.call(request.decode_as::<RoleResponse>()).await?;
    if let Some(warning) = &response.warning {
        output::warn(warning);
    }
    let [holder, target] = principal_and_object(&assignment);
    let role_text = match (&assignment.role, is_granted) {
        (Some(role), true) => format!("is {role}"),
        (Some(role), false) => format!("is no longer {role}"),
        (None, _) => "no longer has a role".to_owned(),
    };
    output::print_result(
        context.format,
        &response,
        &format!("{holder} {role_text} on {target} (seq {})", response.write.seq),
    )?;
    if assignment.role.is_none() {
        let holder_key =
            |it: &RoleAssignment| principal_and_object(it).map(|text| text.replace("@local", "").to_lowercase());
        let all_assignments =
            assignments(context).await.map(|all_assignments| all_assignments.items).unwrap_or_default();
        for role in all_assignments
            .iter()
            .filter(|it| holder_key(it) == holder_key(&assignment))
            .filter_map(|it| it.role.as_ref())
        {
            output::warn(&format!("{holder} still has the custom role {role} there; revoke it by name"));
        }
    }
    Ok(())
}

async fn run_custom(context: &Context, command: CustomRoleCommand) -> Result<(), Failure> {
    let Context { client, format, .. } = context;
    let body = |args: &CustomRoleArgs| CustomRoleBody {
        description: args.description.clone(),
        permissions: (!args.permission.is_empty()).then(|| args.permission.iter().copied().collect()),
    };
    match command {
        CustomRoleCommand::Show { name } => listed::show::<CustomRoleView>(context, &name).await,
        CustomRoleCommand::List => output::show(*format, &client.call(routes::custom_roles_list()).await?),
        CustomRoleCommand::Permissions => output::show(*format, &client.call(routes::permissions_list()).await?),
        CustomRoleCommand::Create(args) => {
            let response = client.call(routes::custom_roles_create(&args.name, &body(&args))).await?;
            print_success(context, &response, &format!("role {} created", args.name))
        }
        CustomRoleCommand::Set(args) => {
            let response = client.call(routes::custom_roles_change(&args.name, &body(&args))).await?;
            print_success(context, &response, &format!("role {} updated", args.name))
        }
        CustomRoleCommand::Delete { name } => print_success(
            context,
            &client.call(routes::custom_roles_remove(&name)).await?,
            &format!("role {name} deleted"),
        ),
    }
}

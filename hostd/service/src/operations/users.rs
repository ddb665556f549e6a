//! Users, roles and directories. These operations normalize names, hash passwords, and test a directory before storing
//! it.

use hostd_api::problem::Code;
use hostd_api::read::{List, ReadQuery};
use hostd_api::users::{
    DirectoryBody, DirectoryDetails, PoolRoleView, RoleBinding, RoleBody, RoleResponse, RolesQuery, UserDetails,
    UserPatch,
};
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use statemachine::command::{Command, UserChange};
use statemachine::project::OwnedObject;
use statemachine::rejection::EntityKind;
use statemachine::state::{Account, Directory, DirectoryProtocol, PoolKey, Principal, Roles, Scope, User};
use statemachine::{Rejection, State, names};

use super::directories::{resolve_role_group, unknown_user_warning};
use super::{Reader, Writer};
use crate::power::secrets;
use crate::users::{self, password};

pub fn parse_user(text: &str) -> Result<Account, Problem> {
    Account::user(text).map_err(|why| Problem::from(&Rejection::Invalid { field: "user name".to_owned(), why }))
}

fn parse_group(text: &str) -> Result<Account, Problem> {
    Account::group(text).map_err(|why| Problem::from(&Rejection::Invalid { field: "group name".to_owned(), why }))
}

async fn user_change(patch: UserPatch) -> Result<UserChange, Problem> {
    let UserPatch { full_name, groups, disabled, password } = patch;
    let groups = groups.map(|groups| groups.iter().map(|name| parse_group(name)).collect()).transpose()?;
    let mut change = UserChange { full_name, groups, disabled, password: None };
    if let Some(password) = password {
        change.password = Some(password::hash(&password).await?);
    }
    Ok(change)
}

pub async fn add_user(writer: &Writer, name: &str, patch: UserPatch) -> Result<WriteResponse, Problem> {
    let user = parse_user(name)?;
    let change = user_change(patch).await?;
    writer.write(Command::UserAdd { user, change }).await
}

pub async fn set_user(writer: &Writer, name: &str, patch: UserPatch) -> Result<WriteResponse, Problem> {
    let user = parse_user(name)?;
    let change = user_change(patch).await?;
    if change.password.is_none() {
        check_not_mistyped(&writer.current_fold().await?.state, name, &user, &change)?;
    }
    writer.write(Command::UserSet { user, change }).await
}

/// A change creates its user, so a mistyped name with `--enabled false` would succeed and leave the intended user
/// enabled.
fn check_not_mistyped(state: &State, text: &str, user: &Account, change: &UserChange) -> Result<(), Problem> {
    let has_role = || !Roles::for_user(state, user, &User::default()).is_empty();
    if state.users.get(user).is_some() || has_role() {
        return Ok(());
    }
    let accounts = state.users.iter().map(|(name, _)| name);
    let same_name_accounts: Vec<_> = accounts.filter(|name| name.name() == user.name()).map(Account::as_str).collect();
    let is_ambiguous = !text.contains('@') && !same_name_accounts.is_empty();
    let only_disables = change.disabled.is_some() && change.full_name.is_none() && change.groups.is_none();
    if !is_ambiguous && !only_disables {
        return Ok(());
    }
    let hint = match same_name_accounts.is_empty() {
        true => "`quorate user list` shows the users".to_owned(),
        false => format!("you may mean {}", same_name_accounts.join(" or ")),
    };
    let problem = Problem::new(Code::NotFound, format!("cannot change user {user}: there is no such user; {hint}"));
    Err(problem.action(format!("to create that user, first run `quorate user create {}`", user.shell_quoted())))
}

/// The holder of a role, and a warning for the caller.
pub(super) async fn resolve_principal(
    writer: &Writer,
    user_name: Option<&str>,
    group_name: Option<&str>,
    is_grant: bool,
) -> Result<(Principal, Option<String>), Problem> {
    match (user_name, group_name) {
        (Some(name), None) => {
            let user = parse_user(name)?;
            let warning = if is_grant { unknown_user_warning(writer, &user).await } else { None };
            Ok((Principal::User(user), warning))
        }
        (None, Some(name)) => {
            let (group, warning) = resolve_role_group(writer, name, is_grant).await?;
            Ok((Principal::Group(group), warning))
        }
        _ => Err(Problem::new(Code::BadRequest, "specify exactly one of `user` and `group`")),
    }
}

/// The pool's name as it is stored.
pub(super) fn find_pool(state: &State, text: &str) -> Result<String, Rejection> {
    let name = names::to_nfc(text);
    match state.pools.get(&name) {
        Some(_) => Ok(name),
        None => Err(hostd_api::storage::find::not_found(EntityKind::Pool, text)),
    }
}

pub async fn set_pool_role(writer: &Writer, pool: &str, body: RoleBody) -> Result<RoleResponse, Problem> {
    let (principal, warning) =
        resolve_principal(writer, body.user.as_deref(), body.group.as_deref(), body.role.is_some()).await?;
    let key = writer.resolve(|state| find_pool(state, pool).map(|name| PoolKey::from_name(&name))).await?;
    let write = writer.write(Command::RoleSet { principal, scope: Scope::Pool(key), role: body.role }).await?;
    Ok(RoleResponse { write, warning })
}

pub async fn pool_roles(reader: &Reader, pool: &str, query: &ReadQuery) -> Result<List<PoolRoleView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let items = PoolRoleView::all(&fold.state, &find_pool(&fold.state, pool)?);
    Ok(List { applied_seq: fold.head.seq, items })
}

pub async fn set_role(writer: &Writer, binding: RoleBinding) -> Result<RoleResponse, Problem> {
    let (principal, warning) =
        resolve_principal(writer, binding.user.as_deref(), binding.group.as_deref(), binding.role.is_some()).await?;
    let scope = match (&binding.cluster, &binding.vm) {
        (None, None) => Scope::Site,
        (Some(name), None) => Scope::Cluster(writer.resolve(|state| find::cluster(state, name)).await?),
        (None, Some(name)) => Scope::Vm(writer.resolve_vm(name).await?),
        _ => return Err(Problem::new(Code::BadRequest, "specify at most one of `cluster` and `vm`")),
    };
    let write = writer.write(Command::RoleSet { principal, scope, role: binding.role }).await?;
    Ok(RoleResponse { write, warning })
}

pub async fn set_directory(writer: &Writer, name: String, body: DirectoryBody) -> Result<WriteResponse, Problem> {
    let member = &writer.host.member;
    let command =
        |directory: &Directory| Command::DirectorySet { name: name.clone(), directory: directory.clone().into() };
    let mut directory = Directory { protocol: body.protocol.clone(), ca: body.ca.clone(), secret: None };
    // Validate first, which is fast and works with a leader of any release.
    member.dry_run_command(writer.actor(), command(&directory)).await?;
    if let Some(secret) = &body.secret {
        directory.secret =
            Some(secrets::encrypt_named(member, secrets::DIRECTORY, &name, secret.expose().to_owned()).await?);
    }
    directory.protocol = users::test_configuration(member, &name, body).await?;
    check_issuer_unchanged(&member.read_linearizable().await?.state, &name, &directory.protocol)?;
    writer.write(command(&directory)).await
}

/// A subject is unique only within its issuer (OpenID Connect Core 5.7), so another issuer's user could take over an account.
fn check_issuer_unchanged(state: &State, name: &str, new_protocol: &DirectoryProtocol) -> Result<(), Problem> {
    let issuer = |protocol: &DirectoryProtocol| match protocol {
        DirectoryProtocol::Oidc(provider) => Some(provider.issuer.clone()),
        DirectoryProtocol::Ldap(_) => None,
    };
    let Some(old_issuer) = state.directories.get(name).map(|current| issuer(&current.protocol)) else { return Ok(()) };
    let bound_user_count =
        state.users.iter().filter(|(account, user)| account.directory() == name && user.subject.is_some()).count();
    if bound_user_count == 0 || old_issuer == issuer(new_protocol) {
        return Ok(());
    }
    let why = format!(
        "{name} has users who signed in through {} ({bound_user_count}), and their ids are valid only there; add the new \
         provider under another name, or first delete these users with `quorate user delete`, and afterwards disable \
         the disabled ones again",
        old_issuer.as_deref().unwrap_or("LDAP")
    );
    Err(Problem::from(&Rejection::Invalid { field: "directory".to_owned(), why }))
}

pub async fn users(reader: &Reader, query: &ReadQuery) -> Result<List<UserDetails>, Problem> {
    reader.list(query, UserDetails::all).await
}

pub async fn directories(reader: &Reader, query: &ReadQuery) -> Result<List<DirectoryDetails>, Problem> {
    reader.list(query, DirectoryDetails::all).await
}

/// The role bindings on the site, on clusters and on VMs, or those that apply to one VM.
pub async fn roles(reader: &Reader, query: RolesQuery) -> Result<List<RoleBinding>, Problem> {
    let fold = reader.host.member.read(&ReadQuery { at: query.at, ..ReadQuery::default() }).await?;
    let vm = query.vm.map(|name| reader.caller.authorized_vm(&fold.state, &name)).transpose()?;
    let scopes = vm.map(|(id, _)| [Scope::Site, fold.state.owner_scope(&OwnedObject::Vm(id)), Scope::Vm(id)]);
    let items = RoleBinding::all(&fold.state, |scope| scopes.is_none_or(|scopes| scopes.contains(&scope)));
    Ok(List { applied_seq: fold.head.seq, items })
}

pub async fn remove_user(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    writer.write(Command::UserRemove { user: parse_user(name)? }).await
}

pub async fn remove_directory(writer: &Writer, name: String) -> Result<WriteResponse, Problem> {
    writer.write(Command::DirectoryRemove { name }).await
}

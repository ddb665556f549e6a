//! `/v1/users`, `/v1/roles`, `/v1/pools/{pool}/roles`, `/v1/directories`.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::people::{
    DirectoryBody, DirectoryView, PoolRoleView, RoleBinding, RoleBody, RolesQuery, UserDetails, UserPatch,
    UserTokenCreate, UserView,
};
use hostd_api::people::{DirectoryDetails, DirectoryUserReport, RoleResponse};
use hostd_api::read::{List, ReadQuery};
use hostd_api::token::TokenCreated;
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use statemachine::state::LdapFilters;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::directories::{set_filters, test_user};
use crate::operations::{Reader, Requester, people, tokens};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(users))
        .routes(routes!(add_user, set_user, remove_user))
        .routes(routes!(create_token))
        .routes(routes!(roles, set_role))
        .routes(routes!(pool_roles, set_pool_role))
        .routes(routes!(directories))
        .routes(routes!(set_directory, remove_directory))
        .routes(routes!(set_directory_filters))
        .routes(routes!(test_directory_user))
}

/// Local users, and those of directories who have signed in.
#[utoipa::path(get, path = "/v1/users", tag = "people", params(ReadQuery),
    responses((status = 200, body = List<UserView>,
        description = "A user who was renamed in their directory also has `renamed_to`, their current name there. \
            A user with two-factor authentication also has `has_totp`."),
        (status = "default", body = Problem)))]
pub async fn users(reader: Reader, Params(query): Params<ReadQuery>) -> Result<Json<List<UserDetails>>, Failure> {
    Ok(Json(people::users(&reader, &query).await?))
}

/// Creates a user. Fails with 409 if the user exists.
#[utoipa::path(post, path = "/v1/users/{user}", tag = "people", operation_id = "add",
    params(("user" = String, Path, description = "`alice`, or `alice@DIRECTORY`")),
    request_body = UserPatch, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn add_user(Path(name): Path<String>, write: Write<UserPatch>) -> Result<Json<WriteAnswer>, Failure> {
    let Write { writer, body } = write.with_secrets(&name);
    Ok(Json(people::add_user(&writer, &name, body).await?))
}

/// Creates a user, or changes the given fields.
#[utoipa::path(patch, path = "/v1/users/{user}", tag = "people", operation_id = "set",
    params(("user" = String, Path, description = "`alice`, or `alice@DIRECTORY`")),
    request_body = UserPatch, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_user(Path(name): Path<String>, write: Write<UserPatch>) -> Result<Json<WriteAnswer>, Failure> {
    let Write { writer, body } = write.with_secrets(&name);
    Ok(Json(people::set_user(&writer, &name, body).await?))
}

/// Deletes a user, with their roles and tokens.
#[utoipa::path(delete, path = "/v1/users/{user}", tag = "people", operation_id = "remove", params(("user" = String, Path)),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove_user(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(people::remove_user(&writer, &name).await?))
}

/// Creates an API token that acts as the user. Its text is returned only in this response.
#[utoipa::path(post, path = "/v1/users/{user}/tokens", tag = "people", operation_id = "create", params(("user" = String, Path)),
    request_body = UserTokenCreate, responses((status = 200, body = TokenCreated), (status = "default", body = Problem)))]
pub async fn create_token(
    Path(name): Path<String>,
    Write { writer, body }: Write<UserTokenCreate>,
) -> Result<Json<TokenCreated>, Failure> {
    Ok(Json(tokens::create_for(&writer, people::user(&name)?, body).await?))
}

/// The roles on the site, on clusters and on VMs. Those on pools, storage domains and templates are at `/v1/storage-roles`.
#[utoipa::path(get, path = "/v1/roles", tag = "people", params(RolesQuery),
    responses((status = 200, body = List<RoleBinding>), (status = "default", body = Problem)))]
pub async fn roles(reader: Reader, Params(query): Params<RolesQuery>) -> Result<Json<List<RoleBinding>>, Failure> {
    Ok(Json(people::roles(&reader, query).await?))
}

/// Grants, replaces or revokes a role on the site, a cluster or a VM.
#[utoipa::path(put, path = "/v1/roles", tag = "people", operation_id = "set", request_body = RoleBinding,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_role(Write { writer, body }: Write<RoleBinding>) -> Result<Json<RoleResponse>, Failure> {
    Ok(Json(people::set_role(&writer, body).await?))
}

/// The roles on a pool.
#[utoipa::path(get, path = "/v1/pools/{pool}/roles", tag = "people", operation_id = "list",
    params(("pool" = String, Path, description = "Its name"), ReadQuery),
    responses((status = 200, body = List<PoolRoleView>), (status = "default", body = Problem)))]
pub async fn pool_roles(
    Path(name): Path<String>,
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<PoolRoleView>>, Failure> {
    Ok(Json(people::pool_roles(&reader, &name, &query).await?))
}

/// Grants, replaces or revokes the role of a user or a group on a pool.
#[utoipa::path(put, path = "/v1/pools/{pool}/roles", tag = "people", operation_id = "set",
    params(("pool" = String, Path, description = "Its name")),
    request_body = RoleBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_pool_role(
    Path(name): Path<String>,
    Write { writer, body }: Write<RoleBody>,
) -> Result<Json<RoleResponse>, Failure> {
    Ok(Json(people::set_pool_role(&writer, &name, body).await?))
}

/// Lists the LDAP directories and OpenID Connect providers, without their secrets.
#[utoipa::path(get, path = "/v1/directories", tag = "people", params(ReadQuery),
    responses((status = 200, body = List<DirectoryView>,
        description = "A directory can also have `filters` (LDAP) or `case_insensitive_groups` (OpenID Connect)."),
        (status = "default", body = Problem)))]
pub async fn directories(
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<DirectoryDetails>>, Failure> {
    Ok(Json(people::directories(&reader, &query).await?))
}

/// Creates or replaces a directory. It is tested first, and rejected if the test fails.
#[utoipa::path(put, path = "/v1/directories/{name}", tag = "people", operation_id = "set", params(("name" = String, Path)),
    request_body = DirectoryBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_directory(
    Path(name): Path<String>,
    write: Write<DirectoryBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    let Write { writer, body } = write.with_secrets(&name);
    Ok(Json(people::set_directory(&writer, name, body).await?))
}

/// Deletes a directory, its users, and the roles of its users and groups.
#[utoipa::path(delete, path = "/v1/directories/{name}", tag = "people", operation_id = "remove", params(("name" = String, Path)),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove_directory(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(people::remove_directory(&writer, name).await?))
}

/// Replaces both filters of an LDAP directory. Each must match at least one entry.
#[utoipa::path(put, path = "/v1/directories/{name}/filters", tag = "people", operation_id = "set", params(("name" = String, Path)),
    request_body = LdapFilters, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_directory_filters(
    Path(name): Path<String>,
    Write { writer, body }: Write<LdapFilters>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(set_filters(&writer, name, body).await?))
}

/// Looks up a user and their groups in an LDAP directory, without their password. It needs the role admin on the site.
#[utoipa::path(get, path = "/v1/directories/{name}/users/{user}", tag = "people", operation_id = "test",
    params(("name" = String, Path), ("user" = String, Path, description = "As typed at sign-in")),
    responses((status = 200, body = DirectoryUserReport), (status = "default", body = Problem)))]
pub async fn test_directory_user(
    Path((name, user)): Path<(String, String)>,
    requester: Requester,
) -> Result<Json<DirectoryUserReport>, Failure> {
    Ok(Json(test_user(&requester, &name, &user).await?))
}

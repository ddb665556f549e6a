//! `/v1/role-assignments`, `/v1/custom-roles` and `/v1/permissions`.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::people::RoleResponse;
use hostd_api::read::{List, ReadQuery};
use hostd_api::role::{CustomRoleBody, CustomRoleView, PermissionView, RoleAssignment};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::{Reader, roles};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(assignments, grant))
        .routes(routes!(revoke))
        .routes(routes!(permissions))
        .routes(routes!(list))
        .routes(routes!(create, change, remove))
}

/// All built-in and custom roles of users and groups, on all objects.
#[utoipa::path(get, path = "/v1/role-assignments", tag = "people", operation_id = "list",
    params(ReadQuery),
    responses((status = 200, body = List<RoleAssignment>), (status = "default", body = Problem)))]
pub async fn assignments(
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<RoleAssignment>>, Failure> {
    Ok(Json(roles::assignments(&reader, &query).await?))
}

/// Grants a role. A built-in role replaces the previous built-in role on that object; custom roles add to it.
#[utoipa::path(post, path = "/v1/role-assignments", tag = "people",
    request_body = RoleAssignment,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn grant(Write { writer, body }: Write<RoleAssignment>) -> Result<Json<RoleResponse>, Failure> {
    Ok(Json(roles::assign(&writer, body, true).await?))
}

/// Revokes a role.
#[utoipa::path(post, path = "/v1/role-assignments/revoke", tag = "people",
    request_body = RoleAssignment,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn revoke(Write { writer, body }: Write<RoleAssignment>) -> Result<Json<RoleResponse>, Failure> {
    Ok(Json(roles::assign(&writer, body, false).await?))
}

/// The permissions that a custom role can have.
#[utoipa::path(get, path = "/v1/permissions", tag = "people", operation_id = "list",
    responses((status = 200, body = List<PermissionView>), (status = "default", body = Problem)))]
pub async fn permissions(reader: Reader) -> Result<Json<List<PermissionView>>, Failure> {
    Ok(Json(roles::permissions(&reader).await?))
}

/// The custom roles.
#[utoipa::path(get, path = "/v1/custom-roles", tag = "people",
    params(ReadQuery),
    responses((status = 200, body = List<CustomRoleView>), (status = "default", body = Problem)))]
pub async fn list(reader: Reader, Params(query): Params<ReadQuery>) -> Result<Json<List<CustomRoleView>>, Failure> {
    Ok(Json(roles::list(&reader, &query).await?))
}

/// Creates a custom role.
#[utoipa::path(post, path = "/v1/custom-roles/{name}", tag = "people",
    params(("name" = String, Path, description = "The name, in any case")),
    request_body = CustomRoleBody,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create(
    Path(name): Path<String>,
    Write { writer, body }: Write<CustomRoleBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(roles::set(&writer, name, true, body).await?))
}

/// Changes the given fields of a custom role.
#[utoipa::path(patch, path = "/v1/custom-roles/{name}", tag = "people",
    params(("name" = String, Path, description = "The name, in any case")),
    request_body = CustomRoleBody,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change(
    Path(name): Path<String>,
    Write { writer, body }: Write<CustomRoleBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(roles::set(&writer, name, false, body).await?))
}

/// Deletes a custom role that no user or group has.
#[utoipa::path(delete, path = "/v1/custom-roles/{name}", tag = "people",
    params(("name" = String, Path, description = "The name, in any case")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(roles::remove(&writer, name).await?))
}

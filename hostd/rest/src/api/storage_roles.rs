//! `/v1/storage-roles`, `/v1/storage/{domain}/roles`, `/v1/templates/{template}/roles`.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::people::{RoleBody, RoleResponse};
use hostd_api::read::{List, ReadQuery};
use hostd_api::storage::StorageRoleView;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Params, Write};
use super::failure::Failure;
use crate::operations::Reader;
use crate::operations::storage_roles::{self, RoleObject};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list))
        .routes(routes!(domain_roles, set_domain_role))
        .routes(routes!(template_roles, set_template_role))
}

/// The roles on all storage domains, templates and pools, which `/v1/roles` leaves out.
#[utoipa::path(get, path = "/v1/storage-roles", tag = "people", operation_id = "all", params(ReadQuery),
    responses((status = 200, body = List<StorageRoleView>), (status = "default", body = Problem)))]
pub async fn list(reader: Reader, Params(query): Params<ReadQuery>) -> Result<Json<List<StorageRoleView>>, Failure> {
    Ok(Json(storage_roles::list(&reader, None, &query).await?))
}

/// The roles on a storage domain.
#[utoipa::path(get, path = "/v1/storage/{domain}/roles", tag = "people", operation_id = "list",
    params(("domain" = String, Path, description = "Name or id"), ReadQuery),
    responses((status = 200, body = List<StorageRoleView>), (status = "default", body = Problem)))]
pub async fn domain_roles(
    Path(name): Path<String>,
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<StorageRoleView>>, Failure> {
    Ok(Json(storage_roles::list(&reader, Some(RoleObject::Domain(&name)), &query).await?))
}

/// Grants, replaces or revokes the role of a user or a group on a storage domain.
#[utoipa::path(put, path = "/v1/storage/{domain}/roles", tag = "people", operation_id = "set",
    params(("domain" = String, Path, description = "Name or id")),
    request_body = RoleBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_domain_role(
    Path(name): Path<String>,
    Write { writer, body }: Write<RoleBody>,
) -> Result<Json<RoleResponse>, Failure> {
    Ok(Json(storage_roles::set(&writer, RoleObject::Domain(&name), body).await?))
}

/// The roles on a template.
#[utoipa::path(get, path = "/v1/templates/{template}/roles", tag = "people", operation_id = "list",
    params(("template" = String, Path, description = "Its name, without a version"), ReadQuery),
    responses((status = 200, body = List<StorageRoleView>), (status = "default", body = Problem)))]
pub async fn template_roles(
    Path(name): Path<String>,
    reader: Reader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<List<StorageRoleView>>, Failure> {
    Ok(Json(storage_roles::list(&reader, Some(RoleObject::Template(&name)), &query).await?))
}

/// Grants, replaces or revokes the role of a user or a group on all versions of a template.
#[utoipa::path(put, path = "/v1/templates/{template}/roles", tag = "people", operation_id = "set",
    params(("template" = String, Path, description = "Its name, without a version")),
    request_body = RoleBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_template_role(
    Path(name): Path<String>,
    Write { writer, body }: Write<RoleBody>,
) -> Result<Json<RoleResponse>, Failure> {
    Ok(Json(storage_roles::set(&writer, RoleObject::Template(&name), body).await?))
}

//! `/v1/role-assignments`, `/v1/custom-roles` and `/v1/permissions`.

use axum::Json;
use hostd_api::read::ReadQuery;
use hostd_api::role::{CustomRoleBody, CustomRoleView, PermissionView, RoleAssignment};
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::roles;

routes! {
    tag: "people";

    /// All built-in and custom roles of users and groups, on all objects.
    GET "/v1/role-assignments" [Read]
    list(reader, query: Query<ReadQuery>, paging: Paging<RoleAssignment>) -> DocumentedAs(List<RoleAssignment>)
        => paging.respond(roles::assignments(&reader, &query).await?).await?;

    /// Grants a role. A built-in role replaces the previous built-in role on that object; custom roles add to it.
    POST "/v1/role-assignments" [Administer]
    grant(writer, body: Body<RoleAssignment>) -> DocumentedAs(WriteResponse)
        => Json(roles::assign(&writer, body, true).await?);

    /// Revokes a role.
    POST "/v1/role-assignments/revoke" [Administer]
    revoke(writer, body: Body<RoleAssignment>) -> DocumentedAs(WriteResponse)
        => Json(roles::assign(&writer, body, false).await?);

    /// The permissions that a custom role can have.
    GET "/v1/permissions" [Read]
    list(reader) -> List<PermissionView>
        => roles::permissions(&reader).await?;

    /// The custom roles.
    GET "/v1/custom-roles" [Read]
    list(reader, query: Query<ReadQuery>) -> List<CustomRoleView>
        => roles::list(&reader, &query).await?;

    /// Creates a custom role.
    POST "/v1/custom-roles/{name}" [Administer]
    create(writer, name: Path("The name, in any case"), body: Body<CustomRoleBody>) -> WriteResponse
        => roles::set(&writer, name, true, body).await?;

    /// Changes the given fields of a custom role.
    PATCH "/v1/custom-roles/{name}" [Administer]
    change(writer, name: Path("The name, in any case"), body: Body<CustomRoleBody>) -> WriteResponse
        => roles::set(&writer, name, false, body).await?;

    /// Deletes a custom role that no user or group has.
    DELETE "/v1/custom-roles/{name}" [Administer]
    remove(writer, name: Path("The name, in any case")) -> WriteResponse
        => roles::remove(&writer, name).await?;
}

//! `/v1/storage-roles`, `/v1/storage/{domain}/roles`, `/v1/templates/{template}/roles`.

use axum::Json;
use hostd_api::read::ReadQuery;
use hostd_api::storage::StorageRoleView;
use hostd_api::users::RoleBody;
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::storage_roles::{self, RoleObject};

routes! {
    tag: "people";

    /// The roles on all storage domains, templates and pools, which `/v1/roles` leaves out.
    GET "/v1/storage-roles" [Read]
    all(reader, query: Query<ReadQuery>) -> List<StorageRoleView>
        => storage_roles::list(&reader, None, &query).await?;

    /// The roles on a storage domain.
    GET "/v1/storage/{domain}/roles" [Read] { path_first: true }
    list(reader, domain: Path, query: Query<ReadQuery>) -> List<StorageRoleView>
        => storage_roles::list(&reader, Some(RoleObject::Domain(&domain)), &query).await?;

    /// Grants, replaces or revokes the role of a user or a group on a storage domain.
    PUT "/v1/storage/{domain}/roles" [Administer]
    set(writer, domain: Path, body: Body<RoleBody>) -> DocumentedAs(WriteResponse)
        => Json(storage_roles::set(&writer, RoleObject::Domain(&domain), body).await?);

    /// The roles on a template.
    GET "/v1/templates/{template}/roles" [Read] { path_first: true }
    list(reader, template: Path("Its name, without a version"), query: Query<ReadQuery>) -> List<StorageRoleView>
        => storage_roles::list(&reader, Some(RoleObject::Template(&template)), &query).await?;

    /// Grants, replaces or revokes the role of a user or a group on all versions of a template.
    PUT "/v1/templates/{template}/roles" [Administer]
    set(writer, template: Path("Its name, without a version"), body: Body<RoleBody>) -> DocumentedAs(WriteResponse)
        => Json(storage_roles::set(&writer, RoleObject::Template(&template), body).await?);
}

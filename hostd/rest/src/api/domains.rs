//! `/v1/storage`: storage domains.

use axum::Json;
use axum::extract::Path;
use hostd_api::Problem;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::{
    DomainAdd, DomainExtend, DomainFound, DomainGrow, DomainImport, DomainPatch, DomainPortals, DomainRemove,
    DomainView, IscsiDiscovery, IscsiTargets,
};
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{Create, Params, Write};
use super::failure::Failure;
use crate::operations::{FilteredReader, domains};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list, add))
        .routes(routes!(import))
        .routes(routes!(show, change, remove))
        .routes(routes!(extend))
        .routes(routes!(grow))
        .routes(routes!(set_portals))
        .routes(routes!(discover))
}

/// The storage domains that the caller may see.
#[utoipa::path(get, path = "/v1/storage", tag = "storage", params(ReadQuery),
    responses((status = 200, body = List<DomainView>), (status = "default", body = Problem)))]
pub async fn list(reader: FilteredReader, Params(query): Params<ReadQuery>) -> Result<Json<List<DomainView>>, Failure> {
    Ok(Json(domains::list(&reader, &query).await?))
}

/// Creates an empty storage domain through the receiving host. Storage that is not empty is rejected.
#[utoipa::path(post, path = "/v1/storage", tag = "storage",
    request_body = DomainAdd, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn add(write: Write<DomainAdd>) -> Result<Json<WriteAnswer>, Failure> {
    let Write { writer, body } = write.with_secrets("");
    Ok(Json(domains::add(writer, body).await?))
}

/// Imports a domain of another site or of oVirt, with all its contents. This may take minutes.
#[utoipa::path(post, path = "/v1/storage-imports", tag = "storage",
    request_body = DomainImport, responses((status = 200, body = DomainFound), (status = "default", body = Problem)))]
pub async fn import(write: Write<DomainImport>) -> Result<Json<DomainFound>, Failure> {
    let Write { writer, body } = write.with_secrets("");
    Ok(Json(domains::import(writer, body).await?))
}

/// One domain.
#[utoipa::path(get, path = "/v1/storage/{domain}", tag = "storage", params(("domain" = String, Path, description = "Name or id"), ReadQuery),
    responses((status = 200, body = Item<DomainView>), (status = "default", body = Problem)))]
pub async fn show(
    Path(name): Path<String>,
    reader: FilteredReader,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<DomainView>>, Failure> {
    Ok(Json(domains::show(&reader, &name, &query).await?))
}

/// Activates a domain, puts it into maintenance, detaches it, or changes its settings.
#[utoipa::path(patch, path = "/v1/storage/{domain}", tag = "storage", params(("domain" = String, Path, description = "Name or id")),
    request_body = DomainPatch, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change(
    Path(name): Path<String>,
    Create(write): Create<DomainPatch>,
) -> Result<Json<WriteAnswer>, Failure> {
    let Write { writer, body } = write.with_secrets(&name);
    Ok(Json(domains::change(&writer, &name, body).await?))
}

/// Deletes a domain and its disks from the site. The data on the storage is not touched.
#[utoipa::path(delete, path = "/v1/storage/{domain}", tag = "storage", params(("domain" = String, Path, description = "Name or id")),
    request_body = DomainRemove, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn remove(
    Path(name): Path<String>,
    Write { writer, body }: Write<DomainRemove>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(domains::remove(&writer, &name, body).await?))
}

/// Adds empty LUNs to a block domain.
#[utoipa::path(post, path = "/v1/storage/{domain}/luns", tag = "storage", params(("domain" = String, Path, description = "Name or id")),
    request_body = DomainExtend, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn extend(
    Path(name): Path<String>,
    Write { writer, body }: Write<DomainExtend>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(domains::extend(&writer, &name, body.luns).await?))
}

/// Adds the space that the LUNs of a block domain have gained on the array. Fails if none has.
#[utoipa::path(post, path = "/v1/storage/{domain}/grow", tag = "storage", params(("domain" = String, Path, description = "Name or id")),
    request_body = DomainGrow, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn grow(Path(name): Path<String>, write: Write<DomainGrow>) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(domains::grow(&write.writer, &name).await?))
}

/// Replaces the portals of an iSCSI domain. Hosts log in to new ones; existing sessions stay.
#[utoipa::path(put, path = "/v1/storage/{domain}/portals", tag = "storage", params(("domain" = String, Path, description = "Name or id")),
    request_body = DomainPortals, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn set_portals(
    Path(name): Path<String>,
    Write { writer, body }: Write<DomainPortals>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(domains::set_portals(&writer, &name, body.portals).await?))
}

/// Discovers the iSCSI targets that a portal offers to the receiving host.
#[utoipa::path(post, path = "/v1/iscsi-discoveries", tag = "storage",
    request_body = IscsiDiscovery, responses((status = 200, body = IscsiTargets), (status = "default", body = Problem)))]
pub async fn discover(Write { writer, body }: Write<IscsiDiscovery>) -> Result<Json<IscsiTargets>, Failure> {
    Ok(Json(domains::discover(&writer, body).await?))
}

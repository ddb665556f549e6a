//! `/v1/vms`: VM definitions, lifecycle actions and placement explanations. The console is in [`super::console`].

use axum::Json;
use axum::extract::Path;
use axum::response::Response;
use hostd_api::Problem;
use hostd_api::action::VmActions;
use hostd_api::inventory::VmMetadataPatch;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::search::SearchQuery;
use hostd_api::vm::{
    EmptyBody, VmCreate, VmMemory, VmMigrate, VmPatch, VmRunOnceBody, VmStart, VmStop, VmView, WhyView,
};
use hostd_api::vm_details::VmDetails;
use hostd_api::write::WriteAnswer;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::Api;
use super::extract::{CreateWithId, Operate, Params, Write};
use super::failure::Failure;
use super::list;
use crate::operations::{FilteredReader, Reader, vms};

pub(super) fn router() -> OpenApiRouter<Api> {
    OpenApiRouter::new()
        .routes(routes!(list, create))
        .routes(routes!(show, change, delete))
        .routes(routes!(actions))
        .routes(routes!(start))
        .routes(routes!(run_once))
        .routes(routes!(stop))
        .routes(routes!(ids))
        .routes(routes!(change_metadata))
        .routes(routes!(reboot))
        .routes(routes!(reset))
        .routes(routes!(pause))
        .routes(routes!(resume))
        .routes(routes!(memory))
        .routes(routes!(migrate))
        .routes(routes!(cancel_migration))
        .routes(routes!(suspend))
        .routes(routes!(why))
}

/// The VMs that the caller has a role on.
#[utoipa::path(get, path = "/v1/vms", tag = "vms", params(SearchQuery),
    responses((status = 200, body = List<VmView>), (status = "default", body = Problem)))]
pub async fn list(reader: FilteredReader, Params(query): Params<SearchQuery>) -> Result<Response, Failure> {
    let (applied_seq, items) = vms::list(&reader, &query).await?;
    Ok(list::streamed(applied_seq, items))
}

/// Creates a VM. `Always` VMs start as soon as a host has capacity.
#[utoipa::path(post, path = "/v1/vms", tag = "vms", request_body = VmCreate,
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn create(
    CreateWithId(Write { writer, body }, id): CreateWithId<VmCreate>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(vms::create(&writer, body, id).await?))
}

/// One VM, by name or id.
#[utoipa::path(get, path = "/v1/vms/{vm}", tag = "vms", params(("vm" = String, Path, description = "Name or id"), ReadQuery),
    responses((status = 200, body = Item<VmView>,
        description = "Also has `pending_changes`, the fields of `spec` that differ in the running guest, and \
                       `stored_disks`, the `name` and `bytes` of each `disk:ID` in `spec`. Both are omitted if empty."),
        (status = "default", body = Problem)))]
pub async fn show(
    reader: Reader,
    Path(name): Path<String>,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<VmDetails>>, Failure> {
    Ok(Json(vms::show(&reader, &name, &query).await?))
}

/// The actions that the VM allows now, and why the others are unavailable.
#[utoipa::path(get, path = "/v1/vms/{vm}/actions", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    responses((status = 200, body = Item<VmActions>), (status = "default", body = Problem)))]
pub async fn actions(reader: Reader, Path(name): Path<String>) -> Result<Json<Item<VmActions>>, Failure> {
    Ok(Json(vms::actions(&reader, &name)?))
}

/// Changes the given fields of a VM.
///
/// A changed spec takes effect at the next start, but disks and NICs are hot-plugged and unplugged immediately.
#[utoipa::path(patch, path = "/v1/vms/{vm}", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    request_body = VmPatch, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change(
    Path(name): Path<String>,
    Write { writer, body }: Write<VmPatch>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(vms::change(&writer, &name, body).await?))
}

/// Deletes a VM that is not running.
#[utoipa::path(delete, path = "/v1/vms/{vm}", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn delete(
    Path(name): Path<String>,
    Write { writer, .. }: Write<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(vms::delete(&writer, &name).await?))
}

/// Places and starts a VM.
#[utoipa::path(post, path = "/v1/vms/{vm}/start", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    request_body = VmStart, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn start(
    Path(name): Path<String>,
    Operate(Write { writer, body }): Operate<VmStart>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(vms::start(&writer, &name, body.host.as_deref()).await?))
}

/// Starts a stopped VM with a boot order, CD-ROM images, cloud-init settings or an unattend file for this run only.
///
/// The definition does not change. The caller needs the same role as for setting these values in the definition.
#[utoipa::path(post, path = "/v1/vms/{vm}/run-once", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    request_body = VmRunOnceBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn run_once(
    Path(name): Path<String>,
    Write { writer, body }: Write<VmRunOnceBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(vms::run_once_with(&writer, &name, body).await?))
}

/// Stops a VM, by ACPI shutdown or by immediate power-off.
#[utoipa::path(post, path = "/v1/vms/{vm}/stop", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    request_body = VmStop, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn stop(
    Path(name): Path<String>,
    Operate(Write { writer, body }): Operate<VmStop>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(vms::stop(&writer, &name, body).await?))
}

/// Resets a running VM on its current host.
#[utoipa::path(post, path = "/v1/vms/{vm}/reset", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    request_body = EmptyBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn reset(
    Path(name): Path<String>,
    Operate(Write { writer, .. }): Operate<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(vms::reset(&writer, &name).await?))
}

/// Live-migrates a running VM to another host.
#[utoipa::path(post, path = "/v1/vms/{vm}/migrate", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    request_body = VmMigrate, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn migrate(
    Path(name): Path<String>,
    Operate(Write { writer, body }): Operate<VmMigrate>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(vms::migrate(&writer, &name, body.host.as_deref()).await?))
}

/// Cancels a migration that is not committed. The VM stays on its source host.
#[utoipa::path(post, path = "/v1/vms/{vm}/cancel-migration", tag = "vms",
    params(("vm" = String, Path, description = "Name or id")),
    request_body = EmptyBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn cancel_migration(
    Path(name): Path<String>,
    Operate(Write { writer, .. }): Operate<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(vms::cancel_migration(&writer, &name).await?))
}

/// Suspends a running VM to a file on its host, where `start` resumes it.
#[utoipa::path(post, path = "/v1/vms/{vm}/suspend", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    request_body = EmptyBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn suspend(
    Path(name): Path<String>,
    Operate(Write { writer, .. }): Operate<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(vms::suspend(&writer, &name).await?))
}

/// Sets the balloon target of a running VM, which reclaims or returns guest memory as far as possible.
#[utoipa::path(post, path = "/v1/vms/{vm}/memory", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    request_body = VmMemory, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn memory(
    Path(name): Path<String>,
    Write { writer, body }: Write<VmMemory>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(vms::memory(&writer, &name, body).await?))
}

/// Pauses a running VM's vCPUs. Its memory and disks are unchanged.
#[utoipa::path(post, path = "/v1/vms/{vm}/pause", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    request_body = EmptyBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn pause(
    Path(name): Path<String>,
    Operate(Write { writer, .. }): Operate<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(vms::pause(&writer, &name).await?))
}

/// Resumes a paused VM. A VM that was paused by a disk error retries immediately.
#[utoipa::path(post, path = "/v1/vms/{vm}/resume", tag = "vms", params(("vm" = String, Path, description = "Name or id")),
    request_body = EmptyBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn resume(
    Path(name): Path<String>,
    Operate(Write { writer, .. }): Operate<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(vms::resume(&writer, &name).await?))
}

/// Explains a VM's placement, with the reasons that the scheduler stored.
#[utoipa::path(get, path = "/v1/vms/{vm}/why", tag = "vms", params(("vm" = String, Path, description = "Name or id"), ReadQuery),
    responses((status = 200, body = Item<WhyView>), (status = "default", body = Problem)))]
pub async fn why(
    reader: Reader,
    Path(name): Path<String>,
    Params(query): Params<ReadQuery>,
) -> Result<Json<Item<WhyView>>, Failure> {
    Ok(Json(vms::why(&reader, &name, &query).await?))
}

/// The ids of the VMs that `GET /v1/vms` would return, for clients that already have their rows.
#[utoipa::path(get, path = "/v1/search/vms", tag = "vms", params(SearchQuery),
    responses((status = 200, body = List<String>), (status = "default", body = Problem)))]
pub async fn ids(reader: FilteredReader, Params(query): Params<SearchQuery>) -> Result<Json<List<String>>, Failure> {
    Ok(Json(vms::ids(&reader, &query).await?))
}

/// Changes a VM's description, comment, tags or delete protection.
#[utoipa::path(patch, path = "/v1/vms/{vm}/metadata", tag = "vms",
    params(("vm" = String, Path, description = "Name or id")),
    request_body = VmMetadataPatch, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn change_metadata(
    Path(name): Path<String>,
    Write { writer, body }: Write<VmMetadataPatch>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(vms::change_metadata(&writer, &name, body).await?))
}

/// Shuts a VM down by ACPI and starts it again, which applies its pending changes.
#[utoipa::path(post, path = "/v1/vms/{vm}/reboot", tag = "vms",
    params(("vm" = String, Path, description = "Name or id")),
    request_body = EmptyBody, responses((status = 200, body = WriteAnswer), (status = "default", body = Problem)))]
pub async fn reboot(
    Path(name): Path<String>,
    Operate(Write { writer, .. }): Operate<EmptyBody>,
) -> Result<Json<WriteAnswer>, Failure> {
    Ok(Json(vms::reboot(&writer, &name).await?))
}

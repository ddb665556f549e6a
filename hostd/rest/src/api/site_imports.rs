//! `/v1/vm-imports` and `/v1/site-import-runs`: the import of another product's running site.

use hostd_api::read::ReadQuery;
use hostd_api::site_import::{
    PLAN_MAX_BYTES, SiteImportRunCreate, SiteImportRunView, VmImportChange, VmImportRemove, VmImportView,
};
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::freshness::Freshness;
use crate::operations::site_imports;

routes! {
    tag: "site-imports";

    /// Lists the import records of VMs. It needs a site admin.
    GET "/v1/vm-imports" [Read]
    list(reader, query: Query<ReadQuery>) -> List<VmImportView> => site_imports::list(&reader, &query).await?;

    /// The import record of a VM. It needs a site admin.
    GET "/v1/vm-imports/{id}" [Read]
    show(reader, id: Path("The VM's id"), query: Query<ReadQuery>) -> Item<VmImportView>
        => site_imports::show(&reader, &id, &query).await?;

    /// Creates or replaces an import record, unless another request has changed it since `revision`.
    ///
    /// A record is created before its VM. In every phase but `moved`, the VM cannot start.
    PUT "/v1/vm-imports/{id}" [Administer]
    set(writer, id: Path("The VM's id"), body: Body<VmImportChange>) -> WriteResponse
        => site_imports::set(&writer, &id, body).await?;

    /// Deletes the import record of a VM that has moved or does not exist.
    DELETE "/v1/vm-imports/{id}" [Administer]
    remove(writer, id: Path("The VM's id"), body: Body<VmImportRemove>) -> WriteResponse
        => site_imports::remove(&writer, &id, body).await?;

    /// Lists the recent runs of the importer on this host, newest first. It needs a site admin.
    GET "/v1/site-import-runs" [Read]
    list_runs(reader) -> List<SiteImportRunView> => site_imports::list_runs(&reader)?;

    /// Starts a step of `quorate import` on this host, in the name of the caller.
    POST "/v1/site-import-runs" [Administer] { body_max_bytes: PLAN_MAX_BYTES }
    start_run(writer, body: SecretBody<SiteImportRunCreate>("site-import-runs")) -> SiteImportRunView
        => site_imports::start_run(&writer, body).await?;

    /// A run of the importer, with its outcomes and its plan. It needs a site admin.
    GET "/v1/site-import-runs/{run}" [Read]
    show_run(reader, run: NumericPath<u64>("Its id")) -> Item<SiteImportRunView>
        => site_imports::show_run(&reader, &run)?;

    /// Stops a run after it has cleaned up on the source. Running the step again continues its work.
    POST "/v1/site-import-runs/{run}/cancel" [Administer] { freshness: Some(Freshness::BestEffort) }
    cancel_run(writer, run: NumericPath<u64>("Its id")) -> SiteImportRunView
        => site_imports::cancel_run(&writer, &run)?;
}

//! `/v1/jobs`: storage jobs.

use hostd_api::read::ReadQuery;
use hostd_api::storage::JobView;
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::jobs;

routes! {
    tag: "jobs";

    /// Lists the last 512 finished jobs and all unfinished ones.
    GET "/v1/jobs" [FilteredRead, VmCreate, VmEdit, DiskManage]
    list(reader, query: Query<ReadQuery>, paging: Paging<JobView>) -> DocumentedAs(List<JobView>)
        => paging.respond(jobs::list(&reader, &query).await?).await?;

    /// One job.
    GET "/v1/jobs/{job}" [FilteredRead, VmCreate, VmEdit, DiskManage] { path_first: true }
    show(reader, job: Path("Its id"), query: Query<ReadQuery>) -> Item<JobView>
        => jobs::show(&reader, &job, &query).await?;

    /// Cancels a job immediately and removes its partial results.
    POST "/v1/jobs/{job}/cancel" [Create, DiskManage]
    cancel(writer, job: Path("Its id"), _: Body<EmptyBody>) -> WriteResponse
        => jobs::cancel(&writer, &job).await?;
}

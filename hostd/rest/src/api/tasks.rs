//! `/v1/tasks`: jobs, backups, migrations and the other long operations.

use hostd_api::read::ReadQuery;
use hostd_api::task::TaskView;
use hostd_api::write::WriteResponse;

use super::route::routes;
use crate::operations::tasks;

routes! {
    tag: "tasks";

    /// Lists the active tasks and then the last 1000 finished ones, each newest first.
    ///
    /// It omits jobs that start as a step of another task, and cleanup jobs that have not failed.
    GET "/v1/tasks" [FilteredRead]
    list(reader, query: Query<ReadQuery>, paging: Paging<TaskView>) -> DocumentedAs(List<TaskView>)
        => paging.respond(tasks::list(&reader, &query).await?).await?;

    /// One task. To wait for it, poll until its state is neither `queued` nor `running`.
    GET "/v1/tasks/{task}" [FilteredRead]
    show(reader, task: Path("Its id, such as job-412"), query: Query<ReadQuery>) -> Item<TaskView>
        => tasks::show(&reader, &task, &query).await?;

    /// Cancels an active task. It needs the same permission as the cancel route of the task's kind.
    POST "/v1/tasks/{task}/cancel" [Take]
    cancel(writer, task: Path("Its id, such as job-412")) -> WriteResponse
        => tasks::cancel(&writer, &task).await?;
}

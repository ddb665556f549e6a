//! Short requests to the backup worker, for which an API client waits.

use std::time::Duration;

use backup_protocol::{Access, FailureKind, Operation, Request, Response};
use hostd_api::Problem;
use hostd_api::problem::Code;
use storage::backup_worker::WorkerError;

use super::find_repository;
use crate::host::Host;
use crate::power::secrets;
use crate::storage::backup::run_worker;
use crate::work_limit::WorkLimit;

const MESSAGE_BYTES_MAX: usize = 2048;

/// The time without progress. It is shorter than a client's timeout, so that the client gets the cause.
const TIMEOUT: Duration = Duration::from_secs(25);
/// Each worker derives a key, which takes a CPU and over 100 MiB for a moment.
static WORKERS: WorkLimit = WorkLimit::new("requests to backup repositories", 4, Duration::from_secs(5));

pub(super) async fn call(access: &Access, operation: Operation) -> Result<Response, Problem> {
    let permit = WORKERS.acquire().await?;
    let request = Request { access: access.clone(), operation };
    run_worker(request, TIMEOUT, permit).await.map_err(|error| {
        let code = match &error {
            WorkerError::Failed(failure) if failure.kind == FailureKind::NotFound => Code::NotFound,
            WorkerError::Failed(failure) if failure.kind == FailureKind::WrongKey => Code::BadRequest,
            _ => Code::StorageFailed,
        };
        Problem::new(code, crate::text::one_line(&error.to_string(), MESSAGE_BYTES_MAX))
    })
}

/// The stored name of a repository, and the access to it.
pub(super) async fn open(host: &Host, repository: &str) -> Result<(String, Access), Problem> {
    let fold = host.member.read_linearizable().await?;
    let name = find_repository(&fold.state, repository)?;
    let secrets = repository_secrets(host, &name).await?;
    let access = host.storage.access_by_name(&fold.state, &name, secrets).ok_or_else(unexpected_response)?;
    Ok((name, access))
}

pub(super) async fn repository_secrets(host: &Host, name: &str) -> Result<(String, Option<String>), Problem> {
    let key_error = |cause| Problem::new(Code::Retry, format!("cannot get the key of repository {name}: {cause}"));
    secrets::fetch_repository_secrets(host.member.node(), name).await.map_err(key_error)
}

pub(super) fn unexpected_response() -> Problem {
    Problem::new(Code::Internal, "the backup worker's response does not fit the request").action("restart hostd")
}

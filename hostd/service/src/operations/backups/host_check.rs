//! Checks that every host reaches a repository that was just added, and that its location is a safe one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use backup_protocol::{Operation, Response};
use bytes::Bytes;
use consensus::node::PeerHandler;
use consensus::transport::{PeerKind, RequestRejection, TransportError};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use hostd_api::Problem;
use hostd_api::problem::Code;
use serde::{Deserialize, Serialize};
use statemachine::backup::RepositoryLocation;
use statemachine::storage::DomainPlace;
use statemachine::view::is_up;
use statemachine::{HostId, reasons};

use super::mount_check::DirectoryMount;
use super::worker;
use crate::host::Host;
use crate::peer::kind;
use crate::storage::run_on_thread;

/// The client's request lasts this much longer if a host hangs, and a host that forwards it waits for ten seconds.
const CHECK_TIMEOUT: Duration = Duration::from_secs(6);

#[derive(Serialize, Deserialize)]
struct CheckRequest {
    repository: String,
    /// A site file that the repository must have.
    #[serde(rename = "marker")]
    probe_file: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct CheckResult {
    /// Why the host cannot use the repository.
    error: Option<String>,
    /// Absent for NFS and S3.
    mount: Option<DirectoryMount>,
}

/// Lets other hosts request this host's check of a repository.
pub fn register_peer_handler(host: &Arc<Host>) {
    host.add_peer_route(kind::REPOSITORY_CHECK, Arc::new(CheckHandler(Arc::downgrade(host))));
}

/// The key of a new repository opens no other one. That of an imported one also opens its copies, which a directory of
/// the same name can be, so the hosts must find a file that is written now.
pub(super) async fn warnings(host: Arc<Host>, repository: String, is_imported: bool) -> Vec<String> {
    let fold = host.member.read_linearizable().await.unwrap_or_else(|_| host.member.current_fold());
    let state = &fold.state;
    let Some(location) = state.repositories.get(&repository).map(|it| &it.location) else { return Vec::new() };
    let hosts: Vec<_> = state.hosts.iter().filter(|(id, _)| !state.is_witness(**id)).collect();
    let may_be_copy = is_imported && hosts.len() > 1 && matches!(location, RepositoryLocation::Directory { .. });
    let mut probe_file = may_be_copy.then(|| format!("probe.{}", uuid::Uuid::new_v4()));
    let mut marker_error = None;
    if let Some(name) = probe_file.clone()
        && let Err(problem) = write_site_files(&host, &repository, vec![name], Vec::new()).await
    {
        (probe_file, marker_error) = (None, Some(problem.detail));
    }
    let request = CheckRequest { repository, probe_file };
    let mut checks = Vec::new();
    for (id, _) in &hosts {
        checks.push(check_on_host(&host, **id, is_up(state, **id), &request));
    }
    let results = join_all(checks).await;
    if let Some(probe_file) = request.probe_file.clone()
        && let Err(problem) = write_site_files(&host, &request.repository, Vec::new(), vec![probe_file]).await
    {
        tracing::warn!("cannot remove the probe file of repository {}: {}", request.repository, problem.detail);
    }

    let (mut findings, mut directories) = (BTreeMap::<Finding, Vec<&str>>::new(), Vec::new());
    for ((id, host_record), result) in hosts.iter().zip(results) {
        let mut add = |finding: Finding| findings.entry(finding).or_default().push(host_record.name.as_str());
        let CheckResult { error, mount } = match result {
            Ok(result) => result,
            Err(cause) => {
                add(Finding::Unchecked(cause));
                continue;
            }
        };
        match (error, &marker_error) {
            (Some(cause), _) => add(Finding::Unusable(cause)),
            (None, Some(cause)) if **id != host.member.local_host_id() => add(Finding::Unchecked(cause.clone())),
            (None, _) => {}
        }
        let Some(DirectoryMount { directory, is_on_root, missing_mount }) = mount else { continue };
        directories.push(directory);
        match missing_mount {
            Some(path) => add(Finding::Unmounted(path)),
            None if is_on_root && hosts.len() > 1 => add(Finding::OnRootFilesystem),
            None => {}
        }
    }
    let mut warnings: Vec<String> = findings.into_iter().map(|(finding, hosts)| finding.warning_text(hosts)).collect();
    let domains =
        state.domains.values().filter(|domain| domain_contains_repository(&domain.location, location, &directories));
    warnings.extend(domains.map(|domain| reasons::repository_in_domain(&domain.name)));
    warnings
}

/// Hosts with the same finding share a warning.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Finding {
    Unusable(String),
    Unmounted(PathBuf),
    OnRootFilesystem,
    Unchecked(String),
}

impl Finding {
    fn warning_text(&self, mut hosts: Vec<&str>) -> String {
        hosts.sort_unstable();
        let hosts = hosts.join(", ");
        match self {
            Finding::Unusable(cause) => reasons::repository_unusable_on_hosts(&hosts, cause),
            Finding::Unmounted(path) => reasons::repository_unmounted(&path.display(), &hosts),
            Finding::OnRootFilesystem => reasons::repository_on_root(&hosts),
            Finding::Unchecked(cause) => reasons::repository_unchecked_on_hosts(&hosts, cause),
        }
    }
}

/// `directories` are the repository's paths on the hosts, without symbolic links.
fn domain_contains_repository(domain: &DomainPlace, repository: &RepositoryLocation, directories: &[PathBuf]) -> bool {
    match (domain, repository) {
        (
            DomainPlace::Local { path: domain_root, .. } | DomainPlace::Shared { path: domain_root },
            RepositoryLocation::Directory { path },
        ) => Path::new(path).starts_with(domain_root) || directories.iter().any(|it| it.starts_with(domain_root)),
        (DomainPlace::Nfs { export: domain_root, .. }, RepositoryLocation::Nfs { export, .. }) => {
            Path::new(export).starts_with(domain_root)
        }
        _ => false,
    }
}

/// Creates the empty files `names`, and deletes the others.
async fn write_site_files(
    host: &Host,
    repository: &str,
    names: Vec<String>,
    delete: Vec<String>,
) -> Result<(), Problem> {
    let failed = |cause: String| Problem::new(Code::StorageFailed, cause);
    let (_, access) = worker::open(host, repository).await?;
    let staging = crate::backup::staging_with_empty_files(host.member.data_dir(), &names).map_err(failed)?;
    worker::call(&access, Operation::SiteWrite { directory: staging.path().to_owned(), names, delete }).await.map(drop)
}

/// An error is the reason why the host was not checked.
async fn check_on_host(
    local_host: &Host,
    host: HostId,
    is_up: bool,
    request: &CheckRequest,
) -> Result<CheckResult, String> {
    if !is_up && host != local_host.member.local_host_id() {
        return Err(reasons::REPOSITORY_CHECK_HOST_DOWN.to_owned());
    }
    let body = Bytes::from(serde_json::to_vec(request).map_err(|error| error.to_string())?);
    match local_host.member.node().peer_call(host, kind::REPOSITORY_CHECK, body, CHECK_TIMEOUT).await {
        Ok(response) => serde_json::from_slice(&response).map_err(|error| format!("malformed response: {error}")),
        Err(TransportError::Rejected { why: cause, .. } | TransportError::Unreachable { why: cause, .. }) => Err(cause),
        Err(TransportError::Timeout { .. }) => Err(reasons::REPOSITORY_CHECK_TIMEOUT.to_owned()),
        Err(error) => Err(error.to_string()),
    }
}

async fn check_locally(host: &Host, request: CheckRequest) -> Result<CheckResult, Problem> {
    let (name, access) = worker::open(host, &request.repository).await?;
    let worker_failures = [Code::StorageFailed, Code::NotFound, Code::BadRequest];
    let error = match worker::call(&access, Operation::SiteList).await {
        Ok(Response::SiteFiles(names)) => {
            request.probe_file.filter(|marker| !names.contains(marker)).map(|_| reasons::REPOSITORY_IS_COPY.to_owned())
        }
        Ok(_) => return Err(worker::unexpected_response()),
        Err(problem) if worker_failures.iter().any(|code| problem.code() == code.as_str()) => Some(problem.detail),
        Err(problem) => return Err(problem),
    };
    let location = host.member.current_fold().state.repositories.get(&name).map(|it| it.location.clone());
    let mount = match location {
        // Resolving the path blocks for as long as its file server hangs.
        Some(RepositoryLocation::Directory { path }) => {
            run_on_thread(move || Ok(DirectoryMount::inspect(Path::new(&path)))).await.ok()
        }
        _ => None,
    };
    Ok(CheckResult { error, mount })
}

struct CheckHandler(Weak<Host>);

impl PeerHandler for CheckHandler {
    fn call(&self, _: HostId, _: PeerKind, body: Bytes) -> BoxFuture<'static, Result<Bytes, RequestRejection>> {
        let host: Option<Arc<Host>> = self.0.upgrade();
        async move {
            let malformed = |error: serde_json::Error| RequestRejection::new(error.to_string());
            let host = host.ok_or_else(|| RequestRejection::new("this hostd is stopping"))?;
            let request: CheckRequest = serde_json::from_slice(&body).map_err(malformed)?;
            let result =
                check_locally(&host, request).await.map_err(|problem| RequestRejection::new(problem.detail))?;
            serde_json::to_vec(&result).map(Bytes::from).map_err(malformed)
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_domain_contains_the_repositories_below_its_path_or_export() {
        let directory = |path: &str| RepositoryLocation::Directory { path: path.to_owned() };
        let shared = DomainPlace::Shared { path: "/srv/vms".to_owned() };
        assert!(domain_contains_repository(&shared, &directory("/srv/vms/backup"), &[]));
        assert!(domain_contains_repository(&shared, &directory("/link"), &[PathBuf::from("/srv/vms/backup")]));
        assert!(!domain_contains_repository(&shared, &directory("/srv/vms-backup"), &[]));

        let export = |export: &str| RepositoryLocation::Nfs { export: export.to_owned(), version: None };
        let nfs = DomainPlace::Nfs { export: "nas:/vms".to_owned(), version: None };
        assert!(domain_contains_repository(&nfs, &export("nas:/vms/backup"), &[]));
        assert!(!domain_contains_repository(&nfs, &export("nas2:/vms/backup"), &[]));
    }
}

//! The leader's continuous work on each backup repository. Each kind has one task per repository, so that a stalled
//! repository delays no other.
//!
//! - [`site`]: uploads the log.
//! - [`claims`]: reads and writes the failover claims. [`updates`]: orders the updates of standby VMs.
//! - [`holds`]: keeps other sites from removing the backups that this site reads.
//! - [`suspects`]: starts a verification after a failed read, or when a backup has vanished.

pub(crate) mod claims;
mod holds;
pub(crate) mod report;
mod site;
mod suspects;
mod updates;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use backup_protocol::{Access, Operation, Request, Response};
use futures::FutureExt;
use statemachine::command::{self, Actor, Command};
use statemachine::fold::Decision;
use tempfile::TempDir;
use tokio_util::sync::DropGuard;

use crate::background::{Pass, PassResult, Task};
use crate::member::Member;
use crate::power::secrets;
use crate::storage::Storage;
use crate::storage::backup::run_worker;

/// The triggers of a repository visit all its replicas, so they are rate-limited.
const MIN_PASS_GAP: Duration = Duration::from_millis(200);
/// How often a repository is read for changes of other sites, and gets those of this site.
const SYNC_INTERVAL: Duration = Duration::from_secs(20);
const WORKER_IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// In the data directory, for files on their way to and from a repository.
const STAGING_DIRECTORY: &str = "backup-staging";
const UNEXPECTED_RESPONSE: &str = "the backup worker's response does not fit the request; restart hostd";

type Result<T> = std::result::Result<T, String>;

pub(crate) async fn start(member: Arc<Member>, storage: Arc<Storage>) {
    // What a killed hostd has left.
    let _ = tokio::fs::remove_dir_all(member.data_dir().join(STAGING_DIRECTORY)).await;
    let tasks = RepositoryTasks { member: member.clone(), storage, running: BTreeMap::new() };
    let task = Task::with_reset("offsite", SYNC_INTERVAL, tasks, |it| it.pass().boxed(), |it| it.running.clear())
        .leader_only(member.node().leadership())
        .on_change(member.node().leadership())
        .on_change(member.node().watch_fold());
    member.tasks().spawn(task.min_gap(MIN_PASS_GAP));
}

struct RepositoryTasks {
    member: Arc<Member>,
    storage: Arc<Storage>,
    running: BTreeMap<String, DropGuard>,
}

impl RepositoryTasks {
    async fn pass(&mut self) -> PassResult {
        let (member, fold) = (&self.member, self.member.current_fold());
        let may_run = !fold.state.is_witness(member.local_host_id());
        self.running.retain(|name, _| may_run && fold.state.repositories.contains(name));
        for (name, _) in fold.state.repositories.iter().filter(|_| may_run) {
            self.running.entry(name.clone()).or_insert_with(|| {
                let stop = member.cancel_token().child_token();
                let link =
                    RepositoryClient { member: member.clone(), storage: self.storage.clone(), name: name.clone() };
                for task in [site::task, claims::task, holds::task, updates::task, suspects::task].map(|it| it(&link)) {
                    // A pass starts worker processes, so only the tests that need it shorten the interval.
                    member
                        .tasks()
                        .with_shutdown(&stop)
                        .spawn(task.with_subject(name).min_gap(MIN_PASS_GAP).without_time_scale());
                }
                stop.drop_guard()
            });
        }
        Ok(Pass::Done)
    }
}

fn sync_interval() -> Duration {
    let test_override = std::env::var("QUORATE_TEST_SYNC_MS").ok().filter(|_| cfg!(debug_assertions));
    test_override.and_then(|ms| ms.parse().ok()).map_or(SYNC_INTERVAL, Duration::from_millis)
}

pub(crate) fn create_staging_dir(data_dir: &std::path::Path) -> Result<TempDir> {
    let parent = data_dir.join(STAGING_DIRECTORY);
    let created = std::fs::create_dir_all(&parent).and_then(|()| tempfile::tempdir_in(&parent));
    created.map_err(|error| format!("cannot create a directory in {}: {error}", parent.display()))
}

pub(crate) fn staging_with_empty_files(data_dir: &std::path::Path, names: &[String]) -> Result<TempDir> {
    let staging = create_staging_dir(data_dir)?;
    let staged = names.iter().try_for_each(|name| std::fs::write(staging.path().join(name), ""));
    staged.map_err(|error| format!("cannot write to {}: {error}", staging.path().display()))?;
    Ok(staging)
}

/// This host's access to the log and to one repository.
#[derive(Clone)]
pub(crate) struct RepositoryClient {
    pub member: Arc<Member>,
    pub storage: Arc<Storage>,
    pub name: String,
}

impl RepositoryClient {
    async fn access(&self) -> Result<Access> {
        let secrets = secrets::fetch_repository_secrets(self.member.node(), &self.name).await?;
        let access = self.storage.access_by_name(&self.member.current_fold().state, &self.name, secrets);
        access.ok_or_else(|| "the repository was removed".to_owned())
    }

    async fn call(&self, operation: Operation) -> Result<Response> {
        let request = Request { access: self.access().await?, operation };
        run_worker(request, WORKER_IDLE_TIMEOUT, ()).await.map_err(|error| error.to_string())
    }

    async fn site_files(&self, operation: Operation) -> Result<Vec<String>> {
        match self.call(operation).await? {
            Response::SiteFiles(names) => Ok(names),
            _ => Err(UNEXPECTED_RESPONSE.to_owned()),
        }
    }

    /// For files whose name is their whole content. Returns the new listing.
    async fn write_empty_files(&self, names: Vec<String>, delete: Vec<String>) -> Result<Vec<String>> {
        let staging = staging_with_empty_files(self.member.data_dir(), &names)?;
        self.site_files(Operation::SiteWrite { directory: staging.path().to_owned(), names, delete }).await
    }

    fn create_staging_dir(&self) -> Result<TempDir> {
        create_staging_dir(self.member.data_dir())
    }

    /// Returns whether the command has changed anything.
    async fn propose_if_changed(&self, command: impl Into<Command>) -> Result<bool> {
        let origin = self.member.local_host_id();
        let request =
            command::Request { actor: Actor::LeaderTask(origin), origin, idempotency: None, command: command.into() };
        if let Decision::NoChange(_) = self.member.current_fold().decide(&request, self.member.now_ms()) {
            return Ok(false);
        }
        self.member
            .propose(request.actor, None, request.command)
            .await
            .map(|_| true)
            .map_err(|it| it.detail_with_action())
    }

    /// An error as the log records it.
    fn failure_detail(&self, cause: &str) -> String {
        crate::text::detail(&statemachine::reasons::failed_on_host(
            &self.member.configured_name_and_address().0,
            &cause,
        ))
    }
}

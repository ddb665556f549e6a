//! The leader's task that refreshes image sources, one at a time (ADR 95). A child process downloads and uploads each
//! image, so hostd parses no response of a server.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use hostd_api::SecretText;
use hostd_api::rows::Message;
use hostd_api::storage::ImageFetchOrder;
use statemachine::command::{Actor, StorageCommand};
use statemachine::storage::{DiskId, GIB, ImageRefreshOutcome, SealedUrl};
use statemachine::{Fold, State};
use tokio::time::Instant;

use crate::background::{Pass, PassResult, Task};
use crate::member::Member;
use crate::metrics::Metrics;
use crate::power::secrets;
use crate::site_import::arguments::{Invocation, SiteConnection, private_directory};
use crate::site_import::process;
use crate::text;

const LOW_SPACE_DIVISOR: u64 = 10;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A server that sends slowly must not block the other sources forever.
const TIMEOUT_HOURS: u64 = 12;
/// Where the child process unpacks, because it gets no `TMPDIR`.
const TEMPORARY_DIRECTORY: &str = "/var/tmp";
/// That file system usually has the log too, so a download leaves this much free, or a tenth of a small one.
const FREE_BYTES_MIN: u64 = 2 * GIB;

struct Refresher {
    member: Arc<Member>,
    socket: PathBuf,
    /// The parent of the directories with the decrypted URLs.
    directory: PathBuf,
}

pub(crate) fn task(member: Arc<Member>, socket: PathBuf, directory: PathBuf) -> Task {
    let (leadership, folds) = (member.node().leadership(), member.node().watch_fold());
    let requested_count = |fold: &Arc<Fold>| fold.state.image_sources.values().filter(|it| it.is_requested).count();
    Task::new("image-refresh", CHECK_INTERVAL, Refresher { member, socket, directory }, |it| it.pass().boxed())
        .leader_only(leadership)
        .on_change_of(folds, requested_count)
}

impl Refresher {
    /// A failed download is recorded with its source, and does not fail the pass.
    async fn pass(&self) -> PassResult {
        let fold = self.member.current_fold();
        let Some(name) = fold.state.due_image_source(self.member.now_ms()).cloned() else { return Ok(Pass::Done) };
        // The child process needs the API, which starts after this task.
        if fold.state.is_witness(self.member.local_host_id())
            || tokio::net::UnixStream::connect(&self.socket).await.is_err()
        {
            return Ok(Pass::Skipped);
        }
        drop(fold);
        self.propose(&name, StorageCommand::ImageRefreshStart { name: name.clone() }).await?;
        let Some(disk) = self.staged_disk(&name) else { return Ok(Pass::Skipped) };
        let outcome = self.fetch(&name, disk).await;
        let outcome = outcome.unwrap_or_else(|cause| ImageRefreshOutcome::Failed(text::detail(&cause)));
        // The next leader repeats a refresh that a shutdown has interrupted.
        if self.staged_disk(&name) == Some(disk) && !self.member.cancel_token().is_cancelled() {
            self.propose(&name, StorageCommand::ImageRefreshEnd { name: name.clone(), disk, outcome }).await?;
        }
        Ok(Pass::RunAgainAfter(Duration::ZERO))
    }

    fn staged_disk(&self, name: &str) -> Option<DiskId> {
        self.member.current_fold().state.image_sources.get(name)?.staged
    }

    async fn propose(&self, name: &str, command: StorageCommand) -> Result<(), String> {
        let result = self.member.propose(Actor::LeaderTask(self.member.local_host_id()), None, command.into()).await;
        result.map(drop).map_err(|problem| format!("cannot record the refresh of image {name}: {}", problem.detail))
    }

    fn fetch_request(&self, name: &str, disk: DiskId) -> Result<ImageFetchOrder, String> {
        let fold = self.member.current_fold();
        let settings = &fold.state.image_sources.get(name).ok_or("the image source was deleted")?.settings;
        let decrypt_url = |url: &SealedUrl| {
            secrets::decrypt_named(&self.member, secrets::IMAGE_URL, name, &url.sealed).map(SecretText::new)
        };
        Ok(ImageFetchOrder {
            url: decrypt_url(&settings.url)?,
            checksum_url: settings.checksum_url.as_ref().map(decrypt_url).transpose()?,
            known_checksum: fold.state.current_image(name).map(|(_, version)| version.checksum.clone()),
            disk,
            domain: settings.domain,
        })
    }

    async fn fetch(&self, name: &str, disk: DiskId) -> Result<ImageRefreshOutcome, String> {
        let directory_error = |error: std::io::Error| format!("cannot use {}: {error}", self.directory.display());
        let work_directory = private_directory(&self.directory).map_err(directory_error)?;
        let request_json = serde_json::to_vec(&self.fetch_request(name, disk)?).map_err(|error| error.to_string())?;
        std::fs::write(work_directory.path().join(ImageFetchOrder::FILE), request_json).map_err(directory_error)?;
        let command = vec!["--output=json".into(), "image-source".into(), "fetch".into(), work_directory.path().into()];
        let site = SiteConnection::Socket(self.socket.clone());
        let invocation = Invocation::for_command(&self.directory, &site, command).map_err(directory_error)?;
        let program = common::program::sibling_binary("quorate");
        // Dropping the future terminates the child process.
        tokio::select! {
            result = process::run_without_output(&program, invocation, self.member.cancel_token()) => {
                result.map_err(|stderr| process::extract_error(&stderr))?;
            }
            why = self.wait_for_abort_reason(name, disk) => return Err(why),
        }
        let outcome =
            std::fs::read(work_directory.path().join(ImageFetchOrder::OUTCOME_FILE)).map_err(directory_error)?;
        serde_json::from_slice(&outcome).map_err(|error| format!("the result is invalid: {error}; restart hostd"))
    }

    async fn wait_for_abort_reason(&self, name: &str, disk: DiskId) -> String {
        let deadline = Instant::now() + Duration::from_secs(TIMEOUT_HOURS * 3600);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.staged_disk(name) != Some(disk) {
                return "another refresh has superseded it".to_owned();
            }
            if is_nearly_full(Path::new(TEMPORARY_DIRECTORY)) {
                return format!("{TEMPORARY_DIRECTORY} on the leader is nearly full; free space for the image there");
            }
            if Instant::now() >= deadline {
                return format!(
                    "it has not finished in {TIMEOUT_HOURS} hours; check the server and `quorate job list`"
                );
            }
        }
    }
}

fn is_nearly_full(directory: &Path) -> bool {
    rustix::fs::statvfs(directory).is_ok_and(|it| {
        it.f_bavail.saturating_mul(it.f_frsize) < FREE_BYTES_MIN && it.f_bavail < it.f_blocks / LOW_SPACE_DIVISOR
    })
}

pub(crate) fn alarms(state: &State) -> impl Iterator<Item = Message> {
    state.image_sources.iter().filter_map(|(name, source)| {
        let cause = source.failure.clone()?;
        let text = format!(
            "cannot refresh image {name}: {cause}; its versions are unchanged; retry with `quorate image-source refresh \
             {name}`"
        );
        Some(Message::new("image-refresh-fails", [("image", name.clone()), ("why", cause)], text))
    })
}

pub(crate) fn set_metrics(metrics: &Metrics, state: &State) {
    metrics.image_refresh_failed.reset();
    for (name, source) in state.image_sources.iter() {
        metrics.image_refresh_failed.with_label_values(&[name.as_str()]).set(i64::from(source.failure.is_some()));
    }
}

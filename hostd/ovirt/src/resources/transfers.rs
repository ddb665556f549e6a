//! Image transfers. Each is an annotation of the site, so every host can continue it. An upload is an overwrite job.

use hostd_api::storage::{DiskExtents, JobStatus, JobView};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use statemachine::state::Annotations;
use uuid::Uuid;

use super::{backups, disks};
use crate::call::{Call, SHORT_WAIT, with_prefix};
use crate::collection::Collection;
use crate::site::if_visible;
use crate::wire::{Tree, reference};
use crate::{Fault, Result, Site};

const KEY_PREFIX: &str = "ovirt/transfer/";
/// Clients poll for the last phase, so this many ended transfers are kept.
const ENDED_MAX: usize = 128;
/// Downloads that are never finalized must not fill the site's annotations.
const DOWNLOADS_MAX: usize = 512;
/// When an abandoned transfer is forgotten. Its job is canceled at the same age.
const TRANSFER_LIFETIME_S: i64 = 7 * 24 * 3600;

#[derive(Serialize, Deserialize)]
pub(crate) struct Transfer {
    pub(crate) disk: Uuid,
    pub(crate) bytes: u64,
    pub(crate) direction: Direction,
    backup: Option<Uuid>,
    request: Request,
    changed_s: i64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Direction {
    Upload {
        job: u64,
    },
    /// The `etag` makes reads fail if a guest starts and changes the disk.
    Download {
        source: Source,
        etag: String,
    },
}

/// Snapshot ids.
#[derive(Default, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Source {
    pub(crate) snapshot: Option<Uuid>,
    pub(crate) since: Option<Uuid>,
}

/// The client's last request.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Request {
    Transfer,
    Pause,
    Finalize,
    Cancel,
}

pub(super) fn collections() -> Vec<Collection> {
    let get =
        |call: Call| async move { Transfer::load(&call, call.item.id()).await?.render(&call, call.item.id()).await };
    let transfers = Collection::new("imagetransfers", "image_transfer", list)
        .on_get(get)
        .on_add(add)
        .action("cancel", |call| change(call, Request::Cancel))
        // A ticket lasts as long as its session.
        .action("extend", |_| async { Ok(()) })
        .action("finalize", |call| change(call, Request::Finalize))
        .action("pause", |call| change(call, Request::Pause))
        .action("resume", |call| change(call, Request::Transfer));
    vec![transfers]
}

impl Source {
    pub(crate) fn query(self, with_since: bool) -> String {
        let pairs = [("snapshot", self.snapshot), ("since", self.since.filter(|_| with_since))];
        pairs.iter().filter_map(|(name, id)| Some(format!("{name}={}", (*id)?))).collect::<Vec<_>>().join("&")
    }
}

impl Transfer {
    async fn all(site: &Site) -> Result<Vec<(String, Transfer)>> {
        let annotations = site.site_annotations().await?;
        let parse = |(id, text): (&str, &str)| Some((id.to_owned(), serde_json::from_str(text).ok()?));
        Ok(with_prefix(&annotations, KEY_PREFIX).filter_map(parse).collect())
    }

    pub(crate) async fn load(site: &Site, id: &str) -> Result<Transfer> {
        let annotations = site.site_annotations().await?;
        Transfer::find(&annotations, id).ok_or_else(|| Fault::not_found("image transfer", id))
    }

    pub(crate) fn find(annotations: &Annotations, id: &str) -> Option<Transfer> {
        serde_json::from_str(annotations.get(&format!("{KEY_PREFIX}{id}"))?).ok()
    }

    pub(crate) async fn phase(&self, site: &Site) -> Result<&'static str> {
        let job = match self.direction {
            Direction::Upload { job } => Some(if_visible(site.read_item::<JobView>(&format!("jobs/{job}")).await)?),
            Direction::Download { .. } => None,
        };
        Ok(match (job, self.request) {
            (Some(Some(job)), _) if job.status == JobStatus::Done => "finished_success",
            (Some(Some(job)), _) if job.status == JobStatus::Failed => "finished_failure",
            // The site remembers only the last jobs.
            (Some(None), Request::Finalize) => "unknown",
            (Some(None), _) | (_, Request::Cancel) => "finished_failure",
            (Some(_), Request::Finalize) => "finalizing_success",
            (None, Request::Finalize) => "finished_success",
            (_, Request::Pause) => "paused_user",
            (Some(Some(job)), _) if job.detail.as_deref() != Some(JobView::ACCEPTS_WRITES) => "initializing",
            (_, Request::Transfer) => "transferring",
        })
    }

    async fn render(&self, call: &Call, id: &str) -> Result<Value> {
        let phase = self.phase(call).await?;
        let url = if self.has_ended() { None } else { Some(call.backend.transfer_url(id)?) };
        Ok(json!({
            "id": id, "phase": phase, "format": "raw", "shallow": false, "transfer_url": url, "proxy_url": url,
            "direction": if matches!(self.direction, Direction::Upload { .. }) { "upload" } else { "download" },
            "disk": reference("disks", self.disk), "image": {"id": self.disk},
            "backup": self.backup.map(|id| json!({"id": id})), "host": call.host_reference(call.environment.host),
        }))
    }

    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.request, Request::Finalize | Request::Cancel)
    }

    /// Also forgets old transfers.
    async fn save(mut self, call: &Call, id: &str) -> Result {
        self.changed_s = call.environment.now.as_second();
        let (mut all, mut values) = (Transfer::all(call).await?, json!({}));
        let (mut ended, mut downloads) = (0..ENDED_MAX, 0..DOWNLOADS_MAX);
        all.sort_by_key(|(_, it)| std::cmp::Reverse(it.changed_s));
        for (id, other) in all {
            let is_surplus = match other.direction {
                _ if other.has_ended() => ended.next().is_none(),
                Direction::Download { .. } => downloads.next().is_none(),
                Direction::Upload { .. } => false,
            };
            if is_surplus || self.changed_s.saturating_sub(other.changed_s) > TRANSFER_LIFETIME_S {
                values[format!("{KEY_PREFIX}{id}")] = "".into();
            }
        }
        values[format!("{KEY_PREFIX}{id}")] = json!(self).to_string().into();
        call.annotate_site(values).await
    }
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let mut all = Vec::new();
    for (id, transfer) in Transfer::all(&call).await? {
        all.push(transfer.render(&call, &id).await?);
    }
    Ok(all)
}

async fn add(call: Call) -> Result<String> {
    let input = &call.input;
    input.accept_hints(&["host", "inactivity_timeout", "timeout_policy"]);
    let is_upload = input.choice("direction", &[("upload", true), ("download", false)])?.unwrap_or(true);
    let (is_cow, backup) = (input.choice("format", disks::FORMATS)?, input.uuid("backup/id")?);
    if backup.is_some() {
        input.take("backup");
    }
    let disk = call.referenced(if input.has("disk") { "disk" } else { "image" }, "disks").await?;
    call.finish_input()?;
    let disk = disk.ok_or_else(|| input.missing("disk"))?;
    // Without a format, oVirt transfers the file of the top volume as it is.
    if is_cow.unwrap_or(backup.is_none() && disk["format"] == "cow") {
        return Err(input.invalid("format", "must be `raw`, which transfers the content as the guest sees it"));
    }
    let (path, mut bytes) = (format!("disks/{}", disk.id()), disk["_bytes"].as_u64().unwrap_or(0));
    let source = match backup {
        Some(_) if is_upload => return Err(input.invalid("direction", "must be `download` for a backup")),
        Some(backup) => backups::source(&call, &backup.to_string(), &disk).await?,
        None => Source::default(),
    };
    let (direction, job) = if is_upload {
        let job = call.write("POST", &format!("{path}/overwrites"), json!({})).await?.seq.0;
        (Direction::Upload { job }, Some(job))
    } else {
        let extents = call.read(&format!("{path}/extents?{}", source.query(false))).await;
        let DiskExtents { etag, extents } = extents.map_err(|fault| match fault.status {
            409 if backup.is_none() && disk["status"] == "ok" => {
                Fault::conflict("the disk is in use; stop its VM, or download it from a backup")
            }
            _ => fault,
        })?;
        bytes = extents.last().map_or(0, |last| last.start + last.length);
        (Direction::Download { source, etag }, None)
    };
    let (id, disk) = (call.backend.new_id().to_string(), disk.id().parse().unwrap_or_default());
    let transfer = Transfer { disk, bytes, direction, backup, request: Request::Transfer, changed_s: 0 };
    let mut limit = SHORT_WAIT;
    while transfer.phase(&call).await? == "initializing" && call.wait(&mut limit).await {}
    if let Some(job) = job {
        call.wait_for_job(statemachine::Seq(job), Default::default()).await?;
    }
    let saved = transfer.save(&call, &id).await;
    if let Some(job) = job.filter(|_| saved.is_err()) {
        call.post(&format!("jobs/{job}/cancel"), json!({})).await?;
    }
    saved.map(|()| id)
}

async fn change(call: Call, request: Request) -> Result {
    let (transfer, phase) = (Transfer::load(&call, call.item.id()).await?, call.item.text("phase"));
    if request != transfer.request && transfer.has_ended()
        || request == Request::Finalize && phase == "finished_failure"
    {
        return Err(Fault::conflict(format!("the transfer is in the phase {phase}; start a new one")));
    }
    if let (Direction::Upload { job }, false) =
        (&transfer.direction, transfer.has_ended() || phase.starts_with("finished"))
    {
        match request {
            Request::Finalize => call.post(&format!("jobs/{job}/commit"), json!({})).await?,
            Request::Cancel => call.post(&format!("jobs/{job}/cancel"), json!({})).await?,
            Request::Transfer | Request::Pause => {}
        }
    }
    let job = if let Direction::Upload { job } = transfer.direction { Some(job) } else { None };
    Transfer { request, ..transfer }.save(&call, call.item.id()).await?;
    // The last step copies the disk, which can take longer than clients poll.
    match job.filter(|_| request == Request::Finalize) {
        Some(job) => call.finish_job(statemachine::Seq(job)).await,
        None => Ok(()),
    }
}

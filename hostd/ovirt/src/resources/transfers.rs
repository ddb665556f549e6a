//! Image transfers. Each is an annotation of the site, so every host can continue it. An upload is an overwrite job.

use hostd_api::storage::{DiskExtents, JobStatus, JobView, Qcow2Info};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use statemachine::state::Annotations;
use uuid::Uuid;

use super::{backups, disk_snapshots, disks};
use crate::call::{Call, JOB_START_TIMEOUT, with_prefix};
use crate::collection::Collection;
use crate::site::if_visible;
use crate::wire::{Tree, reference};
use crate::{Fault, Result, Site};

const KEY_PREFIX: &str = "ovirt/transfer/";
/// Clients poll for the last phase, so this many ended transfers are kept.
const ENDED_TRANSFERS_MAX: usize = 128;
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
    #[serde(rename = "changed_s")]
    updated_at_s: i64,
    #[serde(default)]
    pub(crate) options: Options,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Options {
    /// The data is a qcow2 file, and not the content that the guest sees.
    pub(crate) is_cow: bool,
    /// What has not changed since [`Source::since`] is reported as holes.
    pub(crate) is_shallow: bool,
    disk_snapshot: Option<Uuid>,
    /// These two have no effect: a transfer stays open until it ends or is forgotten.
    inactivity_timeout_s: Option<u32>,
    timeout_policy: Option<String>,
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
        .action("cancel", |call| apply_request(call, Request::Cancel))
        // A ticket lasts as long as its session.
        .action("extend", |_| async { Ok(()) })
        .action("finalize", |call| apply_request(call, Request::Finalize))
        .action("pause", |call| apply_request(call, Request::Pause))
        .action("resume", |call| apply_request(call, Request::Transfer));
    vec![transfers]
}

impl Source {
    pub(crate) fn query_string(self, with_since: bool) -> String {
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
        let Options { is_cow, is_shallow, disk_snapshot, inactivity_timeout_s, timeout_policy } = &self.options;
        Ok(json!({
            "id": id, "phase": phase, "transfer_url": url, "proxy_url": url, "shallow": is_shallow,
            "format": super::option_name(disks::IS_COW_BY_FORMAT, *is_cow), "snapshot": disk_snapshot.map(|id| json!({"id": id})),
            "inactivity_timeout": inactivity_timeout_s, "timeout_policy": timeout_policy.as_deref().unwrap_or("legacy"),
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
        self.updated_at_s = call.environment.now.as_second();
        let (mut transfers, mut values) = (Transfer::all(call).await?, json!({}));
        let (mut ended_budget, mut download_budget) = (0..ENDED_TRANSFERS_MAX, 0..DOWNLOADS_MAX);
        transfers.sort_by_key(|(_, it)| std::cmp::Reverse(it.updated_at_s));
        for (id, transfer) in transfers {
            let is_surplus = match transfer.direction {
                _ if transfer.has_ended() => ended_budget.next().is_none(),
                Direction::Download { .. } => download_budget.next().is_none(),
                Direction::Upload { .. } => false,
            };
            if is_surplus || self.updated_at_s.saturating_sub(transfer.updated_at_s) > TRANSFER_LIFETIME_S {
                values[format!("{KEY_PREFIX}{id}")] = "".into();
            }
        }
        values[format!("{KEY_PREFIX}{id}")] = json!(self).to_string().into();
        call.annotate_site(values).await
    }
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let mut items = Vec::new();
    for (id, transfer) in Transfer::all(&call).await? {
        items.push(transfer.render(&call, &id).await?);
    }
    Ok(items)
}

/// Consumes the reference to what is transferred. Returns the disk, and the disk snapshot if one is named.
async fn read_disk_and_snapshot(call: &Call) -> Result<(Value, Option<Value>)> {
    let (input, snapshot) = (&call.input, call.input.uuid("snapshot/id")?);
    let disk = call.optional_reference(if input.has("disk") { "disk" } else { "image" }, "disks").await?;
    let Some(id) = snapshot else {
        // An unsupported element explains more than the missing disk.
        return match disk {
            Some(disk) => Ok((disk, None)),
            None => call.reject_unread_input().and(Err(input.missing("disk"))),
        };
    };
    input.take("snapshot");
    let disk_snapshot = if_visible(disk_snapshots::find(call, &id.to_string()).await)?;
    let disk_snapshot =
        disk_snapshot.filter(|disk_snapshot| disk.as_ref().is_none_or(|disk| disk.id() == disk_snapshot["disk"].id()));
    let disk_snapshot =
        disk_snapshot.ok_or_else(|| input.invalid("snapshot", "must be an item of the disk's `disksnapshots`"))?;
    Ok((call.lookup("disks", disk_snapshot["disk"].id()).await?, Some(disk_snapshot)))
}

/// What a download outside a backup reads.
async fn download_source(call: &Call, disk: &Value, disk_snapshot: Option<Value>, is_shallow: bool) -> Result<Source> {
    let disk_snapshot = match disk_snapshot {
        None if is_shallow => disk_snapshots::snapshots_of_disk(call, disk).await?.pop().unwrap_or_default(),
        disk_snapshot => disk_snapshot.unwrap_or_default(),
    };
    let since = disk_snapshot.text("_parent_snapshot").parse().ok().filter(|_| is_shallow);
    Ok(Source { snapshot: disk_snapshot["snapshot"].id().parse().ok(), since })
}

/// The size of the data, and its etag.
async fn size_and_etag(call: &Call, disk: &Value, source: Source, is_cow: bool) -> Result<(u64, String)> {
    let path = |resource| format!("disks/{}/{resource}?{}", disk.id(), source.query_string(false));
    let measured = match is_cow {
        true => call.read(&path("qcow2-info")).await.map(|it: Qcow2Info| (it.bytes, it.etag)),
        false => call
            .read(&path("extents"))
            .await
            .map(|DiskExtents { etag, extents }| (extents.last().map_or(0, |last| last.start + last.length), etag)),
    };
    measured.map_err(|fault| match fault.status {
        409 if source.snapshot.is_none() && disk["status"] == "ok" => {
            Fault::conflict("the disk is in use; stop its VM, or download it from a backup or a snapshot")
        }
        _ => fault,
    })
}

async fn add(call: Call) -> Result<String> {
    let input = &call.input;
    input.ignore_elements(&["host"]);
    let is_upload = input.choice("direction", &[("upload", true), ("download", false)])?.unwrap_or(true);
    let (is_cow, backup) = (input.choice("format", disks::IS_COW_BY_FORMAT)?, input.uuid("backup/id")?);
    if backup.is_some() {
        input.take("backup");
    }
    let policy = input.choice("timeout_policy", &["legacy", "pause", "cancel"].map(|name| (name, name)))?;
    let (inactivity_timeout_s, is_shallow) = (input.number("inactivity_timeout")?, input.is_set("shallow")?);
    let (disk, disk_snapshot) = read_disk_and_snapshot(&call).await?;
    call.reject_unread_input()?;
    let options = Options {
        // Without a format, oVirt transfers the file of the volume as it is.
        is_cow: is_cow.unwrap_or(backup.is_none() && disk_snapshot.as_ref().unwrap_or(&disk)["format"] == "cow"),
        is_shallow: is_shallow && !is_upload && backup.is_none(),
        disk_snapshot: disk_snapshot.as_ref().and_then(|it| it.id().parse().ok()),
        inactivity_timeout_s,
        timeout_policy: policy.map(str::to_owned),
    };
    if options.is_cow && (options.is_shallow || backup.is_some()) {
        return Err(input.invalid("format", "must be `raw` for a backup or a shallow transfer"));
    }
    if is_upload && (backup.is_some() || disk_snapshot.as_ref().is_some_and(|it| !it["snapshot"].is_null())) {
        return Err(input.invalid("direction", "must be `download` for a backup or a snapshot"));
    }
    let (direction, bytes, job) = if is_upload {
        let body = json!({"format": options.is_cow.then_some("qcow2")});
        let job = call.write("POST", &format!("disks/{}/overwrites", disk.id()), body).await?.seq.0;
        let bytes = disk["_bytes"].as_u64().unwrap_or(0);
        let bytes = if options.is_cow { statemachine::storage::qcow2_file_limit(bytes) } else { bytes };
        (Direction::Upload { job }, bytes, Some(job))
    } else {
        let source = match backup {
            Some(backup) => backups::transfer_source(&call, &backup.to_string(), &disk).await?,
            None => download_source(&call, &disk, disk_snapshot, options.is_shallow).await?,
        };
        let (bytes, etag) = size_and_etag(&call, &disk, source, options.is_cow).await?;
        (Direction::Download { source, etag }, bytes, None)
    };
    let (id, disk) = (call.backend.new_id().to_string(), disk.id().parse().unwrap_or_default());
    let transfer = Transfer { disk, bytes, direction, backup, request: Request::Transfer, updated_at_s: 0, options };
    let mut remaining_wait = JOB_START_TIMEOUT;
    while transfer.phase(&call).await? == "initializing" && call.sleep_if_time_remains(&mut remaining_wait).await {}
    if let Some(job) = job {
        call.wait_for_job(statemachine::Seq(job), Default::default()).await?;
    }
    let saved = transfer.save(&call, &id).await;
    if let Some(job) = job.filter(|_| saved.is_err()) {
        call.post(&format!("jobs/{job}/cancel"), json!({})).await?;
    }
    saved.map(|()| id)
}

async fn apply_request(call: Call, request: Request) -> Result {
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
        Some(job) => call.await_job_completion(statemachine::Seq(job)).await,
        None => Ok(()),
    }
}

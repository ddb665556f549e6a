//! The data path of an image transfer, by the protocol of ovirt-imageio. hostd streams the bodies.

use std::sync::Arc;

use futures::future::BoxFuture;
use hostd_api::storage::{BlockChecksum, DiskExtents};
use serde::Deserialize;
use serde_json::{Value, json};
use statemachine::State;
use statemachine::state::AnnotatedObject;

use crate::resources::transfers::{Direction, Source, Transfer};
use crate::site::percent_encoded;
use crate::{Fault, Result, Site, parse_form};

const MAX_DOWNLOAD_READERS: u32 = 8;

pub struct Request {
    pub transfer: String,
    pub method: String,
    /// What follows the ticket in the path.
    pub resource: String,
    pub query: String,
    pub content_range: Option<String>,
    pub content_length: Option<u64>,
    /// Only that of a `PATCH`.
    pub body: Vec<u8>,
}

pub enum TransferAction {
    /// Respond with this JSON, or without a body if it is `null`.
    Respond(Value),
    /// Send the request's `Range` to this path below `/v1`, and return the response.
    Read { path: String, etag: String },
    /// Send the request's body to this path below `/v1`.
    Write { path: String },
}

#[derive(Deserialize)]
#[serde(tag = "op", rename_all = "lowercase")]
enum Operation {
    Zero {
        #[serde(default)]
        offset: u64,
        size: u64,
    },
    Flush,
}

pub fn translate(site: Arc<Site>, request: Request) -> BoxFuture<'static, Result<TransferAction>> {
    Box::pin(async move {
        // A busy host has not denied the ticket.
        let to_forbidden = |fault: Fault| if fault.status < 500 { Fault::new(403, fault.detail) } else { fault };
        let transfer = Transfer::load(&site, &request.transfer).await.map_err(to_forbidden)?;
        match transfer.phase(&site).await? {
            "transferring" => translate_request(&site, &transfer, &request).await,
            phase => Err(Fault::new(403, format!("the transfer is in the phase {phase}"))),
        }
    })
}

/// Whether the transfer exists, and is neither canceled nor finalized.
pub fn is_open(state: &State, transfer: &str) -> bool {
    let Some(annotations) = state.annotations.get(&AnnotatedObject::Site) else { return false };
    Transfer::find(annotations, transfer).is_some_and(|transfer| !transfer.has_ended())
}

async fn translate_request(site: &Site, transfer: &Transfer, request: &Request) -> Result<TransferAction> {
    let disk = format!("disks/{}", transfer.disk);
    match (request.method.as_str(), request.resource.as_str(), &transfer.direction) {
        // Writes are applied one at a time, so more writers would gain nothing.
        ("OPTIONS", "", Direction::Upload { .. }) => Ok(TransferAction::Respond(
            json!({"features": ["extents", "zero", "flush"], "max_readers": 1, "max_writers": 1}),
        )),
        ("OPTIONS", "", _) => {
            let features = if has_checksum(transfer) { &["checksum", "extents"][..] } else { &["extents"] };
            Ok(TransferAction::Respond(
                json!({"features": features, "max_readers": MAX_DOWNLOAD_READERS, "max_writers": 1}),
            ))
        }
        ("GET", "extents", _) => extents(site, transfer, &request.query).await.map(TransferAction::Respond),
        ("GET", "checksum/algorithms", _) => {
            Ok(TransferAction::Respond(json!({"algorithms": BlockChecksum::ALGORITHMS})))
        }
        ("GET", "checksum", Direction::Download { source, etag }) if has_checksum(transfer) => {
            let parameters =
                parse_form(&request.query).filter(|(name, _)| ["algorithm", "block_size"].contains(&&**name));
            let parameters = parameters.map(|(name, value)| format!("{name}={}", percent_encoded(&value)));
            let query: Vec<_> = parameters.chain(source.snapshot.map(|id| format!("snapshot={id}"))).collect();
            let checksum = site.read(&format!("{disk}/checksum?{}", query.join("&"))).await?;
            read_extents(site, transfer, Source { since: None, ..*source }, etag).await?;
            Ok(TransferAction::Respond(checksum))
        }
        ("GET", "checksum", _) => Err(Fault::new(404, "only a raw download that is not shallow has a checksum")),
        ("GET" | "HEAD", "", Direction::Download { source, etag }) => {
            let resource = if transfer.options.is_cow { "qcow2" } else { "content" };
            Ok(TransferAction::Read {
                path: format!("{disk}/{resource}?{}", source.query_string(false)),
                etag: etag.clone(),
            })
        }
        ("PUT", "", Direction::Upload { job }) => {
            let length = request.content_length.ok_or_else(|| Fault::bad_request("Content-Length is required"))?;
            let parse_range_start = |range: &str| range.strip_prefix("bytes ")?.split_once('-')?.0.parse::<u64>().ok();
            let start = request.content_range.as_deref().map_or(Some(0), parse_range_start);
            let start =
                start.ok_or_else(|| Fault::bad_request("Content-Range must have the form `bytes FIRST-LAST/*`"))?;
            check_range(transfer, start, length)?;
            Ok(TransferAction::Write { path: format!("{disk}/overwrites/{job}?start={start}&length={length}") })
        }
        ("PATCH", "", Direction::Upload { job }) => {
            let invalid = |error| Fault::bad_request(format!("cannot read the request body: {error}"));
            // A flush has nothing to do: each write was durable before its response.
            if let Operation::Zero { offset, size } = serde_json::from_slice(&request.body).map_err(invalid)? {
                check_range(transfer, offset, size)?;
                site.send("PUT", &format!("{disk}/overwrites/{job}?start={offset}&length={size}&zero=true"), None)
                    .await?;
            }
            Ok(TransferAction::Respond(Value::Null))
        }
        (_, "", _) => Err(Fault::new(403, "the direction of the transfer does not allow this method")),
        _ => Err(Fault::new(404, "Quorate supports only the image, its `extents` and its `checksum`")),
    }
}

fn has_checksum(transfer: &Transfer) -> bool {
    !transfer.options.is_cow && !transfer.options.is_shallow
}

fn check_range(transfer: &Transfer, start: u64, length: u64) -> Result {
    match start.saturating_add(length) <= transfer.bytes {
        true => Ok(()),
        false => Err(Fault::new(416, format!("the range exceeds the image's {} bytes", transfer.bytes))),
    }
}

async fn extents(site: &Site, transfer: &Transfer, query: &str) -> Result<Value> {
    let is_dirty = match parse_form(query).find(|(name, _)| name == "context").map(|(_, it)| it).as_deref() {
        None | Some("zero") => false,
        Some("dirty") => true,
        Some(_) => return Err(Fault::bad_request("`context` must be `zero` or `dirty`")),
    };
    let (is_cow, is_shallow) = (transfer.options.is_cow, transfer.options.is_shallow);
    let (source, etag) = match &transfer.direction {
        Direction::Download { source, etag } if !is_cow && (!is_dirty || source.since.is_some() && !is_shallow) => {
            (Source { since: source.since.filter(|_| is_dirty || is_shallow), ..*source }, etag)
        }
        _ if is_dirty => return Err(Fault::new(404, "only an incremental backup has dirty extents")),
        // Clients learn the size from this. `zero: false` promises nothing.
        _ => return Ok(json!([{"start": 0, "length": transfer.bytes, "zero": false, "hole": false}])),
    };
    let disk_extents = read_extents(site, transfer, source, etag).await?;
    let extents = disk_extents.extents.iter().map(|it| {
        // A client leaves a hole unallocated, so that its backing file shows through.
        let is_hole = source.since.is_some() && !it.dirty;
        match is_dirty {
            true => json!({"start": it.start, "length": it.length, "zero": it.zero, "dirty": it.dirty}),
            false => json!({"start": it.start, "length": it.length, "zero": it.zero || is_hole, "hole": is_hole}),
        }
    });
    Ok(extents.collect())
}

async fn read_extents(site: &Site, transfer: &Transfer, source: Source, etag: &str) -> Result<DiskExtents> {
    let disk_extents: DiskExtents =
        site.read(&format!("disks/{}/extents?{}", transfer.disk, source.query_string(true))).await?;
    match disk_extents.etag == etag {
        true => Ok(disk_extents),
        false => Err(Fault::conflict("the disk has changed since the transfer began; start a new transfer")),
    }
}

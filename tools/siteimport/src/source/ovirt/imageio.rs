//! Reads a disk of the source through an image transfer, by the protocol of ovirt-imageio.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use ovirt::Tree;
use reqwest::{Method, header};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;
use uuid::Uuid;

use super::connection::{
    Connection, RETRY_DELAY, RETRY_TIMEOUT, bounded_body, send_request, transport_error, truncate_detail,
};
use super::poll;
use crate::error::if_found;
use crate::source::{DiskReader, Extent};
use crate::{Error, Result};

const STATUS_NO_RESPONSE: u16 = 0;

/// After this, the engine ends the transfer of a killed importer, and unlocks the disk.
const INACTIVITY_TIMEOUT_S: u32 = 120;
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const EXTENTS_TIMEOUT: Duration = Duration::from_secs(1800);
const PHASE_TIMEOUT: Duration = Duration::from_secs(600);
const ERROR_MAX_BYTES: usize = 64 << 10;

pub struct Download<'a> {
    connection: &'a Connection,
    /// The body that creates a transfer.
    request_xml: String,
    id: Cell<Uuid>,
    /// The disk's size by the engine, which the transfer must cover.
    provisioned_bytes: u64,
    url: RefCell<String>,
    /// Held while the URL is looked up again, so that parallel reads replace an ended transfer once.
    reconnect_lock: tokio::sync::Mutex<()>,
}

#[derive(Deserialize)]
struct ImageExtent {
    start: u64,
    length: u64,
    #[serde(default)]
    zero: bool,
    dirty: Option<bool>,
}

#[derive(Deserialize)]
struct Checksum {
    algorithm: String,
    block_size: u64,
    checksum: String,
}

/// Waits until the transfer has released its disk.
pub(super) async fn finalize(connection: &Connection, id: &str) -> Result {
    let path = format!("imagetransfers/{id}");
    poll(PHASE_TIMEOUT, &format!("the end of image transfer {id}"), async || {
        let Some(transfer) = if_found(connection.get(&path).await)? else { return Ok(Some(())) };
        match transfer.text("phase") {
            phase if phase.starts_with("finished") => return Ok(Some(())),
            "transferring" | "paused_user" | "paused_system" => {
                if_found(connection.send(Method::POST, &format!("{path}/finalize"), "<action/>").await)?;
            }
            _ => {}
        }
        Ok(None)
    })
    .await
}

impl<'a> Download<'a> {
    pub(super) async fn open(connection: &'a Connection, disk: Uuid, backup: Option<&str>) -> Result<Download<'a>> {
        let size = connection.get(&format!("disks/{disk}")).await?.text("provisioned_size").parse();
        let provisioned_bytes = size.map_err(|_| Error::failed(format!("the engine shows no size for disk {disk}")))?;
        let backup = backup.map(|id| format!("<backup id=\"{id}\"/>")).unwrap_or_default();
        let body = format!(
            "<image_transfer><disk id=\"{disk}\"/>{backup}<direction>download</direction><format>raw</format>\
             <inactivity_timeout>{INACTIVITY_TIMEOUT_S}</inactivity_timeout><timeout_policy>cancel</timeout_policy>\
             </image_transfer>"
        );
        let (request_xml, (id, url, reconnect_lock)) = (body, Default::default());
        let download = Download { connection, request_xml, id, provisioned_bytes, url, reconnect_lock };
        download.create().await.map(|()| download)
    }

    async fn create(&self) -> Result {
        let id = super::id_of(&self.connection.send(Method::POST, "imagetransfers", &self.request_xml).await?)?;
        self.id.set(id);
        let error = match self.try_resolve_url().await {
            Ok(true) => return Ok(()),
            Ok(false) => Error::failed(format!("image transfer {id} has not started; see the engine's events")),
            Err(error) => error,
        };
        let _ = self.close().await;
        Err(error)
    }

    /// The engine ends a download that is idle, or that has read as many bytes as the disk has.
    async fn reconnect(&self) -> Result {
        let _guard = self.reconnect_lock.lock().await;
        if self.try_resolve_url().await? {
            return Ok(());
        }
        self.close().await?;
        self.create().await
    }

    /// Prefers the host to the engine's proxy, through which all data would pass. Returns whether the transfer is open.
    async fn try_resolve_url(&self) -> Result<bool> {
        let id = self.id.get();
        let transfer: Value = poll(PHASE_TIMEOUT, &format!("the start of image transfer {id}"), async || {
            let transfer = if_found(self.connection.get(&format!("imagetransfers/{id}")).await)?.unwrap_or_default();
            Ok(Some(transfer).filter(|it| !["initializing", "resuming"].contains(&it.text("phase"))))
        })
        .await?;
        match transfer.text("phase") {
            "transferring" => {}
            "paused_user" | "cancelled_user" => {
                return Err(Error::failed(format!("a user of the engine has stopped image transfer {id}")));
            }
            _ => return Ok(false),
        }
        let mut failure = None;
        for url in ["transfer_url", "proxy_url"].map(|name| transfer.text(name)).into_iter().filter(|it| !it.is_empty())
        {
            match send_request(self.connection.http.request(Method::OPTIONS, url).timeout(READ_TIMEOUT)).await {
                Ok(_) => {
                    self.url.replace(url.to_owned());
                    return Ok(true);
                }
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        Err(failure.unwrap_or_else(|| Error::failed(format!("image transfer {id} has no URL; check its host"))))
    }

    /// A ticket can expire or move, so each retry reads the transfer again.
    async fn with_retries<T>(&self, attempt: impl AsyncFn(String) -> Result<T>) -> Result<T> {
        let mut first_failure = None;
        loop {
            let url = self.url.borrow().clone();
            match attempt(url).await {
                Err(Error::Source { status: STATUS_NO_RESPONSE | 401 | 403 | 502..=504, .. })
                    if first_failure.get_or_insert_with(Instant::now).elapsed() < RETRY_TIMEOUT => {}
                result => return result,
            }
            tokio::time::sleep(RETRY_DELAY).await;
            match self.reconnect().await {
                Ok(()) | Err(Error::Source { status: STATUS_NO_RESPONSE, .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }

    fn transfer_error(&self, status: u16, body: &[u8]) -> Error {
        let url = self.url.borrow();
        let ticket = url.rsplit('/').next().unwrap_or(&url);
        let why = truncate_detail(&String::from_utf8_lossy(body).replace(ticket, "TICKET"));
        Error::Source { status, detail: format!("image transfer {} has failed ({status}): {why}", self.id.get()) }
    }

    async fn get_json<T: DeserializeOwned>(&self, resource: &str, timeout: Option<Duration>) -> Result<T> {
        let body = self.with_retries(async |url| {
            let request = self.connection.http.get(format!("{url}/{resource}"));
            match send_request(timeout.into_iter().fold(request, reqwest::RequestBuilder::timeout)).await? {
                (200, body) => Ok(body),
                (status, body) => Err(self.transfer_error(status, &body)),
            }
        });
        serde_json::from_slice(&body.await?).map_err(|error| {
            Error::failed(format!("cannot read `{resource}` of image transfer {}: {error}", self.id.get()))
        })
    }
}

/// A gap or a short list would leave old data on the target.
fn validated_extents(
    image_extents: Vec<ImageExtent>,
    changes_only: bool,
    provisioned_bytes: u64,
) -> Option<Vec<Extent>> {
    let mut end = 0;
    let extents = image_extents.into_iter().map(|it| {
        let range = it.start..it.start.checked_add(it.length)?;
        let is_changed = if changes_only { it.dirty? } else { true };
        (std::mem::replace(&mut end, range.end) == range.start).then_some(Extent {
            range,
            is_zero: it.zero,
            is_changed,
        })
    });
    let extents: Vec<Extent> = extents.collect::<Option<_>>()?;
    (end >= provisioned_bytes).then_some(extents)
}

impl DiskReader for Download<'_> {
    fn handle(&self) -> String {
        self.id.get().to_string()
    }

    async fn extents(&self, changes_only: bool) -> Result<Option<Vec<Extent>>> {
        let resource = if changes_only { "extents?context=dirty" } else { "extents?context=zero" };
        let image_extents = match if_found(self.get_json(resource, Some(EXTENTS_TIMEOUT)).await)? {
            Some(image_extents) => image_extents,
            None if changes_only => return Ok(None),
            // imageio before 2.0 has no extents.
            None => vec![ImageExtent { start: 0, length: self.provisioned_bytes, zero: false, dirty: None }],
        };
        let why =
            || format!("the extents of image transfer {} do not cover the disk; see imageio's log", self.id.get());
        validated_extents(image_extents, changes_only, self.provisioned_bytes)
            .map(Some)
            .ok_or_else(|| Error::failed(why()))
    }

    async fn read(&self, range: Range<u64>) -> Result<Bytes> {
        let (bounds, length) = (format!("{}-{}", range.start, range.end - 1), (range.end - range.start) as usize);
        self.with_retries(async |url| {
            let request = self.connection.http.get(url).header(header::RANGE, format!("bytes={bounds}"));
            let response = request.timeout(READ_TIMEOUT).send().await.map_err(|error| transport_error(&error))?;
            let status = response.status().as_u16();
            if status >= 300 {
                return Err(
                    self.transfer_error(status, &bounded_body(response, ERROR_MAX_BYTES).await.unwrap_or_default())
                );
            }
            let content_range = response.headers().get(header::CONTENT_RANGE).and_then(|it| it.to_str().ok());
            if !content_range.is_some_and(|it| it.starts_with(&format!("bytes {bounds}/"))) {
                return Err(self.transfer_error(status, b"it has returned another range than the requested one"));
            }
            match bounded_body(response, length).await? {
                data if data.len() == length => Ok(data.into()),
                _ => Err(self.transfer_error(502, b"it has returned only a part of the range")),
            }
        })
        .await
    }

    async fn checksum(&self, block_bytes: u64) -> Result<Option<String>> {
        // The response takes as long as reading the disk.
        let resource = format!("checksum?algorithm=sha256&block_size={block_bytes}");
        let response: Option<Checksum> = if_found(self.get_json(&resource, None).await)?;
        Ok(response.filter(|it| it.algorithm == "sha256" && it.block_size == block_bytes).map(|it| it.checksum))
    }

    async fn close(&self) -> Result {
        finalize(self.connection, &self.handle()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extents_with_a_gap_a_short_end_or_no_dirty_flag_are_rejected() {
        let extents = |ranges: &[(u64, u64)], dirty| {
            ranges.iter().map(|&(start, length)| ImageExtent { start, length, zero: false, dirty }).collect()
        };
        assert!(validated_extents(extents(&[(0, 512), (512, 512)], Some(true)), true, 1024).is_some());
        assert!(validated_extents(extents(&[(0, 512), (1024, 512)], Some(true)), true, 1024).is_none());
        assert!(validated_extents(extents(&[(0, 512)], Some(true)), true, 1024).is_none());
        assert!(validated_extents(extents(&[(0, 1024)], None), true, 1024).is_none());
        assert!(validated_extents(extents(&[(0, 512), (512, u64::MAX)], None), false, 1024).is_none());
    }
}

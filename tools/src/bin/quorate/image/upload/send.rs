//! Sends an image in one pass, and resumes where the site's copy ends.
//!
//! Each frame has a checksum. What an earlier or failed request left is read back and compared before the upload
//! continues behind it.

use std::io;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aws_lc_rs::digest;
use futures::StreamExt;
use hostd_api::storage::frames::{ALIGNMENT, Frame};
use hostd_api::storage::{DiskCreate, UploadRange, UploadView};
use hostd_api::write::WriteResponse;
use indicatif::ProgressBar;
use reqwest::Body;
use statemachine::Seq;
use statemachine::storage::Image;

use super::{ImageFile, MAX_RETRIES, STALL_TIMEOUT, size_and_mtime, upload_failure};
use crate::commands::{Context, disk, job};
use crate::exit::Failure;
use crate::image::frame_io;
use crate::output;

/// Image bytes per request. This bounds the time that a host spends on zeros, and what a retry has to compare.
const MAX_REQUEST_BYTES: u64 = 4 << 30;
const SOURCE_CHANGED_MESSAGE: &str = "the source file has changed since the interrupted upload";

struct Transfer<'a> {
    context: &'a Context,
    image: &'a ImageFile,
    disk: &'a str,
    bar: ProgressBar,
    /// The host verifies the whole file at the end.
    has_sha256: bool,
    /// The site is known to have this file up to here.
    verified_bytes: u64,
    /// The latest progress that the site reported.
    received_bytes: u64,
    /// What the site has received is not a part of this file, so the upload cannot resume.
    has_mismatch: bool,
}

impl ImageFile {
    /// Creates the disk that waits for this file, unless it exists.
    pub(crate) async fn begin_upload(&self, context: &Context, new_disk: DiskCreate) -> Result<WriteResponse, Failure> {
        self.begin_upload_with_advice(context, new_disk, None).await
    }

    /// Uploads the file and waits until the disk is ready.
    pub(crate) async fn send(&self, context: &Context, upload_response: &WriteResponse) -> Result<(), Failure> {
        self.send_with_advice(context, upload_response, None).await
    }

    /// Finishes the upload of a new VM's disk. `start_over` is the advice for a file that has changed.
    pub(crate) async fn resume(
        &self,
        context: &Context,
        new_disk: DiskCreate,
        restart_advice: &str,
    ) -> Result<WriteResponse, Failure> {
        let upload_response = self.begin_upload_with_advice(context, new_disk, Some(restart_advice)).await?;
        self.send_with_advice(context, &upload_response, Some(restart_advice)).await?;
        Ok(upload_response)
    }

    async fn begin_upload_with_advice(
        &self,
        context: &Context,
        new_disk: DiskCreate,
        restart_advice: Option<&str>,
    ) -> Result<WriteResponse, Failure> {
        let pending_upload =
            disk::find(context, &new_disk.name).await?.and_then(|disk| Some((disk.id, disk.job?, disk.upload?)));
        let pending_upload = pending_upload.filter(|_| !context.client.is_dry_run());
        // Only a checksum shows that a device was written during the upload.
        let needs_sha256 = self.size_and_mtime.is_none()
            || pending_upload.as_ref().is_some_and(|(.., upload)| upload.image.sha256.is_some());
        let sha256 = needs_sha256.then(|| {
            self.checksum(
                &digest::SHA256,
                0..self.size_bytes(),
                job::progress_bar(context, "checksum".to_owned(), self.size_bytes()),
            )
        });
        let image = Image { format: self.format, bytes: self.size_bytes(), sha256: sha256.transpose()? };
        match pending_upload {
            Some((disk, job, upload)) if upload.image == image => {
                output::advise(context.format, &format!("resuming after {} bytes", upload.received_bytes));
                Ok(WriteResponse { seq: Seq(job.0), id: Some(disk.to_string()), events: None })
            }
            Some((_, job, _)) => Err(self.mismatch_error(&new_disk.name, Seq(job.0), restart_advice)),
            None => disk::create(context, &DiskCreate { upload: Some(image), ..new_disk }).await,
        }
    }

    /// The error for a disk whose upload began with other content.
    fn mismatch_error(&self, disk: &str, job: Seq, restart_advice: Option<&str>) -> Failure {
        let why = match restart_advice {
            Some(steps) => format!("{SOURCE_CHANGED_MESSAGE} of disk {disk}; {steps}"),
            None => format!(
                "disk {disk} waits for another file, or {SOURCE_CHANGED_MESSAGE}; to start over, run `quorate job cancel {job}`, \
                 which deletes the disk, and then this command again"
            ),
        };
        upload_failure(&self.path, why)
    }

    async fn send_with_advice(
        &self,
        context: &Context,
        upload_response: &WriteResponse,
        restart_advice: Option<&str>,
    ) -> Result<(), Failure> {
        let id = upload_response.id.as_deref().unwrap_or_default();
        let mut transfer = Transfer {
            context,
            image: self,
            disk: id,
            bar: job::progress_bar(context, "upload".to_owned(), self.size_bytes()),
            has_sha256: false,
            verified_bytes: 0,
            received_bytes: 0,
            has_mismatch: false,
        };
        let sent = transfer.run().await;
        transfer.bar.finish_and_clear();
        let Err(why) = sent else { return job::wait(context, upload_response.seq).await };
        let name = match disk::find(context, id).await {
            // The job of a disk that is gone has the reason.
            Ok(None) => return job::wait(context, upload_response.seq).await,
            Ok(Some(disk)) if disk.upload.is_none() => return Err(why),
            Ok(Some(disk)) => disk.name,
            Err(_) => id.to_owned(),
        };
        let (path, job) = (self.path.display(), upload_response.seq);
        if transfer.has_mismatch {
            return Err(self.mismatch_error(&name, job, restart_advice));
        }
        let why = why.to_string().replace(&format!("cannot upload {path}: "), "");
        let advice = format!(
            "what has arrived is kept: `quorate disk upload FILE --name {name}` resumes, and `quorate job cancel {job}` deletes it"
        );
        Err(upload_failure(&self.path, format!("{why}; {advice}")))
    }
}

impl Transfer<'_> {
    async fn run(&mut self) -> Result<(), Failure> {
        let mut tries = 0;
        loop {
            let previous_bytes = self.received_bytes;
            let sent = self.try_send_remaining().await;
            tries = if self.received_bytes > previous_bytes { 1 } else { tries + 1 };
            match sent {
                Ok(true) => return Ok(()),
                Ok(false) if tries > MAX_RETRIES => {
                    return Err(upload_failure(&self.image.path, "the host accepts no more data"));
                }
                Ok(false) => {}
                Err(Failure::Client(why)) if tries <= MAX_RETRIES && (why.is_transient() || why.is_unreachable()) => {}
                Err(why) => return Err(why),
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Returns whether the site has the whole file.
    async fn try_send_remaining(&mut self) -> Result<bool, Failure> {
        let upload = disk::find(self.context, self.disk).await?.and_then(|disk| disk.upload);
        let Some(UploadView { image, received_bytes }) = upload else { return self.check_own_upload().map(|()| true) };
        (self.received_bytes, self.has_sha256) = (received_bytes, image.sha256.is_some());
        if !self.has_sha256 {
            self.verify_received().await?;
        }
        while self.received_bytes < image.bytes {
            let start = self.received_bytes - self.received_bytes % ALIGNMENT as u64;
            let end = image.bytes.min(start + MAX_REQUEST_BYTES);
            self.verified_bytes = start;
            let sent = tokio::select! {
                sent = self.upload_range(start..end) => sent?,
                () = wait_for_stall(&self.bar) => return Ok(false),
            };
            self.received_bytes = sent.received_bytes;
            if sent.received_bytes < end {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// After the job has ended: another client may have finished it, with another file of the same size.
    fn check_own_upload(&self) -> Result<(), Failure> {
        let is_own_upload = self.has_sha256 || self.bar.position() == self.image.size_bytes();
        let why =
            "another command finished this upload, possibly with another file; delete the disk, and upload it again";
        if is_own_upload { Ok(()) } else { Err(upload_failure(&self.image.path, why)) }
    }

    async fn verify_received(&mut self) -> Result<(), Failure> {
        while self.verified_bytes < self.received_bytes {
            let start = self.verified_bytes;
            let length = UploadRange::MAX_BYTES.min(self.received_bytes - start);
            let stored = match self.context.client.upload_checksum(self.disk, UploadRange { start, length }).await {
                Ok(stored) => stored,
                // Only the response to the last request was lost, and the job has ended since.
                Err(_) if disk::find(self.context, self.disk).await?.is_none_or(|it| it.upload.is_none()) => {
                    return self.check_own_upload();
                }
                Err(why) => return Err(why.into()),
            };
            if stored.sha256 != self.image.checksum(&digest::SHA256, start..start + length, self.bar.clone())? {
                self.has_mismatch = true;
                return Err(upload_failure(&self.image.path, SOURCE_CHANGED_MESSAGE));
            }
            self.verified_bytes += length;
        }
        Ok(())
    }

    async fn upload_range(&self, range: Range<u64>) -> Result<UploadView, Failure> {
        let (client, image) = (&self.context.client, self.image);
        let read_error = Arc::new(OnceLock::new());
        let body = || self.frames(range.clone(), read_error.clone());
        let sent = client.upload_frames(self.disk, range.clone(), image.size_bytes(), body).await;
        read_error.get().map_or_else(|| Ok(sent?), |why| Err(upload_failure(&image.path, why)))
    }

    /// The body ends early after a `read_error`, so the upload stays incomplete.
    fn frames(&self, range: Range<u64>, read_error: Arc<OnceLock<io::Error>>) -> Body {
        let (file, expected, bar) = (self.image.file.clone(), self.image.size_and_mtime, self.bar.clone());
        let batches = frame_io::read(file.clone(), self.image.range.start, range).map_while(move |batch| {
            let batch = match size_and_mtime(&file) == expected {
                true => batch,
                false => Err(io::Error::other("it was modified during the upload; stop what writes to it")),
            };
            let batch = batch.map_err(|why| read_error.set(why)).ok()?;
            bar.set_position(batch.last()?.range().end);
            Some(batch.into_iter().flat_map(Frame::encode).collect())
        });
        Body::wrap_stream(frame_io::prefetch(batches).map(Ok::<_, io::Error>))
    }
}

async fn wait_for_stall(bar: &ProgressBar) {
    let mut last_position = None;
    while last_position.replace(bar.position()) != Some(bar.position()) {
        tokio::time::sleep(STALL_TIMEOUT).await;
    }
}

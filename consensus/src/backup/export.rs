//! Decides from a repository's file names alone what it lacks, so that any leader continues any other's backup.

use std::path::PathBuf;
use std::sync::Arc;

use statemachine::batch::Head;
use statemachine::{Fold, Seq, codec};

use super::catalog::{BackupFileName, Catalog, DAY_MS, FileKind, short_hash};
use super::content::{self, Header};
use super::history::StartMarker;
use super::{Result, file_error, invalid_backup};
use crate::pki::encryption;
use crate::store::event_store::EventStore;

/// The newest log file is replaced by a longer one until it has this size, which keeps the number of files small.
const LOG_FILE_BYTES: usize = 512 << 10;
/// Limits the staged data of one upload. A longer backlog is skipped with a new state.
const MAX_FILES_PER_UPLOAD: usize = 256;
/// Limits what a restore has to replay, also while the log time does not advance.
const MAX_LOG_FILES_PER_STATE: usize = 1024;

pub struct Export<'a> {
    pub events: &'a EventStore,
    pub fold: Arc<Fold>,
    pub ca_key_file: &'a str,
    pub repository: &'a str,
    /// Receives the files, which are not encrypted.
    pub directory: PathBuf,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Upload {
    /// To be stored in this order.
    pub names: Vec<String>,
    /// To be deleted afterwards.
    pub obsolete: Vec<String>,
}

impl Export<'_> {
    /// Writes the files that bring `catalog` up to the fold. They include a state unless [`Catalog::newest_files`] are
    /// intact.
    pub async fn stage(&self, catalog: &Catalog, is_intact: bool) -> Result<Upload> {
        let (mut upload, head_file) =
            (Upload::default(), self.file_name(self.fold.head, self.fold.stamp.at_ms, Seq::ZERO));
        if head_file.generation > 0 && catalog.start_ms(head_file.timeline).is_none() {
            upload.names.extend(self.stage_start_marker().await?);
        }
        let mut base_state = catalog.complete_states(head_file.site).find(|state| state.timeline == head_file.timeline);
        if let Some(state) = base_state {
            let is_continued = self.stage_log(catalog, catalog.last_contiguous_file(state), &mut upload).await?;
            let is_old = head_file.at_ms.saturating_sub(state.at_ms) >= DAY_MS
                || catalog.logs_after(state).count() >= MAX_LOG_FILES_PER_STATE;
            base_state = base_state.filter(|_| is_intact && is_continued && !is_old);
        }
        match base_state {
            Some(state) => upload.obsolete.extend(catalog.expired_files(state).map(|file| file.to_string())),
            None => upload.names.extend(self.stage_state().await?),
        }
        Ok(upload)
    }

    /// Writes nothing if the log does not have the first batch of the history.
    async fn stage_start_marker(&self) -> Result<Option<String>> {
        let recovery_seq = self.fold.state.site.as_ref().map_or(Seq::ZERO, |site| site.recovered_at);
        if !(self.events.oldest()..=self.events.head()).contains(&recovery_seq) {
            return Ok(None);
        }
        let Some(batch) = self.events.read(Seq(recovery_seq.0.saturating_sub(1)), 1, 1).await?.pop() else {
            return Ok(None);
        };
        let at_ms = batch.encoded.decode().map_err(invalid_backup)?.stamp.at_ms;
        let name = StartMarker { timeline: self.fold.state.timeline_id(), at_ms }.to_string();
        let path = self.directory.join(&name);
        tokio::fs::write(&path, "").await.map_err(file_error(&path))?;
        Ok(Some(name))
    }

    /// Writes a state, with which a restore depends on no earlier file. Returns the names of its files.
    async fn stage_state(&self) -> Result<Vec<String>> {
        let (fold, directory) = (self.fold.clone(), self.directory.clone());
        let header =
            Header::from_fold(&fold, encryption::inherited_key_lines(self.ca_key_file), self.repository.to_owned());
        let name = self.file_name(fold.head, fold.stamp.at_ms, Seq::ZERO);
        let write_task =
            tokio::task::spawn_blocking(move || content::write_state(&directory, name, &header, &fold.state));
        Ok(write_task.await.map_err(invalid_backup)??.parts().map(|part| part.to_string()).collect())
    }

    fn file_name(&self, head: Head, at_ms: u64, first: Seq) -> BackupFileName {
        let (site, timeline) = (self.fold.state.site_id(), self.fold.state.timeline_id());
        let generation = self.fold.state.site.as_ref().map_or(0, |site| site.generation);
        BackupFileName {
            generation,
            at_ms,
            last_seq: head.seq,
            hash: short_hash(head),
            site,
            timeline,
            kind: FileKind::Log { first },
        }
    }

    /// Returns false if the log does not continue `end` up to the fold: after trimming, or after it was rolled back.
    async fn stage_log(&self, catalog: &Catalog, last_file: BackupFileName, upload: &mut Upload) -> Result<bool> {
        let head = self.fold.head;
        if last_file.last_seq >= head.seq || last_file.last_seq.next() < self.events.oldest() {
            return Ok((last_file.last_seq, last_file.hash) == (head.seq, short_hash(head)));
        }
        // The fold is published a moment before its batches.
        self.events.watch_head().wait_for(|readable| *readable >= head.seq).await.map(drop).map_err(invalid_backup)?;
        let next_batches = self.events.read(last_file.last_seq, 1, 1).await?;
        if next_batches.first().and_then(|batch| batch.encoded.previous_head().ok()).map(short_hash)
            != Some(last_file.hash)
        {
            return Ok(false);
        }
        let mut first =
            last_file.first_seq().filter(|first| *first >= self.events.oldest()).unwrap_or(last_file.last_seq.next());
        while first <= head.seq && upload.names.len() < MAX_FILES_PER_UPLOAD {
            let file = self.write_log_file(first).await?;
            if file != last_file {
                upload.names.push(file.to_string());
                upload.obsolete.extend(
                    (file.kind == last_file.kind && catalog.is_replaceable(last_file)).then(|| last_file.to_string()),
                );
            }
            first = file.last_seq.next();
        }
        Ok(first > head.seq)
    }

    /// Where a file ends depends only on the batches, so a full file gets the same name on every host.
    async fn write_log_file(&self, first: Seq) -> Result<BackupFileName> {
        let (mut batches, mut bytes, mut last) = (Vec::new(), 0, Seq(first.0 - 1));
        while bytes < LOG_FILE_BYTES && last < self.fold.head.seq {
            let count = (self.fold.head.seq.0 - last.0) as usize;
            let stored_batches = self.events.read(last, count, LOG_FILE_BYTES).await?;
            if stored_batches.is_empty() {
                return Err(invalid_backup(format!("this host cannot read the batch after seq {last}")));
            }
            for batch in stored_batches {
                if bytes < LOG_FILE_BYTES {
                    (bytes, last) = (bytes + batch.encoded.as_bytes().len(), batch.seq);
                    batches.push(batch.encoded);
                }
            }
        }
        let newest = batches.last().ok_or_else(|| invalid_backup("a log file is empty"))?;
        let name = self.file_name(
            Head { seq: last, hash: newest.hash() },
            newest.decode().map_err(invalid_backup)?.stamp.at_ms,
            first,
        );
        let path = self.directory.join(name.to_string());
        tokio::fs::write(&path, codec::encode(&batches)).await.map_err(file_error(&path))?;
        Ok(name)
    }
}

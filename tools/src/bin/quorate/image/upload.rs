//! An image to upload. [`identify`] determines its format and unpacks it, and [`send`] transfers it.

mod identify;
mod send;

use std::fs::File;
use std::io::{self, Seek};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use aws_lc_rs::digest;
use futures::TryStreamExt;
use hostd_api::storage::{ContentQuery, DiskView};
use hostd_client::client::ClientError;
use indicatif::ProgressBar;
use statemachine::storage::{DiskContent, ImageFormat};

use super::{checksum, fetch};
use crate::commands::disk::args::Checksum;
use crate::commands::{Context, job};
use crate::exit::Failure;

pub(crate) use self::identify::DeclaredDisk;

const SECTOR_BYTES: u64 = 512;

const CHUNK_BYTES: u64 = 1 << 20;

/// Maximum consecutive attempts without progress, one second apart.
pub(crate) const MAX_RETRIES: u32 = 30;

/// A connection without progress for this long is treated as dead.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(90);

/// A file, or a part of one.
pub(crate) struct ImageFile {
    path: PathBuf,
    /// `file` is a temporary copy of the compressed file at `path`.
    is_decompressed: bool,
    /// It matches `--checksum`, or a manifest.
    is_verified: bool,
    file: Arc<File>,
    /// The [`size_and_mtime`] of `file` when it was opened.
    size_and_mtime: Option<(u64, SystemTime)>,
    range: Range<u64>,
    pub format: ImageFormat,
}

/// The length and modification time. `None` for a device, which has neither.
fn size_and_mtime(file: &File) -> Option<(u64, SystemTime)> {
    let metadata = file.metadata().ok().filter(std::fs::Metadata::is_file)?;
    Some((metadata.len(), metadata.modified().ok()?))
}

fn upload_failure(path: &Path, why: impl std::fmt::Display) -> Failure {
    Failure::Local(format!("cannot upload {}: {why}", path.display()))
}

impl ImageFile {
    /// `source` is a path or a URL. `expected` is the checksum of the file as it is there, before any unpacking.
    pub(crate) async fn open(
        context: &Context,
        source: &Path,
        format: Option<ImageFormat>,
        expected: Option<&Checksum>,
    ) -> Result<ImageFile, Failure> {
        let is_url = fetch::is_url(source);
        let (path, opened) = match is_url {
            true => fetch::fetch(context, source, expected).await.map(|(url, file)| (url, Ok(file)))?,
            false => (source.to_owned(), File::open(source)),
        };
        let sized_file = opened.and_then(|mut file| Ok((file.seek(io::SeekFrom::End(0))?, file)));
        let (bytes, file) = sized_file.map_err(|why| match why.kind() {
            kind if kind == io::ErrorKind::NotSeekable || source == Path::new("-") => {
                upload_failure(&path, "an upload must be able to resume, and a pipe cannot; save it as a file first")
            }
            _ => upload_failure(&path, why),
        })?;
        let image = ImageFile { is_verified: expected.is_some(), ..ImageFile::undetected(&path, file, 0..bytes) };
        if let Some(expected) = expected.filter(|_| !is_url) {
            let actual = image.checksum(
                expected.algorithm,
                0..bytes,
                job::progress_bar(context, "checksum".to_owned(), bytes),
            )?;
            checksum::verify(expected, &actual).map_err(|why| upload_failure(&path, why))?;
        }
        image.identify_file(context, format)
    }

    /// A member of an archive. `is_verified`: it matches the checksum in the archive's manifest.
    pub(crate) fn open_archive_member(
        context: &Context,
        path: &Path,
        range: Range<u64>,
        is_verified: bool,
        declared: &DeclaredDisk<'_>,
    ) -> Result<ImageFile, Failure> {
        let file = File::open(path).map_err(|why| upload_failure(path, why))?;
        ImageFile { is_verified, ..ImageFile::undetected(path, file, range) }.identify_member(context, declared)
    }

    fn undetected(path: &Path, file: File, range: Range<u64>) -> ImageFile {
        ImageFile {
            path: path.to_owned(),
            is_decompressed: false,
            is_verified: false,
            size_and_mtime: size_and_mtime(&file),
            file: Arc::new(file),
            range,
            format: ImageFormat::Raw,
        }
    }

    fn first_chunk(&self) -> Result<Vec<u8>, Failure> {
        let first = self
            .chunks_from(0, ProgressBar::hidden())
            .next()
            .ok_or_else(|| upload_failure(&self.path, "it is empty"))?;
        first.map_err(|why| upload_failure(&self.path, why))
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// Of the unpacked image.
    pub(crate) fn sha256(&self) -> Result<String, Failure> {
        self.checksum(&digest::SHA256, 0..self.size_bytes(), ProgressBar::hidden())
    }

    /// Without the extension of a compressor.
    fn original_name(&self) -> PathBuf {
        if self.is_decompressed { self.path.with_extension("") } else { self.path.clone() }
    }

    /// The default disk name. Only an ISO image keeps its extension, because other formats may be converted.
    pub(crate) fn default_disk_name(&self) -> String {
        let path = self.original_name();
        let name = if self.format == ImageFormat::Iso { path.file_name() } else { path.file_stem() };
        let name = statemachine::names::to_nfc(&name.unwrap_or_default().to_string_lossy());
        let parts: Vec<_> =
            name.split(|c: char| !c.is_alphanumeric() && !"._+".contains(c)).filter(|part| !part.is_empty()).collect();
        parts.join("-").chars().take(statemachine::names::MAX_VM_NAME_CHARS).collect()
    }

    fn chunks_from(&self, offset: u64, bar: ProgressBar) -> impl Iterator<Item = io::Result<Vec<u8>>> + use<> {
        self.chunks_in(offset..self.size_bytes(), bar)
    }

    fn checksum(
        &self,
        algorithm: &'static digest::Algorithm,
        range: Range<u64>,
        bar: ProgressBar,
    ) -> Result<String, Failure> {
        let mut digest = digest::Context::new(algorithm);
        for chunk in self.chunks_in(range, bar) {
            digest.update(&chunk.map_err(|why| upload_failure(&self.path, why))?);
        }
        Ok(checksum::finish_hex(digest))
    }

    fn chunks_in(&self, range: Range<u64>, bar: ProgressBar) -> impl Iterator<Item = io::Result<Vec<u8>>> + use<> {
        let (file, start, end) = (self.file.clone(), self.range.start, self.range.start + range.end);
        (start + range.start..end).step_by(CHUNK_BYTES as usize).map(move |offset| {
            bar.set_position(offset - start);
            let mut chunk = vec![0; CHUNK_BYTES.min(end - offset) as usize];
            file.read_exact_at(&mut chunk, offset).map(|()| chunk)
        })
    }

    /// Whether a disk has the size of this raw image, and its first `compared_bytes`.
    pub(crate) async fn matches(
        &self,
        context: &Context,
        disk: &DiskView,
        compared_bytes: u64,
    ) -> Result<bool, Failure> {
        if disk.bytes != self.size_bytes().next_multiple_of(SECTOR_BYTES) {
            return Ok(false);
        }
        let (id, query) = (disk.id.to_string(), ContentQuery::default());
        let etag = context.client.extents(&id, &query).await?.etag;
        let chunks = context.client.download(&id, &query, &etag, 0..compared_bytes).await?;
        let (mut chunks, mut stored_digest) = (std::pin::pin!(chunks), digest::Context::new(&digest::SHA256));
        while let Some(chunk) = chunks.try_next().await? {
            stored_digest.update(&chunk);
        }
        Ok(checksum::finish_hex(stored_digest)
            == self.checksum(&digest::SHA256, 0..compared_bytes, ProgressBar::hidden())?)
    }

    /// Checks that an existing ISO image is this one, by its size and its first MiB, which has the label and creation
    /// time. With `--checksum`, the whole image is compared. `option` is the one that named this file.
    pub(crate) async fn check_matches_existing(
        &self,
        context: &Context,
        existing: &DiskView,
        option: &str,
    ) -> Result<(), Failure> {
        let compared_bytes = if self.is_verified { self.size_bytes() } else { self.size_bytes().min(CHUNK_BYTES) };
        let is_same = match existing.content {
            DiskContent::Iso => self.matches(context, existing, compared_bytes).await,
            _ => Ok(false),
        };
        let (name, path) = (&existing.name, self.path.display());
        let upload_advice = format!("run `quorate disk upload {path} --name NEW`, then use `{option} NEW`");
        let why = match is_same {
            Ok(true) => return Ok(()),
            Ok(false) => format!("the site has another disk called {name}; {upload_advice}"),
            Err(Failure::Client(ClientError::Problem(problem))) if matches!(problem.status, 403 | 404) => format!(
                "the site has an ISO image of this name and size, which your role may not download for comparison; \
                 use it with `{option} disk:{name}`, or {upload_advice}"
            ),
            Err(failure) => return Err(failure),
        };
        Err(upload_failure(&self.path, why))
    }
}

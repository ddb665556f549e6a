//! Opens an image and its backing chain: exactly the files that the configuration lists, in that order.

use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;

use vmm_control::DiskFormat;
use vmm_control::image::check_backing_link;

use super::driver::IoEngine;
use super::header::{self, HEADER_REGION_BYTES, Header};
use super::repair::repair;
use super::storage::ImageFile;
use super::tables::{self, ReadAt, Tables};
use super::{Image, ImageError};

/// One open file of a chain.
pub struct Layer {
    pub path: PathBuf,
    pub format: DiskFormat,
    pub file: Arc<ImageFile>,
    /// Device and inode, to detect one file under two names.
    pub device_and_inode: Option<(u64, u64)>,
}

impl Layer {
    pub fn new(path: PathBuf, format: DiskFormat, file: std::fs::File, align: Option<usize>) -> Self {
        let device_and_inode = file.metadata().ok().map(|m| (m.dev(), m.ino()));
        let file = ImageFile::new(file, align);
        Self { path, format, file, device_and_inode }
    }

    fn check(self) -> Result<CheckedLayer, ImageError> {
        let read_error = |source| ImageError::Read { path: self.path.clone(), source };
        let file_bytes = self.file.bytes().map_err(read_error)?;
        let mut metadata = None;
        if self.format == DiskFormat::Qcow2 {
            let header_len = usize::try_from(file_bytes).unwrap_or(usize::MAX).min(HEADER_REGION_BYTES);
            let header = header::parse(&self.path, &self.file.read_at(0, header_len).map_err(read_error)?, file_bytes)?;
            let tables = tables::check(&self.path, &header, &*self.file, file_bytes)?;
            metadata = Some(Metadata { header, tables });
        }
        Ok(CheckedLayer { path: self.path, file: self.file, file_bytes, metadata })
    }
}

pub(super) struct Metadata {
    pub header: Header,
    pub tables: Tables,
}

pub(super) struct CheckedLayer {
    pub path: PathBuf,
    pub file: Arc<ImageFile>,
    pub file_bytes: u64,
    /// `None` for a raw layer.
    pub metadata: Option<Metadata>,
}

/// A chain whose images and links are valid. The first layer is the disk.
pub(in crate::devices::block) struct CheckedChain {
    pub(super) layers: Vec<CheckedLayer>,
    pub(super) is_read_only: bool,
    /// See [`open_without_backing`].
    pub(super) is_top_only: bool,
}

impl CheckedChain {
    /// Also repairs the refcounts of a top that will be written.
    pub(crate) fn new(layers: Vec<Layer>, is_read_only: bool) -> Result<Self, ImageError> {
        Self::check(layers, is_read_only, false)
    }

    fn check(layers: Vec<Layer>, is_read_only: bool, is_top_only: bool) -> Result<Self, ImageError> {
        if layers.first().is_none_or(|top| top.format != DiskFormat::Qcow2) {
            let path = layers.into_iter().next().map(|layer| layer.path).unwrap_or_default();
            return Err(ImageError::NotQcow2 { path });
        }
        let mut identities = std::collections::BTreeSet::new();
        let (mut unchecked, mut layers) = (layers.into_iter().peekable(), Vec::new());
        while let Some(layer) = unchecked.next() {
            if layer.device_and_inode.is_some_and(|identity| !identities.insert(identity)) {
                return Err(ImageError::DuplicateImage { path: layer.path });
            }
            let layer = layer.check()?;
            if let Some(Metadata { header, .. }) = &layer.metadata
                && !is_top_only
            {
                check_backing_link(
                    &layer.path,
                    header,
                    unchecked.peek().map(|backing| (backing.path.as_path(), backing.format)),
                )?;
            }
            layers.push(layer);
        }
        let chain = Self { layers, is_read_only, is_top_only };
        let (top, Metadata { header, tables }) = (&chain.layers[0], chain.top());
        if !is_read_only && !tables.clusters_without_refcount.is_empty() {
            repair(&top.path, header, tables, &*top.file)?;
        }
        Ok(chain)
    }

    pub(super) fn top(&self) -> &Metadata {
        self.layers[0].metadata.as_ref().expect("`new` accepts only a qcow2 top")
    }

    pub(crate) fn header(&self) -> &Header {
        &self.top().header
    }

    /// The largest O_DIRECT alignment of any layer.
    pub(crate) fn alignment(&self) -> Option<usize> {
        self.layers.iter().filter_map(|layer| layer.file.alignment()).max()
    }
}

/// Opens a chain for blocking I/O. The first layer is the disk, and may be written unless `read_only`.
pub fn open(layers: Vec<Layer>, read_only: bool) -> Result<Image, ImageError> {
    Image::new(CheckedChain::new(layers, read_only)?, IoEngine::Inline)
}

/// Opens an overlay whose backing image is unavailable, to fill it with whole clusters of data or zeros. A write of
/// part of a new cluster zeroes the rest, and zeroing part of one does nothing. The file grows only as far as needed.
pub fn open_without_backing(top: Layer) -> Result<Image, ImageError> {
    Image::new(CheckedChain::check(vec![top], false, true)?, IoEngine::Inline)
}

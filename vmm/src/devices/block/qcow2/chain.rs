//! Opens an image and its backing chain: exactly the files that the configuration lists, in that order.

use std::os::unix::fs::MetadataExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;

use imago::qcow2::Qcow2;
use imago::raw::Raw;
use imago::{DenyImplicitOpenGate, FormatAccess, FormatDriverBuilder};
use vmm_control::DiskFormat;
use vmm_control::image::check_link;

use super::header::{self, HEADER_REGION_BYTES, Header};
use super::order::Order;
use super::repair::repair;
use super::storage::{ImageFile, ImageStorage};
use super::tables::{self, ReadAt, Tables};
use super::{Image, ImageError};

/// One open file of a chain.
pub struct Layer {
    pub path: PathBuf,
    pub format: DiskFormat,
    pub file: Arc<ImageFile>,
    /// Device and inode, to detect one file under two names.
    pub identity: Option<(u64, u64)>,
}

impl Layer {
    pub fn new(path: PathBuf, format: DiskFormat, file: std::fs::File, align: Option<usize>) -> Self {
        let identity = file.metadata().ok().map(|m| (m.dev(), m.ino()));
        let file = ImageFile::new(file, path.clone(), align);
        Self { path, format, file, identity }
    }

    fn failed(&self, source: std::io::Error) -> ImageError {
        ImageError::Read { path: self.path.clone(), source }
    }

    /// Reads and checks header and tables.
    fn header(&self) -> Result<(Header, Tables), ImageError> {
        let bytes = self.file.bytes().map_err(|e| self.failed(e))?;
        let region = usize::try_from(bytes).unwrap_or(usize::MAX).min(HEADER_REGION_BYTES);
        let start = self.file.read_at(0, region).map_err(|e| self.failed(e))?;
        let header = header::parse(&self.path, &start, bytes)?;
        let tables = tables::check(&self.path, &header, &*self.file, bytes)?;
        Ok((header, tables))
    }
}

/// Opens a chain. The first layer is the disk, and may be written unless `read_only`.
pub fn open(layers: Vec<Layer>, read_only: bool) -> Result<Image, ImageError> {
    let headers = check(&layers)?;
    let mut pairs = layers.iter().zip(&headers);
    let Some((top, Some((header, tables)))) = pairs.next() else {
        let path = layers.into_iter().next().map(|layer| layer.path).unwrap_or_default();
        return Err(ImageError::NotQcow2 { path });
    };
    let below: Vec<_> = pairs.collect();
    // Start at the base, because each image takes ownership of its backing image.
    let mut backing = None;
    for (layer, header) in below.into_iter().rev() {
        backing = Some(open_layer(layer, header.is_some(), false, backing)?);
    }
    if !read_only && !tables.uncounted.is_empty() {
        repair(&top.path, header, tables, &*top.file)?;
    }
    let access = open_layer(top, true, !read_only, backing)?;
    if !read_only {
        // The library has rewritten the header if it had features that writing clears.
        top.file.sync().map_err(|e| top.failed(e))?;
        top.file.keep_order(Order::new(header, tables));
    }
    Ok(Image::new(access, Arc::clone(&top.file), header))
}

fn open_layer(
    layer: &Layer,
    is_qcow2: bool,
    write: bool,
    backing: Option<FormatAccess<ImageStorage>>,
) -> Result<FormatAccess<ImageStorage>, ImageError> {
    let storage = ImageStorage::new(Arc::clone(&layer.file));
    let opened = catch_unwind(AssertUnwindSafe(|| {
        if is_qcow2 {
            let data = Some(storage.for_data());
            let builder = Qcow2::<ImageStorage>::builder(storage).write(write).backing(backing).data_file(data);
            builder.open(DenyImplicitOpenGate::default()).map(FormatAccess::new)
        } else {
            let builder = Raw::builder(storage).write(write);
            builder.open(DenyImplicitOpenGate::default()).map(FormatAccess::new)
        }
    }));
    match opened {
        Ok(Ok(access)) => Ok(access),
        Ok(Err(source)) => Err(ImageError::Open { path: layer.path.clone(), source }),
        Err(_) => {
            layer.file.fence();
            Err(ImageError::Panic { path: layer.path.clone() })
        }
    }
}

/// Validates each image and its link to its backing image. A raw layer has no header.
fn check(layers: &[Layer]) -> Result<Vec<Option<(Header, Tables)>>, ImageError> {
    let mut identities = std::collections::BTreeSet::new();
    let mut headers = Vec::with_capacity(layers.len());
    for (at, layer) in layers.iter().enumerate() {
        if layer.identity.is_some_and(|identity| !identities.insert(identity)) {
            return Err(ImageError::Twice { path: layer.path.clone() });
        }
        headers.push(match layer.format {
            DiskFormat::Raw => None,
            DiskFormat::Qcow2 => {
                let (header, tables) = layer.header()?;
                let below = layers.get(at + 1).map(|below| (below.path.as_path(), below.format));
                check_link(&layer.path, &header, below)?;
                Some((header, tables))
            }
        });
    }
    Ok(headers)
}

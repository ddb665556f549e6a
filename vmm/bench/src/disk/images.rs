//! Creates the disk images with `qemu-img`, each when a case first needs it.

use std::cell::{OnceCell, RefCell};
use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;

use anyhow::{Context, Result};
use rustix::fs::{Advice, fadvise};
use tempfile::{TempDir, TempPath};
use vmm_control::{BackingImage, DiskFormat};

use super::content::{self, CLUSTER_BYTES, ExpectedContent};
use super::slow_storage::SlowStorage;
use crate::tool;

const LARGE_IMAGE_BYTES: u64 = 256 << 30;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum ImageKind {
    Raw,
    /// qcow2 with all clusters written.
    Allocated,
    /// A new qcow2 image for each run, of twice the disk size.
    Empty,
    /// Three qcow2 images, each of which provides every third cluster.
    Chain,
    /// A new qcow2 image for each run, over the lower two images of the chain.
    Overlay,
    /// 256 GiB of qcow2 with all metadata. The data clusters are holes in the file.
    Large,
    SlowAllocated,
    SlowEmpty,
}

pub(crate) struct Image {
    /// The top image, then its backing chain.
    pub layers: Vec<BackingImage>,
    pub bytes: u64,
    /// The content at an offset before a run.
    pub expected_content: fn(u64) -> ExpectedContent,
    /// Deletes an image that is used for one run.
    single_use_file: Option<TempPath>,
}

impl Image {
    fn new(paths: &[&Path], format: DiskFormat, bytes: u64, expected_content: fn(u64) -> ExpectedContent) -> Self {
        let layers = paths.iter().map(|path| BackingImage { path: path.to_path_buf(), format }).collect();
        Self { layers, bytes, expected_content, single_use_file: None }
    }

    /// Runs `qemu-img check` on an image in which a run has allocated clusters.
    pub(crate) fn check_metadata(&self) -> Result<()> {
        self.single_use_file
            .as_ref()
            .map_or(Ok(()), |path| tool::run(qemu_img("check -U -f qcow2").arg(path)).map(drop))
    }
}

pub(crate) struct Images {
    parent: PathBuf,
    /// The devices that replace the raw image and its copy for fio.
    raw_devices: Vec<PathBuf>,
    bytes: u64,
    created: RefCell<HashMap<ImageKind, Rc<Image>>>,
    slow_storage: OnceCell<SlowStorage>,
    directory: OnceCell<TempDir>,
}

impl Images {
    pub(crate) fn new(parent: &Path, raw_devices: &[PathBuf], bytes: u64) -> Self {
        let (created, slow_storage, directory) = Default::default();
        Self { parent: parent.to_owned(), raw_devices: raw_devices.to_vec(), bytes, created, slow_storage, directory }
    }

    pub(crate) fn get(&self, kind: ImageKind) -> Result<Rc<Image>> {
        if let Some(image) = self.created.borrow().get(&kind) {
            return Ok(Rc::clone(image));
        }
        let image = Rc::new(self.create(kind)?);
        if image.single_use_file.is_none() {
            self.created.borrow_mut().insert(kind, Rc::clone(&image));
        }
        // Otherwise the writeback of this image, or the deletion of the last one, would run during the measurement.
        rustix::fs::syncfs(File::open(self.directory()?)?)?;
        Ok(image)
    }

    fn create(&self, kind: ImageKind) -> Result<Image> {
        let (bytes, qcow2) = (self.bytes, DiskFormat::Qcow2);
        let path = |name: &str| self.directory().map(|directory| directory.join(name));
        match kind {
            ImageKind::Raw => {
                let path = path("disk.raw")?;
                let file = write_raw(&path, bytes, 0, |_| true)?;
                // Cached pages would make each direct write invalidate them.
                file.sync_all()?;
                fadvise(&file, 0, None, Advice::DontNeed)?;
                for device in &self.raw_devices {
                    tool::run(qemu_img("convert -n -f raw -O raw -t none").arg(&path).arg(device))?;
                }
                for (device, link) in self.raw_devices.iter().zip([path.clone(), path.with_extension("fio")]) {
                    let new_link = path.with_extension("new");
                    std::os::unix::fs::symlink(device.canonicalize()?, &new_link)
                        .and_then(|()| std::fs::rename(new_link, link))?;
                }
                Ok(Image::new(&[&path], DiskFormat::Raw, bytes, |_| ExpectedContent::AnyTag))
            }
            ImageKind::Allocated => {
                let path = path("allocated.qcow2")?;
                write_qcow2(&path, bytes, 0, |_| true)?;
                Ok(Image::new(&[&path], qcow2, bytes, |_| ExpectedContent::AnyTag))
            }
            ImageKind::Empty => self.create_empty(2 * bytes),
            ImageKind::Chain => {
                let (top, middle, base) = (path("top.qcow2")?, path("middle.qcow2")?, path("base.qcow2")?);
                write_qcow2(&base, bytes, 0, |offset| chain_layer(offset) != 1)?;
                for (layer, path, backing) in [(1, &middle, &base), (2, &top, &middle)] {
                    write_qcow2(path, bytes, layer, |offset| chain_layer(offset) == layer)?;
                    set_backing(path, backing)?;
                }
                Ok(Image::new(&[&top, &middle, &base], qcow2, bytes, |offset| {
                    ExpectedContent::Tag(chain_layer(offset))
                }))
            }
            ImageKind::Overlay => {
                let chain = self.get(ImageKind::Chain)?;
                let mut image = self.create_empty(bytes)?;
                set_backing(&image.layers[0].path, &chain.layers[1].path)?;
                image.layers.extend_from_slice(&chain.layers[1..]);
                image.expected_content = |offset| ExpectedContent::Tag(chain_layer(offset) % 2);
                Ok(image)
            }
            ImageKind::Large => {
                let path = path("large.qcow2")?;
                let create = "create -f qcow2 -o preallocation=metadata";
                tool::run(qemu_img(create).arg(&path).arg(LARGE_IMAGE_BYTES.to_string()))?;
                Ok(Image::new(&[&path], qcow2, LARGE_IMAGE_BYTES, |_| ExpectedContent::Zeros))
            }
            ImageKind::SlowAllocated => {
                let (storage, path, bytes) = (self.slow_storage()?, path("slow.qcow2")?, bytes / 8);
                write_qcow2(&path, bytes, 0, |_| true)?;
                // The server reads from the page cache, so that its delay is the only latency.
                std::io::copy(&mut File::open(&path)?, &mut std::io::sink())?;
                Ok(Image::new(&[&storage.path_of(&path)], qcow2, bytes, |_| ExpectedContent::Tag(0)))
            }
            ImageKind::SlowEmpty => {
                let storage = self.slow_storage()?;
                let mut image = self.create_empty(bytes)?;
                image.layers[0].path = storage.path_of(&image.layers[0].path);
                Ok(image)
            }
        }
    }

    fn create_empty(&self, bytes: u64) -> Result<Image> {
        let path = tempfile::Builder::new().prefix("new-").tempfile_in(self.directory()?)?.into_temp_path();
        tool::run(qemu_img("create -f qcow2").arg(&path).arg(bytes.to_string()))?;
        let image = Image::new(&[&path], DiskFormat::Qcow2, bytes, |_| ExpectedContent::Zeros);
        Ok(Image { single_use_file: Some(path), ..image })
    }

    fn directory(&self) -> Result<&Path> {
        let create = || {
            let directory = tempfile::Builder::new().prefix("vmm-bench-").tempdir_in(&self.parent);
            directory.context("cannot create the directory for the images; choose another with --directory")
        };
        get_or_create(&self.directory, create).map(TempDir::path)
    }

    fn slow_storage(&self) -> Result<&SlowStorage> {
        get_or_create(&self.slow_storage, || SlowStorage::start(self.directory()?))
    }
}

fn get_or_create<T>(cell: &OnceCell<T>, create: impl FnOnce() -> Result<T>) -> Result<&T> {
    match cell.get() {
        Some(value) => Ok(value),
        None => create().map(|value| cell.get_or_init(|| value)),
    }
}

/// The layer of the chain that provides an offset, counted from the base. It is also the tag of that layer's blocks.
fn chain_layer(offset: u64) -> u64 {
    offset / CLUSTER_BYTES % 3
}

fn qemu_img(arguments: &str) -> Command {
    let mut command = Command::new("qemu-img");
    command.args(arguments.split(' '));
    command
}

/// Writes the clusters whose offsets `has_data` selects, and leaves holes for the others.
fn write_raw(path: &Path, bytes: u64, tag: u64, has_data: impl Fn(u64) -> bool) -> Result<File> {
    let error_context = || format!("cannot write {}", path.display());
    let file = File::create(path).with_context(error_context)?;
    file.set_len(bytes).with_context(error_context)?;
    for offset in (0..bytes).step_by(CLUSTER_BYTES as usize).filter(|offset| has_data(*offset)) {
        file.write_all_at(&content::blocks(offset, CLUSTER_BYTES, tag), offset).with_context(error_context)?;
    }
    Ok(file)
}

/// Like [`write_raw`]. The other clusters are unallocated.
fn write_qcow2(path: &Path, bytes: u64, tag: u64, has_data: impl Fn(u64) -> bool) -> Result<()> {
    let source = path.with_extension("source");
    write_raw(&source, bytes, tag, has_data)?;
    tool::run(qemu_img("convert -f raw -O qcow2 -t none").arg(&source).arg(path))?;
    Ok(std::fs::remove_file(source)?)
}

fn set_backing(path: &Path, backing: &Path) -> Result<()> {
    tool::run(qemu_img("rebase -u -f qcow2 -F qcow2 -b").arg(backing).arg(path)).map(drop)
}

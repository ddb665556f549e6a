//! Builds the kernels and initramfs images of hosts and guests from Debian packages, this machine's libraries and the
//! Quorate binaries. They are cached by content hash in `.lab/images`. Start reading at [`build`]; `host`, `guest` and
//! `root_disk` define the contents.

mod cpio;
mod debian;
mod enterprise_linux;
mod guest;
mod host;
pub(crate) mod installer;
mod kernel;
mod modules;
pub(crate) mod network_tools;
mod packages;
pub(crate) mod root_disk;
mod tree;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};

use crate::paths::LabDir;
use crate::state::System;

pub(crate) use debian::DebianHost;
pub(crate) use packages::{ceph_files, run};

/// The current boot images. Stored in `images/current.json` and read at each power-on, so that the next power cycle
/// picks up a rebuilt image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Images {
    pub host_kernel: PathBuf,
    pub host_initrd: PathBuf,
    pub guest_kernel: PathBuf,
    pub guest_initrd: PathBuf,
    #[serde(default)]
    pub guest_agent_initrd: PathBuf,
    /// The initial contents of the shared disk `root`.
    pub root_disk: PathBuf,
    /// Set if the hosts run Debian.
    #[serde(default)]
    pub debian: Option<DebianHost>,
    /// Set if some hosts resemble Enterprise Linux.
    #[serde(default)]
    pub enterprise_linux: Option<DebianHost>,
}

impl Images {
    /// The installation on the disk of a host with this system. Small hosts have none.
    pub(crate) fn distribution_image(&self, system: System) -> Option<&DebianHost> {
        match system {
            System::EnterpriseLinux => self.enterprise_linux.as_ref(),
            _ => self.debian.as_ref().filter(|_| system.is_debian()),
        }
    }

    pub(crate) fn current(dir: &LabDir) -> Result<Self> {
        let path = dir.images().join("current.json");
        let text = std::fs::read(&path)
            .with_context(|| format!("no images in {}: run `lab image`", dir.images().display()))?;
        serde_json::from_slice(&text).with_context(|| format!("{} is corrupt: run `lab image`", path.display()))
    }
}

/// Builds any missing images and returns the set to boot. `binaries` is the directory of the Quorate binaries.
pub(crate) fn build(
    dir: &LabDir,
    binaries: &Path,
    system: System,
    on_progress: &mut dyn FnMut(&str),
) -> Result<Images> {
    std::fs::create_dir_all(dir.images()).with_context(|| format!("create {}", dir.images().display()))?;
    let packages = packages::fetch(dir, on_progress)?;
    let guest = guest::build(dir, &packages, on_progress)?;
    let root = root_disk::build(dir, &packages, root_disk::Kind::Cloud, on_progress)?;
    let qemu = (system == System::SmallWithQemu).then(|| packages::fetch_qemu(dir, on_progress)).transpose()?;
    let extra_segment = match qemu {
        Some(qemu) => Some(("host-qemu.lz4", host::qemu_segment(&qemu)?)),
        None if system == System::SmallWithDevices => Some(("host-devices.lz4", host::devices_segment(&packages)?)),
        None => None,
    };
    let mut images = host::build(dir, &packages, &guest, &root, extra_segment, binaries, on_progress)?;
    if system == System::EnterpriseLinux {
        let debian = debian::build(dir, System::DebianWithStorage, on_progress)?;
        images.enterprise_linux = Some(enterprise_linux::build(dir, &debian, on_progress)?);
        images.debian = Some(debian);
    } else if system.is_debian() {
        images.debian = Some(debian::build(dir, system, on_progress)?);
    }
    let text = serde_json::to_vec_pretty(&images)?;
    crate::paths::write_atomically(&dir.images().join("current.json"), &text)?;
    host::prune_old_images(dir, &images)?;
    Ok(images)
}

/// Caches the parts of [`build`] that contain no Quorate binary, so that they can be made during compilation.
pub(crate) fn fetch(dir: &LabDir, on_progress: &mut dyn FnMut(&str)) -> Result<()> {
    std::fs::create_dir_all(dir.images()).with_context(|| format!("create {}", dir.images().display()))?;
    let packages = packages::fetch(dir, on_progress)?;
    guest::build(dir, &packages, on_progress)?;
    root_disk::build(dir, &packages, root_disk::Kind::Cloud, on_progress).map(drop)
}

/// Builds a root disk of another kind than the default.
pub(crate) fn root_disk(dir: &LabDir, kind: root_disk::Kind, on_progress: &mut dyn FnMut(&str)) -> Result<PathBuf> {
    root_disk::build(dir, &packages::fetch(dir, on_progress)?, kind, on_progress)
}

/// Builds an archive with `sg_persist`, `iscsi-test-cu` and the SCSI drivers, to append to [`Images::guest_agent_initrd`].
pub(crate) fn guest_scsi_tools(dir: &LabDir, on_progress: &mut dyn FnMut(&str)) -> Result<PathBuf> {
    guest::build_scsi_tools(dir, &packages::fetch(dir, on_progress)?, &packages::scsi_files(dir, on_progress)?)
}

/// Copies a disk image to the block server's path, unless a disk already exists there.
pub(crate) fn install_disk(disk: &Path, destination: &Path) -> Result<()> {
    if destination.exists() {
        return Ok(());
    }
    let copy = destination.with_extension("copy");
    packages::run(Command::new("cp").args(["--sparse=always", "--reflink=auto"]).arg(disk).arg(&copy))?;
    std::fs::rename(&copy, destination).with_context(|| format!("move a disk to {}", destination.display()))
}

/// Compresses an archive, or reuses the cached result. The file name contains the content hash.
fn compress_cached(dir: &LabDir, name: &str, archive: &[u8], compressor: &[&str]) -> Result<PathBuf> {
    let hash = blake3::hash(archive).to_hex();
    let path = dir.images().join(format!("{name}-{}", &hash[..16]));
    if !path.exists() {
        crate::paths::write_atomically(&path, &run_filter(compressor, archive)?)?;
    }
    Ok(path)
}

/// Pipes `input` through a command.
fn run_filter(command: &[&str], input: &[u8]) -> Result<Vec<u8>> {
    let mut child = Command::new(command[0])
        .args(&command[1..])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| format!("run {}: install the packages in jepsen/lab/packages.txt", command[0]))?;
    let mut stdin = child.stdin.take().context("no pipe to the filter")?;
    let output = std::thread::scope(|scope| {
        let writer = scope.spawn(move || stdin.write_all(input));
        let output = child.wait_with_output();
        writer.join().ok();
        output
    })?;
    if !output.status.success() {
        bail!("{} failed: {}", command.join(" "), output.status);
    }
    Ok(output.stdout)
}

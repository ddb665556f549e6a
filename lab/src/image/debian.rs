//! A host as users have it: Debian with systemd, made of its own packages alone. What is ours comes as our package, by the hands of a
//! story. Name and address come from outside, as systemd takes them from a machine's firmware (`machine.rs`).

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::kernel;
use super::packages::{program, run};
use crate::nbd::OWN_DISK_BYTES;
use crate::paths::LabDir;
use crate::state::System;

const RELEASE: &str = "trixie";

/// Beside the essential ones: an init, a kernel with KVM, the network, and the agent through which the lab types.
/// Firmware and TPM are what apt takes along with our package, where it has an archive.
const PACKAGES: &str =
    "systemd-sysv,udev,dbus,linux-image-cloud-amd64,initramfs-tools,iproute2,qemu-guest-agent,seabios,ovmf,swtpm";

/// What apt takes along for storage, the other ends of that, and what the scripts of `lab/domains` need.
const STORAGE: &str =
    ",qemu-utils,nfs-common,lvm2,open-iscsi,multipath-tools,nfs-kernel-server,tgt,e2fsprogs,python3,jq,curl";

const SETTLE: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/host/settle"));

/// How their names begin, before the version.
const KERNEL: &str = "vmlinuz-";
const INITRD: &str = "initrd.img-";

/// What nobody reads in a lab.
const LEFT_OUT: &[&str] = &["/usr/share/doc/*", "/usr/share/man/*", "/usr/share/locale/*"];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DebianHost {
    pub kernel: PathBuf,
    pub initrd: PathBuf,
    /// The host's own disk as it begins.
    pub disk: PathBuf,
}

/// Made once (two minutes), and kept with the lab's downloads.
pub fn build(dir: &LabDir, system: System, say: &mut dyn FnMut(&str)) -> Result<DebianHost> {
    let packages = [PACKAGES, if system == System::DebianWithStorage { STORAGE } else { "" }].concat();
    let made_of = format!("{RELEASE} {packages} {SETTLE} {LEFT_OUT:?} {OWN_DISK_BYTES}");
    let home = dir.cache().join(format!("debian-host-{}", &blake3::hash(made_of.as_bytes()).to_hex()[..16]));
    if !home.exists() {
        say(&format!("making a host of Debian {RELEASE}, once"));
        make(dir, &packages, &home)?;
    }
    let kernel = kernel::unpacked(dir, &newest(&home, KERNEL)?)?;
    Ok(DebianHost { kernel, initrd: newest(&home, INITRD)?, disk: home.join("disk") })
}

fn make(dir: &LabDir, packages: &str, home: &Path) -> Result<()> {
    std::fs::create_dir_all(dir.cache()).with_context(|| format!("create {}", dir.cache().display()))?;
    let work = tempfile::tempdir_in(dir.cache()).context("make a directory for a host")?;
    // apt downloads as a user of its own.
    std::fs::set_permissions(work.path(), Permissions::from_mode(0o755)).context("open a directory to apt")?;
    let (root, files) = (work.path().join("root"), work.path().join("files"));
    std::fs::create_dir(&files).context("make a directory for a host's files")?;
    let mut bootstrap = Command::new(program("mmdebstrap")?);
    bootstrap.args(["--quiet", "--mode=root", "--variant=minbase"]).arg(format!("--include={packages}"));
    bootstrap.args(LEFT_OUT.iter().map(|path| format!("--dpkgopt=path-exclude={path}")));
    let settle = work.path().join("settle");
    std::fs::write(&settle, SETTLE).with_context(|| format!("write {}", settle.display()))?;
    bootstrap.arg(r#"--customize-hook=chroot "$1" sh <"$1/../settle""#).arg(RELEASE).arg(&root);
    run(&mut bootstrap)?;
    for beginning in [KERNEL, INITRD] {
        let found = newest(&root.join("boot"), beginning)?;
        std::fs::copy(&found, files.join(found.file_name().unwrap_or_default()))
            .with_context(|| format!("copy {}", found.display()))?;
    }
    let disk = files.join("disk");
    std::fs::File::create(&disk).and_then(|file| file.set_len(OWN_DISK_BYTES)).context("create a host's disk")?;
    run(Command::new(program("mke2fs")?).args(["-q", "-t", "ext4", "-L", "root", "-d"]).arg(&root).arg(&disk))?;
    std::fs::rename(&files, home).with_context(|| format!("move a host's files to {}", home.display()))
}

fn newest(directory: &Path, beginning: &str) -> Result<PathBuf> {
    let entries = std::fs::read_dir(directory).with_context(|| format!("list {}", directory.display()))?;
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let is_one = |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(beginning));
    paths.filter(is_one).max().with_context(|| format!("{} holds no {beginning}*", directory.display()))
}

//! Builds a stock Debian host with systemd, as users have it. A scenario installs the Quorate package later. The
//! hostname and address are passed as systemd credentials (`machine.rs`).

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};

use super::kernel;
use super::packages::{find_program, move_into_cache, run};
use crate::nbd::LOCAL_DISK_BYTES;
use crate::paths::LabDir;
use crate::state::System;

const RELEASE: &str = "trixie";

/// Packages beyond the essential set: init, a kernel with KVM, networking, and the agent through which the lab runs
/// commands. nftables, the firmware and swtpm are what apt would install with the Quorate package if it had an archive.
const PACKAGES: &str = "systemd-sysv,udev,dbus,linux-image-cloud-amd64,initramfs-tools,iproute2,qemu-guest-agent,\
                        nftables,seabios,ovmf,swtpm";

/// The storage clients that apt would install, their servers, and the tools that the scenarios on these hosts need.
const STORAGE_PACKAGES: &str = ",qemu-utils,nfs-common,lvm2,open-iscsi,multipath-tools,nfs-kernel-server,tgt,e2fsprogs,python3,jq,\
                       curl,openssh-client,restic,cryptsetup-bin";

const CEPH_PACKAGES: &str = ",ceph-common,glusterfs-server";

const NETWORK_MANAGER_PACKAGES: &str = ",ifupdown,ifenslave,network-manager,iputils-ping";

const CUSTOMIZE_SCRIPT: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/host/settle"));

/// File name prefixes, before the version.
const KERNEL_PREFIX: &str = "vmlinuz-";
const INITRD_PREFIX: &str = "initrd.img-";

/// Paths that are not needed in a lab.
const EXCLUDED_PATHS: &[&str] = &["/usr/share/doc/*", "/usr/share/man/*", "/usr/share/locale/*"];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DebianHost {
    pub kernel: PathBuf,
    pub initrd: PathBuf,
    /// The initial contents of the host's local disk.
    pub disk: PathBuf,
}

/// Builds the image once (two minutes) and caches it with the lab's downloads.
pub(crate) fn build(dir: &LabDir, system: System, on_progress: &mut dyn FnMut(&str)) -> Result<DebianHost> {
    let extra_packages = match system {
        System::DebianWithStorage | System::DebianWithCeph => STORAGE_PACKAGES,
        System::DebianWithNetworkManagers => NETWORK_MANAGER_PACKAGES,
        _ => "",
    };
    let packages =
        [PACKAGES, extra_packages, if system == System::DebianWithCeph { CEPH_PACKAGES } else { "" }].concat();
    let inputs = format!("{RELEASE} {packages} {CUSTOMIZE_SCRIPT} {EXCLUDED_PATHS:?} {LOCAL_DISK_BYTES}");
    let image_dir = dir.cache().join(format!("debian-host-{}", &blake3::hash(inputs.as_bytes()).to_hex()[..16]));
    if !image_dir.exists() {
        on_progress(&format!("building a Debian {RELEASE} host image (first run only)"));
        bootstrap_image(dir, &packages, &image_dir)?;
    }
    let kernel = kernel::extract_elf(dir, &newest_with_prefix(&image_dir, KERNEL_PREFIX)?)?;
    Ok(DebianHost { kernel, initrd: newest_with_prefix(&image_dir, INITRD_PREFIX)?, disk: image_dir.join("disk") })
}

fn bootstrap_image(dir: &LabDir, packages: &str, image_dir: &Path) -> Result<()> {
    std::fs::create_dir_all(dir.cache()).with_context(|| format!("create {}", dir.cache().display()))?;
    let work = tempfile::tempdir_in(dir.cache()).context("create a work directory for the host image")?;
    // apt downloads as a separate user.
    std::fs::set_permissions(work.path(), Permissions::from_mode(0o755))
        .context("make the work directory readable for apt")?;
    let (root, files) = (work.path().join("root"), work.path().join("files"));
    std::fs::create_dir(&files).context("create a directory for the host's files")?;
    let mut bootstrap = Command::new(find_program("mmdebstrap")?);
    bootstrap.args(["--quiet", "--mode=root", "--variant=minbase"]).arg(format!("--include={packages}"));
    bootstrap.args(EXCLUDED_PATHS.iter().map(|path| format!("--dpkgopt=path-exclude={path}")));
    let customize_script = work.path().join("settle");
    std::fs::write(&customize_script, CUSTOMIZE_SCRIPT)
        .with_context(|| format!("write {}", customize_script.display()))?;
    bootstrap.arg(r#"--customize-hook=chroot "$1" sh <"$1/../settle""#).arg(RELEASE).arg(&root);
    run(&mut bootstrap)?;
    for prefix in [KERNEL_PREFIX, INITRD_PREFIX] {
        let boot_file = newest_with_prefix(&root.join("boot"), prefix)?;
        std::fs::copy(&boot_file, files.join(boot_file.file_name().unwrap_or_default()))
            .with_context(|| format!("copy {}", boot_file.display()))?;
    }
    let disk = files.join("disk");
    std::fs::File::create(&disk).and_then(|file| file.set_len(LOCAL_DISK_BYTES)).context("create a host's disk")?;
    run(Command::new(find_program("mke2fs")?).args(["-q", "-t", "ext4", "-L", "root", "-d"]).arg(&root).arg(&disk))?;
    move_into_cache(&files, image_dir)
}

fn newest_with_prefix(directory: &Path, prefix: &str) -> Result<PathBuf> {
    let entries = std::fs::read_dir(directory).with_context(|| format!("list {}", directory.display()))?;
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let has_prefix = |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(prefix));
    paths.filter(has_prefix).max().with_context(|| format!("{} contains no {prefix}*", directory.display()))
}

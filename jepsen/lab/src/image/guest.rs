//! The guest image: a stock Debian cloud kernel, busybox and the scripts in `jepsen/lab/guest`. A second image adds the QEMU
//! guest agent for the scenarios that need it, because its libraries take an emulated guest a second to unpack.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::cpio::Archive;
use super::packages::Packages;
use super::{compress_cached, tree};
use crate::paths::LabDir;

const CONSOLE_MAJOR: u32 = 5;
const CONSOLE_MINOR: u32 = 1;

/// Includes KVM, which distributions load at boot if they can; the state that this enables must not prevent migration.
const MODULES: &[&str] =
    &["virtio_pci", "virtio_console", "virtio_blk", "virtio_net", "virtio_rng", "button", "evdev", "kvm_amd"];

pub(crate) const GZIP: &[&str] = &["gzip", "-n", "-6"];

macro_rules! script {
    ($name:literal) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/guest/", $name))
    };
}

pub(crate) struct GuestImage {
    pub kernel: PathBuf,
    pub initrd: PathBuf,
    /// The initrd with `qemu-ga`, which the guest's init starts if present.
    pub agent_initrd: PathBuf,
}

pub(crate) fn build(dir: &LabDir, packages: &Packages, on_progress: &mut dyn FnMut(&str)) -> Result<GuestImage> {
    let kernel = &packages.guest_kernel;
    let mut archive = Archive::default();
    for directory in ["proc", "sys", "dev", "run", "tmp"] {
        archive.directory(directory);
    }
    archive.character_device("dev/console", CONSOLE_MAJOR, CONSOLE_MINOR);
    tree::add_busybox(&mut archive)?;
    tree::add_modules(&mut archive, &kernel.modules.with_dependencies(MODULES)?, &[]);
    // Only `fill-cache` loads it, because free page reporting would change what the other scenarios measure.
    tree::add_module_list(&mut archive, "balloon-order", &kernel.modules.with_dependencies(&["virtio_balloon"])?, &[]);
    archive.file("init", 0o755, script!("init").as_bytes());
    archive.file("lib/guest/commands", 0o755, script!("commands").as_bytes());
    archive.file("lib/guest/dhcp", 0o755, script!("dhcp").as_bytes());
    archive.file("lib/guest/disk-check", 0o755, script!("disk-check").as_bytes());
    archive.file("lib/guest/fill-cache", 0o755, script!("fill-cache").as_bytes());
    // busybox acpid runs the file named after the event of the power button.
    archive.file("etc/acpi/PWRF/00000080", 0o755, script!("power-button").as_bytes());
    let initrd = compress_cached(dir, "guest-initrd.gz", &archive.finish(), GZIP)?;
    let agent = compress_cached(dir, "guest-agent.gz", &agent_archive(packages)?, GZIP)?;
    // The kernel unpacks concatenated archives in order.
    let combined = [tree::read(&initrd)?, tree::read(&agent)?].concat();
    let agent_initrd = compress_cached(dir, "guest-agent-initrd.gz", &combined, &["cat"])?;
    on_progress(&format!("guest image: kernel {}, {}", kernel.version, super::host::size_text(&initrd)));
    Ok(GuestImage { kernel: kernel.image.clone(), initrd, agent_initrd })
}

/// `files` has the unpacked packages. The C library comes with the guest agent.
pub(crate) fn build_scsi_tools(dir: &LabDir, packages: &Packages, files: &Path) -> Result<PathBuf> {
    let mut archive = Archive::default();
    let modules = packages.guest_kernel.modules.with_dependencies(&["virtio_scsi", "sd_mod"])?;
    tree::add_module_list(&mut archive, "scsi-order", &modules, &[]);
    for program in ["sg_persist", "sg_turs", "iscsi-test-cu"] {
        archive.file(&format!("bin/{program}"), 0o755, &tree::read(&files.join("usr/bin").join(program))?);
    }
    let directories = ["lib", "usr/lib"].map(|parent| files.join(parent).join("x86_64-linux-gnu"));
    for entry in directories.iter().filter_map(|directory| std::fs::read_dir(directory).ok()).flatten() {
        let entry = entry?;
        // The link has the name that the loader looks for.
        if entry.path().is_symlink() && entry.path().is_file() {
            let name = format!("lib/x86_64-linux-gnu/{}", entry.file_name().display());
            archive.file(&name, 0o755, &tree::read(&entry.path())?);
        }
    }
    // An empty part of the C library, which only libibverbs still names.
    tree::add_libraries(&mut archive, &[PathBuf::from("/lib/x86_64-linux-gnu/libpthread.so.0")].into())?;
    compress_cached(dir, "guest-scsi.gz", &archive.finish(), GZIP)
}

fn agent_archive(packages: &Packages) -> Result<Vec<u8>> {
    let mut archive = Archive::default();
    let libraries: BTreeSet<PathBuf> = tree::add_program(&mut archive, "usr/sbin/qemu-ga", &packages.guest_agent)?;
    tree::add_libraries(&mut archive, &libraries)?;
    // The agent uses hwclock to set the RTC as well.
    archive.symlink("sbin/hwclock", "../bin/busybox");
    archive.file("sbin/shutdown", 0o755, script!("shutdown").as_bytes());
    let release = "ID=debian\nVERSION_ID=12\nPRETTY_NAME=\"Debian GNU/Linux 12, the lab's guest\"\n";
    archive.file("etc/os-release", 0o644, release.as_bytes());
    Ok(archive.finish())
}

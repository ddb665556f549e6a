//! Builds a self-booting guest disk like those that users import. It has GRUB for BIOS in its first sectors and for
//! UEFI in an EFI system partition, Debian's kernel and files on ext4, and the scripts in `jepsen/lab/guest-disk`, including a
//! minimal cloud-init substitute.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::cpio::Archive;
use super::guest::GZIP;
use super::packages::{self, Kernel, Packages, run};
use super::{compress_cached, tree};
use crate::paths::LabDir;

const CONSOLE_MAJOR: u32 = 5;
const CONSOLE_MINOR: u32 = 1;

/// Debian's files take 25 MiB, its kernel 10.
pub(crate) const ROOT_DISK_BYTES: u64 = 128 << 20;
/// The libraries of fio or GTK take another 100 MiB.
const WORKLOAD_DISK_BYTES: u64 = 256 << 20;
const SECTOR_BYTES: u64 = 512;
/// Start of the Linux partition. GRUB for BIOS precedes it.
const PARTITION_OFFSET: u64 = 1 << 20;
/// The EFI system partition comes last, so that it does not move the Linux partition.
const EFI_BYTES: u64 = 4 << 20;
/// Offset of the partition table in the first sector.
const PARTITION_TABLE_OFFSET: usize = 446;
const BOOTABLE: u8 = 0x80;
const LINUX_PARTITION_TYPE: u8 = 0x83;
const EFI_PARTITION_TYPE: u8 = 0xef;

const GRUB_FILES: &str = "/usr/lib/grub/i386-pc";
const GRUB_MODULES: &[&str] = &["part_msdos", "ext2", "linux", "search_fs_file"];
/// With GRUB 2.12 and later, Linux detects the firmware's framebuffer and would clear it. Disable that, so that the
/// firmware and boot loader output stays visible.
const GRUB_COMMANDS: &str = "search.file /boot/vmlinuz root\nlinux /boot/vmlinuz console=ttyS0 video=efifb:off quiet mitigations=off cryptomgr.notests root=LABEL=root\ninitrd /boot/initrd.gz\nboot\n";

macro_rules! script {
    ($name:literal) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/guest-disk/", $name))
    };
}

/// The kind of system that the disk imitates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A cloud image, whose kernel supports only virtual hardware.
    Cloud,
    /// A cloud image from Proxmox VE or oVirt, whose only disk driver is virtio-scsi.
    Scsi,
    /// An installed system, whose kernel also has keyboard and display drivers.
    Desktop,
    /// A cloud image that runs an X server and `spice-vdagent`.
    Clipboard,
    /// A system from another hypervisor, with drivers only for AHCI and e1000e. It runs `jepsen/lab/guest-disk/load` at boot.
    WithoutVirtio,
    /// A system with drivers for the devices of the hosts, whose init process is `jepsen/lab/guest-disk/host-devices`.
    HostDevices,
    /// A system with a driver for every device, whose init process is `jepsen/lab/guest-disk/probe`. Without `msi`, it boots
    /// with `pci=nomsi`.
    Probe { msi: bool },
    /// A cloud image whose init process is `jepsen/lab/guest-disk/resize`.
    Resize,
}

impl Kind {
    fn modules(self) -> Vec<&'static str> {
        match self {
            Kind::Cloud | Kind::Clipboard => [&["virtio_blk"], VIRTIO_MODULES, MODULES].concat(),
            Kind::Desktop => [&["virtio_blk", "bochs"], VIRTIO_MODULES, MODULES].concat(),
            Kind::Scsi => [&["virtio_scsi", "sd_mod"], VIRTIO_MODULES, MODULES].concat(),
            Kind::WithoutVirtio => [&["sd_mod", "ahci", "e1000e"], MODULES].concat(),
            Kind::HostDevices => HOST_DEVICE_MODULES.to_vec(),
            Kind::Probe { .. } => [VIRTIO_MODULES, PROBE_MODULES].concat(),
            Kind::Resize => vec!["virtio_pci", "virtio_blk", "virtio_balloon", "ext4"],
        }
    }

    fn disk_bytes(self) -> u64 {
        if matches!(self, Kind::HostDevices | Kind::WithoutVirtio | Kind::Clipboard) {
            WORKLOAD_DISK_BYTES
        } else {
            ROOT_DISK_BYTES
        }
    }

    /// The offset of the EFI system partition.
    fn efi_partition_offset(self) -> u64 {
        self.disk_bytes() - EFI_BYTES
    }

    fn files(self) -> Vec<(&'static str, u32, &'static str)> {
        match self {
            Kind::Cloud | Kind::Scsi | Kind::Desktop => FILES.to_vec(),
            Kind::Clipboard => [FILES, &[(WORKLOAD.0, 0o755, script!("clipboard"))]].concat(),
            Kind::WithoutVirtio => [FILES, &[WORKLOAD]].concat(),
            Kind::HostDevices => vec![("sbin/init", 0o755, script!("host-devices"))],
            Kind::Probe { .. } => vec![("sbin/init", 0o755, script!("probe"))],
            Kind::Resize => vec![("sbin/init", 0o755, script!("resize"))],
        }
    }

    fn grub_commands(self) -> String {
        match self {
            // A boot on two vCPUs takes minutes in a nested emulator, and often crashes.
            Kind::Probe { msi: true } | Kind::Resize => GRUB_COMMANDS.replace(" quiet ", " quiet maxcpus=1 "),
            Kind::Probe { msi: false } => GRUB_COMMANDS.replace(" quiet ", " quiet maxcpus=1 pci=nomsi "),
            _ => GRUB_COMMANDS.to_owned(),
        }
    }

    fn kernel(self, packages: &Packages) -> &Kernel {
        match self {
            Kind::Cloud | Kind::Scsi | Kind::Clipboard | Kind::Resize => &packages.guest_kernel,
            Kind::Desktop | Kind::WithoutVirtio | Kind::HostDevices | Kind::Probe { .. } => &packages.host_kernel,
        }
    }
}

const VIRTIO_MODULES: &[&str] = &["virtio_pci", "virtio_console", "virtio_net", "virtio_rng"];
const MODULES: &[&str] = &["button", "evdev", "vfat", "efivarfs", "nls_cp437", "nls_ascii", "ext4"];
const HOST_DEVICE_MODULES: &[&str] = &[
    "virtio_pci",
    "virtio_blk",
    "virtio_balloon",
    "ext4",
    "vfat",
    "nls_cp437",
    "nls_ascii",
    "sd_mod",
    "nvme",
    "ahci",
    "igbvf",
    "uio_pci_generic",
    "xhci_pci",
    "usb_storage",
];
const PROBE_MODULES: &[&str] = &[
    "virtio_blk",
    "virtio_scsi",
    "virtio_balloon",
    "sd_mod",
    "sg",
    "ahci",
    "e1000e",
    "xhci_pci",
    "usbhid",
    "i6300esb",
    "pvpanic_mmio",
    "msr",
    "8021q",
    "ext4",
];

/// Debian files that are not needed.
const REMOVED_PATHS: &[&str] =
    &["usr/share/doc", "usr/share/man", "usr/share/locale", "usr/lib/x86_64-linux-gnu/gconv"];

const BIN_DIRS: &[&str] = &["bin", "sbin", "usr/bin", "usr/sbin"];

/// The lab's files on the disk: path, mode and content.
const FILES: &[(&str, u32, &str)] = &[
    ("sbin/init", 0o755, script!("init")),
    ("sbin/shutdown", 0o755, script!("shutdown")),
    ("lib/guest/first-boot", 0o755, script!("first-boot")),
    ("lib/guest/network", 0o755, script!("network")),
    ("lib/guest/dhcp", 0o755, script!("dhcp")),
    ("etc/acpi/PWRF/00000080", 0o755, script!("power-button")),
    ("etc/passwd", 0o644, "root:x:0:0:root:/root:/bin/bash\nnobody:x:65534:65534::/:/bin/false\n"),
    ("etc/group", 0o644, "root:x:0:\nnogroup:x:65534:\n"),
    // The SSH server denies login with a shell that is not listed here.
    ("etc/shells", 0o644, "/bin/sh\n/bin/bash\n"),
    ("etc/hostname", 0o644, "unnamed\n"),
];

const WORKLOAD: (&str, u32, &str) = ("lib/guest/load", 0o755, script!("load"));

/// Mount points and state directories.
const DIRECTORIES: &[&str] = &["proc", "sys", "dev", "run", "tmp", "mnt", "home", "root", "var/lib", "etc/dropbear"];

/// Builds the disk, or returns the cached one for the same inputs.
pub(crate) fn build(
    dir: &LabDir,
    packages: &Packages,
    kind: Kind,
    on_progress: &mut dyn FnMut(&str),
) -> Result<PathBuf> {
    let initrd = compress_cached(dir, "guest-root-initrd.gz", &initrd(packages, kind)?, GZIP)?;
    let boot = [("vmlinuz", kind.kernel(packages).image.as_path()), ("initrd.gz", &initrd)];
    let root_files = match kind {
        Kind::Clipboard => packages::clipboard_files(dir, on_progress)?,
        Kind::HostDevices | Kind::WithoutVirtio => packages::workload_files(dir, on_progress)?,
        Kind::Probe { .. } => packages::probe_files(dir, on_progress)?,
        Kind::Cloud | Kind::Scsi | Kind::Desktop | Kind::Resize => packages.root_files.clone(),
    };
    let disk = dir.images().join(format!("root-disk-{}", &hash_inputs(kind, &root_files, &boot)?[..16]));
    if !disk.exists() {
        on_progress("building the guest root disk");
        build_disk(dir, kind, &root_files, &boot, &disk)?;
    }
    Ok(disk)
}

/// The command line that runs one of the disk's binaries on this machine, with the disk's libraries.
pub(crate) fn tool_command(dir: &LabDir, kind: Kind, path: &str) -> Result<Vec<String>> {
    let root = match kind {
        Kind::Clipboard => packages::clipboard_files_path(dir),
        Kind::HostDevices | Kind::WithoutVirtio => packages::workload_files_path(dir),
        Kind::Probe { .. } => packages::probe_files_path(dir),
        Kind::Cloud | Kind::Scsi | Kind::Desktop | Kind::Resize => packages::root_files_path(dir),
    };
    command_in(&root, path)
}

/// Like [`tool_command`], for any tree of unpacked packages.
pub(super) fn command_in(root: &Path, path: &str) -> Result<Vec<String>> {
    let libraries = ["lib", "usr/lib"].map(|directory| root.join(directory).join("x86_64-linux-gnu"));
    let loader = libraries.iter().map(|directory| directory.join("ld-linux-x86-64.so.2")).find(|path| path.exists());
    let loader = loader.with_context(|| format!("{} contains no dynamic loader: run `lab image`", root.display()))?;
    let libraries = libraries.map(|path| path.display().to_string()).join(":");
    let program = root.join(path).display().to_string();
    Ok(vec![loader.display().to_string(), "--library-path".to_owned(), libraries, program])
}

pub(super) fn initrd(packages: &Packages, kind: Kind) -> Result<Vec<u8>> {
    let mut archive = Archive::default();
    for directory in ["proc", "sys", "dev", "mnt"] {
        archive.directory(directory);
    }
    archive.character_device("dev/console", CONSOLE_MAJOR, CONSOLE_MINOR);
    tree::add_busybox(&mut archive)?;
    tree::add_modules(&mut archive, &kind.kernel(packages).modules.with_dependencies(&kind.modules())?, &[]);
    archive.file("init", 0o755, script!("initramfs").as_bytes());
    Ok(archive.finish())
}

/// A digest of the disk's inputs: the lab's files, the kernel and the package list.
fn hash_inputs(kind: Kind, root_files: &Path, boot: &[(&str, &Path)]) -> Result<String> {
    let mut hasher = blake3::Hasher::new();
    let (disk_bytes, efi_partition, files) = (kind.disk_bytes(), kind.efi_partition_offset(), kind.files());
    let commands = kind.grub_commands();
    hasher.update(
        format!("{disk_bytes} {PARTITION_OFFSET} {efi_partition} {GRUB_MODULES:?} {commands} {REMOVED_PATHS:?} {DIRECTORIES:?} {files:?}").as_bytes(),
    );
    for path in boot.iter().map(|(_, path)| *path).chain([&*root_files.join(packages::PACKAGE_LIST_PATH)]) {
        hasher.update(&tree::read(path)?);
    }
    Ok(hasher.finalize().to_hex().to_string())
}

/// Builds a GRUB image with the boot commands embedded.
fn build_grub_image(work: &Path, kind: Kind, format: &str, extra_modules: &[&str]) -> Result<PathBuf> {
    let (commands, image) = (work.join("grub.cfg"), work.join(format));
    std::fs::write(&commands, kind.grub_commands()).context("write the GRUB configuration")?;
    let mut grub = Command::new("grub-mkimage");
    grub.args(["-O", format, "-p", "/boot", "-c"]).arg(&commands).arg("-o").arg(&image);
    run(grub.args(GRUB_MODULES).args(extra_modules))?;
    Ok(image)
}

/// The sectors before the first partition: the partition table and GRUB.
pub(super) fn boot_sectors(work: &Path, kind: Kind) -> Result<Vec<u8>> {
    let core = build_grub_image(work, kind, "i386-pc", &["biosdisk"])?;
    let mut sectors = tree::read(&Path::new(GRUB_FILES).join("boot.img"))?;
    // The CHS fields are unused. The table overwrites GRUB's floppy-only code.
    let entry = |state: u8, kind: u8, first: u64, end: u64| {
        let [first, count] = [first, end - first].map(|bytes| ((bytes / SECTOR_BYTES) as u32).to_le_bytes());
        [&[state, 0, 0, 0, kind, 0, 0, 0][..], &first, &count].concat()
    };
    let linux = entry(BOOTABLE, LINUX_PARTITION_TYPE, PARTITION_OFFSET, kind.efi_partition_offset());
    let table =
        [linux, entry(0, EFI_PARTITION_TYPE, kind.efi_partition_offset(), kind.disk_bytes()), vec![0; 32]].concat();
    sectors[PARTITION_TABLE_OFFSET..][..table.len()].copy_from_slice(&table);
    sectors.extend(tree::read(&core)?);
    ensure!(sectors.len() as u64 <= PARTITION_OFFSET, "GRUB does not fit before the partition");
    Ok(sectors)
}

/// Creates the EFI system partition, with GRUB at UEFI's fallback boot path.
fn make_efi_partition(work: &Path, disk: &Path, kind: Kind) -> Result<()> {
    let offset = kind.efi_partition_offset();
    let grub = build_grub_image(work, kind, "x86_64-efi", &["efi_gop"])?;
    let mtools_image = format!("{}@@{offset}", disk.display());
    let (first_sector, sectors) = ((offset / SECTOR_BYTES).to_string(), (EFI_BYTES / SECTOR_BYTES).to_string());
    run(Command::new("mformat").args([
        "-i",
        &mtools_image,
        "-T",
        &sectors,
        "-h",
        "16",
        "-s",
        "32",
        "-H",
        &first_sector,
        "::",
    ]))?;
    run(Command::new("mmd").args(["-i", &mtools_image, "::/EFI", "::/EFI/BOOT"]))?;
    run(Command::new("mcopy").args(["-i", &mtools_image]).arg(&grub).arg("::/EFI/BOOT/BOOTX64.EFI")).map(drop)
}

/// Assembles the tree in a directory and lets mke2fs copy it, which needs no mount or loop device.
fn build_disk(dir: &LabDir, kind: Kind, root_files: &Path, boot: &[(&str, &Path)], disk: &Path) -> Result<()> {
    let work = tempfile::tempdir_in(dir.images()).context("create a directory for the root disk")?;
    let root = work.path().join("root");
    run(Command::new("cp").args(["-a", "--"]).arg(root_files).arg(&root))?;
    for path in REMOVED_PATHS {
        let path = root.join(path);
        if path.exists() {
            std::fs::remove_dir_all(&path).with_context(|| format!("remove {}", path.display()))?;
        }
    }
    for path in DIRECTORIES {
        create_directory(&root.join(path))?;
    }
    link_merged_directories(&root)?;
    for (path, mode, content) in kind.files() {
        write_file(&root.join(path), mode, content)?;
    }
    link_applets(&root)?;

    create_directory(&root.join("boot"))?;
    for (name, path) in boot {
        std::fs::copy(path, root.join("boot").join(name)).with_context(|| format!("copy {}", path.display()))?;
    }

    let image = work.path().join("disk");
    std::fs::write(&image, boot_sectors(work.path(), kind)?).context("create the root disk")?;
    let file = std::fs::File::options().write(true).open(&image);
    file.and_then(|file| file.set_len(kind.disk_bytes())).context("resize the root disk")?;
    let mut mke2fs = Command::new(packages::find_program("mke2fs")?);
    let options = format!("lazy_itable_init=0,lazy_journal_init=0,offset={PARTITION_OFFSET}");
    mke2fs.args(["-q", "-F", "-t", "ext4", "-m", "0", "-L", "root", "-E", &options, "-d"]);
    // Debian 12's GRUB does not support the newest ext4 features.
    mke2fs.arg(&root).args(["-O", "^metadata_csum_seed,^orphan_file"]).arg(&image);
    run(mke2fs.arg(format!("{}k", (kind.efi_partition_offset() - PARTITION_OFFSET) >> 10)))?;
    make_efi_partition(work.path(), &image, kind)?;
    std::fs::rename(&image, disk).with_context(|| format!("move the root disk to {}", disk.display()))
}

/// Packages of Debian 13 and later have everything below `/usr`, and expect links to it.
fn link_merged_directories(root: &Path) -> Result<()> {
    for name in ["bin", "sbin", "lib", "lib64"] {
        let path = root.join(name);
        if !path.exists() {
            create_symlink(&format!("usr/{name}"), &path)?;
        }
    }
    Ok(())
}

/// Adds a busybox link for every applet that the disk lacks.
fn link_applets(root: &Path) -> Result<()> {
    let applets = run(Command::new(packages::find_program("busybox")?).arg("--list"))?;
    for applet in applets.lines() {
        if !BIN_DIRS.iter().any(|directory| root.join(directory).join(applet).symlink_metadata().is_ok()) {
            create_symlink("busybox", &root.join("bin").join(applet))?;
        }
    }
    Ok(())
}

fn create_symlink(target: &str, path: &Path) -> Result<()> {
    std::os::unix::fs::symlink(target, path).with_context(|| format!("link {}", path.display()))
}

fn create_directory(path: &Path) -> Result<()> {
    std::fs::create_dir_all(path).with_context(|| format!("create {}", path.display()))
}

fn write_file(path: &Path, mode: u32, content: &str) -> Result<()> {
    create_directory(path.parent().context("the path has no parent directory")?)?;
    std::fs::write(path, content).with_context(|| format!("write {}", path.display()))?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))
        .with_context(|| format!("set the mode of {}", path.display()))
}

#[cfg(test)]
#[path = "root_disk_tests.rs"]
mod tests;

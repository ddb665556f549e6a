//! The host image, in two segments that the kernel unpacks one after the other: `base` (busybox,
//! modules, guest agent, file system tools, guest image), which changes rarely, and `product`
//! (our binaries, configuration, scripts), which changes with every build.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::cpio::Archive;
use super::guest::GuestImage;
use super::packages::{Packages, Qemu, find_program};
use super::{Images, compress_cached, kernel, tree};
use crate::paths::LabDir;

const CONSOLE_MAJOR: u32 = 5;
const CONSOLE_MINOR: u32 = 1;

/// The kernel modules that a host needs. Order matters where two modules could serve one device.
const MODULES: &[&str] = &[
    "virtio_pci",
    "virtio_blk",
    "virtio_net",
    "virtio_console",
    "virtio_rng",
    "ext4",
    "kvm_amd",
    "kvm_intel",
    "i6300esb",
    "softdog",
    "tun",
    "bridge",
    "loop",
    "sch_netem",
];

/// The additional modules of guest networks. `jepsen/lab/host/load-network-modules` loads them on demand.
const NETWORK_MODULES: &[&str] = &[
    "wireguard",
    "vxlan",
    "veth",
    "8021q",
    "ifb",
    "sch_tbf",
    "nft_fwd_netdev",
    "nft_dup_netdev",
    "nf_tables",
    "nft_meta_bridge",
    "nft_chain_nat",
    "nft_masq",
    "nft_nat",
    "nft_ct",
    "nft_fib_inet",
    "nf_conntrack_netlink",
    "nft_limit",
    "nft_connlimit",
    "nft_reject_ipv4",
    "nft_reject_inet",
    "nft_dup_ipv4",
];

/// The watchdogs cannot be disarmed, and the hardware one comes first, as /dev/watchdog. The kvm parameter slows a
/// nested guest's periodic tick, which would otherwise crash QEMU: the guest sets the task priority while an interrupt
/// is pending, and QEMU asserts a lock that it does not hold.
const MODULE_PARAMETERS: &[(&str, &str)] = &[
    ("kvm", "min_timer_period_us=100000"),
    ("i6300esb", "nowayout=1 heartbeat=10"),
    ("softdog", "nowayout=1 soft_margin=10"),
];

/// The Quorate binaries on a host.
const BINARIES: &[&str] = &["hostd", "quorate", "quorate-netd", "quorate-watchdog", "vmm"];

/// Guest firmware, copied from this machine.
const FIRMWARE: &[&str] = &[
    "usr/share/seabios/bios-256k.bin",
    "usr/share/seabios/vgabios-stdvga.bin",
    "usr/lib/ipxe/qemu/pxe-virtio.rom",
    "usr/share/OVMF/OVMF_CODE_4M.fd",
    "usr/share/OVMF/OVMF_VARS_4M.fd",
    "usr/share/OVMF/OVMF_CODE_4M.secboot.fd",
    "usr/share/OVMF/OVMF_VARS_4M.ms.fd",
];

pub(crate) const LZ4: &[&str] = &["lz4", "-l", "-q", "-c"];

macro_rules! lab_file {
    ($name:literal) => {
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/", $name))
    };
}

pub(crate) fn build(
    dir: &LabDir,
    packages: &Packages,
    guest: &GuestImage,
    root_disk: &Path,
    extra_segment: Option<(&str, Vec<u8>)>,
    binaries: &Path,
    on_progress: &mut dyn FnMut(&str),
) -> Result<Images> {
    let base = compress_cached(dir, "host-base.lz4", &base_archive(packages, guest)?, LZ4)?;
    let product = compress_cached(dir, "host-product.lz4", &product_archive(dir, binaries, on_progress)?, LZ4)?;
    let mut segments = [tree::read(&base)?, tree::read(&product)?].concat();
    if let Some((name, archive)) = extra_segment {
        segments.extend(tree::read(&compress_cached(dir, name, &archive, LZ4)?)?);
    }
    let initrd = dir.images().join(format!("host-initrd-{}", &blake3::hash(&segments).to_hex()[..16]));
    if !initrd.exists() {
        crate::paths::write_atomically(&initrd, &segments)?;
    }
    on_progress(&format!("host image: kernel {}, {}", packages.host_kernel.version, size_text(&initrd)));
    Ok(Images {
        host_kernel: kernel::extract_elf(dir, &packages.host_kernel.image)?,
        host_initrd: initrd,
        guest_kernel: guest.kernel.clone(),
        guest_initrd: guest.initrd.clone(),
        guest_agent_initrd: guest.agent_initrd.clone(),
        root_disk: root_disk.to_owned(),
        debian: None,
        enterprise_linux: None,
    })
}

fn base_archive(packages: &Packages, guest: &GuestImage) -> Result<Vec<u8>> {
    let mut archive = Archive::default();
    for directory in ["proc", "sys", "dev", "run", "tmp", "root", "var/log", "var/lib/quorate"] {
        archive.directory(directory);
    }
    archive.character_device("dev/console", CONSOLE_MAJOR, CONSOLE_MINOR);
    tree::add_busybox(&mut archive)?;
    archive.symlink("sbin/init", "../bin/busybox");
    let boot_modules = packages.host_kernel.modules.with_dependencies(MODULES)?;
    tree::add_modules(&mut archive, &boot_modules, MODULE_PARAMETERS);
    let mut network_modules = packages.host_kernel.modules.with_dependencies(NETWORK_MODULES)?;
    network_modules.retain(|module| boot_modules.iter().all(|loaded| loaded.name != module.name));
    tree::add_module_list(&mut archive, "network-load-order", &network_modules, &[]);
    let mut libraries = BTreeSet::new();
    libraries.extend(tree::add_program(&mut archive, "usr/sbin/qemu-ga", &packages.guest_agent)?);
    // tc provides delay and loss inside a host if the lab machine's kernel has no netem.
    for (bin_dir, tool) in [("sbin", "mke2fs"), ("sbin", "tc"), ("sbin", "nft"), ("bin", "swtpm")] {
        libraries.extend(tree::add_program(&mut archive, &format!("usr/{bin_dir}/{tool}"), &find_program(tool)?)?);
    }
    // Outside PATH, so that they do not hide the applets of busybox, which cannot configure VLANs on bridges.
    for tool in ["ip", "bridge"] {
        libraries.extend(tree::add_program(&mut archive, &format!("usr/lib/iproute2/{tool}"), &find_program(tool)?)?);
    }
    tree::add_libraries(&mut archive, &libraries)?;
    archive.file("etc/mke2fs.conf", 0o644, &tree::read(Path::new("/etc/mke2fs.conf"))?);
    archive.file("etc/passwd", 0o644, b"root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534::/:/bin/false\n");
    // nft resolves protocol names through libc.
    archive.file("etc/protocols", 0o644, b"ip 0\nicmp 1\nigmp 2\ntcp 6\nudp 17\nipv6 41\nipv6-icmp 58\n");
    archive.file("etc/group", 0o644, b"root:x:0:\nnogroup:x:65534:\n");
    archive.file("usr/share/quorate/images/guest-vmlinuz", 0o644, &tree::read(&guest.kernel)?);
    archive.file("usr/share/quorate/images/guest-initrd.gz", 0o644, &tree::read(&guest.initrd)?);
    archive.file("usr/share/quorate/images/guest-agent-initrd.gz", 0o644, &tree::read(&guest.agent_initrd)?);
    for path in FIRMWARE {
        archive.file(path, 0o644, &tree::read(&Path::new("/").join(path))?);
    }
    Ok(archive.finish())
}

fn product_archive(dir: &LabDir, binaries: &Path, on_progress: &mut dyn FnMut(&str)) -> Result<Vec<u8>> {
    let mut archive = Archive::default();
    let mut libraries = BTreeSet::new();
    // `lab` itself forwards guest consoles on a host, and is in no package.
    let lab = ("lab", std::env::current_exe().context("find the lab binary")?);
    for (name, binary) in BINARIES.iter().map(|name| (*name, binaries.join(name))).chain([lab]) {
        if !binary.exists() {
            on_progress(&format!(
                "{} not found; omitting it from the image (build it with `cargo build`)",
                binary.display()
            ));
            continue;
        }
        let stripped_binary = strip_cached(dir, &binary)?;
        libraries.extend(tree::add_program(&mut archive, &format!("usr/bin/{name}"), &stripped_binary)?);
    }
    tree::add_libraries(&mut archive, &libraries)?;
    archive.file("init", 0o755, lab_file!("host/init").as_bytes());
    archive.file("sbin/service", 0o755, lab_file!("host/service").as_bytes());
    archive.file("sbin/load-network-modules", 0o755, lab_file!("host/load-network-modules").as_bytes());
    archive.file("usr/sbin/fence_lab", 0o755, lab_file!("host/fence_lab").as_bytes());
    archive.file("etc/inittab", 0o644, lab_file!("host/inittab").as_bytes());
    archive.file("etc/quorate/hostd.toml.in", 0o644, lab_file!("hostd.toml.in").as_bytes());
    Ok(archive.finish())
}

/// QEMU with its libraries, which an emulated host unpacks in a second.
pub(crate) fn qemu_segment(qemu: &Qemu) -> Result<Vec<u8>> {
    let mut archive = Archive::default();
    let program = format!("usr/bin/{}", crate::machine::EMULATOR);
    let libraries = tree::add_program(&mut archive, &program, &qemu.program)?;
    tree::add_libraries(&mut archive, &libraries)?;
    for (name, source) in &qemu.firmware {
        archive.file(&format!("usr/share/qemu/{name}"), 0o644, &tree::read(source)?);
    }
    Ok(archive.finish())
}

/// VFIO, and the host's drivers for the devices that guests can take from it.
pub(crate) fn devices_segment(packages: &Packages) -> Result<Vec<u8>> {
    let mut archive = Archive::default();
    let modules = packages.host_kernel.modules.with_dependencies(crate::host_devices::MODULES)?;
    tree::add_module_list(&mut archive, "device-load-order", &modules, &[]);
    archive.file("sbin/edu-dma", 0o755, lab_file!("host/edu-dma").as_bytes());
    Ok(archive.finish())
}

/// A copy without symbols, which are a large part of a binary and would be unpacked into each host's memory.
fn strip_cached(dir: &LabDir, binary: &Path) -> Result<PathBuf> {
    let hash = blake3::hash(&tree::read(binary)?).to_hex();
    let name = binary.file_name().unwrap_or_default().to_string_lossy();
    let stripped_path = dir.images().join(format!("bin-{name}-{}", &hash[..16]));
    if !stripped_path.exists() {
        let output = Command::new("strip").arg("-o").arg(&stripped_path).arg(binary).output().context("run strip")?;
        if !output.status.success() {
            bail!("strip {name} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
    }
    Ok(stripped_path)
}

/// Deletes old images, keeping the current ones and the newest few of each kind.
pub(crate) fn prune_old_images(dir: &LabDir, images: &Images) -> Result<()> {
    const OLD_IMAGES_TO_KEEP: usize = 3;
    for kind in [
        "guest-initrd.gz-",
        "guest-agent.gz-",
        "guest-agent-initrd.gz-",
        "guest-scsi.gz-",
        "guest-root-initrd.gz-",
        "guest-server-initrd-",
        "host-tools.cpio-",
        "root-disk-",
        "host-base.lz4-",
        "host-product.lz4-",
        "host-qemu.lz4-",
        "host-devices.lz4-",
        "host-initrd-",
        "bin-hostd-",
        "bin-quorate-",
        "bin-quorate-netd-",
        "bin-quorate-watchdog-",
        "bin-vmm-",
        "bin-lab-",
    ] {
        let mut files: Vec<_> = std::fs::read_dir(dir.images())?
            .filter_map(|entry| entry.ok())
            // Only a hash may follow, because `bin-quorate-` is a prefix of other kinds.
            .filter(|entry| {
                entry.file_name().to_string_lossy().strip_prefix(kind).is_some_and(|hash| !hash.contains('-'))
            })
            .filter_map(|entry| Some((entry.metadata().ok()?.modified().ok()?, entry.path())))
            .filter(|(_, path)| ![&images.host_initrd, &images.guest_initrd, &images.root_disk].contains(&path))
            .collect();
        files.sort();
        for (_, path) in files.iter().rev().skip(OLD_IMAGES_TO_KEEP) {
            // Another lab command may have removed it already.
            let _ = std::fs::remove_file(path);
        }
    }
    Ok(())
}

pub(crate) fn size_text(path: &Path) -> String {
    let bytes = std::fs::metadata(path).map_or(0, |metadata| metadata.len());
    format!("{} MiB", bytes.div_ceil(1 << 20))
}

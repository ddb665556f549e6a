//! The Debian packages whose content goes into images. They are downloaded and unpacked below
//! `.lab/cache`; nothing is installed on this machine.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::modules::ModuleTree;
use crate::paths::LabDir;

/// The packages of a guest's root disk: a shell and tools, an SSH client and server, the guest agent, and jq.
const ROOT_PACKAGES: &[&str] = &["base-files", "busybox-static", "bash", "dropbear-bin", "qemu-guest-agent", "jq"];

/// Additional packages of the root disk that runs a disk and network workload.
const WORKLOAD_PACKAGES: &[&str] = &["fio", "iperf3"];

/// Additional packages of the root disk that inspects its virtual hardware.
const PROBE_PACKAGES: &[&str] = &["cpuid", "dmidecode", "ethtool", "sg3-utils"];

/// Additional packages of the root disk that shares its clipboard.
const CLIPBOARD_PACKAGES: &[&str] = &["spice-vdagent", "xvfb", "xclip"];
/// Name prefixes of their large dependencies that only OpenGL and desktop sessions need.
const CLIPBOARD_EXCLUDED_PACKAGES: &[&str] = &["adwaita-", "libgl1-mesa-dri", "libllvm", "libz3", "mesa-", "systemd"];

/// The programs of guests and hosts in the scenarios `topology` and `wireguard-throughput`.
const NETWORK_PACKAGES: &[&str] = &["keepalived", "tftpd-hpa", "wireguard-tools", "iperf3"];

/// Name prefixes of the packages for guests with SCSI passthrough.
const SCSI_PACKAGES: &[&str] =
    &["sg3-utils", "libsgutils", "libiscsi", "libcunit", "libibverbs", "librdmacm", "libnl-"];

/// Name prefixes of packages that apt adds only for installing and configuring, which is skipped here. Perl is omitted
/// too.
const EXCLUDED_PACKAGES: &[&str] =
    &["debianutils", "dpkg", "gcc-", "init-system-helpers", "libdb", "libgdbm", "mawk", "tar", "usrmerge"];

/// A file in each tree that lists the packages and versions that it was unpacked from.
pub(crate) const PACKAGE_LIST_PATH: &str = "etc/packages";

/// Kernels and files unpacked from packages.
pub(crate) struct Packages {
    pub host_kernel: Kernel,
    pub guest_kernel: Kernel,
    pub guest_agent: PathBuf,
    /// Debian's files for a root disk, before the lab's are added.
    pub root_files: PathBuf,
}

/// Debian's QEMU, for hosts that compare it with the VMM.
pub(crate) struct Qemu {
    pub program: PathBuf,
    /// Firmware files, by the name under which QEMU loads them.
    pub firmware: Vec<(&'static str, PathBuf)>,
}

/// From SeaBIOS's package. QEMU's own has a `bios-microvm.bin` too, which is qboot: with that a `microvm` has no ACPI, and so no PCI.
const SEABIOS: &[&str] = &["bios-256k.bin", "bios-microvm.bin", "vgabios-stdvga.bin"];
/// Option ROMs for direct kernel boot, and the one that every machine type with a local APIC loads.
const OPTION_ROMS: &[&str] = &["linuxboot.bin", "linuxboot_dma.bin", "pvh.bin", "kvmvapic.bin"];

/// One unpacked kernel package.
pub(crate) struct Kernel {
    pub version: String,
    pub image: PathBuf,
    pub modules: ModuleTree,
}

/// Downloads and unpacks what is not in the cache yet.
///
/// Hosts run the full kernel, since only it has the i6300esb watchdog; guests run the cloud kernel.
pub(crate) fn fetch(dir: &LabDir, on_progress: &mut dyn FnMut(&str)) -> Result<Packages> {
    Ok(Packages {
        host_kernel: fetch_kernel(dir, "linux-image-amd64", on_progress)?,
        guest_kernel: fetch_kernel(dir, "linux-image-cloud-amd64", on_progress)?,
        guest_agent: unpack_cached(dir, "qemu-guest-agent", on_progress)?.join("usr/sbin/qemu-ga"),
        root_files: root_files(dir, on_progress)?,
    })
}

/// The QEMU binary and the few files that the machine types `pc`, `q35` and `microvm` need.
pub(crate) fn fetch_qemu(dir: &LabDir, on_progress: &mut dyn FnMut(&str)) -> Result<Qemu> {
    let program = unpack_cached(dir, "qemu-system-x86", on_progress)?.join("usr/bin").join(crate::machine::EMULATOR);
    let seabios = unpack_cached(dir, "seabios", on_progress)?.join("usr/share/seabios");
    let data = unpack_cached(dir, "qemu-system-data", on_progress)?.join("usr/share/qemu");
    let bios = SEABIOS.iter().map(|name| (*name, seabios.join(name)));
    let roms = OPTION_ROMS.iter().map(|name| (*name, data.join(name)));
    Ok(Qemu { program, firmware: bios.chain(roms).collect() })
}

fn fetch_kernel(dir: &LabDir, meta_package: &str, on_progress: &mut dyn FnMut(&str)) -> Result<Kernel> {
    // Cache the choice, so that a lab keeps working without the archive and its images stay the same.
    let choice_file = dir.cache().join(format!("{meta_package}.choice"));
    let package = match std::fs::read_to_string(&choice_file) {
        Ok(package) => package,
        Err(_) => newest_kernel(meta_package)?,
    };
    let root = unpack_cached(dir, &package, on_progress)?;
    crate::paths::write_atomically(&choice_file, package.as_bytes())?;
    let version = package.strip_prefix("linux-image-").unwrap_or(&package).to_owned();
    let modules = [root.join("lib/modules"), root.join("usr/lib/modules")]
        .into_iter()
        .map(|path| path.join(&version))
        .find(|path| path.exists())
        .with_context(|| format!("{package} contains no modules for {version}"))?;
    Ok(Kernel { image: root.join(format!("boot/vmlinuz-{version}")), modules: ModuleTree::open(&modules)?, version })
}

fn newest_kernel(meta_package: &str) -> Result<String> {
    let output = Command::new("apt-cache").args(["depends", meta_package]).output().context("run apt-cache")?;
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .filter_map(|line| line.trim().strip_prefix("Depends: "))
        .find(|package| package.starts_with("linux-image-"))
        .map(str::to_owned)
        .with_context(|| format!("apt cannot find {meta_package}: run `apt-get update`"))
}

/// The files of a small Debian and all libraries that they need, in one tree.
fn root_files(dir: &LabDir, on_progress: &mut dyn FnMut(&str)) -> Result<PathBuf> {
    let root = root_files_path(dir);
    if !root.exists() {
        unpack(dir, &with_dependencies(ROOT_PACKAGES)?, &root, on_progress)?;
    }
    Ok(root)
}

pub(crate) fn root_files_path(dir: &LabDir) -> PathBuf {
    tree_path(dir, "root-files", &[])
}

/// The name depends on the packages, so that a cached tree is not used after they have changed.
fn tree_path(dir: &LabDir, name: &str, additional: &[&str]) -> PathBuf {
    let inputs = format!("{ROOT_PACKAGES:?} {additional:?} {EXCLUDED_PACKAGES:?}");
    dir.cache().join(format!("{name}-{}", &blake3::hash(inputs.as_bytes()).to_hex()[..8]))
}

/// Like [`Packages::root_files`], plus fio and iperf3. Not part of [`fetch`], because only one scenario needs this large
/// download.
pub(crate) fn workload_files(dir: &LabDir, on_progress: &mut dyn FnMut(&str)) -> Result<PathBuf> {
    let root = workload_files_path(dir);
    if !root.exists() {
        unpack(dir, &with_dependencies(&[ROOT_PACKAGES, WORKLOAD_PACKAGES].concat())?, &root, on_progress)?;
    }
    Ok(root)
}

pub(crate) fn workload_files_path(dir: &LabDir) -> PathBuf {
    tree_path(dir, "workload-files", WORKLOAD_PACKAGES)
}

/// Like [`Packages::root_files`], plus tools that inspect hardware.
pub(crate) fn probe_files(dir: &LabDir, on_progress: &mut dyn FnMut(&str)) -> Result<PathBuf> {
    let root = probe_files_path(dir);
    if !root.exists() {
        unpack(dir, &with_dependencies(&[ROOT_PACKAGES, PROBE_PACKAGES].concat())?, &root, on_progress)?;
    }
    Ok(root)
}

pub(crate) fn probe_files_path(dir: &LabDir) -> PathBuf {
    tree_path(dir, "probe-files", PROBE_PACKAGES)
}

/// Like [`Packages::root_files`], plus an X server and `spice-vdagent`.
pub(crate) fn clipboard_files(dir: &LabDir, on_progress: &mut dyn FnMut(&str)) -> Result<PathBuf> {
    let root = clipboard_files_path(dir);
    if !root.exists() {
        let mut packages = with_dependencies(&[ROOT_PACKAGES, CLIPBOARD_PACKAGES].concat())?;
        packages.retain(|name| !CLIPBOARD_EXCLUDED_PACKAGES.iter().any(|prefix| name.starts_with(prefix)));
        // The prefix `libdb` in `EXCLUDED_PACKAGES` also matches this library, which the agent links.
        packages.push("libdbus-1-3".to_owned());
        unpack(dir, &packages, &root, on_progress)?;
    }
    Ok(root)
}

pub(crate) fn clipboard_files_path(dir: &LabDir) -> PathBuf {
    tree_path(dir, "clipboard-files", &[CLIPBOARD_PACKAGES, CLIPBOARD_EXCLUDED_PACKAGES].concat())
}

/// The files of [`NETWORK_PACKAGES`] and their libraries.
pub(crate) fn network_files(dir: &LabDir, on_progress: &mut dyn FnMut(&str)) -> Result<PathBuf> {
    let root = tree_path(dir, "network-files", NETWORK_PACKAGES);
    if !root.exists() {
        // keepalived links libperl through its SNMP libraries.
        let is_needed = |name: &str| name.starts_with("libperl") || !is_excluded(name);
        unpack(dir, &selected_dependencies(NETWORK_PACKAGES, is_needed)?, &root, on_progress)?;
    }
    Ok(root)
}

/// sg3-utils and libiscsi's tests, with their libraries except the C library.
pub(crate) fn scsi_files(dir: &LabDir, on_progress: &mut dyn FnMut(&str)) -> Result<PathBuf> {
    let root = dir.cache().join("scsi-files");
    if !root.exists() {
        let is_needed = |name: &str| SCSI_PACKAGES.iter().any(|prefix| name.starts_with(prefix));
        unpack(dir, &selected_dependencies(&["sg3-utils", "libiscsi-bin"], is_needed)?, &root, on_progress)?;
    }
    Ok(root)
}

/// Ceph's daemons and tools, which run on this machine with its C library and its Python.
pub(crate) fn ceph_files(dir: &LabDir, on_progress: &mut dyn FnMut(&str)) -> Result<PathBuf> {
    let root = dir.cache().join("ceph-files");
    if !root.exists() {
        let is_needed = |name: &str| {
            let is_library = name.starts_with("lib") && name != "libc6" && !name.starts_with("libpython");
            is_library || name.starts_with("ceph") || name.starts_with("python3-") && name != "python3-minimal"
        };
        let packages =
            selected_dependencies(&["ceph-mon", "ceph-mgr", "ceph-osd", "ceph-mds", "ceph-common"], is_needed)?;
        unpack(dir, &packages, &root, on_progress)?;
    }
    Ok(root)
}

fn is_excluded(name: &str) -> bool {
    name.contains("perl") || EXCLUDED_PACKAGES.iter().any(|prefix| name.starts_with(prefix))
}

/// The packages that apt would install on an empty system, without those that only maintainer scripts need.
fn with_dependencies(requested: &[&str]) -> Result<Vec<String>> {
    selected_dependencies(requested, |name| !is_excluded(name))
}

fn selected_dependencies(requested: &[&str], is_needed: fn(&str) -> bool) -> Result<Vec<String>> {
    let empty_status = tempfile::NamedTempFile::new().context("create an empty package status file")?;
    let mut apt = Command::new("apt-get");
    apt.args(["-s", "install", "--no-install-recommends", "-o"]);
    apt.arg(format!("Dir::State::status={}", empty_status.path().display())).args(requested);
    let simulation_output = run(&mut apt)?;
    let packages = parse_simulated_install(&simulation_output, is_needed);
    if packages.is_empty() {
        bail!("apt would install nothing for {}: run `apt-get update`", requested.join(", "));
    }
    Ok(packages)
}

/// Parses lines like `Inst bash (5.2 Debian:12 [amd64])` to `bash=5.2`. Without the version, apt would download the one
/// that this machine has, such as a backport with other dependencies.
fn parse_simulated_install(simulation_output: &str, is_needed: fn(&str) -> bool) -> Vec<String> {
    simulation_output
        .lines()
        .filter_map(|line| line.strip_prefix("Inst ")?.split_once(" ("))
        .filter(|(name, _)| is_needed(name))
        .filter_map(|(name, rest)| Some(format!("{name}={}", rest.split(' ').next()?)))
        .collect()
}

/// The directory that holds a package's files.
pub(crate) fn unpack_cached(dir: &LabDir, package: &str, on_progress: &mut dyn FnMut(&str)) -> Result<PathBuf> {
    let root = dir.cache().join(package);
    if !root.exists() {
        unpack(dir, &[package.to_owned()], &root, on_progress)?;
    }
    Ok(root)
}

/// Downloads packages and unpacks them to `root`, which appears only when complete.
fn unpack(dir: &LabDir, packages: &[String], root: &Path, on_progress: &mut dyn FnMut(&str)) -> Result<()> {
    on_progress(&format!("fetching {}", packages.join(" ")));
    std::fs::create_dir_all(dir.cache()).with_context(|| format!("create {}", dir.cache().display()))?;
    let work = tempfile::tempdir_in(dir.cache()).context("create a directory for the download")?;
    run(Command::new("apt-get").args(["download", "-qq"]).args(packages).current_dir(work.path()))?;
    let mut archives: Vec<PathBuf> = std::fs::read_dir(work.path())?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|extension| extension == "deb"))
        .collect();
    if archives.len() != packages.len() {
        bail!("apt-get download fetched {} of {} packages", archives.len(), packages.len());
    }
    archives.sort();
    let files = work.path().join("files");
    let mut list = String::new();
    for archive in &archives {
        run(Command::new("dpkg").arg("-x").arg(archive).arg(&files))?;
        list.push_str(&archive.file_name().unwrap_or_default().to_string_lossy());
        list.push('\n');
    }
    std::fs::create_dir_all(files.join("etc")).context("create etc in the tree of files")?;
    std::fs::write(files.join(PACKAGE_LIST_PATH), list)
        .with_context(|| format!("write {PACKAGE_LIST_PATH} in the tree of files"))?;
    move_into_cache(&files, root)
}

/// Succeeds also if another lab has cached the same directory meanwhile.
pub(super) fn move_into_cache(files: &Path, cached: &Path) -> Result<()> {
    match std::fs::rename(files, cached) {
        Err(error) if error.kind() == std::io::ErrorKind::DirectoryNotEmpty => Ok(()),
        result => result.with_context(|| format!("move files to {}", cached.display())),
    }
}

/// Runs a command and returns its stdout. On failure, its stderr becomes the error.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().with_context(|| format!("run {program}"))?;
    if !output.status.success() {
        bail!("{program} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Finds a binary in this machine's standard directories.
pub(crate) fn find_program(name: &str) -> Result<PathBuf> {
    ["/usr/sbin", "/usr/bin", "/sbin", "/bin"]
        .iter()
        .map(|directory| Path::new(directory).join(name))
        .find(|path| path.exists())
        .with_context(|| format!("{name} is not installed: install the packages in jepsen/lab/packages.txt"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packages_are_those_that_apt_would_install_and_that_run_without_configuration() {
        let simulated = "NOTE: This is only a simulation!\nReading package lists...\n\
            Inst libc6 (2.36-9 Debian:12.0/stable [amd64]) []\nInst perl-base (5.36 Debian:12 [amd64])\n\
            Inst libperl5.36 (5.36 x)\nInst dpkg (1.21 x)\nInst libdb5.3 (5.3 x)\nInst jq (1.6 x [amd64])\nConf libc6 (2.36-9 x)\n";
        assert_eq!(parse_simulated_install(simulated, |name| !is_excluded(name)), ["libc6=2.36-9", "jq=1.6"]);
    }
}

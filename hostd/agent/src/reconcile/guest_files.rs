//! Builds the VMM configuration from a VM's definition. Paths are resolved and confined to this host's allowed paths,
//! and the epoch is added to the kernel command line.

use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{major, minor};
use statemachine::ids::{Epoch, MigrationId, VmId};
use statemachine::reasons;
use statemachine::state::{Disk, DiskBus, MemoryPages, Nic, ReleaseClass, Smbios, Topology, VmSpec};
use thiserror::Error;
use vmm_control::config::DEFAULT_MTU;
use vmm_control::firmware::{FirmwareFiles, FirmwareKind, FirmwareLookup, FirmwareOverrides, LookupError, SWTPM};
use vmm_control::image::{self, ImageError};
use vmm_control::{
    BackingImage, CdromConfig, CpuConfig, Discard, DiskConfig, FirmwareConfig, HugePages, Identity, LeaseConfig,
    MediumConfig, NicConfig, OnError, SystemStrings, VmmConfig, WatchdogConfig,
};

use super::cpu_model::to_vmm_model;
use super::resize;
use crate::lease::clock::Boottime;

/// The VMM's disk id for the UEFI variables. It cannot collide, because device ids in a definition have no capital
/// letters.
pub const VARIABLES_DISK_ID: &str = "EFIVARS";

#[derive(Debug, Error)]
pub enum GuestFilesError {
    #[error("{}", open_failed_message(.description, .path, .source))]
    Missing {
        description: String,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{}", not_allowed_message(.description, .path, .target, .allowed))]
    NotAllowed { description: String, path: PathBuf, target: PathBuf, allowed: String },
    #[error("{description} {path} is neither a regular file nor a block device")]
    WrongKind { description: String, path: PathBuf },
    #[error("this host has no {path}, which the guest needs; install the package {package}")]
    NoFirmware { path: &'static str, package: &'static str },
    #[error(
        "{VARIABLES_DESCRIPTION} {path} does not exist; if the disk was moved without it, move it too; to start with empty \
         variables, which may lack the boot entries, run: touch {path}"
    )]
    NoVariables { path: PathBuf },
    #[error("{}", reasons::disk_open_failed(.disk, .cause))]
    DomainDisk { disk: String, cause: String },
    #[error("invalid VM definition: {0}")]
    Definition(#[from] vmm_control::ConfigError),
}

impl GuestFilesError {
    /// Lists only the configured `allowed_paths`, without the volumes that were allowed for one VM's managed disks.
    pub(crate) fn with_configured_paths(mut self, configured: &[PathBuf]) -> GuestFilesError {
        if let GuestFilesError::NotAllowed { allowed, .. } = &mut self {
            *allowed = path_list(configured);
        }
        self
    }
}

fn open_failed_message(description: &str, path: &Path, error: &io::Error) -> String {
    let file = format!("{description} {}", path.display());
    reasons::file_open_failed(&file, &error)
}

/// The list comes last, because the log truncates long details.
fn not_allowed_message(description: &str, path: &Path, target: &Path, allowed: &str) -> String {
    let file = format!("{description} {}", path.display());
    let cause = match path == target {
        true => reasons::path_not_allowed(&file),
        false => reasons::link_target_not_allowed(&file, &target.display()),
    };
    // A kernel, an initrd and a backing image cannot be managed disks.
    let remedy = match ["kernel", "initrd", "backing"].iter().any(|kind| description.starts_with(kind)) {
        true => reasons::move_or_allow_path(&allowed),
        false => reasons::upload_or_allow_path(&allowed),
    };
    format!("{cause}; {remedy}")
}

fn path_list(paths: &[PathBuf]) -> String {
    let paths: Vec<String> = paths.iter().map(|path| path.display().to_string()).collect();
    if paths.is_empty() { "none".to_owned() } else { paths.join(", ") }
}

/// The parameters of one launch.
#[derive(Debug, Clone)]
pub struct LaunchParams {
    pub vm: VmId,
    pub name: String,
    pub epoch: Epoch,
    pub release: ReleaseClass,
    /// First deadline of a `lease` guest that starts here.
    pub deadline: Boottime,
    /// The incoming migration, whose id stands in for the epoch. The permit and deadline follow when the guest may run.
    pub incoming: Option<MigrationId>,
    /// The guest is restarted, resumed or migrated, so a missing ISO image must not block it. That drive starts empty,
    /// and [`media`](super::plan) reports the cause.
    pub is_continuation: bool,
    /// The guest has run before and may have UEFI variables.
    pub has_run: bool,
}

/// The paths that a guest's VMM writes to.
#[derive(Debug, Clone)]
pub struct GuestPaths {
    pub run_dir: PathBuf,
    pub started_marker: PathBuf,
}

/// Builds and validates the configuration. Accesses the files in the definition, so it may block on their storage.
pub fn vmm_config(
    identity: &LaunchParams,
    spec: &VmSpec,
    allowed: &[PathBuf],
    overrides: &FirmwareOverrides,
    paths: GuestPaths,
) -> Result<VmmConfig, GuestFilesError> {
    let resolve = |description: &str, path: &str, allows_block_device: bool| {
        resolve(description, Path::new(path), allowed, allows_block_device)
    };
    let mut disks = Vec::with_capacity(spec.disks.len());
    for disk in &spec.disks {
        disks.push(disk_config(disk, allowed)?);
    }
    // An incoming guest keeps the disk features that it had on the source.
    if identity.incoming.is_none() {
        disks.iter_mut().for_each(disable_unsupported_discard);
        for disk in &disks {
            // Only a warning, because the guest may have written these bytes itself.
            if let Err(error @ ImageError::IsQcow2 { .. }) = image::validate_images(disk, false) {
                tracing::warn!(vm = identity.name, disk = disk.id, "{error}");
            }
        }
    }
    let config = VmmConfig {
        vm: identity.vm.0,
        name: identity.name.clone(),
        epoch: identity.epoch.0,
        machine: spec.machine,
        // The saved state of an incoming guest carries what was hot-plugged.
        vcpus: resize::vcpu_count(spec.start_vcpus()),
        memory_bytes: resize::mib_to_bytes(spec.start_memory_mib()),
        max_memory_bytes: resize::max_memory_bytes(spec),
        kernel: match spec.machine.has_firmware() {
            true => PathBuf::new(),
            false => resolve("kernel", &spec.kernel, false)?,
        },
        firmware: firmware_config(spec, allowed, overrides, identity)?,
        initrd: spec.initrd.as_ref().map(|initrd| resolve("initrd", initrd, false)).transpose()?,
        cmdline: match spec.machine.has_firmware() {
            true => String::new(),
            false => format!("{} quorate.epoch={}", spec.cmdline, identity.epoch).trim_start().to_owned(),
        },
        disks,
        cdroms: cdrom_configs(identity, spec, allowed)?,
        nics: spec.nics.iter().map(|nic| nic_config(nic, identity.vm)).collect(),
        boot_order: spec.boot_order.clone(),
        identity: smbios_identity(&spec.smbios, identity.vm),
        release: identity.release,
        started_marker: paths.started_marker,
        run_dir: paths.run_dir,
        lease: (identity.release == ReleaseClass::Lease && identity.incoming.is_none())
            .then(|| LeaseConfig { deadline_boottime_ns: identity.deadline.as_ns() }),
        log_level: vmm_control::LogLevel::Info,
        on_panic: spec.on_panic,
        generation: None,
        cpu: Some(cpu_config(spec)),
        mergeable_memory: false,
        numa_nodes: u16::try_from(spec.numa_nodes).unwrap_or(u16::MAX),
        host_nodes: Vec::new(),
        max_vcpus: resize::max_vcpus(spec),
        pci_devices: Vec::new(),
        clipboard: spec.clipboard,
        huge_pages: match spec.pages {
            MemoryPages::Any => None,
            MemoryPages::Mib2 => Some(HugePages::Mib2),
            MemoryPages::Gib1 => Some(HugePages::Gib1),
        },
        watchdog: Some(WatchdogConfig { action: spec.on_watchdog }),
        os: spec.os,
        clock_offset_minutes: spec.clock_offset_minutes,
        tablet: spec.machine.has_firmware(),
        virtio_transitional: spec.virtio_transitional,
    };
    validate_config(&config, identity.incoming)?;
    Ok(config)
}

fn smbios_identity(smbios: &Smbios, vm: VmId) -> Identity {
    let Smbios { uuid: _, serial: _, manufacturer, product, version, sku, family } = smbios.clone();
    let system = SystemStrings { manufacturer, product, version, sku, family };
    Identity { uuid: smbios.effective_uuid(vm), serial: smbios.effective_serial(vm), system }
}

fn cdrom_configs(
    identity: &LaunchParams,
    spec: &VmSpec,
    allowed: &[PathBuf],
) -> Result<Vec<CdromConfig>, GuestFilesError> {
    let mut cdroms = Vec::with_capacity(spec.cdroms.len());
    for (id, image) in spec.cdrom_drives() {
        let medium = match (!image.is_empty()).then(|| medium_config(image, allowed)).transpose() {
            Err(error) if identity.is_continuation => {
                tracing::warn!(vm = identity.name, drive = id, "the guest runs without its CD-ROM medium: {error}");
                None
            }
            medium => medium?,
        };
        cdroms.push(CdromConfig { id, medium });
    }
    Ok(cdroms)
}

/// Resolves the path of an ISO image in a definition.
pub fn medium_config(image: &str, allowed: &[PathBuf]) -> Result<MediumConfig, GuestFilesError> {
    let path = resolve("the ISO image", Path::new(image), allowed, true)?;
    Ok(MediumConfig { name: image.to_owned(), path })
}

/// Finds this host's firmware. An incoming guest needs it too, for its next reset.
fn firmware_config(
    spec: &VmSpec,
    allowed: &[PathBuf],
    overrides: &FirmwareOverrides,
    identity: &LaunchParams,
) -> Result<Option<FirmwareConfig>, GuestFilesError> {
    if !spec.machine.has_firmware() {
        return Ok(None);
    }
    let mut lookup = FirmwareLookup::for_host(overrides);
    let config = match spec.machine.has_uefi_variables() {
        true => uefi_config(&mut lookup, spec, allowed, identity),
        false => bios_config(&mut lookup, spec, &identity.name),
    };
    for file in lookup.skipped() {
        tracing::warn!(vm = identity.name, "the firmware lookup skipped a file: {file}");
    }
    config.map(Some)
}

fn find_firmware(lookup: &mut FirmwareLookup, kind: FirmwareKind) -> Result<FirmwareFiles, GuestFilesError> {
    lookup.find(kind).map_err(|LookupError { rejected, fix, .. }| match rejected {
        None => GuestFilesError::NoFirmware { path: kind.description(), package: kind.package_name() },
        Some(file) => GuestFilesError::Missing {
            description: format!("the {}", kind.description()),
            path: file.path,
            source: io::Error::other(format!("{}; {fix}", file.cause)),
        },
    })
}

fn bios_config(lookup: &mut FirmwareLookup, spec: &VmSpec, vm: &str) -> Result<FirmwareConfig, GuestFilesError> {
    let code = find_firmware(lookup, FirmwareKind::Bios)?.code;
    // Better to run without VGA output or network boot than not at all.
    let mut option_rom = |kind, is_needed: bool| match find_firmware(lookup, kind) {
        Ok(files) => Some(files.code),
        Err(GuestFilesError::NoFirmware { .. }) if !is_needed => None,
        Err(error) => {
            tracing::warn!(vm, "the guest runs without an option ROM: {error}");
            None
        }
    };
    let vga_bios = option_rom(FirmwareKind::VgaBios, true);
    let boots_from_nic = spec.nics.iter().any(|nic| spec.boot_order.contains(&nic.id));
    let network_boot = option_rom(FirmwareKind::NetworkBoot, boots_from_nic);
    let (variables, variables_template, tpm, secure_boot) = (None, None, None, false);
    Ok(FirmwareConfig { code, vga_bios, network_boot, variables, variables_template, tpm, secure_boot })
}

/// A guest that starts here may have no UEFI variables yet.
fn uefi_config(
    lookup: &mut FirmwareLookup,
    spec: &VmSpec,
    allowed: &[PathBuf],
    identity: &LaunchParams,
) -> Result<FirmwareConfig, GuestFilesError> {
    let kind = if spec.secure_boot { FirmwareKind::SecureBoot } else { FirmwareKind::Uefi };
    let FirmwareFiles { code, variables: variables_template } = find_firmware(lookup, kind)?;
    let path = Path::new(spec.uefi_variables.as_deref().unwrap_or_default());
    let path = if identity.incoming.is_some() {
        resolve(VARIABLES_DESCRIPTION, path, allowed, true)?
    } else {
        resolve_new_variables(spec, identity.has_run, path, allowed)?
    };
    if spec.tpm && !Path::new(SWTPM).exists() {
        return Err(GuestFilesError::NoFirmware { path: SWTPM, package: "swtpm" });
    }
    let tpm = spec.tpm.then(|| PathBuf::from(SWTPM));
    let (vga_bios, network_boot, variables, secure_boot) = (None, None, Some(variables_disk(path)), spec.secure_boot);
    Ok(FirmwareConfig { code, vga_bios, network_boot, variables, variables_template, tpm, secure_boot })
}

const VARIABLES_DESCRIPTION: &str = "the UEFI variables file";

/// The disk configuration of the UEFI variables.
fn variables_disk(path: PathBuf) -> DiskConfig {
    DiskConfig { id: VARIABLES_DISK_ID.to_owned(), path, shared: true, ..DiskConfig::default() }
}

/// The UEFI variables of a guest that already has them.
pub fn resolve_variables_disk(spec: &VmSpec, allowed: &[PathBuf]) -> Result<DiskConfig, GuestFilesError> {
    let path = spec.uefi_variables.as_deref().unwrap_or_default();
    resolve(VARIABLES_DESCRIPTION, Path::new(path), allowed, true).map(variables_disk)
}

/// Checks the same limits as the VMM.
pub fn validate_config(config: &VmmConfig, incoming: Option<MigrationId>) -> Result<(), GuestFilesError> {
    match incoming {
        Some(_) => config.check_incoming()?,
        None => config.check()?,
    }
    Ok(())
}

/// The topology includes the vCPUs that can be added.
fn cpu_config(spec: &VmSpec) -> CpuConfig {
    let model = to_vmm_model(spec.cpu.model);
    let to_u16 = |to_u16: u32| u16::try_from(to_u16).unwrap_or(u16::MAX);
    let Topology { sockets, cores, threads } = spec.grown_to(spec.effective_max_vcpus(), spec.memory_mib).topology();
    CpuConfig { model, sockets: to_u16(sockets), cores: to_u16(cores), threads: to_u16(threads) }
}

/// The MTU is a default until the tap is created, which reads the bridge's MTU.
pub fn nic_config(nic: &Nic, vm: VmId) -> NicConfig {
    NicConfig {
        id: nic.id.clone(),
        mac: nic.effective_mac(vm),
        mtu: DEFAULT_MTU,
        slot: nic.slot,
        model: nic.model,
        link_down: nic.link_down,
    }
}

pub fn disk_config(disk: &Disk, allowed: &[PathBuf]) -> Result<DiskConfig, GuestFilesError> {
    let description = format!("disk {}", disk.id);
    // An overlay refers to its backing image by a relative path, so symlinks in a backing chain are not resolved.
    let has_backing = !disk.backing.is_empty();
    let checked_path = |description: &str, path: &str| {
        let target = resolve(description, Path::new(path), allowed, true)?;
        Ok::<PathBuf, GuestFilesError>(if has_backing { PathBuf::from(path) } else { target })
    };
    let mut backing = Vec::with_capacity(disk.backing.len());
    for image in &disk.backing {
        let path = checked_path(&format!("backing image of {description}"), &image.path)?;
        backing.push(BackingImage { path, format: image.format });
    }
    Ok(DiskConfig {
        id: disk.id.clone(),
        path: checked_path(&description, &disk.path)?,
        read_only: disk.read_only,
        serial: disk.serial.clone().unwrap_or_else(|| disk.id.clone()),
        qemu_identity: disk.serial.is_some() && disk.bus != DiskBus::Virtio,
        slot: disk.slot,
        // Assume shared storage, because this host cannot know that no other host reaches it.
        shared: true,
        format: disk.format,
        backing,
        on_error: vmm_error_policy(disk.on_error),
        rate_limit: disk.rate_limit,
        shareable: disk.shareable,
        discard: disk.discard,
        // A smaller block size would need the page cache, which hides the conflict of a write.
        block_size: if disk.passthrough { vmm_control::BlockSize::Device } else { disk.block_size },
        bus: disk.bus,
        passthrough: disk.passthrough,
    })
}

/// Maps the policies that hostd enforces to `Stop`. The VMM only has to pause for them, and one of an older release
/// does not know them.
fn vmm_error_policy(policy: OnError) -> OnError {
    match policy {
        OnError::LeavePaused | OnError::Kill => OnError::Stop,
        OnError::Stop | OnError::Report | OnError::Ignore | OnError::Enospc => policy,
    }
}

/// Disables discard if the block device cannot write zeroes. The VMM cannot check this itself, because it requires
/// /sys.
pub fn disable_unsupported_discard(disk: &mut DiskConfig) {
    let device = disk.path.metadata().ok().filter(|metadata| metadata.file_type().is_block_device());
    let Some(device) = device.map(|metadata| metadata.rdev()) else { return };
    let sysfs_dir = format!("/sys/dev/block/{}:{}", major(device), minor(device));
    // A partition has the queue of its disk.
    let queue = ["queue", "../queue"].map(|queue| format!("{sysfs_dir}/{queue}/write_zeroes_max_bytes"));
    if queue.iter().find_map(|path| std::fs::read_to_string(path).ok()).is_some_and(|max_bytes| max_bytes.trim() == "0")
    {
        disk.discard = Discard::Ignore;
    }
}

/// Resolves the UEFI variables of a guest that may have none yet. They are created only next to one of its disks, where
/// the storage is known to be present. Elsewhere, a missing file may mean an unmounted file system, and the guest would
/// lose its boot entries.
fn resolve_new_variables(
    spec: &VmSpec,
    has_run: bool,
    path: &Path,
    allowed: &[PathBuf],
) -> Result<PathBuf, GuestFilesError> {
    let (Some(directory), Some(name), false) = (path.parent(), path.file_name(), path.exists()) else {
        return resolve(VARIABLES_DESCRIPTION, path, allowed, true);
    };
    if directory.starts_with("/dev") {
        return resolve(VARIABLES_DESCRIPTION, path, allowed, true);
    }
    let resolved_directory = resolve_in_allowed_paths(VARIABLES_DESCRIPTION, directory, allowed)?;
    match !has_run && spec.disks.iter().any(|disk| Path::new(&disk.path).parent() == Some(directory)) {
        true => Ok(resolved_directory.join(name)),
        false => Err(GuestFilesError::NoVariables { path: path.to_owned() }),
    }
}

/// Canonicalizes a path and checks that it is under an allowed path. The VMM gets the canonical path, so a later change
/// of a symlink has no effect.
pub(super) fn resolve(
    description: &str,
    path: &Path,
    allowed: &[PathBuf],
    allows_block_device: bool,
) -> Result<PathBuf, GuestFilesError> {
    let target = resolve_in_allowed_paths(description, path, allowed)?;
    let missing_error =
        |source| GuestFilesError::Missing { description: description.to_owned(), path: path.to_owned(), source };
    let kind = target.metadata().map_err(missing_error)?.file_type();
    let is_valid_kind = kind.is_file() || allows_block_device && kind.is_block_device();
    if !is_valid_kind {
        return Err(GuestFilesError::WrongKind { description: description.to_owned(), path: path.to_owned() });
    }
    Ok(target)
}

fn resolve_in_allowed_paths(description: &str, path: &Path, allowed: &[PathBuf]) -> Result<PathBuf, GuestFilesError> {
    let missing_error =
        |source| GuestFilesError::Missing { description: description.to_owned(), path: path.to_owned(), source };
    let target = path.canonicalize().map_err(missing_error)?;
    let is_allowed = allowed.iter().filter_map(|root| root.canonicalize().ok()).any(|root| target.starts_with(root));
    if !is_allowed {
        let allowed = path_list(allowed);
        return Err(GuestFilesError::NotAllowed {
            description: description.to_owned(),
            path: path.to_owned(),
            target,
            allowed,
        });
    }
    Ok(target)
}

#[cfg(test)]
mod tests {
    use statemachine::state::MachineType;
    use vmm_control::{DiskFormat, RateLimit};

    use super::*;
    use std::os::unix::fs::symlink;
    use uuid::Uuid;

    struct Images {
        _dir: tempfile::TempDir,
        allowed: PathBuf,
        outside: PathBuf,
    }

    fn images() -> Images {
        let dir = tempfile::tempdir().unwrap();
        let (allowed, outside) = (dir.path().join("images"), dir.path().join("outside"));
        for place in [&allowed, &outside] {
            std::fs::create_dir(place).unwrap();
            std::fs::write(place.join("vmlinuz"), "kernel").unwrap();
        }
        Images { allowed, outside, _dir: dir }
    }

    fn config(images: &Images, kernel: &Path, release: ReleaseClass) -> Result<VmmConfig, GuestFilesError> {
        let disk = Disk::raw("root", &images.allowed.join("vmlinuz").display().to_string());
        config_with(images, kernel, release, disk)
    }

    fn config_with(
        images: &Images,
        kernel: &Path,
        release: ReleaseClass,
        disk: Disk,
    ) -> Result<VmmConfig, GuestFilesError> {
        let mut spec = crate::test_site::spec(release);
        spec.kernel = kernel.display().to_string();
        spec.disks.push(disk);
        config_of(images, &spec, identity(release))
    }

    #[test]
    fn the_topology_and_the_maxima_stay_the_same_when_a_guest_grows() {
        let shape = |spec: &VmSpec| {
            let cpu = cpu_config(spec);
            (cpu.sockets, cpu.cores, resize::max_vcpus(spec), resize::max_memory_bytes(spec))
        };
        let mut spec = VmSpec { machine: MachineType::QBios3, vcpus: 2, memory_mib: 512, ..VmSpec::default() };
        assert_eq!([shape(&spec), shape(&spec.grown_to(6, 1024))], [(1, 16, Some(16), Some(2 << 30)); 2]);
        spec.cpu.topology = Some(Topology { sockets: 1, cores: 2, threads: 1 });
        assert_eq!([shape(&spec), shape(&spec.grown_to(6, 1024))], [(8, 2, Some(16), Some(2 << 30)); 2]);
        assert_eq!(shape(&VmSpec { machine: MachineType::QBios2, ..spec }), (1, 2, None, None));
    }

    fn identity(release: ReleaseClass) -> LaunchParams {
        LaunchParams {
            vm: VmId(Uuid::from_u128(7)),
            name: "web".to_owned(),
            epoch: Epoch(41),
            release,
            deadline: Boottime::from_ms(5),
            incoming: None,
            is_continuation: false,
            has_run: false,
        }
    }

    fn config_of(images: &Images, spec: &VmSpec, identity: LaunchParams) -> Result<VmmConfig, GuestFilesError> {
        let places =
            GuestPaths { run_dir: "/run/quorate/vm/7".into(), started_marker: "/var/lib/quorate/marks/7/41".into() };
        vmm_config(&identity, spec, std::slice::from_ref(&images.allowed), &FirmwareOverrides::default(), places)
    }

    #[test]
    fn the_guest_sees_its_epoch_and_only_a_lease_guest_has_a_deadline() {
        let images = images();
        let kernel = images.allowed.join("vmlinuz");
        let lease = config(&images, &kernel, ReleaseClass::Lease).unwrap();
        assert_eq!(lease.cmdline, "console=ttyS0 quorate.epoch=41");
        assert_eq!(lease.lease, Some(LeaseConfig { deadline_boottime_ns: 5_000_000 }));
        assert_eq!(config(&images, &kernel, ReleaseClass::Operator).unwrap().lease, None);
    }

    #[test]
    fn a_backing_chain_keeps_its_paths_and_stays_within_the_allowed_paths() {
        let images = images();
        let kernel = images.allowed.join("vmlinuz");
        let (top, base) = (images.allowed.join("top.qcow2"), images.allowed.join("base.raw"));
        let elsewhere = images.allowed.join("elsewhere");
        std::fs::write(&elsewhere, "data").unwrap();
        symlink(&elsewhere, &top).unwrap();
        symlink(&elsewhere, &base).unwrap();
        let chain = |below: &Path| Disk {
            format: DiskFormat::Qcow2,
            backing: vec![statemachine::state::BackingImage {
                path: below.display().to_string(),
                format: DiskFormat::Raw,
            }],
            on_error: OnError::Enospc,
            rate_limit: Some(RateLimit { iops: Some(500), ..RateLimit::default() }),
            ..Disk::raw("root", &top.display().to_string())
        };
        let disk = |disk| config_with(&images, &kernel, ReleaseClass::Operator, disk).map(|config| config.disks);
        let [made] = &disk(chain(&base)).unwrap()[..] else { panic!("one disk") };
        assert_eq!((made.path.as_path(), made.format), (top.as_path(), DiskFormat::Qcow2));
        assert_eq!(made.backing, [BackingImage { path: base.clone(), format: DiskFormat::Raw }]);
        assert_eq!(made.on_error, OnError::Enospc);
        assert_eq!(made.rate_limit, Some(RateLimit { iops: Some(500), ..RateLimit::default() }));

        let outside = disk(chain(&images.outside.join("vmlinuz"))).unwrap_err();
        assert!(matches!(outside, GuestFilesError::NotAllowed { .. }), "{outside}");
        let [alone] = &disk(Disk { backing: Vec::new(), ..chain(&base) }).unwrap()[..] else { panic!("one disk") };
        assert_eq!(alone.path, elsewhere.canonicalize().unwrap(), "without a backing chain, symlinks are resolved");
    }

    #[test]
    fn a_path_outside_the_allowed_paths_is_rejected() {
        let images = images();
        let link = images.allowed.join("link");
        symlink(images.outside.join("vmlinuz"), &link).unwrap();
        let beside = images.allowed.with_file_name("images-of-others");
        std::fs::create_dir(&beside).unwrap();
        std::fs::write(beside.join("vmlinuz"), "kernel").unwrap();
        for kernel in [images.outside.join("vmlinuz"), link, beside.join("vmlinuz")] {
            let error = config(&images, &kernel, ReleaseClass::Operator).unwrap_err();
            assert!(matches!(error, GuestFilesError::NotAllowed { .. }), "{error}");
            let text = error.to_string();
            assert!(text.contains("allowed_paths") && !text.contains("disk:NAME"), "{text}");
            assert_eq!(text.contains("resolves to"), kernel != kernel.canonicalize().unwrap(), "{text}");
        }
        let iso = images.outside.join("vmlinuz").canonicalize().unwrap().display().to_string();
        let with_volume = ["/srv/iso".into(), "/srv/domain/vol/1".into()];
        assert_eq!(
            medium_config(&iso, &with_volume).unwrap_err().with_configured_paths(&with_volume[..1]).to_string(),
            format!(
                "the ISO image {iso} is not under an allowed path of this host; upload it with `quorate disk upload` \
                 and specify it as disk:NAME, or add its directory to allowed_paths in hostd.toml and restart hostd \
                 (keep the current entries: /srv/iso)"
            )
        );
    }

    #[test]
    fn a_missing_file_or_a_directory_is_rejected() {
        let images = images();
        let missing = config(&images, &images.allowed.join("none"), ReleaseClass::Operator).unwrap_err();
        assert!(matches!(missing, GuestFilesError::Missing { .. }), "{missing}");
        let directory = config(&images, &images.allowed, ReleaseClass::Operator).unwrap_err();
        assert!(matches!(directory, GuestFilesError::WrongKind { .. }), "{directory}");
    }

    /// An installer image that exists on only one host must not prevent a highly available guest from starting on
    /// another.
    #[test]
    fn a_restarted_guest_gets_an_empty_drive_for_a_missing_image() {
        let images = images();
        let image = |name: &str| images.allowed.join(name).display().to_string();
        let cdroms = vec![image("vmlinuz"), image("missing.iso"), images.outside.join("vmlinuz").display().to_string()];
        let spec = VmSpec { kernel: image("vmlinuz"), cdroms, ..crate::test_site::spec(ReleaseClass::Operator) };
        let first = identity(ReleaseClass::Operator);
        let again = LaunchParams { is_continuation: true, ..first.clone() };
        let error = config_of(&images, &spec, first).unwrap_err();
        assert!(matches!(error, GuestFilesError::Missing { .. }), "{error}");
        let drives = config_of(&images, &spec, again).unwrap().cdroms;
        assert_eq!(drives.iter().map(|drive| drive.medium.is_some()).collect::<Vec<_>>(), [true, false, false]);
    }

    #[test]
    fn a_bios_guest_needs_a_valid_bios_but_no_option_rom() {
        let root = tempfile::tempdir().unwrap();
        let lookup = || FirmwareLookup::new(root.path(), FirmwareOverrides::default());
        let config = || bios_config(&mut lookup(), &VmSpec::default(), "web").map_err(|error| error.to_string());
        assert!(config().unwrap_err().contains("install the package seabios"));
        let bios = root.path().join("usr/share/seabios/bios-256k.bin");
        std::fs::create_dir_all(bios.parent().unwrap()).unwrap();
        std::fs::write(&bios, "truncated").unwrap();
        let error = config().unwrap_err();
        assert!(error.contains("its size must be") && error.contains("`firmware.bios`"), "{error}");
        std::fs::write(&bios, vec![1_u8; 256 << 10]).unwrap();
        let found = config().unwrap();
        assert_eq!((found.code, found.vga_bios, found.network_boot), (bios, None, None));
    }

    #[test]
    fn uefi_variables_are_created_only_next_to_a_disk() {
        let images = images();
        let (disk, elsewhere) = (images.allowed.join("root"), images.allowed.join("mount"));
        std::fs::create_dir(&elsewhere).unwrap();
        let spec = VmSpec { disks: vec![Disk::raw("root", &disk.display().to_string())], ..VmSpec::default() };
        let place = |path: &Path| resolve_new_variables(&spec, false, path, std::slice::from_ref(&images.allowed));
        let beside = images.allowed.join("root.efivars");
        assert_eq!(place(&beside).unwrap(), images.allowed.canonicalize().unwrap().join("root.efivars"));
        let unmounted = elsewhere.join("vars");
        let error = place(&unmounted).unwrap_err().to_string();
        assert!(error.contains(&format!("touch {}", unmounted.display())), "{error}");
        std::fs::write(&unmounted, "").unwrap();
        place(&unmounted).expect("an empty file requests new variables");
        let again = resolve_new_variables(&spec, true, &beside, std::slice::from_ref(&images.allowed));
        assert!(
            matches!(again, Err(GuestFilesError::NoVariables { .. })),
            "the guest had variables and would lose its boot entries"
        );
    }

    #[test]
    fn a_link_inside_the_allowed_paths_is_followed_once_and_for_all() {
        let images = images();
        let link = images.allowed.join("current");
        symlink(images.allowed.join("vmlinuz"), &link).unwrap();
        let resolved = config(&images, &link, ReleaseClass::Operator).unwrap().kernel;
        assert_eq!(resolved, images.allowed.join("vmlinuz").canonicalize().unwrap());
    }
}

//! Validation and normalization of a VM definition.

use std::ops::RangeInclusive;

use super::{DISK_ID_MAX, device_name, disk_location, identity, invalid, limits, path, text};
use crate::decide::Context;
use crate::first_boot::{self, FirstBootError};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{
    BlockSize, Disk, DiskBus, DiskFormat, FirstBoot, Interface, MigrationPolicy, Nic, OsKind, RateLimit, ReleaseClass,
    SealedDocument, VmSpec, Volume,
};
use crate::storage::direct_lun::{direct_lun_wwid, is_wwid, normalize_direct_luns};

const NO_BREAK_SPACE: char = '\u{a0}';

/// The suffix that turns a disk's path into the path of the UEFI variables file.
const VARIABLES_SUFFIX: &str = ".efivars";

/// Returns the normalized definition of the VM `name`. `known` is the definition that it replaces.
pub(in crate::decide) fn vm_spec(
    context: &Context<'_>,
    name: &str,
    spec: &VmSpec,
    old_spec: Option<&VmSpec>,
) -> Result<VmSpec, Rejection> {
    let mut spec = spec.clone().into_definition();
    if old_spec.is_none() && spec.machine.has_firmware() && spec.disks.is_empty() && spec.cdroms.is_empty() {
        return Err(invalid("disks", reasons::NO_BOOT_DEVICE));
    }
    if let Some(old_spec) = old_spec {
        move_variables_with_disk(old_spec, &mut spec);
    }
    limits::disk_count(spec.machine, spec.disks.len())?;
    // Disks are checked first, because the path of the UEFI variables is derived from them.
    normalize_direct_luns(&mut spec);
    check_disks(&spec.disks)?;
    normalize_variables(&mut spec, old_spec.and_then(retained_variables))?;
    super::first_boot::normalize(name, &mut spec, old_spec)?;
    normalize_first_boot(name, &mut spec, old_spec)?;
    normalize_unattend(&mut spec, old_spec)?;
    super::host_devices::normalize(&mut spec, old_spec)?;
    for nic in spec.nics.iter_mut().filter(|nic| nic.profile == Nic::DEFAULT_PROFILE) {
        nic.profile.clear();
    }
    check(&spec)?;
    check_static_addresses(context, &spec)?;
    Ok(spec)
}

/// An overlay network drops the packets of a guest that cloud-init has given another address than that of its NIC.
fn check_static_addresses(context: &Context<'_>, spec: &VmSpec) -> Result<(), Rejection> {
    let is_on_overlay = |nic: &Nic| context.state.networks.contains(&nic.network);
    for interface in spec.first_boot.iter().flat_map(|first_boot| &first_boot.interfaces) {
        let Some(nic) = spec.nics.iter().find(|nic| nic.id == interface.nic && is_on_overlay(nic)) else { continue };
        let mut addresses = interface.addresses.iter().filter_map(|text| text.parse::<ipnet::IpNet>().ok());
        if let Some(address) = addresses.find(|address| nic.ip.is_none_or(|ip| ip != address.addr())) {
            let (id, network) = (&nic.id, &nic.network);
            let why = reasons::static_address_on_overlay(&id, &address.addr(), &network);
            return Err(invalid("cloud-init settings", why));
        }
    }
    Ok(())
}

/// When the disk's path changes to another directory, the UEFI variables follow it, unless their path was set
/// explicitly.
fn move_variables_with_disk(old_spec: &VmSpec, spec: &mut VmSpec) {
    let is_default_path =
        old_spec.uefi_variables.is_some() && old_spec.uefi_variables == default_variables_path(old_spec);
    let old_disk =
        first_private_disk(old_spec).filter(|_| is_default_path && spec.uefi_variables == old_spec.uefi_variables);
    let new_disk = old_disk.and_then(|old_disk| spec.disks.iter().find(|disk| disk.id == old_disk.id));
    let directory = |disk: &Disk| disk.path.rsplit_once('/').map(|(directory, _)| directory.to_owned());
    if let Some((old_disk, new_disk)) = old_disk.zip(new_disk)
        && directory(old_disk) != directory(new_disk)
        && is_file(&new_disk.path)
    {
        spec.uefi_variables = Some(format!("{}{VARIABLES_SUFFIX}", new_disk.path));
    }
}

fn is_file(path: &str) -> bool {
    path.starts_with('/') && !path.starts_with("/dev/")
}

/// The first disk that is writable and not shareable.
fn first_private_disk(spec: &VmSpec) -> Option<&Disk> {
    spec.disks.iter().find(|disk| !disk.read_only && !disk.shareable)
}

fn default_variables_path(spec: &VmSpec) -> Option<String> {
    first_private_disk(spec).filter(|disk| is_file(&disk.path)).map(|disk| format!("{}{VARIABLES_SUFFIX}", disk.path))
}

/// The disk with the UEFI variables and the TPM state, which a VM keeps while it boots by other firmware. As part of the
/// definition, the disk is used again after a switch back, and is deleted with the VM.
pub(in crate::decide) fn retained_variables(old_spec: &VmSpec) -> Option<&str> {
    old_spec.uefi_variables.as_deref().filter(|path| crate::ids::DiskId::from_path(path).is_some())
}

/// Validates the path of the UEFI variables. They belong to the system on the VM's first exclusive disk, and are stored
/// next to that disk by default.
fn normalize_variables(spec: &mut VmSpec, retained: Option<&str>) -> Result<(), Rejection> {
    if !spec.machine.has_uefi_variables() {
        return match spec.uefi_variables.is_some() && spec.uefi_variables.as_deref() != retained {
            true => Err(invalid("UEFI variables", reasons::VARIABLES_NEED_UEFI)),
            false => Ok(()),
        };
    }
    if spec.uefi_variables.is_none() {
        spec.uefi_variables =
            Some(default_variables_path(spec).ok_or_else(|| invalid("UEFI variables", reasons::UEFI_NEEDS_DISK))?);
    }
    let path = spec.uefi_variables.as_deref().unwrap_or_default();
    disk_location("UEFI variables", path)?;
    let variables_volume = Volume { path, read_only: false, shareable: false };
    match spec.disks.iter().flat_map(Disk::volumes).any(|volume| volume.conflicts_with(&variables_volume)) {
        true => Err(invalid("UEFI variables", reasons::variables_file_is_disk(&path))),
        false => Ok(()),
    }
}

fn check(spec: &VmSpec) -> Result<(), Rejection> {
    limits::vcpus(spec)?;
    check_memory(spec)?;
    limits::version_3_settings(spec)?;
    check_system(spec)?;
    check_kernel(spec)?;
    check_cdroms(spec)?;
    check_nics(&spec.nics)?;
    limits::slots(spec)?;
    check_boot_order(spec)?;
    identity::smbios(&spec.smbios)?;
    limits::cpu(spec)?;
    spec.check_numa().map_err(|why| invalid("NUMA nodes", why))?;
    migration_policy(&spec.migration)?;
    if spec.highly_available && spec.release == Some(ReleaseClass::Operator) {
        return Err(invalid("release", reasons::HA_WITH_OPERATOR_RELEASE));
    }
    Ok(())
}

fn check_system(spec: &VmSpec) -> Result<(), Rejection> {
    if spec.os == OsKind::Windows && !spec.machine.has_firmware() {
        return Err(invalid("os", reasons::WINDOWS_NEEDS_FIRMWARE));
    }
    for (field, is_enabled, feature) in [("tpm", spec.tpm, "a TPM"), ("secure boot", spec.secure_boot, "Secure Boot")] {
        if is_enabled && !spec.machine.has_uefi_variables() {
            return Err(invalid(field, reasons::feature_needs_uefi(&feature)));
        }
    }
    check_transitional(spec)?;
    let max = VmSpec::MAX_CLOCK_OFFSET_MINUTES;
    match (-max..=max).contains(&spec.clock_offset_minutes) {
        true => Ok(()),
        false => {
            let (requested, hours) = (spec.clock_offset_minutes, max / 60);
            Err(invalid("clock offset", reasons::clock_offset_out_of_range(&requested, &hours)))
        }
    }
}

fn check_transitional(spec: &VmSpec) -> Result<(), Rejection> {
    let reject = |why: String| Err(invalid("virtio transitional", why));
    let devices = spec.disks.len() + spec.nics.len() + usize::from(spec.first_boot.is_some());
    let max = VmSpec::MAX_TRANSITIONAL_DEVICES;
    match spec.virtio_transitional {
        true if !spec.machine.is_bios() => reject(reasons::TRANSITIONAL_NEEDS_BIOS.to_owned()),
        true if devices > max => reject(reasons::transitional_device_limit(&max, &devices)),
        _ => Ok(()),
    }
}

fn check_kernel(spec: &VmSpec) -> Result<(), Rejection> {
    if !spec.machine.has_firmware() {
        path("kernel", &spec.kernel)?;
        spec.initrd.as_ref().map_or(Ok(()), |initrd| path("initrd", initrd))?;
        return check_cmdline(&spec.cmdline);
    }
    match spec.kernel.is_empty() && spec.initrd.is_none() && spec.cmdline.is_empty() {
        true => Ok(()),
        false => Err(invalid("kernel", reasons::KERNEL_WITH_FIRMWARE)),
    }
}

fn check_boot_order(spec: &VmSpec) -> Result<(), Rejection> {
    let reject = |why: String| Err(invalid("boot order", why));
    if !spec.boot_order.is_empty() && !spec.machine.has_firmware() {
        return reject(reasons::BOOT_ORDER_NEEDS_FIRMWARE.to_owned());
    }
    let devices: Vec<String> = spec.boot_devices().collect();
    for (index, id) in spec.boot_order.iter().enumerate() {
        text("boot order", id, super::NOTE_MAX)?;
        if !devices.contains(id) {
            return reject(reasons::boot_device_not_found(&format!("{id:?}"), &devices.join(", ")));
        }
        if spec.boot_order[..index].contains(id) {
            return reject(reasons::listed_twice(&id));
        }
    }
    Ok(())
}

/// Rejects typographic quotes and no-break spaces: kernels recognize only ASCII quotes and spaces.
fn check_cmdline(cmdline: &str) -> Result<(), Rejection> {
    text("cmdline", cmdline, VmSpec::MAX_CMDLINE_BYTES)?;
    match cmdline.chars().find(|character| matches!(*character, '“' | '”' | '„' | '‘' | '’' | NO_BREAK_SPACE))
    {
        Some(character) => Err(invalid("cmdline", reasons::cmdline_typographic_character(&format!("{character:?}")))),
        None => Ok(()),
    }
}

fn check_memory(spec: &VmSpec) -> Result<(), Rejection> {
    let (min, max, page_mib) = (VmSpec::MIN_MEMORY_MIB, VmSpec::MAX_MEMORY_MIB, spec.pages.mib());
    if !(min..=max).contains(&spec.memory_mib) {
        return Err(invalid("memory", reasons::mib_out_of_range(&spec.memory_mib, &min, &max)));
    }
    let (guaranteed_mib, total_mib) = (spec.guaranteed_memory_mib, spec.memory_mib);
    let min_guaranteed_mib = VmSpec::MIN_MEMORY_TARGET_MIB.min(total_mib);
    if guaranteed_mib != 0 && !(min_guaranteed_mib..=total_mib).contains(&guaranteed_mib) {
        let why = reasons::guaranteed_memory_out_of_range(&guaranteed_mib, &min_guaranteed_mib, &total_mib);
        return Err(invalid("guaranteed memory", why));
    }
    match spec.memory_mib.is_multiple_of(page_mib) {
        true => Ok(()),
        false => Err(invalid("memory", reasons::memory_not_page_multiple(&spec.memory_mib, &page_mib))),
    }
}

pub(in crate::decide) fn migration_policy(policy: &MigrationPolicy) -> Result<(), Rejection> {
    let check_range = |field: &str, value: Option<u32>, max: u32| match value.filter(|value| !(1..=max).contains(value))
    {
        Some(value) => Err(invalid(field, reasons::out_of_range(&value, &max))),
        None => Ok(()),
    };
    check_range("migration downtime", policy.downtime_ms, MigrationPolicy::MAX_DOWNTIME_MS)?;
    check_range("migration bandwidth", policy.mib_per_second, MigrationPolicy::MAX_MIB_PER_SECOND)?;
    check_range("migration time", policy.seconds_per_gib, MigrationPolicy::MAX_SECONDS_PER_GIB)
}

/// Normalizes the cloud-init settings and checks that a seed can be built from them. Settings that are unchanged from
/// `known` are not validated again, so that a definition keeps working when the rules change.
fn normalize_first_boot(name: &str, spec: &mut VmSpec, old_spec: Option<&VmSpec>) -> Result<(), Rejection> {
    let Some(mut first_boot) = spec.first_boot.take() else {
        spec.names_cards = false;
        return Ok(());
    };
    let old_nics = old_spec.map_or(&[][..], |old_spec| &old_spec.nics);
    let has_dns = !first_boot.dns.is_empty() || !spec.dns_search.is_empty();
    let gets_first_nic = has_dns && old_nics.is_empty() && !spec.nics.is_empty();
    let is_unchanged = |old_spec: &VmSpec| {
        old_spec.first_boot.as_ref() == Some(&first_boot)
            && old_spec.dns_search == spec.dns_search
            && old_spec.password.is_set() == spec.password.is_set()
    };
    if old_spec.is_some_and(is_unchanged) && !gets_first_nic {
        // Removing a NIC also removes its cloud-init settings.
        let has_nic = |nics: &[Nic], interface: &Interface| nics.iter().any(|nic| nic.id == interface.nic);
        first_boot.interfaces.retain(|interface| has_nic(&spec.nics, interface) || !has_nic(old_nics, interface));
        spec.first_boot = Some(first_boot);
        return Ok(());
    }
    let reject = |error: FirstBootError| invalid("cloud-init settings", error.to_string());
    if !spec.dns_search.is_empty() && first_boot.interfaces.is_empty() {
        match &spec.nics[..] {
            [] => {}
            [only_nic] => {
                first_boot.interfaces.push(Interface { nic: only_nic.id.clone(), addresses: Vec::new(), gateway: None })
            }
            _ => return Err(reject(FirstBootError::DnsWithoutNic)),
        }
    }
    let first_boot = first_boot::normalize(&first_boot, name, &spec.nics).map_err(reject)?;
    let bounds = [
        ("name servers", first_boot.dns.len(), FirstBoot::MAX_DNS),
        (
            "bytes of user data",
            first_boot.user_data.as_deref().map_or(0, SealedDocument::plain_bytes_of),
            FirstBoot::MAX_USER_DATA_BYTES,
        ),
    ];
    if let Some((item, count, max)) = bounds.into_iter().find(|(_, count, max)| count > max) {
        return Err(invalid("cloud-init settings", reasons::cloud_init_limit(&count, &item, &max)));
    }
    if first_boot.is_ignition() && has_dns {
        return Err(invalid("cloud-init settings", seed::SeedError::IgnitionNetwork.to_string()));
    }
    first_boot::check(&first_boot, spec).map_err(reject)?;
    spec.first_boot = Some(first_boot);
    spec.names_cards = !spec.nics.is_empty();
    Ok(())
}

/// Checks the SSH keys that a user adds to `known`. It is not part of [`vm_spec`], because a backup or a template with
/// such a key must stay usable.
pub(in crate::decide) fn new_ssh_keys(spec: &VmSpec, old_spec: Option<&VmSpec>) -> Result<(), Rejection> {
    let keys_of = |spec: &VmSpec| {
        let user = spec.first_boot.as_ref().and_then(|it| it.user.as_ref());
        user.map(|user| first_boot::normalized_user(user).ssh_keys).unwrap_or_default()
    };
    let old_keys = old_spec.map(keys_of).unwrap_or_default();
    for (number, key) in (1..).zip(keys_of(spec)).filter(|(_, key)| !old_keys.contains(key)) {
        seed::authorized_keys::check_line(number, &key).map_err(|why| invalid("cloud-init settings", why))?;
    }
    Ok(())
}

/// Normalizes the unattend file. As with cloud-init settings, an unchanged file is not validated again.
fn normalize_unattend(spec: &mut VmSpec, old_spec: Option<&VmSpec>) -> Result<(), Rejection> {
    if spec.unattend.is_empty() {
        return Ok(());
    }
    if !spec.machine.has_firmware() {
        let why = reasons::UNATTEND_NEEDS_FIRMWARE;
        return Err(invalid("unattend file", why));
    }
    if SealedDocument::parse(&spec.unattend).is_some() {
        let bytes = SealedDocument::plain_bytes_of(&spec.unattend);
        if bytes > seed::unattend::MAX_BYTES {
            return Err(invalid("unattend file", seed::unattend::UnattendError::TooLarge(bytes).to_string()));
        }
    } else if old_spec.is_none_or(|old_spec| old_spec.unattend != spec.unattend) {
        spec.unattend =
            seed::unattend::normalized(&spec.unattend).map_err(|error| invalid("unattend file", error.to_string()))?;
    }
    Ok(())
}

fn check_disks(disks: &[Disk]) -> Result<(), Rejection> {
    for (index, disk) in disks.iter().enumerate() {
        if disk.id.len() > DISK_ID_MAX {
            return Err(invalid("disk id", reasons::disk_id_too_long(&disk.id, &DISK_ID_MAX)));
        }
        device_name("disk id", &disk.id)?;
        match direct_lun_wwid(&disk.path) {
            Some(wwid) if !is_wwid(wwid) => return Err(invalid("disk path", reasons::DIRECT_LUN_INVALID)),
            Some(_) if disk.format != DiskFormat::Raw => {
                return Err(invalid("disk format", reasons::DIRECT_LUN_NOT_RAW));
            }
            Some(_) => {}
            None => disk_location("disk path", &disk.path)?,
        }
        identity::disk_serial(disk)?;
        check_image(disk)?;
        check_bus(disk)?;
        check_passthrough(disk)?;
        disk.rate_limit.as_ref().map_or(Ok(()), check_rate_limit)?;
        let clashes = |other: &Disk| {
            disk.volumes().any(|volume| other.volumes().any(|other_volume| other_volume.conflicts_with(&volume)))
        };
        let earlier_disks = &disks[..index];
        if earlier_disks.iter().any(|other| other.id == disk.id || other.path == disk.path || clashes(other)) {
            return Err(invalid("disks", reasons::disk_listed_twice(&disk.id)));
        }
    }
    Ok(())
}

fn check_cdroms(spec: &VmSpec) -> Result<(), Rejection> {
    if spec.cdroms.len() > VmSpec::MAX_CDROMS {
        return Err(invalid("cdroms", reasons::too_many_specified(&spec.cdroms.len(), &VmSpec::MAX_CDROMS)));
    }
    let writable_volumes: Vec<_> = spec.volumes().filter(|volume| !volume.read_only).collect();
    spec.cdrom_media().try_for_each(|medium| {
        disk_location("cdrom", medium.path)?;
        match writable_volumes.iter().any(|volume| volume.path == medium.path) {
            true => Err(invalid("cdrom", reasons::cdrom_is_writable_disk(&medium.path))),
            false => Ok(()),
        }
    })
}

fn check_bus(disk: &Disk) -> Result<(), Rejection> {
    if disk.bus.supports(disk.read_only, disk.block_size) {
        return Ok(());
    }
    let why = reasons::sata_disk_invalid(&disk.id);
    Err(invalid("disk bus", why))
}

/// The guest gets the LUN's block size, because 512 is indistinguishable from the default.
fn check_passthrough(disk: &Disk) -> Result<(), Rejection> {
    let is_scsi_lun = direct_lun_wwid(&disk.path).is_some() && disk.bus == DiskBus::Scsi;
    if disk.passthrough && (!is_scsi_lun || disk.read_only || disk.block_size == BlockSize::B4096) {
        return Err(invalid("disk passthrough", reasons::passthrough_invalid(&disk.id)));
    }
    Ok(())
}

/// Validates the format and the backing chain of a disk.
fn check_image(disk: &Disk) -> Result<(), Rejection> {
    if disk.format == DiskFormat::Qcow2 && disk.shareable && !disk.read_only {
        return Err(invalid("disk format", reasons::qcow2_not_shareable(&disk.id)));
    }
    if disk.backing.len() > Disk::MAX_BACKING {
        let (count, max) = (disk.backing.len(), Disk::MAX_BACKING);
        return Err(invalid("disk backing", reasons::too_many_backing_images(&disk.id, &count, &max)));
    }
    let mut upper_format = disk.format;
    for (index, backing) in disk.backing.iter().enumerate() {
        path("disk backing", &backing.path)?;
        if upper_format == DiskFormat::Raw {
            return Err(invalid("disk backing", reasons::raw_with_backing_image(&disk.id)));
        }
        upper_format = backing.format;
        if backing.path == disk.path || disk.backing[..index].iter().any(|other| other.path == backing.path) {
            return Err(invalid("disk backing", reasons::backing_chain_loop(&backing.path, &disk.id)));
        }
    }
    Ok(())
}

fn check_rate_limit(limit: &RateLimit) -> Result<(), Rejection> {
    let RateLimit { iops, bytes_per_second, burst_iops, burst_bytes } = *limit;
    check_rate("iops", iops, 1..=RateLimit::MAX_IOPS, burst_iops)?;
    let bounds = RateLimit::MIN_BYTES_PER_SECOND..=RateLimit::MAX_BYTES_PER_SECOND;
    check_rate("bytes_per_second", bytes_per_second, bounds, burst_bytes)
}

fn check_rate(name: &str, rate: Option<u64>, bounds: RangeInclusive<u64>, burst: Option<u64>) -> Result<(), Rejection> {
    let reject = |why: String| Err(invalid("disk rate_limit", why));
    let Some(rate) = rate else {
        return match burst {
            Some(_) => reject(reasons::burst_needs_rate(&name)),
            None => Ok(()),
        };
    };
    if !bounds.contains(&rate) {
        return reject(reasons::setting_out_of_range(&name, &rate, &bounds.start(), &bounds.end()));
    }
    let min = (rate / RateLimit::MIN_BURST_DIVISOR).max(1);
    match burst {
        Some(burst) if !(min..=*bounds.end()).contains(&burst) => {
            reject(reasons::burst_out_of_range(&burst, &name, &rate, &min, &bounds.end()))
        }
        _ => Ok(()),
    }
}

fn check_nics(nics: &[Nic]) -> Result<(), Rejection> {
    if nics.len() > VmSpec::MAX_NICS {
        return Err(invalid("NICs", reasons::too_many_specified(&nics.len(), &VmSpec::MAX_NICS)));
    }
    for (index, nic) in nics.iter().enumerate() {
        device_name("NIC id", &nic.id)?;
        check_attachment(nic)?;
        if let Some(mac) = nic.mac
            && (mac.is_zero() || !mac.is_unicast())
        {
            return Err(invalid("MAC address", reasons::mac_not_unicast(&mac)));
        }
        let earlier_nics = &nics[..index];
        if earlier_nics.iter().any(|other| other.id == nic.id || nic.mac.is_some() && other.mac == nic.mac) {
            return Err(invalid("NICs", reasons::nic_listed_twice(&nic.id)));
        }
    }
    Ok(())
}

fn check_attachment(nic: &Nic) -> Result<(), Rejection> {
    let reject = |why: String| Err(invalid("NIC", why));
    if !nic.profile.is_empty() {
        crate::names::check_network(&nic.profile).map_err(|why| invalid("profile name", why))?;
    }
    crate::decide::network::policies::check_nic_policy(nic)?;
    match (nic.is_on_network(), nic.bridge.is_empty()) {
        (true, true) => crate::names::check_network(&nic.network).map_err(|why| invalid("network name", why)),
        (true, false) => reject(reasons::nic_network_and_bridge(&nic.id)),
        (false, true) => reject(reasons::nic_unconnected(&nic.id)),
        (false, false) if nic.ip.is_some() => reject(reasons::bridge_nic_address(&nic.id)),
        (false, false) if !nic.profile.is_empty() => reject(reasons::bridge_nic_profile(&nic.id)),
        (false, false) => interface_name("NIC bridge", &nic.bridge),
    }
}

/// Accepts Linux interface names, except for characters that are special in a shell or a path.
pub(in crate::decide) fn interface_name(field: &str, name: &str) -> Result<(), Rejection> {
    let is_valid_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let is_valid = (1..=Nic::MAX_BRIDGE_NAME).contains(&name.len())
        && name.chars().all(is_valid_char)
        && name.starts_with(|c: char| c.is_ascii_alphanumeric());
    match is_valid {
        true => Ok(()),
        false => Err(invalid(
            field,
            reasons::interface_name_invalid(
                &format!("{name:?}"),
                &if field.ends_with("bridge") { "bridge" } else { "interface" },
                &Nic::MAX_BRIDGE_NAME,
            ),
        )),
    }
}

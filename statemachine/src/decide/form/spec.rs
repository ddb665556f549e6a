//! The form of a VM's definition.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::{DISK_ID_MAX, device, invalid, path, place, text};
use crate::decide::Context;
use crate::first_boot::{self, FirstBootError};
use crate::ids::VmId;
use crate::rejection::Rejection;
use crate::state::{
    Cpu, Disk, DiskFormat, FirstBoot, Interface, MachineType, MigrationPolicy, Nic, OsKind, RateLimit, ReleaseClass,
    Topology, VmSpec, Volume,
};

/// Behind the name of a disk.
const VARIABLES_ENDING: &str = ".efivars";

/// The definition as it is kept, of a VM of this name; `known` is the one that it changes.
pub(in crate::decide) fn vm_spec(
    context: &Context<'_>,
    name: &str,
    spec: &VmSpec,
    known: Option<&VmSpec>,
) -> Result<VmSpec, Rejection> {
    let mut spec = spec.clone();
    if known.is_none() && spec.machine.has_firmware() && spec.disks.is_empty() && spec.cdroms.is_empty() {
        return Err(invalid("disks", "there is nothing to boot: name a disk, a CD-ROM, or a kernel of the hosts"));
    }
    if let Some(known) = known {
        follow_disk(known, &mut spec);
    }
    // First, because what follows from a wrong one is wrong too.
    disks(&spec.disks)?;
    variables(&mut spec, known.and_then(|known| retained_variables(context, known)))?;
    first_boot(context, name, &mut spec, known)?;
    check(&spec)?;
    Ok(spec)
}

/// The disk was moved to another directory, and its variables with it, unless somebody has named a place for them.
fn follow_disk(known: &VmSpec, spec: &mut VmSpec) {
    let is_beside = known.uefi_variables.is_some() && known.uefi_variables == beside_disk(known);
    let before = own_disk(known).filter(|_| is_beside && spec.uefi_variables == known.uefi_variables);
    let now = before.and_then(|before| spec.disks.iter().find(|disk| disk.id == before.id));
    let directory = |disk: &Disk| disk.path.rsplit_once('/').map(|(directory, _)| directory.to_owned());
    if let Some((before, now)) = before.zip(now)
        && directory(before) != directory(now)
        && is_file(&now.path)
    {
        spec.uefi_variables = Some(format!("{}{VARIABLES_ENDING}", now.path));
    }
}

fn is_file(path: &str) -> bool {
    path.starts_with('/') && !path.starts_with("/dev/")
}

/// The first that no other VM writes.
fn own_disk(spec: &VmSpec) -> Option<&Disk> {
    spec.disks.iter().find(|disk| !disk.read_only && !disk.shareable)
}

fn beside_disk(spec: &VmSpec) -> Option<String> {
    own_disk(spec).filter(|disk| is_file(&disk.path)).map(|disk| format!("{}{VARIABLES_ENDING}", disk.path))
}

/// The disk with the UEFI variables and the TPM state, which a VM keeps while it boots by other firmware. As part of the
/// definition, the disk is used again after a switch back, and is deleted with the VM.
pub(in crate::decide) fn retained_variables<'a>(context: &Context<'_>, known: &'a VmSpec) -> Option<&'a str> {
    const FEATURE_LEVEL: u32 = 12;
    let stored = known.uefi_variables.as_deref().filter(|path| crate::ids::DiskId::of_path(path).is_some());
    stored.filter(|_| context.state.feature_level() >= FEATURE_LEVEL)
}

/// What UEFI firmware keeps of a guest belongs to the system on the first disk that is its own, and lies beside it unless another place is named.
fn variables(spec: &mut VmSpec, retained: Option<&str>) -> Result<(), Rejection> {
    if !spec.machine.has_variables() {
        return match spec.uefi_variables.is_some() && spec.uefi_variables.as_deref() != retained {
            true => Err(invalid("uefi variables", "only a VM that boots by UEFI has them; add `--firmware uefi`")),
            false => Ok(()),
        };
    }
    if spec.uefi_variables.is_none() {
        spec.uefi_variables = Some(beside_disk(spec).ok_or_else(|| {
            invalid(
                "uefi variables",
                "the VM has no disk of its own in a file that they could lie beside; give it one by `--size 20GiB`, name a file \
                 or device for them with `--uefi-variables PATH`, or boot by `--firmware bios`",
            )
        })?);
    }
    let path = spec.uefi_variables.as_deref().unwrap_or_default();
    place("uefi variables", path)?;
    let own = Volume { path, read_only: false, shareable: false };
    match spec.disks.iter().flat_map(Disk::volumes).any(|volume| volume.clashes(&own)) {
        true => Err(invalid("uefi variables", format!("{path} is a disk of the VM; name another file for them"))),
        false => Ok(()),
    }
}

fn check(spec: &VmSpec) -> Result<(), Rejection> {
    if spec.vcpus == 0 || spec.vcpus > VmSpec::MAX_VCPUS {
        return Err(invalid("vcpus", format!("{} asked for, 1 to {} are possible", spec.vcpus, VmSpec::MAX_VCPUS)));
    }
    memory(spec)?;
    system(spec)?;
    kernel(spec)?;
    cdroms(spec)?;
    nics(&spec.nics)?;
    slots(spec)?;
    cpu(spec)?;
    migration_policy(&spec.migration)?;
    if spec.highly_available && spec.release == Some(ReleaseClass::Operator) {
        return Err(invalid(
            "release",
            "a highly available VM restarts without a person, so its permit cannot wait for an operator",
        ));
    }
    Ok(())
}

fn system(spec: &VmSpec) -> Result<(), Rejection> {
    if spec.os == OsKind::Windows && !spec.machine.has_firmware() {
        return Err(invalid(
            "os",
            "Windows boots from its disks, by `--firmware uefi` or `--firmware bios`; a VM with a kernel of the hosts has `--os other`",
        ));
    }
    for (field, is_asked, what) in [("tpm", spec.tpm, "a TPM"), ("secure boot", spec.secure_boot, "Secure Boot")] {
        if is_asked && !spec.machine.has_variables() {
            return Err(invalid(field, format!("{what} belongs to UEFI; add `--firmware uefi`")));
        }
    }
    transitional(spec)?;
    let most = VmSpec::MAX_CLOCK_OFFSET_MINUTES;
    match (-most..=most).contains(&spec.clock_offset_minutes) {
        true => Ok(()),
        false => {
            let (asked, hours) = (spec.clock_offset_minutes, most / 60);
            Err(invalid("clock offset", format!("{asked} minutes asked for, -{hours}:00 to +{hours}:00 are possible")))
        }
    }
}

fn transitional(spec: &VmSpec) -> Result<(), Rejection> {
    let refused = |words: String| Err(invalid("virtio transitional", words));
    let devices = spec.disks.len() + spec.nics.len() + usize::from(spec.first_boot.is_some());
    let most = VmSpec::MAX_TRANSITIONAL;
    match spec.virtio_transitional {
        true if spec.machine != MachineType::QBios1 => {
            refused("systems with drivers from before virtio 1.0 boot by a BIOS; add `--firmware bios`".to_owned())
        }
        true if devices > most => refused(format!(
            "the BIOS has I/O ports for {most} disks and network cards, and this VM has {devices}, the seed of a first boot counted; take some \
             away, or say `--virtio-transitional false` if its system is Linux 4.0 or later"
        )),
        _ => Ok(()),
    }
}

fn kernel(spec: &VmSpec) -> Result<(), Rejection> {
    if !spec.machine.has_firmware() {
        path("kernel", &spec.kernel)?;
        spec.initrd.as_ref().map_or(Ok(()), |initrd| path("initrd", initrd))?;
        return cmdline(&spec.cmdline);
    }
    match spec.kernel.is_empty() && spec.initrd.is_none() && spec.cmdline.is_empty() {
        true => Ok(()),
        false => Err(invalid(
            "kernel",
            "firmware boots what is on the disks; for a kernel of the hosts say `--firmware none --kernel PATH`",
        )),
    }
}

/// Kernels split it at spaces and know straight quotation marks.
fn cmdline(cmdline: &str) -> Result<(), Rejection> {
    text("cmdline", cmdline, VmSpec::MAX_CMDLINE)?;
    match cmdline.chars().find(|sign| matches!(sign, '“' | '”' | '„' | '‘' | '’' | '\u{a0}')) {
        Some(sign) => {
            Err(invalid("cmdline", format!("{sign:?} is of a word processor, and no kernel knows it: type it again")))
        }
        None => Ok(()),
    }
}

fn memory(spec: &VmSpec) -> Result<(), Rejection> {
    let (least, most, page) = (VmSpec::MIN_MEMORY_MIB, VmSpec::MAX_MEMORY_MIB, spec.pages.mib());
    if !(least..=most).contains(&spec.memory_mib) {
        return Err(invalid("memory", format!("{} MiB asked for, {least} to {most} are possible", spec.memory_mib)));
    }
    match spec.memory_mib.is_multiple_of(page) {
        true => Ok(()),
        false => Err(invalid("memory", format!("{} MiB is not a multiple of {page} MiB", spec.memory_mib))),
    }
}

fn cpu(spec: &VmSpec) -> Result<(), Rejection> {
    let Cpu { topology, weight, cap_percent, .. } = spec.cpu;
    if let Some(topology) = topology
        && topology.vcpus() != Some(spec.vcpus)
    {
        let Topology { sockets, cores, threads } = topology;
        let why = format!(
            "{sockets} sockets of {cores} cores of {threads} threads are not {} vCPUs: name another one too, or none with `--topology none`",
            spec.vcpus
        );
        return Err(invalid("cpu topology", why));
    }
    if let Some(weight) = weight.filter(|weight| !(1..=Cpu::MAX_WEIGHT).contains(weight)) {
        return Err(invalid("cpu weight", format!("{weight} asked for, 1 to {} are possible", Cpu::MAX_WEIGHT)));
    }
    let bounds = Cpu::MIN_CAP_PERCENT..=VmSpec::MAX_VCPUS * 100;
    match cap_percent.filter(|cap| !bounds.contains(cap)) {
        Some(cap) => {
            let (least, most) = (bounds.start(), bounds.end());
            Err(invalid("cpu cap", format!("{cap} % asked for, {least} to {most} % of a CPU thread are possible")))
        }
        None => Ok(()),
    }
}

/// Ids, and slots that are said, once each; and as many slots as there are.
pub(in crate::decide) fn slots(spec: &VmSpec) -> Result<(), Rejection> {
    let mut ids = BTreeSet::new();
    if let Some(twice) = spec.device_ids().find(|id| !ids.insert(*id)) {
        return Err(invalid("devices", format!("a disk and a network card are both called {twice}")));
    }
    let mut taken: BTreeSet<u8> = spec.first_boot.iter().map(|_| FirstBoot::SLOT).collect();
    for slot in spec.named_slots() {
        if !(1..=VmSpec::SLOTS).contains(&slot) || !taken.insert(slot) {
            let why = format!("{slot} is taken already, or not one of 1 to {}", VmSpec::SLOTS);
            return Err(invalid("slot", why));
        }
    }
    let most = usize::from(VmSpec::SLOTS) - usize::from(spec.first_boot.is_some());
    match ids.len() > most {
        true => {
            let why = format!("{} disks and network cards asked for, together at most {most}", ids.len());
            Err(invalid("disks", why))
        }
        false => Ok(()),
    }
}

pub(in crate::decide) fn migration_policy(policy: &MigrationPolicy) -> Result<(), Rejection> {
    let within = |field: &str, value: Option<u32>, most: u32| match value.filter(|value| !(1..=most).contains(value)) {
        Some(value) => Err(invalid(field, format!("{value} asked for, 1 to {most} are possible"))),
        None => Ok(()),
    };
    within("migration downtime", policy.downtime_ms, MigrationPolicy::MAX_DOWNTIME_MS)?;
    within("migration bandwidth", policy.mib_per_second, MigrationPolicy::MAX_MIB_PER_SECOND)?;
    within("migration time", policy.seconds_per_gib, MigrationPolicy::MAX_SECONDS_PER_GIB)
}

/// What the guest is told, as it is kept: the seed can be made of it. What stays as it was `known` is not judged again, for rules change, and a
/// definition of before them goes on as it did.
fn first_boot(context: &Context<'_>, name: &str, spec: &mut VmSpec, known: Option<&VmSpec>) -> Result<(), Rejection> {
    let Some(mut first_boot) = spec.first_boot.take() else {
        spec.names_cards = false;
        return Ok(());
    };
    let former_nics = known.map_or(&[][..], |known| &known.nics);
    if known.is_some_and(|known| known.first_boot.as_ref() == Some(&first_boot)) {
        // A card that leaves takes what was said of it along.
        let has = |nics: &[Nic], interface: &Interface| nics.iter().any(|nic| nic.id == interface.nic);
        first_boot.interfaces.retain(|interface| has(&spec.nics, interface) || !has(former_nics, interface));
        spec.first_boot = Some(first_boot);
        return Ok(());
    }
    let refused = |error: FirstBootError| invalid("first boot", error.to_string());
    let first_boot = first_boot::tidied(&first_boot, name, &spec.nics).map_err(refused)?;
    let bounds = [
        ("name servers", first_boot.dns.len(), FirstBoot::MAX_DNS),
        ("bytes of user data", first_boot.user_data.as_ref().map_or(0, String::len), FirstBoot::MAX_USER_DATA_BYTES),
    ];
    if let Some((what, count, most)) = bounds.into_iter().find(|(_, count, most)| count > most) {
        return Err(invalid("first boot", format!("{count} {what} are given, and at most {most} are kept")));
    }
    // Any VM will do: only the addresses of its cards follow from it.
    first_boot::seed(&first_boot, VmId::default(), &spec.nics).map_err(refused)?;
    spec.first_boot = Some(first_boot);
    spec.names_cards = !spec.nics.is_empty() && context.level() >= 4;
    Ok(())
}

fn disks(disks: &[Disk]) -> Result<(), Rejection> {
    if disks.len() > VmSpec::MAX_DISKS {
        return Err(invalid("disks", format!("{} asked for, at most {}", disks.len(), VmSpec::MAX_DISKS)));
    }
    for (index, disk) in disks.iter().enumerate() {
        if disk.id.len() > DISK_ID_MAX {
            return Err(invalid("disk id", format!("{} is longer than {DISK_ID_MAX} bytes", disk.id)));
        }
        device("disk id", &disk.id)?;
        place("disk path", &disk.path)?;
        image(disk)?;
        disk.rate_limit.as_ref().map_or(Ok(()), rate_limit)?;
        let clashes = |other: &Disk| disk.volumes().any(|volume| other.volumes().any(|held| held.clashes(&volume)));
        let before = &disks[..index];
        if before.iter().any(|other| other.id == disk.id || other.path == disk.path || clashes(other)) {
            return Err(invalid("disks", format!("{} is listed twice, or writes what another reads", disk.id)));
        }
    }
    Ok(())
}

fn cdroms(spec: &VmSpec) -> Result<(), Rejection> {
    if spec.cdroms.len() > VmSpec::MAX_CDROMS {
        return Err(invalid("cdroms", format!("{} asked for, at most {}", spec.cdroms.len(), VmSpec::MAX_CDROMS)));
    }
    let written: Vec<_> = spec.volumes().filter(|volume| !volume.read_only).collect();
    spec.media().try_for_each(|medium| {
        place("cdrom", medium.path)?;
        match written.iter().any(|volume| volume.path == medium.path) {
            true => Err(invalid("cdrom", format!("{} is what the VM writes; name an ISO image", medium.path))),
            false => Ok(()),
        }
    })
}

/// The chain of images that a disk consists of.
fn image(disk: &Disk) -> Result<(), Rejection> {
    if disk.format == DiskFormat::Qcow2 && disk.shareable && !disk.read_only {
        return Err(invalid("disk format", format!("{}: two VMs cannot write one qcow2 image; use raw", disk.id)));
    }
    if disk.backing.len() > Disk::MAX_BACKING {
        let (count, most) = (disk.backing.len(), Disk::MAX_BACKING);
        return Err(invalid("disk backing", format!("{}: {count} images, at most {most}", disk.id)));
    }
    let mut above = disk.format;
    for (index, backing) in disk.backing.iter().enumerate() {
        path("disk backing", &backing.path)?;
        if above == DiskFormat::Raw {
            return Err(invalid("disk backing", format!("{}: nothing is ever under a raw image", disk.id)));
        }
        above = backing.format;
        if backing.path == disk.path || disk.backing[..index].iter().any(|other| other.path == backing.path) {
            return Err(invalid("disk backing", format!("{} is in the chain of {} twice", backing.path, disk.id)));
        }
    }
    Ok(())
}

fn rate_limit(limit: &RateLimit) -> Result<(), Rejection> {
    let RateLimit { iops, bytes_per_second, burst_iops, burst_bytes } = *limit;
    rate("iops", iops, 1..=RateLimit::MAX_IOPS, burst_iops)?;
    let bounds = RateLimit::MIN_BYTES_PER_SECOND..=RateLimit::MAX_BYTES_PER_SECOND;
    rate("bytes_per_second", bytes_per_second, bounds, burst_bytes)
}

fn rate(name: &str, rate: Option<u64>, bounds: RangeInclusive<u64>, burst: Option<u64>) -> Result<(), Rejection> {
    let refused = |why: String| Err(invalid("disk rate_limit", why));
    let Some(rate) = rate else {
        return match burst {
            Some(_) => refused(format!("a burst is nothing without {name}")),
            None => Ok(()),
        };
    };
    if !bounds.contains(&rate) {
        return refused(format!("{name} is {rate}, {} to {} are possible", bounds.start(), bounds.end()));
    }
    let least = (rate / RateLimit::MIN_BURST_OF_RATE).max(1);
    match burst {
        Some(burst) if !(least..=*bounds.end()).contains(&burst) => {
            refused(format!("a burst of {burst} for {name} {rate}, {least} to {} are possible", bounds.end()))
        }
        _ => Ok(()),
    }
}

fn nics(nics: &[Nic]) -> Result<(), Rejection> {
    if nics.len() > VmSpec::MAX_NICS {
        return Err(invalid("nics", format!("{} asked for, at most {}", nics.len(), VmSpec::MAX_NICS)));
    }
    for (index, nic) in nics.iter().enumerate() {
        device("nic id", &nic.id)?;
        bridge(&nic.bridge)?;
        if let Some(mac) = nic.mac
            && (mac.is_zero() || !mac.is_unicast())
        {
            return Err(invalid("nic mac", format!("{mac} is not the address of one card")));
        }
        let before = &nics[..index];
        if before.iter().any(|other| other.id == nic.id || nic.mac.is_some() && other.mac == nic.mac) {
            return Err(invalid("nics", format!("the id or the address of {} is listed twice", nic.id)));
        }
    }
    Ok(())
}

/// As Linux takes the name of an interface, without what a shell or a path would read otherwise.
fn bridge(bridge: &str) -> Result<(), Rejection> {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let good = (1..=Nic::MAX_BRIDGE_NAME).contains(&bridge.len())
        && bridge.chars().all(fits)
        && bridge.starts_with(|c: char| c.is_ascii_alphanumeric());
    match good {
        true => Ok(()),
        false => Err(invalid(
            "nic bridge",
            format!("{bridge:?} is no name of a bridge: 1 to {} of letters, digits, -, _ and .", Nic::MAX_BRIDGE_NAME),
        )),
    }
}

//! Reads libvirt domain XML (<https://libvirt.org/formatdomain.html>), including the dumps of oVirt hosts.

mod devices;
mod irrelevant;

use guest::{CpuModel, CpuPolicy, MemoryPages, OnPanic, OsKind, Topology};

use crate::error::{Error, Result};
use crate::model::{BootClass, Image, Location, SourceVm};
use crate::tree::Node;
use crate::values;

pub(crate) fn read(domain: &Node) -> Result<SourceVm> {
    let name = domain.take_text("name").ok_or_else(|| Error::missing("a <name>"))?;
    let mut vm = SourceVm { name: name.to_owned(), ..SourceVm::default() };
    read_firmware(domain, &mut vm)?;
    read_cpu(domain, &mut vm)?;
    read_memory(domain, &mut vm)?;
    read_smbios(domain, &mut vm);
    read_clock(domain, &mut vm);
    if is_windows(domain) {
        vm.os = OsKind::Windows;
    }
    // Without a panic device, libvirt never learns of a crash.
    if domain.peek_node("devices/panic").is_some() {
        vm.on_panic = domain.take("on_crash", panic_action).unwrap_or_default();
    } else if let Some(action) = domain.peek_node("on_crash") {
        action.ignore("no device reports a crash");
    }
    if let Some(devices) = domain.child("devices") {
        vm.clipboard = shares_clipboard(devices);
        devices::read(devices, &mut vm)?;
    }
    // libvirt rejects a domain that has both kinds of boot order. In that case the classes remain, and are reported.
    if !vm.has_boot_order() {
        let classes: Vec<_> = domain.children("os/boot").iter().filter_map(|it| it.take("@dev", boot_class)).collect();
        vm.assign_boot_order(&classes, 1);
    }
    vm.notices.extend(domain.unconsumed_notices(&[irrelevant::SETTINGS]));
    Ok(vm)
}

fn boot_class(device: &str) -> Option<BootClass> {
    match device {
        "hd" => Some(BootClass::Disk),
        "cdrom" => Some(BootClass::Cdrom),
        "network" => Some(BootClass::Network),
        _ => None,
    }
}

fn panic_action(action: &str) -> Option<OnPanic> {
    match action {
        "destroy" => Some(OnPanic::PowerOff),
        "restart" => Some(OnPanic::Reset),
        "preserve" => Some(OnPanic::Pause),
        _ => None,
    }
}

fn read_firmware(domain: &Node, vm: &mut SourceVm) -> Result<()> {
    let Some(os) = domain.child("os") else { return Ok(()) };
    values::check_architecture(os.take_text("type/@arch"))?;
    if let Some(kind) = os.take_text("type").filter(|kind| *kind != "hvm") {
        return Err(Error::Unsupported(format!(
            "its OS type is {kind:?}: it is a container or a paravirtualized guest, and Quorate runs only full VMs \
             (hvm)"
        )));
    }
    let parse_is_i440fx =
        |machine: &str| (values::is_i440fx(machine) || machine.contains("q35")).then(|| values::is_i440fx(machine));
    // The default machine is i440fx.
    vm.virtio_transitional = os.take("type/@machine", parse_is_i440fx).unwrap_or(os.peek("type/@machine").is_none());
    let is_efi = |name: &str| ["bios", "efi"].contains(&name).then_some(name == "efi");
    let is_ovmf = |path: &str| ["ovmf", "edk2"].iter().any(|it| path.to_lowercase().contains(it)).then_some(());
    let (declares_efi, ovmf_loader) = (os.take_strict("@firmware", "bios or efi", is_efi)?, os.take("loader", is_ovmf));
    vm.uefi = os.take_if_equal("loader/@type", "pflash") || declares_efi == Some(true) || ovmf_loader.is_some();
    let feature = |name: &str| {
        let node = os.peek_node("firmware")?.peek_all("feature").find(|it| it.peek("@name") == Some(name))?;
        os.child("firmware").and(node.take_text("@name")).and(node.take("@enabled", values::boolean))
    };
    // `secure` only selects a firmware build that supports Secure Boot. Without keys, that build boots anything.
    let (is_secure_loader, is_secure_boot_enabled, has_keys) =
        (os.take_bool("loader/@secure")?, feature("secure-boot"), feature("enrolled-keys"));
    vm.secure_boot = is_secure_boot_enabled.or(is_secure_loader).or(has_keys) == Some(true) && has_keys != Some(false);
    if vm.uefi
        && let Some(nvram) = os.child("nvram")
    {
        let path =
            nvram.take_text("").or_else(|| nvram.take_text("source/@file")).or_else(|| nvram.take_text("source/@dev"));
        let format = nvram.take_text("@format").unwrap_or("raw");
        vm.uefi_variables = path.map(|path| Image::new(Location::from_path(path), Some(format)));
        // Only a name with `4M` is conclusive: OVMF_CODE.secboot.fd is a 2 MiB build on Debian, and 4 MiB on RHEL.
        let mut files = os.peek("loader").into_iter().chain(nvram.peek("@template"));
        vm.uefi_variables_may_be_2m = !files.any(|file| file.to_ascii_lowercase().contains("4m"));
    }
    if let Some(kernel) = os.take_text("kernel") {
        vm.add_notice(format!("its kernel {kernel}: use `quorate vm set NAME --firmware none --kernel PATH`"));
    }
    Ok(())
}

/// SPICE shares the clipboard through its agent by default, and QEMU's own agent channel only on request.
fn shares_clipboard(devices: &Node) -> bool {
    let is_disabled = devices.peek_all("graphics").any(|it| it.peek("clipboard/@copypaste") == Some("no"));
    let mut agents = devices.peek_all("channel").filter(|it| it.peek("target/@name") == Some("com.redhat.spice.0"));
    agents.any(|agent| match agent.peek("@type") {
        Some("spicevmc") => !is_disabled,
        _ => agent.peek("source/clipboard/@copypaste") == Some("yes"),
    })
}

fn read_cpu(domain: &Node, vm: &mut SourceVm) -> Result<()> {
    let max_vcpus = domain.take_positive("vcpu")?.unwrap_or(1);
    let is_enabled = |vcpu: &&Node| vcpu.peek("@enabled") == Some("yes");
    let enabled =
        domain.peek_node("vcpus").map_or(0, |vcpus_node| vcpus_node.peek_all("vcpu").filter(is_enabled).count());
    let enabled = u32::try_from(enabled).ok().filter(|count| (1..=max_vcpus).contains(count));
    vm.vcpus = domain.take_positive("vcpu/@current")?.or(enabled).unwrap_or(max_vcpus);
    if vm.vcpus < max_vcpus {
        vm.max_vcpus = max_vcpus;
    }
    let Some(cpu) = domain.child("cpu") else { return Ok(()) };
    if let Some(topology) = cpu.child("topology") {
        let count_or_one = |name| topology.take_positive(name).map(|count| count.unwrap_or(1));
        let cores =
            count_or_one("@cores")?.saturating_mul(count_or_one("@dies")?).saturating_mul(count_or_one("@clusters")?);
        vm.cpu.topology =
            Some(Topology { sockets: count_or_one("@sockets")?, cores, threads: count_or_one("@threads")? });
    }
    if domain.peek_node("vcpu").is_none()
        && let Some(vcpus) = vm.cpu.topology.and_then(|topology| topology.vcpus()).filter(|vcpus| *vcpus > 1)
    {
        vm.vcpus = vcpus;
        vm.add_notice(format!("its <vcpu> is not specified: it is taken as the {vcpus} vCPUs of its topology"));
    }
    let model = |mode: &str| match mode {
        "host-passthrough" | "maximum" => Some(CpuModel::Host),
        "host-model" | "custom" => Some(CpuModel::Cluster),
        _ => None,
    };
    vm.cpu.model = cpu.take("@mode", model).unwrap_or_default();
    if let Some(name) = cpu.take_text("model") {
        vm.notice_cpu_model(name);
    }
    let flag =
        |it: &&Node| Some(format!("{} {}", it.take_text("@policy").unwrap_or("require"), it.take_text("@name")?));
    let flags: Vec<String> = cpu.children("feature").iter().filter_map(flag).collect();
    if !flags.is_empty() {
        vm.add_notice(format!("its CPU features: {}", flags.join(", ")));
    }
    Ok(())
}

/// The size in bytes of a libvirt unit.
fn parse_size_unit(name: &str) -> Option<u64> {
    let name = name.to_ascii_lowercase();
    if ["b", "byte", "bytes"].contains(&name.as_str()) {
        return Some(1);
    }
    let (prefix, suffix) = name.split_at_checked(1)?;
    let power = ["k", "m", "g", "t"].iter().position(|it| *it == prefix)? as u32 + 1;
    match suffix {
        "" | "ib" => Some(1024u64.pow(power)),
        "b" => Some(1000u64.pow(power)),
        _ => None,
    }
}

/// The size at `path` of `node`, in bytes.
fn size_bytes(node: &Node, path: &str) -> Result<Option<u64>> {
    let unit = node.take_strict("@unit", "a unit of size", parse_size_unit)?.unwrap_or(1 << 10);
    node.take_strict(path, "a valid size", |amount| values::number::<u64>(amount)?.checked_mul(unit))
}

fn read_memory(domain: &Node, vm: &mut SourceVm) -> Result<()> {
    let mib = |name| match domain.child(name) {
        Some(node) => size_bytes(node, "").map(|bytes| bytes.map(|bytes| bytes.div_ceil(1 << 20))),
        None => Ok(None),
    };
    let (total, current) = (mib("memory")?, mib("currentMemory")?);
    vm.max_memory_mib = mib("maxMemory")?.unwrap_or(0);
    let numa_total_mib = read_numa(domain, vm)?;
    vm.memory_mib = total.or(numa_total_mib).or(current).ok_or_else(|| Error::missing("its <memory>"))?;
    if let Some(current) = current.filter(|current| *current < vm.memory_mib) {
        vm.add_notice(format!(
            "its balloon target (currentMemory) of {current} MiB: it gets all {} MiB",
            vm.memory_mib
        ));
    }
    // Only the domains of oVirt have these.
    vm.guaranteed_memory_mib = domain.take("metadata/vm/minGuaranteedMemoryMb", values::number).unwrap_or(0);
    vm.ballooning_disabled = domain.take("metadata/vm/ballooningEnabled", values::boolean) == Some(false);
    if let Some(pages) = domain.child("memoryBacking/hugepages") {
        let bytes = pages.child("page").map(|page| size_bytes(page, "@size")).transpose()?.flatten().unwrap_or(2 << 20);
        vm.pages = if bytes == 1 << 30 { MemoryPages::Gib1 } else { MemoryPages::Mib2 };
        if bytes != vm.pages.mib() << 20 {
            vm.add_notice(format!("the size of its huge pages, {bytes} bytes: it gets pages of 2 MiB"));
        }
    }
    Ok(())
}

/// Reads the NUMA nodes and the CPU policy. Returns the total memory of the nodes in MiB, if there are any.
fn read_numa(domain: &Node, vm: &mut SourceVm) -> Result<Option<u64>> {
    let (mut sizes_mib, mut cpu_lists) = (Vec::new(), Vec::new());
    for cell in domain.peek_node("cpu/numa").into_iter().flat_map(|numa| numa.peek_all("cell")) {
        sizes_mib.push(size_bytes(cell, "@memory")?.unwrap_or(0).div_ceil(1 << 20));
        cpu_lists.push(cell.peek("@cpus").unwrap_or_default());
    }
    // A single NUMA node is what every guest has. oVirt defines one for memory hot plug.
    if sizes_mib.len() > 1 {
        vm.numa_nodes = sizes_mib.len().try_into().unwrap_or(u32::MAX);
    }
    if sizes_mib.windows(2).any(|pair| pair[0] != pair[1]) {
        vm.add_notice("the different sizes of its NUMA nodes: vCPUs and memory are divided evenly");
    } else if cpu_lists.len() > 1 && !are_divided_in_order(&cpu_lists, vm.vcpus) {
        vm.add_notice(format!(
            "the vCPUs of its NUMA nodes ({}): they are divided evenly, in order",
            cpu_lists.join("; ")
        ));
    }
    // Only the domains of oVirt have a policy.
    let policy = |name: &str| match name {
        "none" => Some(CpuPolicy::Shared),
        "dedicated" | "siblings" => Some(CpuPolicy::Dedicated),
        "isolate-threads" => Some(CpuPolicy::IsolateThreads),
        _ => None,
    };
    vm.cpu_policy = domain.take("metadata/vm/cpuPolicy", policy).unwrap_or_default();
    if vm.cpu_policy == CpuPolicy::Shared && domain.peek_node("cputune/vcpupin").is_some() {
        vm.add_notice(
            "the host CPUs of its vCPUs; for cores that the scheduler chooses, run `quorate vm set NAME --cpu-policy \
             dedicated`",
        );
    }
    Ok(sizes_mib.into_iter().reduce(u64::saturating_add))
}

/// Whether each list, such as `0-1,4`, has the next equal share of the vCPUs. Those for hot plug are ignored.
fn are_divided_in_order(cpu_lists: &[&str], vcpus: u32) -> bool {
    let vcpus_per_node = u64::from(vcpus) / cpu_lists.len() as u64;
    (0..).zip(cpu_lists).all(|(node, list)| {
        let mut next_vcpu = node * vcpus_per_node;
        for part in list.split(',') {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let Some((first, last)) = values::number::<u32>(first.trim()).zip(values::number::<u32>(last.trim()))
            else {
                return false;
            };
            match u64::from(first) {
                _ if first >= vcpus => {}
                first if first == next_vcpu => next_vcpu = u64::from(last.min(vcpus - 1)) + 1,
                _ => return false,
            }
        }
        next_vcpu == (node + 1) * vcpus_per_node
    })
}

fn read_smbios(domain: &Node, vm: &mut SourceVm) {
    let uuid = domain.take("uuid", values::uuid);
    vm.smbios.uuid = domain.take("hwuuid", values::uuid).or(uuid);
    // In the other modes the guest does not see <sysinfo>.
    if !domain.take_if_equal("os/smbios/@mode", "sysinfo") {
        return;
    }
    let Some(sysinfo) = domain.peek_all("sysinfo").find(|sysinfo| sysinfo.take_if_equal("@type", "smbios")) else {
        return;
    };
    for entry in sysinfo.child("system").into_iter().flat_map(|system| system.peek_all("entry")) {
        let field = match entry.peek("@name").unwrap_or_default() {
            "manufacturer" => &mut vm.smbios.manufacturer,
            "product" => &mut vm.smbios.product,
            "version" => &mut vm.smbios.version,
            "serial" => &mut vm.smbios.serial,
            "sku" => &mut vm.smbios.sku,
            "family" => &mut vm.smbios.family,
            "uuid" => {
                if let Some(uuid) = entry.take("", values::uuid) {
                    vm.smbios.uuid = entry.take_text("@name").and(Some(uuid));
                }
                continue;
            }
            _ => continue,
        };
        *field = entry.take_text("@name").and(entry.take_text("")).unwrap_or_default().to_owned();
    }
}

/// Detects Windows by Hyper-V enlightenments or by libosinfo metadata, which `virt-install` writes.
fn is_windows(domain: &Node) -> bool {
    let os_id = domain.take_text("metadata/libosinfo/os/@id");
    domain.child("features/hyperv").is_some() || os_id.is_some_and(|id| id.contains("microsoft.com/win"))
}

/// Reads `<clock offset='variable' adjustment='3600' basis='utc'>`. The adjustment is in seconds and tracks the guest's
/// changes.
fn read_clock(domain: &Node, vm: &mut SourceVm) {
    let Some(clock) = domain.child("clock") else { return };
    if clock.take_if_equal("@offset", "timezone") {
        return vm.notice_time_zone(clock.take_text("@timezone").unwrap_or_default());
    }
    vm.local_time = clock.take_if_equal("@offset", "localtime")
        || clock.take_if_equal("@offset", "variable") && clock.take_if_equal("@basis", "localtime");
    let seconds = clock.take("@adjustment", values::number::<i32>).unwrap_or(0);
    vm.clock_offset_minutes = (f64::from(seconds) / 60.0).round() as i32;
}

//! Tables of VMs.

use std::collections::BTreeMap;
use std::net::IpAddr;

use hostd_api::host_device::BookedDeviceView;
use hostd_api::read::{Item, List};
use hostd_api::vm::{DesiredView, DeviceView, ExitView, RestartBackoffView, VmView};
use hostd_api::vm_details::HotplugLimit;
use ipnet::IpNet;
use jiff::Timestamp;
use statemachine::state::{
    BlockSize, Cpu, CpuPolicy, Discard, Disk, DiskBus, Eviction, FirstBoot, GuestFacts, MachineType, MemoryPages,
    MigrationPolicy, Nic, NicModel, OnPanic, OnWatchdog, OsKind, Permit, ReleaseClass, VmFields, VmMetadata,
};
use statemachine::storage::DISK_PREFIX;

use crate::commands::network::tables::join_or_dash;
use crate::output::{
    Show, Table, clock_offset, format_local_time, format_mib, or_dash, pluralize, relative_time, serialized_name,
    shows_internals, yes_no,
};

impl Show for List<VmView> {
    fn table(&self) -> String {
        // These columns come last and only if they say something, so that scripts find the others in their places.
        let has_clusters = self.items.iter().any(|vm| vm.cluster != self.items[0].cluster);
        let has_tags = self.items.iter().any(|vm| !vm.metadata.tags.is_empty());
        let header = ["NAME", "STATUS", "HOST", "ADDRESS", "VCPUS", "MEMORY", "RUN", "HA", "ID"].into_iter();
        let header = header.chain(has_clusters.then_some("CLUSTER")).chain(has_tags.then_some("TAGS"));
        let mut table = Table::with_header(&header.collect::<Vec<_>>());
        for vm in &self.items {
            let mut row = vec![
                vm.name.clone(),
                vm.status.to_string(),
                or_dash(vm.host_name.as_ref()),
                or_dash(
                    vm.addresses
                        .first()
                        .map(|it| IpAddr::from(it.ip))
                        .or_else(|| vm.guest.as_deref().and_then(first_address)),
                ),
                vm.spec.vcpus.to_string(),
                format_mib(vm.spec.memory_mib),
                serialized_name(&vm.run_strategy),
                yes_no(vm.spec.highly_available).to_owned(),
                vm.id.to_string(),
            ];
            let tags = vm.metadata.tags.iter().cloned().reduce(|joined_tags, tag| format!("{joined_tags},{tag}"));
            row.extend(
                has_clusters.then(|| vm.cluster_name.clone()).into_iter().chain(has_tags.then(|| or_dash(tags))),
            );
            table.row(row);
        }
        table.internal_column("ID").sorted().render()
    }
}

/// The NIC's bridge, or its network with its address or profile; then its link if that is down, and its policy.
fn describe_attachment(vm: &VmView, nic: &Nic) -> String {
    let options = nic.link_down.then(|| "link down".to_owned()).into_iter().chain(nic.policy().options());
    let options: String = options.map(|option| format!(", {option}")).collect();
    if !nic.is_on_network() {
        return format!("{}{options}", nic.bridge);
    }
    let current = vm.addresses.iter().find(|address| address.nic == nic.id);
    let address = match (current, nic.ip) {
        (Some(current), fixed_ip) if current.network != nic.network => {
            let next_address = fixed_ip.map(|ip| format!(", {ip}")).unwrap_or_default();
            let current_note = format!("now {} on {}, with its former groups and limits", current.ip, current.network);
            return format!("network {}{next_address}{options} from the next start ({current_note})", nic.network);
        }
        (Some(current), Some(ip)) if ip != current.ip => {
            format!("{ip} from the next start (now {} on {})", current.ip, current.network)
        }
        (Some(current), Some(_)) => format!("{} (fixed)", current.ip),
        (Some(current), None) => current.ip.to_string(),
        (None, _) if nic.profile.is_empty() => return format!("network {}{options}", nic.network),
        (None, _) => format!("profile {}", nic.profile),
    };
    format!("network {}, {address}{options}", nic.network)
}

/// Describes a changed release class that the running guest cannot take over.
pub(crate) fn pending_release_note(vm: &VmView) -> Option<String> {
    let defined = vm.spec.release_class();
    let pause = match vm.release {
        ReleaseClass::Lease => "; until then the VM still pauses when its host is isolated",
        _ => "",
    };
    (defined != vm.release && !Permit::is_live_change(vm.release, defined))
        .then(|| format!("release class {} applies at the next start{pause}", serialized_name(&defined)))
}

#[derive(serde::Serialize)]
#[serde(transparent)]
pub(crate) struct VmDetails {
    pub vm: Item<VmView>,
    /// The name of the host of the last exit, if it is known.
    #[serde(skip)]
    pub exit_host: Option<String>,
    #[serde(skip)]
    pub exit_time: Option<Timestamp>,
    #[serde(skip)]
    pub assigned_devices: BTreeMap<String, BookedDeviceView>,
    #[serde(skip)]
    pub hotplug_limit: Option<HotplugLimit>,
    /// By NIC ID.
    #[serde(skip)]
    pub further_addresses: BTreeMap<String, Vec<ipnet::Ipv4Net>>,
}

fn show_metadata(table: &mut Table, vm: &VmView) {
    let VmMetadata { description, comment, tags, delete_protected } = &vm.metadata;
    if !description.is_empty() {
        table.field("description", description);
    }
    for (index, line) in comment.lines().enumerate() {
        table.row(vec![if index == 0 { "comment:" } else { "" }.to_owned(), line.to_owned()]);
    }
    if !tags.is_empty() {
        table.field("tags", tags.iter().cloned().collect::<Vec<_>>().join(", "));
    }
    if *delete_protected {
        table.field("delete protection", "yes");
    }
    for (name, time) in [("created", vm.created), ("last start", vm.started)] {
        if let Some(time) = time {
            table.field(name, format_local_time(time));
        }
    }
}

impl Show for VmDetails {
    fn table(&self) -> String {
        let vm = &self.vm.item;
        let spec = &vm.spec;
        let mut table = Table::without_header();
        table.field("name", &vm.name);
        table.field("id", vm.id);
        table.field("status", format!("{}{}", vm.status, if vm.rebooting { " (rebooting)" } else { "" }));
        show_metadata(&mut table, vm);
        if let Some(settings) = &vm.run_once {
            table.field("run once", run_once_line(settings));
        }
        match shows_internals() {
            true => table.field(
                "desired",
                format!("{} (run strategy {})", desired_label(vm), serialized_name(&vm.run_strategy)),
            ),
            false => table.field("run strategy", serialized_name(&vm.run_strategy)),
        }
        table.field("host", or_dash(vm.host_name.as_ref()));
        table.internal_field("epoch", or_dash(vm.epoch));
        table.internal_field("observed", or_dash(vm.observed.map(|status| serialized_name(&status))));
        let release_note = pending_release_note(vm).map(|note| format!(" ({note})")).unwrap_or_default();
        table.field("release class", format!("{}{release_note}", serialized_name(&vm.release)));
        table.field("highly available", yes_no(spec.highly_available));
        table.field("priority", vm.scheduling.priority);
        if !vm.scheduling.labels.is_empty() {
            table.field("required labels", vm.scheduling.labels.iter().cloned().collect::<Vec<_>>().join(", "));
        }
        if vm.scheduling.eviction != Eviction::default() {
            table.field("eviction", serialized_name(&vm.scheduling.eviction).replace('-', " "));
        }
        for probe in &vm.scheduling.probes {
            table.field("probe", probe);
        }
        table.field("cluster", &vm.cluster_name);
        let pending = if vm.spec_pending { " (changes pending until the next start)" } else { "" };
        table.field("machine", format!("{}{pending}", serialized_name(&spec.machine)));
        if spec.os != OsKind::Other {
            table.field("os", serialized_name(&spec.os));
        }
        if spec.clock_offset_minutes != 0 {
            table.field("clock offset", format!("UTC{}", clock_offset(spec.clock_offset_minutes)));
        }
        table.field("vcpus", spec.vcpus);
        show_cpu(&mut table, &spec.cpu);
        show_pinning(&mut table, vm);
        table.field("memory", format_mib(spec.memory_mib));
        if let Some(limit) = self.hotplug_limit {
            table.field("hot plug limit", format!("{} vCPUs, {} now", limit.vcpus, format_mib(limit.memory_mib)));
        }
        if spec.machine.is_version_3() {
            // A running guest keeps the limits with which it started.
            let limits =
                format!("{} vCPUs, {}", spec.effective_max_vcpus(), format_mib(spec.effective_max_memory_mib()));
            table.field("hot plug limit", format!("{limits} at the next start"));
        }
        if spec.guaranteed_memory_mib != 0 {
            table.field("guaranteed memory", format_mib(spec.guaranteed_memory_mib));
        }
        if spec.pages != MemoryPages::default() {
            table.field("huge pages", serialized_name(&spec.pages));
        }
        match spec.machine {
            MachineType::QUefi1 | MachineType::QUefi2 | MachineType::QUefi3 => table.field("firmware", "UEFI"),
            MachineType::QBios1 | MachineType::QBios2 | MachineType::QBios3 => table.field("firmware", "BIOS"),
            MachineType::QDirect1 => {
                table.field("kernel", &spec.kernel);
                table.field("initrd", or_dash(spec.initrd.as_ref()));
                table.field("cmdline", &spec.cmdline);
            }
        }
        if !spec.boot_order.is_empty() {
            table.field("boot order", spec.boot_order.join(", "));
        }
        if let Some(variables) = spec.uefi_variables.as_ref().filter(|_| !spec.machine.has_uefi_variables()) {
            table.field(
                "uefi variables",
                format!("{variables}, unused; kept with any TPM state for a switch back to UEFI"),
            );
        } else if let Some(variables) = &spec.uefi_variables {
            table.field("uefi variables", variables);
        }
        if spec.machine.has_uefi_variables() || spec.tpm || spec.secure_boot {
            table.field("tpm", yes_no(spec.tpm));
            table.field("secure boot", yes_no(spec.secure_boot));
        }
        if spec.virtio_transitional {
            table.field("virtio", "transitional");
        }
        if spec.on_watchdog != OnWatchdog::default() {
            table.field("on watchdog", serialized_name(&spec.on_watchdog).replace('_', "-"));
        }
        if spec.on_panic != OnPanic::default() {
            table.field("on panic", serialized_name(&spec.on_panic).replace('_', "-"));
        }
        show_migration_policy(&mut table, &spec.migration);
        if let Some(cloud_init) = &spec.first_boot {
            show_cloud_init(&mut table, cloud_init);
        }
        if let Some(uuid) = spec.smbios.uuid {
            table.field("smbios uuid", uuid);
        }
        for (name, value) in spec.smbios.strings().into_iter().filter(|(_, value)| !value.is_empty()) {
            table.field(&format!("smbios {name}"), value);
        }
        // Other tagged fields are listed under their API names when they are set.
        let mut remaining_fields = VmFields::of(spec);
        (remaining_fields.smbios, remaining_fields.boot_order, remaining_fields.guaranteed_memory_mib) =
            (None, None, None);
        (remaining_fields.cpu_policy, remaining_fields.numa_nodes) = (None, None);
        (remaining_fields.max_vcpus, remaining_fields.max_memory_mib) = (None, None);
        for (bus, devices) in
            [("pci", remaining_fields.pci_devices.take()), ("usb", remaining_fields.usb_devices.take())]
        {
            for device in devices.unwrap_or_default() {
                let line = format!("mapping {}, slot {}", device.mapping, or_dash(device.slot));
                table.field(&format!("{bus} device {}", device.id), line);
            }
        }
        // These also cover VF NICs, and devices that only the running guest still has.
        for (id, device) in &self.assigned_devices {
            let note = if device.present { "" } else { " (unplugged from the host)" };
            table.field(&format!("host address of {id}"), format!("{}{note}", device.address));
        }
        // The file usually contains passwords, so only its presence is shown.
        if remaining_fields.unattend.take().is_some() {
            table.field("unattend file", "yes");
        }
        if let Some(domains) = remaining_fields.dns_search.take() {
            table.field("dns search", domains.join(", "));
        }
        let mut sysprep = remaining_fields.sysprep.take().unwrap_or_default();
        for (name, value) in sysprep.values_mut().into_iter().filter(|(_, value)| !value.is_empty()) {
            table.field(&format!("sysprep {}", name.replace('_', " ")), value.as_str());
        }
        if let Ok(serde_json::Value::Object(fields)) = serde_json::to_value(remaining_fields) {
            for (name, value) in &fields {
                let text =
                    value.as_bool().map(yes_no).or(value.as_str()).map_or_else(|| value.to_string(), str::to_owned);
                table.field(&name.replace('_', " "), text);
            }
        }
        for disk in &spec.disks {
            table.field(&format!("disk {}", disk.id), disk_line(disk));
        }
        for (number, (id, image)) in (1..).zip(spec.cdrom_drives()) {
            let reported = vm.devices.iter().find(|device| device.id == id);
            table.field(&format!("cd-rom {number}"), drive_line(image, reported));
        }
        for nic in &spec.nics {
            let slot = nic.slot.map(|slot| format!(", slot {slot}")).unwrap_or_default();
            let model = if nic.model == NicModel::Virtio { String::new() } else { format!(", {}", nic.model.as_str()) };
            table.field(
                &format!("nic {}", nic.id),
                format!("{} on {}{model}{slot}", nic.effective_mac(vm.id), describe_attachment(vm, nic)),
            );
            if let Some(ranges) = self.further_addresses.get(&nic.id) {
                table.field(&format!("addresses of {}", nic.id), join_or_dash(ranges));
            }
        }
        for device in vm.devices.iter().filter(|device| spec.cdrom_drives().all(|(id, _)| id != device.id)) {
            let why = device.why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
            table.field(&format!("device {}", device.id), format!("{}{why}", device.state.replace('_', " ")));
        }
        if let Some(mib) = vm.memory_target_mib {
            table.field("balloon target", format_mib(mib));
        }
        if let Some(migration) = &vm.migration {
            let progress_text =
                migration.progress.map(|it| format!(", round {}, {} MiB sent", it.round, it.sent_bytes >> 20));
            table.field(
                "migration",
                format!("from {} to {}{}", migration.from, migration.to, progress_text.unwrap_or_default()),
            );
        }
        if let Some(suspension) = &vm.suspension {
            let file = suspension.bytes.map(|bytes| format!(", a file of {} MiB", bytes >> 20)).unwrap_or_default();
            table.field("suspended", format!("on host {}{file}", suspension.host_name));
        }
        if !vm.bound_hosts.is_empty() {
            table.field("disk paths", format!("the files that host {} reaches", vm.bound_hosts.join(", ")));
        }
        if let Some(timeout_s) = vm.shutdown_timeout_s {
            let timeout = crate::wait::format_duration(std::time::Duration::from_secs(timeout_s.into()));
            table.field("shutdown", format!("fails after {timeout}"));
        }
        if let Some(failed) = &vm.failed_shutdown {
            let timeout = crate::wait::format_duration(std::time::Duration::from_millis(failed.timeout_ms));
            table.field(
                "last shutdown",
                format!("failed at {}: still running after {timeout}", format_local_time(failed.time)),
            );
        }
        if let Some(fault) = &vm.disk_fault {
            let cause = if fault.no_space { ", no space left" } else { "" };
            table.field(
                "I/O error",
                format!("disk {}{cause}: {}; paused until the error is fixed", fault.disk, fault.message),
            );
        }
        if let Some(guest) = &vm.guest {
            show_guest(&mut table, guest);
        }
        if let Some(exit) = &vm.last_exit {
            table.field("last exit", last_exit_line(exit, self.exit_host.as_deref(), self.exit_time));
        }
        if let Some(backoff) = &vm.setback {
            table.field("next start", next_start_line(backoff, Timestamp::now()));
        }
        table.render()
    }
}

/// Adds the fields that have a value.
fn add_optional_fields<const N: usize>(table: &mut Table, fields: [(&str, Option<String>); N]) {
    for (label, value) in fields {
        if let Some(value) = value {
            table.field(label, value);
        }
    }
}

fn show_cpu(table: &mut Table, cpu: &Cpu) {
    let Cpu { model, topology, weight, cap_percent } = cpu;
    let topology = topology.map(|it| format!("{}x{}x{} (sockets x cores x threads)", it.sockets, it.cores, it.threads));
    let fields = [
        ("cpu model", (*model != Cpu::default().model).then(|| model.name().to_owned())),
        ("cpu topology", topology),
        ("cpu weight", weight.map(|weight| weight.to_string())),
        ("cpu cap", cap_percent.map(|percent| format!("{percent} % of one thread"))),
    ];
    add_optional_fields(table, fields);
}

fn show_pinning(table: &mut Table, vm: &VmView) {
    let (policy, nodes, pinning) = (vm.spec.cpu_policy, vm.spec.numa_nodes, vm.pinning.clone().unwrap_or_default());
    let list = |ids: &[u16]| (!ids.is_empty()).then(|| ids.iter().map(u16::to_string).collect::<Vec<_>>().join(", "));
    let fields = [
        ("cpu policy", (policy != CpuPolicy::Shared).then(|| serialized_name(&policy).replace('_', "-"))),
        ("host cpus", list(&pinning.cpus)),
        ("numa nodes", (nodes != 0).then(|| nodes.to_string())),
        ("host numa nodes", list(&pinning.host_nodes)),
    ];
    add_optional_fields(table, fields);
}

fn show_migration_policy(table: &mut Table, policy: &MigrationPolicy) {
    let MigrationPolicy { automatic, downtime_ms, mib_per_second, seconds_per_gib } = policy;
    let fields = [
        ("migrate automatically", automatic.map(|automatic| yes_no(automatic).to_owned())),
        ("migrate downtime", downtime_ms.map(|ms| format!("{ms} ms"))),
        ("migrate bandwidth", mib_per_second.map(|mib| format!("{mib} MiB/s"))),
        ("migrate timeout", seconds_per_gib.map(|seconds| format!("{seconds} s per GiB"))),
    ];
    add_optional_fields(table, fields);
}

/// User data may contain secrets, so only its presence is shown.
fn show_cloud_init(table: &mut Table, settings: &FirstBoot) {
    let FirstBoot { host_name, user, interfaces, dns, user_data } = settings;
    let user = user.as_ref().map(|it| format!("{}, {}", it.name, pluralize(it.ssh_keys.len() as u64, "SSH key")));
    let fields = [
        ("cloud-init hostname", Some(host_name.clone())),
        ("cloud-init user", user),
        ("cloud-init dns", (!dns.is_empty()).then(|| dns.join(", "))),
        ("cloud-init user data", user_data.as_ref().map(|_| "yes".to_owned())),
    ];
    add_optional_fields(table, fields);
    for interface in interfaces {
        let addresses = if interface.addresses.is_empty() { "DHCP".to_owned() } else { interface.addresses.join(", ") };
        let gateway = interface.gateway.as_ref().map(|gateway| format!(", gateway {gateway}")).unwrap_or_default();
        table.field(&format!("cloud-init nic {}", interface.nic), format!("{addresses}{gateway}"));
    }
}

/// Adds the data reported by the guest agent, prefixed with "guest" to mark its source.
fn show_guest(table: &mut Table, guest: &GuestFacts) {
    table.field("guest hostname", or_dash(guest.hostname.as_ref()));
    if let Some(os) = &guest.os {
        let name = os.pretty_name.as_ref().or(os.id.as_ref());
        let kernel = os.kernel.as_ref().map(|kernel| format!(" (kernel {kernel})")).unwrap_or_default();
        table.field("guest os", format!("{}{kernel}", or_dash(name)));
    }
    for interface in &guest.interfaces {
        let addresses: Vec<String> = interface.addresses.iter().map(ToString::to_string).collect();
        let addresses = if addresses.is_empty() { "-".to_owned() } else { addresses.join(", ") };
        table.field(&format!("guest {}", interface.name), addresses);
    }
    for filesystem in &guest.filesystems {
        let size = filesystem.total_bytes.map(|bytes| format!(", {} MiB", bytes >> 20)).unwrap_or_default();
        table.field(&format!("guest {}", filesystem.mountpoint), format!("{}{size}", filesystem.kind));
    }
}

/// The most likely reachable address: IPv4 before IPv6, never link-local.
fn first_address(guest: &GuestFacts) -> Option<IpAddr> {
    let addresses = guest.interfaces.iter().flat_map(|interface| &interface.addresses).map(IpNet::addr);
    let reachable = addresses.filter(|address| match address {
        IpAddr::V4(address) => !address.is_link_local(),
        IpAddr::V6(address) => !address.is_unicast_link_local(),
    });
    reachable.min_by_key(IpAddr::is_ipv6)
}

/// The stop mode is shown only while the VM is stopping.
fn desired_label(vm: &VmView) -> String {
    match (vm.desired, vm.epoch) {
        (DesiredView::Running, _) => "running".to_owned(),
        (_, None) => "stopped".to_owned(),
        (mode, Some(_)) => format!("stopped, by {}", serialized_name(&mode)),
    }
}

fn disk_line(disk: &Disk) -> String {
    let read_only = if disk.read_only { ", read only" } else { "" };
    let shareable = if disk.shareable { ", shareable" } else { "" };
    // A managed disk has a format per volume, so none is shown.
    let format = if disk.path.starts_with(DISK_PREFIX) {
        String::new()
    } else {
        format!(" ({})", serialized_name(&disk.format))
    };
    let mut line = format!("{}{format}{read_only}{shareable}, on error {}", disk.path, serialized_name(&disk.on_error));
    for image in &disk.backing {
        line.push_str(&format!(", backed by {} ({})", image.path, serialized_name(&image.format)));
    }
    if disk.block_size != BlockSize::default() {
        line.push_str(&format!(", block size {}", serialized_name(&disk.block_size)));
    }
    line.push_str(match disk.bus {
        DiskBus::Virtio => "",
        DiskBus::Scsi => ", on virtio-scsi",
        DiskBus::Sata => ", on SATA",
    });
    if let Some(serial) = &disk.serial {
        line.push_str(&format!(", serial {serial}"));
    }
    if disk.passthrough {
        line.push_str(", SCSI passthrough");
    }
    if disk.no_backup {
        line.push_str(", not backed up");
    }
    if disk.discard == Discard::Ignore {
        line.push_str(", discard ignored");
    }
    if let Some(limit) = &disk.rate_limit {
        let push_limit = |text: &mut String, rate: Option<u64>, unit| {
            if let Some(rate) = rate {
                text.push_str(&format!(", at most {rate} {unit}/s"));
            }
        };
        push_limit(&mut line, limit.iops, "requests");
        push_limit(&mut line, limit.bytes_per_second, "bytes");
    }
    if let Some(slot) = disk.slot {
        line.push_str(&format!(", slot {slot}"));
    }
    line
}

/// `boot order CD1, root; CD1 /srv/rescue.iso; until the VM stops`.
fn run_once_line(settings: &statemachine::state::RunOnce) -> String {
    if settings.boot_order.is_none() && settings.cdroms.is_none() {
        return "cloud-init settings or unattend file; until the VM stops".to_owned();
    }
    let boot_order = settings.boot_order.iter().map(|boot_order| format!("boot order {}", boot_order.join(", ")));
    let images = settings.cdroms.iter().flatten().zip(1..);
    let drives = images.map(|(image, number): (_, u32)| format!("CD{number} {}", drive_line(image, None)));
    boot_order.chain(drives).chain(["until the VM stops".to_owned()]).collect::<Vec<_>>().join("; ")
}

/// The configured image of a CD-ROM drive, and the reason if it is not inserted.
fn drive_line(image: &str, reported: Option<&DeviceView>) -> String {
    let image = if image.is_empty() { "-" } else { image };
    let why = reported.and_then(|device| device.why.as_ref());
    why.map_or_else(|| image.to_owned(), |why| format!("{image}, not inserted: {why}"))
}

/// `in 1m 4s, after 8 failures in a row`.
fn next_start_line(backoff: &RestartBackoffView, now: Timestamp) -> String {
    let at = i64::try_from(backoff.next_start_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    let when = at.filter(|at| *at > now).map_or_else(|| "immediately".to_owned(), |at| relative_time(at, now));
    let failures = pluralize(u64::from(backoff.count), "failure");
    format!("{when}, after {failures} in a row")
}

/// `start_failed: detail`.
pub(crate) fn exit_line(exit: &ExitView) -> String {
    format!("{}{}", serialized_name(&exit.reason), exit_detail(exit))
}

/// `start_failed on host n2 at 2026-12-01 08:25:02: detail`. An ID or seq replaces what is not known.
fn last_exit_line(exit: &ExitView, host: Option<&str>, time: Option<Timestamp>) -> String {
    let host = host.map_or_else(|| format!("id {}", exit.host), str::to_owned);
    let time = time.map_or_else(|| format!("seq {}", exit.at), format_local_time);
    format!("{} on host {host} at {time}{}", serialized_name(&exit.reason), exit_detail(exit))
}

fn exit_detail(exit: &ExitView) -> String {
    if exit.detail.is_empty() { String::new() } else { format!(": {}", exit.detail) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_that_is_not_in_its_drive_is_shown_with_the_reason() {
        let reported = |why: Option<&str>| {
            let device =
                DeviceView { id: "CD1".to_owned(), state: "not_plugged".to_owned(), why: why.map(str::to_owned) };
            drive_line("/a.iso", Some(&device))
        };
        assert_eq!(reported(Some("no such file")), "/a.iso, not inserted: no such file");
        assert_eq!((reported(None), drive_line("", None)), ("/a.iso".to_owned(), "-".to_owned()));
    }

    #[test]
    fn disk_line_shows_a_non_default_bus() {
        let disk = Disk::raw("root", "/srv/root");
        assert_eq!(disk_line(&disk), "/srv/root (raw), on error stop");
        assert_eq!(disk_line(&Disk { bus: DiskBus::Scsi, ..disk }), "/srv/root (raw), on error stop, on virtio-scsi");
    }

    #[test]
    fn next_start_shows_delay_and_failure_count() {
        let now = Timestamp::from_second(1_000_000_000).unwrap();
        let after = |seconds: u64, count| {
            next_start_line(&RestartBackoffView { count, next_start_ms: (1_000_000_000 + seconds) * 1000 }, now)
        };
        assert_eq!(after(64, 7), "in 1m 4s, after 7 failures in a row");
        assert_eq!(after(0, 1), "immediately, after 1 failure in a row");
    }
}

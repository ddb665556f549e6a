//! Reads a `VirtualMachine` or `VirtualMachineInstance` of KubeVirt and OpenShift Virtualization
//! (<https://kubevirt.io/api-reference>), as YAML or JSON.

use guest::{BlockSize, CpuModel, CpuPolicy, MemoryPages, OsKind, Topology};

use crate::error::{Error, Result};
use crate::model::{Image, Location, Restriction, SourceBus, SourceCdrom, SourceDisk, SourceNic, SourceVm};
use crate::tree::{self, IgnoreRule, Node};
use crate::{Selection, values};

const IRRELEVANT: &[IgnoreRule] = &[
    IgnoreRule {
        reason: "bookkeeping of Kubernetes",
        patterns: "apiVersion status metadata/uid metadata/resourceVersion metadata/generation metadata/finalizers
            metadata/managedFields metadata/ownerReferences metadata/selfLink **/metadata/creationTimestamp
            **/labels/kubevirt.io* **/labels/vm.kubevirt.io* **/annotations/kubevirt.io* **/annotations/vm.kubevirt.io*
            **/annotations/kubectl.kubernetes.io* **/annotations/kubemacpool.io* **/annotations/description
            **/metadata/labels= **/metadata/annotations=",
    },
    IgnoreRule {
        reason: "how the claims were first filled; their data is copied",
        patterns: "spec/dataVolumeTemplates",
    },
    IgnoreRule {
        reason: "how the source cluster runs the pod",
        patterns: "**/domain/resources/requests/cpu **/domain/resources/requests/memory
            **/domain/resources/limits/memory **/domain/ioThreadsPolicy **/devices/*Multiqueue
            **/devices/blockMultiQueue **/disks/cache **/disks/io **/disks/dedicatedIOThread **/hotpluggable",
    },
    IgnoreRule {
        reason: "what every Quorate VM has",
        patterns: "**/domain/machine/type=q35,pc-q35* **/features/acpi= **/features/acpi/enabled=true **/features/apic
            **/features/smm **/clock/timer **/clock/utc= **/devices/rng **/devices/inputs **/bootloader/bios=
            **/devices/autoattachGraphicsDevice **/devices/autoattachSerialConsole **/devices/autoattachMemBalloon
            **/efi/persistent",
    },
];

pub(crate) fn matches_format(text: &str) -> bool {
    let is_header = |line: &str| line.trim_start_matches([' ', '-', '{', '"']).starts_with("apiVersion");
    text.trim_start().starts_with('{') || text.lines().any(is_header)
}

pub(crate) fn read(text: &str, selection: &Selection) -> Result<SourceVm> {
    let documents = tree::yaml(text)?;
    let mut objects = Vec::new();
    for document in &documents {
        match document.peek("kind").is_some_and(|kind| kind.ends_with("List")) {
            true => objects.extend(document.peek_all("items")),
            false => objects.push(document),
        }
    }
    let (vms, other_objects): (Vec<&Node>, Vec<&Node>) =
        objects.iter().partition(|it| matches!(it.peek("kind"), Some("VirtualMachine" | "VirtualMachineInstance")));
    let describe =
        |it: &&Node| format!("{} {}", it.peek("kind").unwrap_or("object"), it.peek("metadata/name").unwrap_or(""));
    let other_objects: Vec<String> = other_objects.iter().map(describe).collect();
    if vms.is_empty() {
        return Err(Error::UnknownFormat(format!("it has no VirtualMachine, only {other_objects:?}")));
    }
    let names: Vec<_> = vms.iter().map(|vm| [vm.peek("metadata/name").unwrap_or_default(); 2]).collect();
    let mut vm = read_vm_object(vms[selection.choose_vm(&names)?])?;
    vm.notices.extend(other_objects.iter().map(|other| format!("the file's {other}")));
    Ok(vm)
}

fn read_vm_object(object: &Node) -> Result<SourceVm> {
    let name = object.take_text("metadata/name").ok_or_else(|| Error::missing("metadata.name"))?;
    let mut vm = SourceVm { name: name.to_owned(), ..SourceVm::default() };
    let expand_hint = format!("run `virtctl expand --vm {name}` and import its output");
    if let Some(kind) = object.peek("spec/instancetype/name") {
        return Err(Error::Unsupported(format!("its vCPUs and memory are in the instance type {kind}; {expand_hint}")));
    }
    if let Some(preference) = object.peek_node("spec/preference") {
        vm.add_notice(format!(
            "its preference ({}), which may set firmware and buses: {expand_hint}",
            preference.take_summary()
        ));
    }
    let path = if object.take_text("kind") == Some("VirtualMachine") { "spec/template/spec" } else { "spec" };
    let spec = object.child(path).ok_or_else(|| Error::missing(path.replace('/', ".")))?;
    let domain = spec.child("domain").ok_or_else(|| Error::missing("its domain"))?;
    spec.set_label("spec");
    values::check_architecture(spec.take_text("architecture"))?;
    let restarts = object.take_text("spec/runStrategy").is_some_and(|it| ["Always", "RerunOnFailure"].contains(&it));
    vm.autostart = object.take_bool("spec/running")?.unwrap_or(restarts);
    read_cpu_and_memory(domain, &mut vm)?;
    read_firmware(domain, &mut vm)?;
    if let Some(features) = domain.peek_node("features/hyperv") {
        features.ignore("Windows guests get Quorate's own set of enlightenments");
        vm.os = OsKind::Windows;
    }
    if let Some(zone) = domain.take_text("clock/timezone").filter(|zone| *zone != "UTC") {
        vm.notice_time_zone(zone);
    }
    vm.clock_offset_minutes = domain.take("clock/utc/offsetSeconds", values::number::<i32>).unwrap_or(0) / 60;
    vm.on_watchdog = domain.take("devices/watchdog/i6300esb/action", values::watchdog_action).unwrap_or_default();
    domain.take_text("devices/watchdog/name");
    if let Some(seconds) = spec.take_text("terminationGracePeriodSeconds") {
        vm.add_notice(format!(
            "its terminationGracePeriodSeconds of {seconds}: a VM has no shutdown timeout of its own"
        ));
    }
    read_drives(spec, domain, object.take_text("metadata/namespace"), &mut vm)?;
    read_nics(spec, domain, &mut vm)?;
    crate::host_devices::parse_kubevirt(domain, &mut vm);
    vm.notices.extend(object.unconsumed_notices(&[IRRELEVANT]));
    Ok(vm)
}

/// A Kubernetes quantity, such as `2Gi`, `1024M`, `1.5e9` or `500m`, rounded up.
fn parse_quantity(text: &str) -> Option<u64> {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = match &text[number.len()..] {
        "" => 1.0,
        "m" => 1e-3,
        suffix => {
            let power = |names: [&str; 5]| names.iter().position(|it| *it == suffix).map(|index| index as i32 + 1);
            let binary = power(["Ki", "Mi", "Gi", "Ti", "Pi"]).map(|power| 1024f64.powi(power));
            binary.or(power(["k", "M", "G", "T", "P"]).map(|power| 1000f64.powi(power)))?
        }
    };
    let amount = (values::number::<f64>(number)? * unit).ceil();
    (1.0..1e18).contains(&amount).then_some(amount as u64)
}

fn read_cpu_and_memory(domain: &Node, vm: &mut SourceVm) -> Result<()> {
    let first_quantity = |paths: &[&str]| match paths.iter().find(|path| domain.peek_node(path).is_some()) {
        Some(path) => domain.take_strict(path, "a quantity", parse_quantity),
        None => Ok(None),
    };
    let positive_count =
        |path| domain.take_strict(path, "a number", values::number::<u32>).map(|it| it.filter(|count| *count > 0));
    let counts = [positive_count("cpu/sockets")?, positive_count("cpu/cores")?, positive_count("cpu/threads")?];
    let [mut sockets, cores, threads] = counts.map(|count| count.unwrap_or(1));
    // Without a topology, KubeVirt makes a socket for each CPU of the pod.
    if counts == [None; 3] {
        sockets = first_quantity(&["resources/limits/cpu", "resources/requests/cpu"])?
            .unwrap_or(1)
            .try_into()
            .unwrap_or(u32::MAX);
    }
    let topology = Topology { sockets, cores, threads };
    (vm.vcpus, vm.cpu.topology) = (topology.vcpus().unwrap_or(u32::MAX), Some(topology));
    if domain.take("cpu/dedicatedCpuPlacement", values::boolean) == Some(true) {
        vm.cpu_policy = CpuPolicy::Dedicated;
    }
    match domain.take_text("cpu/model") {
        None | Some("host-model") => {}
        Some("host-passthrough") => vm.cpu.model = CpuModel::Host,
        Some(other) => vm.notice_cpu_model(other),
    }
    let bytes = first_quantity(&["memory/guest", "resources/requests/memory", "resources/limits/memory"])?;
    vm.memory_mib = bytes.ok_or_else(|| Error::missing("its memory size"))?.div_ceil(1 << 20);
    vm.max_vcpus = positive_count("cpu/maxSockets")?.unwrap_or(0).saturating_mul(cores).saturating_mul(threads);
    vm.max_memory_mib = domain.take("memory/maxGuest", parse_quantity).unwrap_or(0).div_ceil(1 << 20);
    let parse_page_size = |size: &str| {
        [MemoryPages::Mib2, MemoryPages::Gib1].into_iter().find(|it| parse_quantity(size) == Some(it.mib() << 20))
    };
    vm.pages = domain.take("memory/hugepages/pageSize", parse_page_size).unwrap_or_default();
    Ok(())
}

fn read_firmware(domain: &Node, vm: &mut SourceVm) -> Result<()> {
    if let Some(efi) = domain.child("firmware/bootloader/efi") {
        (vm.uefi, vm.secure_boot) = (true, efi.take_bool("secureBoot")?.unwrap_or(true));
    }
    if let Some(tpm) = domain.child("devices/tpm") {
        vm.tpm = tpm.take_bool("enabled")?.unwrap_or(true);
        tpm.ignore("the conversion reports that the TPM is new");
    }
    vm.virtio_transitional = domain.take_bool("devices/useVirtioTransitional")?.unwrap_or(false);
    vm.smbios.uuid = domain.take("firmware/uuid", values::uuid);
    vm.smbios.serial = domain.take_text("firmware/serial").unwrap_or_default().to_owned();
    if vm.smbios.uuid.is_none() {
        vm.add_notice("its SMBIOS UUID, which is not in the file: the guest gets a new one");
    }
    Ok(())
}

fn read_drives(spec: &Node, domain: &Node, namespace: Option<&str>, vm: &mut SourceVm) -> Result<()> {
    let (volumes, listed_drives) = (spec.children("volumes"), domain.children("devices/disks"));
    // KubeVirt adds a disk with default settings for a volume that nothing refers to.
    let devices: Vec<_> = domain.peek_node("devices").into_iter().flat_map(Node::peek_children).collect();
    let unlisted_volumes = volumes.iter().filter_map(|volume| volume.peek("name"));
    let unlisted_volumes =
        unlisted_volumes.filter(|name| devices.iter().all(|device| device.peek("name") != Some(name)));
    let implicit_drives: Vec<_> =
        unlisted_volumes.map(|name| Node::new("disks", "", vec![Node::new("name", name, Vec::new())])).collect();
    for drive in listed_drives.into_iter().chain(&implicit_drives) {
        let name = drive.take_text("name").unwrap_or("disk");
        drive.set_label(format!("disk {name}"));
        let volume = volumes.iter().find(|volume| volume.peek("name") == Some(name));
        let source = volume.and_then(|volume| {
            volume.set_label(format!("volume {}", volume.take_text("name")?));
            volume.peek_children().find(|source| source.peek_children().next().is_some())
        });
        if let Some(source) = source.filter(|source| source.name().starts_with("cloudInit")) {
            vm.notice_cloud_init(&format!("volume {name}"));
            source.ignore("reported without its content, which may have passwords");
            drive.ignore("the drive of the cloud-init volume");
            continue;
        }
        let (boot_index, image) =
            (drive.take_positive("bootOrder")?, source.and_then(|source| read_image(source, namespace)));
        if drive.peek_node("cdrom").is_some() {
            vm.cdroms.push(SourceCdrom { medium: image.map(|image| image.location.to_string()), boot_index });
            drive.ignore("the other settings belong to the medium, which is reported");
            continue;
        }
        match image {
            Some(image) => vm.disks.push(SourceDisk { id: name.to_owned(), image, boot_index, ..read_disk(drive)? }),
            None => vm.add_notice(format!(
                "its disk {name}, which has no volume that can be copied: {}",
                drive.take_summary()
            )),
        }
    }
    Ok(())
}

/// The settings of a disk, without its image.
fn read_disk(drive: &Node) -> Result<SourceDisk> {
    drive.child("disk");
    let mut disk = SourceDisk {
        bus: match drive.take_text("disk/bus").or_else(|| drive.peek("lun/bus")).unwrap_or("sata") {
            "virtio" => SourceBus::Virtio,
            "scsi" => SourceBus::VirtioScsi,
            other => SourceBus::Emulated(other.to_owned()),
        },
        serial: drive.take_text("serial").map(str::to_owned),
        read_only: drive.take_bool("disk/readonly")?.or(drive.take_bool("lun/readonly")?).unwrap_or(false),
        shareable: drive.take_bool("shareable")?.unwrap_or(false),
        on_error: drive.take("errorPolicy", values::error_policy).unwrap_or_default(),
        ..SourceDisk::default()
    };
    // A LUN has the identity of the host's device.
    if let Some(name) = drive.peek("name").filter(|_| drive.peek_node("lun").is_none()) {
        disk.default_serial_to_drive_id(&format!("ua-{name}"));
    }
    if drive.take_if_equal("blockSize/custom/logical", "4096") {
        disk.block_size = BlockSize::B4096;
    }
    Ok(disk)
}

fn read_image(source: &Node, namespace: Option<&str>) -> Option<Image> {
    let claim =
        |name: &str| Location::KubernetesClaim { namespace: namespace.map(str::to_owned), name: name.to_owned() };
    let location = match source.name() {
        "persistentVolumeClaim" => claim(source.take_text("claimName")?),
        "dataVolume" => claim(source.take_text("name")?),
        "hostDisk" => Location::from_path(source.take_text("path")?),
        "emptyDisk" => Location::Empty { bytes: source.take("capacity", parse_quantity)? },
        "containerDisk" => {
            let description = format!("the containerDisk {}", source.take_text("image")?);
            return Some(Image::new(Location::Other(description), None));
        }
        "ephemeral" => Location::Other(format!(
            "the claim {} of an ephemeral volume",
            source.take_text("persistentVolumeClaim/claimName")?
        )),
        _ => return None,
    };
    Some(Image::new(location, Some("raw")))
}

fn read_nics(spec: &Node, domain: &Node, vm: &mut SourceVm) -> Result<()> {
    let (interfaces, networks) = (domain.children("devices/interfaces"), spec.children("networks"));
    if domain.take_bool("devices/autoattachPodInterface")? != Some(false) && interfaces.is_empty() {
        let restrictions = vec![Restriction::NotBridged("the pod network".to_owned())];
        vm.nics.push(SourceNic {
            id: "net0".to_owned(),
            network: "pod".to_owned(),
            restrictions,
            ..SourceNic::default()
        });
    }
    for (number, interface) in interfaces.into_iter().enumerate() {
        let (name, model) =
            (interface.take_text("name").unwrap_or_default(), interface.take_text("model").unwrap_or("virtio"));
        let mut nic = SourceNic {
            id: format!("net{number}"),
            alias: name.to_owned(),
            mac: interface.take("macAddress", values::mac),
            emulated_model: (model != "virtio").then(|| model.to_owned()),
            boot_index: interface.take_positive("bootOrder")?,
            ..SourceNic::default()
        };
        interface.set_label(format!("NIC {}", nic.id));
        let network = networks.iter().find(|network| network.peek("name") == Some(name));
        let binding = ["bridge", "masquerade", "sriov"].into_iter().find(|binding| interface.child(binding).is_some());
        let binding = binding.unwrap_or("default");
        nic.is_vf = binding == "sriov";
        let not_bridged = |kind: &str| Restriction::NotBridged(format!("{kind}, binding {binding}"));
        let (network, restriction) =
            match network.map(|it| (it.take_text("name"), it.take_text("multus/networkName"), it.child("pod"))) {
                // The VLAN and the bridge of an attachment are in its NetworkAttachmentDefinition, not in this file.
                Some((_, Some(attachment), _)) => {
                    let place = format!("on a Multus network (binding {binding}), whose VLAN is not in the file");
                    (attachment, Restriction::UnknownBridge(place))
                }
                Some((.., Some(_))) => ("pod", not_bridged("the pod network")),
                _ => (name, not_bridged("an undefined network")),
            };
        nic.network = network.to_owned();
        nic.restrictions.push(restriction);
        let is_down = |state: &str| ["up", "down", "absent"].contains(&state).then_some(state != "up");
        if interface.take_strict("state", "up, down or absent", is_down)? == Some(true) {
            nic.restrictions.push(Restriction::Disconnected);
        }
        let ports: Vec<_> = interface.peek_all("ports").map(Node::take_summary).collect();
        if !ports.is_empty() {
            nic.restrictions.push(Restriction::Filter(format!("a list of open ports ({})", ports.join(", "))));
        }
        vm.nics.push(nic);
    }
    Ok(())
}

//! Warnings and hints about the disks, NICs and CD-ROM drives of `vm create`, `vm set` and `vm hotplug`.

use std::collections::BTreeSet;

use hostd_api::routes;
use hostd_api::spec::{DiskBody, VmSpecBody};
use hostd_api::write::WriteResponse;
use hostd_client::client::ClientError;
use statemachine::state::{Disk, DiskBus, HostMachine, Nic, VmSpec};
use statemachine::storage::DISK_PREFIX;

use crate::args::Format;
use crate::commands::{Context, disk, network};
use crate::exit::Failure;
use crate::output;

/// Prints the warnings about the devices in `spec` if the request succeeded, or adds a hint to its rejection.
pub(crate) async fn add_device_notes(
    context: &Context,
    spec: &VmSpecBody,
    mut result: Result<WriteResponse, Failure>,
) -> Result<WriteResponse, Failure> {
    let disks = spec.disks.as_deref().unwrap_or_default();
    match &mut result {
        // A dry run ends with `DryRunResult`.
        Ok(_) | Err(Failure::Client(ClientError::DryRunResult(_))) => {
            disks.iter().filter_map(truncated_serial_note).for_each(|note| output::advise(context.format, &note));
            warn_of_missing_bridges(context, spec.nics.as_deref().unwrap_or_default()).await;
        }
        Err(Failure::Client(ClientError::Problem(problem)))
            if problem.param("why.code") == Some("path-not-absolute") =>
        {
            let other_paths = spec.cdroms.iter().flatten().chain(&spec.uefi_variables);
            let mut relative =
                disks.iter().map(|disk| &disk.path).chain(other_paths).filter(|path| !path.starts_with('/'));
            if let Some(path) = relative.find(|path| problem.params.get("why.path") == Some(&format!("{path:?}"))) {
                let name = if path.is_empty() || path.contains('/') { "NAME" } else { path.as_str() };
                problem.action = Some(format!(
                    "for a disk or ISO image in `quorate disk list`, write {DISK_PREFIX}{name}; to add a local file \
                     to that list, run `quorate disk upload FILE`"
                ));
            }
        }
        Err(_) => {}
    }
    result
}

fn truncated_serial_note(disk: &DiskBody) -> Option<String> {
    let limit = Disk::SHORT_SERIAL_BYTES;
    let serial = disk.serial.as_ref().filter(|it| disk.bus != DiskBus::Scsi && it.len() > limit)?;
    let bus = if disk.bus == DiskBus::Sata { "SATA" } else { "virtio-blk" };
    Some(format!(
        "disk {}: {bus} limits the serial number to {limit} characters, so the guest sees {:?}; \
         with bus=scsi it sees all of it",
        disk.id,
        serial.get(..limit)?
    ))
}

/// Silent unless the user may list the hosts and each host has reported all of its interfaces.
async fn warn_of_missing_bridges(context: &Context, nics: &[Nic]) {
    let nics: Vec<&Nic> = nics.iter().filter(|nic| !nic.is_on_network()).collect();
    if nics.is_empty() || context.format != Format::Table {
        return;
    }
    let networks = network::list(context).await.map(|list| list.items).unwrap_or_default();
    let hosts = context.client.call(routes::hosts_list()).await.map(|list| list.items).unwrap_or_default();
    let inventories = hosts.iter().map(|host| host.machine.as_ref().filter(|it| it.nics.len() < HostMachine::MAX_NICS));
    let Some(inventories) = inventories.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty()) else { return };
    let host_interfaces: BTreeSet<&String> = inventories.iter().flat_map(|it| &it.nics).map(|nic| &nic.name).collect();
    for nic in nics.iter().filter(|nic| !host_interfaces.contains(&nic.bridge)) {
        if networks.iter().any(|network| network.name == nic.bridge) {
            let Nic { id, bridge, .. } = nic;
            let note = format!(
                "NIC {id}: {bridge} is a network, and no host has a bridge of that name; to use the network, run \
                 `quorate vm set VM --nic id={id},network={bridge}`"
            );
            output::advise(context.format, &note);
            continue;
        }
        let note = format!(
            "NIC {}: no host has reported a bridge {}, and the NIC needs it; create it on the hosts, or see their \
             interfaces with `quorate host show HOST`",
            nic.id, nic.bridge
        );
        output::advise(context.format, &note);
    }
}

/// Describes the devices and media of `before` that the lists in `change` omit.
pub(crate) async fn detached_devices(context: &Context, old_spec: &VmSpec, change: &VmSpecBody) -> Vec<String> {
    let mut detached = Vec::new();
    if let Some(disks) = &change.disks {
        let kept_paths = stored_paths(context, disks.iter().map(|disk| &disk.path)).await;
        for disk in old_spec.disks.iter().filter(|disk| !kept_paths.contains(&disk.path)) {
            detached.push(format!("disk {} ({})", disk.id, display_path(context, &disk.path).await));
        }
    }
    if let Some(nics) = &change.nics {
        let omitted = old_spec.nics.iter().filter(|nic| nics.iter().all(|new| new.id != nic.id));
        let kind = |nic: &Nic| if nic.is_on_network() { "network" } else { "bridge" };
        detached.extend(omitted.map(|nic| format!("NIC {} ({} {})", nic.id, kind(nic), nic.attachment())));
    }
    if let Some(images) = &change.cdroms {
        let kept_paths = stored_paths(context, images.iter()).await;
        for image in old_spec.cdroms.iter().filter(|image| !image.is_empty() && !kept_paths.contains(image)) {
            detached.push(format!("ISO image {}", display_path(context, image).await));
        }
        detached.extend(old_spec.cdrom_drives().skip(images.len()).map(|(id, _)| format!("CD-ROM drive {id}")));
    }
    detached
}

/// The paths as a VM definition stores them: normalized, and with the IDs of managed disks.
pub(crate) async fn stored_paths(context: &Context, input_paths: impl Iterator<Item = &String>) -> Vec<String> {
    let mut paths = Vec::new();
    for path in input_paths {
        if let Some(name) = path.strip_prefix(DISK_PREFIX)
            && let Ok(response) = disk::show(context, name).await
        {
            paths.push(response.item.id.path());
        } else {
            paths.push(Disk::from(DiskBody { path: path.clone(), ..DiskBody::default() }).path);
        }
    }
    paths
}

/// Names a managed disk if the user may read it.
async fn display_path(context: &Context, path: &str) -> String {
    let Some(id) = path.strip_prefix(DISK_PREFIX) else { return path.to_owned() };
    disk::show(context, id)
        .await
        .map_or_else(|_| path.to_owned(), |response| format!("{DISK_PREFIX}{}", response.item.name))
}

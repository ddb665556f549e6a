//! How the result of a domain import differs from what the site and the domain had. The notes compare the state before
//! and after a dry run, so they repeat none of the import's rules.

use std::collections::BTreeSet;

use hostd_api::storage::DomainFound;
use hostd_node::guest_documents;
use hostd_node::member::Member;
use statemachine::State;
use statemachine::state::VmSpec;
use statemachine::storage::{DiskId, DomainMetadata, DomainRecord};

/// Adds the notes, and corrects the number of snapshots.
pub(super) fn add_notes(response: &mut DomainFound, before: &State, after: &State, domain_metadata: &DomainMetadata) {
    let vm_name = |vm| after.vms.get(vm).map_or("", |vm| vm.name.as_str());
    for item in &domain_metadata.items {
        match item {
            DomainRecord::Vm { id, spec, .. } => {
                let Some(vm) = after.vms.get(id) else { continue };
                let name = &vm.name;
                response.notes.extend(missing_disks(after, &vm.spec).map(|disk| {
                    format!("VM {name} cannot start without its {disk}; import that domain too, or change the VM")
                }));
                if before.vms.contains(id) {
                    let [local, on_domain] = [&vm.spec, spec].map(|spec| after.with_disk_names(spec));
                    response.notes.extend(differences(&local, &on_domain).map(|difference| {
                        format!("VM {name} keeps this site's definition: {difference}; see `quorate vm set {name}`")
                    }));
                    continue;
                }
                let (old, new) = (spec.smbios.effective_uuid(*id), vm.spec.smbios.effective_uuid(*id));
                if old != new {
                    response.notes.push(format!("VM {name}: the SMBIOS UUID {old} is in use, so it gets {new}"));
                }
                for (nic, original) in vm.spec.nics.iter().zip(&spec.nics) {
                    let (old, new) = (original.effective_mac(*id), nic.effective_mac(*id));
                    if old != new {
                        let nic = &nic.id;
                        response
                            .notes
                            .push(format!("VM {name}: the MAC address {old} is in use, so NIC {nic} gets {new}"));
                    }
                }
            }
            DomainRecord::Snapshot(vm, id, snapshot) if !after.snapshots.contains(&(*vm, *id)) => {
                response.snapshots -= 1;
                response.notes.push(format!(
                    "snapshot {:?} of VM {} is not imported: one of its disks does not have it any more",
                    snapshot.name,
                    vm_name(vm)
                ));
            }
            DomainRecord::Snapshot(vm, id, snapshot) => {
                let renamed = after.snapshots.get(&(*vm, *id)).filter(|local| local.name != snapshot.name);
                response.notes.extend(renamed.map(|local| {
                    format!("snapshot {:?} of VM {} is named {:?} in this site", snapshot.name, vm_name(vm), local.name)
                }));
            }
            DomainRecord::Disk(id, disk) => {
                let holder = disk.top.and_then(|top| after.volumes.get(&top)).map(|top| top.disk);
                let separate_disk = holder.filter(|holder| holder != id).and_then(|holder| after.disks.get(&holder));
                response.notes.extend(separate_disk.map(|local| {
                    format!(
                        "disk {} was restored from a backup in this site, so the domain's version becomes disk {}",
                        disk.name, local.name
                    )
                }));
            }
            _ => {}
        }
    }
    for ((vm, _), snapshot) in before.snapshots.iter().filter(|(id, _)| !after.snapshots.contains(id)) {
        response.notes.push(format!(
            "snapshot {:?} of VM {} is removed from this site: the domain does not have it any more",
            snapshot.name,
            vm_name(vm)
        ));
    }
}

/// One note for each user data or unattend file of a new VM or template that this site cannot decrypt.
pub(super) async fn undecryptable_documents(
    member: &Member,
    before: &State,
    after: &State,
    domain_metadata: &DomainMetadata,
) -> Vec<String> {
    let mut notes = Vec::new();
    for item in &domain_metadata.items {
        let (subject, spec) = match item {
            DomainRecord::Vm { id, .. } if !before.vms.contains(id) => {
                let Some(vm) = after.vms.get(id) else { continue };
                (format!("VM {}", vm.name), &vm.spec)
            }
            DomainRecord::Template(id, _) if !before.templates.contains(id) => {
                let Some(template) = after.templates.get(id) else { continue };
                (format!("a VM from template {}", template.name), &template.spec)
            }
            _ => continue,
        };
        // Without a leader, each further call would only wait for its timeout.
        let Ok(documents) = guest_documents::undecryptable_documents(member.node(), spec).await else { break };
        for document in documents {
            notes.push(format!(
                "{subject} cannot start, because this site cannot decrypt its {}; set it again or remove it with \
                 `quorate vm set`",
                document.field_name()
            ));
        }
    }
    notes
}

/// One phrase for each stored disk of a definition that the site does not have.
fn missing_disks<'a>(state: &'a State, spec: &'a VmSpec) -> impl Iterator<Item = String> + 'a {
    let disks = spec.disks.iter().map(|disk| (format!("disk {}", disk.id), &disk.path));
    let variables = spec.uefi_variables.iter().map(|path| ("disk of UEFI variables".to_owned(), path));
    let missing =
        disks.chain(variables).filter(|(_, path)| DiskId::from_path(path).is_some_and(|id| !state.disks.contains(&id)));
    missing.map(|(disk, _)| format!("{disk}, which is on another storage domain"))
}

/// One phrase for each field that differs.
fn differences(local: &VmSpec, on_domain: &VmSpec) -> impl Iterator<Item = String> + use<> {
    let [local, on_domain] = [local, on_domain].map(|spec| serde_json::json!(spec));
    let fields: BTreeSet<String> = [&local, &on_domain]
        .into_iter()
        .filter_map(|spec| spec.as_object())
        .flat_map(|spec| spec.keys().cloned())
        .collect();
    fields.into_iter().filter_map(move |field| {
        let (local, on_domain) = (&local[&field], &on_domain[&field]);
        // Nested values are omitted: they are long, and cloud-init settings can contain secrets.
        let is_scalar = [local, on_domain].iter().all(|value| value.is_number() || value.is_boolean());
        (local != on_domain).then(|| match is_scalar {
            true => format!("{field} is {local} here and {on_domain} on the domain"),
            false => format!("{field} is different on the domain"),
        })
    })
}

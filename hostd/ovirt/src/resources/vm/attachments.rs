//! Disk attachments. An inactive one is a detached disk whose settings an annotation of the VM remembers.

use serde_json::{Value, json};
use statemachine::state::{Annotations, Discard, Disk, DiskBus};
use statemachine::storage::{DISK_PREFIX, LUN_PREFIX};

use super::{Vm, boot, snapshot_disks};
use crate::call::{Call, with_prefix};
use crate::collection::Collection;
use crate::resources::{backups, disk_profiles, disks, luns, option_name};
use crate::site::{if_visible, uuid_from_name};
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

/// Followed by the disk's id.
const INACTIVE_PREFIX: &str = "ovirt/inactive_disk/";
/// Guests without virtio drivers use `ide`, and the machine's SATA controller needs none either.
const BUSES: &[(&str, DiskBus)] =
    &[("virtio", DiskBus::Virtio), ("virtio_scsi", DiskBus::Scsi), ("sata", DiskBus::Sata), ("ide", DiskBus::Sata)];

/// Followed by the id of a SATA disk that was requested as `ide`.
pub(super) const IDE_PREFIX: &str = "ovirt/ide/";

fn ide_key(device: &str) -> String {
    format!("{IDE_PREFIX}{device}")
}

pub(super) fn interface_name(vm: &Vm, device: &Disk) -> Option<&'static str> {
    interface_name_from_annotations(&vm.annotations, device)
}

pub(in crate::resources) fn interface_name_from_annotations(
    annotations: &Annotations,
    device: &Disk,
) -> Option<&'static str> {
    let is_ide = device.bus == DiskBus::Sata && annotations.contains_key(&ide_key(&device.id));
    if is_ide { Some("ide") } else { option_name(BUSES, device.bus) }
}

pub(super) fn collection() -> Collection {
    Collection::new("vms/*/diskattachments", "disk_attachment", list).on_add(add).on_update(update).on_remove(remove)
}

/// `kind` is `vm` or `template`. A disk that is a file of the hosts has no resource of its own.
pub(in crate::resources) fn render(owner: &Value, kind: &str, device: &Disk, is_bootable: bool) -> Value {
    let disk = match device.path.strip_prefix(DISK_PREFIX) {
        Some(id) => reference("disks", id),
        None => json!({"id": uuid_from_name(format!("{kind}/{}/disk/{}", owner.id(), device.id)), "name": device.path}),
    };
    json!({
        "id": disk.id(), "disk": disk, "_device": device, "active": true, "bootable": is_bootable,
        "interface": option_name(BUSES, device.bus), "read_only": device.read_only,
        "uses_scsi_reservation": device.passthrough,
        "pass_discard": device.discard == Discard::Unmap, kind: reference(&format!("{kind}s"), owner.id()),
    })
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let vm = Vm::load(&call, call.parent.id()).await?;
    let bootable = boot::bootable_disk(&vm);
    let render = |device: &Disk, is_bootable| {
        render(&call.parent, "vm", device, is_bootable).merged(json!({"interface": interface_name(&vm, device)}))
    };
    let mut attachments: Vec<_> = vm.spec.disks.iter().map(|it| render(it, Some(it) == bootable)).collect();
    for (attachment, device) in attachments.iter_mut().zip(&vm.spec.disks) {
        if let Some(id) = luns::id_of_path(&call, &device.path).await? {
            (attachment["id"], attachment["disk"]) = (id.as_str().into(), reference("disks", &id));
        }
    }
    for (id, text) in with_prefix(&vm.annotations, INACTIVE_PREFIX).collect::<Vec<_>>() {
        let Ok(mut device) = serde_json::from_str::<Disk>(text) else { continue };
        if let Some(lun) = luns::find(&call, id).await? {
            (device.path, device.shareable) = (lun.text("_path").to_owned(), lun["shareable"] == true);
            if luns::is_inactive_in(&lun, &vm) && attachments.iter().all(|it| it.id() != id) {
                let is_bootable = vm.annotation(&boot::bootable_key(&device.id)) == Some("true");
                let inactive = json!({"id": id, "active": false});
                let mut attachment = render(&device, is_bootable).merged(inactive);
                attachment["disk"] = reference("disks", id);
                attachments.push(attachment);
            }
            continue;
        }
        // The disk confirms the attachment, because the VM's admin could name any disk here.
        let has_inactive_marker = id.parse::<uuid::Uuid>().is_ok()
            && call.annotations(&format!("disk/{id}")).await?.contains_key(&inactive_marker_key(&vm));
        if has_inactive_marker && vm.find_disk_device(id).is_none() {
            (device.path, device.backing) = (format!("{DISK_PREFIX}{id}"), Vec::new());
            let is_bootable = vm.annotation(&boot::bootable_key(&device.id)) == Some("true");
            attachments.push(render(&device, is_bootable).merged(json!({"active": false})));
        }
    }
    for attachment in &mut attachments {
        snapshot_disks::replace_overlay_with_source(&call, &vm, attachment).await?;
    }
    Ok(attachments)
}

fn inactive_marker_key(vm: &Vm) -> String {
    format!("{}{}", disks::INACTIVE_IN_VM_PREFIX, vm.id)
}

async fn set_inactive_marker(call: &Call, vm: &Vm, disk: &str, is_inactive: bool) -> Result {
    let was_inactive = vm.annotation(&format!("{INACTIVE_PREFIX}{disk}")).is_some();
    if (is_inactive || was_inactive)
        && let Some(lun) = luns::find(call, disk).await?
    {
        return luns::set_inactive(call, &lun, vm, is_inactive).await;
    }
    let value = (is_inactive || was_inactive).then_some(if is_inactive { "true" } else { "" });
    call.patch(&format!("disks/{disk}/annotations"), json!({"values": {inactive_marker_key(vm): value}})).await
}

struct Attachment {
    device: Disk,
    is_active: bool,
    is_bootable: bool,
    is_ide: bool,
}

impl Attachment {
    fn from_item(item: &Value) -> Result<Attachment> {
        let device = crate::site::decode(item["_device"].to_string().as_bytes())?;
        let (is_active, is_bootable) = (item["active"] == true, item["bootable"] == true);
        Ok(Attachment { device, is_active, is_bootable, is_ide: item["interface"] == "ide" })
    }

    fn with_request_changes(mut self, call: &Call) -> Result<Attachment> {
        let (input, device) = (&call.input, &mut self.device);
        device.passthrough = input.flag("uses_scsi_reservation")?.unwrap_or(device.passthrough);
        let is_ide = input.peek("interface").as_str().is_some_and(|name| name.trim().eq_ignore_ascii_case("ide"));
        if let Some(bus) = input.choice("interface", BUSES)? {
            device.slot = device.slot.filter(|_| bus == device.bus);
            (device.bus, self.is_ide) = (bus, is_ide);
        }
        device.read_only = input.flag("read_only")?.unwrap_or(device.read_only);
        let discard = input.flag("pass_discard")?.map(|passes| if passes { Discard::Unmap } else { Discard::Ignore });
        device.discard = discard.unwrap_or(device.discard);
        self.is_active = input.flag("active")?.unwrap_or(self.is_active);
        self.is_bootable = input.flag("bootable")?.unwrap_or(self.is_bootable);
        Ok(self)
    }

    /// Gives the VM this attachment of the disk `id`.
    async fn write(self, call: &Call, vm: &Vm, id: &str) -> Result {
        let Attachment { mut device, is_active, is_bootable, is_ide } = self;
        let patch = match (vm.spec.disks.iter().find(|it| it.path == device.path), is_active) {
            (None, true) => {
                device.id = vm.free_device_id(&device.id);
                if !device.path.starts_with(LUN_PREFIX) {
                    device.rate_limit = disk_profiles::rate_limit(call, id).await?.or(device.rate_limit);
                }
                // The guest names its disks by their slots, but another device may have taken this one.
                let (spec, disks) = (&vm.spec, vm.spec.disks.iter().map(|it| it.slot));
                let mut used_slots =
                    disks.chain(spec.nics.iter().map(|it| it.slot)).chain(spec.host_devices().map(|it| it.slot));
                let is_free = used_slots.all(|slot| slot != device.slot);
                device.slot = device.slot.filter(|_| is_free && vm.host.is_none());
                json!({"plug": {"disks": [device]}})
            }
            (Some(current), true) if *current != device => {
                vm.require_stopped(
                    "the interface, `read_only`, `pass_discard` and `uses_scsi_reservation` of an active disk",
                )?;
                let disks: Vec<_> = vm.spec.disks.iter().map(|it| if it == current { &device } else { it }).collect();
                json!({"spec": {"disks": disks}})
            }
            (Some(current), false) => unplug_patch(vm, current),
            _ => Value::Null,
        };
        if !is_active {
            set_inactive_marker(call, vm, id, true).await?;
        }
        let record = if is_active { String::new() } else { json!(device).to_string() };
        let mut annotations = json!({format!("{INACTIVE_PREFIX}{id}"): record});
        annotations[ide_key(&device.id)] = if is_ide { "true" } else { "" }.into();
        // Otherwise the next disk would become bootable, and still be so after both were activated again.
        for disk in vm.spec.disks.iter().filter(|_| is_bootable && !is_active) {
            let key = boot::bootable_key(&disk.id);
            annotations[&key] = vm.annotation(&key).unwrap_or("false").into();
        }
        if let Some(former_bootable) = boot::bootable_disk(vm).filter(|_| is_bootable && is_active) {
            annotations[boot::bootable_key(&former_bootable.id)] = "false".into();
        }
        annotations[boot::bootable_key(&device.id)] = is_bootable.to_string().into();
        vm.change_device(call, &device.id, patch, annotations).await?;
        if is_active { set_inactive_marker(call, vm, id, false).await } else { Ok(()) }
    }
}

/// A VM needs a disk or a drive to boot from, and oVirt's clients assume that every VM has a drive.
fn unplug_patch(vm: &Vm, device: &Disk) -> Value {
    let needs_drive = vm.spec.disks.len() == 1 && vm.spec.cdroms.is_empty() && vm.spec.machine.has_firmware();
    json!({"unplug": [device.id], "spec": (needs_drive && vm.host.is_none()).then(|| json!({"cdroms": [""]}))})
}

/// Ansible repeats the elements of the disk when it attaches one.
async fn update_disk(call: &Call, disk: Value) -> Result {
    let part = call.for_element("disk", disk);
    part.input.drop_unchanged(&part.item);
    part.input.ignore_elements(&["status", "actual_size", "total_size", "image_id"]);
    disks::update(part).await
}

async fn add(call: Call) -> Result<String> {
    let follows_sgio = !call.input.has("uses_scsi_reservation");
    let attachment = Attachment { device: Disk::raw("", ""), is_active: true, is_bootable: false, is_ide: false };
    let (mut attachment, snapshot) = (attachment.with_request_changes(&call)?, call.input.uuid("disk/snapshot/id")?);
    let existing = match call.input.peek("disk/id").as_str() {
        Some(id) if call.input.has("disk/provisioned_size") || call.input.has("disk/lun_storage") => {
            if_visible(call.lookup("disks", id).await)?
        }
        Some(id) => Some(call.lookup("disks", id).await?),
        None => None,
    };
    let is_lun = existing.as_ref().map_or(call.input.has("disk/lun_storage"), luns::is_lun);
    if attachment.device.passthrough && !is_lun {
        return Err(call.input.invalid("uses_scsi_reservation", "must be false, because the disk is not a direct LUN"));
    }
    call.input.ignore_elements(&["id"]);
    call.reject_unread_input_except("disk")?;
    let is_new = existing.is_none() || snapshot.is_some();
    let id = match &existing {
        Some(disk) if call.items().await?.iter().any(|it| it.id() == disk.id()) => {
            return Err(Fault::conflict("the disk is already attached to this VM"));
        }
        Some(disk) if snapshot.is_some() => {
            // Clients send the disk as they have read it from the snapshot.
            call.input.take("disk");
            let vm = Vm::load(&call, call.parent.id()).await?;
            snapshot_disks::create(&call, &vm, disk.id(), &snapshot.unwrap_or_default().to_string()).await?
        }
        None if snapshot.is_some() => return Err(call.input.invalid("disk/id", "must be a disk of the snapshot")),
        Some(disk) => update_disk(&call, disk.clone()).await.map(|()| disk.id().to_owned())?,
        None => disks::add(call.for_element("disk", disks::constant_elements())).await?,
    };
    call.input.take("disk");
    let lun = if is_lun { luns::find(&call, &id).await? } else { None };
    let path = format!("{}/{id}", if lun.is_some() { "luns" } else { "disks" });
    if let Some(job) = call.read_item::<Value>(&path).await?["job"].as_u64().filter(|_| existing.is_none()) {
        call.await_job_completion(statemachine::Seq(job)).await?;
    }
    let (device, public_id) = (&mut attachment.device, existing.as_ref().map_or(&*id, Tree::id).to_owned());
    // Guests and CSI drivers find an oVirt disk by this serial number.
    (device.id, device.path, device.serial) =
        (format!("disk-{id:.8}"), format!("{DISK_PREFIX}{id}"), Some(public_id.clone()));
    if let Some(lun) = lun {
        (device.path, device.shareable) = (lun.text("_path").to_owned(), lun["shareable"] == true);
        device.passthrough |=
            follows_sgio && lun["sgio"] == "unfiltered" && device.bus == DiskBus::Scsi && !device.read_only;
    }
    match attachment.write(&call, &Vm::load(&call, call.parent.id()).await?, &id).await {
        Err(fault) if is_new => Err(call.undo_creation(&path, fault).await),
        written => written.map(|()| public_id),
    }
}

async fn update(call: Call) -> Result {
    let (id, attachment) =
        (snapshot_disks::stored_id(&call.item), Attachment::from_item(&call.item)?.with_request_changes(&call)?);
    call.reject_unread_input_except("disk")?;
    if id != call.item.id() {
        // The disk of a snapshot cannot change.
        call.reject_unread_input()?;
    } else if call.input.has("disk") {
        update_disk(&call, call.lookup("disks", id).await?).await?;
        call.input.take("disk");
    }
    attachment.write(&call, &Vm::load(&call, call.parent.id()).await?, id).await
}

async fn detach(call: &Call, vm: &Vm, id: &str, device: Option<&Disk>) -> Result {
    let name = device.map_or("", |device| &device.id);
    let annotations = json!({format!("{INACTIVE_PREFIX}{id}"): "", boot::bootable_key(name): "", ide_key(name): ""});
    vm.change_device(call, name, device.map_or(Value::Null, |device| unplug_patch(vm, device)), annotations).await?;
    set_inactive_marker(call, vm, id, false).await
}

/// Detaches and deletes a disk.
pub(in crate::resources) async fn delete_disk(call: &Call, vm: &Vm, id: &str) -> Result {
    // Otherwise the deletion would fail after the disk is detached.
    let disk = call.lookup("disks", id).await?;
    if disk["_vms"].elements().iter().any(|name| *name != vm.name) {
        return Err(Fault::conflict("another VM has the disk too; detach it there first"));
    }
    disks::require_unprotected(&disk)?;
    let is_lun = luns::is_lun(&disk);
    let path = format!("{}/{id}", if is_lun { "luns" } else { "disks" });
    backups::require_finalized(call, &vm.id.to_string()).await?;
    if let Err(denied @ Fault { status: 403, .. }) = call.write("DELETE", &path, json!({"dry_run": true})).await {
        return Err(denied);
    }
    let attachments = Call::new(call, "vms/*/diskattachments", json!({"id": vm.id}).into());
    let former_attachment = attachments?.items().await?.into_iter().find(|it| snapshot_disks::stored_id(it) == id);
    let device = vm.find_disk_device(id).or_else(|| vm.spec.disks.iter().find(|it| it.path == disk.text("_path")));
    detach(call, vm, id, device).await?;
    let deleted = if is_lun { luns::delete(call, &disk).await } else { disks::delete_detached(call, id).await };
    let Err(fault) = deleted else { return Ok(()) };
    if let Some(former_attachment) = former_attachment {
        Attachment::from_item(&former_attachment)?.write(call, &Vm::load(call, &vm.id.to_string()).await?, id).await?;
    }
    Err(fault)
}

async fn remove(call: Call) -> Result {
    let (vm, id) = (Vm::load(&call, call.parent.id()).await?, snapshot_disks::stored_id(&call.item));
    let device = vm.spec.disks.iter().find(|it| it.path == call.item.text("_device/path"));
    if call.input.flag("?detach_only")? == Some(false) && id == call.item.id() {
        device.map_or(Ok(()), |_| vm.require_stopped("an active disk"))?;
        return delete_disk(&call, &vm, id).await;
    }
    detach(&call, &vm, id, device).await?;
    snapshot_disks::delete_after_detach(&call, &vm, id).await
}

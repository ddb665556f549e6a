//! Disk attachments. An inactive one is a detached disk whose settings an annotation of the VM remembers.

use serde_json::{Value, json};
use statemachine::state::{Discard, Disk, DiskBus};
use statemachine::storage::DISK_PREFIX;

use super::{Vm, boot};
use crate::call::{Call, with_prefix};
use crate::collection::Collection;
use crate::resources::{disks, name_in, snapshots};
use crate::site::{id_of, if_visible};
use crate::wire::{Tree, reference};
use crate::{Fault, Result};

/// Followed by the disk's id.
const INACTIVE_PREFIX: &str = "ovirt/inactive_disk/";
const BUSES: &[(&str, DiskBus)] =
    &[("virtio", DiskBus::Virtio), ("virtio_scsi", DiskBus::Scsi), ("sata", DiskBus::Sata)];

pub(super) fn collection() -> Collection {
    Collection::new("vms/*/diskattachments", "disk_attachment", list)
        .constants(json!({"uses_scsi_reservation": false}))
        .on_add(add)
        .on_update(update)
        .on_remove(remove)
}

/// `kind` is `vm` or `template`. A disk that is a file of the hosts has no resource of its own.
pub(in crate::resources) fn render(owner: &Value, kind: &str, device: &Disk, is_bootable: bool) -> Value {
    let disk = match device.path.strip_prefix(DISK_PREFIX) {
        Some(id) => reference("disks", id),
        None => json!({"id": id_of(format!("{kind}/{}/disk/{}", owner.id(), device.id)), "name": device.path}),
    };
    json!({
        "id": disk.id(), "disk": disk, "_device": device, "active": true, "bootable": is_bootable,
        "interface": name_in(BUSES, device.bus), "read_only": device.read_only,
        "pass_discard": device.discard == Discard::Unmap, kind: reference(&format!("{kind}s"), owner.id()),
    })
}

async fn list(call: Call) -> Result<Vec<Value>> {
    let vm = Vm::load(&call, call.parent.id()).await?;
    let bootable = boot::bootable_disk(&vm);
    let mut all: Vec<_> = vm.spec.disks.iter().map(|it| render(&call.parent, "vm", it, Some(it) == bootable)).collect();
    for (id, text) in with_prefix(&vm.annotations, INACTIVE_PREFIX).collect::<Vec<_>>() {
        let Ok(mut device) = serde_json::from_str::<Disk>(text) else { continue };
        // The disk confirms the attachment, because the VM's admin could name any disk here.
        let is_confirmed = id.parse::<uuid::Uuid>().is_ok()
            && call.annotations(&format!("disk/{id}")).await?.contains_key(&confirmation_key(&vm));
        if is_confirmed && vm.device_of(id).is_none() {
            (device.path, device.backing) = (format!("{DISK_PREFIX}{id}"), Vec::new());
            let is_bootable = vm.annotation(&boot::bootable_key(&device.id)) == Some("true");
            all.push(render(&call.parent, "vm", &device, is_bootable).merged(json!({"active": false})));
        }
    }
    Ok(all)
}

fn confirmation_key(vm: &Vm) -> String {
    format!("{}{}", disks::INACTIVE_IN, vm.id)
}

async fn confirm_inactive(call: &Call, vm: &Vm, disk: &str, is_inactive: bool) -> Result {
    let was_inactive = vm.annotation(&format!("{INACTIVE_PREFIX}{disk}")).is_some();
    let value = (is_inactive || was_inactive).then_some(if is_inactive { "true" } else { "" });
    call.patch(&format!("disks/{disk}/annotations"), json!({"values": {confirmation_key(vm): value}})).await
}

struct Attachment {
    device: Disk,
    is_active: bool,
    is_bootable: bool,
}

impl Attachment {
    fn of(item: &Value) -> Result<Attachment> {
        let device = crate::site::decode(item["_device"].to_string().as_bytes())?;
        Ok(Attachment { device, is_active: item["active"] == true, is_bootable: item["bootable"] == true })
    }

    fn read(mut self, call: &Call) -> Result<Attachment> {
        let (input, device) = (&call.input, &mut self.device);
        device.bus = input.choice("interface", BUSES)?.unwrap_or(device.bus);
        device.read_only = input.flag("read_only")?.unwrap_or(device.read_only);
        let discard = input.flag("pass_discard")?.map(|passes| if passes { Discard::Unmap } else { Discard::Ignore });
        device.discard = discard.unwrap_or(device.discard);
        self.is_active = input.flag("active")?.unwrap_or(self.is_active);
        self.is_bootable = input.flag("bootable")?.unwrap_or(self.is_bootable);
        Ok(self)
    }

    /// Gives the VM this attachment of the disk `id`.
    async fn write(self, call: &Call, vm: &Vm, id: &str) -> Result {
        let Attachment { mut device, is_active, is_bootable } = self;
        let patch = match (vm.spec.disks.iter().find(|it| it.path == device.path), is_active) {
            (None, true) => {
                device.id = vm.free_device_id(&device.id);
                json!({"plug": {"disks": [device]}})
            }
            (Some(current), true) if *current != device => {
                vm.require_stopped("the interface, `read_only` and `pass_discard` of an active disk")?;
                let disks: Vec<_> = vm.spec.disks.iter().map(|it| if it == current { &device } else { it }).collect();
                json!({"spec": {"disks": disks}})
            }
            (Some(current), false) => json!({"unplug": [current.id]}),
            _ => Value::Null,
        };
        if !is_active {
            confirm_inactive(call, vm, id, true).await?;
        }
        // Another device may have the slot by the time the disk is activated.
        device.slot = None;
        let record = if is_active { String::new() } else { json!(device).to_string() };
        let mut annotations = json!({format!("{INACTIVE_PREFIX}{id}"): record});
        if let Some(former) = boot::bootable_disk(vm).filter(|_| is_bootable && is_active) {
            annotations[boot::bootable_key(&former.id)] = "false".into();
        }
        annotations[boot::bootable_key(&device.id)] = is_bootable.to_string().into();
        vm.change_device(call, &device.id, patch, annotations).await?;
        if is_active { confirm_inactive(call, vm, id, false).await } else { Ok(()) }
    }
}

/// Ansible repeats the elements of the disk when it attaches one.
async fn update_disk(call: &Call, disk: Value) -> Result {
    let part = call.part("disk", disk);
    part.input.drop_unchanged(&part.item);
    part.input.accept_hints(&["status", "actual_size", "total_size", "image_id"]);
    disks::update(part).await
}

async fn add(call: Call) -> Result<String> {
    let mut attachment = Attachment { device: Disk::raw("", ""), is_active: true, is_bootable: false }.read(&call)?;
    let existing = match call.input.peek("disk/id").as_str() {
        Some(id) if call.input.has("disk/provisioned_size") => if_visible(call.lookup("disks", id).await)?,
        Some(id) => Some(call.lookup("disks", id).await?),
        None => None,
    };
    call.input.accept_hints(&["id"]);
    call.finish_input_except("disk")?;
    let id = match &existing {
        Some(disk) if call.items().await?.iter().any(|it| it.id() == disk.id()) => {
            return Err(Fault::conflict("the disk is already attached to this VM"));
        }
        Some(disk) => update_disk(&call, disk.clone()).await.map(|()| disk.id().to_owned())?,
        None => disks::add(call.part("disk", disks::constants())).await?,
    };
    call.input.take("disk");
    if let Some(job) =
        call.read_item::<Value>(&format!("disks/{id}")).await?["job"].as_u64().filter(|_| existing.is_none())
    {
        call.finish_job(statemachine::Seq(job)).await?;
    }
    let device = &mut attachment.device;
    // Guests and CSI drivers find an oVirt disk by this serial number.
    (device.id, device.path, device.serial) = (format!("disk-{id:.8}"), format!("{DISK_PREFIX}{id}"), Some(id.clone()));
    match attachment.write(&call, &Vm::load(&call, call.parent.id()).await?, &id).await {
        Err(fault) if existing.is_none() => Err(call.undo_creation(&format!("disks/{id}"), fault).await),
        written => written.map(|()| id),
    }
}

async fn update(call: Call) -> Result {
    let (id, attachment) = (call.item.id(), Attachment::of(&call.item)?.read(&call)?);
    call.finish_input_except("disk")?;
    if call.input.has("disk") {
        update_disk(&call, call.lookup("disks", id).await?).await?;
        call.input.take("disk");
    }
    attachment.write(&call, &Vm::load(&call, call.parent.id()).await?, id).await
}

async fn detach(call: &Call, vm: &Vm, id: &str, device: Option<&Disk>) -> Result {
    let name = device.map_or("", |device| &device.id);
    let annotations = json!({format!("{INACTIVE_PREFIX}{id}"): "", boot::bootable_key(name): ""});
    vm.change_device(call, name, json!({"unplug": device.map(|_| [name])}), annotations).await?;
    confirm_inactive(call, vm, id, false).await
}

/// Detaches and deletes a disk.
pub(in crate::resources) async fn delete_disk(call: &Call, vm: &Vm, id: &str) -> Result {
    // Otherwise the deletion would fail after the disk is detached.
    let disk = call.lookup("disks", id).await?;
    if snapshots::views(call, &vm.id.to_string()).await?.iter().flat_map(|it| &it.disks).any(|it| disk["_name"] == *it)
    {
        return Err(Fault::conflict(format!(
            "snapshots or backup checkpoints include the disk; see `quorate snapshot list {}`",
            vm.name
        )));
    }
    if disk["_vms"].elements().iter().any(|name| *name != vm.name) {
        return Err(Fault::conflict("another VM has the disk too; detach it there first"));
    }
    if let Err(denied @ Fault { status: 403, .. }) =
        call.write("DELETE", &format!("disks/{id}"), json!({"dry_run": true})).await
    {
        return Err(denied);
    }
    detach(call, vm, id, vm.device_of(id)).await?;
    call.delete(&format!("disks/{id}")).await
}

async fn remove(call: Call) -> Result {
    let (vm, id) = (Vm::load(&call, call.parent.id()).await?, call.item.id());
    let device = vm.spec.disks.iter().find(|it| it.path == call.item.text("_device/path"));
    if call.input.flag("?detach_only")? == Some(false) {
        device.map_or(Ok(()), |_| vm.require_stopped("an active disk"))?;
        return delete_disk(&call, &vm, id).await;
    }
    detach(&call, &vm, id, device).await
}

//! Changes to a running guest's devices: hot plug, disk files, CD-ROM media and link state.

use consensus::tasks;
use statemachine::fold::Fold;
use statemachine::ids::{Epoch, VmId};

use super::ReconcileLoop;
use crate::reconcile::guest::GuestEvent;
use crate::reconcile::plan::Device;

impl ReconcileLoop {
    pub(super) fn plug(&mut self, vm: VmId, epoch: Epoch, device: Device) {
        let now = self.now();
        let Some(guest) = self.guests.get_mut(&vm) else { return };
        let id = device.id().to_owned();
        guest.begin_plug(&id, now);
        let (plug_call, events) = (self.context.guest_driver.plug(vm, epoch, device), self.events.clone());
        tasks::spawn_job("vm-plug", async move {
            let error = plug_call.await.err();
            let _ = events.send((vm, epoch, GuestEvent::PlugFinished(id, error))).await;
        });
    }

    pub(super) fn resize(&mut self, fold: &Fold, vm: VmId, epoch: Epoch, id: String) {
        let now = self.now();
        let spec = fold.state.vms.get(&vm).and_then(|stored_vm| stored_vm.granted_spec.clone());
        let (Some(guest), Some(spec)) = (self.guests.get_mut(&vm), spec) else { return };
        guest.begin_plug(&id, now);
        let (resize_call, events) = (self.context.guest_driver.resize(vm, epoch, spec), self.events.clone());
        tasks::spawn_job("vm-resize", async move {
            let error = resize_call.await.err();
            let _ = events.send((vm, epoch, GuestEvent::PlugFinished(id, error))).await;
        });
    }

    pub(super) fn unplug(&mut self, vm: VmId, epoch: Epoch, device: String) {
        let now = self.now();
        let Some(guest) = self.guests.get_mut(&vm) else { return };
        guest.record_device_attempt(&device, now);
        let (unplug_call, events) = (self.context.guest_driver.unplug(vm, epoch, device.clone()), self.events.clone());
        tasks::spawn_job("vm-unplug", async move {
            if let Err(error) = unplug_call.await {
                let _ = events.send((vm, epoch, GuestEvent::DeviceFailed(device, error))).await;
            }
        });
    }

    pub(super) fn pass_disk_files(&mut self, fold: &Fold, vm: VmId, epoch: Epoch, disk: String) {
        let now = self.now();
        let spec = fold.state.vms.get(&vm).and_then(|stored_vm| stored_vm.granted_spec.clone());
        let (Some(guest), Some(spec)) = (self.guests.get_mut(&vm), spec) else { return };
        guest.begin_file_handover(&disk, now);
        let guest_epoch = guest.epoch;
        let (handover_call, events) =
            (self.context.guest_driver.hand_files(vm, epoch, disk.clone(), spec), self.events.clone());
        tasks::spawn_job("vm-open-disk", async move {
            let failure = handover_call.await.err();
            let _ = events.send((vm, guest_epoch, GuestEvent::DiskFilesPassed(disk, failure))).await;
        });
    }

    pub(super) fn set_medium(&mut self, vm: VmId, epoch: Epoch, drive: String, image: String) {
        let now = self.now();
        let Some(guest) = self.guests.get_mut(&vm) else { return };
        guest.drives.entry(drive.clone()).or_default().begin_change(&image, now);
        let (change_call, events) =
            (self.context.guest_driver.set_medium(vm, epoch, drive.clone(), image.clone()), self.events.clone());
        tasks::spawn_job("vm-change-medium", async move {
            let error = change_call.await.err();
            let _ = events.send((vm, epoch, GuestEvent::MediumChangeFinished { drive, image, rejection: error })).await;
        });
    }

    pub(super) fn set_link(&mut self, vm: VmId, epoch: Epoch, nic: String, is_up: bool) {
        let now = self.now();
        let Some(guest) = self.guests.get_mut(&vm) else { return };
        guest.record_link_attempt(&nic, now);
        let set_link_call = self.context.guest_driver.set_link(vm, epoch, nic.clone(), is_up);
        tasks::spawn_job("vm-set-link", async move {
            if let Err(error) = set_link_call.await {
                tracing::warn!(%vm, %epoch, nic, "cannot set the link of the NIC; retrying: {error}");
            }
        });
    }
}

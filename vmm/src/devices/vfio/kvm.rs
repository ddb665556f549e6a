//! Connects VFIO devices to the KVM VM of one machine.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::{Arc, Mutex};

use kvm_bindings::{
    KVM_DEV_VFIO_FILE, KVM_DEV_VFIO_FILE_ADD, kvm_create_device, kvm_device_attr, kvm_device_type_KVM_DEV_TYPE_VFIO,
    kvm_userspace_memory_region,
};
use kvm_ioctls::DeviceFd;
use vm_memory::MmapRegion;
use vmm_sys_util::eventfd::EventFd;

use super::backend::GuestVm;
use crate::machine::kvm::{BAR_SLOTS, KvmVm, to_io};
use crate::sync::locked;

pub(super) struct KvmGuest {
    vm: Arc<KvmVm>,
    /// KVM uses the registered groups to detect non-coherent DMA, and to enable posted interrupts.
    _vfio_device: DeviceFd,
    /// The guest address of each memory slot in use.
    slots: Mutex<BTreeMap<u32, u64>>,
}

impl KvmGuest {
    pub(crate) fn new(vm: &Arc<KvmVm>, groups: &[OwnedFd]) -> io::Result<Self> {
        let mut request = kvm_create_device { type_: kvm_device_type_KVM_DEV_TYPE_VFIO, fd: 0, flags: 0 };
        let device = vm.fd().create_device(&mut request).map_err(to_io)?;
        for group in groups {
            let fd = group.as_raw_fd();
            let (attr, addr) = (KVM_DEV_VFIO_FILE_ADD.into(), &raw const fd as u64);
            let attribute = kvm_device_attr { flags: 0, group: KVM_DEV_VFIO_FILE, attr, addr };
            device.set_device_attr(&attribute).map_err(to_io)?;
        }
        Ok(Self { vm: Arc::clone(vm), _vfio_device: device, slots: Mutex::default() })
    }
}

impl GuestVm for KvmGuest {
    unsafe fn map_bar(&self, base: u64, area: &MmapRegion) -> io::Result<()> {
        let mut slots = locked(&self.slots);
        let slot = BAR_SLOTS.into_iter().find(|slot| !slots.contains_key(slot));
        let slot = slot.ok_or_else(|| io::Error::other("no KVM memory slot is free"))?;
        let region = kvm_userspace_memory_region {
            slot,
            flags: 0,
            guest_phys_addr: base,
            memory_size: area.size() as u64,
            userspace_addr: area.as_ptr() as u64,
        };
        // SAFETY: the caller keeps the mapping, and KVM rejects a slot that overlaps another.
        unsafe { self.vm.fd().set_user_memory_region(region) }.map_err(to_io)?;
        slots.insert(slot, base);
        Ok(())
    }

    fn unmap_bar(&self, base: u64) -> io::Result<()> {
        let mut slots = locked(&self.slots);
        let (&slot, _) = slots.iter().find(|(_, mapped)| **mapped == base).ok_or(io::ErrorKind::NotFound)?;
        let region = kvm_userspace_memory_region { slot, ..Default::default() };
        // SAFETY: a size of 0 only removes the slot.
        unsafe { self.vm.fd().set_user_memory_region(region) }.map_err(to_io)?;
        slots.remove(&slot);
        Ok(())
    }

    fn connect_intx(&self, gsi: u32, trigger: &EventFd, resample: &EventFd) -> io::Result<()> {
        self.vm.fd().register_irqfd_with_resample(trigger, resample, gsi).map_err(to_io)
    }

    fn disconnect_intx(&self, gsi: u32, trigger: &EventFd) -> io::Result<()> {
        self.vm.fd().unregister_irqfd(trigger, gsi).map_err(to_io)
    }
}

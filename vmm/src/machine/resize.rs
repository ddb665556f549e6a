//! Adds vCPUs and DIMMs to a machine (docs/design/resize.md). This runs on the main thread, the only one that the
//! sandbox allows to create vCPUs.

use std::io;
use std::sync::mpsc::channel;

use super::Machine;
use super::build::new_vcpu;
use super::kvm::{KvmError, ioctl_failed};
use super::size::Hotplugged;
use crate::cpu::leaves::Leaves;
use crate::cpu::vcpu::Vcpu;
use crate::cpu::{cpuid, msr};
use crate::devices::legacy::hotplug::{GPE_MEMORY, GPE_VCPUS};
use crate::firmware::feature_control;
use crate::sandbox::ThreadRole;
use crate::saved::header::{Header, HeaderError};
use crate::saved::incoming::LoadError;
use crate::saved::parts::MachineStateError;
use crate::sync::locked;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ResizeError {
    #[error(
        "cannot add vCPUs before the guest's operating system has enabled ACPI hot plug; retry after it has booted"
    )]
    GuestNotReady,
    #[error(
        "cannot add vCPUs to a guest from a host with another TSC frequency before Linux 5.19; reboot the guest, or \
         migrate it to a host with a newer kernel"
    )]
    TscFrequency,
    #[error("cannot start a vCPU thread; check the task limit of the VM's cgroup")]
    Thread(#[source] io::Error),
    #[error(transparent)]
    Kvm(#[from] KvmError),
}

impl Machine {
    pub(crate) fn hotplugged(&self) -> Hotplugged {
        self.parts.vm.hotplugged()
    }

    /// Grows a running machine to a plan of `SizeLimits`, and notifies the guest. After an error, it keeps what was added.
    pub(crate) fn grow(&mut self, planned: &Hotplugged) -> Result<(), ResizeError> {
        let (current, pm) = (self.hotplugged(), self.pm());
        // Firmware starts all vCPUs with a broadcast, and hangs or overruns its stacks if more respond than it has
        // counted. Only an operating system enables the event.
        let accepts_vcpus = locked(&pm).is_gpe_enabled(GPE_VCPUS);
        for bytes in planned.dimms.iter().skip(current.dimms.len()) {
            self.add_dimm(*bytes)?;
            locked(&pm).raise_gpe(GPE_MEMORY);
            tracing::info!(bytes, "DIMM added");
        }
        for added_vcpus in current.vcpus..planned.vcpus {
            if !accepts_vcpus {
                return Err(ResizeError::GuestNotReady);
            }
            let index = self.parts.shape.vcpus + added_vcpus;
            self.start_new_vcpu(index)?;
            self.parts.vm.set_hotplugged_vcpus(added_vcpus + 1);
            locked(&pm).raise_gpe(GPE_VCPUS);
            tracing::info!(index, "vCPU added");
        }
        Ok(())
    }

    /// Gives an incoming machine the vCPUs and DIMMs of its guest, before any memory arrives.
    pub(crate) fn grow_to_saved(&mut self, header: &Header) -> Result<(), LoadError> {
        let added = &header.shape.hotplugged;
        self.limits.check(added).map_err(|error| {
            let total = self.limits.total(added);
            HeaderError::Mismatch {
                setting: "size".to_owned(),
                saved: format!("{} vCPUs and {} bytes", total.vcpus, total.memory_bytes),
                local: format!("invalid: {error}"),
            }
        })?;
        Ok(self.add_saved_resources(added, header.tsc_khz).map_err(MachineStateError::from)?)
    }

    fn add_saved_resources(&mut self, added: &Hotplugged, tsc_khz: u32) -> Result<(), KvmError> {
        // KVM synchronizes a new vCPU's TSC with the others only if it is created with their frequency.
        if self.parts.vcpu_capabilities.scales_tsc && tsc_khz != locked(&self.parts.guest_cpu).tsc_khz {
            match self.vcpus.is_empty() {
                true => self.parts.vm.set_default_tsc_khz(tsc_khz)?,
                false => self.can_synchronize_tsc = false,
            }
        }
        for index in self.vcpus.len() as u16..self.limits.total(added).vcpus {
            self.vcpus.push(self.create_vcpu(index)?);
        }
        self.parts.vm.set_hotplugged_vcpus(added.vcpus);
        added.dimms.iter().try_for_each(|bytes| self.add_dimm(*bytes))
    }

    pub(super) fn add_dimm(&self, bytes: u64) -> Result<(), KvmError> {
        let area = self.hotplug_area.as_ref().ok_or(KvmError::NoRam(self.parts.shape.memory_bytes))?;
        self.parts.vm.add_dimm(area.region(), bytes)?;
        let added = self.hotplugged();
        area.advise_dimms(added.memory_bytes());
        self.built_in_devices.balloon.set_memory_bytes(self.limits.total(&added).memory_bytes);
        Ok(())
    }

    /// Creates a vCPU with the first one's features, which may be those of an earlier host.
    fn create_vcpu(&self, index: u16) -> Result<Vcpu, KvmError> {
        let (base_cpuid, cpu) = (locked(&self.parts.guest_cpu).cpuid.clone(), self.parts.shape.cpu());
        let leaves = cpuid::for_vcpu(&base_cpuid, cpu, index);
        let vcpu = new_vcpu(&self.parts.vm, &self.parts.shared, cpu, index, &leaves)?;
        msr::initialize(vcpu.fd(), &base_cpuid, false)?;
        Ok(vcpu)
    }

    /// Returns when the gate and the lease can stop the vCPU, which then waits for the guest's startup IPI.
    fn start_new_vcpu(&mut self, index: u16) -> Result<(), ResizeError> {
        if !self.can_synchronize_tsc {
            return Err(ResizeError::TscFrequency);
        }
        // KVM cannot delete a vCPU, so the thread comes first: its failure must allow a retry.
        let ((sender, receiver), (ready_sender, ready_receiver)) = (channel::<Vcpu>(), channel::<()>());
        let run = move || {
            if let Ok(vcpu) = receiver.recv() {
                vcpu.run(|| drop(ready_sender));
            }
        };
        let thread = ThreadRole::Vcpu.spawn(&index.to_string(), run).map_err(ResizeError::Thread)?;
        let vcpu = self.create_vcpu(index)?;
        // KVM rebuilds its map of APIC IDs before it lists a new vCPU, so no IPI would arrive. This rebuilds it again.
        let apic = vcpu.fd().get_lapic().map_err(ioctl_failed("read the local APIC state"))?;
        vcpu.fd().set_lapic(&apic).map_err(ioctl_failed("set the local APIC state"))?;
        // The firmware never runs on this vCPU.
        msr::set_firmware_defaults(vcpu.fd())?;
        feature_control::set(vcpu.fd(), &Leaves::from(vcpu.cpuid()))?;
        self.threads.push(thread);
        // The thread holds the receiver until it has the vCPU, and closes the other channel when it is ready.
        let _ = sender.send(vcpu);
        let _ = ready_receiver.recv();
        Ok(())
    }
}

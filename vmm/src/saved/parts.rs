//! The components of a machine that are saved, and the order in which they are saved and restored.
//!
//! Save: block hot plug, park the vCPUs and complete their pending accesses, and drain the disks. Then save the
//! devices, then the vCPUs and KVM's interrupt controllers, which by then hold any interrupt that a device raised last.
//!
//! Restore: firmware, vCPUs, interrupt controllers, the clock and the timers that depend on it, then the devices. Each
//! device raises its interrupts again, because only it knows what its driver may be waiting for.

use std::collections::BTreeMap;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use kvm_bindings::CpuId;
use kvm_ioctls::VcpuFd;

use super::cpu_model::{CpuIdentity, Leaves};
use super::frame::PAGE_BYTES;
use super::header::{Destination, Header, HostInfo, MachineHardware};
use super::payload::{Payload, PayloadError, PayloadKind, Payloads};
use super::vcpu::{self, SavedVcpu, VcpuCapabilities, VcpuStateError};
use super::vm::{SavedClock, SavedIrqchip, SavedPit};
use crate::cpu::vcpu::{Shared, Vcpu};
use crate::devices::legacy::pm::PowerManagement;
use crate::devices::legacy::pvpanic::{PvPanic, PvPanicError};
use crate::devices::legacy::reset::ResetPort;
use crate::devices::legacy::rtc::{InvalidRtcState, RealTimeClock};
use crate::devices::legacy::serial::{InvalidSerialState, SerialPort};
use crate::devices::legacy::vmgenid::{VmGeneration, VmGenerationError};
use crate::devices::tpm::{Tpm, TpmError};
use crate::firmware::fw_cfg::FwCfg;
use crate::firmware::saved::SystemRom;
use crate::firmware::variables::{FlashError, UefiVariableStore};
use crate::lease::quiesce::{DiskGate, QuiesceError};
use crate::machine::device_manager::DeviceManager;
use crate::machine::graphics::{Graphics, GraphicsError};
use crate::machine::kvm::{KvmError, KvmVm};
use crate::machine::layout::AddressRange;
use crate::machine::smm::{InvalidSmramState, Smm};
use crate::memory::GuestMemory;
use crate::pci::topology::USB_DEVICE;
use crate::pci::{PciBus, PciError};
use crate::sync::locked;

/// Timeout for vCPUs, which normally park in microseconds and save their state in milliseconds.
const VCPU_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for draining the disks; ample for healthy storage.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);
const SUBMITTER_POLL_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Debug, thiserror::Error)]
pub enum MachineStateError {
    #[error("timed out waiting for the guest to pause")]
    NotParked,
    #[error("vCPU {index} does not respond; its thread has exited or is hung in the kernel")]
    NoVcpu { index: u16 },
    #[error("a thread is hung in an I/O submission")]
    HangingSubmission,
    #[error(transparent)]
    Disk(#[from] QuiesceError),
    #[error(transparent)]
    Vcpu(#[from] VcpuStateError),
    #[error(transparent)]
    Kvm(#[from] KvmError),
    #[error(transparent)]
    Pci(#[from] PciError),
    #[error(transparent)]
    Payload(#[from] PayloadError),
    #[error(transparent)]
    RealTimeClock(#[from] InvalidRtcState),
    #[error(transparent)]
    Serial(#[from] InvalidSerialState),
    #[error(transparent)]
    PanicPort(#[from] PvPanicError),
    #[error(transparent)]
    Generation(#[from] VmGenerationError),
    #[error(transparent)]
    Variables(#[from] FlashError),
    #[error(transparent)]
    Graphics(#[from] GraphicsError),
    #[error(transparent)]
    Tpm(#[from] TpmError),
    #[error(transparent)]
    Smram(#[from] InvalidSmramState),
}

/// Devices that are not on the PCI bus.
#[derive(Clone)]
pub struct LegacyDevices {
    pub pm: Arc<Mutex<PowerManagement>>,
    pub clock: Arc<Mutex<RealTimeClock>>,
    pub serial: Arc<Mutex<SerialPort>>,
    pub reset: Arc<Mutex<ResetPort>>,
    pub pvpanic: Arc<Mutex<PvPanic>>,
    pub generation: Arc<VmGeneration>,
    /// Set if the machine boots firmware.
    pub fw_cfg: Option<Arc<Mutex<FwCfg>>>,
}

pub struct MachineComponents {
    /// Includes the whole hot plug area, also where it has no DIMM.
    pub memory: GuestMemory,
    pub vm: Arc<KvmVm>,
    pub pci: Arc<PciBus>,
    pub legacy: LegacyDevices,
    pub shared: Arc<Shared>,
    pub devices: Arc<DeviceManager>,
    /// The UEFI variable store.
    pub variables: Option<Arc<UefiVariableStore>>,
    pub tpm: Option<Arc<Tpm>>,
    pub graphics: Option<Arc<Graphics>>,
    pub smm: Option<Arc<Smm>>,
    pub disk_gate: Arc<DiskGate>,
    /// The static part of the shape. The slots and the tablet are read from the bus.
    pub shape: MachineHardware,
    /// The CPUID leaves that this host's KVM supports.
    pub supported_cpuid: Leaves,
    pub vcpu_capabilities: VcpuCapabilities,
    pub guest_cpu: Mutex<GuestCpu>,
}

/// The CPU as the guest sees it, set at boot or by a restore.
#[derive(Debug, Clone)]
pub struct GuestCpu {
    /// The first vCPU's CPUID, including pseudo-leaves.
    pub cpuid: Leaves,
    pub tsc_khz: u32,
}

impl MachineComponents {
    fn guest_cpu(&self) -> GuestCpu {
        locked(&self.guest_cpu).clone()
    }

    fn host(&self) -> HostInfo {
        let kernel = rustix::system::uname().release().to_string_lossy().into_owned();
        HostInfo { kernel, cpu_model: CpuIdentity::from_cpuid(&self.supported_cpuid) }
    }

    /// The shape including the current devices.
    fn shape(&self) -> MachineHardware {
        MachineHardware {
            slots: self.devices.shapes(&self.pci),
            tablet: self.pci.has_device(USB_DEVICE),
            hotplugged: self.vm.hotplugged(),
            ..self.shape.clone()
        }
    }

    /// This machine as a restore destination. Call before restoring.
    pub fn as_destination(&self) -> Destination {
        Destination {
            shape: self.shape(),
            host: self.host(),
            cpuid: self.supported_cpuid.clone(),
            tsc_khz: self.guest_cpu().tsc_khz,
            scales_tsc: self.vcpu_capabilities.scales_tsc,
        }
    }

    pub fn header(&self) -> Header {
        let GuestCpu { cpuid, tsc_khz } = self.guest_cpu();
        let (shape, host) = (self.shape(), self.host());
        let payloads = PayloadKind::versions(|kind| match kind {
            PayloadKind::FwCfg => self.legacy.fw_cfg.is_some(),
            PayloadKind::Variables => self.variables.is_some(),
            PayloadKind::Graphics => self.graphics.is_some(),
            PayloadKind::Tpm => self.tpm.is_some(),
            PayloadKind::Smm => self.smm.is_some(),
            _ => true,
        });
        Header { shape, host, cpuid, tsc_khz, payloads }
    }

    fn firmware(&self) -> Option<(&SystemRom, &Mutex<FwCfg>)> {
        self.vm.rom().zip(self.legacy.fw_cfg.as_deref())
    }

    /// Precomputes expensive, rarely changing state while the guest still runs.
    pub fn prepare_save(&self) {
        if let Some((rom, fw_cfg)) = self.firmware() {
            rom.prepare_save(fw_cfg);
        }
        if let Some(graphics) = &self.graphics {
            graphics.prepare_save();
        }
        if let Some(tpm) = &self.tpm {
            tpm.prepare_save();
        }
        if let Some(smm) = &self.smm {
            smm.prepare_save();
        }
    }

    /// The ranges of `memory` that are guest RAM now.
    pub(crate) fn ram(&self) -> Vec<AddressRange> {
        self.vm.ram(&self.memory).into_iter().filter(|range| range.size > 0).collect()
    }

    /// Pages of guest memory.
    pub fn pages(&self) -> u64 {
        self.ram().iter().map(|range| range.size / PAGE_BYTES).sum()
    }

    /// Runs `work` on every vCPU thread and returns the results in vCPU order.
    pub(super) fn run_on_vcpus<T: Send + 'static>(
        &self,
        work: impl Fn(u16, &VcpuFd, &CpuId) -> T + Clone + Send + 'static,
    ) -> Result<Vec<T>, MachineStateError> {
        let deadline = Instant::now() + VCPU_TIMEOUT;
        let vcpu_count = self.shape.vcpus + self.vm.hotplugged().vcpus;
        let (result_sender, results) = channel();
        for index in 0..vcpu_count {
            let (work, result_sender) = (work.clone(), result_sender.clone());
            let task = move |vcpu: &VcpuFd, cpuid: &CpuId| {
                // A send error means that the caller has timed out.
                let _ = result_sender.send((index, work(index, vcpu, cpuid)));
            };
            self.shared.work_queue.put(index, Box::new(task));
        }
        drop(result_sender);
        self.shared.gate.wake_for_work();
        let mut vcpu_results: Vec<Option<T>> = (0..vcpu_count).map(|_| None).collect();
        for _ in 0..vcpu_count {
            match results.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok((index, result)) => vcpu_results[usize::from(index)] = Some(result),
                Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => break,
            }
        }
        (0u16..).zip(vcpu_results).map(|(index, result)| result.ok_or(MachineStateError::NoVcpu { index })).collect()
    }

    pub(super) fn wait_parked(&self) -> Result<(), MachineStateError> {
        self.shared.gate.wait_parked(Instant::now() + VCPU_TIMEOUT).ok_or(MachineStateError::NotParked)
    }

    /// Waits until all vCPUs are parked at an instruction boundary and no disk request is in the kernel. The run gate
    /// must be closed and `disk_gate` held.
    pub fn quiesce(&self) -> Result<(), MachineStateError> {
        self.wait_parked()?;
        self.run_on_vcpus(|_, _, _| ())?;
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        while self.disk_gate.submitters() > 0 {
            if Instant::now() >= deadline {
                return Err(MachineStateError::HangingSubmission);
            }
            std::thread::sleep(SUBMITTER_POLL_INTERVAL);
        }
        // Includes unplugged disks that may still be reading into guest memory.
        for disk in self.devices.storage() {
            disk.cancel_and_drain(deadline)?;
        }
        Ok(())
    }

    /// Signals pending unplug requests to the guest, so that they are part of the saved state.
    pub fn request_pending_removals(&self) -> Result<(), MachineStateError> {
        Ok(self.devices.request_pending_removals(&self.pci)?)
    }

    /// Saves all state except memory; call after [`quiesce`](Self::quiesce). Devices may write to memory until this
    /// returns.
    pub fn save(&self) -> Result<Vec<Payload>, MachineStateError> {
        use PayloadKind as Kind;
        let legacy = &self.legacy;
        let mut payloads = vec![
            Payload::new(Kind::PowerManagement, 0, &locked(&legacy.pm).save())?,
            Payload::new(Kind::RealTimeClock, 0, &locked(&legacy.clock).save())?,
            Payload::new(Kind::Serial, 0, &locked(&legacy.serial).save())?,
            Payload::new(Kind::ResetPort, 0, &locked(&legacy.reset).save())?,
            Payload::new(Kind::PanicPort, 0, &locked(&legacy.pvpanic).save())?,
            Payload::new(Kind::Generation, 0, &legacy.generation.save())?,
        ];
        let mut pci = self.pci.save()?;
        if let Some((rom, fw_cfg)) = self.firmware() {
            rom.save(fw_cfg, &mut pci)?;
        }
        payloads.push(Payload::new(Kind::Pci, 0, &pci)?);
        if let Some(device) = &legacy.fw_cfg {
            payloads.push(Payload::new(Kind::FwCfg, 0, &locked(device).save())?);
        }
        if let Some(variables) = &self.variables {
            payloads.push(Payload::new(Kind::Variables, 0, &variables.save())?);
        }
        if let Some(graphics) = &self.graphics {
            payloads.push(Payload::new(Kind::Graphics, 0, &graphics.save())?);
        }
        if let Some(tpm) = &self.tpm {
            payloads.push(Payload::new(Kind::Tpm, 0, &tpm.save()?)?);
        }
        if let Some(smm) = &self.smm {
            payloads.push(Payload::new(Kind::Smm, 0, &smm.save())?);
        }
        let capabilities = self.vcpu_capabilities.clone();
        let vcpus =
            self.run_on_vcpus(move |index, vcpu, cpuid| vcpu::save(index.into(), vcpu, cpuid, &capabilities))?;
        for (index, vcpu) in (0u32..).zip(vcpus) {
            payloads.push(Payload::new(Kind::Vcpu, index, &vcpu?)?);
        }
        let vm = self.vm.fd();
        payloads.push(Payload::new(Kind::Irqchip, 0, &SavedIrqchip::save(vm)?)?);
        payloads.push(Payload::new(Kind::Pit, 0, &SavedPit::save(vm)?)?);
        payloads.push(Payload::new(Kind::Clock, 0, &SavedClock::save(vm)?)?);
        Ok(payloads)
    }

    /// Restores all state except memory, which must already be loaded. `vcpus` belong to this machine and must not have
    /// run. Returns the CPUID of each. The machine is unusable after an error.
    pub fn restore(&self, vcpus: &mut [Vcpu], mut payloads: Payloads) -> Result<Vec<CpuId>, MachineStateError> {
        use PayloadKind as Kind;
        let mut pci: BTreeMap<String, serde_json::Value> = payloads.take(Kind::Pci, 0)?;
        if let Some((local_rom, fw_cfg)) = self.firmware()
            && let Some(rom) = local_rom.restore(fw_cfg, &mut pci)?
        {
            self.vm.restore_rom(rom)?;
        }
        let (mut cpuids, mut saved_vcpus) = (Vec::with_capacity(vcpus.len()), Vec::with_capacity(vcpus.len()));
        for vcpu in vcpus.iter_mut() {
            let index = u32::from(vcpu.index());
            let saved: SavedVcpu = payloads.take(Kind::Vcpu, index)?;
            saved.restore(index, vcpu.fd(), &self.supported_cpuid, &self.vcpu_capabilities)?;
            let cpuid = saved.cpuid(index)?;
            if index == 0 {
                let guest_cpu = GuestCpu { cpuid: saved.guest_cpuid(), tsc_khz: saved.tsc_khz() };
                *locked(&self.guest_cpu) = guest_cpu;
            }
            vcpu.set_cpuid(cpuid.clone());
            cpuids.push(cpuid);
            saved_vcpus.push(saved);
        }
        let vm = self.vm.fd();
        payloads.take::<SavedIrqchip>(Kind::Irqchip, 0)?.restore(vm)?;
        payloads.take::<SavedPit>(Kind::Pit, 0)?.restore(vm)?;
        payloads.take::<SavedClock>(Kind::Clock, 0)?.restore(vm)?;
        for (vcpu, saved) in vcpus.iter().zip(&saved_vcpus) {
            saved.restore_after_clock(vcpu.index().into(), vcpu.fd())?;
        }

        let legacy = &self.legacy;
        locked(&legacy.pm).restore(payloads.take(Kind::PowerManagement, 0)?);
        locked(&legacy.clock).restore(payloads.take(Kind::RealTimeClock, 0)?)?;
        locked(&legacy.serial).restore(payloads.take(Kind::Serial, 0)?)?;
        locked(&legacy.reset).restore(payloads.take(Kind::ResetPort, 0)?);
        locked(&legacy.pvpanic).restore(&payloads.take(Kind::PanicPort, 0)?)?;
        // This raises a power management event, so it comes after that device.
        legacy.generation.restore(payloads.take(Kind::Generation, 0)?)?;
        self.pci.restore(pci)?;
        // fw_cfg describes the bus, so it comes after the bus.
        if let Some(device) = &legacy.fw_cfg {
            locked(device).restore(payloads.take(Kind::FwCfg, 0)?);
        }
        if let Some(variables) = &self.variables {
            variables.restore(&payloads.take(Kind::Variables, 0)?)?;
        }
        if let Some(graphics) = &self.graphics {
            graphics.restore(payloads.take(Kind::Graphics, 0)?)?;
        }
        if let Some(tpm) = &self.tpm {
            tpm.restore(payloads.take(Kind::Tpm, 0)?)?;
        }
        if let Some(smm) = &self.smm {
            smm.restore(&payloads.take(Kind::Smm, 0)?)?;
        }
        payloads.finish()?;
        self.devices.sync_with_guest();
        Ok(cpuids)
    }
}

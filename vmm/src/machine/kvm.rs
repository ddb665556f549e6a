//! Wrapper for one KVM VM: its memory slots, interrupt lines and doorbells (ioeventfds).

mod dirty_log;
mod hotplug;

use std::ops::Range;
use std::sync::{Arc, Mutex, OnceLock};
use std::{io, iter};

use kvm_bindings::{
    KVM_API_VERSION, KVM_MEM_LOG_DIRTY_PAGES, KVM_MEM_READONLY, KVM_PIT_SPEAKER_DUMMY, kvm_msi, kvm_pit_config,
    kvm_userspace_memory_region,
};
use kvm_ioctls::{Cap, IoEventAddress, Kvm, NoDatamatch, VcpuFd, VmFd};
use rustix::mm::{Advice, madvise};
use vm_memory::{Address, GuestMemoryBackend, GuestMemoryRegion, MmapRegion};
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::layout::{AddressRange, FOUR_GIB, KVM_IDENTITY_MAP, KVM_TSS, LAPIC_BASE, VGA_HOLE};
use super::size::Hotplugged;
use crate::firmware::saved::SystemRom;
use crate::firmware::smi::SmiSink;
use crate::incident::NmiSink;
use crate::interrupt::{DoorbellAccess, IoEvents, IrqLine, LevelLine};
use crate::memory::{GuestMemory, GuestRegion};
use crate::saved::frame::PAGE_BYTES;

const MSI_BROADCAST_DESTINATION: u32 = 0xff << 12;
const MSI_DELIVERY_NMI: u32 = 0b100 << 8;
const MSI_DELIVERY_SMI: u32 = 0b010 << 8;

#[derive(Debug, thiserror::Error)]
pub enum KvmError {
    #[error(
        "cannot open /dev/kvm; check that the KVM module is loaded (modprobe kvm_amd or kvm_intel) and that this \
         user has access"
    )]
    Open(#[source] kvm_ioctls::Error),
    #[error("the kernel has KVM API version {0}, but {KVM_API_VERSION} is required")]
    ApiVersion(i32),
    #[error("KVM lacks {0}; Linux 5.10 or later is required")]
    Missing(&'static str),
    #[error("KVM failed to {operation}")]
    Ioctl {
        operation: &'static str,
        #[source]
        source: kvm_ioctls::Error,
    },
    #[error("cannot find guest RAM at {0:#x}")]
    NoRam(u64),
    #[error(
        "this host's KVM has no system management mode, which Secure Boot requires; it needs CONFIG_KVM_SMM and is \
         unavailable with software KVM (kvm_pvm)"
    )]
    NoSmm,
    #[error("Secure Boot supports at most 1 TiB of memory and 64 vCPUs")]
    TooLargeForSmm,
}

/// For `map_err`: names the operation.
pub(crate) fn ioctl_failed(operation: &'static str) -> impl FnOnce(kvm_ioctls::Error) -> KvmError {
    move |source| KvmError::Ioctl { operation, source }
}

/// Opens /dev/kvm and checks the capabilities that every guest needs.
pub fn open() -> Result<Kvm, KvmError> {
    let kvm = Kvm::new().map_err(KvmError::Open)?;
    let version = kvm.get_api_version();
    if version != KVM_API_VERSION as i32 {
        return Err(KvmError::ApiVersion(version));
    }
    for (cap, name) in [
        (Cap::Irqchip, "an in-kernel interrupt controller"),
        (Cap::Ioeventfd, "ioeventfd"),
        (Cap::IoeventfdNoLength, "ioeventfd of any length"),
        (Cap::Irqfd, "irqfd"),
        (Cap::IrqRouting, "interrupt routing"),
        (Cap::SignalMsi, "message-signaled interrupts"),
        (Cap::Pit2, "an in-kernel PIT"),
        (Cap::UserMemory, "user memory slots"),
        (Cap::ExtCpuid, "CPUID control"),
        (Cap::MpState, "multiprocessor state"),
        (Cap::ImmediateExit, "immediate_exit"),
    ] {
        if !kvm.check_extension(cap) {
            return Err(KvmError::Missing(name));
        }
    }
    Ok(kvm)
}

/// One KVM VM, shared by everything that raises interrupts or registers doorbells.
#[derive(Debug)]
pub struct KvmVm {
    fd: VmFd,
    /// Ranges of the first RAM region that are not mapped into the guest, sorted by address.
    holes: Vec<AddressRange>,
    /// The number of RAM regions at the start. A region after them is the hot plug area.
    boot_regions: usize,
    hotplugged: Mutex<Hotplugged>,
    /// KVM address spaces. The second one, if present, is for system management mode (SMM).
    address_spaces: &'static [u32],
    /// Whether reading and clearing the [`dirty_log`] are separate steps.
    has_manual_protection: bool,
    /// Mappings other than RAM: firmware, UEFI variables, framebuffer and SMRAM.
    rom: OnceLock<SystemRom>,
    restored_rom: OnceLock<SystemRom>,
    flash: OnceLock<Arc<MmapRegion>>,
    framebuffer: OnceLock<Arc<MmapRegion>>,
    smram: OnceLock<Arc<MmapRegion>>,
}

/// Follows the slots of the RAM regions, which start at 0.
const ROM_SLOT: u32 = 8;
const FLASH_SLOT: u32 = 9;
const FRAMEBUFFER_SLOT: u32 = 10;
/// First of the slots for the RAM after each hole in the first region.
const AFTER_HOLE_SLOT: u32 = 11;
const SMRAM_SLOT: u32 = 16;
/// For the BARs of host devices. Linux 5.10 has 509 slots.
pub(crate) const BAR_SLOTS: Range<u32> = 128..509;
const FIRST_DIMM_SLOT: u32 = 17;
/// ORed into a slot number to select the SMM address space.
const SMM_SPACE: u32 = 1 << 16;

/// Pages per word of a dirty bitmap.
const PAGES_PER_WORD: u64 = u64::BITS as u64;
const _: () = assert!((VGA_HOLE.base + VGA_HOLE.size).is_multiple_of(PAGES_PER_WORD * PAGE_BYTES));

/// The kernel does not restart this ioctl. Freeing an io_uring of the previous boot interrupts the thread that created it.
pub(crate) fn create_vm(kvm: &Kvm) -> Result<VmFd, kvm_ioctls::Error> {
    loop {
        match kvm.create_vm() {
            Err(error) if error.errno() == libc::EINTR => {}
            result => return result,
        }
    }
}

impl KvmVm {
    /// Creates a VM with RAM, interrupt controllers and a PIT, but no vCPUs.
    pub fn new(kvm: &Kvm, memory: &GuestMemory) -> Result<Arc<Self>, KvmError> {
        Self::with_layout(kvm, memory, Vec::new(), false)
    }

    /// Like [`new`](Self::new), with `holes` left unmapped in the first RAM region and optional SMM.
    pub fn with_layout(
        kvm: &Kvm,
        memory: &GuestMemory,
        holes: Vec<AddressRange>,
        has_smm: bool,
    ) -> Result<Arc<Self>, KvmError> {
        let fd = create_vm(kvm).map_err(ioctl_failed("create a VM"))?;
        fd.set_identity_map_address(KVM_IDENTITY_MAP).map_err(ioctl_failed("place the identity map"))?;
        fd.set_tss_address(KVM_TSS as usize).map_err(ioctl_failed("place the TSS"))?;
        fd.create_irq_chip().map_err(ioctl_failed("create the interrupt controllers"))?;
        let pit = kvm_pit_config {
            // Also emulate port 0x61, which Linux uses to calibrate its clock.
            flags: KVM_PIT_SPEAKER_DUMMY,
            ..Default::default()
        };
        fd.create_pit2(pit).map_err(ioctl_failed("create the timer"))?;
        let vm = Self {
            has_manual_protection: dirty_log::enable_manual_protection(&fd)?,
            fd,
            holes,
            boot_regions: memory.num_regions(),
            hotplugged: Mutex::default(),
            address_spaces: if has_smm { &[0, SMM_SPACE] } else { &[0] },
            rom: OnceLock::new(),
            restored_rom: OnceLock::new(),
            flash: OnceLock::new(),
            framebuffer: OnceLock::new(),
            smram: OnceLock::new(),
        };
        vm.map(memory, 0, "map guest memory")?;
        Ok(Arc::new(vm))
    }

    /// Maps the firmware read-only. Guest writes become MMIO exits that no device handles.
    pub fn map_rom(&self, base: u64, region: Arc<MmapRegion>) -> Result<(), KvmError> {
        // Set once per machine.
        let rom = self.rom.get_or_init(|| SystemRom::new(region));
        self.map_read_only(ROM_SLOT, base, &rom.region, 0)
    }

    /// The firmware that the guest sees.
    pub(crate) fn rom(&self) -> Option<&SystemRom> {
        self.restored_rom.get().or_else(|| self.rom.get())
    }

    /// Replaces the mapped firmware with that of an incoming guest, whose size may differ.
    pub(crate) fn restore_rom(&self, rom: SystemRom) -> Result<(), KvmError> {
        let region = &self.restored_rom.get_or_init(|| rom).region;
        let base = FOUR_GIB - region.size() as u64;
        // KVM cannot change the memory of a slot, so delete the slot first by mapping zero bytes.
        self.map_read_only(ROM_SLOT, base, region, region.size())?;
        self.map_read_only(ROM_SLOT, base, region, 0)
    }

    /// Maps flash memory read-only, starting at offset `from`. Guest writes become MMIO exits.
    pub fn map_flash(&self, base: u64, region: Arc<MmapRegion>, start_offset: usize) -> Result<(), KvmError> {
        let region = self.flash.get_or_init(|| region);
        self.map_read_only(FLASH_SLOT, base, region, start_offset)
    }

    /// Maps the framebuffer at `base`, or unmaps it if `None`. `log` enables dirty page logging.
    pub fn map_framebuffer(
        &self,
        base: Option<u64>,
        region: &Arc<MmapRegion>,
        log_dirty: bool,
    ) -> Result<(), KvmError> {
        let region = self.framebuffer.get_or_init(|| Arc::clone(region));
        let slot_region = |base, bytes| kvm_userspace_memory_region {
            slot: FRAMEBUFFER_SLOT,
            flags: if log_dirty { KVM_MEM_LOG_DIRTY_PAGES } else { 0 },
            guest_phys_addr: base,
            memory_size: bytes,
            userspace_addr: region.as_ptr() as u64,
        };
        // SAFETY: the mapping holds only the framebuffer and outlives the VM, which keeps a reference to it.
        let set_region = |slot_region| {
            unsafe { self.fd.set_user_memory_region(slot_region) }.map_err(ioctl_failed("map the framebuffer"))
        };
        match base {
            Some(base) => set_region(slot_region(base, region.size() as u64)),
            // Removing a slot that does not exist fails; ignore that.
            None => set_region(slot_region(0, 0)).or(Ok(())),
        }
    }

    fn map_read_only(&self, slot: u32, base: u64, region: &MmapRegion, start_offset: usize) -> Result<(), KvmError> {
        for space in self.address_spaces {
            let slot = kvm_userspace_memory_region {
                slot: slot | space,
                flags: KVM_MEM_READONLY,
                guest_phys_addr: base,
                memory_size: (region.size() - start_offset) as u64,
                userspace_addr: region.as_ptr() as u64 + start_offset as u64,
            };
            // SAFETY: the mapping holds only data that the guest may read, and outlives the VM, which keeps a reference
            // to it.
            unsafe { self.fd.set_user_memory_region(slot) }.map_err(ioctl_failed("map the firmware"))?;
        }
        Ok(())
    }

    /// Maps SMRAM at `base`, which must be a hole in RAM. It is always visible in SMM, and outside SMM only while
    /// `is_open`.
    pub fn map_smram(&self, base: u64, region: &Arc<MmapRegion>, is_open: bool) -> Result<(), KvmError> {
        let region = self.smram.get_or_init(|| Arc::clone(region));
        let slot_region = |space, bytes| kvm_userspace_memory_region {
            slot: SMRAM_SLOT | space,
            flags: 0,
            guest_phys_addr: base,
            memory_size: bytes,
            userspace_addr: region.as_ptr() as u64,
        };
        // SAFETY: the mapping holds only the guest's SMRAM and outlives the VM, which keeps a reference to it.
        let set_region = |slot_region| unsafe { self.fd.set_user_memory_region(slot_region) };
        let bytes = region.size() as u64;
        set_region(slot_region(SMM_SPACE, bytes)).map_err(ioctl_failed("map SMRAM"))?;
        match set_region(slot_region(0, if is_open { bytes } else { 0 })) {
            // Removing a slot that does not exist fails with EINVAL.
            Err(error) if !is_open && error.errno() == libc::EINVAL => Ok(()),
            result => result.map_err(ioctl_failed("open or close SMRAM")),
        }
    }

    /// Releases the firmware's resident pages, which are rarely needed after boot. A later read faults them back in.
    pub fn release_rom_pages(&self) {
        // Not `restored_rom`, which is anonymous memory and would become zeros.
        if let Some(rom) = self.rom.get().map(|rom| &rom.region) {
            // SAFETY: the mapping is file-backed and read-only, so later reads return the same data. Pages that stay
            // resident are harmless.
            let _ = unsafe { madvise(rom.as_ptr().cast(), rom.size(), Advice::LinuxDontNeed) };
        }
    }

    /// Enables or disables dirty page logging for `memory`, which must be this guest's. Enable it only during pre-copy,
    /// because it splits huge page mappings. After an error it may be enabled for part of the memory.
    pub fn log_dirty_pages(&self, memory: &GuestMemory, enable: bool) -> Result<(), KvmError> {
        match enable {
            true => self.map(memory, KVM_MEM_LOG_DIRTY_PAGES, "enable dirty page logging"),
            false => self.map(memory, 0, "disable dirty page logging"),
        }
    }

    /// The KVM slots of a RAM region, each with the byte range that it covers.
    fn slots(&self, region: usize, bytes: u64) -> Vec<(u32, Range<u64>)> {
        if region >= self.boot_regions {
            return self.dimm_slots();
        }
        if region > 0 {
            return vec![(region as u32, 0..bytes)];
        }
        let starts = iter::once(0).chain(self.holes.iter().map(|hole| hole.end()));
        let ends = self.holes.iter().map(|hole| hole.base).chain([bytes]);
        let slots = iter::once(0).chain(AFTER_HOLE_SLOT..);
        slots.zip(starts.zip(ends).map(|(start, end)| start..end)).collect()
    }

    fn map(&self, memory: &GuestMemory, flags: u32, operation: &'static str) -> Result<(), KvmError> {
        for (region_index, region) in memory.iter().enumerate() {
            for (slot, part) in self.slots(region_index, region.len()) {
                self.map_slot(slot, region, part, flags, operation)?;
            }
        }
        Ok(())
    }

    fn map_slot(
        &self,
        slot: u32,
        region: &GuestRegion,
        part: Range<u64>,
        flags: u32,
        operation: &'static str,
    ) -> Result<(), KvmError> {
        for space in self.address_spaces {
            let slot = kvm_userspace_memory_region {
                slot: slot | space,
                flags,
                guest_phys_addr: region.start_addr().raw_value() + part.start,
                memory_size: part.end - part.start,
                userspace_addr: region.as_ptr() as u64 + part.start,
            };
            // SAFETY: the mapping is guest RAM and nothing else; `Machine` keeps it until the VM and all vCPUs are gone.
            unsafe { self.fd.set_user_memory_region(slot) }.map_err(ioctl_failed(operation))?;
        }
        Ok(())
    }

    pub fn fd(&self) -> &VmFd {
        &self.fd
    }

    /// Creates a vCPU whose KVM id is its APIC ID.
    pub fn create_vcpu(&self, apic_id: u32) -> Result<VcpuFd, KvmError> {
        self.fd.create_vcpu(u64::from(apic_id)).map_err(ioctl_failed("create a vCPU"))
    }

    /// Creates an edge-triggered interrupt line.
    pub fn edge_line(self: &Arc<Self>, gsi: u32) -> io::Result<Arc<dyn IrqLine>> {
        let fd = EventFd::new(EFD_NONBLOCK)?;
        self.fd.register_irqfd(&fd, gsi).map_err(to_io)?;
        Ok(Arc::new(EdgeLine { fd }))
    }

    /// Creates a level-triggered interrupt line.
    pub fn level_line(self: &Arc<Self>, gsi: u32) -> Arc<dyn LevelLine> {
        Arc::new(KvmLevelLine { vm: Arc::clone(self), gsi })
    }
}

pub(crate) fn to_io(error: kvm_ioctls::Error) -> io::Error {
    io::Error::from_raw_os_error(error.errno())
}

/// The irqfd of a line; KVM raises and lowers it for each write.
struct EdgeLine {
    fd: EventFd,
}

impl IrqLine for EdgeLine {
    fn trigger(&self) -> io::Result<()> {
        self.fd.write(1)
    }
}

struct KvmLevelLine {
    vm: Arc<KvmVm>,
    gsi: u32,
}

impl LevelLine for KvmLevelLine {
    fn set(&self, asserted: bool) -> io::Result<()> {
        self.vm.fd.set_irq_line(self.gsi, asserted).map_err(to_io)
    }
}

/// An MSI with delivery mode NMI to all local APICs (Intel SDM 3A, 11.11). Unlike the vCPU ioctl KVM_NMI, it does not
/// wait for a vCPU to exit the guest.
const NMI_TO_ALL: kvm_msi = kvm_msi {
    address_lo: LAPIC_BASE as u32 | MSI_BROADCAST_DESTINATION,
    address_hi: 0,
    data: MSI_DELIVERY_NMI,
    flags: 0,
    devid: 0,
    pad: [0; 12],
};

impl NmiSink for KvmVm {
    fn inject(&self) -> io::Result<()> {
        self.fd.signal_msi(NMI_TO_ALL).map(drop).map_err(to_io)
    }
}

/// An MSI with delivery mode SMI to all local APICs.
const SMI_TO_ALL: kvm_msi = kvm_msi { data: MSI_DELIVERY_SMI, ..NMI_TO_ALL };

impl SmiSink for KvmVm {
    fn interrupt(&self) -> io::Result<()> {
        self.fd.signal_msi(SMI_TO_ALL).map(drop).map_err(to_io)
    }
}

impl IoEvents for KvmVm {
    fn register(&self, doorbell: DoorbellAccess, fd: &EventFd) -> io::Result<()> {
        match doorbell {
            DoorbellAccess::Memory(address) => {
                self.fd.register_ioevent(fd, &IoEventAddress::Mmio(address), NoDatamatch)
            }
            DoorbellAccess::Port(port, value) => self.fd.register_ioevent(fd, &IoEventAddress::Pio(port.into()), value),
        }
        .map_err(to_io)
    }

    fn unregister(&self, doorbell: DoorbellAccess, fd: &EventFd) -> io::Result<()> {
        match doorbell {
            DoorbellAccess::Memory(address) => {
                self.fd.unregister_ioevent(fd, &IoEventAddress::Mmio(address), NoDatamatch)
            }
            DoorbellAccess::Port(port, value) => {
                self.fd.unregister_ioevent(fd, &IoEventAddress::Pio(port.into()), value)
            }
        }
        .map_err(to_io)
    }
}

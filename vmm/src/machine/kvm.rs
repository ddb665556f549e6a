//! The KVM side of one guest: the VM itself, its memory slots, interrupt lines and doorbells.

use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::{io, iter};

use kvm_bindings::{
    KVM_API_VERSION, KVM_MEM_LOG_DIRTY_PAGES, KVM_MEM_READONLY, KVM_PIT_SPEAKER_DUMMY, kvm_msi, kvm_pit_config,
    kvm_userspace_memory_region,
};
use kvm_ioctls::{Cap, IoEventAddress, Kvm, NoDatamatch, VcpuFd, VmFd};
use rustix::mm::{Advice, madvise};
use vm_memory::{Address, GuestMemoryBackend, GuestMemoryRegion, MmapRegion};
use vmm_sys_util::eventfd::{EFD_NONBLOCK, EventFd};

use super::layout::{KVM_IDENTITY_MAP, KVM_TSS, LAPIC_BASE, VGA_HOLE, Window};
use crate::firmware::smi::SmiSink;
use crate::incident::NmiSink;
use crate::interrupt::{Bell, IoEvents, IrqLine, LevelLine};
use crate::memory::GuestMemory;
use crate::saved::frame::PAGE_BYTES;

#[derive(Debug, thiserror::Error)]
pub enum KvmError {
    #[error(
        "cannot open /dev/kvm; is the kvm module loaded (modprobe kvm_amd or kvm_intel) and may this user open it?"
    )]
    Open(#[source] kvm_ioctls::Error),
    #[error("this kernel speaks version {0} of KVM's interface, not {KVM_API_VERSION}")]
    ApiVersion(i32),
    #[error("this KVM lacks {0}; a Linux kernel of 5.10 or later has it")]
    Missing(&'static str),
    #[error("KVM refused to {what}")]
    Refused {
        what: &'static str,
        #[source]
        source: kvm_ioctls::Error,
    },
    #[error("cannot find guest RAM at {0:#x}")]
    NoRam(u64),
    #[error(
        "this host's KVM has no system management mode, which UEFI needs for Secure Boot; Linux has it with CONFIG_KVM_SMM, but not where KVM is itself emulated \
         in software (kvm_pvm)"
    )]
    NoSmm,
    #[error("with Secure Boot a guest has at most 1 TiB of memory and 64 vCPUs")]
    TooLargeForSmm,
}

/// For `map_err`: names the operation.
pub(crate) fn refused(what: &'static str) -> impl FnOnce(kvm_ioctls::Error) -> KvmError {
    move |source| KvmError::Refused { what, source }
}

/// /dev/kvm, with what every guest of ours needs.
pub fn open() -> Result<Kvm, KvmError> {
    let kvm = Kvm::new().map_err(KvmError::Open)?;
    let version = kvm.get_api_version();
    if version != KVM_API_VERSION as i32 {
        return Err(KvmError::ApiVersion(version));
    }
    for (cap, name) in [
        (Cap::Irqchip, "an interrupt controller in the kernel"),
        (Cap::Ioeventfd, "ioeventfd"),
        (Cap::IoeventfdNoLength, "ioeventfd of any length"),
        (Cap::Irqfd, "irqfd"),
        (Cap::IrqRouting, "interrupt routing"),
        (Cap::SignalMsi, "message-signalled interrupts"),
        (Cap::Pit2, "a timer chip in the kernel"),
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

/// One guest in the kernel. Shared by all that raise interrupts or register doorbells.
#[derive(Debug)]
pub struct KvmVm {
    fd: VmFd,
    /// What of the first region of RAM the guest does not find there, in order.
    holes: Vec<Window>,
    /// Address spaces: a second one is that of system management mode.
    spaces: &'static [u32],
    /// What is mapped beside RAM: firmware, and the variables of UEFI.
    rom: OnceLock<Arc<MmapRegion>>,
    flash: OnceLock<Arc<MmapRegion>>,
    screen: OnceLock<Arc<MmapRegion>>,
    smram: OnceLock<Arc<MmapRegion>>,
}

/// Behind the regions of RAM, which count from 0.
const ROM_SLOT: u32 = 8;
const FLASH_SLOT: u32 = 9;
const SCREEN_SLOT: u32 = 10;
/// RAM behind the holes in the first region, one slot each.
const BEHIND_HOLE_SLOT: u32 = 11;
const SMRAM_SLOT: u32 = 16;
/// Slots of system management mode have the numbers of the others, with this.
const SMM_SPACE: u32 = 1 << 16;

/// Pages of a word in a log of dirty pages.
const WORD_PAGES: u64 = u64::BITS as u64;
const _: () = assert!((VGA_HOLE.base + VGA_HOLE.size).is_multiple_of(WORD_PAGES * PAGE_BYTES));

impl KvmVm {
    /// A guest with RAM, interrupt controllers and timer, and no vCPU.
    pub fn new(kvm: &Kvm, memory: &GuestMemory) -> Result<Arc<Self>, KvmError> {
        Self::with(kvm, memory, Vec::new(), false)
    }

    /// One that finds other things than RAM in parts of the first region.
    pub fn with(kvm: &Kvm, memory: &GuestMemory, holes: Vec<Window>, has_smm: bool) -> Result<Arc<Self>, KvmError> {
        let fd = kvm.create_vm().map_err(refused("create a VM"))?;
        fd.set_identity_map_address(KVM_IDENTITY_MAP).map_err(refused("place the identity map"))?;
        fd.set_tss_address(KVM_TSS as usize).map_err(refused("place the TSS"))?;
        fd.create_irq_chip().map_err(refused("create the interrupt controllers"))?;
        let pit = kvm_pit_config {
            // Port 0x61 answers too: Linux calibrates its clock against it.
            flags: KVM_PIT_SPEAKER_DUMMY,
            ..Default::default()
        };
        fd.create_pit2(pit).map_err(refused("create the timer"))?;
        let vm = Self {
            fd,
            holes,
            spaces: if has_smm { &[0, SMM_SPACE] } else { &[0] },
            rom: OnceLock::new(),
            flash: OnceLock::new(),
            screen: OnceLock::new(),
            smram: OnceLock::new(),
        };
        vm.map(memory, 0, "map guest memory")?;
        Ok(Arc::new(vm))
    }

    /// Maps firmware, which the guest can only read. What it writes there comes out as an access that nobody answers.
    pub fn map_rom(&self, base: u64, region: Arc<MmapRegion>) -> Result<(), KvmError> {
        // Once a machine.
        let region = self.rom.get_or_init(|| region);
        self.map_to_read(ROM_SLOT, base, region, 0)
    }

    /// Maps flash memory from this offset on. What the guest writes there comes out as an access.
    pub fn map_flash(&self, base: u64, region: Arc<MmapRegion>, from: usize) -> Result<(), KvmError> {
        let region = self.flash.get_or_init(|| region);
        self.map_to_read(FLASH_SLOT, base, region, from)
    }

    /// Has the guest find its screen's memory at `base`, or nowhere; and with `log` KVM note which pages it writes to.
    pub fn map_screen(&self, base: Option<u64>, region: &Arc<MmapRegion>, log: bool) -> Result<(), KvmError> {
        let region = self.screen.get_or_init(|| Arc::clone(region));
        let slot = |base, bytes| kvm_userspace_memory_region {
            slot: SCREEN_SLOT,
            flags: if log { KVM_MEM_LOG_DIRTY_PAGES } else { 0 },
            guest_phys_addr: base,
            memory_size: bytes,
            userspace_addr: region.as_ptr() as u64,
        };
        // SAFETY: the mapping holds nothing but the screen, and goes after the VM, which has a share in it.
        let set = |slot| unsafe { self.fd.set_user_memory_region(slot) }.map_err(refused("map the screen"));
        match base {
            Some(base) => set(slot(base, region.size() as u64)),
            // One that is not there cannot go.
            None => set(slot(0, 0)).or(Ok(())),
        }
    }

    /// The pages of the screen's memory that the guest has written to since it was asked for last.
    pub fn take_screen_writes(&self, bytes: usize) -> Result<Vec<u64>, KvmError> {
        self.fd.get_dirty_log(SCREEN_SLOT, bytes).map_err(refused("tell what the guest has drawn"))
    }

    fn map_to_read(&self, slot: u32, base: u64, region: &MmapRegion, from: usize) -> Result<(), KvmError> {
        for space in self.spaces {
            let slot = kvm_userspace_memory_region {
                slot: slot | space,
                flags: KVM_MEM_READONLY,
                guest_phys_addr: base,
                memory_size: (region.size() - from) as u64,
                userspace_addr: region.as_ptr() as u64 + from as u64,
            };
            // SAFETY: the mapping holds nothing but what the guest may read, and goes after the VM, which has a share in it.
            unsafe { self.fd.set_user_memory_region(slot) }.map_err(refused("map the firmware"))?;
        }
        Ok(())
    }

    /// Has system management mode find this memory at `base`, and everybody as long as it `is_open`. A hole in RAM is there.
    pub fn map_smram(&self, base: u64, region: &Arc<MmapRegion>, is_open: bool) -> Result<(), KvmError> {
        let region = self.smram.get_or_init(|| Arc::clone(region));
        let slot = |space, bytes| kvm_userspace_memory_region {
            slot: SMRAM_SLOT | space,
            flags: 0,
            guest_phys_addr: base,
            memory_size: bytes,
            userspace_addr: region.as_ptr() as u64,
        };
        // SAFETY: the mapping holds nothing but this memory of the guest, and goes after the VM, which has a share in it.
        let set = |slot| unsafe { self.fd.set_user_memory_region(slot) };
        let bytes = region.size() as u64;
        set(slot(SMM_SPACE, bytes)).map_err(refused("map the memory of system management mode"))?;
        match set(slot(0, if is_open { bytes } else { 0 })) {
            // One that is not there cannot go.
            Err(error) if !is_open && error.errno() == libc::EINVAL => Ok(()),
            done => done.map_err(refused("open or close the memory of system management mode")),
        }
    }

    /// Gives back the pages of the firmware, which hardly anybody needs after the boot; one that is read is mapped again.
    pub fn let_go_of_rom(&self) {
        if let Some(rom) = self.rom.get() {
            // SAFETY: the mapping is of a file, and only read, so that what is read later is what was read before. Pages that stay do no harm.
            let _ = unsafe { madvise(rom.as_ptr().cast(), rom.size(), Advice::LinuxDontNeed) };
        }
    }

    /// Has KVM note which pages the guest writes to, or not. On only while the guest is copied: it takes the huge pages
    /// away. `memory` is that of this guest. After an error it is on for some of it.
    pub fn log_dirty_pages(&self, memory: &GuestMemory, on: bool) -> Result<(), KvmError> {
        match on {
            true => self.map(memory, KVM_MEM_LOG_DIRTY_PAGES, "log what the guest writes to"),
            false => self.map(memory, 0, "end the log of what the guest writes to"),
        }
    }

    /// The pages of a region that the guest has written to since it was asked for last, one bit each; from now on they count as not written
    /// to. Regions count from 0, in the order of their addresses.
    pub fn take_dirty_pages(&self, region: usize, bytes: u64) -> Result<Vec<u64>, KvmError> {
        let mut log = Vec::new();
        for (slot, part) in self.slots(region, bytes) {
            let start = (part.start / PAGE_BYTES / WORD_PAGES) as usize;
            for space in self.spaces {
                let written = self.fd.get_dirty_log(slot | space, (part.end - part.start) as usize);
                let written = written.map_err(refused("tell what the guest has written to"))?;
                log.resize(start + written.len(), 0);
                log[start..].iter_mut().zip(written).for_each(|(pages, more)| *pages |= more);
            }
        }
        Ok(log)
    }

    /// The slots of a region of RAM, with what each has of it.
    fn slots(&self, region: usize, bytes: u64) -> Vec<(u32, Range<u64>)> {
        if region > 0 {
            return vec![(region as u32, 0..bytes)];
        }
        let starts = iter::once(0).chain(self.holes.iter().map(|hole| hole.end()));
        let ends = self.holes.iter().map(|hole| hole.base).chain([bytes]);
        let slots = iter::once(0).chain(BEHIND_HOLE_SLOT..);
        slots.zip(starts.zip(ends).map(|(start, end)| start..end)).collect()
    }

    fn map(&self, memory: &GuestMemory, flags: u32, what: &'static str) -> Result<(), KvmError> {
        for (nth, region) in memory.iter().enumerate() {
            let start = region.start_addr();
            let host = memory.get_host_address(start).map_err(|_| KvmError::NoRam(start.raw_value()))?;
            let slots = self.slots(nth, region.len());
            for (slot, part) in
                self.spaces.iter().flat_map(|space| slots.iter().map(move |(slot, part)| (slot | space, part)))
            {
                let slot = kvm_userspace_memory_region {
                    slot,
                    flags,
                    guest_phys_addr: start.raw_value() + part.start,
                    memory_size: part.end - part.start,
                    userspace_addr: host as u64 + part.start,
                };
                // SAFETY: the mapping is guest RAM and nothing else; `Machine` keeps it until the VM and all vCPUs are gone.
                unsafe { self.fd.set_user_memory_region(slot) }.map_err(refused(what))?;
            }
        }
        Ok(())
    }

    pub fn fd(&self) -> &VmFd {
        &self.fd
    }

    /// KVM's id of a vCPU is its APIC id.
    pub fn create_vcpu(&self, apic_id: u32) -> Result<VcpuFd, KvmError> {
        self.fd.create_vcpu(u64::from(apic_id)).map_err(refused("create a vCPU"))
    }

    /// A line that is pulsed.
    pub fn edge_line(self: &Arc<Self>, gsi: u32) -> io::Result<Arc<dyn IrqLine>> {
        let fd = EventFd::new(EFD_NONBLOCK)?;
        self.fd.register_irqfd(&fd, gsi).map_err(to_io)?;
        Ok(Arc::new(EdgeLine { fd }))
    }

    /// A line that is held.
    pub fn level_line(self: &Arc<Self>, gsi: u32) -> Arc<dyn LevelLine> {
        Arc::new(HeldLine { vm: Arc::clone(self), gsi })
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

struct HeldLine {
    vm: Arc<KvmVm>,
    gsi: u32,
}

impl LevelLine for HeldLine {
    fn set(&self, asserted: bool) -> io::Result<()> {
        self.vm.fd.set_irq_line(self.gsi, asserted).map_err(to_io)
    }
}

/// A message with delivery mode NMI to all local APICs (Intel SDM 3A, 11.11): unlike KVM_NMI, which is a call on a vCPU, it waits for
/// none of them to leave the guest.
const NMI_TO_ALL: kvm_msi = kvm_msi {
    address_lo: LAPIC_BASE as u32 | 0xff << 12,
    address_hi: 0,
    data: 0b100 << 8,
    flags: 0,
    devid: 0,
    pad: [0; 12],
};

impl NmiSink for KvmVm {
    fn inject(&self) -> io::Result<()> {
        self.fd.signal_msi(NMI_TO_ALL).map(drop).map_err(to_io)
    }
}

/// The same with delivery mode SMI.
const SMI_TO_ALL: kvm_msi = kvm_msi { data: 0b010 << 8, ..NMI_TO_ALL };

impl SmiSink for KvmVm {
    fn interrupt(&self) -> io::Result<()> {
        self.fd.signal_msi(SMI_TO_ALL).map(drop).map_err(to_io)
    }
}

impl IoEvents for KvmVm {
    fn register(&self, bell: Bell, fd: &EventFd) -> io::Result<()> {
        match bell {
            Bell::Memory(address) => self.fd.register_ioevent(fd, &IoEventAddress::Mmio(address), NoDatamatch),
            Bell::Port(port, value) => self.fd.register_ioevent(fd, &IoEventAddress::Pio(port.into()), value),
        }
        .map_err(to_io)
    }

    fn unregister(&self, bell: Bell, fd: &EventFd) -> io::Result<()> {
        match bell {
            Bell::Memory(address) => self.fd.unregister_ioevent(fd, &IoEventAddress::Mmio(address), NoDatamatch),
            Bell::Port(port, value) => self.fd.unregister_ioevent(fd, &IoEventAddress::Pio(port.into()), value),
        }
        .map_err(to_io)
    }
}

//! Initial register state for direct kernel boot. Only the bootstrap vCPU gets it; the others wait for INIT and SIPI,
//! which KVM's interrupt controllers deliver.

use kvm_bindings::{kvm_lapic_state, kvm_regs, kvm_segment, kvm_sregs};
use kvm_ioctls::VcpuFd;
use vm_memory::{Bytes, GuestAddress};

use crate::boot::Entry;
use crate::machine::kvm::{KvmError, ioctl_failed};
use crate::memory::GuestMemory;

const ACCESS_PRESENT: u64 = 1 << 7;
const ACCESS_SHIFT: u32 = 40;
const LIMIT_HIGH_SHIFT: u32 = 48;
const FLAGS_SHIFT: u32 = 52;
const PAGE_TABLE_BYTES: u64 = 0x1000;

const TSS_LIMIT: u32 = 0x67;

/// Addresses of the initial descriptor tables, stack and page tables, below the memory that `boot` uses.
const GDT: u64 = 0x500;
const IDT: u64 = 0x540;
const STACK: u64 = 0x8ff0;
const PML4: u64 = 0x9000;
const PDPT: u64 = 0xa000;
/// Four page directories, one per GiB, which the kernel uses until it builds its own.
const PAGE_DIRECTORIES: u64 = 0xb000;

const CR0_PE: u64 = 1;
const CR0_ET: u64 = 1 << 4;
const CR0_PG: u64 = 1 << 31;
const CR4_PAE: u64 = 1 << 5;
const EFER_LME: u64 = 1 << 8;
const EFER_LMA: u64 = 1 << 10;
const RFLAGS_RESERVED: u64 = 2;
const PRESENT_WRITABLE: u64 = 0b11;
const LARGE_PAGE: u64 = 1 << 7;

// Selectors, as the Linux boot protocol numbers them.
const CODE_SELECTOR: u16 = 0x10;
const DATA_SELECTOR: u16 = 0x18;
const TASK_SELECTOR: u16 = 0x20;

const LAPIC_LINT0: usize = 0x350;
const LAPIC_LINT1: usize = 0x360;
const DELIVERY_NMI: u32 = 0b100 << 8;
const DELIVERY_EXTINT: u32 = 0b111 << 8;

#[derive(Debug, thiserror::Error)]
pub enum RegsError {
    #[error(transparent)]
    Kvm(#[from] KvmError),
    #[error("cannot write the initial descriptor and page tables to guest memory")]
    Memory(#[from] vm_memory::GuestMemoryError),
}

#[derive(Clone, Copy)]
struct Segment {
    selector: u16,
    kind: u8,
    is_long_mode: bool,
    is_32_bit: bool,
    is_system: bool,
}

impl Segment {
    fn to_kvm(self) -> kvm_segment {
        kvm_segment {
            base: 0,
            limit: if self.is_system { TSS_LIMIT } else { 0xffff_ffff },
            selector: self.selector,
            type_: self.kind,
            present: 1,
            dpl: 0,
            db: u8::from(self.is_32_bit),
            s: u8::from(!self.is_system),
            l: u8::from(self.is_long_mode),
            g: u8::from(!self.is_system),
            ..Default::default()
        }
    }

    /// Encodes the segment as a GDT entry.
    fn descriptor(self) -> u64 {
        let limit: u64 = if self.is_system { u64::from(TSS_LIMIT) } else { 0xf_ffff };
        let flags =
            u64::from(!self.is_system) << 3 | u64::from(self.is_32_bit) << 2 | u64::from(self.is_long_mode) << 1;
        let access = ACCESS_PRESENT | u64::from(!self.is_system) << 4 | u64::from(self.kind);
        (limit & 0xffff) | (access << ACCESS_SHIFT) | ((limit >> 16) << LIMIT_HIGH_SHIFT) | (flags << FLAGS_SHIFT)
    }
}

const TYPE_CODE: u8 = 0xb;
const TYPE_DATA: u8 = 0x3;
const TYPE_TASK: u8 = 0xb;

fn segments(is_long_mode: bool) -> [Segment; 3] {
    let code =
        Segment { selector: CODE_SELECTOR, kind: TYPE_CODE, is_long_mode, is_32_bit: !is_long_mode, is_system: false };
    let data =
        Segment { selector: DATA_SELECTOR, kind: TYPE_DATA, is_long_mode: false, is_32_bit: true, is_system: false };
    let task =
        Segment { selector: TASK_SELECTOR, kind: TYPE_TASK, is_long_mode: false, is_32_bit: false, is_system: true };
    [code, data, task]
}

/// Writes the boot tables and sets the bootstrap vCPU's registers.
pub fn set_entry(vcpu: &VcpuFd, memory: &GuestMemory, entry: Entry) -> Result<(), RegsError> {
    let is_long_mode = matches!(entry, Entry::LongMode { .. });
    let mut sregs = vcpu.get_sregs().map_err(ioctl_failed("read registers"))?;
    set_segments(memory, &mut sregs, is_long_mode)?;
    sregs.cr0 = CR0_PE | CR0_ET;
    let regs = match entry {
        Entry::LongMode { rip, zero_page } => {
            write_page_tables(memory)?;
            sregs.cr3 = PML4;
            sregs.cr4 = CR4_PAE;
            sregs.cr0 |= CR0_PG;
            sregs.efer = EFER_LME | EFER_LMA;
            kvm_regs { rip, rsi: zero_page, rsp: STACK, rbp: STACK, rflags: RFLAGS_RESERVED, ..Default::default() }
        }
        Entry::Pvh { rip, start_info } => {
            sregs.cr4 = 0;
            sregs.efer = 0;
            kvm_regs { rip, rbx: start_info, rflags: RFLAGS_RESERVED, ..Default::default() }
        }
    };
    vcpu.set_sregs(&sregs).map_err(ioctl_failed("set the control registers"))?;
    vcpu.set_regs(&regs).map_err(ioctl_failed("set registers"))?;
    Ok(())
}

fn set_segments(memory: &GuestMemory, sregs: &mut kvm_sregs, is_long_mode: bool) -> Result<(), RegsError> {
    let [code, data, task] = segments(is_long_mode);
    // Entries 0 and 1 are empty: the selectors start at 0x10.
    let table = [0, 0, code.descriptor(), data.descriptor(), task.descriptor(), 0];
    for (index, descriptor) in table.iter().enumerate() {
        memory.write_obj(*descriptor, GuestAddress(GDT + 8 * index as u64))?;
    }
    memory.write_obj(0u64, GuestAddress(IDT))?;
    sregs.gdt.base = GDT;
    sregs.gdt.limit = (8 * table.len() - 1) as u16;
    sregs.idt.base = IDT;
    sregs.idt.limit = 7;
    sregs.cs = code.to_kvm();
    for segment in [&mut sregs.ds, &mut sregs.es, &mut sregs.fs, &mut sregs.gs, &mut sregs.ss] {
        *segment = data.to_kvm();
    }
    sregs.tr = task.to_kvm();
    Ok(())
}

/// Identity-maps the first 4 GiB.
fn write_page_tables(memory: &GuestMemory) -> Result<(), RegsError> {
    memory.write_obj(PDPT | PRESENT_WRITABLE, GuestAddress(PML4))?;
    for gib in 0..4u64 {
        let directory = PAGE_DIRECTORIES + gib * PAGE_TABLE_BYTES;
        memory.write_obj(directory | PRESENT_WRITABLE, GuestAddress(PDPT + 8 * gib))?;
        for index in 0..512u64 {
            let page = (gib << 30) | (index << 21) | PRESENT_WRITABLE | LARGE_PAGE;
            memory.write_obj(page, GuestAddress(directory + 8 * index))?;
        }
    }
    Ok(())
}

/// Configures the local APIC pins as the MADT and a BIOS do: LINT0 for the PIC, LINT1 for NMIs.
pub fn set_lapic_lint_pins(vcpu: &VcpuFd) -> Result<(), KvmError> {
    let mut lapic = vcpu.get_lapic().map_err(ioctl_failed("read the local APIC state"))?;
    set_delivery(&mut lapic, LAPIC_LINT0, DELIVERY_EXTINT);
    set_delivery(&mut lapic, LAPIC_LINT1, DELIVERY_NMI);
    vcpu.set_lapic(&lapic).map_err(ioctl_failed("set the local APIC state"))
}

fn set_delivery(lapic: &mut kvm_lapic_state, register: usize, mode: u32) {
    const DELIVERY_MASK: u32 = 0b111 << 8;
    let bytes = &mut lapic.regs[register..register + 4];
    let mut raw = [0; 4];
    for (to, from) in raw.iter_mut().zip(bytes.iter()) {
        *to = *from as u8;
    }
    let value = (u32::from_le_bytes(raw) & !DELIVERY_MASK) | mode;
    for (to, from) in bytes.iter_mut().zip(value.to_le_bytes()) {
        *to = from as _;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_those_of_the_boot_protocol() {
        let is_long_mode = segments(true).map(Segment::descriptor);
        assert_eq!(is_long_mode, [0x00af_9b00_0000_ffff, 0x00cf_9300_0000_ffff, 0x0000_8b00_0000_0067]);
        let flat = segments(false)[0].descriptor();
        assert_eq!(flat, 0x00cf_9b00_0000_ffff);
    }
}

//! The headers and notes of an x86-64 ELF core file, in the layout of QEMU's `dump-guest-memory`.

use kvm_bindings::{kvm_regs, kvm_segment, kvm_sregs};
use zerocopy::IntoBytes;

const PRSTATUS_BYTES_BEFORE_PID: usize = 32;
const PRSTATUS_BYTES_PID_TO_REGISTERS: usize = 76;

/// 64-bit, little-endian, version 1.
const IDENTIFICATION: &[u8; 16] = b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0";
const FILE_HEADER_BYTES: u16 = 64;
const PROGRAM_HEADER_BYTES: u16 = 56;
const NT_PRSTATUS: u32 = 1;
const NT_QEMU: u32 = 0;
/// The version and size of QEMU's `QEMUCPUState`.
const QEMU_STATE_HEADER: [u32; 2] = [1, 440];

#[derive(Default)]
pub(crate) struct VcpuRegisters {
    pub general: kvm_regs,
    pub special: kvm_sregs,
    pub kernel_gs_base: u64,
}

/// Everything that precedes the contents of `ranges`, which are guest-physical addresses with lengths.
pub(crate) fn headers(vcpus: &[VcpuRegisters], ranges: &[(u64, u64)]) -> Vec<u8> {
    let statuses = (1..).zip(vcpus).map(|(thread, vcpu)| note(b"CORE", NT_PRSTATUS, &process_status(thread, vcpu)));
    let states = vcpus.iter().map(|vcpu| note(b"QEMU", NT_QEMU, &qemu_state(vcpu)));
    let notes: Vec<u8> = statuses.chain(states).flatten().collect();
    let program_header_count = 1 + ranges.len() as u16;
    let (version, flags, entry, section_headers) = (1u32, 0u32, 0, 0);
    let mut file = IDENTIFICATION.to_vec();
    file.extend([libc::ET_CORE, libc::EM_X86_64].as_bytes());
    file.extend(version.as_bytes());
    file.extend([entry, u64::from(FILE_HEADER_BYTES), section_headers].as_bytes());
    file.extend(flags.as_bytes());
    file.extend([FILE_HEADER_BYTES, PROGRAM_HEADER_BYTES, program_header_count, 0, 0, 0].as_bytes());

    let mut offset = u64::from(FILE_HEADER_BYTES) + u64::from(program_header_count) * u64::from(PROGRAM_HEADER_BYTES);
    let loads = ranges.iter().map(|range| (libc::PT_LOAD, *range));
    for (kind, (address, len)) in [(libc::PT_NOTE, (0, notes.len() as u64))].into_iter().chain(loads) {
        file.extend([kind, flags].as_bytes());
        // gdb reads by virtual address and crash by physical address. crash also expects an alignment of 0.
        file.extend([offset, address, address, len, len, 0].as_bytes());
        offset += len;
    }
    file.extend(notes);
    file
}

fn note(name: &[u8; 4], kind: u32, content: &[u8]) -> Vec<u8> {
    [[name.len() as u32 + 1, content.len() as u32, kind].as_bytes(), name, &[0; 4], content].concat()
}

/// Linux's `elf_prstatus`, with only the thread ID and `user_regs_struct` set.
fn process_status(thread: u32, VcpuRegisters { general: r, special: s, .. }: &VcpuRegisters) -> Vec<u8> {
    let [cs, ss, ds, es, fs, gs] = [s.cs, s.ss, s.ds, s.es, s.fs, s.gs].map(|segment| u64::from(segment.selector));
    let orig_rax = 0;
    let registers = [
        r.r15, r.r14, r.r13, r.r12, r.rbp, r.rbx, r.r11, r.r10, r.r9, r.r8, r.rax, r.rcx, r.rdx, r.rsi, r.rdi,
        orig_rax, r.rip, cs, r.rflags, r.rsp, ss, s.fs.base, s.gs.base, ds, es, fs, gs,
    ];
    [
        &[0; PRSTATUS_BYTES_BEFORE_PID],
        thread.as_bytes(),
        &[0; PRSTATUS_BYTES_PID_TO_REGISTERS],
        registers.as_bytes(),
        &[0; 8],
    ]
    .concat()
}

/// crash finds a randomized kernel through CR3 and the IDT in this note.
fn qemu_state(VcpuRegisters { general: r, special: s, kernel_gs_base }: &VcpuRegisters) -> Vec<u8> {
    let mut state = QEMU_STATE_HEADER.as_bytes().to_vec();
    state.extend([r.rax, r.rbx, r.rcx, r.rdx, r.rsi, r.rdi, r.rsp, r.rbp].as_bytes());
    state.extend([r.r8, r.r9, r.r10, r.r11, r.r12, r.r13, r.r14, r.r15, r.rip, r.rflags].as_bytes());
    let [gdt, idt] =
        [s.gdt, s.idt].map(|table| kvm_segment { base: table.base, limit: table.limit.into(), ..Default::default() });
    for segment in [s.cs, s.ds, s.es, s.fs, s.gs, s.ss, s.ldt, s.tr, gdt, idt] {
        state.extend([u32::from(segment.selector), segment.limit, descriptor_flags(segment), 0].as_bytes());
        state.extend(segment.base.as_bytes());
    }
    state.extend([s.cr0, 0, s.cr2, s.cr3, s.cr4, *kernel_gs_base].as_bytes());
    state
}

/// The attributes, placed as in the high word of a segment descriptor.
fn descriptor_flags(kvm_segment { type_, s, dpl, present, avl, l, db, g, .. }: kvm_segment) -> u32 {
    let fields = [(type_, 8), (s, 12), (dpl, 13), (present, 15), (avl, 20), (l, 21), (db, 22), (g, 23)];
    fields.into_iter().fold(0, |flags, (value, shift)| flags | u32::from(value) << shift)
}

//! Rounds against KVM's dirty log, with a vCPU and a device that write while a round is being sent.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvm_bindings::{kvm_regs, kvm_segment};
use kvm_ioctls::{VcpuExit, VcpuFd};
use vm_memory::{Bytes, GuestAddress};

use super::dirty::DirtyLog;
use super::frame::PAGE_BYTES;
use super::memory::{MemoryCopyError, PageSink};
use super::round::{ChannelShard, CopyRound};
use crate::machine::kvm::{self, KvmVm};
use crate::machine::layout::{Layout, VGA_HOLE};

const CODE_ADDRESS: u64 = 0x1000;
/// `inc byte [ebx]`, `out 0x80, al`, and a jump back.
const CODE: [u8; 6] = [0xfe, 0x03, 0xe6, 0x80, 0xeb, 0xfa];

/// A vCPU in flat 32-bit protected mode.
struct Writer(VcpuFd);

impl Writer {
    fn new(vm: &KvmVm) -> Self {
        let vcpu = vm.create_vcpu(0).unwrap();
        let mut sregs = vcpu.get_sregs().unwrap();
        let flat = kvm_segment { limit: u32::MAX, present: 1, db: 1, s: 1, g: 1, ..Default::default() };
        let data = kvm_segment { selector: 0x10, type_: 3, ..flat };
        sregs.cs = kvm_segment { selector: 0x8, type_: 11, ..flat };
        (sregs.ds, sregs.es, sregs.fs, sregs.gs, sregs.ss) = (data, data, data, data, data);
        sregs.cr0 |= 1;
        vcpu.set_sregs(&sregs).unwrap();
        vcpu.set_regs(&kvm_regs { rip: CODE_ADDRESS, rflags: 2, ..Default::default() }).unwrap();
        Self(vcpu)
    }

    fn write(&mut self, address: u64) {
        self.0.set_regs(&kvm_regs { rbx: address, ..self.0.get_regs().unwrap() }).unwrap();
        let exit = self.0.run().unwrap();
        assert!(matches!(exit, VcpuExit::IoOut(0x80, _)), "{exit:?}");
    }
}

/// Records the addresses of the pages that are sent with contents.
#[derive(Default)]
struct Addresses(BTreeSet<u64>);

impl PageSink for Addresses {
    type Error = MemoryCopyError;
    const MAX_RUN_PAGES: u64 = 1;

    fn write_pages(&mut self, address: u64, _: &[u8]) -> Result<(), MemoryCopyError> {
        self.0.insert(address);
        Ok(())
    }

    fn write_zeros(&mut self, _: u64, _: u64) -> Result<(), MemoryCopyError> {
        Ok(())
    }
}

/// Sends a round, and calls `during` after the first batch was cleared and checked against the pagemap.
fn send(round: &CopyRound, during: impl FnOnce()) -> BTreeSet<u64> {
    let (mut sent, mut during) = (Addresses::default(), Some(during));
    let step = |_, _: &Addresses| {
        during.take().into_iter().for_each(|during| during());
        true
    };
    round.send(ChannelShard::ALL, &mut sent, step).unwrap();
    // KVM may log a page that the vCPU only reads.
    sent.0.remove(&CODE_ADDRESS);
    sent.0
}

#[test]
fn a_page_is_sent_again_only_if_it_is_written_after_its_batch_began_with_kvm() {
    for manual_protection in [true, false] {
        let memory = crate::memory::allocate(&Layout::new(64 << 20, 64 << 20), None).unwrap();
        memory.write_slice(&CODE, GuestAddress(CODE_ADDRESS)).unwrap();
        let mut vm = KvmVm::with_layout(&kvm::open().unwrap(), &memory, vec![VGA_HOLE], false).unwrap();
        assert!(vm.has_manual_protection(), "every supported kernel has it");
        if !manual_protection {
            Arc::get_mut(&mut vm).unwrap().disable_manual_protection();
        }
        let mut vcpu = Writer::new(&vm);
        // The first batch has 16 MiB, and spans the slots on both sides of the hole.
        let behind = [VGA_HOLE.base - PAGE_BYTES, VGA_HOLE.end(), 8 << 20];
        let (ahead, device_behind, device_ahead) = (48 << 20, 12 << 20, 52 << 20);

        let mut log = DirtyLog::start_all_dirty(&vm, &memory).unwrap();
        let round = CopyRound::all(&memory).with_dirty_log_clearing(&vm);
        let first = send(&round, || {
            behind.into_iter().chain([ahead]).for_each(|address| vcpu.write(address));
            [device_behind, device_ahead].into_iter().for_each(|at| memory.write_obj(1u8, GuestAddress(at)).unwrap());
            assert_eq!(round.uncleared_pages(), 3 * 4096);
            log.collect().unwrap();
            assert!((4..64).contains(&(log.pages() - round.uncleared_pages())), "{}", log.pages());
        });
        assert!(first.contains(&ahead) && first.contains(&device_ahead), "{first:x?}");

        log.collect().unwrap();
        let second = send(&log.take_round().with_dirty_log_clearing(&vm), || {
            [behind[1], ahead].into_iter().for_each(|at| vcpu.write(at))
        });
        assert_eq!(second, behind.into_iter().chain([device_behind]).collect(), "manual: {manual_protection}");

        log.collect().unwrap();
        assert_eq!(send(&log.take_round(), || ()), [behind[1], ahead].into(), "manual: {manual_protection}");
    }
}

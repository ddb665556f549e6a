//! Checks the file with binutils, and the run gate after each outcome.

use std::mem::offset_of;
use std::process::Command;

use vm_memory::GuestAddress;

use super::*;
use crate::lease::quiesce::DiskGate;
use crate::saved::session::SaveManager;

const RANGES: [(GuestAddress, usize); 2] = [(GuestAddress(0), 4 << 20), (GuestAddress(1 << 32), 8 << 20)];
/// The second region is a hot plug area that is partly used.
const RAM: [AddressRange; 2] = [AddressRange { base: 0, size: 4 << 20 }, AddressRange { base: 1 << 32, size: 3 << 12 }];

fn memory() -> GuestMemory {
    GuestMemory::from_ranges(&RANGES).unwrap()
}

#[test]
fn objdump_finds_the_memory_and_the_registers() {
    let memory = memory();
    for address in [0, (3 << 20) - 4, (1 << 32) + (3 << 12) - 8] {
        memory.write_obj::<u64>(!address, GuestAddress(address)).unwrap();
    }
    let mut vcpu = VcpuRegisters::default();
    (vcpu.general.rip, vcpu.general.rbx, vcpu.special.gs.base) = (11, 22, 33);
    let (gate, (ours, mut client)) = (RunGate::new(), UnixStream::pair().unwrap());
    let (session, shared) = (DumpManager::new(gate.clone()).begin().unwrap(), memory.clone());
    let sender = std::thread::spawn(move || session.send(&[VcpuRegisters::default(), vcpu], &shared, &RAM, &ours));
    let mut file = tempfile::NamedTempFile::new().unwrap();
    io::copy(&mut client, &mut file).unwrap();
    sender.join().unwrap().unwrap();
    assert!(gate.is_open());

    let core = std::fs::read(file.path()).unwrap();
    let listing =
        String::from_utf8(Command::new("objdump").arg("-h").arg(file.path()).output().unwrap().stdout).unwrap();
    let section = |name: &str| {
        let columns: Vec<_> = listing.split_whitespace().skip_while(|word| *word != name).collect();
        let [size, address, offset] = [1, 3, 4].map(|at| usize::from_str_radix(columns[at], 16).unwrap());
        (GuestAddress(address as u64), &core[offset..offset + size])
    };
    for (name, range) in ["load1", "load2"].into_iter().zip(RAM) {
        let (address, len) = (GuestAddress(range.base), range.size as usize);
        let mut expected = vec![0; len];
        memory.read_slice(&mut expected, address).unwrap();
        assert!(section(name) == (address, &expected[..]), "{name}");
    }
    assert!(core.ends_with(section("load2").1));
    type Registers = libc::user_regs_struct;
    let offsets = [offset_of!(Registers, rip), offset_of!(Registers, rbx), offset_of!(Registers, gs_base)];
    assert_eq!(offsets.map(|offset| section(".reg/2").1[offset]), [11, 22, 33]);
}

#[test]
fn a_client_that_stalls_or_leaves_restores_the_former_state() {
    for reason in [None, Some(StopReason::Requested), Some(StopReason::Incident), Some(StopReason::Lease)] {
        let (gate, (ours, client)) = (RunGate::new(), UnixStream::pair().unwrap());
        let dumps = DumpManager::new(gate.clone());
        if let Some(reason) = reason {
            gate.close(reason);
        }
        let mut session = dumps.begin().unwrap();
        assert!(matches!(dumps.begin(), Err(DumpError::InProgress)) && !gate.is_open());
        session.stall_timeout = Duration::ZERO;
        assert!(matches!(session.send(&[], &memory(), &RAM, &ours), Err(DumpError::Stalled)));
        drop(client);
        assert!(matches!(dumps.begin().unwrap().send(&[], &memory(), &RAM, &ours), Err(DumpError::Connection(_))));
        assert_eq!(gate.is_open(), reason.is_none());
    }
}

#[test]
fn a_teardown_aborts_a_blocked_dump() {
    let (gate, (ours, _client)) = (RunGate::new(), UnixStream::pair().unwrap());
    let saves = SaveManager::new(gate.clone(), DiskGate::new());
    let session = saves.dumps().begin().unwrap();
    let sender = std::thread::spawn(move || session.send(&[], &memory(), &RAM, &ours));
    gate.close(StopReason::End);
    saves.abort();
    assert!(matches!(saves.dumps().begin(), Err(DumpError::Aborted)));
    gate.open(StopReason::End);
    assert!(gate.is_open());
    assert!(matches!(sender.join().unwrap(), Err(DumpError::Aborted)));
}

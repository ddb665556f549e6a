//! Fuzzes fw_cfg with arbitrary port writes and DMA requests.
#![no_main]

use fuzz::{Fields, Pieces};
use libfuzzer_sys::fuzz_target;
use vm_memory::{Bytes, GuestAddress};
use vmm::bus::PioDevice;
use vmm::firmware::fw_cfg::{Content, FwCfg};
use vmm::machine::layout::Layout;
use vmm::memory;

const MEMORY_BYTES: u64 = 16 << 20;
const DMA_REQUEST: u64 = 0x1000;
/// The low half of the address register, which starts a DMA request.
const DMA_START_PORT: u16 = 8;

fuzz_target!(|data: &[u8]| {
    let Ok(memory) = memory::allocate(&Layout::new(MEMORY_BYTES, MEMORY_BYTES), None) else { return };
    let files: Vec<(&'static str, Content)> = vec![("order", Box::new(|| vec![7; 300]))];
    let mut device = FwCfg::new(memory.clone(), vec![(0, b"QEMU".to_vec())], files);
    for (tag, body) in Pieces(data) {
        let mut fields = Fields(body);
        if tag % 2 == 0 {
            // An arbitrary DMA request in memory.
            memory.write_slice(fields.bytes(16), GuestAddress(DMA_REQUEST)).expect("there is memory");
            device.write(DMA_START_PORT, &(DMA_REQUEST as u32).to_be_bytes());
        } else {
            let (port, width) = (u16::from(fields.u8()) % 12, usize::from(fields.u8()) % 4 + 1);
            let mut value = fields.u32().to_le_bytes();
            device.write(port, &value[..width]);
            device.read(port, &mut value[..width]);
        }
    }
    // The state must round-trip after any input.
    let saved = device.save();
    device.restore(saved);
    assert_eq!(device.save(), saved);
});

//! A driver that programs the NIC as Linux's e1000e does, and a NIC that runs on the test's thread.
//!
//! Offsets and bits are written as numbers here, so that a wrong constant in the device fails a test.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use pnet_base::MacAddr;
use vm_memory::{Bytes, GuestAddress};

use super::datapath::Datapath;
use super::device::E1000e;
use crate::devices::net::config::Offloads;
use crate::devices::net::engine::{EmulatedNic, WaitConditions};
use crate::devices::net::header::{FrameHeader, HEADER_BYTES};
use crate::devices::net::{NetConfig, NetMetrics, Tap};
use crate::interrupt::fake::{FakeLine, FakeMsi};
use crate::memory::GuestMemory;
use crate::pci::SharedFunction;
use crate::pci::intx::IntxLines;

pub(crate) const MAC: MacAddr = MacAddr(0x52, 0x54, 0, 0, 0, 2);
pub(crate) const ENTRIES: u32 = 64;
pub(crate) const RX_RING: u64 = 0x1000;
pub(crate) const TX_RING: u64 = 0x2000;
/// Each receive ring entry has 8 KiB from here.
pub(crate) const RX_BUFFERS: u64 = 0x2_0000;
pub(crate) const TX_BUFFER: u64 = 0x4000;
/// Enabled, broadcasts accepted, CRC stripped.
pub(crate) const RCTL: u32 = 0x0400_8002;

pub(crate) fn guest_memory() -> GuestMemory {
    GuestMemory::from_ranges(&[(GuestAddress(0), 1 << 20)]).unwrap()
}

pub(crate) fn config() -> NetConfig {
    NetConfig { name: "lan".into(), mac: MAC, mtu: 1500 }
}

/// A frame for the NIC's address.
pub(crate) fn frame(bytes: usize) -> Vec<u8> {
    let header = MAC.octets().into_iter().chain([2, 0, 0, 0, 0, 9, 0x88, 0xb5]);
    header.chain((0..).map(|n| (n % 251) as u8 + 1)).take(bytes).collect()
}

/// A context descriptor for IP after the Ethernet header. `command` is TUCMD without DEXT.
pub(crate) fn context_descriptor(transport_start: u8, checksum_offset: u8, command: u8, mss: u16) -> [u8; 16] {
    let ([low, high], field) = (mss.to_le_bytes(), transport_start + checksum_offset);
    [14, 24, 33, 0, transport_start, field, 0, 0, 0, 0, 0, 0x20 | command, 0, transport_start + 20, low, high]
}

/// The second half of a data descriptor, without length, EOP and RS.
pub(crate) fn data_descriptor_fields(command: u8, options: u8, tag: u16) -> u64 {
    0x2210_0000 | u64::from(command) << 24 | u64::from(options) << 40 | u64::from(tag) << 48
}

pub(crate) struct Driver {
    pub nic: SharedFunction,
    pub memory: GuestMemory,
    next_rx: u32,
}

impl Driver {
    pub(crate) fn new(nic: SharedFunction, memory: GuestMemory) -> Self {
        Self { nic, memory, next_rx: 0 }
    }

    pub(crate) fn read(&self, register: u64) -> u32 {
        let mut value = [0; 4];
        self.nic.bar_read(0, register, &mut value);
        u32::from_le_bytes(value)
    }

    pub(crate) fn write(&self, register: u64, value: u32) {
        self.nic.bar_write(0, register, &value.to_le_bytes());
    }

    pub(crate) fn set_bits(&self, register: u64, bits: u32) {
        self.write(register, self.read(register) | bits);
    }

    /// Ignores addresses outside guest memory.
    pub(crate) fn put(&self, address: u64, bytes: &[u8]) {
        let _ = self.memory.write_slice(bytes, GuestAddress(address));
    }

    pub(crate) fn get(&self, address: u64, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len];
        self.memory.read_slice(&mut bytes, GuestAddress(address)).unwrap();
        bytes
    }

    pub(crate) fn capability(&self, id: u8) -> u16 {
        let read_byte = |register: u16| {
            let mut value = [0];
            self.nic.config_read(register, &mut value);
            value[0]
        };
        let mut capability_offsets =
            std::iter::successors(Some(read_byte(0x34)), |offset| Some(read_byte(u16::from(*offset) + 1))).take(8);
        capability_offsets.find(|offset| read_byte((*offset).into()) == id).expect("the capability exists").into()
    }

    /// Resets the NIC and starts both rings, with extended receive descriptors.
    pub(crate) fn open(&mut self) {
        self.nic.config_write(4, &[6, 0]);
        self.set_bits(0x0000, 1 << 26);
        for (registers, ring) in [(0x2800, RX_RING), (0x3800, TX_RING)] {
            for (offset, value) in [(0, ring as u32), (4, 0), (8, ENTRIES * 16), (0x10, 0), (0x18, 0)] {
                self.write(registers + offset, value);
            }
        }
        // e1000_configure_rx: auto-mask all causes.
        self.write(0x00e0, u32::MAX);
        self.set_bits(0x0018, 1 << 27);
        self.write(0x5008, 1 << 15);
        self.write(0x0400, 0x0100_00fa);
        self.next_rx = 0;
        (0..ENTRIES).for_each(|entry| self.post_rx_buffer(entry));
        self.write(0x2818, ENTRIES - 2);
        self.write(0x0100, RCTL);
    }

    /// Enables MSI-X with vectors for receive, transmit and other causes, like e1000_configure_msix.
    pub(crate) fn enable_msix(&self) {
        self.nic.config_write(self.capability(0x11) + 2, &[0, 0x80]);
        for vector in 0..3 {
            self.nic.bar_write(3, vector * 16, &0xfee0_0000u64.to_le_bytes());
            self.nic.bar_write(3, vector * 16 + 8, &(0x30 + vector).to_le_bytes());
        }
        self.write(0x00e4, 0x800a_0908);
        self.write(0x0018, self.read(0x0018) & !(1 << 27) | 1 << 31 | 1 << 24);
        self.write(0x00dc, 0x0050_0000);
        self.write(0x00d0, 0x0157_0244);
    }

    fn post_rx_buffer(&self, entry: u32) {
        let address = RX_BUFFERS + u64::from(entry) * 0x2000;
        self.put(RX_RING + u64::from(entry) * 16, &u128::from(address).to_le_bytes());
    }

    /// Takes the next completed extended descriptor: its status, VLAN tag and data.
    pub(crate) fn receive(&mut self) -> Option<(u8, u16, Vec<u8>)> {
        let entry = u64::from(self.next_rx);
        if self.get(RX_RING + entry * 16 + 8, 1)[0] & 1 == 0 {
            return None;
        }
        let descriptor = self.get(RX_RING + entry * 16, 16);
        let word = |at: usize| u16::from_le_bytes([descriptor[at], descriptor[at + 1]]);
        let bytes = self.get(RX_BUFFERS + entry * 0x2000, word(12).into());
        self.post_rx_buffer(self.next_rx);
        self.next_rx = (self.next_rx + 1) % ENTRIES;
        self.write(0x2818, (self.next_rx + ENTRIES - 2) % ENTRIES);
        Some((descriptor[8], word(14), bytes))
    }

    /// Appends a transmit descriptor and returns its address.
    pub(crate) fn enqueue(&self, descriptor: [u8; 16]) -> u64 {
        let tail = self.read(0x3818) % ENTRIES;
        let address = TX_RING + u64::from(tail) * 16;
        self.put(address, &descriptor);
        self.write(0x3818, (tail + 1) % ENTRIES);
        address
    }

    /// Sends a frame in buffers of 4 KiB. `fields` is the second half of each descriptor; 0 makes legacy descriptors.
    /// Returns the address of the last descriptor's status.
    pub(crate) fn send(&self, frame: &[u8], fields: u64) -> u64 {
        self.put(TX_BUFFER, frame);
        let mut last_descriptor = 0;
        for start in (0..frame.len()).step_by(4096) {
            let bytes = (frame.len() - start).min(4096);
            let end_of_packet = if start + bytes == frame.len() { 0x0b00_0000 } else { 0 };
            let (address, fields) = (TX_BUFFER + start as u64, fields | end_of_packet | bytes as u64);
            last_descriptor = self.enqueue((u128::from(address) | u128::from(fields) << 64).to_le_bytes());
        }
        last_descriptor + 12
    }
}

/// A tap whose frames are in memory.
#[derive(Default)]
pub(crate) struct MemoryTap {
    pub to_guest: RefCell<VecDeque<Vec<u8>>>,
    pub from_guest: RefCell<Vec<(FrameHeader, Vec<u8>)>>,
    pub is_full: Cell<bool>,
}

impl Tap for MemoryTap {
    unsafe fn read_frame(&self, buffers: &[libc::iovec]) -> io::Result<usize> {
        let frame = self.to_guest.borrow_mut().pop_front().ok_or(io::ErrorKind::WouldBlock)?;
        let message = [&[0; HEADER_BYTES][..], &frame].concat();
        let mut copied = 0;
        for buffer in buffers {
            let bytes = buffer.iov_len.min(message.len() - copied);
            // SAFETY: the caller guarantees that the buffer is writable.
            unsafe { std::ptr::copy_nonoverlapping(message[copied..].as_ptr(), buffer.iov_base.cast(), bytes) };
            copied += bytes;
        }
        Ok(copied)
    }

    unsafe fn write_frame(&self, buffers: &[libc::iovec]) -> io::Result<()> {
        if self.is_full.get() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let mut message = Vec::new();
        for buffer in buffers {
            // SAFETY: the caller guarantees that the buffer is mapped.
            message.extend_from_slice(unsafe { std::slice::from_raw_parts(buffer.iov_base.cast(), buffer.iov_len) });
        }
        let (header, frame) = message.split_first_chunk().expect("each frame has a header");
        self.from_guest.borrow_mut().push((FrameHeader::decode(header), frame.to_vec()));
        Ok(())
    }

    fn set_offloads(&self, _to_guest: Offloads) -> io::Result<()> {
        Ok(())
    }

    fn descriptor(&self) -> BorrowedFd<'_> {
        unreachable!("only the NIC thread polls a tap")
    }
}

/// A NIC without a thread, with its driver and its host.
pub(crate) struct NicFixture {
    pub driver: Driver,
    pub tap: MemoryTap,
    pub link_up: bool,
    pub metrics: NetMetrics,
    pub msi: Arc<FakeMsi>,
    pub line: Arc<FakeLine>,
    datapath: Datapath,
    mac: MacAddr,
    is_version_3: bool,
}

impl NicFixture {
    pub(crate) fn new(memory: GuestMemory) -> Self {
        Self::with(memory, MAC, false)
    }

    pub(crate) fn with(memory: GuestMemory, mac: MacAddr, is_version_3: bool) -> Self {
        let config = NetConfig { mac, ..config() };
        let (msi, line) = (FakeMsi::new(), Arc::new(FakeLine::default()));
        let pin = IntxLines::new(|_| line.clone()).pin(3);
        let (nic, datapath) = E1000e::without_thread(config, is_version_3, memory.clone(), &*msi, Some(pin)).unwrap();
        let (tap, metrics) = Default::default();
        let driver = Driver::new(Arc::new(nic), memory);
        Self { driver, tap, link_up: true, metrics, msi, line, datapath, mac, is_version_3 }
    }

    pub(crate) fn opened() -> Self {
        let mut bench = Self::new(guest_memory());
        bench.driver.open();
        bench
    }

    pub(crate) fn run_pass(&mut self) -> WaitConditions {
        self.datapath.serve(self.link_up.then_some(&self.tap as &dyn Tap), &self.metrics)
    }

    /// Passes a frame from the network to the NIC.
    pub(crate) fn inject_frame(&mut self, frame: &[u8]) -> WaitConditions {
        self.tap.to_guest.get_mut().push_back(frame.to_vec());
        self.run_pass()
    }

    /// Runs a pass and returns all frames that the guest has sent.
    pub(crate) fn sent(&mut self) -> Vec<(FrameHeader, Vec<u8>)> {
        self.run_pass();
        self.tap.from_guest.take()
    }

    /// Restores the NIC in a new machine with the same memory.
    pub(crate) fn migrate(&self) -> Self {
        let saved = self.driver.nic.save().unwrap();
        let mut destination = Self::with(self.driver.memory.clone(), self.mac, self.is_version_3);
        destination.driver.nic.restore(serde_json::from_str(&saved.to_string()).unwrap()).unwrap();
        assert_eq!(destination.driver.nic.save().unwrap(), saved);
        (destination.driver.next_rx, destination.link_up) = (self.driver.next_rx, self.link_up);
        destination
    }
}

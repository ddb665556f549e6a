//! Tests of a transitional function with a legacy (pre-1.0) driver that uses I/O ports and INTx.

use vm_memory::{Bytes, GuestAddress};

use super::*;
use crate::interrupt::DoorbellAccess;
use crate::interrupt::fake::{FakeIoEvents, FakeLine, FakeMsi};
use crate::memory::GuestMemory;
use crate::pci::intx::IntxLines;

const PORTS: u64 = 0x2000;
/// One queue of size 16 in the legacy layout: descriptors, the available ring, and the used ring on the next page.
const QUEUE: u64 = 0x10_0000;
const AVAIL: u64 = QUEUE + 0x100;
const USED: u64 = QUEUE + 0x1000;

struct Guest {
    device: Arc<Echo>,
    function: Arc<VirtioPci>,
    memory: GuestMemory,
    line: Arc<FakeLine>,
    io_events: Arc<FakeIoEvents>,
}

impl Guest {
    fn new() -> Self {
        Self::with(testing::guest_memory())
    }

    fn with(memory: GuestMemory) -> Self {
        let (device, line, io_events) = (Arc::new(Echo::default()), Arc::<FakeLine>::default(), FakeIoEvents::new());
        let pin = IntxLines::new(|_| line.clone()).pin(3);
        let place = PciAttachment { is_integrated: false, pin: Some(pin) };
        let function =
            VirtioPci::with_attachment(place, device.clone(), memory.clone(), &*FakeMsi::new(), io_events.clone())
                .unwrap();
        function.config_write(0x10, &(PORTS as u32).to_le_bytes());
        function.config_write(4, &1u16.to_le_bytes());
        function.on_bar_routed(0, Some(PORTS));
        Self { device, function, memory, line, io_events }
    }

    fn read(&self, offset: u64, len: usize) -> u64 {
        let mut data = [0; 8];
        self.function.bar_read(0, offset, &mut data[..len]);
        u64::from_le_bytes(data)
    }

    fn write(&self, offset: u64, len: usize, value: u64) {
        self.function.bar_write(0, offset, &value.to_le_bytes()[..len]);
    }

    /// Probes like Linux 2.6.32, stopping before DRIVER_OK.
    fn probe(&self) {
        self.write(18, 1, 0);
        self.write(18, 1, 3);
        self.write(4, 4, self.read(0, 4));
        self.write(14, 2, 0);
        assert_eq!((self.read(12, 2), self.read(8, 4)), (16, 0));
        self.write(8, 4, QUEUE >> 12);
    }

    /// Has the device copy eight bytes.
    fn echo(&self, nth: u16, bytes: u64) -> u64 {
        let (out, back) = (0x20_0000u64, 0x20_1000u64);
        let at = GuestAddress;
        self.memory.write_obj(bytes, at(out)).unwrap();
        self.memory.write_obj([out, 8 | 1 << 32 | 1 << 48], at(QUEUE)).unwrap();
        self.memory.write_obj([back, 8 | 2 << 32], at(QUEUE + 16)).unwrap();
        self.memory.write_obj(nth + 1, at(AVAIL + 2)).unwrap();
        // Request an interrupt for the next completion.
        self.memory.write_obj(nth, at(AVAIL + 4 + 2 * 16)).unwrap();
        self.write(16, 2, 0);
        self.device.serve().unwrap();
        assert_eq!(self.memory.read_obj::<u16>(at(USED + 2)).unwrap(), nth + 1);
        self.memory.read_obj(at(back)).unwrap()
    }
}

#[test]
fn legacy_driver_finds_the_device_by_legacy_ids() {
    let guest = Guest::new();
    let mut header = [0; 0x40];
    guest.function.config_read(0, &mut header);
    assert_eq!((&header[..4], header[8]), (&[0xf4, 0x1a, 0x03, 0x10][..], 0), "a console, revision 0");
    assert_eq!((&header[0x2c..0x30], header[0x3d]), (&[0xf4, 0x1a, 3, 0][..], 1), "and pin A");
    assert_eq!(guest.read(20, 1), 0);
    assert_eq!(guest.read(23, 1), 3, "the device's registers follow the transport's");
}

#[test]
fn queue_works_before_driver_ok_and_interrupts_by_intx() {
    let guest = Guest::new();
    guest.probe();
    assert!(guest.io_events.doorbells().is_empty(), "the first notification activates the device");
    assert_eq!(guest.echo(0, 77), 77);
    assert_eq!(guest.io_events.doorbells()[0].0, DoorbellAccess::Port(PORTS as u16 + 16, 0));
    assert!(guest.line.asserted());
    assert_eq!((guest.read(19, 1), guest.line.asserted(), guest.read(19, 1)), (1, false, 0));
    guest.write(18, 1, 7);
    assert_eq!((guest.echo(1, 78), guest.device.activations.load(Ordering::SeqCst)), (78, 1));
    // With INTx disabled, the ISR is still readable.
    guest.function.config_write(4, &0x401u16.to_le_bytes());
    assert!(!guest.line.asserted());
    assert_eq!(guest.read(19, 1), 1);
}

#[test]
fn reset_blocks_until_the_device_releases_memory() {
    let guest = Guest::new();
    guest.probe();
    guest.write(18, 1, 7);
    guest.device.holds_memory.store(true, Ordering::SeqCst);
    std::thread::scope(|scope| {
        let reset = scope.spawn(|| guest.write(18, 1, 0));
        while guest.read(18, 1) != 7 || locked(&guest.device.queue).is_some() {
            std::thread::yield_now();
        }
        assert!(!reset.is_finished());
        guest.device.holds_memory.store(false, Ordering::SeqCst);
    });
    assert_eq!(guest.read(18, 1), 0);
    assert!(guest.io_events.doorbells().is_empty());
}

#[test]
fn legacy_device_resumes_after_migration() {
    let guest = Guest::new();
    guest.probe();
    assert_eq!(guest.echo(0, 5), 5);
    let saved = guest.function.save().unwrap();
    let there = Guest::with(guest.memory.clone());
    there.function.restore(serde_json::from_str(&saved.to_string()).unwrap()).unwrap();
    assert!(there.line.asserted(), "an interrupt may have been on its way");
    assert_eq!((there.read(19, 1), there.line.asserted()), (1, false));
    assert_eq!(there.echo(1, 6), 6);
}

#[test]
fn modern_driver_sees_the_same_device() {
    let guest = Guest::new();
    guest.function.bar_write(4, 20, &[1]);
    let mut status = [0];
    guest.function.bar_read(4, 20, &mut status);
    assert_eq!((status, guest.read(18, 1)), ([1], 1));
    let there = Guest::new();
    let plain = VirtioPci::new(there.device, there.memory, &*FakeMsi::new(), there.io_events).unwrap();
    assert!(plain.restore(guest.function.save().unwrap()).is_err(), "the PCI IDs differ");
}

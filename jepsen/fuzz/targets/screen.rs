//! Fuzzes the VGA and PS/2 devices and the VNC server with arbitrary register writes, client input and migrations.
#![no_main]

use std::sync::Arc;
use std::time::{Duration, Instant};

use fuzz::{Fields, Pieces, joined, write_samples};
use libfuzzer_sys::fuzz_target;
use vmm::bus::{MmioDevice, PioDevice};
use vmm::devices::legacy::{PowerControl, PowerRequest};
use vmm::devices::ps2::Ps2;
use vmm::devices::vga::{FRAMEBUFFER_BYTES, FramebufferSlot, LEGACY_WINDOW, REGISTER_BYTES, Vga};
use vmm::interrupt::fake::FakeLine;
use vmm::pci::PciFunction;
use vmm::vnc::{ConnectionOrigin, DamageTracker, DisplayHandles, PageBitmap, Screen, Viewer};

/// What the viewer sends.
const VIEWER: u8 = 0;
/// A register behind BAR 2: place, width, value.
const REGISTER: u8 = 1;
/// A port: which device, which port, value.
const PORT: u8 = 2;
/// A register of configuration space: place, value.
const CONFIG: u8 = 3;
/// The viewer reads pending output: maximum bytes.
const CONSUME_OUTPUT: u8 = 4;
/// Migrates to a new machine.
const MIGRATE: u8 = 5;
/// Legacy VGA memory: offset, width, value.
const MEMORY: u8 = 6;
const TAG_COUNT: u8 = 7;

const LEGACY_REGISTERS: u16 = 0x400;
const MODE_REGISTERS: u16 = 0x500;
/// Limit of the output queued for a viewer.
const MAX_OUTPUT_BYTES: usize = 256 << 10;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

fuzz::mutate_pieces!();

struct NoopFramebufferSlot;

impl FramebufferSlot for NoopFramebufferSlot {
    fn set_base(&self, _base: Option<u64>) {}
}

impl PowerControl for NoopFramebufferSlot {
    fn request(&self, _request: PowerRequest) {}
}

/// Always reports all pages as dirty.
impl DamageTracker for NoopFramebufferSlot {
    fn set_tracking(&self, _is_watched: bool) {}
    fn take(&self, pages: &mut PageBitmap) {
        *pages = PageBitmap::ALL;
    }
}

struct Machine {
    vga: Arc<Vga>,
    ps2: Arc<Ps2>,
}

impl Machine {
    fn new(screen: &Screen) -> Self {
        let memory = Vga::allocate_framebuffer().expect("there is memory");
        assert_eq!(memory.size(), FRAMEBUFFER_BYTES);
        let vga = Vga::new(memory, Arc::new(NoopFramebufferSlot)).expect("it has the right size");
        let ps2 = Ps2::new(Arc::<FakeLine>::default(), Arc::<FakeLine>::default(), Arc::new(NoopFramebufferSlot));
        screen.set_display(Some(DisplayHandles {
            display: vga.display(),
            input: ps2.clone(),
            damage: Arc::new(NoopFramebufferSlot),
        }));
        Self { vga, ps2 }
    }

    fn port(&self, device: u8, port: u16, value: [u8; 2]) {
        let mut read = value;
        let mut touch = |device: &mut dyn PioDevice, port: u16, width: usize| {
            device.write(port, &value[..width]);
            device.read(port, &mut read[..width]);
        };
        match device % 4 {
            0 => touch(&mut self.vga.vbe_ports(), port % 4, 2),
            1 => touch(&mut self.vga.vga_ports(), port % 0x20, 1 + usize::from(value[1] & 1)),
            2 => touch(&mut self.ps2.data_port(), 0, 1),
            _ => touch(&mut self.ps2.command_port(), 0, 1),
        }
    }
}

/// Polls the viewer and checks that its output queue stays bounded.
fn poll_viewer(viewer: &mut Viewer, now: &mut Instant) {
    *now += POLL_INTERVAL;
    viewer.advance(*now);
    assert!(viewer.output().len() <= MAX_OUTPUT_BYTES, "{} bytes wait for one viewer", viewer.output().len());
}

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    let screen = Screen::new("fuzz");
    let (mut machine, mut now) = (Machine::new(&screen), Instant::now());
    let mut viewer = screen.attach(ConnectionOrigin::New).expect("it is the first");
    for (tag, body) in Pieces(data) {
        let mut fields = Fields(body);
        match tag % TAG_COUNT {
            // A viewer that violates the protocol is disconnected and replaced.
            VIEWER => {
                if viewer.receive(body).is_err() {
                    viewer = screen.attach(ConnectionOrigin::Migrated).expect("at most two");
                }
            }
            REGISTER => {
                let (place, width) = (u64::from(fields.u16()) % REGISTER_BYTES, usize::from(fields.u8()) % 8 + 1);
                let mut value = fields.u64().to_le_bytes();
                machine.vga.bar_write(2, place, &value[..width]);
                machine.vga.bar_read(2, place, &mut value[..width]);
            }
            PORT => machine.port(fields.u8(), fields.u16(), fields.u16().to_le_bytes()),
            CONFIG => machine.vga.config_write(u16::from(fields.u8()) & !3, &fields.u32().to_le_bytes()),
            MEMORY => {
                let (place, width) = (u64::from(fields.u32()) % LEGACY_WINDOW.1, usize::from(fields.u8()) % 8 + 1);
                let mut value = fields.u64().to_le_bytes();
                machine.vga.legacy_window().write(place, &value[..width]);
                machine.vga.legacy_window().read(place, &mut value[..width]);
            }
            CONSUME_OUTPUT => viewer.consume_output(viewer.output().len().min(usize::from(fields.u16()))),
            _ => {
                // Only the first restore may change the state, by releasing the viewer's keys and buttons.
                machine.ps2.restore(machine.ps2.save()).expect("a saved state is valid");
                let saved = (machine.vga.save().expect("it can be written down"), machine.ps2.save());
                let next = Machine::new(&screen);
                next.vga.restore(saved.0.clone()).expect("it was saved a moment ago");
                next.ps2.restore(saved.1.clone()).expect("as before");
                assert_eq!((next.vga.save().expect("as before"), next.ps2.save()), saved);
                machine = next;
            }
        }
        poll_viewer(&mut viewer, &mut now);
    }
});

fn samples() -> Vec<Vec<u8>> {
    let mode = |register: u16, value: u16| {
        let offset = MODE_REGISTERS + 2 * register;
        (REGISTER, [&offset.to_le_bytes()[..], &[1], &u64::from(value).to_le_bytes()].concat())
    };
    let port = |device: u8, value: u16| (PORT, [&[device, 0, 0][..], &value.to_le_bytes()].concat());
    let viewer = |bytes: &[u8]| (VIEWER, bytes.to_vec());
    let update_request = [3, 0, 0, 0, 0, 0, 0, 64, 0, 48];
    // A register behind an index, by one write to both ports, as a BIOS does it.
    let legacy_register = |port: u16, register: u8, value: u8| {
        let value = u64::from(u16::from_le_bytes([register, value]));
        (REGISTER, [&(LEGACY_REGISTERS + port).to_le_bytes()[..], &[1], &value.to_le_bytes()].concat())
    };
    let enable_video = (REGISTER, [&LEGACY_REGISTERS.to_le_bytes()[..], &[0], &0x20u64.to_le_bytes()].concat());
    let pieces = [
        enable_video,
        mode(1, 64),
        mode(2, 48),
        mode(3, 32),
        mode(4, 0x41),
        viewer(b"RFB 003.008\n"),
        viewer(&[1]),
        viewer(&[1]),
        (CONSUME_OUTPUT, vec![0xff, 0xff]),
        viewer(&[2, 0, 0, 1, 0, 0, 0, 16]),
        viewer(&update_request),
        (CONSUME_OUTPUT, vec![0xff, 0xff]),
        viewer(&[4, 1, 0, 0, 0, 0, 0, 0x61]),
        viewer(&[5, 1, 0, 10, 0, 10]),
        port(3, 0x20),
        port(3, 0x60),
        port(2, 0x47),
        port(2, 0xf4),
        (MIGRATE, Vec::new()),
        viewer(&update_request),
        mode(4, 0),
        legacy_register(0x04, 0, 3),
        legacy_register(0x04, 2, 3),
        legacy_register(0x04, 4, 2),
        legacy_register(0x0e, 5, 0x10),
        legacy_register(0x0e, 6, 0x0e),
        legacy_register(0x0e, 8, 0xff),
        legacy_register(0x14, 0x01, 9),
        legacy_register(0x14, 0x09, 15),
        legacy_register(0x14, 0x12, 47),
        (MEMORY, [&0x1_8000u32.to_le_bytes()[..], &[7], b"Q\x07R\x07S\x07T\x07"].concat()),
        viewer(&update_request),
    ];
    vec![joined(pieces.iter().map(|(tag, body)| (*tag, &body[..])))]
}

//! Tests the display adapter with the access sequences of Linux and OVMF, and with random accesses. No KVM.

use std::sync::{Arc, Mutex};

use proptest::prelude::*;
use vm_memory::VolatileMemory;

use super::modes::{enable, index};
use super::*;
use crate::bus::PioBus;
use crate::pci::{PciError, PciFunction};

/// Records where the framebuffer was mapped.
#[derive(Default)]
pub(crate) struct Places(Mutex<Vec<Option<u64>>>);

impl FramebufferSlot for Places {
    fn set_base(&self, base: Option<u64>) {
        self.0.lock().unwrap().push(base);
    }
}

fn screen() -> Arc<Vga> {
    Vga::new(Vga::allocate_framebuffer().unwrap(), Arc::new(Places::default())).unwrap()
}

fn config_u32(vga: &Vga, register: u16) -> u32 {
    let mut data = [0; 4];
    vga.config_read(register, &mut data);
    u32::from_le_bytes(data)
}

/// Linux's `bochs`, by BAR 2.
struct Linux(Arc<Vga>);

impl Linux {
    fn read<const N: usize>(&self, offset: u64) -> [u8; N] {
        let mut data = [0; N];
        self.0.bar_read(2, offset, &mut data);
        data
    }

    fn dispi(&self, register: u16) -> u16 {
        u16::from_le_bytes(self.read(0x500 + 2 * u64::from(register)))
    }

    fn set_dispi(&self, register: u16, value: u16) {
        self.0.bar_write(2, 0x500 + 2 * u64::from(register), &value.to_le_bytes());
    }

    fn set_vga(&self, port: u16, value: u8) {
        self.0.bar_write(2, u64::from(0x400 + port - 0x3c0), &[value]);
    }

    fn blank(&self, blank: bool) {
        self.set_vga(0x3c2, 1);
        self.read::<1>(0x400 + 0x1a);
        self.set_vga(0x3c0, if blank { 0 } else { 0x20 });
    }

    fn set_mode(&self, width: u16, height: u16) {
        self.blank(false);
        for (register, value) in [
            (index::ENABLE, 0),
            (index::DEPTH, 32),
            (index::WIDTH, width),
            (index::HEIGHT, height),
            (index::BANK, 0),
            (index::VIRTUAL_WIDTH, width),
            (index::VIRTUAL_HEIGHT, height),
            (index::X, 0),
            (index::Y, 0),
            (index::ENABLE, enable::ON | enable::LINEAR),
        ] {
            self.set_dispi(register, value);
        }
    }
}

#[test]
fn a_driver_finds_a_vga_with_a_framebuffer_of_sixteen_mebibytes() {
    let vga = screen();
    assert_eq!(config_u32(&vga, 0x00), 0x1111_1234);
    assert_eq!(config_u32(&vga, 0x08), 0x0300_0002);
    assert_eq!(config_u32(&vga, 0x2c), 0x1100_1af4);
    for (bar, size) in [(0x10, 0xff00_0008), (0x18, 0xffff_f000), (0x14, 0)] {
        vga.config_write(bar, &[0xff; 4]);
        assert_eq!(config_u32(&vga, bar), size, "{bar:#x}");
    }
    // OVMF enables I/O decoding.
    vga.config_write(0x04, &[0x03, 0]);
    assert_eq!(config_u32(&vga, 0x04) & 3, 3);
    vga.config_write(0x10, &0xc000_0000u32.to_le_bytes());
    assert_eq!(vga.decoded_bars()[0].base, 0xc000_0000);
}

#[test]
fn the_machine_is_notified_of_the_framebuffer_address() {
    let places = Arc::new(Places::default());
    let vga = Vga::new(Vga::allocate_framebuffer().unwrap(), places.clone()).unwrap();
    vga.on_bar_routed(2, Some(0xc200_0000));
    vga.on_bar_routed(0, Some(0xc000_0000));
    vga.on_bar_routed(0, None);
    assert_eq!(*places.0.lock().unwrap(), [Some(0xc000_0000), None]);
    let small = Arc::new(vm_memory::MmapRegion::new(4096).unwrap());
    assert!(matches!(Vga::new(small, places), Err(VgaError::Size { found: 4096 })));
}

#[test]
fn linux_probes_the_device_and_displays_an_image() {
    let linux = Linux(screen());
    assert_eq!(linux.dispi(index::ID) & 0xfff0, 0xb0c0);
    assert_eq!(u32::from(linux.dispi(index::MEMORY)) << 16, 16 << 20);
    assert_eq!(linux.read(0x600), 8u32.to_le_bytes());
    assert_eq!(linux.read(0x604), 0x1e1e_1e1eu32.to_le_bytes());
    let edid: Vec<u8> = (0..128).map(|at| linux.read::<1>(at)[0]).collect();
    assert_eq!(edid, edid::edid());

    let display = linux.0.display();
    assert!(!display.mode().is_enabled);
    linux.set_mode(1280, 800);
    let mode = display.mode();
    assert_eq!((mode.width, mode.height, mode.is_enabled), (1280, 800, true));

    linux.0.memory_write(5120 * 3 + 4 * 1279, &[0x33, 0x22, 0x11, 0xff]);
    let mut pixels = [7; 3];
    display.read(&mode, 1278, 3, &mut pixels);
    assert_eq!(pixels, [0, 0x0011_2233, 0], "and nothing beyond the edge");

    linux.blank(true);
    let dark = display.mode();
    assert!(!dark.is_enabled && dark.generation > mode.generation);
    display.read(&dark, 1278, 3, &mut pixels);
    assert_eq!(pixels, [0; 3]);
}

impl Vga {
    /// Simulates a direct guest write, which causes no VM exit.
    pub fn memory_write(&self, offset: usize, data: &[u8]) {
        self.display().memory().get_slice(offset, data.len()).unwrap().copy_from(data);
    }
}

/// Uses both addresses of the data port, with the values that OVMF writes.
#[test]
fn ovmf_sets_a_mode_by_ports() {
    let vga = screen();
    let bus = PioBus::new();
    bus.insert(VBE_PORTS.0.into(), VBE_PORTS.1.into(), Arc::new(Mutex::new(vga.vbe_ports()))).unwrap();
    bus.insert(VGA_PORTS.0.into(), VGA_PORTS.1.into(), Arc::new(Mutex::new(vga.vga_ports()))).unwrap();
    for data_port in [0x1cf, 0x1d0] {
        let write = |register: u16, value: u16| {
            assert!(bus.write(0x1ce, &register.to_le_bytes()) && bus.write(data_port, &value.to_le_bytes()));
        };
        bus.write(0x3c0, &[0x20]);
        write(index::ENABLE, 0);
        let width = 800 + data_port - 0x1cf;
        for (register, value) in [(index::DEPTH, 32), (index::WIDTH, width), (index::HEIGHT, 600)] {
            write(register, value);
        }
        write(index::ENABLE, enable::ON | enable::LINEAR);
        let mut data = [0; 2];
        bus.read(data_port, &mut data);
        assert_eq!(u16::from_le_bytes(data), 0x41);
        let mode = vga.display().mode();
        assert_eq!((mode.width, mode.height, mode.is_enabled), (width, 600, true));
        // OVMF resets the attribute flip-flop by reading the status.
        bus.read(0x3da, &mut data[..1]);
    }
}

#[test]
fn every_depth_shows_its_colours() {
    let linux = Linux(screen());
    linux.set_mode(64, 64);
    let display = linux.0.display();
    for (depth, bytes, colour) in [
        (8, vec![2], 0x00_82_ff),
        (15, 0x7fe0u16.to_le_bytes().to_vec(), 0xff_ff_00),
        (16, 0x8410u16.to_le_bytes().to_vec(), 0x84_82_84),
        (24, vec![1, 2, 3], 0x03_02_01),
        (32, vec![1, 2, 3, 4], 0x03_02_01),
    ] {
        linux.set_dispi(index::DEPTH, depth);
        linux.set_vga(0x3c8, 2);
        [0, 0x20, 0x3f].into_iter().for_each(|part| linux.set_vga(0x3c9, part));
        linux.0.memory_write(0, &bytes);
        let mut pixel = [0];
        display.read(&display.mode(), 0, 0, &mut pixel);
        assert_eq!(pixel, [colour], "{depth} bits");
    }
}

#[test]
fn writes_by_the_vmm_are_counted() {
    let linux = Linux(screen());
    linux.0.memory_write(5000, &[1; 4]);
    let display = linux.0.display();
    assert_eq!(display.vmm_write_count(), 0);
    linux.set_mode(64, 64);
    let (writes, generation) = (display.vmm_write_count(), display.mode().generation);
    let mut pixel = [7];
    linux.0.bar_read(0, 5000, &mut pixel);
    assert!(writes > 0 && pixel == [0], "a new mode starts black");
    linux.0.bar_write(0, 5000, &[9]);
    linux.0.bar_read(0, 5000, &mut pixel);
    assert!(display.vmm_write_count() > writes && display.mode().generation > generation && pixel == [9]);
}

#[test]
fn a_palette_change_redraws_only_indexed_modes() {
    let linux = Linux(screen());
    linux.set_mode(64, 64);
    let display = linux.0.display();
    let before = display.mode().generation;
    linux.set_vga(0x3c9, 1);
    assert_eq!(display.mode().generation, before);
    linux.set_dispi(index::DEPTH, 8);
    let before = display.mode().generation;
    linux.set_vga(0x3c9, 1);
    assert!(display.mode().generation > before);
}

#[test]
fn a_restored_adapter_has_the_same_mode() {
    let old = Linux(screen());
    old.set_mode(1024, 768);
    old.set_dispi(index::Y, 768);
    let saved = old.0.save().unwrap();
    let new = screen();
    let before = new.display().mode().generation;
    new.restore(saved.clone()).unwrap();
    assert_eq!(new.save().unwrap(), saved);
    let (was, is) = (old.0.display().mode(), new.display().mode());
    assert!(is.generation > before);
    assert_eq!(Mode { generation: 0, ..is }, Mode { generation: 0, ..was });
    new.reset();
    assert!(!new.display().mode().is_enabled);

    let mut other = saved.clone();
    other["version"] = 9.into();
    assert!(matches!(new.restore(other), Err(PciError::Encoding(_))));
    let mut other = saved;
    other["registers"]["palette"]["colours"] = serde_json::json!([1]);
    assert!(matches!(new.restore(other), Err(PciError::Device(_))));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// After any accesses to BAR 2, the whole image can be read and the state can be restored.
    #[test]
    fn hostile_writes_leave_a_readable_image(
        writes in prop::collection::vec((0u64..0x620, prop::collection::vec(any::<u8>(), 1..9)), 0..60)
    ) {
        let vga = screen();
        for (offset, data) in &writes {
            vga.bar_write(2, *offset, data);
            vga.bar_read(2, *offset, &mut vec![0; data.len()]);
        }
        let display = vga.display();
        let mode = display.mode();
        let mut line = vec![0; usize::from(mode.width)];
        display.read(&mode, 0, usize::from(mode.height) - 1, &mut line);
        let other = screen();
        other.restore(vga.save().unwrap()).unwrap();
        prop_assert_eq!(other.save().unwrap(), vga.save().unwrap());
    }
}

//! The display adapter's PCI function and I/O ports.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use vm_memory::{MmapRegion, VolatileMemory};

use super::display::{Display, Registers, Shared};
use super::modes::VbeRegisters;
use super::registers::VgaRegisters;
use super::{FRAMEBUFFER_BYTES, REGISTER_BYTES, VgaError};
use crate::bus::{PioDevice, read_registers};
use crate::pci::config_space::{ConfigSpace, Identity, SavedConfigSpace, command, register};
use crate::pci::{Bar, BarKind, BarRange, PciError, PciFunction};
use crate::state::Version;
use crate::sync::locked;

const VENDOR_BOCHS: u16 = 0x1234;
const DEVICE_STANDARD_VGA: u16 = 0x1111;

const IDENTITY: Identity = Identity {
    vendor: VENDOR_BOCHS,
    device: DEVICE_STANDARD_VGA,
    // With the registers at 0x600 of BAR 2.
    revision: 2,
    class: [0x03, 0x00, 0x00],
    subsystem: Some((0x1af4, 0x1100)),
};
const FRAMEBUFFER_BAR: u8 = 0;
const REGISTER_BAR: u8 = 2;
/// Memory BAR flag: reads have no side effects, so the guest may cache and combine accesses.
const PREFETCHABLE: u32 = 1 << 3;

/// The offsets of the parts of BAR 2.
const VGA_OFFSET: u64 = 0x400;
const VBE_OFFSET: u64 = 0x500;
const EXTENSION_OFFSET: u64 = 0x600;
const VGA_BYTES: u64 = 0x20;
const VBE_BYTES: u64 = 0x20;
/// The extension's size, and the pixel byte order: always little-endian, like every guest here.
const EXTENSION_REGISTERS: [u8; 8] = [8, 0, 0, 0, 0x1e, 0x1e, 0x1e, 0x1e];

/// One chunk of black.
const ZEROS: [u8; 4096] = [0; 4096];

/// The machine's side of BAR 0.
pub trait FramebufferSlot: Send + Sync {
    /// Maps the framebuffer at `base`, or unmaps it. Called on vCPU threads under the configuration space lock, so it
    /// must not call back into the bus.
    fn set_base(&self, base: Option<u64>);
}

/// The PCI function.
pub struct Vga {
    shared: Arc<Shared>,
    slot: Arc<dyn FramebufferSlot>,
}

/// The function as it is saved, without the framebuffer ([`crate::machine::graphics`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedVga {
    pub version: Version<1>,
    pub config: SavedConfigSpace,
    pub modes: VbeRegisters,
    pub registers: VgaRegisters,
}

impl Vga {
    /// Allocates a framebuffer. Only the pages that the guest draws on use memory.
    pub fn allocate_framebuffer() -> Result<Arc<MmapRegion>, VgaError> {
        MmapRegion::new(FRAMEBUFFER_BYTES).map(Arc::new).map_err(VgaError::Memory)
    }

    /// `memory` is what `slot` maps: from [`Vga::allocate_framebuffer`], or of that size.
    pub fn new(memory: Arc<MmapRegion>, slot: Arc<dyn FramebufferSlot>) -> Result<Arc<Self>, VgaError> {
        if memory.size() != FRAMEBUFFER_BYTES {
            return Err(VgaError::Size { found: memory.size() });
        }
        let mut space = ConfigSpace::endpoint(IDENTITY);
        space.add_bar(Bar { index: FRAMEBUFFER_BAR, kind: BarKind::Memory32, size: FRAMEBUFFER_BYTES as u64 });
        space.init_u32(register::BAR0, PREFETCHABLE);
        space.add_bar(Bar { index: REGISTER_BAR, kind: BarKind::Memory32, size: REGISTER_BYTES });
        // OVMF ignores a VGA whose I/O decoding cannot be enabled. These ports always respond.
        space.set_writable_u16(register::COMMAND, command::WRITABLE | command::IO);
        Ok(Arc::new(Self { shared: Arc::new(Shared::new(memory, space)), slot }))
    }

    /// Returns a reader for the displayed image.
    pub fn display(&self) -> Display {
        Display { shared: Arc::clone(&self.shared) }
    }

    /// The device for [`VBE_PORTS`](super::VBE_PORTS).
    pub fn vbe_ports(&self) -> VbePorts {
        VbePorts(Arc::clone(&self.shared))
    }

    /// The device for [`VGA_PORTS`](super::VGA_PORTS).
    pub fn vga_ports(&self) -> VgaPorts {
        VgaPorts(Arc::clone(&self.shared))
    }
}

impl Shared {
    fn read_vga(&self, port_offset: u16, data: &mut [u8]) {
        let mut registers = locked(&self.registers);
        for (port, byte) in (port_offset..).zip(data) {
            *byte = registers.vga.read(port);
        }
    }

    fn write_vga(&self, port_offset: u16, data: &[u8]) {
        let mut registers = locked(&self.registers);
        let mut palette_changed = false;
        for (port, byte) in (port_offset..).zip(data) {
            palette_changed |= registers.vga.write(port, *byte);
        }
        match palette_changed {
            true => registers.refresh_palette(),
            false => registers.refresh(false),
        }
    }

    fn write_mode(&self, registers: &mut Registers, register: u16, value: u16) {
        let bytes_to_clear = registers.vbe.write(register, value);
        if let Some(bytes) = bytes_to_clear {
            self.clear(bytes);
        }
        registers.refresh(bytes_to_clear.is_some());
    }

    /// Makes the start of the framebuffer black.
    fn clear(&self, bytes: usize) {
        for offset in (0..bytes).step_by(ZEROS.len()) {
            self.write(offset, &ZEROS[..ZEROS.len().min(bytes - offset)]);
        }
    }

    fn read_register_bar(&self, offset: u64, data: &mut [u8]) {
        match offset {
            VGA_OFFSET..VBE_OFFSET if offset < VGA_OFFSET + VGA_BYTES => {
                self.read_vga((offset - VGA_OFFSET) as u16, data)
            }
            VBE_OFFSET..EXTENSION_OFFSET if offset < VBE_OFFSET + VBE_BYTES => {
                let registers = locked(&self.registers);
                for (position, byte) in (offset - VBE_OFFSET..).zip(data) {
                    *byte = registers.vbe.read((position / 2) as u16).to_le_bytes()[(position % 2) as usize];
                }
            }
            EXTENSION_OFFSET.. => read_registers(&EXTENSION_REGISTERS, offset - EXTENSION_OFFSET, data),
            _ => locked(&self.monitor).read_edid(offset, data),
        }
    }

    fn write_register_bar(&self, offset: u64, data: &[u8]) {
        if (VGA_OFFSET..VGA_OFFSET + VGA_BYTES).contains(&offset) {
            self.write_vga((offset - VGA_OFFSET) as u16, data);
        } else if (VBE_OFFSET..VBE_OFFSET + VBE_BYTES).contains(&offset) && offset.is_multiple_of(2) {
            let mut registers = locked(&self.registers);
            for (register, value) in ((offset - VBE_OFFSET) / 2..).zip(data.as_chunks::<2>().0) {
                self.write_mode(&mut registers, register as u16, u16::from_le_bytes([value[0], value[1]]));
            }
        }
    }
}

impl PciFunction for Vga {
    fn config_read(&self, register: u16, data: &mut [u8]) {
        locked(&self.shared.registers).space.read(register, data);
    }

    fn config_write(&self, register: u16, data: &[u8]) {
        locked(&self.shared.registers).space.write(register, data);
    }

    fn decoded_bars(&self) -> Vec<BarRange> {
        locked(&self.shared.registers).space.decoded_bars()
    }

    fn bar_read(&self, bar: u8, offset: u64, data: &mut [u8]) {
        if bar == REGISTER_BAR {
            return self.shared.read_register_bar(offset, data);
        }
        match self.shared.memory.get_slice(offset as usize, data.len()) {
            Ok(memory) => _ = memory.copy_to(data),
            Err(_) => data.fill(0xff),
        }
    }

    /// Framebuffer writes arrive here only while the machine has not mapped it.
    fn bar_write(&self, bar: u8, offset: u64, data: &[u8]) {
        if bar == REGISTER_BAR {
            self.shared.write_register_bar(offset, data);
        } else {
            self.shared.write(offset as usize, data);
            locked(&self.shared.registers).refresh(true);
        }
    }

    fn on_bar_routed(&self, bar: u8, base: Option<u64>) {
        if bar == FRAMEBUFFER_BAR {
            self.slot.set_base(base);
        }
    }

    fn reset(&self) {
        let mut registers = locked(&self.shared.registers);
        registers.space.reset();
        registers.vbe = VbeRegisters::default();
        registers.vga = VgaRegisters::default();
        registers.refresh(true);
    }

    fn save(&self) -> Result<serde_json::Value, serde_json::Error> {
        let registers = locked(&self.shared.registers);
        serde_json::to_value(SavedVga {
            version: Version,
            config: registers.space.save(),
            modes: registers.vbe.clone(),
            registers: registers.vga.clone(),
        })
    }

    fn restore(&self, saved: serde_json::Value) -> Result<(), PciError> {
        let saved: SavedVga = serde_json::from_value(saved)?;
        let vga = saved.registers.validated().map_err(|error| PciError::Device(error.to_string()))?;
        let mut registers = locked(&self.shared.registers);
        registers.space.restore(&saved.config)?;
        registers.vbe = saved.modes.clamped_to_framebuffer();
        registers.vga = vga;
        registers.refresh(true);
        Ok(())
    }
}

/// The mode registers behind two ports of two bytes. Linux and SeaBIOS read the second one at an odd address, OVMF at the next even one.
pub struct VbePorts(Arc<Shared>);

impl PioDevice for VbePorts {
    fn read(&mut self, port_offset: u16, data: &mut [u8]) {
        data.fill(0xff);
        if let [low, high] = data {
            let registers = locked(&self.0.registers);
            let selected_register = registers.vbe.selected();
            let value = if port_offset == 0 { selected_register } else { registers.vbe.read(selected_register) };
            [*low, *high] = value.to_le_bytes();
        }
    }

    fn write(&mut self, port_offset: u16, data: &[u8]) {
        if let [low, high] = data {
            let value = u16::from_le_bytes([*low, *high]);
            let mut registers = locked(&self.0.registers);
            if port_offset == 0 {
                registers.vbe.select(value);
            } else {
                let selected_register = registers.vbe.selected();
                self.0.write_mode(&mut registers, selected_register, value);
            }
        }
    }
}

/// The registers of an IBM VGA at their ports.
pub struct VgaPorts(Arc<Shared>);

impl PioDevice for VgaPorts {
    fn read(&mut self, port_offset: u16, data: &mut [u8]) {
        self.0.read_vga(port_offset, data);
    }

    fn write(&mut self, port_offset: u16, data: &[u8]) {
        self.0.write_vga(port_offset, data);
    }
}

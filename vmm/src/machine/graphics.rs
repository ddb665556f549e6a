//! The display, keyboard and mouse of a machine with firmware, and their KVM integration.
//!
//! The framebuffer is a memory slot at an address that the guest chooses, so writes cause no VM exit. KVM tracks its
//! dirty pages only while a VNC client is connected.

use std::sync::{Arc, Mutex, Weak};

use serde::{Deserialize, Serialize};
use vm_memory::{MmapRegion, VolatileMemory};

use super::build::MachineError;
use super::input::GuestInput;
use super::kvm::KvmVm;
use super::layout::{GSI_KEYBOARD, GSI_MOUSE};
use super::saved_framebuffer::{COMPRESSION_CHUNK_BYTES, CompressedChunks, SavedChunks};
use crate::bus::{MmioBus, PioBus, PioDevice};
use crate::devices::legacy::PowerControl;
use crate::devices::ps2::{self, Ps2, SavedPs2};
use crate::devices::vga::edid::MonitorSize;
use crate::devices::vga::{self, FRAMEBUFFER_BYTES, FramebufferSlot, Vga};
use crate::devices::xhci::Xhci;
use crate::pci::Topology;
use crate::pci::topology::GRAPHICS_DEVICE;
use crate::state::Version;
use crate::sync::locked;
use crate::vnc::{DamageTracker, DisplayHandles, PageBitmap};

#[derive(Debug, thiserror::Error)]
pub enum GraphicsError {
    #[error("the saved framebuffer is corrupt")]
    InvalidFramebuffer,
    #[error(transparent)]
    Keyboard(#[from] ps2::InvalidPs2State),
}

/// Graphics state that is saved in addition to the PCI function.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedGraphics {
    version: Version<1>,
    keyboard: SavedPs2,
    #[serde(rename = "picture")]
    framebuffer: SavedChunks,
    /// Only on version 3 machine types, after a viewer has requested a size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    monitor_size: Option<MonitorSize>,
}

pub struct Graphics {
    vga: Arc<Vga>,
    ps2: Arc<Ps2>,
    input: Arc<GuestInput>,
    framebuffer: Arc<Framebuffer>,
}

impl Graphics {
    pub fn add(
        topology: &mut Topology,
        vm: &Arc<KvmVm>,
        (pio, mmio): (&PioBus, &MmioBus),
        power: Arc<dyn PowerControl>,
        tablet: Weak<Xhci>,
    ) -> Result<Arc<Self>, MachineError> {
        let memory = Vga::allocate_framebuffer()?;
        let framebuffer = Arc::new(Framebuffer {
            vm: Arc::clone(vm),
            memory: Arc::clone(&memory),
            slot: Mutex::default(),
            compressed: Mutex::default(),
        });
        let vga = Vga::new(memory, Arc::clone(&framebuffer) as _)?;
        topology.add_fixed(GRAPHICS_DEVICE, vga.clone())?;
        let line = |gsi| vm.edge_line(gsi).map_err(MachineError::Line);
        let ps2 = Ps2::new(line(GSI_KEYBOARD)?, line(GSI_MOUSE)?, power);
        let insert = |(port, count): (u16, u16), device: Arc<Mutex<dyn PioDevice>>| {
            pio.insert(u64::from(port), u64::from(count), device)
        };
        insert(vga::VBE_PORTS, Arc::new(Mutex::new(vga.vbe_ports())))?;
        insert(vga::VGA_PORTS, Arc::new(Mutex::new(vga.vga_ports())))?;
        mmio.insert(vga::LEGACY_WINDOW.0, vga::LEGACY_WINDOW.1, Arc::new(Mutex::new(vga.legacy_window())))?;
        insert((ps2::DATA_PORT, 1), Arc::new(Mutex::new(ps2.data_port())))?;
        insert((ps2::COMMAND_PORT, 1), Arc::new(Mutex::new(ps2.command_port())))?;
        let input = Arc::new(GuestInput::new(Arc::clone(&ps2) as _, tablet));
        Ok(Arc::new(Self { vga, ps2, input, framebuffer }))
    }

    /// The display and input handles for VNC clients.
    pub fn display_handles(&self) -> DisplayHandles {
        let input = Arc::clone(&self.input) as _;
        DisplayHandles { display: self.vga.display(), input, damage: Arc::clone(&self.framebuffer) as _ }
    }

    /// The framebuffer's host address range, which counts as guest memory and not as VMM overhead.
    pub fn host_address_range(&self) -> (u64, u64) {
        let start = self.framebuffer.memory.as_ptr() as u64;
        (start, start + FRAMEBUFFER_BYTES as u64)
    }

    /// Compresses the framebuffer ahead of a save, to shorten the pause.
    pub fn prepare_save(&self) {
        let mut compressed = locked(&self.framebuffer.compressed);
        let mut piece = vec![0; COMPRESSION_CHUNK_BYTES];
        for number in 0..CHUNK_COUNT {
            self.framebuffer.read(number * COMPRESSION_CHUNK_BYTES, &mut piece);
            compressed.update(number, &piece);
        }
    }

    pub fn save(&self) -> SavedGraphics {
        self.prepare_save();
        let framebuffer = std::mem::take(&mut *locked(&self.framebuffer.compressed)).into_saved();
        SavedGraphics {
            version: Version,
            keyboard: self.ps2.save(),
            framebuffer,
            monitor_size: self.vga.display().monitor_size(),
        }
    }

    pub fn restore(&self, saved: SavedGraphics) -> Result<(), GraphicsError> {
        self.ps2.restore(saved.keyboard)?;
        self.vga.display().set_monitor_size(saved.monitor_size);
        for piece in saved.framebuffer.decompressed_chunks(CHUNK_COUNT) {
            let (number, piece) = piece.ok_or(GraphicsError::InvalidFramebuffer)?;
            let destination =
                self.framebuffer.memory.get_slice(number * COMPRESSION_CHUNK_BYTES, COMPRESSION_CHUNK_BYTES);
            destination.map_err(|_| GraphicsError::InvalidFramebuffer)?.copy_from(&piece);
        }
        Ok(())
    }
}

struct Framebuffer {
    vm: Arc<KvmVm>,
    memory: Arc<MmapRegion>,
    slot: Mutex<Slot>,
    /// The compressed framebuffer, while a save is in progress.
    compressed: Mutex<CompressedChunks>,
}

#[derive(Default)]
struct Slot {
    base: Option<u64>,
    logs_dirty_pages: bool,
    /// Set when the slot is remapped: KVM's dirty log covers only later writes.
    needs_full_redraw: bool,
}

const CHUNK_COUNT: usize = FRAMEBUFFER_BYTES / COMPRESSION_CHUNK_BYTES;

impl Framebuffer {
    fn map(&self, slot: &Slot) {
        if let Err(error) = self.vm.map_framebuffer(slot.base, &self.memory, slot.logs_dirty_pages) {
            // The guest can still access the framebuffer, with a VM exit each time.
            tracing::error!(%error, "cannot map the framebuffer; guest graphics will be slow");
        }
    }

    fn read(&self, offset: usize, piece: &mut [u8]) {
        if let Ok(memory) = self.memory.get_slice(offset, piece.len()) {
            memory.copy_to(piece);
        }
    }
}

impl FramebufferSlot for Framebuffer {
    fn set_base(&self, base: Option<u64>) {
        let mut slot = locked(&self.slot);
        (slot.base, slot.needs_full_redraw) = (base, true);
        self.map(&slot);
    }
}

impl DamageTracker for Framebuffer {
    fn set_tracking(&self, is_watched: bool) {
        let mut slot = locked(&self.slot);
        (slot.logs_dirty_pages, slot.needs_full_redraw) = (is_watched, true);
        self.map(&slot);
    }

    fn take(&self, pages: &mut PageBitmap) {
        let mut slot = locked(&self.slot);
        let dirty_bitmap = slot.base.and_then(|_| self.vm.take_framebuffer_dirty_pages(FRAMEBUFFER_BYTES).ok());
        match dirty_bitmap {
            Some(dirty_bitmap) if !std::mem::take(&mut slot.needs_full_redraw) => {
                pages.0.iter_mut().zip(dirty_bitmap).for_each(|(pages, dirty_word)| *pages |= dirty_word);
            }
            Some(_) => *pages = PageBitmap::ALL,
            None => {}
        }
    }
}

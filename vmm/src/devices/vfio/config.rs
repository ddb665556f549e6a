//! The guest's view of a host device's configuration space. Each byte is either emulated or passed through.
//!
//! This filter only makes the device fit the guest's bus. The kernel's own filter protects the host.

use std::ops::Range;

use super::bars::HostBar;
use super::capabilities::{Capabilities, HEADER_BYTES, MSIX_CAPABILITY_BYTES, MsiLayout, dword};
use crate::pci::config_space::{ConfigSpace, Identity, command, register};
use crate::pci::express::{self, offset as express_offset};
use crate::pci::intx::PIN_A;
use crate::pci::msix;

pub(super) const MSI_ENABLE: u16 = 1;
/// The base 2 logarithm of the number of enabled vectors.
pub(super) const MSI_VECTORS: u16 = 0x70;
/// The number of supported vectors, 64-bit addresses and masking.
const MSI_FEATURES: u16 = 0x018e;
/// 0 is D0.
pub(super) const POWER_STATE: u16 = 0b11;

const CACHE_LINE_SIZE: u16 = 0x0c;
const WRITE_AND_INVALIDATE: u16 = 1 << 4;
const CLASS_NETWORK: u8 = 0x02;
const EXPRESS_TYPE: u16 = 0xf0;
const EXPRESS_TYPE_INTEGRATED: u16 = 0x90;
const FUNCTION_RESET_CAPABLE: u32 = 1 << 28;
/// The link to the next extended capability.
const EXTENDED_NEXT: u32 = 0xfff0_0000;

#[derive(Clone)]
pub(super) struct ConfigFilter {
    /// The emulated registers, and a copy of the power state.
    pub space: ConfigSpace,
    emulated: Vec<Range<u16>>,
    /// The headers of hidden extended capabilities, which become null capabilities so that the list stays intact.
    hidden_capability_headers: Vec<(u16, u32)>,
    /// The byte whose top bit starts a function level reset.
    flr_byte_offset: Option<u16>,
}

impl ConfigFilter {
    pub(crate) fn new(config: &[u8], capabilities: &Capabilities, bars: &[HostBar], has_intx: bool) -> Self {
        let word = |offset| dword(config, offset) as u16;
        let [revision, interface, subclass, class] = dword(config, register::REVISION).to_le_bytes();
        let mut space = ConfigSpace::endpoint(Identity {
            vendor: word(register::VENDOR_ID),
            device: word(register::DEVICE_ID),
            revision,
            class: [class, subclass, interface],
            subsystem: Some((word(register::SUBSYSTEM_VENDOR), word(register::SUBSYSTEM_ID))),
        });
        space.set_writable_u16(register::COMMAND, command::WRITABLE | command::IO | WRITE_AND_INVALIDATE);
        space.init_u8(register::CAPABILITIES, word(register::CAPABILITIES) as u8);
        // The guest sees a single-function device, and ACPI routes only pin A.
        space.init_u8(register::INTERRUPT_PIN, if has_intx { PIN_A } else { 0 });
        if class == CLASS_NETWORK {
            space.hide_interrupt_line();
        }
        bars.iter().for_each(|bar| bar.declare(&mut space));
        if let Some(offset) = capabilities.power_control {
            space.set_writable_u16(offset, POWER_STATE);
        }

        let header = [0..register::STATUS, register::REVISION..CACHE_LINE_SIZE, register::HEADER_TYPE..HEADER_BYTES];
        let hidden = &capabilities.hidden;
        let mut filter = Self {
            space,
            emulated: header.into_iter().chain(hidden.iter().cloned()).collect(),
            hidden_capability_headers: hidden
                .iter()
                .map(|it| (it.start, dword(config, it.start) & EXTENDED_NEXT))
                .collect(),
            flr_byte_offset: None,
        };
        if let Some(msi) = &capabilities.msi {
            filter.emulate_msi(config, msi);
        }
        if let Some(msix) = &capabilities.msix {
            filter.emulate_msix(config, msix.offset);
        }
        if let Some(offset) = capabilities.express {
            filter.adapt_express(config, offset);
        }
        filter
    }

    fn emulate_msi(&mut self, config: &[u8], msi: &MsiLayout) {
        let start = msi.control - 2;
        self.emulated.push(start..msi.end);
        self.space.init_u16(start, dword(config, start) as u16);
        self.space.init_u16(msi.control, dword(config, msi.control) as u16 & MSI_FEATURES);
        self.space.set_writable_u16(msi.control, MSI_ENABLE | MSI_VECTORS);
        self.space.set_writable_u32(msi.address, !3);
        self.space.set_writable_u16(msi.data, u16::MAX);
        if let Some(offset) = msi.address_high {
            self.space.set_writable_u32(offset, u32::MAX);
        }
        if let Some(offset) = msi.mask {
            self.space.set_writable_u32(offset, u32::MAX >> (32 - msi.max_vectors));
        }
    }

    fn emulate_msix(&mut self, config: &[u8], offset: u16) {
        let registers = offset..offset + MSIX_CAPABILITY_BYTES;
        registers.clone().step_by(4).for_each(|offset| self.space.init_u32(offset, dword(config, offset)));
        self.emulated.push(registers);
        let (control, writable) = (offset + msix::CONTROL, msix::CONTROL_ENABLE | msix::CONTROL_MASK_ALL);
        self.space.init_u16(control, self.space.u16(control) & !writable);
        self.space.set_writable_u16(control, writable);
    }

    fn adapt_express(&mut self, config: &[u8], capability_offset: u16) {
        if dword(config, capability_offset + express_offset::DEVICE_CAPABILITIES) & FUNCTION_RESET_CAPABLE != 0 {
            self.flr_byte_offset = Some(capability_offset + express_offset::DEVICE_CONTROL + 1);
        }
        let flags = dword(config, capability_offset + express_offset::CAPABILITIES) as u16;
        if flags & EXPRESS_TYPE != EXPRESS_TYPE_INTEGRATED {
            return;
        }
        // Behind a root port, an integrated endpoint must appear as an endpoint with a link.
        for (offset, value) in [
            (express_offset::CAPABILITIES, flags & !EXPRESS_TYPE),
            (express_offset::LINK_CAPABILITIES, express::LINK_SPEED_AND_WIDTH),
            (express_offset::LINK_STATUS, express::LINK_SPEED_AND_WIDTH),
        ] {
            self.space.init_u16(capability_offset + offset, value);
            self.emulated.push(capability_offset + offset..capability_offset + offset + 2);
        }
    }

    fn is_emulated(&self, offset: u16) -> bool {
        self.emulated.iter().any(|range| range.contains(&offset))
    }

    /// The part of an access within one dword that reaches the device. Emulated ranges consist of whole words, so it
    /// is contiguous.
    pub(crate) fn passthrough_range(&self, access: Range<u16>) -> Range<u16> {
        let mut unemulated = access.filter(|offset| !self.is_emulated(*offset));
        unemulated.next().map_or(0..0, |first| first..unemulated.next_back().unwrap_or(first) + 1)
    }

    /// Reads the emulated bytes of an access within one dword.
    pub(crate) fn read(&self, register: u16, data: &mut [u8]) {
        match self.hidden_capability_headers.iter().find(|(offset, _)| *offset == register & !3) {
            Some((_, header)) => crate::bus::read_registers(&header.to_le_bytes(), (register & 3).into(), data),
            None => self.space.read(register, data),
        }
    }

    pub(crate) fn starts_function_reset(&self, register: u16, data: &[u8]) -> bool {
        let byte = self.flr_byte_offset.and_then(|offset| data.get(usize::from(offset.checked_sub(register)?)));
        byte.is_some_and(|byte| (u16::from(*byte) << 8) & express::INITIATE_FUNCTION_RESET != 0)
    }
}

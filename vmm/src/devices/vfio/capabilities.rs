//! Parses a device's capability lists. A previous guest may have changed the device's firmware, so they are untrusted.

use std::ops::Range;

use crate::bus::read_registers;
use crate::pci::config_space::{CONFIG_BYTES, register};
use crate::pci::{express, msix};

const EXTENDED_ARI: u16 = 0x0e;
const EXTENDED_ATS: u16 = 0x0f;
const EXTENDED_SR_IOV: u16 = 0x10;
const EXTENDED_PRI: u16 = 0x13;
const EXTENDED_RESIZABLE_BAR: u16 = 0x15;
const EXTENDED_PASID: u16 = 0x1b;
const EXTENDED_VF_RESIZABLE_BAR: u16 = 0x24;
const POINTER_MASK: u16 = 0xfc;
const EXTENDED_POINTER_MASK: u16 = 0xffc;

const MSI_64_BIT: u32 = 1 << 7;
const MSI_MASKABLE: u32 = 1 << 8;
const MSIX_TABLE_SIZE_MASK: u32 = 0x7ff;

pub(super) const HEADER_BYTES: u16 = 0x40;
pub(super) const EXTENDED_CONFIG_BYTES: u16 = 0x1000;
pub(super) const MSIX_CAPABILITY_BYTES: u16 = 12;

const STATUS_HAS_CAPABILITIES: u32 = 1 << 4;
const POWER_ID: u8 = 0x01;
const POWER_BYTES: u16 = 8;
const MSI_ID: u8 = 0x05;

/// The ID and size of the extended capabilities that a guest cannot use: ARI, ATS, SR-IOV, PRI, resizable BARs, PASID
/// and resizable VF BARs.
const HIDDEN_EXTENDED_CAPABILITIES: [(u16, u16); 7] = [
    (EXTENDED_ARI, 8),
    (EXTENDED_ATS, 8),
    (EXTENDED_SR_IOV, 0x40),
    (EXTENDED_PRI, 0x10),
    (EXTENDED_RESIZABLE_BAR, 0x34),
    (EXTENDED_PASID, 8),
    (EXTENDED_VF_RESIZABLE_BAR, 0x34),
];

/// Reads 32 bits of a copy of configuration space. Bytes beyond its end are zero.
pub(super) fn dword(config: &[u8], offset: u16) -> u32 {
    let mut bytes = [0; 4];
    read_registers(config, offset.into(), &mut bytes);
    u32::from_le_bytes(bytes)
}

/// The register offsets of an MSI capability, which depend on its features.
#[derive(Debug, Clone, Copy)]
pub(super) struct MsiLayout {
    pub control: u16,
    pub address: u16,
    pub address_high: Option<u16>,
    pub data: u16,
    /// The pending bits follow the mask bits.
    pub mask: Option<u16>,
    pub end: u16,
    pub max_vectors: usize,
}

impl MsiLayout {
    fn parse(config: &[u8], offset: u16) -> Self {
        let control = dword(config, offset) >> 16;
        let (is_64_bit, is_maskable) = (control & MSI_64_BIT != 0, control & MSI_MASKABLE != 0);
        let data = offset + if is_64_bit { 12 } else { 8 };
        Self {
            control: offset + 2,
            address: offset + 4,
            address_high: is_64_bit.then_some(offset + 8),
            data,
            mask: is_maskable.then_some(data + 4),
            end: data + if is_maskable { 12 } else { 4 },
            max_vectors: 1 << ((control >> 1) & 7).min(5),
        }
    }
}

/// A part of a BAR.
#[derive(Debug, Clone)]
pub(super) struct BarSection {
    pub bar: u8,
    pub range: Range<u64>,
}

impl BarSection {
    pub(crate) fn overlaps(&self, bar: u8, offset: u64, len: usize) -> bool {
        bar == self.bar && offset < self.range.end && offset.saturating_add(len as u64) > self.range.start
    }
}

#[derive(Debug, Clone)]
pub(super) struct MsixLayout {
    pub offset: u16,
    pub vectors: usize,
    pub table: BarSection,
    pub pending: BarSection,
}

impl MsixLayout {
    fn parse(config: &[u8], offset: u16) -> Self {
        let vectors = u64::from((dword(config, offset) >> 16) & MSIX_TABLE_SIZE_MASK) + 1;
        let section = |register: u16, bytes: u64| {
            let value = u64::from(dword(config, register));
            BarSection { bar: value as u8 & 7, range: value & !7..(value & !7) + bytes }
        };
        Self {
            offset,
            vectors: vectors as usize,
            table: section(offset + 4, vectors * msix::ENTRY_BYTES),
            pending: section(offset + 8, vectors.div_ceil(64) * 8),
        }
    }
}

/// The capabilities that the VMM emulates, observes or hides.
#[derive(Debug, Default)]
pub(super) struct Capabilities {
    /// The offset of the power management control register.
    pub power_control: Option<u16>,
    pub express: Option<u16>,
    pub msi: Option<MsiLayout>,
    pub msix: Option<MsixLayout>,
    pub hidden: Vec<Range<u16>>,
}

impl Capabilities {
    /// Returns `None` if a capability exceeds conventional configuration space.
    pub(crate) fn parse(config: &[u8]) -> Option<Self> {
        let mut capabilities = Self::default();
        let has_list = dword(config, register::STATUS) & STATUS_HAS_CAPABILITIES != 0;
        let first_offset = if has_list { dword(config, register::CAPABILITIES) as u16 & POINTER_MASK } else { 0 };
        for offset in walk_capability_list(first_offset, HEADER_BYTES, |offset| {
            (dword(config, offset) >> 8) as u16 & POINTER_MASK
        }) {
            let end = match dword(config, offset) as u8 {
                POWER_ID => {
                    capabilities.power_control = Some(offset + 4);
                    offset + POWER_BYTES
                }
                MSI_ID => capabilities.msi.insert(MsiLayout::parse(config, offset)).end,
                msix::CAPABILITY_ID => {
                    capabilities.msix.insert(MsixLayout::parse(config, offset)).offset + MSIX_CAPABILITY_BYTES
                }
                express::CAPABILITY_ID => *capabilities.express.insert(offset) + express::offset::SLOT_CAPABILITIES,
                _ => offset,
            };
            if usize::from(end) > CONFIG_BYTES {
                return None;
            }
        }

        let first_offset = CONFIG_BYTES as u16;
        let extended_offsets = walk_capability_list(first_offset, first_offset, |offset| {
            (dword(config, offset) >> 20) as u16 & EXTENDED_POINTER_MASK
        });
        for &offset in &extended_offsets {
            if let Some((_, bytes)) =
                HIDDEN_EXTENDED_CAPABILITIES.iter().find(|(id, _)| *id == dword(config, offset) as u16)
            {
                // The size of the capabilities for resizable BARs is only an upper bound.
                let end =
                    extended_offsets.iter().copied().filter(|other| *other > offset).fold(offset + bytes, u16::min);
                capabilities.hidden.push(offset..end);
            }
        }
        Some(capabilities)
    }
}

/// The offsets in a linked list, up to its end or its first cycle.
fn walk_capability_list(mut offset: u16, min_offset: u16, next: impl Fn(u16) -> u16) -> Vec<u16> {
    let mut offsets = Vec::new();
    while offset >= min_offset && !offsets.contains(&offset) {
        offsets.push(offset);
        offset = next(offset);
    }
    offsets
}

//! The controller's state, and the side effects of register accesses. No I/O and no guest memory.

use pnet_base::MacAddr;
use serde::{Deserialize, Serialize};

use super::interrupts::{Interrupts, LSC, MDAC, OTHER};
use super::offload::{ContextsByKind, OffloadContext};
use super::phy::{self, Phy};
use super::registers::*;
use super::{nvm, statistics};

const MDIC_REGISTER_SHIFT: u32 = 16;
const MDIC_PHY_SHIFT: u32 = 21;
const MDIC_OPCODE_SHIFT: u32 = 26;
const PBA_RECEIVE_MASK: u32 = 0x3f;

/// Full duplex at 1000 Mb/s, both as set and as detected.
const STATUS_SPEED_AND_DUPLEX: u32 = 0x0281;
const STATUS_LU: u32 = 1 << 1;
const STATUS_GIO_MASTER_ENABLE: u32 = 1 << 19;
/// The pins of the serial interface, write enable and the access request.
const EECD_WRITABLE: u32 = 0x0077;
const EECD_REQ: u32 = 1 << 6;
const EECD_GNT: u32 = 1 << 7;
/// An NVM is present and has been loaded.
const EECD_PRES_AUTO_RD: u32 = 0b11 << 8;
const EERD_START: u32 = 1 << 0;
const EERD_DONE: u32 = 1 << 1;
const EERD_ADDRESS: u32 = 0xfffc;
/// Configuration is done, in the bit of the 82574 and in that of its predecessors.
const EEMNGCTL_CFG_DONE: u32 = 1 << 31 | 1 << 18;
/// ASDCHK and EE_RST.
const CTRL_EXT_SELF_CLEARING: u32 = 0b11 << 12;
const MDIC_DATA: u32 = 0xffff;
const MDIC_WRITE: u32 = 1;
const MDIC_READ: u32 = 2;
const MDIC_READY: u32 = 1 << 28;
const MDIC_INTERRUPT: u32 = 1 << 29;
const MDIC_ERROR: u32 = 1 << 30;
const SWSM_SMBI: u32 = 1 << 0;
/// The packet buffer, which PBA divides between receive and transmit.
const PACKET_BUFFER_KIB: u32 = 40;

/// The registers that are not zero after a reset.
const REGISTER_DEFAULTS: [(u32, u32); 11] = [
    // Full duplex, link up, 1000 Mb/s.
    (CTRL, 0x0010_0241),
    (VET, 0x8100),
    (TIPG, 0x0060_2008),
    (LEDCTL, 0x0006_8302),
    (EXTCNF_CTRL, 0x0008),
    (PBA, PACKET_BUFFER_KIB / 2),
    (PBS, PACKET_BUFFER_KIB),
    (PSRCTL, 0x0004_0402),
    (TX_RINGS[0] + RING_TARC, 0x0403),
    (TX_RINGS[1] + RING_TARC, 0x0403),
    (RXCSUM, 0x0300),
];

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Controller {
    pub registers: Registers,
    pub interrupts: Interrupts,
    /// The latest offload context of each transmit queue.
    pub contexts: [OffloadContext; 2],
    #[serde(default, skip_serializing_if = "has_no_context")]
    pub contexts_by_kind: [ContextsByKind; 2],
    #[serde(skip)]
    pub is_machine_version_3: bool,
    /// The address in the NVM.
    pub mac: MacAddr,
    /// The link state that the driver sees.
    pub link_up: bool,
    phy: Phy,
    /// The link was renegotiated, and the driver has not been notified yet.
    renegotiated: bool,
}

fn has_no_context(queues: &[ContextsByKind; 2]) -> bool {
    *queues == [ContextsByKind::default(); 2]
}

impl Controller {
    pub(crate) fn new(mac: MacAddr, is_machine_version_3: bool, link_up: bool) -> Self {
        let mut registers = Registers::default();
        for (offset, value) in REGISTER_DEFAULTS {
            registers.set(offset, value);
        }
        let [a, b, c, d, e, f] = mac.octets();
        registers.set(RAL, u32::from_le_bytes([a, b, c, d]));
        registers.set(RAH, u32::from_le_bytes([e, f, 0, 0]) | RAH_AV);
        let (interrupts, contexts, contexts_by_kind, phy) = Default::default();
        Self {
            registers,
            interrupts,
            contexts,
            contexts_by_kind,
            is_machine_version_3,
            mac,
            link_up,
            phy,
            renegotiated: false,
        }
    }

    pub(crate) fn set_link(&mut self, up: bool) {
        if std::mem::replace(&mut self.link_up, up) != up {
            self.interrupts.raise(LSC);
        }
    }

    pub(crate) fn read(&mut self, offset: u32, is_msix: bool) -> u32 {
        let stored = self.registers.get(offset);
        let bit_if = |condition: bool, bit: u32| if condition { bit } else { 0 };
        match offset {
            STATUS => {
                let is_master = !self.registers.has(CTRL, CTRL_GIO_MASTER_DISABLE);
                STATUS_SPEED_AND_DUPLEX | bit_if(self.link_up, STATUS_LU) | bit_if(is_master, STATUS_GIO_MASTER_ENABLE)
            }
            EECD => stored & EECD_WRITABLE | EECD_PRES_AUTO_RD | bit_if(stored & EECD_REQ != 0, EECD_GNT),
            EEMNGCTL => EEMNGCTL_CFG_DONE,
            // A write to the NVM completes without effect.
            EEWR => EERD_DONE,
            ICR => self.interrupts.read(&self.registers, is_msix),
            ICS => self.interrupts.peek(is_msix),
            IMS => self.interrupts.enabled(),
            PBA => {
                let receive_kib = stored & PBA_RECEIVE_MASK;
                receive_kib | PACKET_BUFFER_KIB.saturating_sub(receive_kib) << 16
            }
            SWSM => {
                // The reader that sees the bit clear has taken the semaphore.
                self.registers.set(SWSM, stored | SWSM_SMBI);
                stored
            }
            _ if STATISTICS.contains(&offset) => statistics::read(&mut self.registers, offset),
            _ => stored,
        }
    }

    pub(crate) fn write(&mut self, offset: u32, value: u32, is_msix: bool) {
        match offset {
            CTRL => self.write_control(value),
            CTRL_EXT => self.registers.set(CTRL_EXT, value & !CTRL_EXT_SELF_CLEARING),
            EERD => self.read_nvm(value),
            MDIC => self.access_phy(value),
            ICR => self.interrupts.acknowledge(value, &self.registers, is_msix),
            ICS => self.interrupts.raise(value),
            IMS => self.interrupts.enable(value),
            IMC => self.interrupts.disable(value),
            STATUS | FWSM => {}
            _ if STATISTICS.contains(&offset) => {}
            _ => self.registers.set(offset, value),
        }
        // Real negotiation takes seconds, so a driver expects its interrupt after it has initialized and cleared ICR.
        if self.renegotiated && self.interrupts.enabled() & (LSC | OTHER) != 0 {
            self.renegotiated = false;
            self.interrupts.raise(LSC);
        }
    }

    fn write_control(&mut self, value: u32) {
        if value & CTRL_PHY_RST != 0 {
            self.phy = Phy::default();
            self.renegotiated = true;
        }
        if value & CTRL_RST == 0 {
            return self.registers.set(CTRL, value & !CTRL_PHY_RST);
        }
        // A software reset keeps the PHY and the division of the packet buffer.
        let old = std::mem::replace(self, Self::new(self.mac, self.is_machine_version_3, self.link_up));
        self.registers.set(PBA, old.registers.get(PBA));
        (self.phy, self.renegotiated) = (old.phy, old.renegotiated);
    }

    fn read_nvm(&mut self, request: u32) {
        let address = request & EERD_ADDRESS;
        let word = u32::from(nvm::word(self.mac, self.is_machine_version_3, address as usize >> 2));
        let result = if request & EERD_START != 0 { word << 16 | EERD_DONE } else { 0 };
        self.registers.set(EERD, address | result);
    }

    fn access_phy(&mut self, request: u32) {
        let (register, address, operation) = (
            (request >> MDIC_REGISTER_SHIFT & 0x1f) as usize,
            request >> MDIC_PHY_SHIFT & 0x1f,
            request >> MDIC_OPCODE_SHIFT & 3,
        );
        let request = request & !MDIC_ERROR;
        let response = match (address, operation) {
            (phy::ADDRESS, MDIC_READ) => request & !MDIC_DATA | u32::from(self.phy.read(register, self.link_up)),
            (phy::ADDRESS, MDIC_WRITE) => {
                self.renegotiated |= self.phy.write(register, request as u16);
                request
            }
            _ => request | MDIC_ERROR,
        };
        self.registers.set(MDIC, response | MDIC_READY);
        if request & MDIC_INTERRUPT != 0 {
            self.interrupts.raise(MDAC);
        }
    }
}

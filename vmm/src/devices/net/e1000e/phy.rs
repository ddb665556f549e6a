//! The integrated PHY. Auto-negotiation completes at once, always at 1000 Mb/s full duplex.

use serde::{Deserialize, Serialize};

const STATUS_ABILITIES: u16 = 0x7949;
const STATUS_LINK_NEGOTIATED: u16 = 0x0024;
const CONTROL_AUTONEGOTIATE_GIGABIT_FULL: u16 = 0x1140;
const ADVERTISE_10_100_AND_PAUSE: u16 = 0x0de1;
const ADVERTISE_GIGABIT: u16 = 0x0300;
const PARTNER_10_100: u16 = 0x41e1;
const PARTNER_GIGABIT_AND_RECEIVERS_OK: u16 = 0x3c00;
const SUPPORTS_1000BASE_T: u16 = 0x3000;
const COPPER_GIGABIT_FULL_LINK_UP: u16 = 0xac08;

/// The PHY's address on the MDIO bus.
pub(crate) const ADDRESS: u32 = 1;

const CONTROL: usize = 0;
const STATUS: usize = 1;
const ID_HIGH: usize = 2;
const ID_LOW: usize = 3;
const ADVERTISEMENT: usize = 4;
const PARTNER_ABILITY: usize = 5;
const EXPANSION: usize = 6;
const GIGABIT_CONTROL: usize = 9;
const GIGABIT_STATUS: usize = 10;
const EXTENDED_STATUS: usize = 15;
/// The first register that depends on the selected page.
const COPPER_CONTROL: usize = 16;
const COPPER_STATUS: usize = 17;
const PAGE: usize = 22;
const OEM_BITS: usize = 25;

const CONTROL_RESTART_NEGOTIATION: u16 = 1 << 9;
const CONTROL_RESET: u16 = 1 << 15;
const OEM_RESTART_NEGOTIATION: u16 = 1 << 10;

/// The registers of page 0. The other pages tune analog parts and LEDs, and read as zero.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Phy([u16; 32]);

impl Default for Phy {
    fn default() -> Self {
        let mut registers = [0; 32];
        // Auto-negotiation, full duplex, 1000 Mb/s.
        registers[CONTROL] = CONTROL_AUTONEGOTIATE_GIGABIT_FULL;
        // All speeds and both kinds of pause.
        registers[ADVERTISEMENT] = ADVERTISE_10_100_AND_PAUSE;
        registers[GIGABIT_CONTROL] = ADVERTISE_GIGABIT;
        // Automatic crossover and downshift.
        registers[COPPER_CONTROL] = 0x3360;
        Self(registers)
    }
}

impl Phy {
    /// `register` is below 32.
    pub(crate) fn read(&self, register: usize, link_up: bool) -> u16 {
        let with_link = |bits| if link_up { bits } else { 0 };
        match register {
            _ if self.is_on_other_page(register) => 0,
            // The abilities; with a link, also "link up" and "negotiation complete".
            STATUS => STATUS_ABILITIES | with_link(STATUS_LINK_NEGOTIATED),
            ID_HIGH => 0x0141,
            ID_LOW => 0x0cb1,
            // All speeds, no pause frames.
            PARTNER_ABILITY => with_link(PARTNER_10_100),
            EXPANSION => 0x0004 | with_link(0x0001),
            // Both receivers work, and the partner supports 1000 Mb/s.
            GIGABIT_STATUS => with_link(PARTNER_GIGABIT_AND_RECEIVERS_OK),
            EXTENDED_STATUS => SUPPORTS_1000BASE_T,
            // 1000 Mb/s, full duplex, resolved, link up.
            COPPER_STATUS => with_link(COPPER_GIGABIT_FULL_LINK_UP),
            _ => self.0[register],
        }
    }

    /// `register` is below 32. Returns whether the write renegotiates the link.
    pub(crate) fn write(&mut self, register: usize, value: u16) -> bool {
        let self_clearing = match register {
            _ if self.is_on_other_page(register) => return false,
            CONTROL => CONTROL_RESET | CONTROL_RESTART_NEGOTIATION,
            OEM_BITS => OEM_RESTART_NEGOTIATION,
            _ => 0,
        };
        self.0[register] = value & !self_clearing;
        value & self_clearing != 0
    }

    fn is_on_other_page(&self, register: usize) -> bool {
        register >= COPPER_CONTROL && register != PAGE && self.0[PAGE] & 0xff != 0
    }
}

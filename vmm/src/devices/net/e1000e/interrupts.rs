//! Interrupt causes and their mask (ICR and IMS), and the messages that they produce.

use serde::{Deserialize, Serialize};

use super::registers::*;

const RECEIVER_OVERRUN: u32 = 1 << 6;
const SMALL_PACKET_ACK_AND_MANAGEMENT: u32 = 0b111 << 16;
const IVAR_VECTOR_MASK: u32 = 7;

pub(crate) const TXDW: u32 = 1 << 0;
pub(crate) const TXQE: u32 = 1 << 1;
pub(crate) const LSC: u32 = 1 << 2;
pub(crate) const RXDMT0: u32 = 1 << 4;
pub(crate) const RXT0: u32 = 1 << 7;
pub(crate) const MDAC: u32 = 1 << 9;
pub(crate) const RXQ0: u32 = 1 << 20;
pub(crate) const TXQ: [u32; 2] = [1 << 22, 1 << 23];
pub(crate) const OTHER: u32 = 1 << 24;
const INT_ASSERTED: u32 = 1 << 31;

/// The causes that [`OTHER`] summarizes: LSC, RXO, MDAC, SRPD, ACK and MNG.
const OTHER_CAUSES: u32 = LSC | RECEIVER_OVERRUN | MDAC | SMALL_PACKET_ACK_AND_MANAGEMENT;
/// The four queues and [`OTHER`], in the order of their IVAR entries. They exist only with MSI-X.
const MSIX_CAUSES: u32 = 0b11111 * RXQ0;
pub(crate) const MSIX_VECTORS: u16 = 5;
const IVAR_VALID: u32 = 1 << 3;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Interrupts {
    causes: u32,
    enabled: u32,
    /// The pending causes for which a message was sent. Not saved, because a message in flight is lost in a migration.
    #[serde(skip)]
    signaled: u32,
}

impl Interrupts {
    pub(crate) fn raise(&mut self, causes: u32) {
        self.causes |= causes & !INT_ASSERTED;
        if causes & OTHER_CAUSES != 0 {
            self.causes |= OTHER;
        }
    }

    pub(crate) fn enabled(&self) -> u32 {
        self.enabled
    }

    pub(crate) fn enable(&mut self, causes: u32) {
        self.enabled |= causes & !INT_ASSERTED;
    }

    pub(crate) fn disable(&mut self, causes: u32) {
        self.enabled &= !causes;
    }

    /// The value of ICR, without the side effects of reading it.
    pub(crate) fn peek(&self, is_msix: bool) -> u32 {
        let causes = if is_msix { self.causes } else { self.causes & !MSIX_CAUSES };
        // Drivers ignore a value without INT_ASSERTED. A read clears masked causes too, so it is set for those as well.
        if causes == 0 { 0 } else { causes | INT_ASSERTED }
    }

    /// Reads ICR, which acknowledges the causes.
    pub(crate) fn read(&mut self, registers: &Registers, is_msix: bool) -> u32 {
        let value = self.peek(is_msix);
        self.auto_mask(registers, is_msix);
        // A queue whose message clears its cause must still get that message.
        self.causes &= if is_msix { registers.get(EIAC) & MSIX_CAUSES & !OTHER } else { 0 };
        value
    }

    /// Writes ICR, which acknowledges the given causes.
    pub(crate) fn acknowledge(&mut self, causes: u32, registers: &Registers, is_msix: bool) {
        self.auto_mask(registers, is_msix);
        // Windows acknowledges only the summary bit.
        let other_causes = if is_msix && causes & OTHER != 0 { OTHER_CAUSES } else { 0 };
        self.causes &= !(causes | other_causes);
    }

    fn auto_mask(&mut self, registers: &Registers, is_msix: bool) {
        if registers.has(CTRL_EXT, CTRL_EXT_IAME) && self.peek(is_msix) & self.enabled != 0 {
            self.disable(registers.get(IAM));
        }
    }

    /// The level of the INTx line.
    pub(crate) fn is_asserted(&self) -> bool {
        self.causes & self.enabled & !MSIX_CAUSES != 0
    }

    /// Whether an MSI message is due.
    pub(crate) fn take_msi(&mut self) -> bool {
        self.take_new_causes(!MSIX_CAUSES) != 0
    }

    /// The bitmap of MSI-X vectors that are due. Sending them clears (EIAC) and masks (IAM) their causes.
    pub(crate) fn take_msix(&mut self, registers: &Registers) -> u8 {
        let new_causes = self.take_new_causes(MSIX_CAUSES);
        if new_causes == 0 {
            return 0;
        }
        self.causes &= !(new_causes & registers.get(EIAC));
        if registers.has(CTRL_EXT, CTRL_EXT_EIAME) {
            self.disable(new_causes & registers.get(IAM));
        }
        self.signaled &= self.causes & self.enabled;
        vectors_of(new_causes, registers)
    }

    fn take_new_causes(&mut self, mask: u32) -> u32 {
        let pending = self.causes & self.enabled & mask;
        pending & !std::mem::replace(&mut self.signaled, pending)
    }
}

/// The bitmap of MSI-X vectors to which IVAR assigns any of `causes`.
pub(crate) fn vectors_of(causes: u32, registers: &Registers) -> u8 {
    let entries = (0..MSIX_VECTORS).filter(|n| causes & (RXQ0 << n) != 0).map(|n| registers.get(IVAR) >> (4 * n));
    entries.filter(|entry| entry & IVAR_VALID != 0).fold(0, |vectors, entry| vectors | 1 << (entry & IVAR_VECTOR_MASK))
}

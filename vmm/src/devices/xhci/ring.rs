//! A ring that the driver fills: commands, or the transfers of an endpoint (xHCI 1.1, 4.9).

use serde::{Deserialize, Serialize};

use super::trb::{Fault, TRB_BYTES, Trb, flag, kind};
use crate::memory::GuestMemory;

/// Maximum TRBs processed per register access. Far more than drivers queue for this controller, and it stops a ring
/// that loops.
pub(super) const MAX_TRBS: u32 = 4096;

/// The remaining work budget of one access.
pub struct TrbBudget(u32);

impl Default for TrbBudget {
    fn default() -> Self {
        Self(MAX_TRBS)
    }
}

impl TrbBudget {
    fn take(&mut self) -> Result<(), Fault> {
        self.0 = self.0.checked_sub(1).ok_or(Fault::TooManyTrbs)?;
        Ok(())
    }
}

/// The controller's position in a ring. Copied to peek ahead.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ring {
    pub next: u64,
    /// The cycle bit of the TRBs that the driver has submitted.
    pub cycle: bool,
}

/// A TRB with its address.
pub type AddressedTrb = (u64, Trb);

impl Ring {
    /// Creates a position from an address that includes the cycle bit, as in contexts and commands.
    pub fn from_pointer(pointer: u64) -> Self {
        Self { next: pointer & !0xf, cycle: pointer & 1 != 0 }
    }

    pub fn pointer(self) -> u64 {
        self.next | u64::from(self.cycle)
    }

    /// Returns the next TRB, or `None` if the driver has submitted no more.
    pub fn next_trb(&mut self, memory: &GuestMemory, budget: &mut TrbBudget) -> Result<Option<AddressedTrb>, Fault> {
        loop {
            budget.take()?;
            let trb_address = self.next;
            let Some(trb) = Trb::load(memory, trb_address, self.cycle)? else {
                return Ok(None);
            };
            if trb.kind() != kind::LINK {
                self.next = trb_address.wrapping_add(TRB_BYTES);
                return Ok(Some((trb_address, trb)));
            }
            self.next = trb.parameter & !0xf;
            self.cycle ^= trb.has(flag::TOGGLE);
        }
    }

    /// Returns the chains of the next control transfer, if the driver has submitted all its stages.
    pub(super) fn control_stages(
        &mut self,
        memory: &GuestMemory,
        budget: &mut TrbBudget,
    ) -> Result<Option<Vec<Vec<AddressedTrb>>>, Fault> {
        let mut stages = Vec::new();
        while let Some(stage) = self.next_chain(memory, budget)? {
            let continues = stage[0].1.kind() == if stages.is_empty() { kind::SETUP_STAGE } else { kind::DATA_STAGE };
            stages.push(stage);
            if !continues || stages.len() == 3 {
                return Ok(Some(stages));
            }
        }
        Ok(None)
    }

    /// Returns the next chain of at least one TRB, if the driver has submitted all of it.
    pub fn next_chain(
        &mut self,
        memory: &GuestMemory,
        budget: &mut TrbBudget,
    ) -> Result<Option<Vec<AddressedTrb>>, Fault> {
        let mut chain = Vec::new();
        loop {
            let Some(block) = self.next_trb(memory, budget)? else {
                return Ok(None);
            };
            chain.push(block);
            if !block.1.has(flag::CHAIN) {
                return Ok(Some(chain));
            }
        }
    }
}

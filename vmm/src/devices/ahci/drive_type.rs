//! The interface between the controller and the type of drive on its ports.

use super::fis::TaskFileFields;

/// The part of a port that depends on its drive: the commands in progress, and the controller's parameters.
///
/// A guest can observe every parameter, so changing one needs a new machine type (docs/design/ahci.md).
pub trait DriveType {
    /// The task file after a reset, and the value of `PxSIG`.
    const SIGNATURE: TaskFileFields;
    /// Whether `CAP.SNCQ` is set and `PxSACT` is implemented.
    const HAS_NCQ: bool;
    /// Whether `CAP.PMD` is set.
    const HAS_MULTI_BLOCK_PIO: bool;
    /// Whether commands, received FISes and MSIs wait for Bus Master Enable.
    const NEEDS_BUS_MASTER: bool;
    /// Whether `PxCMD.CCS` advances after each command, selects the next one, and is cleared by a stop. Otherwise the
    /// lowest slot runs first, and `PxCMD.CCS` keeps the last slot.
    const HAS_ROUND_ROBIN_SLOTS: bool;
    /// Whether issuing a command sets BSY in the stored status. Otherwise BSY is derived from `PxCI` on each read.
    const LATCHES_BUSY: bool;
    /// Whether a COMRESET completes only when `PxSCTL.DET` changes from 1 to 0, as opposed to any other value.
    const COMRESET_ENDS_ONLY_AT_ZERO: bool;
    /// Whether a signature FIS that has waited for `PxCMD.FRE` has the current status and error, or those of the reset.
    const SIGNATURE_HAS_CURRENT_STATUS: bool;

    /// Cancels the commands in progress. Returns true if their I/O can still access guest memory. The port then stays
    /// busy until its `finish_cancellation` is called.
    fn begin_cancel(&mut self) -> bool;

    /// Handles a soft reset, a COMRESET or an HBA reset.
    fn reset(&mut self) {}
}

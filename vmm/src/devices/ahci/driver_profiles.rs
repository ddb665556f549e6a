//! How Windows' storahci and FreeBSD's ahci(4) reset a controller and recover from a command timeout, with their time
//! limits. Comments name the drivers' functions.

use super::testing::{CR, FR, FRE, GHC, PX_CMD, PX_IE, PX_IS, PX_SCTL, PX_SERR, PX_SSTS, PX_TFD, ST};
use crate::pci::PciFunction;

const ABAR_INDEX: u8 = 5;
const GHC_RESET: u32 = 1;
const GHC_INTERRUPT_ENABLE: u32 = 2;
const GHC_AHCI_ENABLE: u32 = 1 << 31;
const SCTL_DET: u32 = 0xf;
const DET_COMRESET: u32 = 1;

const CLO: u32 = 1 << 3;
const BSY_OR_DRQ: u32 = 0x88;
/// The guest time that one call of [`PortDriver::delay`] stands for.
const DELAY_MS: u32 = 20;

#[derive(Debug, Clone, Copy)]
pub(crate) enum AhciProfile {
    Storahci,
    FreeBsd,
}

impl AhciProfile {
    pub(crate) const ALL: [Self; 2] = [Self::Storahci, Self::FreeBsd];
}

/// The driver of port 0. An error is the reason for which it gives up the drive.
pub(crate) struct PortDriver<'a> {
    pub profile: AhciProfile,
    pub function: &'a dyn PciFunction,
    /// Lets the device run between two polls. Like a vCPU, it must not return while the guest is paused.
    pub delay: &'a dyn Fn(),
}

impl PortDriver<'_> {
    fn read(&self, register: u64) -> u32 {
        let mut data = [0; 4];
        self.function.bar_read(ABAR_INDEX, register, &mut data);
        u32::from_le_bytes(data)
    }

    fn write(&self, register: u64, value: u32) {
        self.function.bar_write(ABAR_INDEX, register, &value.to_le_bytes());
    }

    fn update(&self, register: u64, clear: u32, set: u32) {
        self.write(register, self.read(register) & !clear | set);
    }

    pub(crate) fn wait_until_clear(&self, register: u64, bits: u32, limit_ms: u32) -> Result<(), String> {
        for _ in 0..limit_ms / DELAY_MS {
            if self.read(register) & bits == 0 {
                return Ok(());
            }
            (self.delay)();
        }
        Err(format!("{:?}: bits {bits:#x} of register {register:#x} stay set for {limit_ms} ms", self.profile))
    }

    /// AhciAdapterReset, ahci_ctlr_reset.
    pub(crate) fn reset_controller(&self) -> Result<(), String> {
        self.update(GHC, 0, GHC_RESET);
        self.wait_until_clear(GHC, GHC_RESET, 1000)?;
        self.write(GHC, GHC_AHCI_ENABLE | GHC_INTERRUPT_ENABLE);
        self.start()
    }

    /// AhciPortReset, ahci_reset. Both drivers return the buffers of the timed-out commands to their owners, in
    /// `release_buffers`, even if the port has not stopped.
    pub(crate) fn recover_from_timeout(&self, release_buffers: impl FnOnce()) -> Result<(), String> {
        let is_stopped = self.stop().is_ok();
        match self.profile {
            AhciProfile::Storahci => {
                self.reset_link();
                release_buffers();
                // P_Running tries once more, and then marks the port StartFailed.
                if !is_stopped {
                    self.stop()?;
                }
            }
            AhciProfile::FreeBsd => {
                release_buffers();
                self.reset_link();
            }
        }
        self.start()
    }

    /// P_NotRunning, ahci_stop.
    fn stop(&self) -> Result<(), String> {
        self.update(PX_CMD, ST, 0);
        match self.profile {
            AhciProfile::Storahci => {
                if self.read(PX_TFD) & BSY_OR_DRQ != 0 {
                    self.update(PX_CMD, 0, CLO);
                }
                self.wait_until_clear(PX_CMD, CR, 500)?;
                self.update(PX_CMD, FRE, 0);
                self.wait_until_clear(PX_CMD, FR, 500)
            }
            AhciProfile::FreeBsd => self.wait_until_clear(PX_CMD, CR, 500),
        }
    }

    /// AhciCOMRESET, ahci_sata_phy_reset.
    fn reset_link(&self) {
        self.update(PX_SCTL, SCTL_DET, DET_COMRESET);
        (self.delay)();
        self.update(PX_SCTL, SCTL_DET, 0);
        assert_eq!(self.read(PX_SSTS) & 0xf0f, 0x103, "the link is up and active");
        self.write(PX_SERR, u32::MAX);
    }

    /// P_Running_WaitOnFRE and P_Running_WaitOnBSYDRQ; ahci_wait_ready and ahci_start.
    fn start(&self) -> Result<(), String> {
        let ready_limit_ms = match self.profile {
            AhciProfile::Storahci => 1000,
            AhciProfile::FreeBsd => 31_000,
        };
        self.update(PX_CMD, 0, FRE);
        self.wait_until_clear(PX_TFD, BSY_OR_DRQ, ready_limit_ms)?;
        self.write(PX_IS, u32::MAX);
        self.write(PX_IE, u32::MAX);
        self.update(PX_CMD, 0, ST);
        Ok(())
    }
}

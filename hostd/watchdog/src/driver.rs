//! Configures a watchdog driver so that nothing happens while it is pinged every second, and the host is reset at most
//! [`TIMEOUT`] after the last ping. The interface is that of Linux's `Documentation/watchdog/watchdog-api.rst`.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

use nix::errno::Errno;

use crate::device::{DeviceError, TIMEOUT, set_timeout};

/// Intel's TCO timer resets the host at its second expiry. `iTCO_wdt` allows for that only on version 1 of the
/// hardware, so on later versions the reset can take twice the timeout.
const INTEL_TCO: &str = "iTCO_wdt";

/// Leaves room for one late ping, even if Intel's TCO timer resets at its first expiry and loses a tick of 0.6 s.
const MIN_TIMEOUT_SECONDS: i32 = 3;

/// `struct watchdog_info` of `linux/watchdog.h`.
#[repr(C)]
#[derive(Default)]
pub(crate) struct WatchdogInfo {
    options: u32,
    firmware_version: u32,
    identity: [u8; 32],
}

nix::ioctl_read!(get_support, b'W', 0, WatchdogInfo);
nix::ioctl_readwrite!(set_pretimeout, b'W', 8, nix::libc::c_int);
nix::ioctl_read!(get_pretimeout, b'W', 9, nix::libc::c_int);

/// The ioctls of an open watchdog device. Times are in seconds.
pub(crate) trait Driver {
    fn identity(&self) -> nix::Result<String>;
    /// Returns the timeout that the driver has chosen.
    fn set_timeout(&self, seconds: i32) -> nix::Result<i32>;
    /// How long before the reset the driver raises an interrupt; 0 for never.
    fn pretimeout(&self) -> nix::Result<i32>;
    fn set_pretimeout(&self, seconds: i32) -> nix::Result<()>;
}

impl Driver for File {
    fn identity(&self) -> nix::Result<String> {
        let mut info = WatchdogInfo::default();
        // SAFETY: WDIOC_GETSUPPORT writes one `watchdog_info`.
        unsafe { get_support(self.as_raw_fd(), &mut info) }?;
        let name = info.identity.split(|byte| *byte == 0).next().unwrap_or_default();
        Ok(String::from_utf8_lossy(name).into_owned())
    }

    fn set_timeout(&self, mut seconds: i32) -> nix::Result<i32> {
        // SAFETY: WDIOC_SETTIMEOUT reads and writes one int.
        unsafe { set_timeout(self.as_raw_fd(), &mut seconds) }?;
        Ok(seconds)
    }

    fn pretimeout(&self) -> nix::Result<i32> {
        let mut seconds = 0;
        // SAFETY: WDIOC_GETPRETIMEOUT writes one int.
        unsafe { get_pretimeout(self.as_raw_fd(), &mut seconds) }?;
        Ok(seconds)
    }

    fn set_pretimeout(&self, mut seconds: i32) -> nix::Result<()> {
        // SAFETY: WDIOC_SETPRETIMEOUT reads one int.
        unsafe { set_pretimeout(self.as_raw_fd(), &mut seconds) }.map(drop)
    }
}

/// Sets the timers of the device at `path`. After an error the device must not be used.
pub(crate) fn configure(driver: &impl Driver, path: &Path) -> Result<(), DeviceError> {
    let failed = |source| DeviceError::Open { path: path.to_owned(), source };
    let identity = driver.identity().map_err(|errno| failed(errno.into()))?;
    // Before the timeout is shortened, which brings the pretimeout's interrupt forward.
    disable_pretimeout(driver).map_err(|cause| {
        failed(io::Error::other(format!(
            "cannot disable the pretimeout of {identity}: {cause}; load the driver with pretimeout=0, or specify \
             another device under [watchdog] in hostd.toml"
        )))
    })?;
    let timeout = (TIMEOUT.as_secs() / expiries_before_reset(&identity)) as i32;
    match driver.set_timeout(timeout).map_err(|errno| failed(errno.into()))? {
        applied_seconds if applied_seconds == timeout => Ok(()),
        applied_seconds => Err(DeviceError::TimeoutRejected { path: path.to_owned(), applied_seconds }),
    }
}

/// How often the hardware counts down before it resets the host.
fn expiries_before_reset(identity: &str) -> u64 {
    if identity == INTEL_TCO { 2 } else { 1 }
}

/// Changes the timeout of a configured device, which also pings it. Returns the longest time from a ping to the reset:
/// `wanted`, or more if the device cannot do that.
pub(crate) fn change_timeout(driver: &impl Driver, requested: Duration) -> nix::Result<Duration> {
    let expiries = expiries_before_reset(&driver.identity()?);
    let max_seconds = (TIMEOUT.as_secs() / expiries) as i32;
    let seconds = (requested.as_secs().div_ceil(expiries) as i32).clamp(MIN_TIMEOUT_SECONDS, max_seconds);
    let applied_seconds = match driver.set_timeout(seconds) {
        Ok(applied_seconds) if (seconds..=max_seconds).contains(&applied_seconds) => applied_seconds,
        _ => driver.set_timeout(max_seconds)?,
    };
    Ok(Duration::from_secs(u64::from(applied_seconds.unsigned_abs()) * expiries))
}

/// `hpwdt` has a pretimeout of 9 s by default, and its NMI handler panics. With a timeout of 10 s that NMI is due 0.98 s
/// after a ping, which is before the next one.
fn disable_pretimeout(driver: &impl Driver) -> io::Result<()> {
    match driver.pretimeout() {
        // Drivers outside the watchdog core reject the ioctl if they have no pretimeout.
        Ok(0) | Err(Errno::ENOTTY | Errno::EOPNOTSUPP | Errno::EINVAL) => return Ok(()),
        Ok(_) => driver.set_pretimeout(0)?,
        Err(errno) => return Err(errno.into()),
    }
    match driver.pretimeout()? {
        0 => Ok(()),
        seconds => Err(io::Error::other(format!("the driver keeps it at {seconds} s"))),
    }
}

#[cfg(test)]
mod tests;

//! The watchdog device: a hardware watchdog, or else the kernel's `softdog`.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use thiserror::Error;

use crate::driver;

/// The longest time from the last ping to the reset of the host. Fencing by lease waits this long.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// Writing this before closing disarms the device (Linux, watchdog-api: *magic close*). A driver with `nowayout=1`
/// ignores it.
const MAGIC_CLOSE: &[u8] = b"V";
const MAX_DEVICES: usize = 16;

nix::ioctl_readwrite!(set_timeout, b'W', 6, nix::libc::c_int);

#[derive(Debug, Error)]
pub enum DeviceError {
    #[error("{path}: {source}")]
    Open { path: PathBuf, source: io::Error },
    #[error("{path} set a timeout of {applied_seconds} s instead of {} s", TIMEOUT.as_secs())]
    TimeoutRejected { path: PathBuf, applied_seconds: i32 },
    #[error(
        "cannot arm a watchdog ({0}); load a driver with `modprobe softdog`, and check that nothing else uses the \
         device (RuntimeWatchdogSec in /etc/systemd/system.conf)"
    )]
    NoUsableDevice(String),
}

/// An armed watchdog. Dropping it disarms it, unless it is to reset the host.
#[derive(Debug)]
pub struct Device {
    file: File,
    path: PathBuf,
    stays_armed_on_exit: bool,
    is_timeout_changed: bool,
    timeout: Duration,
}

impl Device {
    /// Arms the device configured in `hostd.toml`, or else the first available one. Hardware is preferred to `softdog`.
    pub fn arm(configured: Option<&Path>) -> Result<Device, DeviceError> {
        if let Some(path) = configured {
            return Device::open(path);
        }
        let first_attempt = Device::open_first_usable();
        if first_attempt.is_ok() {
            return first_attempt;
        }
        // Hardware drivers load by device ID, but `softdog` has to be loaded explicitly.
        let _ = Command::new("modprobe").arg("softdog").status();
        Device::open_first_usable()
    }

    fn open_first_usable() -> Result<Device, DeviceError> {
        let mut errors = Vec::new();
        for number in 0..MAX_DEVICES {
            let path = PathBuf::from(format!("/dev/watchdog{number}"));
            if !path.exists() {
                continue;
            }
            match Device::open(&path) {
                Ok(device) => return Ok(device),
                Err(error) => errors.push(error.to_string()),
            }
        }
        let why = if errors.is_empty() { "/dev/watchdog0 does not exist".to_owned() } else { errors.join("; ") };
        Err(DeviceError::NoUsableDevice(why))
    }

    fn open(path: &Path) -> Result<Device, DeviceError> {
        let failed = |source| DeviceError::Open { path: path.to_owned(), source };
        let file = OpenOptions::new().write(true).open(path).map_err(failed)?;
        // Opening armed the device. From here on, an error drops and disarms it.
        let device = Device::new(file, path);
        driver::configure(&device.file, path)?;
        Ok(device)
    }

    fn new(file: File, path: &Path) -> Device {
        Device { file, path: path.to_owned(), stays_armed_on_exit: false, is_timeout_changed: false, timeout: TIMEOUT }
    }

    /// A regular file in place of the device.
    #[cfg(test)]
    pub(crate) fn mock(path: &Path) -> Device {
        Device::new(File::create(path).unwrap(), path)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The longest time from a ping to the reset.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub fn ping(&mut self) -> io::Result<()> {
        self.file.write_all(b"\n")
    }

    /// Returns the longest time from a ping to the reset, which is more than `wanted` on some devices. This may ping.
    pub(crate) fn change_timeout(&mut self, requested: Duration) -> io::Result<Duration> {
        if requested == TIMEOUT && !self.is_timeout_changed {
            return Ok(TIMEOUT);
        }
        self.is_timeout_changed = true;
        self.timeout = driver::change_timeout(&self.file, requested)?;
        Ok(self.timeout)
    }

    /// Sets whether the device stays armed when this process exits.
    pub fn set_armed_on_exit(&mut self, stays_armed: bool) {
        self.stays_armed_on_exit = stays_armed;
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        if self.stays_armed_on_exit {
            return;
        }
        if let Err(error) = self.file.write_all(MAGIC_CLOSE) {
            tracing::error!(path = %self.path.display(), "cannot disarm the watchdog, so it will reset this host: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_disarms_the_device_unless_a_reset_is_due() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let written = || std::fs::read(file.path()).unwrap();
        let open = || Device::mock(file.path());
        let mut device = open();
        device.ping().unwrap();
        drop(device);
        assert_eq!(written(), b"\nV");
        let mut device = open();
        device.set_armed_on_exit(true);
        drop(device);
        assert_eq!(written(), b"", "a guest has overrun its lease, so the device stays armed");
        // A regular file is not a device, so setting the timeout fails.
        let error = Device::arm(Some(file.path())).unwrap_err();
        assert!(matches!(error, DeviceError::Open { .. }), "{error}");
        assert_eq!(written(), b"V", "an error after it was armed");
    }
}

//! The watchdog itself: a device of the hardware, or else the kernel's own (`softdog`).

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use thiserror::Error;

use crate::driver;

/// The longest time from the last ping to the reset of the host. Fencing by lease waits this long.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// What disarms a device that is then closed (Linux, watchdog-api: *magic close*). A driver with `nowayout=1` ignores it.
const DISARM: &[u8] = b"V";
const DEVICES: usize = 16;

nix::ioctl_readwrite!(set_timeout, b'W', 6, nix::libc::c_int);

#[derive(Debug, Error)]
pub enum DeviceError {
    #[error("{path}: {source}")]
    Open { path: PathBuf, source: io::Error },
    #[error("{path} takes {got} s for a timeout, and not {} s", TIMEOUT.as_secs())]
    Timeout { path: PathBuf, got: i32 },
    #[error(
        "no watchdog can be armed ({0}); load a driver: `modprobe softdog`, and see that nothing else uses the device (RuntimeWatchdogSec in /etc/systemd/system.conf)"
    )]
    NoneLeft(String),
}

/// An armed watchdog. Dropping it disarms it, unless it is to reset the host.
#[derive(Debug)]
pub struct Device {
    file: File,
    path: PathBuf,
    resets: bool,
}

impl Device {
    /// Arms the one that `hostd.toml` names, or the first that there is: hardware comes before the kernel's own.
    pub fn arm(configured: Option<&Path>) -> Result<Device, DeviceError> {
        if let Some(path) = configured {
            return Device::open(path);
        }
        let first = Device::first();
        if first.is_ok() {
            return first;
        }
        // Hardware drivers load by device ID, but `softdog` has to be loaded explicitly.
        let _ = Command::new("modprobe").arg("softdog").status();
        Device::first()
    }

    fn first() -> Result<Device, DeviceError> {
        let mut refused = Vec::new();
        for number in 0..DEVICES {
            let path = PathBuf::from(format!("/dev/watchdog{number}"));
            if !path.exists() {
                continue;
            }
            match Device::open(&path) {
                Ok(device) => return Ok(device),
                Err(error) => refused.push(error.to_string()),
            }
        }
        let why = if refused.is_empty() { "there is no /dev/watchdog0".to_owned() } else { refused.join("; ") };
        Err(DeviceError::NoneLeft(why))
    }

    fn open(path: &Path) -> Result<Device, DeviceError> {
        let failed = |source| DeviceError::Open { path: path.to_owned(), source };
        let file = OpenOptions::new().write(true).open(path).map_err(failed)?;
        // Open it is armed: from here on, an error disarms it.
        let device = Device { file, path: path.to_owned(), resets: false };
        driver::configure(&device.file, path)?;
        Ok(device)
    }

    /// A regular file in place of the device.
    #[cfg(test)]
    pub(crate) fn mock(path: &Path) -> Device {
        Device { file: File::create(path).unwrap(), path: path.to_owned(), resets: false }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn feed(&mut self) -> io::Result<()> {
        self.file.write_all(b"\n")
    }

    /// Leaves it armed when this process ends.
    pub fn let_it_reset(&mut self, resets: bool) {
        self.resets = resets;
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        if self.resets {
            return;
        }
        if let Err(error) = self.file.write_all(DISARM) {
            tracing::error!(path = %self.path.display(), "the watchdog cannot be disarmed and resets this host: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whatever_closes_it_disarms_it() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let said = || std::fs::read(file.path()).unwrap();
        let open = || Device::mock(file.path());
        let mut device = open();
        device.feed().unwrap();
        drop(device);
        assert_eq!(said(), b"\nV");
        let mut device = open();
        device.let_it_reset(true);
        drop(device);
        assert_eq!(said(), b"", "a guest disobeys: the reset is wanted");
        // No device: the timeout cannot be set.
        let error = Device::arm(Some(file.path())).unwrap_err();
        assert!(matches!(error, DeviceError::Open { .. }), "{error}");
        assert_eq!(said(), b"V", "an error after it was armed");
    }
}

//! Controls the kernel's KSM daemon (Linux, `Documentation/admin-guide/mm/ksm.rst`).
//!
//! As with ksmtuned, the scan rate rises quickly while memory is low, and decays otherwise. The daemon's settings are
//! the only state, so a restart of hostd changes nothing.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use super::balloons::{HostMemory, PLENTIFUL_PERCENT};

/// Pages per scan: the limits and steps of ksmtuned.
const MIN_SCAN_PAGES: u64 = 64;
const MAX_SCAN_PAGES: u64 = 1250;
const BOOST_PAGES: u64 = 300;
const DECAY_PAGES: u64 = 50;
/// The kernel's default. With [`MAX_SCAN_PAGES`], the daemon scans up to 244 MiB per second.
const SLEEP_MS: u64 = 20;

/// The values of the file `run`.
const KSM_STOP: u64 = 0;
const KSM_RUN: u64 = 1;
const KSM_UNMERGE: u64 = 2;

#[derive(Debug, Error)]
#[error("cannot {operation} {path}: {source}")]
pub(super) struct KsmError {
    operation: &'static str,
    path: PathBuf,
    source: io::Error,
}

#[derive(Debug, Clone)]
pub(super) struct Ksm {
    /// `/sys/kernel/mm/ksm`.
    pub sysfs: PathBuf,
    /// Exists while hostd is responsible for the daemon. Like the daemon's settings, it outlives hostd but not a reboot.
    pub marker: PathBuf,
}

impl Ksm {
    /// Adjusts the daemon, and returns the memory that it saves in bytes. Blocks while the kernel unmerges pages. A
    /// daemon that hostd has never managed is left alone.
    pub(super) fn adjust(&self, host: HostMemory, is_enabled: bool) -> Result<u64, KsmError> {
        if !is_enabled && !self.marker.exists() {
            return Ok(0);
        }
        let saved_bytes = self.read("pages_sharing")?.saturating_mul(rustix::param::page_size() as u64);
        let is_running = self.read("run")? == KSM_RUN;
        if !is_enabled {
            // Unmerging allocates all the saved memory at once, which could invoke the OOM killer.
            if saved_bytes >> 20 > host.surplus_mib(PLENTIFUL_PERCENT) {
                self.write("run", KSM_STOP)?;
                return Ok(saved_bytes);
            }
            // With a read-only sysfs the daemon never started, and a write would keep the alarm raised.
            if is_running || saved_bytes > 0 {
                self.write("run", KSM_UNMERGE)?;
                self.write("run", KSM_STOP)?;
            }
            fs::remove_file(&self.marker).map_err(ksm_error("delete", &self.marker))?;
            return Ok(0);
        }
        fs::write(&self.marker, "").map_err(ksm_error("write", &self.marker))?;
        let pages = if is_running { self.read("pages_to_scan")? } else { 0 };
        match next_scan_pages(host, pages) {
            Some(pages) => {
                self.write("pages_to_scan", pages)?;
                self.write("sleep_millisecs", SLEEP_MS)?;
                self.write("run", KSM_RUN)?;
            }
            None => self.write("run", KSM_STOP)?,
        }
        Ok(saved_bytes)
    }

    fn read(&self, name: &str) -> Result<u64, KsmError> {
        let path = self.sysfs.join(name);
        let number = fs::read_to_string(&path).and_then(|text| text.trim().parse().map_err(io::Error::other));
        number.map_err(ksm_error("read", &path))
    }

    fn write(&self, name: &str, value: u64) -> Result<(), KsmError> {
        let path = self.sysfs.join(name);
        fs::write(&path, value.to_string()).map_err(ksm_error("write", &path))
    }
}

fn ksm_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> KsmError {
    move |source| KsmError { operation, path: path.to_owned(), source }
}

/// `None` stops the daemon, which keeps the merged pages. It starts before ballooning does, because it takes nothing
/// from guests.
fn next_scan_pages(host: HostMemory, pages: u64) -> Option<u64> {
    match host.is_below(PLENTIFUL_PERCENT) {
        true => Some(pages.saturating_add(BOOST_PAGES).min(MAX_SCAN_PAGES)),
        false => Some(pages.min(MAX_SCAN_PAGES).saturating_sub(DECAY_PAGES)).filter(|pages| *pages >= MIN_SCAN_PAGES),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(available_mib: u64) -> HostMemory {
        HostMemory { total_mib: 10_000, available_mib }
    }

    /// A daemon in the state `run` that saves 1000 MiB.
    fn fake(dir: &Path, run: u64) -> Ksm {
        let ksm = Ksm { sysfs: dir.to_owned(), marker: dir.join("marker") };
        for (name, value) in [("run", run), ("pages_to_scan", 100), ("pages_sharing", 256_000)] {
            ksm.write(name, value).unwrap();
        }
        ksm
    }

    fn settings(ksm: &Ksm) -> (u64, u64) {
        (ksm.read("run").unwrap(), ksm.read("pages_to_scan").unwrap())
    }

    #[test]
    fn the_scan_rate_follows_the_available_memory() {
        let dir = tempfile::tempdir().unwrap();
        let ksm = fake(dir.path(), KSM_STOP);
        let after = |rounds: usize, available_mib: u64| {
            (0..rounds).for_each(|_| assert_eq!(ksm.adjust(host(available_mib), true).unwrap(), 1000 << 20));
            settings(&ksm)
        };
        assert_eq!(after(1, 2500), (KSM_STOP, 100));
        assert_eq!(after(1, 2499), (KSM_RUN, 300));
        assert_eq!(after(9, 2499), (KSM_RUN, 1250));
        assert_eq!(after(1, 2500), (KSM_RUN, 1200));
        assert_eq!(after(23, 2500), (KSM_STOP, 100));
    }

    #[test]
    fn a_daemon_that_hostd_never_managed_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let ksm = fake(dir.path(), KSM_RUN);
        assert_eq!(ksm.adjust(host(9000), false).unwrap(), 0);
        assert_eq!(settings(&ksm), (KSM_RUN, 100));
    }

    #[test]
    fn pages_are_unmerged_only_when_the_host_has_the_memory() {
        let dir = tempfile::tempdir().unwrap();
        let ksm = fake(dir.path(), KSM_STOP);
        ksm.adjust(host(2000), true).unwrap();
        assert_eq!(ksm.adjust(host(3499), false).unwrap(), 1000 << 20);
        assert_eq!((settings(&ksm).0, ksm.marker.exists()), (KSM_STOP, true));
        assert_eq!(ksm.adjust(host(3500), false).unwrap(), 0);
        assert_eq!((settings(&ksm).0, ksm.marker.exists()), (KSM_STOP, false));
    }
}

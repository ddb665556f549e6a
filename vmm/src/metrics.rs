//! Counters and memory overhead of one VMM process. An update is one relaxed atomic addition, cheap enough for every VM
//! exit.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock};

use serde::Serialize;

use crate::sync::locked;

/// An atomic counter. Serializes as its current value.
#[derive(Debug, Default, Serialize)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    /// Sets the value, for gauges.
    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// VM exits by reason.
#[derive(Debug, Default)]
pub struct ExitCounters {
    pub port: Counter,
    pub memory: Counter,
    pub interrupted: Counter,
    pub faults: Counter,
}

/// Lease events.
#[derive(Debug, Default)]
pub struct LeaseCounters {
    pub renewed: Counter,
    pub rejected: Counter,
    pub expired: Counter,
    pub resumed: Counter,
    /// Failed attempts to quiesce the disks.
    pub drain_failures: Counter,
}

/// This process's `/proc/self/smaps`, kept open because the sandbox blocks opening it later.
static SMAPS: OnceLock<Mutex<File>> = OnceLock::new();

/// Opens the file that [`overhead_bytes`] reads.
pub fn open() -> io::Result<()> {
    let smaps = File::open("/proc/self/smaps")?;
    let _ = SMAPS.set(Mutex::new(smaps));
    Ok(())
}

/// Resident memory of this process, excluding the guest RAM at the host address ranges in `guest`. The kernel walks the
/// page tables for this, so do not call it for every status request.
pub fn overhead_bytes(guest_ranges: &[(u64, u64)]) -> io::Result<u64> {
    if SMAPS.get().is_none() {
        open()?;
    }
    let smaps = SMAPS.get().ok_or(io::ErrorKind::NotFound)?;
    let mut smaps = locked(smaps);
    let mut text = String::new();
    smaps.rewind()?;
    smaps.read_to_string(&mut text)?;
    Ok(overhead_of(&text, guest_ranges))
}

fn overhead_of(smaps: &str, guest_ranges: &[(u64, u64)]) -> u64 {
    let mut kib = 0;
    let mut is_overhead = true;
    for line in smaps.lines() {
        if let Some(start) = mapping_start(line) {
            is_overhead = !guest_ranges.iter().any(|(from, to)| (*from..*to).contains(&start));
        } else if is_overhead && let Some(value) = line.strip_prefix("Rss:") {
            kib += value.trim().trim_end_matches(" kB").parse::<u64>().unwrap_or(0);
        }
    }
    kib * 1024
}

/// The start address of a mapping, if the line is a mapping header.
fn mapping_start(line: &str) -> Option<u64> {
    let (range, _) = line.split_once(' ')?;
    let (start, _) = range.split_once('-')?;
    u64::from_str_radix(start, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guest_ram_is_not_overhead() {
        let smaps = "\
7f0000000000-7f0010000000 rw-p 00000000 00:00 0 \n\
Rss:              262144 kB\n\
VmFlags: rd wr\n\
55d000000000-55d000100000 r-xp 00000000 08:01 77 /usr/bin/vmm\n\
Rss:                1024 kB\n\
Pss:                 512 kB\n";
        let guest_ranges = [(0x7f0000000000, 0x7f0010000000)];
        assert_eq!(overhead_of(smaps, &guest_ranges), 1 << 20);
    }
}

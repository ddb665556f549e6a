//! Memory overhead of a VMM process, from /proc/PID/smaps: the sums of `Pss` and of `Private_Clean` and `Private_Dirty`
//! over all mappings except guest RAM and video memory. Those two are identified by their exact sizes.

use anyhow::{Result, ensure};

const FRAMEBUFFER_KIB: u64 = 16 << 10;
/// The maximum memory overhead of an idle VMM.
pub(crate) const MAX_OVERHEAD_MIB: f64 = 5.0;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MemoryOverhead {
    pub pss_kib: u64,
    pub private_kib: u64,
}

impl MemoryOverhead {
    pub(crate) fn pss_mib(self) -> f64 {
        self.pss_kib as f64 / 1024.0
    }
}

/// Computes the overhead from a process's smaps.
pub(crate) fn overhead_beyond_ram(smaps: &str, ram_mib: u64) -> Result<MemoryOverhead> {
    let ram_kib = ram_mib << 10;
    let (mut overhead, mut ram_mappings, mut is_ram) = (MemoryOverhead::default(), 0, false);
    for line in smaps.lines() {
        let Some((name, kib)) = parse_kib_field(line) else { continue };
        match name {
            // The first field of a mapping.
            "Size" => {
                is_ram = kib == ram_kib;
                ram_mappings += u32::from(is_ram);
                is_ram |= kib == FRAMEBUFFER_KIB;
            }
            "Pss" if !is_ram => overhead.pss_kib += kib,
            "Private_Clean" | "Private_Dirty" if !is_ram => overhead.private_kib += kib,
            _ => {}
        }
    }
    ensure!(ram_mappings == 1, "{ram_mappings} mappings of {ram_kib} KiB, and guest RAM is one");
    Ok(overhead)
}

/// `Pss:   12 kB`.
fn parse_kib_field(line: &str) -> Option<(&str, u64)> {
    let (name, value) = line.split_once(':')?;
    Some((name, value.trim().strip_suffix(" kB")?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMAPS: &str = "\
55d0-55d1 r-xp 00000000 00:02 77 /usr/bin/vmm
Size:               1024 kB
Pss:                 300 kB
Private_Clean:       200 kB
Private_Dirty:         0 kB
7f00-7f10 rw-p 00000000 00:00 0
Size:             196608 kB
Pss:               90000 kB
Private_Clean:         0 kB
Private_Dirty:     90000 kB
7f20-7f21 rw-p 00000000 00:00 0
Size:                 64 kB
Pss:                  40 kB
Private_Clean:         8 kB
Private_Dirty:        32 kB
VmFlags: rd wr mr mw me ac
";

    #[test]
    fn guest_ram_is_left_out_and_all_else_counts() {
        assert_eq!(overhead_beyond_ram(SMAPS, 192).expect("sums"), MemoryOverhead { pss_kib: 340, private_kib: 240 });
    }

    #[test]
    fn ambiguous_guest_ram_mapping_is_an_error() {
        overhead_beyond_ram(SMAPS, 128).expect_err("no mapping of that size");
        overhead_beyond_ram(&SMAPS.repeat(2), 192).expect_err("two mappings of that size");
    }
}

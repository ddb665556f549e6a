//! A guest's CPU model and topology (sockets, cores and threads).

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::config::{ConfigError, invalid};

/// Local APIC IDs have 8 bits, and 255 is the broadcast ID.
pub const MAX_APIC_ID: u32 = 254;

/// The guest's CPU model. Named models are versioned x86-64 psABI levels. A version never changes and includes all
/// features of the previous ones, except that version 5 lacks version 4. A level without a version means its first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum CpuModel {
    /// All features that this host's KVM supports, except nested virtualization. The guest can migrate only to hosts
    /// with all of them.
    #[default]
    #[serde(rename = "host")]
    Host,
    /// Adds nested virtualization. The guest cannot be migrated or suspended while its KVM module is loaded.
    #[serde(rename = "host-nested")]
    HostNested,
    /// SSE4.2, SSSE3, POPCNT, CMPXCHG16B.
    #[serde(rename = "x86-64-v2")]
    X86_64V2,
    /// Adds cryptographic instructions.
    #[serde(rename = "x86-64-v2.2")]
    X86_64V2R2,
    /// Adds mitigations for speculative execution vulnerabilities.
    #[serde(rename = "x86-64-v2.3")]
    X86_64V2R3,
    /// Requires CPUs that are immune to the earliest of those attacks, so the kernel can skip their mitigations.
    #[serde(rename = "x86-64-v2.4")]
    X86_64V2R4,
    /// AVX2, BMI, FMA, MOVBE, XSAVE.
    #[serde(rename = "x86-64-v3")]
    X86_64V3,
    #[serde(rename = "x86-64-v3.2")]
    X86_64V3R2,
    #[serde(rename = "x86-64-v3.3")]
    X86_64V3R3,
    #[serde(rename = "x86-64-v3.4")]
    X86_64V3R4,
    /// Version 3 plus the faster instructions of Haswell or Zen 1. It lacks version 4, which those CPUs cannot run.
    #[serde(rename = "x86-64-v3.5")]
    X86_64V3R5,
    /// Versions 4 and 5, for Cascade Lake and Zen 3.
    #[serde(rename = "x86-64-v3.6")]
    X86_64V3R6,
    /// Adds the instructions of Ice Lake or Zen 3.
    #[serde(rename = "x86-64-v3.7")]
    X86_64V3R7,
    /// AVX-512. The first version of this level is 5.
    #[serde(rename = "x86-64-v4")]
    X86_64V4,
    #[serde(rename = "x86-64-v4.6")]
    X86_64V4R6,
    #[serde(rename = "x86-64-v4.7")]
    X86_64V4R7,
}

impl CpuModel {
    /// Host-independent models, in ascending order.
    pub const NAMED: [Self; 14] = [
        Self::X86_64V2,
        Self::X86_64V2R2,
        Self::X86_64V2R3,
        Self::X86_64V2R4,
        Self::X86_64V3,
        Self::X86_64V3R2,
        Self::X86_64V3R3,
        Self::X86_64V3R4,
        Self::X86_64V3R5,
        Self::X86_64V3R6,
        Self::X86_64V3R7,
        Self::X86_64V4,
        Self::X86_64V4R6,
        Self::X86_64V4R7,
    ];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::HostNested => "host-nested",
            Self::X86_64V2 => "x86-64-v2",
            Self::X86_64V2R2 => "x86-64-v2.2",
            Self::X86_64V2R3 => "x86-64-v2.3",
            Self::X86_64V2R4 => "x86-64-v2.4",
            Self::X86_64V3 => "x86-64-v3",
            Self::X86_64V3R2 => "x86-64-v3.2",
            Self::X86_64V3R3 => "x86-64-v3.3",
            Self::X86_64V3R4 => "x86-64-v3.4",
            Self::X86_64V3R5 => "x86-64-v3.5",
            Self::X86_64V3R6 => "x86-64-v3.6",
            Self::X86_64V3R7 => "x86-64-v3.7",
            Self::X86_64V4 => "x86-64-v4",
            Self::X86_64V4R6 => "x86-64-v4.6",
            Self::X86_64V4R7 => "x86-64-v4.7",
        }
    }

    /// The level of a named model, and its version.
    pub fn level_and_revision(self) -> Option<(u8, u8)> {
        match self {
            Self::Host | Self::HostNested => None,
            Self::X86_64V2 => Some((2, 1)),
            Self::X86_64V2R2 => Some((2, 2)),
            Self::X86_64V2R3 => Some((2, 3)),
            Self::X86_64V2R4 => Some((2, 4)),
            Self::X86_64V3 => Some((3, 1)),
            Self::X86_64V3R2 => Some((3, 2)),
            Self::X86_64V3R3 => Some((3, 3)),
            Self::X86_64V3R4 => Some((3, 4)),
            Self::X86_64V3R5 => Some((3, 5)),
            Self::X86_64V3R6 => Some((3, 6)),
            Self::X86_64V3R7 => Some((3, 7)),
            Self::X86_64V4 => Some((4, 5)),
            Self::X86_64V4R6 => Some((4, 6)),
            Self::X86_64V4R7 => Some((4, 7)),
        }
    }
}

impl fmt::Display for CpuModel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// CPU model and topology. They do not change while the guest runs or migrates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CpuConfig {
    #[serde(default)]
    pub model: CpuModel,
    pub sockets: u16,
    /// Cores per socket.
    pub cores: u16,
    /// Threads per core.
    pub threads: u16,
}

impl CpuConfig {
    /// One socket with one core per vCPU.
    pub fn single_socket(model: CpuModel, vcpus: u16) -> Self {
        Self { model, sockets: 1, cores: vcpus, threads: 1 }
    }

    /// Width of the thread field in an APIC ID. A count that is not a power of two leaves gaps.
    pub fn thread_bits(&self) -> u32 {
        id_bit_width(self.threads)
    }

    /// Width of the core field, which is above the thread field.
    pub fn core_bits(&self) -> u32 {
        id_bit_width(self.cores)
    }

    /// The APIC ID of a vCPU. Threads of a core are consecutive, as are cores of a socket.
    pub fn apic_id(&self, vcpu: u16) -> u32 {
        let (threads, cores) = (u32::from(self.threads.max(1)), u32::from(self.cores.max(1)));
        let vcpu = u32::from(vcpu);
        let (thread, core, socket) = (vcpu % threads, vcpu / threads % cores, vcpu / threads / cores);
        (socket << (self.core_bits() + self.thread_bits())) | (core << self.thread_bits()) | thread
    }

    /// Validates the topology for `vcpus` vCPUs.
    pub(crate) fn check(&self, vcpus: u16) -> Result<(), ConfigError> {
        let Self { sockets, cores, threads, .. } = *self;
        let product = u64::from(sockets) * u64::from(cores) * u64::from(threads);
        if product != u64::from(vcpus) {
            let why = format!(
                "{sockets} sockets x {cores} cores x {threads} threads are {product} vCPUs, but vcpus is {vcpus}"
            );
            return Err(invalid("cpu", why));
        }
        let highest_apic_id = self.apic_id(vcpus.saturating_sub(1));
        if highest_apic_id > MAX_APIC_ID {
            let why = format!(
                "the last vCPU would have APIC id {highest_apic_id}, above {MAX_APIC_ID}; use powers of two for cores and \
                 threads, or fewer sockets"
            );
            return Err(invalid("cpu", why));
        }
        Ok(())
    }
}

fn id_bit_width(count: u16) -> u32 {
    u32::from(count.max(1)).next_power_of_two().trailing_zeros()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn topology(sockets: u16, cores: u16, threads: u16) -> CpuConfig {
        CpuConfig { model: CpuModel::Host, sockets, cores, threads }
    }

    #[test]
    fn models_have_the_names_of_the_psabi() {
        for model in [CpuModel::Host, CpuModel::HostNested].into_iter().chain(CpuModel::NAMED) {
            assert_eq!(serde_json::to_value(model).unwrap(), model.as_str());
            let name = match model.level_and_revision() {
                None => continue,
                Some((4, 5)) => "x86-64-v4".to_owned(),
                Some((level, 1)) => format!("x86-64-v{level}"),
                Some((level, version)) => format!("x86-64-v{level}.{version}"),
            };
            assert_eq!(model.as_str(), name);
        }
        assert!(CpuModel::NAMED.is_sorted() && CpuModel::NAMED.is_sorted_by_key(|model| model.level_and_revision()));
    }

    #[test]
    fn non_power_of_two_counts_leave_apic_id_gaps() {
        let ids = |cpu: CpuConfig, vcpus: u16| (0..vcpus).map(|vcpu| cpu.apic_id(vcpu)).collect::<Vec<_>>();
        assert_eq!(ids(CpuConfig::single_socket(CpuModel::Host, 5), 5), [0, 1, 2, 3, 4]);
        assert_eq!(ids(topology(2, 3, 1), 6), [0, 1, 2, 4, 5, 6]);
        assert_eq!(ids(topology(2, 1, 3), 6), [0, 1, 2, 4, 5, 6]);
        assert_eq!(ids(topology(2, 3, 2), 12), [0, 1, 2, 3, 4, 5, 8, 9, 10, 11, 12, 13]);
    }

    /// For all small topologies, the APIC ID alone identifies the socket and the core.
    #[test]
    fn ids_are_unique_and_their_levels_nest() {
        for (sockets, cores, threads) in
            (1..=7).flat_map(|s| (1..=9).flat_map(move |c| (1..=5).map(move |t| (s, c, t))))
        {
            let cpu = topology(sockets, cores, threads);
            let vcpus = sockets * cores * threads;
            let (core_shift, socket_shift) = (cpu.thread_bits(), cpu.thread_bits() + cpu.core_bits());
            let ids: Vec<u32> = (0..vcpus).map(|vcpu| cpu.apic_id(vcpu)).collect();
            let count = |shift: u32| ids.iter().map(|id| id >> shift).collect::<BTreeSet<_>>().len();
            assert_eq!(count(0), usize::from(vcpus), "{cpu:?}");
            assert_eq!(count(core_shift), usize::from(sockets * cores), "{cpu:?}");
            assert_eq!(count(socket_shift), usize::from(sockets), "{cpu:?}");
            assert!(ids.is_sorted(), "the boot CPU comes first and has ID 0: {cpu:?}");
            assert_eq!(ids[0], 0);
            for (vcpu, id) in ids.iter().enumerate() {
                assert_eq!((id >> socket_shift) as usize, vcpu / usize::from(cores * threads), "{cpu:?}");
            }
            assert_eq!(cpu.check(vcpus).is_ok(), ids.iter().all(|id| *id <= MAX_APIC_ID), "{cpu:?}");
        }
    }
}

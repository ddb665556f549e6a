//! Samples one guest: process counters from the kernel, disk and NIC counters from the VMM, and memory usage from the
//! guest.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use hostd_api::sample::{DiskSample, FilesystemSample, GuestMemorySample, NicSample, VmSample};
use serde::Deserialize;
use statemachine::state::{GuestStatus, VmSpec};
use vmm_control::Call;
use vmm_control::balloon::BalloonCounters;

use super::kernel;
use super::sizes::DiskSizeCache;
use crate::reconcile::plan::Phase;
use crate::reconcile::{AgentHandle, GuestView};
use crate::vmm_client::VmmClient;

/// Timeout for the VMM's counters. The sample still contains the other values.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Older memory statistics from the guest are ignored.
const MEMORY_MAX_AGE_MS: u64 = 120_000;

/// The sampled counters of a VMM. Older releases lack some.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Counters {
    disks: BTreeMap<String, DiskCounters>,
    nics: BTreeMap<String, NicCounters>,
    balloon: Option<BalloonCounters>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct DiskCounters {
    reads: u64,
    writes: u64,
    flushes: u64,
    bytes_read: u64,
    bytes_written: u64,
    errors: u64,
    read_us: Option<u64>,
    write_us: Option<u64>,
    flush_us: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NicCounters {
    rx_frames: u64,
    rx_bytes: u64,
    rx_dropped: u64,
    tx_frames: u64,
    tx_bytes: u64,
    tx_dropped: u64,
}

pub async fn measure(guest: &GuestView, agent: &AgentHandle, spec: Option<&VmSpec>, sizes: &DiskSizeCache) -> VmSample {
    let process = guest.pid.and_then(kernel::process_times).unwrap_or_default();
    let counters = match agent.control_socket(guest.vm) {
        Some(socket) => {
            tokio::time::timeout(RESPONSE_TIMEOUT, query_counters(&socket)).await.ok().flatten().unwrap_or_default()
        }
        None => Counters::default(),
    };
    let path = |id: &str| Some(spec?.disks.iter().find(|disk| disk.id == id)?.path.as_str());
    let disk = |(id, disk): (String, DiskCounters)| {
        let size = path(&id).and_then(|path| sizes.disk(path));
        let sample = DiskSample {
            reads: disk.reads,
            writes: disk.writes,
            flushes: disk.flushes,
            read_bytes: disk.bytes_read,
            written_bytes: disk.bytes_written,
            read_us: disk.read_us,
            write_us: disk.write_us,
            flush_us: disk.flush_us,
            errors: disk.errors,
            size_bytes: size.map(|size| size.bytes),
            allocated_bytes: size.map(|size| size.allocated_bytes),
        };
        (id, sample)
    };
    let filesystem_usages =
        agent.guest_agent(guest.vm).map(|agent| agent.view.borrow().filesystems.clone()).unwrap_or_default();
    let filesystems = filesystem_usages.into_iter().map(|it| {
        let sample = FilesystemSample { total_bytes: it.total_bytes, used_bytes: it.used_bytes };
        (it.mountpoint, sample)
    });
    // The log cannot record this pause without a majority, and the counters look like those of an idle guest.
    let is_lease_expired = matches!(guest.phase, Phase::Alive { status: GuestStatus::PausedLease, .. });
    VmSample {
        epoch: guest.epoch,
        user_ms: process.user_ms,
        system_ms: process.system_ms,
        memory_resident_bytes: process.resident_bytes,
        vcpus: if is_lease_expired { Vec::new() } else { process.vcpus },
        disks: counters.disks.into_iter().map(disk).collect(),
        nics: counters.nics.into_iter().map(|(id, nic)| (id, NicSample::from(nic))).collect(),
        memory: counters.balloon.as_ref().and_then(memory),
        filesystems: filesystems.collect(),
    }
}

async fn query_counters(socket: &Path) -> Option<Counters> {
    VmmClient::connect(socket).await.ok()?.call(Call::Metrics).await.ok()
}

/// The guest's memory statistics are untrusted, so stale or impossible values are dropped.
fn memory(balloon: &BalloonCounters) -> Option<GuestMemorySample> {
    let stats = balloon.guest.filter(|_| balloon.guest_age_ms.is_some_and(|age| age <= MEMORY_MAX_AGE_MS))?;
    let (total_bytes, available_bytes) = (stats.total_bytes?, stats.available_bytes.or(stats.free_bytes)?);
    let sample = GuestMemorySample { total_bytes, available_bytes, caches_bytes: stats.disk_caches_bytes };
    (available_bytes <= total_bytes).then_some(sample)
}

impl From<NicCounters> for NicSample {
    fn from(nic: NicCounters) -> NicSample {
        NicSample {
            received_bytes: nic.rx_bytes,
            received_packets: nic.rx_frames,
            received_dropped: nic.rx_dropped,
            sent_bytes: nic.tx_bytes,
            sent_packets: nic.tx_frames,
            sent_dropped: nic.tx_dropped,
            speed_mbps: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use vmm_control::balloon::GuestMemoryStats;

    use super::*;

    #[test]
    fn counters_of_an_older_process_are_read() {
        let text = r#"{"exits_port": 3, "disks": {"root": {"reads": 2, "bytes_read": 1024, "in_flight": 1}}, "nics": {}, "balloon": null}"#;
        let counters: Counters = serde_json::from_str(text).unwrap();
        let root = &counters.disks["root"];
        assert_eq!((root.reads, root.bytes_read, root.read_us), (2, 1024, None));
    }

    #[test]
    fn guest_memory_statistics_must_be_fresh_and_plausible() {
        let stats = |total, available, age| {
            let guest = GuestMemoryStats {
                total_bytes: Some(total),
                available_bytes: Some(available),
                ..GuestMemoryStats::default()
            };
            let balloon = BalloonCounters { guest: Some(guest), guest_age_ms: Some(age), ..BalloonCounters::default() };
            memory(&balloon).map(|memory| memory.available_bytes)
        };
        assert_eq!(stats(8, 5, 10_000), Some(5));
        assert_eq!((stats(8, 9, 10_000), stats(8, 5, 600_000)), (None, None));
        assert_eq!(memory(&BalloonCounters::default()), None);
    }
}

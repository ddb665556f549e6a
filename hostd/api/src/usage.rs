//! Computes rates between two samples of a host. No I/O.
//!
//! A counter that restarts between the samples, with a boot or an epoch, is counted from zero. A missing sample leaves
//! a gap, which is never interpolated.

use std::collections::BTreeMap;

use statemachine::{Epoch, VmId};

use crate::sample::{CpuTimes, DiskSample, NicSample, Sample, VmSample};

/// If two samples are further apart than this, a sample between them is missing.
pub const MAX_SAMPLE_GAP_MS: u64 = 20_000;

/// Two consecutive samples of the same boot.
#[derive(Debug, Clone, Copy)]
pub struct SampleInterval<'a> {
    before: &'a Sample,
    after: &'a Sample,
    pub duration_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct HostUsage {
    /// Percentage of all CPUs.
    pub cpu_user_percent: f64,
    pub cpu_system_percent: f64,
    pub load_1min: f64,
    pub memory_percent: f64,
    pub swap_used_bytes: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct NicUsage {
    pub received_bytes_per_s: f64,
    pub sent_bytes_per_s: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct DiskUsage {
    pub reads_per_s: f64,
    pub writes_per_s: f64,
    pub read_bytes_per_s: f64,
    pub written_bytes_per_s: f64,
    /// Mean request latency. `None` if there were no requests, or the VMM does not report it.
    pub read_latency_s: Option<f64>,
    pub write_latency_s: Option<f64>,
    pub flush_latency_s: Option<f64>,
}

#[derive(Debug, Clone, PartialEq, Default)]
pub struct VmUsage {
    pub epoch: Epoch,
    /// Percentage of all vCPUs, 0 to 100.
    pub cpu_percent: f64,
    /// Additional CPU time of device emulation, on the same scale.
    pub devices_cpu_percent: f64,
    /// `None` if the guest does not report it.
    pub memory_percent: Option<f64>,
    pub disks: BTreeMap<String, DiskUsage>,
    pub nics: BTreeMap<String, NicUsage>,
}

impl<'a> SampleInterval<'a> {
    /// `None` if the samples are not consecutive or are from different boots.
    pub fn between(before: &'a Sample, after: &'a Sample) -> Option<SampleInterval<'a>> {
        let duration_ms = after
            .uptime_ms
            .checked_sub(before.uptime_ms)
            .filter(|duration_ms| (1..=MAX_SAMPLE_GAP_MS).contains(duration_ms))?;
        (before.boot == after.boot).then_some(SampleInterval { before, after, duration_ms })
    }

    pub fn host(&self) -> HostUsage {
        let (before, after) = (&self.before.host, &self.after.host);
        let cpu_delta_ms =
            |counter: fn(&CpuTimes) -> u64| counter(&after.cpu).saturating_sub(counter(&before.cpu)) as f64;
        let total_ms = cpu_delta_ms(CpuTimes::total_cpu_ms).max(1.0);
        let used_bytes = after.memory_total_bytes.saturating_sub(after.memory_available_bytes) as f64;
        HostUsage {
            cpu_user_percent: percent(cpu_delta_ms(|cpu| cpu.user_ms), total_ms),
            cpu_system_percent: percent(cpu_delta_ms(|cpu| cpu.system_ms + cpu.steal_ms), total_ms),
            load_1min: after.load_1min,
            memory_percent: percent(used_bytes, after.memory_total_bytes as f64),
            swap_used_bytes: after.swap_total_bytes.saturating_sub(after.swap_free_bytes) as f64,
        }
    }

    pub fn nics(&self) -> impl Iterator<Item = (&'a str, NicUsage)> {
        let SampleInterval { before, after, duration_ms } = *self;
        let sample_pairs = after.nics.iter().filter_map(move |(name, nic)| Some((name, before.nics.get(name)?, nic)));
        sample_pairs.map(move |(name, before, after)| (name.as_str(), NicUsage::between(*before, *after, duration_ms)))
    }

    /// Usage of the guests that are running at the end of the span.
    pub fn vms(&self) -> impl Iterator<Item = (VmId, VmUsage)> {
        let SampleInterval { before, after, duration_ms } = *self;
        let empty_sample = VmSample::default();
        after.vms.iter().map(move |(id, vm)| {
            let previous = before.vms.get(id).filter(|previous| previous.epoch == vm.epoch).unwrap_or(&empty_sample);
            (*id, VmUsage::between(previous, vm, duration_ms))
        })
    }
}

impl NicUsage {
    fn between(before: NicSample, after: NicSample, duration_ms: u64) -> NicUsage {
        NicUsage {
            received_bytes_per_s: rate_per_s(before.received_bytes, after.received_bytes, duration_ms),
            sent_bytes_per_s: rate_per_s(before.sent_bytes, after.sent_bytes, duration_ms),
        }
    }
}

impl DiskUsage {
    fn between(before: DiskSample, after: DiskSample, duration_ms: u64) -> DiskUsage {
        let latency = |time_us: fn(&DiskSample) -> Option<u64>, requests: fn(&DiskSample) -> u64| {
            let (elapsed_us, request_count) = (
                counter_delta(time_us(&before).unwrap_or(0), time_us(&after)?),
                counter_delta(requests(&before), requests(&after)),
            );
            (request_count > 0).then(|| elapsed_us as f64 / 1e6 / request_count as f64)
        };
        DiskUsage {
            reads_per_s: rate_per_s(before.reads, after.reads, duration_ms),
            writes_per_s: rate_per_s(before.writes, after.writes, duration_ms),
            read_bytes_per_s: rate_per_s(before.read_bytes, after.read_bytes, duration_ms),
            written_bytes_per_s: rate_per_s(before.written_bytes, after.written_bytes, duration_ms),
            read_latency_s: latency(|disk| disk.read_us, |disk| disk.reads),
            write_latency_s: latency(|disk| disk.write_us, |disk| disk.writes),
            flush_latency_s: latency(|disk| disk.flush_us, |disk| disk.flushes),
        }
    }
}

impl VmUsage {
    fn between(before: &VmSample, after: &VmSample, duration_ms: u64) -> VmUsage {
        let vcpus_ms = |vm: &VmSample| vm.vcpus.iter().map(|vcpu| vcpu.run_ms).sum::<u64>();
        let available_ms = duration_ms as f64 * after.vcpus.len().max(1) as f64;
        let process_ms = counter_delta(before.user_ms + before.system_ms, after.user_ms + after.system_ms);
        let vcpu_run_ms = counter_delta(vcpus_ms(before), vcpus_ms(after));
        // A halted guest's sample has no vCPU counters to subtract.
        let vcpu_run_ms = if before.is_halted() { vcpu_run_ms.min(process_ms) } else { vcpu_run_ms };
        let disks = after.disks.iter().map(|(id, disk)| {
            (id.clone(), DiskUsage::between(before.disks.get(id).copied().unwrap_or_default(), *disk, duration_ms))
        });
        let nics = after.nics.iter().map(|(id, nic)| {
            (id.clone(), NicUsage::between(before.nics.get(id).copied().unwrap_or_default(), *nic, duration_ms))
        });
        let memory = after.memory.map(|memory| {
            percent(memory.total_bytes.saturating_sub(memory.available_bytes) as f64, memory.total_bytes as f64)
        });
        VmUsage {
            epoch: after.epoch,
            cpu_percent: percent(vcpu_run_ms as f64, available_ms),
            devices_cpu_percent: percent(process_ms.saturating_sub(vcpu_run_ms) as f64, available_ms),
            memory_percent: memory,
            disks: disks.collect(),
            nics: nics.collect(),
        }
    }
}

/// The increase of a counter. A device that was unplugged and plugged in again counts from zero.
fn counter_delta(before: u64, after: u64) -> u64 {
    after.checked_sub(before).unwrap_or(after)
}

fn rate_per_s(before: u64, after: u64, ms: u64) -> f64 {
    counter_delta(before, after) as f64 * 1e3 / ms as f64
}

fn percent(part: f64, total: f64) -> f64 {
    if total > 0.0 { (part * 100.0 / total).clamp(0.0, 100.0) } else { 0.0 }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use statemachine::BootId;

    use super::*;
    use crate::sample::{HostSample, VcpuSample};

    fn sample(uptime_ms: u64, vms: &[(u128, VmSample)]) -> Sample {
        Sample {
            id: uptime_ms,
            at: crate::time::of_ms(uptime_ms),
            boot: BootId::default(),
            uptime_ms,
            host: HostSample::default(),
            nics: BTreeMap::new(),
            storage: BTreeMap::new(),
            vms: vms.iter().map(|(id, vm)| (VmId(uuid::Uuid::from_u128(*id)), vm.clone())).collect(),
        }
    }

    fn guest(epoch: u64, run_ms: u64) -> VmSample {
        let disk = DiskSample { reads: run_ms, read_us: Some(run_ms * 2000), ..DiskSample::default() };
        VmSample {
            epoch: Epoch(epoch),
            user_ms: run_ms,
            vcpus: vec![VcpuSample { run_ms, wait_ms: 0 }; 2],
            disks: BTreeMap::from([("root".to_owned(), disk)]),
            ..VmSample::default()
        }
    }

    #[test]
    fn a_guest_that_resumes_is_not_charged_its_earlier_cpu_time() {
        let halted = VmSample { vcpus: Vec::new(), memory_resident_bytes: 1, ..guest(7, 40_000) };
        assert_eq!(VmUsage::between(&guest(7, 40_000), &halted, 15_000).cpu_percent, 0.0);
        assert_eq!(VmUsage::between(&halted, &guest(7, 43_000), 15_000).cpu_percent, 10.0);
    }

    #[test]
    fn a_new_epoch_counts_from_zero_and_a_gap_has_no_rates() {
        let before = sample(15_000, &[(1, guest(7, 40_000)), (2, guest(3, 9_000))]);
        let after = sample(30_000, &[(1, guest(9, 7_500)), (2, guest(3, 9_000))]);
        let span = SampleInterval::between(&before, &after).unwrap();
        let usage: Vec<VmUsage> = span.vms().map(|(_, usage)| usage).collect();
        assert_eq!((usage[0].cpu_percent, usage[1].cpu_percent), (50.0, 0.0));
        assert_eq!(usage[0].disks["root"].reads_per_s, 500.0);
        let latency = |usage: &VmUsage| usage.disks["root"].read_latency_s;
        assert_eq!((latency(&usage[0]), latency(&usage[1])), (Some(0.002), None));
        let late = sample(50_001, &[]);
        assert!(SampleInterval::between(&after, &late).is_none() && SampleInterval::between(&late, &after).is_none());
        let rebooted = Sample { boot: BootId(uuid::Uuid::from_u128(5)), ..sample(45_000, &[]) };
        assert!(SampleInterval::between(&after, &rebooted).is_none());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        /// For any sampling times, vCPU time is neither lost nor counted twice.
        #[test]
        fn rates_add_up_to_the_counter(steps in prop::collection::vec((1_u64..20_000, 0_u64..100), 1..40)) {
            let (mut uptime, mut run) = (1_000, 0);
            let mut samples = vec![sample(uptime, &[(1, guest(7, run))])];
            for (ms, percent) in steps {
                uptime += ms;
                run += ms * percent / 100;
                samples.push(sample(uptime, &[(1, guest(7, run))]));
            }
            let spans = samples.windows(2).map(|two| SampleInterval::between(&two[0], &two[1]).unwrap());
            let sum: f64 = spans.map(|span| span.vms().next().unwrap().1.cpu_percent * span.duration_ms as f64 / 100.0).sum();
            prop_assert!((sum - run as f64).abs() < 1.0, "{sum} of {run}");
        }
    }
}

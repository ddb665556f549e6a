//! Aggregates the samples of one host into minutes. Pure: equal samples give equal rows, however they are paged.

use std::collections::{BTreeMap, BTreeSet};

use hostd_api::sample::{SAMPLE_PERIOD_MS, Sample};
use hostd_api::usage::{DiskUsage, HostUsage, NicUsage, SampleInterval, VmUsage};
use statemachine::VmId;

use crate::entity;
use crate::rows::{DiskUsageRow, EntityRow, HostUsageRow, NicUsageRow, StorageUsageRow, Usage, VmUsageRow};
use crate::tally::MINUTE_MS;

const HOST_METRICS: usize = 6;
const VM_METRICS: usize = 3;
const DISK_METRICS: usize = 5;
const NIC_METRICS: usize = 2;

/// A time-weighted mean and the maximum.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct WeightedMean {
    sum: f64,
    duration_ms: u64,
    max: f64,
}

impl WeightedMean {
    fn add(&mut self, value: f64, ms: u64) {
        self.sum += value * ms as f64;
        self.max = if self.duration_ms == 0 { value } else { self.max.max(value) };
        self.duration_ms += ms;
    }

    fn add_if_some(&mut self, value: Option<f64>, ms: u64) {
        if let Some(value) = value {
            self.add(value, ms);
        }
    }

    fn mean(&self) -> Option<f64> {
        (self.duration_ms > 0).then(|| self.sum / self.duration_ms as f64)
    }

    fn max(&self) -> Option<f64> {
        (self.duration_ms > 0).then_some(self.max)
    }
}

/// The metrics of one entity in one minute.
#[derive(Debug, Clone)]
struct Means<const N: usize> {
    duration_ms: u64,
    means: [WeightedMean; N],
}

impl<const N: usize> Default for Means<N> {
    fn default() -> Self {
        Means { duration_ms: 0, means: [WeightedMean::default(); N] }
    }
}

impl<const N: usize> Means<N> {
    fn add(&mut self, values: [Option<f64>; N], ms: u64) {
        self.duration_ms += ms;
        self.means.iter_mut().zip(values).for_each(|(mean, value)| mean.add_if_some(value, ms));
    }
}

/// A guest or one of its devices, with the epoch of its permit.
type WithEpoch<K> = (K, u64);

#[derive(Debug, Default)]
struct MinuteAccumulator {
    ends_ms: i64,
    host: Means<HOST_METRICS>,
    vms: BTreeMap<WithEpoch<VmId>, Means<VM_METRICS>>,
    disks: BTreeMap<WithEpoch<(VmId, String)>, Means<DISK_METRICS>>,
    vm_nics: BTreeMap<WithEpoch<(VmId, String)>, Means<NIC_METRICS>>,
    host_nics: BTreeMap<String, Means<NIC_METRICS>>,
}

/// Consumes the samples of one host in order.
#[derive(Debug)]
pub struct SampleAggregator {
    host: u64,
    previous_sample: Option<Sample>,
    minute: MinuteAccumulator,
}

/// A completed minute.
#[derive(Debug, Clone, PartialEq)]
pub struct MinuteUsage {
    pub ends_ms: i64,
    pub usage: Usage,
    /// The ID of the minute's last sample. A reader that resumes with this sample loses no later data.
    pub last_sample_id: u64,
}

/// The end of the minute that a sample belongs to. Rounds, because hosts sample slightly after the scheduled time.
fn minute_end_ms(sample: &Sample) -> i64 {
    let interval = SAMPLE_PERIOD_MS as i64;
    let scheduled_ms = (sample.at.as_millisecond() + interval / 2) / interval * interval;
    (scheduled_ms + MINUTE_MS - 1) / MINUTE_MS * MINUTE_MS
}

fn is_last_sample_of_minute(ends_ms: i64, sample: &Sample) -> bool {
    ends_ms - sample.at.as_millisecond() < SAMPLE_PERIOD_MS as i64 / 2
}

impl SampleAggregator {
    pub fn new(host: u64) -> SampleAggregator {
        SampleAggregator { host, previous_sample: None, minute: MinuteAccumulator::default() }
    }

    /// Adds the next sample and returns the minutes that it completes.
    pub fn add_sample(&mut self, sample: Sample) -> Vec<MinuteUsage> {
        let mut metered = Vec::new();
        let ends_ms = minute_end_ms(&sample);
        if self.minute.ends_ms != ends_ms {
            metered.extend(self.finish_minute());
            self.minute.ends_ms = ends_ms;
        }
        if let Some(span) = self.previous_sample.as_ref().and_then(|before| SampleInterval::between(before, &sample)) {
            self.minute.add(&span);
        }
        self.previous_sample = Some(sample);
        if self.previous_sample.as_ref().is_some_and(|sample| is_last_sample_of_minute(ends_ms, sample)) {
            metered.extend(self.finish_minute());
        }
        metered
    }

    fn finish_minute(&mut self) -> Option<MinuteUsage> {
        let minute = std::mem::take(&mut self.minute);
        let last = self.previous_sample.as_ref().filter(|_| minute.host.duration_ms > 0)?;
        Some(MinuteUsage {
            ends_ms: minute.ends_ms,
            usage: minute.into_usage(self.host, last),
            last_sample_id: last.id,
        })
    }
}

impl MinuteAccumulator {
    fn add(&mut self, span: &SampleInterval<'_>) {
        let HostUsage { cpu_user_percent, cpu_system_percent, load_1min, memory_percent, swap_used_bytes } =
            span.host();
        let cpu = (cpu_user_percent + cpu_system_percent).min(100.0);
        let swap_mib = swap_used_bytes / f64::from(1 << 20);
        let values = [cpu, cpu_user_percent, cpu_system_percent, load_1min, memory_percent, swap_mib];
        self.host.add(values.map(Some), span.duration_ms);
        for (name, NicUsage { received_bytes_per_s, sent_bytes_per_s }) in span.nics() {
            let means = self.host_nics.entry(name.to_owned()).or_default();
            means.add([Some(received_bytes_per_s), Some(sent_bytes_per_s)], span.duration_ms);
        }
        for (vm, VmUsage { epoch, cpu_percent, devices_cpu_percent, memory_percent, disks, nics }) in span.vms() {
            let values = [Some(cpu_percent), Some(devices_cpu_percent), memory_percent];
            self.vms.entry((vm, epoch.0)).or_default().add(values, span.duration_ms);
            for (id, disk) in disks {
                let DiskUsage { read_bytes_per_s, written_bytes_per_s, .. } = disk;
                let latencies = [disk.read_latency_s, disk.write_latency_s, disk.flush_latency_s];
                let [read, write, flush] = latencies;
                let values = [Some(read_bytes_per_s), Some(written_bytes_per_s), read, write, flush];
                self.disks.entry(((vm, id), epoch.0)).or_default().add(values, span.duration_ms);
            }
            for (id, NicUsage { received_bytes_per_s, sent_bytes_per_s }) in nics {
                let values = [Some(received_bytes_per_s), Some(sent_bytes_per_s)];
                self.vm_nics.entry(((vm, id), epoch.0)).or_default().add(values, span.duration_ms);
            }
        }
    }

    /// `last` is the minute's last sample.
    fn into_usage(self, host: u64, last: &Sample) -> Usage {
        let at_ms = self.ends_ms;
        let mut entities: BTreeMap<i64, EntityRow> = BTreeMap::new();
        let mut register_entity = |row: EntityRow| {
            let entity = row.entity;
            entities.entry(entity).or_insert(row);
            entity
        };
        let owner = format!("host/{host}");
        let [cpu, user, system, load, memory, swap] = self.host.means;
        let host_row = HostUsageRow {
            at_ms,
            host: entity::host_id(host),
            ms: self.host.duration_ms as i64,
            cpu: cpu.mean(),
            cpu_max: cpu.max(),
            cpu_user: user.mean(),
            cpu_system: system.mean(),
            load_1min: load.mean(),
            load_1min_max: load.max(),
            memory: memory.mean(),
            memory_max: memory.max(),
            swap_mib: swap.mean(),
            swap_mib_max: swap.max(),
        };
        let running: BTreeSet<WithEpoch<VmId>> = last.vms.iter().map(|(vm, sample)| (*vm, sample.epoch.0)).collect();
        let vms = self.vms.iter().map(|((vm, epoch), means)| {
            let [cpu, devices, memory] = means.means;
            VmUsageRow {
                at_ms,
                vm: entity::vm_id(vm.0),
                epoch: *epoch as i64,
                ms: means.duration_ms as i64,
                cpu: cpu.mean(),
                cpu_max: cpu.max(),
                cpu_devices: devices.mean(),
                memory: memory.mean(),
                memory_max: memory.max(),
            }
        });
        let mut usage = Usage { host: Some(host_row), vms: vms.collect(), ..Usage::default() };
        for (((vm, id), epoch), means) in &self.disks {
            let [read, written, read_s, write_s, flush_s] = means.means;
            let at_end = running.contains(&(*vm, *epoch));
            let sample =
                last.vms.get(vm).filter(|_| at_end).and_then(|vm| vm.disks.get(id)).copied().unwrap_or_default();
            let mib = |bytes: Option<u64>| bytes.map(|bytes| (bytes >> 20) as i64);
            usage.disks.push(DiskUsageRow {
                at_ms,
                disk: register_entity(entity::child_row(&format!("vm/{vm}"), "disk", id)),
                epoch: *epoch as i64,
                ms: means.duration_ms as i64,
                at_end: i64::from(at_end),
                read_bytes: read.mean(),
                read_bytes_max: read.max(),
                written_bytes: written.mean(),
                written_bytes_max: written.max(),
                read_seconds: read_s.mean(),
                read_seconds_max: read_s.max(),
                write_seconds: write_s.mean(),
                write_seconds_max: write_s.max(),
                flush_seconds: flush_s.mean(),
                flush_seconds_max: flush_s.max(),
                reads_total: sample.reads as i64,
                writes_total: sample.writes as i64,
                allocated_mib: mib(sample.allocated_bytes),
                size_mib: mib(sample.size_bytes),
            });
        }
        let mut push_nic_row =
            |name: EntityRow, epoch: u64, means: &Means<NIC_METRICS>, sample: Option<&hostd_api::sample::NicSample>| {
                let [received, sent] = means.means;
                let totals = sample.copied().unwrap_or_default();
                usage.nics.push(NicUsageRow {
                    at_ms,
                    nic: register_entity(name),
                    epoch: epoch as i64,
                    ms: means.duration_ms as i64,
                    at_end: i64::from(sample.is_some()),
                    received_bytes: received.mean(),
                    received_bytes_max: received.max(),
                    sent_bytes: sent.mean(),
                    sent_bytes_max: sent.max(),
                    received_total: totals.received_bytes as i64,
                    sent_total: totals.sent_bytes as i64,
                    received_dropped_total: totals.received_dropped as i64,
                    sent_dropped_total: totals.sent_dropped as i64,
                    speed_mbps: totals.speed_mbps.map(i64::from),
                });
            };
        for (name, means) in &self.host_nics {
            push_nic_row(entity::child_row(&owner, "nic", name), 0, means, last.nics.get(name));
        }
        for (((vm, id), epoch), means) in &self.vm_nics {
            let vm_sample = last.vms.get(vm).filter(|_| running.contains(&(*vm, *epoch)));
            let sample = vm_sample.and_then(|vm| vm.nics.get(id));
            push_nic_row(entity::child_row(&format!("vm/{vm}"), "nic", id), *epoch, means, sample);
        }
        usage.storage = last
            .storage
            .iter()
            .map(|(directory, storage)| StorageUsageRow {
                at_ms,
                storage: register_entity(entity::child_row(&owner, "storage", directory)),
                ms: MINUTE_MS,
                used_mib: (storage.total_bytes.saturating_sub(storage.available_bytes) >> 20) as i64,
                available_mib: (storage.available_bytes >> 20) as i64,
            })
            .collect();
        usage.entities = entities.into_values().collect();
        usage
    }
}

//! Converts samples to a chart series of means over equal steps. It does no I/O.

use hostd_api::chart::{Chart, ChartPoint};
use hostd_api::sample::{SAMPLE_PERIOD_MS, Sample};
use hostd_api::usage::{SampleInterval, VmUsage};
use statemachine::VmId;

/// The chart of one guest, or of the host if `vm` is `None`. `samples` must be oldest first.
pub fn build(samples: impl IntoIterator<Item = Sample>, vm: Option<VmId>, minutes: u32) -> Chart {
    let step_ms = (u64::from(minutes) * 60_000 / Chart::POINTS).max(SAMPLE_PERIOD_MS);
    let (mut points, mut mean) = (Vec::new(), WeightedMean::default());
    let mut previous: Option<Sample> = None;
    for sample in samples {
        if let Some(span) = previous.as_ref().and_then(|previous| SampleInterval::between(previous, &sample))
            && let Some(point) = point(&span, vm)
        {
            let at = u64::try_from(sample.at.as_millisecond()).unwrap_or_default();
            if mean.step != at / step_ms {
                points.extend(mean.take());
                mean.step = at / step_ms;
            }
            mean.add(ChartPoint { at, ..point }, span.duration_ms as f64);
        }
        previous = Some(sample);
    }
    points.extend(mean.take());
    Chart { step_ms, points }
}

fn point(span: &SampleInterval<'_>, vm: Option<VmId>) -> Option<ChartPoint> {
    let Some(vm) = vm else {
        let (host, zero) = (span.host(), ChartPoint::default());
        let cpu_percent = host.cpu_user_percent + host.cpu_system_percent;
        let base_point = ChartPoint { cpu_percent, memory_percent: Some(host.memory_percent), ..zero };
        return Some(span.vms().fold(base_point, |sum, (_, usage)| with_devices(sum, &usage)));
    };
    let (_, usage) = span.vms().find(|(id, _)| *id == vm)?;
    let base_point =
        ChartPoint { cpu_percent: usage.cpu_percent, memory_percent: usage.memory_percent, ..ChartPoint::default() };
    Some(with_devices(base_point, &usage))
}

fn with_devices(mut sum: ChartPoint, usage: &VmUsage) -> ChartPoint {
    for disk in usage.disks.values() {
        *sum.read_bytes_per_s.get_or_insert(0.0) += disk.read_bytes_per_s;
        *sum.written_bytes_per_s.get_or_insert(0.0) += disk.written_bytes_per_s;
    }
    for nic in usage.nics.values() {
        *sum.received_bytes_per_s.get_or_insert(0.0) += nic.received_bytes_per_s;
        *sum.sent_bytes_per_s.get_or_insert(0.0) += nic.sent_bytes_per_s;
    }
    sum
}

/// A time-weighted mean.
#[derive(Default)]
struct WeightedMean {
    step: u64,
    at_ms: u64,
    /// For each metric: its weighted sum and the time for which it was known.
    sums: [(f64, f64); 6],
}

impl WeightedMean {
    fn add(&mut self, point: ChartPoint, ms: f64) {
        self.at_ms = point.at;
        let values = [
            Some(point.cpu_percent),
            point.memory_percent,
            point.read_bytes_per_s,
            point.written_bytes_per_s,
            point.received_bytes_per_s,
            point.sent_bytes_per_s,
        ];
        for ((sum, known_ms), value) in self.sums.iter_mut().zip(values) {
            if let Some(value) = value {
                *sum += value * ms;
                *known_ms += ms;
            }
        }
    }

    fn take(&mut self) -> Option<ChartPoint> {
        let WeightedMean { at_ms, sums, .. } = std::mem::take(self);
        let [cpu, memory_percent, read_bytes_per_s, written_bytes_per_s, received_bytes_per_s, sent_bytes_per_s] =
            sums.map(|(sum, ms)| (ms > 0.0).then(|| sum / ms));
        Some(ChartPoint {
            at: at_ms,
            cpu_percent: cpu?,
            memory_percent,
            read_bytes_per_s,
            written_bytes_per_s,
            received_bytes_per_s,
            sent_bytes_per_s,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use hostd_api::sample::{DiskSample, VcpuSample, VmSample};
    use statemachine::Epoch;

    use super::*;

    fn vm() -> VmId {
        VmId(uuid::Uuid::from_u128(1))
    }

    /// A sample whose guest has used 50% of its only vCPU and read 1 MiB per second.
    fn sample(at_ms: u64) -> Sample {
        let disk = DiskSample { read_bytes: (at_ms / 1000) << 20, ..DiskSample::default() };
        let guest = VmSample {
            epoch: Epoch(1),
            vcpus: vec![VcpuSample { run_ms: at_ms / 2, wait_ms: 0 }],
            disks: BTreeMap::from([("root".to_owned(), disk)]),
            ..VmSample::default()
        };
        Sample { uptime_ms: at_ms, vms: BTreeMap::from([(vm(), guest)]), ..crate::test_site::sample(at_ms) }
    }

    #[test]
    fn a_line_has_the_means_of_its_steps_and_gaps_where_nothing_is_known() {
        let hour = (0..240).map(|index| sample(index * 15_000));
        let chart = build(hour, Some(vm()), 60);
        assert_eq!((chart.step_ms, chart.points.len()), (15_000, 239));
        let day = (0..5760).filter(|index| !(1000..2000).contains(index)).map(|index| sample(index * 15_000));
        let chart = build(day, Some(vm()), 1440);
        assert!(chart.step_ms == 360_000 && (195..=200).contains(&chart.points.len()), "{}", chart.points.len());
        let near = |value: f64, expected: f64| (value - expected).abs() < 1e-6 * expected;
        assert!(
            chart.points.iter().all(|it| near(it.cpu_percent, 50.0) && near(it.read_bytes_per_s.unwrap(), 1048576.0))
        );
        assert!(chart.points.iter().all(|it| it.memory_percent.is_none()), "the guest reported no memory usage");
    }

    #[test]
    fn a_hosts_line_has_the_disks_of_its_guests_and_another_guest_has_none() {
        let samples = || (0..3).map(|index| sample(index * 15_000));
        let host = build(samples(), None, 60);
        assert_eq!(host.points.len(), 2);
        assert!(host.points[0].read_bytes_per_s > Some(1e6) && host.points[0].memory_percent.is_some());
        assert_eq!(build(samples(), Some(VmId(uuid::Uuid::from_u128(2))), 60).points, []);
    }
}

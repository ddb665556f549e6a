//! `/metrics/vms`: series of the guests that this host has permits for. They are rebuilt at each scrape, so a stopped
//! guest leaves no stale series.

use std::collections::BTreeMap;

use hostd_api::sample::{NicSample, Sample, VmSample};
use prometheus::{CounterVec, GaugeVec, Opts, Registry};
use statemachine::fencing::protection::HaProtection;
use statemachine::view::{VmStatus, is_up, vm_status};
use statemachine::{HostId, State};

use crate::lease::clock::Boottime;
use crate::lease::view::GuestView;

/// The text of a scrape. Counters come from `sample`.
pub fn render_vm_metrics(
    state: &State,
    local_host: HostId,
    guests: &[GuestView],
    sample: Option<&Sample>,
) -> Result<String, prometheus::Error> {
    let mut scrape = Scrape::default();
    for (vm_id, vm, permit) in state.permits_on(local_host) {
        let id = vm_id.to_string();
        let spec = vm.granted_spec.as_ref().unwrap_or(&vm.spec);
        let mut series = LabeledSeries { scrape: &mut scrape, labels: vec![("vm", &id), ("name", &vm.name)] };
        series.record_status(vm_status(state, vm_id, vm))?;
        series.gauge("quorate_vm_epoch", "Fencing token of the VM's run permit.", permit.epoch.0 as f64)?;
        series.gauge("quorate_vm_vcpus", "vCPUs that the VM runs with.", f64::from(spec.vcpus))?;
        series.gauge("quorate_vm_memory_mib", "Memory that the VM runs with.", spec.memory_mib as f64)?;
        if let Some(sample) = sample.and_then(|sample| sample.vms.get(&vm_id)) {
            series.record_usage(sample)?;
        }
    }
    // No live host has a permit for these VMs. One host exports them, so that each raises one alert.
    if state.hosts.iter().map(|(id, _)| *id).find(|host| is_up(state, *host)) == Some(local_host) {
        for (vm_id, vm) in state.vms.iter() {
            let status = vm_status(state, *vm_id, vm);
            if status == VmStatus::Unknown || status == VmStatus::WaitForLaunch && vm.permit.is_none() {
                let id = vm_id.to_string();
                LabeledSeries { scrape: &mut scrape, labels: vec![("vm", &id), ("name", &vm.name)] }
                    .record_status(status)?;
            }
        }
    }
    for guest in guests {
        let name = state.vms.get(&guest.vm).map_or("", |vm| vm.name.as_str());
        let (id, now) = (guest.vm.to_string(), Boottime::now());
        let mut series = LabeledSeries { scrape: &mut scrape, labels: vec![("vm", &id), ("name", name)] };
        if let Some(bytes) = guest.overhead_bytes {
            let help = "Resident memory of the VM's process that is not guest RAM.";
            series.gauge("quorate_vm_overhead_bytes", help, bytes as f64)?;
        }
        if let Some(deadline) = guest.deadline {
            let remaining_ms = deadline.ms_since(now) as f64 - now.ms_since(deadline) as f64;
            let help = "Time until the VM's lease expires; negative after expiry.";
            series.gauge("quorate_vm_lease_remaining_seconds", help, remaining_ms / 1e3)?;
        }
    }
    prometheus::TextEncoder::new().encode_to_string(&scrape.registry.gather())
}

/// The text of `quorate_vm_ha_protected`, for the highly available VMs of this host.
pub fn render_ha_protection_metrics(
    state: &State,
    local_host: HostId,
    protection: &HaProtection<'_>,
) -> Result<String, prometheus::Error> {
    let mut scrape = Scrape::default();
    for (vm_id, vm, _) in state.permits_on(local_host).filter(|(_, vm, _)| vm.spec.highly_available) {
        let id = vm_id.to_string();
        let help =
            "1 if this highly available VM would restart elsewhere after the loss of its host, capacity permitting.";
        let mut series = LabeledSeries { scrape: &mut scrape, labels: vec![("vm", &id), ("name", &vm.name)] };
        series.gauge("quorate_vm_ha_protected", help, f64::from(u8::from(protection.gaps(vm).is_empty())))?;
    }
    prometheus::TextEncoder::new().encode_to_string(&scrape.registry.gather())
}

/// One scrape. Each metric is registered with its first value.
#[derive(Default)]
struct Scrape {
    registry: Registry,
    gauges: BTreeMap<&'static str, GaugeVec>,
    counters: BTreeMap<&'static str, CounterVec>,
}

/// Adds series with a common set of labels.
struct LabeledSeries<'a> {
    scrape: &'a mut Scrape,
    labels: Vec<(&'static str, &'a str)>,
}

impl LabeledSeries<'_> {
    fn record_status(&mut self, status: VmStatus) -> Result<(), prometheus::Error> {
        let help = "Status of the VM; the series of its status is 1.";
        self.with_label("status", &status.to_string()).gauge("quorate_vm_status", help, 1.0)
    }

    fn with_label<'b>(&'b mut self, label: &'static str, value: &'b str) -> LabeledSeries<'b> {
        let mut labels: Vec<(&'static str, &'b str)> = self.labels.clone();
        labels.push((label, value));
        LabeledSeries { scrape: self.scrape, labels }
    }

    fn gauge(&mut self, name: &'static str, help: &str, value: f64) -> Result<(), prometheus::Error> {
        let (names, values): (Vec<_>, Vec<_>) = self.labels.iter().copied().unzip();
        if !self.scrape.gauges.contains_key(name) {
            let gauge = GaugeVec::new(Opts::new(name, help), &names)?;
            self.scrape.registry.register(Box::new(gauge.clone()))?;
            self.scrape.gauges.insert(name, gauge);
        }
        self.scrape.gauges[name].with_label_values(&values).set(value);
        Ok(())
    }

    fn counter(&mut self, name: &'static str, help: &str, value: f64) -> Result<(), prometheus::Error> {
        let (names, values): (Vec<_>, Vec<_>) = self.labels.iter().copied().unzip();
        if !self.scrape.counters.contains_key(name) {
            let counter = CounterVec::new(Opts::new(name, help), &names)?;
            self.scrape.registry.register(Box::new(counter.clone()))?;
            self.scrape.counters.insert(name, counter);
        }
        self.scrape.counters[name].with_label_values(&values).inc_by(value);
        Ok(())
    }

    fn record_usage(&mut self, vm: &VmSample) -> Result<(), prometheus::Error> {
        let seconds = |ms: u64| ms as f64 / 1e3;
        let help = "CPU time of the VMM process since it started, for vCPUs and device emulation.";
        self.with_label("mode", "user").counter("quorate_vm_cpu_seconds_total", help, seconds(vm.user_ms))?;
        self.with_label("mode", "system").counter("quorate_vm_cpu_seconds_total", help, seconds(vm.system_ms))?;
        let wait_ms = vm.vcpus.iter().map(|vcpu| vcpu.wait_ms).sum();
        let help = "Time that vCPUs were runnable but waiting for a host CPU.";
        // A zero would look like a counter reset.
        if !vm.is_halted() {
            self.counter("quorate_vm_cpu_wait_seconds_total", help, seconds(wait_ms))?;
        }
        let help = "Resident host memory of the VMM process.";
        self.gauge("quorate_vm_memory_resident_bytes", help, vm.memory_resident_bytes as f64)?;
        if let Some(memory) = vm.memory {
            let help = "Available memory in the guest, as reported by the guest.";
            self.gauge("quorate_vm_memory_available_bytes", help, memory.available_bytes as f64)?;
            let help = "Total memory in the guest, as reported by the guest.";
            self.gauge("quorate_vm_memory_total_bytes", help, memory.total_bytes as f64)?;
        }
        for (id, disk) in &vm.disks {
            let mut series = self.with_label("disk", id);
            series.counter("quorate_vm_disk_reads_total", "Reads that succeeded.", disk.reads as f64)?;
            series.counter("quorate_vm_disk_writes_total", "Writes that succeeded.", disk.writes as f64)?;
            series.counter("quorate_vm_disk_flushes_total", "Flushes that succeeded.", disk.flushes as f64)?;
            series.counter("quorate_vm_disk_read_bytes_total", "Bytes read.", disk.read_bytes as f64)?;
            series.counter("quorate_vm_disk_written_bytes_total", "Bytes written.", disk.written_bytes as f64)?;
            series.counter("quorate_vm_disk_errors_total", "Requests that ended with an error.", disk.errors as f64)?;
            for (operation, us) in [("read", disk.read_us), ("write", disk.write_us), ("flush", disk.flush_us)] {
                let help = "Time spent on disk requests, from submission by the guest to completion.";
                let spent_s = us.unwrap_or(0) as f64 / 1e6;
                series.with_label("operation", operation).counter("quorate_vm_disk_seconds_total", help, spent_s)?;
            }
            let sizes = [
                ("quorate_vm_disk_size_bytes", "Size of the disk.", disk.size_bytes),
                (
                    "quorate_vm_disk_allocated_bytes",
                    "Space allocated to the disk on its storage.",
                    disk.allocated_bytes,
                ),
            ];
            for (name, help, bytes) in sizes {
                bytes.map_or(Ok(()), |bytes| series.gauge(name, help, bytes as f64))?;
            }
        }
        for (id, nic) in &vm.nics {
            self.with_label("nic", id).record_nic(nic)?;
        }
        for (mountpoint, filesystem) in &vm.filesystems {
            let mut series = self.with_label("mountpoint", mountpoint);
            let help = "Used bytes of a guest file system, as reported by the guest agent.";
            series.gauge("quorate_vm_filesystem_used_bytes", help, filesystem.used_bytes as f64)?;
            let help = "Size of a guest file system, as reported by the guest agent.";
            series.gauge("quorate_vm_filesystem_size_bytes", help, filesystem.total_bytes as f64)?;
        }
        Ok(())
    }

    fn record_nic(&mut self, nic: &NicSample) -> Result<(), prometheus::Error> {
        self.counter("quorate_vm_nic_received_bytes_total", "Bytes received by the guest.", nic.received_bytes as f64)?;
        self.counter("quorate_vm_nic_sent_bytes_total", "Bytes sent by the guest.", nic.sent_bytes as f64)?;
        let packets_help = "Packets received by the guest.";
        self.counter("quorate_vm_nic_received_packets_total", packets_help, nic.received_packets as f64)?;
        self.counter("quorate_vm_nic_sent_packets_total", "Packets sent by the guest.", nic.sent_packets as f64)?;
        let dropped_help = "Inbound packets that were dropped.";
        self.counter("quorate_vm_nic_received_dropped_total", dropped_help, nic.received_dropped as f64)?;
        self.counter(
            "quorate_vm_nic_sent_dropped_total",
            "Outbound packets that were dropped.",
            nic.sent_dropped as f64,
        )
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use hostd_api::sample::{DiskSample, FilesystemSample, GuestMemorySample, VcpuSample};
    use statemachine::state::ReleaseClass;

    use super::*;
    use crate::lease::view::Phase;
    use crate::test_site::{self, Site, spec};

    #[test]
    fn names_and_labels_of_a_guest_are_api() {
        let site = Site::with_hosts(1);
        let vm = site.define("web", spec(ReleaseClass::Lease));
        let epoch = site.start(vm, site.hosts[0]);
        let usage = VmSample {
            epoch,
            user_ms: 1500,
            vcpus: vec![VcpuSample { run_ms: 1000, wait_ms: 250 }; 2],
            disks: [(
                "root".to_owned(),
                DiskSample { size_bytes: Some(5), allocated_bytes: Some(4), ..DiskSample::default() },
            )]
            .into(),
            nics: [("net0".to_owned(), NicSample { received_bytes: 7, ..NicSample::default() })].into(),
            memory: Some(GuestMemorySample { total_bytes: 8, available_bytes: 6, caches_bytes: None }),
            filesystems: [("C:\\".to_owned(), FilesystemSample { total_bytes: 9, used_bytes: 3 })].into(),
            ..VmSample::default()
        };
        let sample = Sample { vms: [(vm, usage)].into(), ..test_site::sample(1) };
        let guest = GuestView {
            vm,
            epoch,
            release: ReleaseClass::Lease,
            phase: Phase::Launching,
            deadline: Some(Boottime::now()),
            pid: None,
            overhead_bytes: Some(2),
            incoming: None,
        };
        let text = render_vm_metrics(&site.current_fold().state, site.hosts[0], &[guest], Some(&sample)).unwrap();
        let names =
            text.lines().filter(|line| !line.starts_with("# HELP")).map(|line| match line.strip_prefix("# TYPE ") {
                Some(family) => family.to_owned(),
                // Strip the label values.
                None => line.split('"').step_by(2).collect::<Vec<_>>().join("").rsplit_once(' ').unwrap().0.to_owned(),
            });
        let golden: BTreeSet<&str> = include_str!("golden_vms.txt").lines().collect();
        let named: BTreeSet<String> = names.collect();
        assert!(
            named.iter().map(String::as_str).eq(golden.iter().copied()),
            "change golden_vms.txt on purpose:\n{text}"
        );
        assert!(text.contains(r#"mountpoint="C:\\""#), "{text}");
    }
}

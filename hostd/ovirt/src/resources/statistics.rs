//! Statistics, from the hosts' newest samples. A value that is not known is left out.

use std::collections::BTreeMap;
use std::sync::Arc;

use hostd_api::chart::Chart;
use hostd_api::kernel_status::KernelStatus;
use hostd_api::sample::{FilesystemSample, NicSample, Sample, SamplePage, VmSample};
use hostd_api::usage::{HostUsage, NicUsage, SampleInterval, VmUsage};
use serde_json::{Value, json};
use statemachine::VmId;

use super::hosts;
use super::vm::Vm;
use crate::Result;
use crate::call::Call;
use crate::collection::Collection;
use crate::site::{if_visible, percent_encoded, uuid_from_name};
use crate::wire::Tree;

/// Long enough for two samples.
const SAMPLE_WINDOW_MS: i64 = 35_000;
const RATE_UNIT: &str = "bytes_per_second";

pub(super) fn collections() -> Vec<Collection> {
    vec![
        Collection::new("hosts/*/statistics", "statistic", host_statistics),
        Collection::new("hosts/*/nics/*/statistics", "statistic", host_nic_statistics),
        Collection::new("vms/*/statistics", "statistic", vm_statistics),
        Collection::new("vms/*/nics/*/statistics", "statistic", vm_nic_statistics),
        Collection::new("disks/*/statistics", "statistic", disk_statistics),
    ]
}

#[derive(Default)]
struct Measurements {
    last_sample: Option<Sample>,
    host: Option<HostUsage>,
    nics: BTreeMap<String, NicUsage>,
    vms: BTreeMap<VmId, VmUsage>,
}

/// Empty if the host does not respond, or if the caller may not read hosts.
async fn load_measurements(call: &Call, host: &str) -> Result<Arc<Measurements>> {
    let path = format!(
        "hosts/{}/samples?after={}",
        percent_encoded(host),
        call.environment.now.as_millisecond() - SAMPLE_WINDOW_MS
    );
    let load = async {
        let samples = call.read::<SamplePage>(&path).await.unwrap_or_default().samples;
        let last_interval = samples.last_chunk().and_then(|[before, after]| SampleInterval::between(before, after));
        Ok(Measurements {
            host: last_interval.as_ref().map(SampleInterval::host),
            nics: last_interval
                .iter()
                .flat_map(SampleInterval::nics)
                .map(|(name, usage)| (name.to_owned(), usage))
                .collect(),
            vms: last_interval.iter().flat_map(SampleInterval::vms).collect(),
            last_sample: samples.last().cloned(),
        })
    };
    if host.is_empty() { Ok(Arc::default()) } else { call.cached(&path, load).await }
}

/// Empty if the host does not respond.
pub(super) async fn kernel_status(call: &Call, host: &Value) -> Result<Arc<KernelStatus>> {
    let path = hosts::path(host) + "/kernel-status";
    let load = async { Ok(call.read::<KernelStatus>(&path).await.unwrap_or_default()) };
    if host["_responds"] == true { call.cached(&path, load).await } else { Ok(Arc::default()) }
}

/// Each entry has a name, a unit and a value.
fn render(entries: &[(&str, &str, Option<f64>)]) -> Vec<Value> {
    let finite_entries =
        entries.iter().filter_map(|(name, unit, value)| Some((name, unit, value.filter(|it| it.is_finite())?)));
    let statistics = finite_entries.map(|(name, unit, value)| {
        let is_counter = name.contains(".total.");
        let (kind, datum) =
            if *unit == "bytes" || is_counter { ("integer", json!(value as u64)) } else { ("decimal", json!(value)) };
        json!({
            "id": uuid_from_name(format!("statistic/{name}")), "name": name, "description": name, "type": kind, "unit": unit,
            "kind": if is_counter { "counter" } else { "gauge" },
            "values": {"value": [{"datum": datum}]},
        })
    });
    statistics.collect()
}

async fn host_statistics(call: Call) -> Result<Vec<Value>> {
    let measured = load_measurements(&call, call.parent.key()).await?;
    let (Some(last_sample), usage) = (&measured.last_sample, measured.host.as_ref()) else { return Ok(Vec::new()) };
    let (host, bytes) = (&last_sample.host, |name, value: u64| (name, "bytes", Some(value as f64)));
    let (kernel, to_f64) = (kernel_status(&call, &call.parent).await?, |it: Option<u64>| it.map(|it| it as f64));
    Ok(render(&[
        bytes("memory.total", host.memory_total_bytes),
        bytes("memory.used", host.memory_total_bytes.saturating_sub(host.memory_available_bytes)),
        bytes("memory.free", host.memory_available_bytes),
        ("memory.shared", "bytes", to_f64(kernel.memory_shared_bytes)),
        ("memory.buffers", "bytes", to_f64(kernel.memory_buffers_bytes)),
        ("memory.cached", "bytes", to_f64(kernel.memory_cached_bytes)),
        ("swap.cached", "bytes", to_f64(kernel.swap_cached_bytes)),
        bytes("swap.total", host.swap_total_bytes),
        bytes("swap.free", host.swap_free_bytes),
        bytes("swap.used", host.swap_total_bytes.saturating_sub(host.swap_free_bytes)),
        ("cpu.current.user", "percent", usage.map(|it| it.cpu_user_percent)),
        ("cpu.current.system", "percent", usage.map(|it| it.cpu_system_percent)),
        ("cpu.current.idle", "percent", usage.map(|it| (100.0 - it.cpu_user_percent - it.cpu_system_percent).max(0.0))),
        ("cpu.load.avg.5m", "none", kernel.load_5min),
        ("boot.time", "none", Some(last_sample.at.as_second() as f64 - (last_sample.uptime_ms / 1000) as f64)),
    ]))
}

fn nic_statistics(total: Option<&NicSample>, rate: Option<&NicUsage>) -> Vec<Value> {
    render(&[
        ("data.current.rx", RATE_UNIT, rate.map(|it| it.received_bytes_per_s)),
        ("data.current.tx", RATE_UNIT, rate.map(|it| it.sent_bytes_per_s)),
        ("data.current.rx.bps", "bits_per_second", rate.map(|it| it.received_bytes_per_s * 8.0)),
        ("data.current.tx.bps", "bits_per_second", rate.map(|it| it.sent_bytes_per_s * 8.0)),
        ("data.total.rx", "bytes", total.map(|it| it.received_bytes as f64)),
        ("data.total.tx", "bytes", total.map(|it| it.sent_bytes as f64)),
        // oVirt counts dropped packets as errors.
        ("errors.total.rx", "none", total.map(|it| it.received_dropped as f64)),
        ("errors.total.tx", "none", total.map(|it| it.sent_dropped as f64)),
    ])
}

async fn host_nic_statistics(call: Call) -> Result<Vec<Value>> {
    let (measured, name) = (load_measurements(&call, call.parent.text("_host")).await?, call.parent.text("name"));
    Ok(nic_statistics(measured.last_sample.as_ref().and_then(|last| last.nics.get(name)), measured.nics.get(name)))
}

async fn vm_nic_statistics(call: Call) -> Result<Vec<Value>> {
    let (measured, name) = (load_measurements(&call, call.parent.text("_host")).await?, call.parent.key());
    let vm = call.parent["vm"].id().parse().unwrap_or_default();
    let total = measured.last_sample.as_ref().and_then(|last| last.vms.get(&vm)?.nics.get(name));
    Ok(nic_statistics(total, measured.vms.get(&vm).and_then(|usage| usage.nics.get(name))))
}

async fn vm_statistics(call: Call) -> Result<Vec<Value>> {
    let (vm, host) = (&call.parent, call.parent.text("_host"));
    let measured = load_measurements(&call, host).await?;
    let usage = measured.vms.get(&vm.id().parse().unwrap_or_default());
    let (mut guest_cpu, mut memory) = (usage.map(|it| it.cpu_percent), usage.and_then(|it| it.memory_percent));
    // A role on the VM alone gives only its chart.
    if measured.last_sample.is_none() && !host.is_empty() && vm["status"] != "unknown" {
        let chart: Chart = call.read(&format!("vms/{}/usage?minutes=1", vm.id())).await.unwrap_or_default();
        (guest_cpu, memory) =
            (chart.points.last().map(|it| it.cpu_percent), chart.points.last().and_then(|it| it.memory_percent));
    }
    let sample = measured.last_sample.as_ref().and_then(|last| last.vms.get(&vm.id().parse().ok()?));
    let configured_vcpus =
        ["sockets", "cores", "threads"].iter().filter_map(|it| vm.at("cpu/topology")[it].as_f64()).product();
    // In oVirt, 100 percent is one vCPU.
    let vcpus = sample.map_or(configured_vcpus, |it| it.vcpus.len().max(1) as f64);
    let (guest_cpu, hypervisor_cpu) = (guest_cpu.map(|it| it * vcpus), usage.map(|it| it.devices_cpu_percent * vcpus));
    let (installed, guest_memory) = (vm["memory"].as_f64(), sample.and_then(|it| it.memory));
    let elapsed_ms = vm["start_time"].time_ms().map(|start| call.environment.now.as_millisecond() - start);
    let mut statistics = render(&[
        ("memory.installed", "bytes", installed),
        ("memory.used", "bytes", installed.zip(memory).map(|(bytes, percent)| bytes * percent / 100.0)),
        ("memory.free", "bytes", guest_memory.map(|it| it.available_bytes as f64)),
        ("memory.cached", "bytes", guest_memory.and_then(|it| it.caches_bytes).map(|it| it as f64)),
        ("cpu.current.guest", "percent", guest_cpu),
        ("cpu.current.hypervisor", "percent", hypervisor_cpu),
        ("cpu.current.total", "percent", guest_cpu.map(|guest_cpu| guest_cpu + hypervisor_cpu.unwrap_or(0.0))),
        ("migration.progress", "percent", Some(migration_percent(&call).await?)),
        ("elapsed.time", "seconds", elapsed_ms.map(|ms| (ms.max(0) / 1000) as f64)),
    ]);
    statistics.extend(sample.filter(|it| !it.filesystems.is_empty()).map(filesystem_usage));
    Ok(statistics)
}

async fn migration_percent(call: &Call) -> Result<f64> {
    if call.parent["status"] != "migrating" {
        return Ok(0.0);
    }
    let progress = Vm::load(call, call.parent.id()).await?.migration.as_ref().and_then(|it| it.progress);
    let percent = |sent: u64, remaining: u64| 100.0 * sent as f64 / sent.saturating_add(remaining).max(1) as f64;
    Ok(progress.map_or(0.0, |it| percent(it.sent_bytes, it.remaining_bytes)))
}

/// oVirt's only statistic whose value is text: JSON, with numbers as strings.
fn filesystem_usage(sample: &VmSample) -> Value {
    let describe = |(path, it): (&String, &FilesystemSample)| {
        let [total, used] = [it.total_bytes, it.used_bytes].map(|bytes| bytes.to_string());
        json!({"path": path, "total": total, "used": used})
    };
    let (name, usage) = ("disks.usage", sample.filesystems.iter().map(describe).collect::<Value>());
    json!({
        "id": uuid_from_name(format!("statistic/{name}")), "name": name, "description": name, "type": "string", "unit": "none",
        "kind": "gauge", "values": {"value": [{"detail": usage.to_string()}]},
    })
}

async fn disk_statistics(call: Call) -> Result<Vec<Value>> {
    let [Value::String(name)] = call.parent["_vms"].elements() else { return Ok(Vec::new()) };
    let Some(vm) = if_visible(Vm::load(&call, name).await)? else { return Ok(Vec::new()) };
    let measured = load_measurements(&call, vm.host_name.as_deref().unwrap_or_default()).await?;
    let usage =
        vm.find_disk_device(call.parent.id()).and_then(|device| measured.vms.get(&vm.id)?.disks.get(&device.id));
    Ok(render(&[
        ("data.current.read", RATE_UNIT, usage.map(|it| it.read_bytes_per_s)),
        ("data.current.write", RATE_UNIT, usage.map(|it| it.written_bytes_per_s)),
        // As in oVirt, the latency of no requests is 0.
        ("disk.read.latency", "seconds", usage.map(|it| it.read_latency_s.unwrap_or(0.0))),
        ("disk.write.latency", "seconds", usage.map(|it| it.write_latency_s.unwrap_or(0.0))),
        ("disk.flush.latency", "seconds", usage.map(|it| it.flush_latency_s.unwrap_or(0.0))),
    ]))
}

//! Statistics, from the hosts' newest samples. A value that is not known is left out.

use std::collections::BTreeMap;
use std::sync::Arc;

use hostd_api::chart::Chart;
use hostd_api::sample::{NicSample, Sample, SamplePage};
use hostd_api::usage::{HostUsage, NicUsage, Span, VmUsage};
use serde_json::{Value, json};
use statemachine::VmId;

use super::vm::Vm;
use crate::Result;
use crate::call::Call;
use crate::collection::Collection;
use crate::site::{encoded, id_of, if_visible};
use crate::wire::Tree;

/// Long enough for two samples.
const WINDOW_MS: i64 = 35_000;
const RATE: &str = "bytes_per_second";

pub(super) fn collections() -> Vec<Collection> {
    vec![
        Collection::new("hosts/*/statistics", "statistic", of_host),
        Collection::new("hosts/*/nics/*/statistics", "statistic", of_host_nic),
        Collection::new("vms/*/statistics", "statistic", of_vm),
        Collection::new("vms/*/nics/*/statistics", "statistic", of_vm_nic),
        Collection::new("disks/*/statistics", "statistic", of_disk),
    ]
}

#[derive(Default)]
struct Measurements {
    last: Option<Sample>,
    host: Option<HostUsage>,
    nics: BTreeMap<String, NicUsage>,
    vms: BTreeMap<VmId, VmUsage>,
}

/// Empty if the host does not respond, or if the caller may not read hosts.
async fn measurements(call: &Call, host: &str) -> Result<Arc<Measurements>> {
    let path = format!("hosts/{}/samples?after={}", encoded(host), call.environment.now.as_millisecond() - WINDOW_MS);
    let load = async {
        let samples = call.read::<SamplePage>(&path).await.unwrap_or_default().samples;
        let span = samples.last_chunk().and_then(|[before, after]| Span::between(before, after));
        Ok(Measurements {
            host: span.as_ref().map(Span::host),
            nics: span.iter().flat_map(Span::nics).map(|(name, usage)| (name.to_owned(), usage)).collect(),
            vms: span.iter().flat_map(Span::vms).collect(),
            last: samples.last().cloned(),
        })
    };
    if host.is_empty() { Ok(Arc::default()) } else { call.cached(&path, load).await }
}

/// Each entry has a name, a unit and a value.
fn render(entries: &[(&str, &str, Option<f64>)]) -> Vec<Value> {
    let known = entries.iter().filter_map(|(name, unit, value)| Some((name, unit, value.filter(|it| it.is_finite())?)));
    let statistics = known.map(|(name, unit, value)| {
        let (kind, datum) = if *unit == "bytes" { ("integer", json!(value as u64)) } else { ("decimal", json!(value)) };
        json!({
            "id": id_of(format!("statistic/{name}")), "name": name, "description": name, "type": kind, "unit": unit,
            "kind": if name.starts_with("data.total") { "counter" } else { "gauge" },
            "values": {"value": [{"datum": datum}]},
        })
    });
    statistics.collect()
}

async fn of_host(call: Call) -> Result<Vec<Value>> {
    let measured = measurements(&call, call.parent.key()).await?;
    let (Some(last), usage) = (&measured.last, measured.host.as_ref()) else { return Ok(Vec::new()) };
    let (host, bytes) = (&last.host, |name, value: u64| (name, "bytes", Some(value as f64)));
    Ok(render(&[
        bytes("memory.total", host.memory_total_bytes),
        bytes("memory.used", host.memory_total_bytes.saturating_sub(host.memory_available_bytes)),
        bytes("memory.free", host.memory_available_bytes),
        bytes("swap.total", host.swap_total_bytes),
        bytes("swap.free", host.swap_free_bytes),
        bytes("swap.used", host.swap_total_bytes.saturating_sub(host.swap_free_bytes)),
        ("cpu.current.user", "percent", usage.map(|it| it.cpu_user_percent)),
        ("cpu.current.system", "percent", usage.map(|it| it.cpu_system_percent)),
        ("cpu.current.idle", "percent", usage.map(|it| (100.0 - it.cpu_user_percent - it.cpu_system_percent).max(0.0))),
        ("boot.time", "none", Some(last.at.as_second() as f64 - (last.uptime_ms / 1000) as f64)),
    ]))
}

fn of_nic(total: Option<&NicSample>, rate: Option<&NicUsage>) -> Vec<Value> {
    render(&[
        ("data.current.rx", RATE, rate.map(|it| it.received_bytes_per_s)),
        ("data.current.tx", RATE, rate.map(|it| it.sent_bytes_per_s)),
        ("data.current.rx.bps", "bits_per_second", rate.map(|it| it.received_bytes_per_s * 8.0)),
        ("data.current.tx.bps", "bits_per_second", rate.map(|it| it.sent_bytes_per_s * 8.0)),
        ("data.total.rx", "bytes", total.map(|it| it.received_bytes as f64)),
        ("data.total.tx", "bytes", total.map(|it| it.sent_bytes as f64)),
    ])
}

async fn of_host_nic(call: Call) -> Result<Vec<Value>> {
    let (measured, name) = (measurements(&call, call.parent.text("_host")).await?, call.parent.text("name"));
    Ok(of_nic(measured.last.as_ref().and_then(|last| last.nics.get(name)), measured.nics.get(name)))
}

async fn of_vm_nic(call: Call) -> Result<Vec<Value>> {
    let (measured, name) = (measurements(&call, call.parent.text("_host")).await?, call.parent.key());
    let vm = call.parent["vm"].id().parse().unwrap_or_default();
    let total = measured.last.as_ref().and_then(|last| last.vms.get(&vm)?.nics.get(name));
    Ok(of_nic(total, measured.vms.get(&vm).and_then(|usage| usage.nics.get(name))))
}

async fn of_vm(call: Call) -> Result<Vec<Value>> {
    let (vm, host) = (&call.parent, call.parent.text("_host"));
    let measured = measurements(&call, host).await?;
    let usage = measured.vms.get(&vm.id().parse().unwrap_or_default());
    let (mut guest, mut memory) = (usage.map(|it| it.cpu_percent), usage.and_then(|it| it.memory_percent));
    // A role on the VM alone gives only its chart.
    if measured.last.is_none() && !host.is_empty() && vm["status"] != "unknown" {
        let chart: Chart = call.read(&format!("vms/{}/usage?minutes=1", vm.id())).await.unwrap_or_default();
        (guest, memory) =
            (chart.points.last().map(|it| it.cpu_percent), chart.points.last().and_then(|it| it.memory_percent));
    }
    let (installed, hypervisor) = (vm["memory"].as_f64(), usage.map(|it| it.devices_cpu_percent));
    let elapsed_ms = vm["start_time"].time_ms().map(|start| call.environment.now.as_millisecond() - start);
    Ok(render(&[
        ("memory.installed", "bytes", installed),
        ("memory.used", "bytes", installed.zip(memory).map(|(bytes, percent)| bytes * percent / 100.0)),
        ("cpu.current.guest", "percent", guest),
        ("cpu.current.hypervisor", "percent", hypervisor),
        ("cpu.current.total", "percent", guest.map(|guest| guest + hypervisor.unwrap_or(0.0))),
        ("elapsed.time", "seconds", elapsed_ms.map(|ms| (ms.max(0) / 1000) as f64)),
    ]))
}

async fn of_disk(call: Call) -> Result<Vec<Value>> {
    let [Value::String(name)] = call.parent["_vms"].elements() else { return Ok(Vec::new()) };
    let Some(vm) = if_visible(Vm::load(&call, name).await)? else { return Ok(Vec::new()) };
    let measured = measurements(&call, vm.host_name.as_deref().unwrap_or_default()).await?;
    let usage = vm.device_of(call.parent.id()).and_then(|device| measured.vms.get(&vm.id)?.disks.get(&device.id));
    Ok(render(&[
        ("data.current.read", RATE, usage.map(|it| it.read_bytes_per_s)),
        ("data.current.write", RATE, usage.map(|it| it.written_bytes_per_s)),
        ("disk.read.latency", "seconds", usage.and_then(|it| it.read_latency_s)),
        ("disk.write.latency", "seconds", usage.and_then(|it| it.write_latency_s)),
        ("disk.flush.latency", "seconds", usage.and_then(|it| it.flush_latency_s)),
    ]))
}

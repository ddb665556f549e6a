//! `quorate top`: resource usage of hosts and VMs, computed from their last two samples.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::ops::Add;
use std::time::Duration;

use hostd_api::routes;
use hostd_api::sample::{SAMPLE_PERIOD_MS, Sample, SamplesQuery};
use hostd_api::usage::SampleInterval;
use jiff::Timestamp;
use serde::Serialize;
use statemachine::VmId;
use statemachine::view::HostStatus;

use super::Context;
use crate::args::Format;
use crate::exit::Failure;
use crate::output::{self, Show, Table, or_dash};

const CLEAR_SCREEN: &str = "\u{1b}[H\u{1b}[2J";

const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Long enough for two samples, even if a host is late.
const SAMPLE_WINDOW_MS: u64 = 3 * SAMPLE_PERIOD_MS;

pub(crate) async fn run(context: &Context, count: usize, once: bool) -> Result<(), Failure> {
    let once = once || context.format != Format::Table || !std::io::stdout().is_terminal();
    loop {
        let load = fetch_load(context, count).await?;
        if once {
            return output::show(context.format, &load);
        }
        output::print(&format!("{CLEAR_SCREEN}{}", output::render(context.format, &load)?))?;
        tokio::select! {
            () = tokio::time::sleep(REFRESH_INTERVAL) => {}
            _ = tokio::signal::ctrl_c() => return Ok(()),
        }
    }
}

async fn fetch_load(context: &Context, count: usize) -> Result<Load, Failure> {
    let client = &context.client;
    let (hosts, vms) = (client.call(routes::hosts_list()).await?.items, client.call(routes::vms_list()).await?.items);
    let vm_names: BTreeMap<VmId, String> = vms.into_iter().map(|vm| (vm.id, vm.name)).collect();
    let since = (Timestamp::now().as_millisecond().unsigned_abs()).saturating_sub(SAMPLE_WINDOW_MS);
    let mut load = Load::default();
    for host in hosts {
        let query = SamplesQuery { after: Some(since), limit: None };
        let samples: Vec<Sample> = client
            .call_once(routes::hosts_samples_list(&host.name).query(&query))
            .await
            .map(|page| page.samples)
            .unwrap_or_default();
        let interval = samples
            .len()
            .checked_sub(2)
            .and_then(|index| SampleInterval::between(&samples[index], &samples[index + 1]));
        let usage = interval.map(|interval| interval.host());
        load.hosts.push(HostLoad {
            name: host.name.clone(),
            status: host.status,
            vms: host.usage.vms,
            cpu_percent: usage.map(|usage| usage.cpu_user_percent + usage.cpu_system_percent),
            memory_percent: usage.map(|usage| usage.memory_percent),
            load_1min: usage.map(|usage| usage.load_1min),
        });
        for (id, usage) in interval.iter().flat_map(SampleInterval::vms) {
            let sum_disks =
                |field: fn(&hostd_api::usage::DiskUsage) -> f64| usage.disks.values().map(field).fold(0.0, Add::add);
            let sum_nics =
                |field: fn(&hostd_api::usage::NicUsage) -> f64| usage.nics.values().map(field).fold(0.0, Add::add);
            load.vms.push(VmLoad {
                name: vm_names.get(&id).cloned().unwrap_or_else(|| id.to_string()),
                host: host.name.clone(),
                cpu_percent: usage.cpu_percent,
                memory_percent: usage.memory_percent,
                read_bytes_per_s: sum_disks(|disk| disk.read_bytes_per_s),
                written_bytes_per_s: sum_disks(|disk| disk.written_bytes_per_s),
                received_bytes_per_s: sum_nics(|nic| nic.received_bytes_per_s),
                sent_bytes_per_s: sum_nics(|nic| nic.sent_bytes_per_s),
            });
        }
    }
    load.vms
        .sort_by(|one, other| other.cpu_percent.total_cmp(&one.cpu_percent).then_with(|| one.name.cmp(&other.name)));
    load.vms.truncate(count);
    Ok(load)
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Load {
    pub hosts: Vec<HostLoad>,
    pub vms: Vec<VmLoad>,
}

/// The values are `None` while the host provides no samples.
#[derive(Debug, Serialize)]
pub(crate) struct HostLoad {
    pub name: String,
    pub status: HostStatus,
    pub vms: u32,
    pub cpu_percent: Option<f64>,
    pub memory_percent: Option<f64>,
    pub load_1min: Option<f64>,
}

#[derive(Debug, Serialize)]
pub(crate) struct VmLoad {
    pub name: String,
    pub host: String,
    pub cpu_percent: f64,
    pub memory_percent: Option<f64>,
    pub read_bytes_per_s: f64,
    pub written_bytes_per_s: f64,
    pub received_bytes_per_s: f64,
    pub sent_bytes_per_s: f64,
}

fn format_percent(value: f64) -> String {
    format!("{value:.1} %")
}

/// `512 B/s`, `3.4 MiB/s`.
fn format_rate(bytes_per_s: f64) -> String {
    let units = ["B/s", "KiB/s", "MiB/s", "GiB/s"];
    let (mut value, mut unit) = (bytes_per_s, 0);
    while value >= 1024.0 && unit + 1 < units.len() {
        value /= 1024.0;
        unit += 1;
    }
    if unit == 0 { format!("{value:.0} {}", units[unit]) } else { format!("{value:.1} {}", units[unit]) }
}

impl Show for Load {
    fn table(&self) -> String {
        let mut hosts = Table::with_header(&["HOST", "STATUS", "VMS", "CPU", "MEMORY", "LOAD"]);
        for host in &self.hosts {
            hosts.row(vec![
                host.name.clone(),
                host.status.to_string(),
                host.vms.to_string(),
                or_dash(host.cpu_percent.map(format_percent)),
                or_dash(host.memory_percent.map(format_percent)),
                or_dash(host.load_1min.map(|load| format!("{load:.2}"))),
            ]);
        }
        let mut vms = Table::with_header(&["VM", "HOST", "CPU", "MEMORY", "READS", "WRITES", "RECEIVES", "SENDS"]);
        for vm in &self.vms {
            vms.row(vec![
                vm.name.clone(),
                vm.host.clone(),
                format_percent(vm.cpu_percent),
                or_dash(vm.memory_percent.map(format_percent)),
                format_rate(vm.read_bytes_per_s),
                format_rate(vm.written_bytes_per_s),
                format_rate(vm.received_bytes_per_s),
                format_rate(vm.sent_bytes_per_s),
            ]);
        }
        format!("{}\n{}", hosts.render(), vms.render())
    }
}

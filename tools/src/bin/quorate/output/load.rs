//! Output of `quorate top`.

use serde::Serialize;
use statemachine::view::HostStatus;

use super::table::or_dash;
use super::{Show, Table};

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

fn percent(value: f64) -> String {
    format!("{value:.1} %")
}

/// `512 B/s`, `3.4 MiB/s`.
fn rate(bytes_per_s: f64) -> String {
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
                or_dash(host.cpu_percent.map(percent)),
                or_dash(host.memory_percent.map(percent)),
                or_dash(host.load_1min.map(|load| format!("{load:.2}"))),
            ]);
        }
        let mut vms = Table::with_header(&["VM", "HOST", "CPU", "MEMORY", "READS", "WRITES", "RECEIVES", "SENDS"]);
        for vm in &self.vms {
            vms.row(vec![
                vm.name.clone(),
                vm.host.clone(),
                percent(vm.cpu_percent),
                or_dash(vm.memory_percent.map(percent)),
                rate(vm.read_bytes_per_s),
                rate(vm.written_bytes_per_s),
                rate(vm.received_bytes_per_s),
                rate(vm.sent_bytes_per_s),
            ]);
        }
        format!("{}\n{}", hosts.render(), vms.render())
    }
}

//! `GET /v1/top`: the current resource usage of the hosts, and the VMs with the highest CPU usage.

use serde::{Deserialize, Serialize};
use statemachine::{HostId, VmId};
use utoipa::ToSchema;

use crate::sample::Sample;
use crate::usage::SampleInterval;

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, ToSchema)]
pub struct TopView {
    /// A host is absent if it does not respond or has no two recent samples.
    pub hosts: Vec<HostLoad>,
    /// At most 100 VMs, highest CPU usage first.
    pub vms: Vec<VmLoad>,
}

/// The values between the last two samples of a host.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct HostLoad {
    pub host: HostId,
    /// Percentage of all CPUs.
    pub cpu_percent: f64,
    pub memory_percent: f64,
    pub load_1min: f64,
}

/// The rates are the sums over the VM's disks or NICs.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct VmLoad {
    pub vm: VmId,
    pub host: HostId,
    /// Percentage of all vCPUs.
    pub cpu_percent: f64,
    /// `null` if the guest does not report it.
    #[schema(required = true)]
    pub memory_percent: Option<f64>,
    pub read_bytes_per_s: f64,
    pub written_bytes_per_s: f64,
    pub received_bytes_per_s: f64,
    pub sent_bytes_per_s: f64,
}

impl TopView {
    const MAX_VMS: usize = 100;

    /// Adds a host and its VMs from its recent samples, which are oldest first.
    pub fn add(&mut self, host: HostId, samples: &[Sample]) {
        let Some(interval) = samples.last_chunk().and_then(|[before, after]| SampleInterval::between(before, after))
        else {
            return;
        };
        let usage = interval.host();
        self.hosts.push(HostLoad {
            host,
            cpu_percent: usage.cpu_user_percent + usage.cpu_system_percent,
            memory_percent: usage.memory_percent,
            load_1min: usage.load_1min,
        });
        self.vms.extend(interval.vms().map(|(vm, usage)| VmLoad {
            vm,
            host,
            cpu_percent: usage.cpu_percent,
            memory_percent: usage.memory_percent,
            read_bytes_per_s: total(usage.disks.values().map(|disk| disk.read_bytes_per_s)),
            written_bytes_per_s: total(usage.disks.values().map(|disk| disk.written_bytes_per_s)),
            received_bytes_per_s: total(usage.nics.values().map(|nic| nic.received_bytes_per_s)),
            sent_bytes_per_s: total(usage.nics.values().map(|nic| nic.sent_bytes_per_s)),
        }));
        self.vms.sort_by(|a, b| b.cpu_percent.total_cmp(&a.cpu_percent).then(a.vm.cmp(&b.vm)));
        self.vms.truncate(TopView::MAX_VMS);
    }
}

/// `Iterator::sum` returns -0.0 for no values.
fn total(rates: impl Iterator<Item = f64>) -> f64 {
    rates.fold(0.0, |sum, rate| sum + rate)
}

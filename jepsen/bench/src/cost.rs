//! What a load costs the servers and the load generator, which share the machine's cores.

use std::time::Duration;

use super::load::Load;
use super::process::{context_switches, cpu_time};

#[derive(Debug, Clone, Copy)]
pub(crate) struct Cost {
    pub servers_cpu: Duration,
    pub client_cpu: Duration,
    /// Of all the servers' threads.
    pub context_switches: u64,
}

impl Cost {
    fn cumulative(servers: &[u32]) -> Cost {
        Cost {
            servers_cpu: servers.iter().copied().filter_map(cpu_time).sum(),
            client_cpu: cpu_time(std::process::id()).unwrap_or_default(),
            context_switches: servers.iter().copied().map(context_switches).sum(),
        }
    }

    /// The cost of the measured part of a load that starts now.
    pub(crate) async fn measure(load: Load, servers: Vec<u32>) -> Cost {
        tokio::time::sleep(load.warm_up).await;
        let before = Cost::cumulative(&servers);
        tokio::time::sleep(load.duration).await;
        let after = Cost::cumulative(&servers);
        Cost {
            servers_cpu: after.servers_cpu.saturating_sub(before.servers_cpu),
            client_cpu: after.client_cpu.saturating_sub(before.client_cpu),
            context_switches: after.context_switches.saturating_sub(before.context_switches),
        }
    }

    pub(crate) const TITLES: [&str; 3] = ["servers' CPU us each", "client's CPU us each", "context switches each"];

    /// For each of `operations`, in the order of [`Cost::TITLES`].
    pub(crate) fn per_operation(&self, operations: u64) -> [f64; 3] {
        let micros = |cpu: Duration| cpu.as_secs_f64() * 1e6;
        [micros(self.servers_cpu), micros(self.client_cpu), self.context_switches as f64]
            .map(|total| total / operations as f64)
    }
}

//! The alarms and metrics of ballooning and KSM.

use hostd_agent::memory::{HostMemory, MemoryStatus};
use hostd_api::rows::Message;
use statemachine::{HostId, State};

use crate::metrics::Metrics;

pub(crate) fn alarms(state: &State, local_host: HostId, status: &MemoryStatus) -> Vec<Message> {
    let Some(host) = state.hosts.get(&local_host).map(|host| &host.name) else { return Vec::new() };
    let shortage = status.shortage.map(|HostMemory { total_mib, available_mib }| {
        let text = format!(
            "host {host} is overcommitted and has only {available_mib} of {total_mib} MiB of memory available, so its \
             guests may swap or be killed; migrate or stop some of them"
        );
        let params = [
            ("host", host.clone()),
            ("available_mib", available_mib.to_string()),
            ("total_mib", total_mib.to_string()),
        ];
        Message::new("host-memory-short", params, text)
    });
    let ksm = status.ksm_error.as_ref().map(|cause| {
        let text = format!(
            "host {host} cannot control KSM: {cause}; use a kernel with CONFIG_KSM and let hostd write to /sys, or turn \
             KSM off for the cluster"
        );
        Message::new("ksm-fails", [("host", host.clone()), ("why", cause.clone())], text)
    });
    shortage.into_iter().chain(ksm).collect()
}

pub(crate) fn set_metrics(metrics: &Metrics, state: &State, local_host: HostId, status: &MemoryStatus) {
    metrics.host_memory_mib.with_label_values(&["guaranteed"]).set(state.guaranteed_mib_on(local_host) as i64);
    metrics.host_memory_short.set(i64::from(status.shortage.is_some()));
    metrics.host_ksm_saved_bytes.set(status.ksm_saved_bytes as i64);
    metrics.host_balloon_bytes.reset();
    for (vm, balloon) in &status.balloons {
        let Some((name, spec)) = state.vms.get(vm).and_then(|vm| Some((&vm.name, vm.granted_spec.as_ref()?))) else {
            continue;
        };
        for (kind, guest_bytes) in [("target", balloon.target_bytes), ("actual", balloon.actual_bytes)] {
            let bytes = (spec.memory_mib << 20).saturating_sub(guest_bytes);
            metrics.host_balloon_bytes.with_label_values(&[vm.to_string().as_str(), name, kind]).set(bytes as i64);
        }
    }
}

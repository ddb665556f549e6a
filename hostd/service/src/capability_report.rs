//! The alarms and the metric for the capabilities of hosts.

use hostd_api::host_capability::{CGROUP_V2, Fallback, SOCKET_ABORT};
use hostd_api::rows::Message;
use statemachine::state::Host;
use statemachine::storage::DomainPlace;
use statemachine::{HostId, State};

use crate::metrics::Metrics;

/// One alarm for each fallback that weakens the safety of a host.
pub(crate) fn alarms(state: &State) -> impl Iterator<Item = Message> {
    let capabilities = state.host_capabilities.iter().flat_map(|(id, list)| list.iter().map(move |it| (id, it)));
    capabilities.filter_map(move |(id, capability)| {
        let (Fallback { consequence, fix, .. }, name) = (Fallback::of(capability)?, &capability.name);
        let host = &state.hosts.get(id).filter(|host| weakens_safety(state, host, name))?.name;
        let text = format!("host {host} lacks {name}: {consequence}; {fix}");
        Some(Message::new("capability-missing", [("host", host.clone()), ("key", name.clone())], text))
    })
}

fn weakens_safety(state: &State, host: &Host, capability: &str) -> bool {
    match capability {
        CGROUP_V2 => true,
        // Only the watchdog aborts sockets, and iSCSI connections also time out by themselves.
        SOCKET_ABORT => {
            let data_center = state.clusters.get(&host.cluster).map(|cluster| cluster.data_center);
            let mut domains = state.domains.values().filter(|domain| Some(domain.data_center) == data_center);
            host.facts.watchdog_timeout_ms.is_some() && domains.any(|it| matches!(it.location, DomainPlace::Nfs { .. }))
        }
        _ => false,
    }
}

pub(crate) fn set_metrics(metrics: &Metrics, state: &State, local_host: HostId) {
    metrics.host_capability.reset();
    for capability in state.host_capabilities.get(&local_host).into_iter().flatten() {
        metrics.host_capability.with_label_values(&[capability.name.as_str(), capability.status.as_str()]).set(1);
    }
}

#[cfg(test)]
mod tests {
    use hostd_api::host_capability::{IO_URING, LANDLOCK, SELINUX};
    use statemachine::state::{CapabilityStatus, HostCapability};
    use statemachine::storage::{Domain, DomainId, DomainPhase};

    use super::*;
    use crate::test_site::Site;

    #[test]
    fn only_a_fallback_that_weakens_safety_raises_an_alarm() {
        let site = Site::with_hosts(1);
        let host = *site.current_fold().state.hosts.iter().next().unwrap().0;
        site.report_watchdog(host);
        let mut state = site.current_fold().state;
        let alarms_if = |state: &mut State, status: CapabilityStatus| -> Vec<String> {
            let capability = |name: &str| HostCapability { name: name.to_owned(), status, detail: String::new() };
            let names = [IO_URING, LANDLOCK, SELINUX, SOCKET_ABORT, CGROUP_V2, "of-a-later-release"];
            state.host_capabilities.insert(host, names.map(capability).to_vec());
            alarms(state).map(|alarm| alarm.params["key"].clone()).collect()
        };
        assert_eq!(alarms_if(&mut state, CapabilityStatus::Missing), [CGROUP_V2]);

        let domain = Domain {
            name: "nas".to_owned(),
            data_center: state.clusters.values().next().unwrap().data_center,
            location: DomainPlace::Nfs { export: "nas:/vms".to_owned(), version: None },
            secret: None,
            phase: DomainPhase::Active,
            layout: Default::default(),
            required: true,
            warning_percent: 10,
            critical_bytes: None,
        };
        state.domains.insert(DomainId(Default::default()), domain);
        assert_eq!(alarms_if(&mut state, CapabilityStatus::Missing), [SOCKET_ABORT, CGROUP_V2]);
        assert!(alarms_if(&mut state, CapabilityStatus::Available).is_empty());
        assert!(alarms_if(&mut state, CapabilityStatus::Unknown).is_empty());
    }
}

//! The alarms of networks: those of all hosts from the log, and this host's own warnings.

use hostd_api::network::{ApiAddressView, BlockedOverlay, NO_LINK, host_name, path_problems};
use hostd_api::rows::Message;
use overlay::{UPLINK_PREFIX, Warning, firewalld};
use statemachine::network::{ChangeStep, HostNetworking, NetworkRole};
use statemachine::reasons;
use statemachine::state::{Probe, Vm};
use statemachine::{Seq, State, VmId, decide};

/// The most alarms of one kind.
const MAX_ALARMS_PER_KIND: usize = 10;

pub(crate) fn network_alarms(state: &State, warnings: Vec<Warning>) -> Vec<Message> {
    let (mut failed, mut blocked) = (Vec::new(), Vec::new());
    for (id, overlay) in state.host_overlays.iter() {
        let Some(host) = state.hosts.get(id).map(|host| &host.name) else { continue };
        for (network, cause) in overlay.status.errors.iter().filter(|(network, _)| state.has_network(network)) {
            let text = format!("host {host} cannot set up network {network}, and starts no guest on it: {cause}");
            let params = [("host", host.clone()), ("network", network.clone()), ("why", cause.clone())];
            failed.push(Message::new("network-failed", params, text));
        }
        for network in overlay.status.networks_without_link.iter().filter(|network| state.has_network(network)) {
            let text = format!("host {host} is cut off from network {network}: {NO_LINK}");
            failed.push(Message::new("network-no-link", [("host", host.clone()), ("network", network.clone())], text));
        }
        for encrypted in [true, false] {
            let Some(blocked_overlay) = BlockedOverlay::of(state, *id, encrypted) else { continue };
            let text = reasons::on_host(&host, &blocked_overlay.message());
            let params = [("host", host.clone()), ("peers", blocked_overlay.peers), ("port", blocked_overlay.ports)];
            blocked.push((
                state.unreachable_peers(*id, encrypted).len(),
                Message::new("overlay-unreachable", params, text),
            ));
        }
    }
    for (id, host) in state.hosts.iter() {
        if let Some(cause) = state.required_network_problem(*id) {
            let text = format!("host {} is NonOperational, and gets no guests at all: {cause}", host.name);
            failed.insert(0, Message::new("network-required", [("host", host.name.clone()), ("why", cause)], text));
        }
    }
    // The host that blocks the port reaches the fewest peers.
    blocked.sort_by_key(|(peers, _)| std::cmp::Reverse(*peers));
    let exhausted = state.networks.iter().filter(|(_, it)| state.addresses_in(it).count() >= it.pool_size() as usize);
    let exhausted = exhausted.map(|(network, _)| {
        let text = format!("network {network} has no free address; delete unused VMs, or create another network");
        Message::new("network-full", [("network", network.clone())], text)
    });
    let full_pools = state.mac_pools.iter().filter(|(_, pool)| pool.used_macs(state).len() as u64 >= pool.size());
    let exhausted = exhausted.chain(full_pools.filter_map(|(cluster, _)| state.clusters.get(cluster)).map(|cluster| {
        let text = format!(
            "the MAC pool of cluster {} has no free address; add a range with `quorate network mac-pool set`",
            cluster.name
        );
        Message::new("mac-pool-full", [("cluster", cluster.name.clone())], text)
    }));
    let blocked = blocked.into_iter().map(|(_, alarm)| alarm).take(MAX_ALARMS_PER_KIND);
    let path_alarms = path_problems(state).take(MAX_ALARMS_PER_KIND).map(|(host, network, failure)| {
        let (host, cause) = (host_name(state, host), failure.problem());
        let text = format!("network {network} fails its probes on host {host}: {cause}");
        Message::new("network-path", [("host", host), ("network", network.to_owned()), ("why", cause)], text)
    });
    let local_warnings = warnings.into_iter().map(warning_message).take(MAX_ALARMS_PER_KIND);
    failed
        .into_iter()
        .take(MAX_ALARMS_PER_KIND)
        .chain(blocked)
        .chain(path_alarms)
        .chain(exhausted.take(MAX_ALARMS_PER_KIND))
        .chain(local_warnings)
        .collect()
}

/// The alarms of the hosts' own networks. `lost_seq` is an entry that this host's log has lost.
pub(crate) fn host_network_alarms(state: &State, missing_applied_seq: Option<Seq>) -> Vec<Message> {
    let (mut alarms, mut role_alarms) = (Vec::new(), Vec::new());
    for (id, host) in state.hosts.iter().map(|(id, host)| (*id, &host.name)) {
        let host_param = || ("host", host.clone());
        for (role, subnet) in
            NetworkRole::ALL.into_iter().filter_map(|it| Some((it, state.missing_role_subnet(id, it)?)))
        {
            let text = format!(
                "host {host} has no address in the {role} network {subnet}; see `quorate host network show {host}`"
            );
            let params = [host_param(), ("role", role.to_string()), ("subnet", subnet.to_string())];
            role_alarms.push(Message::new("network-role-missing", params, text));
        }
        let Some(HostNetworking { status, pending, .. }) = state.host_networks.get(&id) else { continue };
        if pending.as_ref().is_some_and(|pending| pending.step == ChangeStep::AwaitsConfirmation) {
            let text = format!(
                "host {host} rolls its network change back unless you run `quorate host network confirm {host}`"
            );
            alarms.insert(0, Message::new("host-network-confirm", [host_param()], text));
        }
        if status.is_restored {
            let text = format!(
                "host {host} reached no host and no gateway after its reboot, and has restored its former network \
                 configuration; find the cause in `journalctl -b` there, then repeat the change"
            );
            alarms.push(Message::new("host-network-restored", [host_param()], text));
        }
        if !status.edited_files.is_empty() {
            let files = status.edited_files.join(", ");
            let text = format!(
                "the network files of host {host} were edited: {files}; undo that, or overwrite them with `quorate \
                 host network set {host} --discard`"
            );
            alarms.push(Message::new("host-network-edited", [host_param(), ("files", files)], text));
        }
    }
    let outdated_log_alarm = missing_applied_seq.map(|seq| {
        let text = format!(
            "this host's log lacks seq {seq}, which it has applied since its boot, so it changes no network and starts \
             no guest on one; restore the current data directory, or stop all its guests that use networks"
        );
        Message::new("network-log-older", [("seq", seq.to_string())], text)
    });
    outdated_log_alarm
        .into_iter()
        .chain(alarms.into_iter().take(MAX_ALARMS_PER_KIND))
        .chain(role_alarms.into_iter().take(MAX_ALARMS_PER_KIND))
        .collect()
}

/// The alarms of the API address, of port forwards and of floating addresses.
pub(crate) fn inbound_alarms(state: &State) -> impl Iterator<Item = Message> {
    let api = ApiAddressView::of(state).and_then(|api| {
        let (address, cause) = (api.ip.to_string(), api.problem?);
        let text = format!("the API address {address} is not available: {cause}");
        Some(Message::new("api-address-down", [("address", address), ("why", cause)], text))
    });
    let errors =
        state.host_overlays.iter().flat_map(|(id, it)| it.status.inbound_errors.iter().map(|error| (*id, error)));
    let failed = errors.map(|(host, (subject, cause))| {
        let host = host_name(state, host);
        let text = format!("host {host} cannot serve {subject}: {cause}");
        Message::new("inbound-failed", [("host", host), ("subject", subject.clone()), ("why", cause.clone())], text)
    });
    api.into_iter().chain(failed.take(MAX_ALARMS_PER_KIND))
}

/// The NICs that keep a VM from starting. A restored snapshot, a pool or an imported domain can have them.
pub(crate) fn nic_address_warnings(state: &State, id: VmId, vm: &Vm) -> impl Iterator<Item = Message> {
    vm.spec.nics.iter().filter_map(move |nic| {
        let (cause, name) = (decide::address_problem(state, id, nic)?.to_string(), &vm.name);
        let text = format!(
            "NIC {} cannot be connected, so {name} cannot start: {cause}; `quorate vm set {name} --nic` changes the NIC",
            nic.id
        );
        Some(Message::new("nic-without-address", [("vm", name.clone()), ("nic", nic.id.clone()), ("why", cause)], text))
    })
}

/// The NICs that do not pass all traffic, although the VM can start.
pub(crate) fn limited_nic_warnings(state: &State, id: VmId, vm: &Vm) -> impl Iterator<Item = Message> {
    vm.spec.nics.iter().filter_map(move |nic| {
        let cause = state.nic_warning(id, nic)?;
        let params = [("vm", vm.name.clone()), ("nic", nic.id.clone()), ("why", cause.clone())];
        Some(Message::new("nic-traffic-limited", params, cause))
    })
}

/// The health probes that security groups block, and that would therefore reset the guest.
pub(crate) fn blocked_probe_warnings(state: &State, id: VmId, vm: &Vm) -> Vec<Message> {
    let spec = state.active_or_suspended_spec(&id, vm).unwrap_or(&vm.spec);
    let probes = state.vm_scheduling.get(&id).into_iter().flat_map(|scheduling| &scheduling.probes);
    let is_on_overlay =
        |ip: std::net::IpAddr| state.current_addresses(id).any(|(_, overlay_address)| ip == overlay_address.ip);
    let ports = probes.filter_map(|probe| match probe {
        Probe::Tcp { address } | Probe::Http { address, .. } if !is_on_overlay(address.ip()) => Some(address.port()),
        _ => None,
    });
    let warning = |port: u16| {
        let text = format!(
            "the security groups of {} block its health probe, which can reset the guest; run `quorate security-group \
             allow GROUP in tcp {port}`",
            vm.name
        );
        Message::new("probe-blocked", [("vm", vm.name.clone()), ("port", port.to_string())], text)
    };
    ports.filter(|port| state.is_closed_to_lan(spec, *port)).map(warning).collect()
}

fn warning_message(warning: Warning) -> Message {
    match warning {
        Warning::Firewall { chain } if chain == firewalld::FORWARD_CHAIN => {
            Message::new("network-firewall", [("chain", chain)], firewalld::FORWARD_PROBLEM.to_owned())
        }
        Warning::Firewall { chain } if chain == firewalld::DNAT_CHAIN => {
            Message::new("network-firewall", [("chain", chain)], firewalld::DNAT_PROBLEM.to_owned())
        }
        Warning::Firewall { chain } => {
            let text = format!(
                "the nftables chain `{chain}` drops forwarded packets, so the guests of this host have no outbound \
                 access; in that firewall, accept packets from and to the interfaces {UPLINK_PREFIX}*, such as with \
                 `nft 'insert rule {chain} iifname \"{UPLINK_PREFIX}*\" accept; insert rule {chain} oifname \
                 \"{UPLINK_PREFIX}*\" accept'`"
            );
            Message::new("network-firewall", [("chain", chain)], text)
        }
        Warning::RateLimitFailed { network, reason: cause } => {
            let text =
                format!("rate limits or mirror ports of network {network} are not in effect on this host: {cause}");
            Message::new("network-unlimited", [("network", network), ("why", cause)], text)
        }
        Warning::Overlap { network, subnet, route } => {
            let text = format!(
                "the subnet {subnet} of network {network} overlaps this host's route to {route}, which its guests \
                 therefore cannot reach; if they need to, use a network with another subnet"
            );
            let params = [("network", network), ("subnet", subnet.to_string()), ("route", route.to_string())];
            Message::new("network-overlap", params, text)
        }
    }
}

//! Changes of a host's own network, and the roles of subnets.

use std::net::SocketAddr;

use ipnet::IpNet;

use crate::command::HostNetworkCommand;
use crate::decide::table::command_table;
use crate::decide::{Context, Decided, validate};
use crate::event::{
    Event, HostNetworkChangeAdvanced, HostNetworkChangeEnded, HostNetworkChangeRequested, HostNetworkOptionsReported,
    HostNetworkOptionsRequested, HostNetworkReported, MigrationNetworkBypassed, NetworkRoleChanged,
};
use crate::ids::{ClusterId, HostId, Seq, VmId};
use crate::network::{
    ChangeOutcome, ChangeStep, HostNetworkChange, HostNetworkConfig, HostNetworkOptions, HostNetworkStatus,
    InterfaceKind, NetworkRole, PendingChange, overlaps,
};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{AdministrativeState, State};
use crate::{fencing, upgrade, view};

const FIELD: &str = "host network";

command_table! {
    pub(in crate::decide) fn dispatch(context: &Context<'_>, &HostNetworkCommand) -> Result<Decided, Rejection>;

    Change { host, change, expected }: level 12, role Admin
        => request_without_options(context, *host, change, expected.as_ref());
    Confirm { host }: level 12, role Admin => confirm_change(context, *host);
    Cancel { host }: level 12, role Admin => cancel_change(context, *host);
    RoleSet { cluster, role, subnet }: level 12, role Admin => set_role(context, *cluster, *role, *subnet);
    ReportChecked { host, request_seq: order }: level 12, role Host(*host) => report_checked(context, *host, *order);
    Report { host, status, outcome }: level 12, role Host(*host)
        => report(context, *host, status, &HostNetworkOptions::default(), outcome.as_ref());
    ReportMigrationBypass { host, vm, why }: level 12, role Host(*host) => report_bypass(context, *host, *vm, why);
    ChangeWithOptions { host, change, options, expected, expected_options }: level 13, role Admin
        => request_change(context, *host, change, options, expected.as_ref(), expected_options.as_ref());
    ReportWithOptions { host, status, options, outcome }: level 13, role Host(*host)
        => report(context, *host, status, options, outcome.as_ref());
}

fn confirm_change(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    match pending_change_of(context, host)?.step {
        ChangeStep::AwaitsConfirmation => {
            Ok(Decided::one(HostNetworkChangeAdvanced { host, step: ChangeStep::Confirmed }))
        }
        ChangeStep::Confirmed => Ok(Decided::nothing()),
        ChangeStep::Trial | ChangeStep::Cancelled => {
            Err(host_error(context.state, host, reasons::NETWORK_CHANGE_NOT_CONFIRMABLE.to_owned()))
        }
    }
}

fn cancel_change(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    match pending_change_of(context, host)?.step {
        ChangeStep::Cancelled => Ok(Decided::nothing()),
        _ => Ok(Decided::one(HostNetworkChangeAdvanced { host, step: ChangeStep::Cancelled })),
    }
}

fn report_checked(context: &Context<'_>, host: HostId, change_seq: Seq) -> Result<Decided, Rejection> {
    match context.state.network_change(host) {
        Some(pending_change)
            if (pending_change.request_seq, pending_change.step) == (change_seq, ChangeStep::Trial) =>
        {
            Ok(Decided::one(HostNetworkChangeAdvanced { host, step: ChangeStep::AwaitsConfirmation }))
        }
        _ => Err(Rejection::StaleReport),
    }
}

fn report_bypass(context: &Context<'_>, host: HostId, vm: VmId, why: &str) -> Result<Decided, Rejection> {
    validate::text("cause", why, validate::DETAIL_MAX)?;
    let migration = context.state.migrations.get(&vm).filter(|it| it.from == host);
    let target = migration.ok_or(Rejection::StaleReport)?.to;
    Ok(Decided::one(MigrationNetworkBypassed { vm, host: target, why: why.to_owned() }))
}

/// Rejects an operation on `subject`, or on the site, that must not overlap with a network change. Only the host ends its
/// change, so one that never returns blocks the site only until the change is cancelled.
pub(in crate::decide) fn check_no_pending_change(state: &State, subject: Option<HostId>) -> Result<(), Rejection> {
    let blocks = |host: &HostId| match (state.network_change(*host), subject) {
        (None, _) => false,
        (Some(_), Some(subject)) => subject == *host,
        (Some(pending), None) => pending.step != ChangeStep::Cancelled || view::is_up(state, *host),
    };
    state.host_networks.iter().map(|(host, _)| *host).find(blocks).map_or(Ok(()), |host| {
        let name = host_name(state, host);
        let why = reasons::network_change_in_progress(&name);
        Err(Rejection::HostState { name, why })
    })
}

/// A client that knows no options would turn a `balance-xor` bond into an `active-backup` one without notice. A release
/// drops all definitions on purpose.
fn request_without_options(
    context: &Context<'_>,
    host: HostId,
    change: &HostNetworkChange,
    expected: Option<&HostNetworkConfig>,
) -> Result<Decided, Rejection> {
    if !context.state.network_options(host).current.is_empty() && !change.config.interfaces.is_empty() {
        return Err(host_error(context.state, host, reasons::NETWORK_CHANGE_LACKS_OPTIONS.to_owned()));
    }
    request_change(context, host, change, &HostNetworkOptions::default(), expected, None)
}

fn request_change(
    context: &Context<'_>,
    host: HostId,
    change: &HostNetworkChange,
    options: &HostNetworkOptions,
    expected: Option<&HostNetworkConfig>,
    expected_options: Option<&HostNetworkOptions>,
) -> Result<Decided, Rejection> {
    let (state, stored_host) = (context.state, context.host(host)?);
    check_config(&change.config, options)?;
    if !HostNetworkChange::TIMEOUTS_S.contains(&change.timeout_s) {
        let (min, max) = HostNetworkChange::TIMEOUTS_S.into_inner();
        return Err(validate::invalid("timeout", reasons::timeout_out_of_range(&min, &max)));
    }
    check_conflicts(state, host, &change.config).map_err(|why| validate::invalid(FIELD, why))?;
    check_no_pending_change(state, None).and(check_no_pending_change(state, Some(host)))?;
    let current = state.host_networks.get(&host).map(|it| it.status.config.clone()).unwrap_or_default();
    let has_other_options = expected_options.is_some_and(|it| *it != state.network_options(host).current);
    let why = if expected.is_some_and(|expected| *expected != current) || has_other_options {
        reasons::NETWORK_CHANGE_CONFLICT.to_owned()
    } else if current.interfaces.is_empty() && change.config.interfaces.is_empty() {
        reasons::HOST_NETWORK_UNMANAGED.to_owned()
    } else if !view::is_up(state, host) {
        reasons::NETWORK_CHANGE_HOST_DOWN.to_owned()
    } else if stored_host.administrative != AdministrativeState::Maintenance || stored_host.usage.vms > 0 {
        reasons::network_change_needs_maintenance(&stored_host.name)
    } else if fencing::manages_storage(state, host) {
        reasons::NETWORK_CHANGE_STORAGE_BUSY.to_owned()
    } else if upgrade::is_in_progress(state) {
        reasons::SITE_UPGRADING.to_owned()
    } else {
        let mut events: Vec<Event> = vec![HostNetworkChangeRequested { host, change: change.clone() }.into()];
        if !options.is_empty() {
            events.push(HostNetworkOptionsRequested { host, options: options.clone() }.into());
        }
        return Ok(Decided::many(events));
    };
    Err(host_error(state, host, why))
}

fn check_config(config: &HostNetworkConfig, options: &HostNetworkOptions) -> Result<(), Rejection> {
    config.check_size(options).map_err(|why| validate::invalid(FIELD, why))?;
    let primaries = options.interfaces.values().filter_map(|it| it.bond.primary.as_ref());
    let mut names = config.names().into_iter().chain(options.interfaces.keys()).chain(primaries);
    names.try_for_each(|name| validate::interface_name("interface name", name))?;
    config.check(options).map_err(|why| validate::invalid(FIELD, why))
}

/// Compares a configuration with the other hosts and the guests' networks.
fn check_conflicts(state: &State, host: HostId, config: &HostNetworkConfig) -> Result<(), String> {
    for address in config.addresses() {
        let ip = address.addr();
        let mut other_hosts = state.hosts.iter().filter(|(id, _)| **id != host);
        let holder = other_hosts.find(|(id, other)| {
            let configured = state.host_networks.get(*id).into_iter().flat_map(|it| it.status.config.addresses());
            other.address.parse::<SocketAddr>().is_ok_and(|it| it.ip() == ip)
                || configured.map(|it| it.addr()).chain(state.host_addresses(**id)).any(|other| other == ip)
        });
        if let Some((_, holder)) = holder {
            return Err(reasons::address_of_other_host(&ip, &holder.name));
        }
        if state.api_address().is_some_and(|api| api.address.ip() == ip) {
            return Err(reasons::address_of_api(&ip));
        }
        let IpNet::V4(address) = address else { continue };
        if let Some(name) = state.network_with_outbound_address(address.addr()) {
            return Err(reasons::address_is_outbound(&ip, name));
        }
        if state.floating_ips.contains(&address.addr()) {
            return Err(reasons::address_is_floating(&ip));
        }
        if let Some((name, network)) = state.networks.iter().find(|(_, it)| overlaps(it.subnet, address)) {
            return Err(reasons::overlaps_network(&address, &network.subnet, &name));
        }
    }
    for (name, network) in state.physical_networks.iter() {
        let (Some(uplink), Some(vlan)) = (network.uplink_of(host), network.vlan) else { continue };
        let is_same_vlan = |kind: &InterfaceKind| matches!(kind, InterfaceKind::Vlan { id, .. } if *id == vlan);
        let is_bridge = matches!(config.kind(uplink), InterfaceKind::Bridge { .. });
        if let Some((interface, _)) = config.upper_interfaces(uplink).find(|(_, kind)| !is_bridge && is_same_vlan(kind))
        {
            return Err(reasons::vlan_used_by_network(&interface, &name, &vlan, &uplink));
        }
    }
    Ok(())
}

fn report(
    context: &Context<'_>,
    host: HostId,
    status: &HostNetworkStatus,
    options: &HostNetworkOptions,
    outcome: Option<&ChangeOutcome>,
) -> Result<Decided, Rejection> {
    context.host(host)?;
    check_config(&status.config, options)?;
    if status.edited_files.len() > HostNetworkStatus::MAX_EDITED_FILES {
        return Err(validate::invalid(FIELD, reasons::REPORT_TOO_MANY_FILES));
    }
    status.edited_files.iter().try_for_each(|path| validate::text("path", path, HostNetworkStatus::MAX_PATH_BYTES))?;
    let stored_network = context.state.host_networks.get(&host).cloned().unwrap_or_default();
    let mut events: Vec<Event> = Vec::new();
    if stored_network.status != *status {
        events.push(HostNetworkReported { host, status: status.clone() }.into());
    }
    if context.state.network_options(host).current != *options {
        events.push(HostNetworkOptionsReported { host, options: options.clone() }.into());
    }
    if let Some(ChangeOutcome { request_seq, failure }) = outcome {
        if stored_network.pending.is_none_or(|pending| pending.request_seq != *request_seq) {
            return Err(Rejection::StaleReport);
        }
        failure.iter().try_for_each(|why| validate::text("failure", why, validate::DETAIL_MAX))?;
        events.push(HostNetworkChangeEnded { host, order: *request_seq, failure: failure.clone() }.into());
    }
    Ok(Decided::many(events))
}

fn set_role(
    context: &Context<'_>,
    cluster: ClusterId,
    role: NetworkRole,
    subnet: Option<IpNet>,
) -> Result<Decided, Rejection> {
    let state = context.state;
    context.cluster(cluster)?;
    if state.network_roles.get(&(cluster, role)).copied() == subnet {
        return Ok(Decided::nothing());
    }
    if let Some(subnet) = subnet {
        if subnet.trunc() != subnet {
            return Err(validate::invalid("subnet", reasons::subnet_has_host_bits(&subnet, &subnet.trunc())));
        }
        let mut members = state.hosts.iter().filter(|(_, host)| host.cluster == cluster && !host.is_witness());
        if !members.any(|(id, _)| state.address_in(*id, subnet).is_some()) {
            let why = reasons::subnet_not_reported(&subnet);
            return Err(validate::invalid("subnet", why));
        }
    }
    Ok(Decided::one(NetworkRoleChanged { cluster, role, subnet }))
}

fn pending_change_of<'a>(context: &Context<'a>, host: HostId) -> Result<&'a PendingChange, Rejection> {
    let name = &context.host(host)?.name;
    context.state.network_change(host).ok_or_else(|| {
        let why = reasons::no_network_change(&name);
        host_error(context.state, host, why)
    })
}

fn host_name(state: &State, host: HostId) -> String {
    state.hosts.get(&host).map_or_else(|| host.to_string(), |host| host.name.clone())
}

fn host_error(state: &State, host: HostId, why: String) -> Rejection {
    Rejection::HostState { name: host_name(state, host), why }
}

//! `quorate host network ...` and `quorate network role ...`.

pub(crate) mod args;
mod bond;
mod tables;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use hostd_api::network::{HostNetworkBody, HostNetworkView, NetworkRoleBody};
use hostd_api::read::Item;
use hostd_api::routes::{self, Request};
use hostd_api::write::WriteResponse;
use hostd_client::client::ClientError;
use statemachine::Seq;
use statemachine::network::{
    BondMode, ChangeOutcome, ChangeStep, HostInterface, HostNetworkConfig, HostNetworkOptions, InterfaceKind,
    LldpNeighbor, PendingChange,
};
use statemachine::view::HostStatus;

use self::args::{HostNetworkCommand, InterfaceDefinition, NetworkRoleCommand, TrialArgs, format_interface};
use self::tables::{HostNetworkReport, describe_step};
use crate::commands::Context;
use crate::exit::Failure;
use crate::output;
use crate::wait::{self, PollResult};

/// For the switches to the new configuration and back, besides the trial's timeout.
const RECONFIGURE_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) async fn run(context: &Context, command: HostNetworkCommand) -> Result<(), Failure> {
    match command {
        HostNetworkCommand::Show { host } => {
            let Item { applied_seq, item: details } = fetch_network(context, &host, None).await?;
            let item = HostNetworkReport { details, neighbors: fetch_lldp_neighbors(context, &host).await };
            output::show(context.format, &Item { applied_seq, item })
        }
        HostNetworkCommand::Set { host, interface, remove, trial } => {
            let current = fetch_network(context, &host, None).await?.item;
            if interface.is_empty() && remove.is_empty() && current.config.interfaces.is_empty() {
                return Err(Failure::Usage("no change specified; see `quorate host network set --help`".to_owned()));
            }
            let options = merge_options(&current.options, &interface, &remove);
            let config = merge(&current.config, interface, &remove).map_err(Failure::Usage)?;
            let mut dropped_items = dropped_settings(&current.config, &config, &remove);
            dropped_items.extend(dropped_options(&current.options, &config, &options));
            if !dropped_items.is_empty() && !trial.discard {
                return Err(Failure::Local(format!(
                    "the change would drop {}; --interface replaces a whole definition, so repeat what you need from \
                     `quorate host network show {host}`, and accept the rest with --discard",
                    dropped_items.join(", ")
                )));
            }
            submit_change(context, &host, config, options, current, &trial).await
        }
        HostNetworkCommand::Release { host, trial } => {
            let current = fetch_network(context, &host, None).await?.item;
            submit_change(context, &host, HostNetworkConfig::default(), HostNetworkOptions::default(), current, &trial)
                .await
        }
        HostNetworkCommand::Confirm { host } => {
            let (response, change_seq) = end_trial(context, &host, routes::hosts_network_confirm(&host)).await?;
            wait_and_report(context, &host, &response, change_seq, RECONFIGURE_TIMEOUT).await
        }
        HostNetworkCommand::Cancel { host } => {
            let (response, change_seq) = end_trial(context, &host, routes::hosts_network_cancel(&host)).await?;
            let status = context.client.call(routes::hosts_show(&host)).await?.item.status;
            if matches!(status, HostStatus::Connecting | HostStatus::NonResponsive) {
                let text =
                    format!("network change cancelled; host {host} does not respond, and rolls back at its timeout");
                return output::print_result(context.format, &response, &text);
            }
            match wait_for_outcome(context, &host, change_seq, RECONFIGURE_TIMEOUT).await? {
                Some(why) => output::print_result(
                    context.format,
                    &response,
                    &format!("network change of host {host} ended: {why}"),
                ),
                None => Err(Failure::OperationFailed(format!("host {host} had already kept its network change"))),
            }
        }
    }
}

fn merge(
    current: &HostNetworkConfig,
    definitions: Vec<InterfaceDefinition>,
    removed: &[String],
) -> Result<HostNetworkConfig, String> {
    let (mut config, mut seen_names) = (current.clone(), BTreeSet::new());
    if let Some(name) = definitions.iter().map(|it| &it.name).chain(removed).find(|name| !seen_names.insert(*name)) {
        return Err(format!("interface {name} is named twice; give its whole definition in one --interface"));
    }
    for name in removed {
        let unknown = || format!("interface {name} has no definition; see `quorate host network show`");
        config.interfaces.remove(name).ok_or_else(unknown)?;
    }
    config.interfaces.extend(definitions.into_iter().map(|it| (it.name, it.interface)));
    match config.interfaces.is_empty() {
        true => {
            Err("no interface would remain; to restore the former configuration, run `quorate host network release`"
                .to_owned())
        }
        false => Ok(config),
    }
}

fn merge_options(
    current: &HostNetworkOptions,
    definitions: &[InterfaceDefinition],
    removed: &[String],
) -> HostNetworkOptions {
    let mut options = current.clone();
    options.interfaces.retain(|name, _| !removed.contains(name));
    options.interfaces.extend(definitions.iter().map(|it| (it.name.clone(), it.options.clone())));
    options.normalized()
}

/// `None` if they are unknown, which must not hide the configuration of a host that is cut off.
async fn fetch_lldp_neighbors(context: &Context, host: &str) -> Option<Vec<LldpNeighbor>> {
    if context.reads_history {
        return None;
    }
    let list = context.client.call(routes::hosts_network_neighbors(host)).await;
    list.inspect_err(|error| output::advise(context.format, &format!("no LLDP neighbors: {error}")))
        .ok()
        .map(|it| it.items)
}

async fn fetch_network(
    context: &Context,
    host: &str,
    min_seq: Option<Seq>,
) -> Result<Item<HostNetworkView>, ClientError> {
    context.client.call(routes::hosts_network_show(host).min_seq(min_seq)).await
}

async fn submit_change(
    context: &Context,
    host: &str,
    config: HostNetworkConfig,
    options: HostNetworkOptions,
    current: HostNetworkView,
    &TrialArgs { timeout, discard, skip_checks }: &TrialArgs,
) -> Result<(), Failure> {
    let timeout_s = Some(timeout.as_secs().try_into().unwrap_or(u16::MAX));
    let body = HostNetworkBody {
        config,
        expected: Some(current.config),
        options: Some(options.clone()),
        expected_options: Some(current.options),
        timeout_s,
        discard,
        skip_checks,
    };
    let response = context.client.call(routes::hosts_network_change(host, &body)).await;
    if let Err(ClientError::DryRunResult(_)) = response {
        for (name, interface) in &body.config.interfaces {
            output::advise(
                context.format,
                &format!("definition: {}", format_interface(name, interface, &options.for_interface(name))),
            );
        }
    }
    let response: WriteResponse = response?;
    let notice = format!(
        "host {host} tries the change for up to {}, also if you interrupt this; `quorate host network cancel {host}` ends it",
        wait::format_duration(timeout)
    );
    output::advise(context.format, &notice);
    wait_and_report(context, host, &response, response.seq, timeout + RECONFIGURE_TIMEOUT).await
}

/// What the new definitions lack, without the settings of those that are removed on purpose. A definition replaces the
/// former one as a whole, which is easily taken for a change of some options.
fn dropped_settings(before: &HostNetworkConfig, after: &HostNetworkConfig, removed: &[String]) -> Vec<String> {
    let settings = |it: &HostInterface| {
        let addresses = it.addresses.iter().map(|address| format!("the address {address}"));
        let routes = it.routes.iter().map(|route| format!("the route to {}", route.to));
        let servers = it.dns.iter().map(|server| format!("the name server {server}"));
        let flags = [(it.dhcp, "dhcp"), (it.autoconf, "autoconf")].into_iter().filter(|(is_set, _)| *is_set);
        addresses.chain(routes).chain(servers).chain(flags.map(|(_, flag)| format!("`{flag}`"))).collect::<Vec<_>>()
    };
    let kept_settings: BTreeSet<String> = after.interfaces.values().flat_map(settings).collect();
    let has_gateway = |is_ipv4| after.interfaces.values().flat_map(|it| &it.gateways).any(|it| it.is_ipv4() == is_ipv4);
    let mut dropped_items = Vec::new();
    for (name, old) in &before.interfaces {
        dropped_items
            .extend(old.gateways.iter().filter(|it| !has_gateway(it.is_ipv4())).map(|it| format!("the gateway {it}")));
        dropped_items
            .extend(settings(old).into_iter().filter(|it| !removed.contains(name) && !kept_settings.contains(it)));
        let has_no_mtu = after.interfaces.get(name).is_some_and(|new| new.mtu.is_none());
        dropped_items.extend(old.mtu.filter(|_| has_no_mtu).map(|mtu| format!("the MTU {mtu} of {name}")));
        // Several routes to one destination can become fewer.
        let Some(new) = after.interfaces.get(name) else { continue };
        let routes = old.routes.iter().filter(|route| {
            let count = |config: &HostNetworkConfig| {
                config.interfaces.values().flat_map(|it| &it.routes).filter(|it| it.to == route.to).count()
            };
            !new.routes.contains(route) && (1..count(before)).contains(&count(after))
        });
        dropped_items.extend(routes.map(|route| format!("the route to {} through {}", route.to, route.via)));
        let gateways = old.gateways.iter().filter(|gateway| {
            let count = |config: &HostNetworkConfig| {
                let all_gateways = config.interfaces.values().flat_map(|it| &it.gateways);
                all_gateways.filter(|it| it.is_ipv4() == gateway.is_ipv4()).count()
            };
            !new.gateways.contains(gateway) && (1..count(before)).contains(&count(after))
        });
        dropped_items.extend(gateways.map(|gateway| format!("the gateway {gateway}")));
    }
    dropped_items
}

/// The options that the remaining interfaces lose. A metric may move to another interface with its gateway.
fn dropped_options(before: &HostNetworkOptions, config: &HostNetworkConfig, after: &HostNetworkOptions) -> Vec<String> {
    let mut dropped_items = Vec::new();
    for (name, old) in &before.interfaces {
        let Some(interface) = config.interfaces.get(name) else { continue };
        let new = after.for_interface(name);
        let is_lacp = matches!(interface.kind, InterfaceKind::Bond { mode: BondMode::Lacp, .. });
        let is_kept =
            |option: &str| option == "mode" && is_lacp || new.bond.settings().iter().any(|(key, _)| *key == option);
        let bond = old.bond.settings().into_iter().filter(|(option, _)| !is_kept(option));
        dropped_items.extend(bond.map(|(option, value)| format!("the bond option `{option} {value}` of {name}")));
        let is_moved = |metric: &u32| {
            after
                .interfaces
                .iter()
                .any(|(other, it)| it.metric == Some(*metric) && before.for_interface(other).metric != it.metric)
        };
        let metric = old.metric.filter(|metric| new.metric.is_none() && !is_moved(metric));
        dropped_items.extend(metric.map(|metric| format!("the metric {metric} of {name}")));
        let routes =
            interface.routes.iter().filter(|it| old.route_metric(it).is_some() && new.route_metric(it).is_none());
        dropped_items.extend(routes.map(|route| format!("the metric of the route to {}", route.to)));
    }
    dropped_items
}

/// Confirms or cancels the pending change, and returns its order.
async fn end_trial(
    context: &Context,
    host: &str,
    request: Request<WriteResponse>,
) -> Result<(WriteResponse, Seq), Failure> {
    let response = context.client.call(request).await?;
    let view = fetch_network(context, host, Some(response.seq)).await?.item;
    let change_seq = view.pending.map(|pending| pending.request_seq).or(view.last.map(|last| last.request_seq));
    Ok((response.clone(), change_seq.unwrap_or(response.seq)))
}

async fn wait_and_report(
    context: &Context,
    host: &str,
    response: &WriteResponse,
    change_seq: Seq,
    timeout: Duration,
) -> Result<(), Failure> {
    match wait_for_outcome(context, host, change_seq, timeout).await? {
        None => output::print_result(
            context.format,
            response,
            &format!("network of host {host} changed (seq {change_seq})"),
        ),
        Some(why) => Err(Failure::OperationFailed(format!("host {host} keeps its former network: {why}"))),
    }
}

/// Waits for the end of a change, and returns why it failed.
async fn wait_for_outcome(
    context: &Context,
    host: &str,
    change_seq: Seq,
    timeout: Duration,
) -> Result<Option<String>, Failure> {
    let has_prompted = &Cell::new(false);
    let poll = || async move {
        let view = fetch_network(context, host, Some(change_seq)).await?.item;
        Ok(match (view.pending, view.last) {
            (_, Some(ChangeOutcome { request_seq: ended_seq, failure })) if ended_seq == change_seq => {
                PollResult::Done(failure)
            }
            (Some(PendingChange { request_seq: pending, step, .. }), _) if pending == change_seq => {
                if step == ChangeStep::AwaitsConfirmation && !has_prompted.replace(true) {
                    output::warn(&format!(
                        "no other host can test the change; open a new session to host {host}, and run `quorate host \
                         network confirm {host}` there, or it rolls back"
                    ));
                }
                PollResult::Pending(describe_step(step).to_owned())
            }
            _ => PollResult::Failed(format!("a later change has followed; see `quorate events --entity host/{host}`")),
        })
    };
    wait::until(context.format, Some(timeout), &format!("the network of host {host}"), poll).await
}

pub(crate) async fn run_role(context: &Context, command: NetworkRoleCommand) -> Result<(), Failure> {
    let client = &context.client;
    let list = async |min_seq: Option<Seq>| client.call(routes::network_roles_roles().min_seq(min_seq)).await;
    let (role, subnet, cluster) = match command {
        NetworkRoleCommand::List => return output::show(context.format, &list(None).await?),
        NetworkRoleCommand::Set { role, subnet, cluster } => (role, Some(subnet), cluster),
        NetworkRoleCommand::Delete { role, cluster } => (role, None, cluster),
    };
    let cluster = match cluster {
        Some(cluster) => cluster,
        None => {
            let clusters = client.call(routes::clusters_list()).await?;
            clusters.items.into_iter().next().map(|first| first.name).unwrap_or_default()
        }
    };
    let (response, outcome): (WriteResponse, _) = match subnet {
        Some(subnet) => (
            client
                .call(routes::clusters_network_roles_set_role(&cluster, role.as_str(), &NetworkRoleBody { subnet }))
                .await?,
            format!("is {subnet}"),
        ),
        None => (
            client.call(routes::clusters_network_roles_remove_role(&cluster, role.as_str())).await?,
            "deleted".to_owned(),
        ),
    };
    // The change is committed, so an error here does not fail the command.
    let roles = list(Some(response.seq)).await.map(|roles| roles.items).unwrap_or_default();
    for view in roles.iter().filter(|view| view.role == role && !view.hosts_without_address.is_empty()) {
        output::warn(&format!(
            "these hosts have no address in {}: {}",
            view.subnet,
            view.hosts_without_address.join(", ")
        ));
    }
    output::print_result(
        context.format,
        &response,
        &format!("{role} network of cluster {cluster} {outcome} (seq {})", response.seq),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_definition_that_omits_options_drops_them_only_with_discard() {
        let parse = |it: Value| serde_json::from_value::<HostNetworkOptions>(json!({"interfaces": it})).unwrap();
        let before = parse(json!({
            "x": {"bond": {"mode": "balance-xor", "miimon": 50}, "metric": 5},
            "y": {"route_metrics": [{"to": "10.0.0.0/8", "via": "10.0.0.1", "metric": 7}]},
            "removed": {"metric": 9},
        }));
        let config = serde_json::from_value(json!({"interfaces": {
            "x": {"kind": {"bond": {"mode": "active-backup", "members": ["a"]}}},
            "y": {"routes": [{"to": "10.0.0.0/8", "via": "10.0.0.1"}]},
        }}));
        let config: HostNetworkConfig = config.unwrap();
        let dropped_items = |after: &HostNetworkOptions| dropped_options(&before, &config, after).join(", ");
        assert_eq!(dropped_items(&merge_options(&before, &[], &["removed".to_owned()])), "");
        assert_eq!(
            dropped_items(&parse(json!({"x": {"bond": {"miimon": 100}}}))),
            "the bond option `mode balance-xor` of x, the metric 5 of x, the metric of the route to 10.0.0.0/8"
        );
        assert!(!dropped_items(&parse(json!({"y": {"metric": 5}}))).contains("the metric 5"));
    }
}

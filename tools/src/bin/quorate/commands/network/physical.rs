//! `quorate network check`, `adopt` and `profile`, and `quorate network mac-pool`.

use std::collections::BTreeSet;

use hostd_api::host_device::VfProfileBody;
use hostd_api::network::{BridgeAdopt, MacPoolBody, MacPoolView, NetworkCheck, ProfileBody};
use hostd_api::read::List;
use hostd_api::routes;
use hostd_api::write::WriteResponse;
use hostd_client::client::ClientError;
use statemachine::network::{NetworkPath, PathStatus};

use super::args::{MacPoolCommand, ProfileCommand};
use super::tables::NetworkCheckTable;
use crate::commands::Context;
use crate::exit::Failure;
use crate::output;

pub(crate) async fn check(context: &Context, name: &str, lists_paths: bool) -> Result<(), Failure> {
    let report = NetworkCheckTable { details: run_check(context, name).await?, lists_paths };
    output::show(context.format, &report)?;
    let NetworkCheck { hosts, paths, .. } = report.details;
    let untested =
        paths.iter().filter(|it| it.result.status == PathStatus::Untested && it.result.path != NetworkPath::Guests);
    let untested: BTreeSet<&str> = untested.map(|it| it.result.path.as_str()).collect();
    for path in untested.into_iter().filter(|_| !lists_paths) {
        output::advise(context.format, &format!("not every host could test the path `{path}`; --paths shows why"));
    }
    match (hosts.iter().filter(|host| host.problem.is_some()).count(), hosts.len()) {
        (0, 1) => {
            output::advise(context.format, "the site has one host, so the switch was not checked");
            Ok(())
        }
        (0, _) => Ok(()),
        (failed_hosts, total_hosts) => Err(Failure::OperationFailed(format!(
            "network {name} has a problem on {failed_hosts} of {total_hosts} hosts"
        ))),
    }
}

/// The change is committed, so a failed check does not fail the command.
pub(crate) async fn warn_of_problems(context: &Context, name: &str) {
    match run_check(context, name).await {
        Ok(check) if check.hosts.iter().all(|host| host.problem.is_none()) => {
            output::advise(context.format, &format!("network {name} is ready on all hosts"));
        }
        Ok(check) => {
            for (host, problem) in check.hosts.iter().filter_map(|it| Some((&it.host_name, it.problem.as_ref()?))) {
                output::warn(&format!("network {name} does not work on host {host}: {problem}"));
            }
        }
        Err(error) => {
            output::warn(&format!("network {name} was not checked: {error}; run `quorate network check {name}`"))
        }
    }
}

async fn run_check(context: &Context, name: &str) -> Result<NetworkCheck, ClientError> {
    output::advise(context.format, &format!("checking network {name} on all hosts"));
    context.client.call(routes::networks_check(name)).await
}

pub(crate) async fn adopt(context: &Context, bridge: String, name: Option<String>) -> Result<(), Failure> {
    let name = name.unwrap_or_else(|| bridge.to_lowercase().replace(['_', '.'], "-"));
    let body = BridgeAdopt { bridge };
    let previous_nic_count = super::fetch_network(context, &name).await.map_or(0, |details| details.item.nics.len());
    let response = context.client.call(routes::networks_adopt(&name, &body)).await?;
    let nics = super::fetch_network(context, &name).await?.item.nics;
    let moved_count = nics.len().saturating_sub(previous_nic_count);
    let (bridge, seq) = (body.bridge, response.seq);
    output::print_result(
        context.format,
        &response,
        &format!("bridge {bridge} adopted as network {name}; NICs moved: {moved_count} (seq {seq})"),
    )?;
    if moved_count > 0 {
        output::advise(context.format, "a running guest stays on the bridge until its next start");
    }
    warn_of_problems(context, &name).await;
    Ok(())
}

pub(crate) async fn run_profile(context: &Context, command: ProfileCommand) -> Result<(), Failure> {
    let (network, name, response, outcome): (_, _, WriteResponse, _) = match command {
        ProfileCommand::Set { network, name, vf_mapping: Some(mapping), .. } => {
            let response = context
                .client
                .call(routes::networks_profiles_vf_mapping_set(&network, &name, &VfProfileBody { mapping }))
                .await?;
            (network, name, response, "set")
        }
        ProfileCommand::Set { network, name, filter, trunk, address_filter, isolated, vf_mapping: None } => {
            let body = ProfileBody { filter, trunk: trunk.map(|trunk| trunk.0), address_filter, isolated };
            let response = context.client.call(routes::networks_profiles_set_profile(&network, &name, &body)).await?;
            (network, name, response, "set")
        }
        ProfileCommand::Delete { network, name } => {
            let response = context.client.call(routes::networks_profiles_remove_profile(&network, &name)).await?;
            (network, name, response, "deleted")
        }
    };
    output::print_result(
        context.format,
        &response,
        &format!("profile {name} of network {network} {outcome} (seq {})", response.seq),
    )
}

pub(crate) async fn run_mac_pool(context: &Context, command: MacPoolCommand) -> Result<(), Failure> {
    let pools: Result<List<MacPoolView>, _> = context.client.call(routes::mac_pools()).await;
    let (cluster, ranges, outcome) = match command {
        MacPoolCommand::List => return output::show(context.format, &pools?),
        MacPoolCommand::Set { ranges, cluster } => (cluster, ranges, "set"),
        MacPoolCommand::Delete { cluster } => (cluster, Vec::new(), "deleted"),
    };
    // If the pools cannot be read, the write reports why.
    let pools = pools.map(|pools| pools.items).unwrap_or_default();
    let cluster = cluster.unwrap_or_else(|| pools.first().map_or("Default", |pool| &pool.cluster_name).to_owned());
    let body = MacPoolBody { ranges };
    let response = context.client.call(routes::mac_pools_set_mac_pool(&cluster, &body)).await?;
    let previous_ranges = pools.iter().filter(|pool| pool.cluster_name == cluster).flat_map(|pool| &pool.ranges);
    for old in
        previous_ranges.filter(|old| !body.ranges.iter().any(|new| new.first <= old.first && old.last <= new.last))
    {
        output::advise(context.format, &format!("{old} is no longer a range of the pool; NICs keep their addresses"));
    }
    output::print_result(
        context.format,
        &response,
        &format!("MAC pool of cluster {cluster} {outcome} (seq {})", response.seq),
    )
}

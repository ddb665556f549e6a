//! The networks of the hosts themselves, and the roles of subnets.

use hostd_agent::host_network::{check_on_host, neighbors_of};
use hostd_api::network::{HostNetworkBody, HostNetworkView, NetworkRoleBody, NetworkRoleView, host_name};
use hostd_api::problem::Code;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use statemachine::command::{Command, HostNetworkCommand};
use statemachine::network::{LldpNeighbor, NetworkRole};
use statemachine::{Rejection, State, view};

use super::{Reader, Writer};

pub async fn show(reader: &Reader, host: &str, query: &ReadQuery) -> Result<Item<HostNetworkView>, Problem> {
    reader.item(query, |state| Ok(HostNetworkView::of(state, find::host(state, host)?))).await
}

/// Queries the host, because its neighbors are not in the log.
pub async fn neighbors(reader: &Reader, host: &str) -> Result<List<LldpNeighbor>, Problem> {
    let find = |state: &State| {
        let id = find::host(state, host)?;
        Ok((id, host_name(state, id), state.is_restricted_witness(id)))
    };
    let Item { applied_seq, item: (id, name, is_witness) } = reader.item(&ReadQuery::default(), find).await?;
    if is_witness {
        return Err(Rejection::HostState { name, why: statemachine::reasons::WITNESS_ONLY_VOTES.to_owned() }.into());
    }
    let items = neighbors_of(&reader.host.member, id).await.map_err(|why| {
        Problem::new(Code::HostUnreachable, format!("cannot query the LLDP neighbors of host {name}: {why}"))
            .action("check that `quorate host list` shows it as up, and that its hostd runs as root")
    })?;
    Ok(List { applied_seq, items })
}

pub async fn change(writer: &Writer, host: &str, body: HostNetworkBody) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let (member, host, change) = (&writer.host.member, writer.host(host).await?, body.change());
    let options = body.options.clone().unwrap_or_default().normalized();
    let command = Command::from(body.command(host));
    let check = async || {
        let checked = check_on_host(member, host, &change, &options).await;
        checked.map_err(|why| Rejection::HostState { name: host_name(&member.current_fold().state, host), why })
    };
    // The write reports a rejection, unless it is the retry of a request that was accepted.
    match member.dry_run_command(writer.actor(), command.clone()).await {
        Err(_) if writer.idempotency_key.is_some() && member.current_fold().state.network_change(host).is_some() => {}
        Err(problem) => {
            // The definitions are valid, and their other mistakes should show before the host is evacuated.
            let is_host_state_error =
                problem.code() == Rejection::HostState { name: String::new(), why: String::new() }.code();
            let state = member.current_fold().state.clone();
            if is_host_state_error && view::is_up(&state, host) && state.network_change(host).is_none() {
                check().await?;
            }
            return Err(problem);
        }
        Ok(_) => check().await?,
    }
    writer.write(command).await
}

pub async fn confirm(writer: &Writer, host: &str) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    writer.write(HostNetworkCommand::Confirm { host: writer.host(host).await? }.into()).await
}

pub async fn cancel(writer: &Writer, host: &str) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    writer.write(HostNetworkCommand::Cancel { host: writer.host(host).await? }.into()).await
}

pub async fn roles(reader: &Reader, query: &ReadQuery) -> Result<List<NetworkRoleView>, Problem> {
    reader.list(query, NetworkRoleView::all).await
}

/// Without a body, it deletes the role.
pub async fn set_role(
    writer: &Writer,
    cluster: &str,
    role: &str,
    body: Option<NetworkRoleBody>,
) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let unknown_role =
        || Rejection::Invalid { field: "role".to_owned(), why: "use migration, display or storage".to_owned() };
    let role = NetworkRole::ALL.into_iter().find(|candidate| candidate.as_str() == role).ok_or_else(unknown_role)?;
    let cluster = writer.resolve(|state| find::cluster(state, cluster)).await?;
    writer.write(HostNetworkCommand::RoleSet { cluster, role, subnet: body.map(|body| body.subnet) }.into()).await
}

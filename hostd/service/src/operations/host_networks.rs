//! The networks of the hosts themselves, and the roles of subnets.

use hostd_agent::host_network::check_on_host;
use hostd_api::network::{HostNetworkBody, HostNetworkView, NetworkRoleBody, NetworkRoleView, host_name};
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::write::WriteResponse;
use hostd_api::{Problem, find};
use statemachine::command::{Command, HostNetworkCommand};
use statemachine::network::NetworkRole;
use statemachine::{Rejection, view};

use super::{Reader, Writer};

pub async fn show(reader: &Reader, host: &str, query: &ReadQuery) -> Result<Item<HostNetworkView>, Problem> {
    reader.item(query, |state| Ok(HostNetworkView::of(state, find::host(state, host)?))).await
}

pub async fn change(writer: &Writer, host: &str, body: HostNetworkBody) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let (member, host, change) = (&writer.host.member, writer.host(host).await?, body.change());
    let command = Command::from(HostNetworkCommand::Change { host, change: change.clone(), expected: body.expected });
    let check = async || {
        let checked = check_on_host(member, host, &change).await;
        checked.map_err(|why| Rejection::HostState { name: host_name(&member.fold().state, host), why })
    };
    // The write reports a rejection, unless it is the retry of a request that was accepted.
    match member.rehearse(writer.actor(), command.clone()).await {
        Err(_) if writer.key.is_some() && member.fold().state.network_change(host).is_some() => {}
        Err(problem) => {
            // The definitions are valid, and their other mistakes should show before the host is evacuated.
            let is_valid = problem.code() == Rejection::HostState { name: String::new(), why: String::new() }.code();
            let state = member.fold().state.clone();
            if is_valid && view::is_up(&state, host) && state.network_change(host).is_none() {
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
    let unknown =
        || Rejection::Invalid { field: "role".to_owned(), why: "use migration, display or storage".to_owned() };
    let role = NetworkRole::ALL.into_iter().find(|known| known.as_str() == role).ok_or_else(unknown)?;
    let cluster = writer.named(|state| find::cluster(state, cluster)).await?;
    writer.write(HostNetworkCommand::RoleSet { cluster, role, subnet: body.map(|body| body.subnet) }.into()).await
}

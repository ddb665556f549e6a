//! Port forwards, floating IP addresses and the site's API address.

use std::net::{Ipv4Addr, SocketAddr};

use hostd_api::Problem;
use hostd_api::network::{
    ApiAddressBody, ApiAddressView, FloatingAttachment, FloatingIpCreate, FloatingIpView, FloatingRangeView,
    PortForwardCreate, PortForwardView,
};
use hostd_api::problem::Code;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::write::WriteResponse;
use statemachine::command::{Command, InboundCommand, NicSelector};
use statemachine::network::{FloatingRange, HostPort, PortRange};
use statemachine::project::OwnedObject;
use statemachine::{Rejection, State};

use super::project_access::OwnerFilter;
use super::{Reader, Writer};

pub async fn forwards(reader: &Reader, query: &ReadQuery) -> Result<List<PortForwardView>, Problem> {
    let to_owned_object = |it: &PortForwardView| OwnedObject::Vm(it.vm);
    reader
        .list(query, |state| {
            OwnerFilter::new(reader.caller, reader.project, state).retain(PortForwardView::all(state), to_owned_object)
        })
        .await
}

pub async fn create_forward(writer: &Writer, body: PortForwardCreate) -> Result<WriteResponse, Problem> {
    let PortForwardCreate { protocol, port, vm, nic, target_port, last_port } = body;
    let (target_nic, target_port) = (resolve_nic(writer, &vm, nic).await?, target_port.unwrap_or(port));
    let command = match last_port {
        Some(last) => InboundCommand::ForwardRangeCreate {
            protocol,
            ports: PortRange { first: port, last },
            to: target_nic,
            target_port,
        },
        None => InboundCommand::ForwardCreate { port: HostPort { protocol, port }, to: target_nic, target_port },
    };
    writer.write(command.into()).await
}

pub async fn remove_forward(writer: &Writer, protocol: &str, port: &str) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let parse = || {
        let protocol = protocol.parse().ok()?;
        Some(match port.split_once('-') {
            Some((first, last)) => {
                let ports = PortRange { first: first.parse().ok()?, last: last.parse().ok()? };
                InboundCommand::ForwardRangeRemove { protocol, ports }
            }
            None => InboundCommand::ForwardRemove { port: HostPort { protocol, port: port.parse().ok()? } },
        })
    };
    writer.write(parse().ok_or_else(|| invalid("port", "tcp/8080"))?.into()).await
}

pub async fn ranges(reader: &Reader, query: &ReadQuery) -> Result<List<FloatingRangeView>, Problem> {
    let view = |state: &State| {
        let filter = OwnerFilter::new(reader.caller, reader.project, state);
        FloatingRangeView::all(state)
            .into_iter()
            .filter(|range| filter.is_network_visible(&range.network))
            .collect::<Vec<_>>()
    };
    reader.list(query, view).await
}

pub async fn set_range(
    writer: &Writer,
    network: String,
    range: Option<FloatingRange>,
) -> Result<WriteResponse, Problem> {
    writer.write(InboundCommand::RangeSet { network, range }.into()).await
}

pub async fn floating_ips(reader: &Reader, query: &ReadQuery) -> Result<List<FloatingIpView>, Problem> {
    let to_owned_object = |it: &FloatingIpView| OwnedObject::FloatingIp(it.ip);
    reader
        .list(query, |state| {
            OwnerFilter::new(reader.caller, reader.project, state).retain(FloatingIpView::all(state), to_owned_object)
        })
        .await
}

pub async fn create_floating(writer: &Writer, body: FloatingIpCreate) -> Result<WriteResponse, Problem> {
    let FloatingIpCreate { network, ip, vm, nic } = body;
    let target_nic = match (vm, nic) {
        (Some(vm), nic) => Some(resolve_nic(writer, &vm, nic).await?),
        (None, None) => None,
        (None, Some(_)) => {
            return Err(Rejection::Invalid { field: "nic".to_owned(), why: "specify its VM too".to_owned() }.into());
        }
    };
    writer.write(InboundCommand::FloatingCreate { network, ip, to: target_nic }.into()).await
}

/// Without a body, it detaches the address.
pub async fn attach(writer: &Writer, ip: &str, body: Option<FloatingAttachment>) -> Result<WriteResponse, Problem> {
    let ip = resolve_floating_ip(writer, ip).await?;
    let target_nic = match body {
        Some(FloatingAttachment { vm, nic }) => Some(resolve_nic(writer, &vm, nic).await?),
        None => None,
    };
    writer.write(InboundCommand::FloatingAttach { ip, to: target_nic }.into()).await
}

pub async fn remove_floating(writer: &Writer, ip: &str) -> Result<WriteResponse, Problem> {
    let ip = resolve_floating_ip(writer, ip).await?;
    writer.write(InboundCommand::FloatingRemove { ip }.into()).await
}

pub async fn api_address(reader: &Reader, query: &ReadQuery) -> Result<Item<Option<ApiAddressView>>, Problem> {
    reader.item(query, |state| Ok(ApiAddressView::of(state))).await
}

/// Without a body, it deletes the address.
pub async fn set_api_address(writer: &Writer, body: Option<ApiAddressBody>) -> Result<WriteResponse, Problem> {
    let local_port = writer
        .host
        .member
        .configured_name_and_address()
        .1
        .parse()
        .map_or(0, |local_address: SocketAddr| local_address.port());
    let address = body.map(|body| SocketAddr::new(body.ip.to_canonical(), body.port.unwrap_or(local_port)));
    let (member, command) = (&writer.host.member, Command::from(InboundCommand::ApiSet { address }));
    writer.require_site_admin()?;
    let current = writer.current_fold().await?.state.api_address().map(|api| api.address.ip());
    // The holder probes too, but by then the site has given up its working address.
    if let Some(ip) = address.map(|address| address.ip()).filter(|ip| Some(*ip) != current) {
        member.dry_run_command(writer.actor(), command.clone()).await?;
        let checked = tokio::task::spawn_blocking(move || overlay::check_unused(ip)).await;
        let checked = checked.map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
        checked.map_err(|error| Rejection::Invalid { field: "API address".to_owned(), why: error.to_string() })?;
    }
    writer.write(command).await
}

/// The permission is checked first, because the error would show which VMs exist.
async fn resolve_nic(writer: &Writer, vm: &str, nic: Option<String>) -> Result<NicSelector, Problem> {
    writer.require_site_or_project_admin()?;
    Ok(NicSelector { vm: writer.resolve_vm(vm).await?, nic })
}

async fn resolve_floating_ip(writer: &Writer, text: &str) -> Result<Ipv4Addr, Problem> {
    writer.require_site_or_project_admin()?;
    let ip = text.parse().map_err(|_| invalid("floating address", "192.0.2.100"))?;
    writer.reject_other_projects_object(OwnedObject::FloatingIp(ip), text).await.map(|()| ip)
}

fn invalid(field: &str, example: &str) -> Rejection {
    Rejection::Invalid { field: field.to_owned(), why: format!("write it like {example}") }
}

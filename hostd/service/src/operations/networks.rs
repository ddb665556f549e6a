//! Networks. The host that receives a request supplies the defaults, and checks that it could run the network.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use hostd_api::Problem;
use hostd_api::network::{NetworkCreate, NetworkDetails, NetworkPatch, NetworkView};
use hostd_api::problem::Code;
use hostd_api::project::RequiredGroup;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::write::WriteResponse;
use overlay::HostNetwork;
use statemachine::command::{Command, NetworkSettings, OverlayOptionsChange, TrafficCommand};
use statemachine::network::{DhcpOptions, Infrastructure};
use statemachine::project::OwnedObject;
use statemachine::rejection::EntityKind;
use statemachine::state::Roles;
use statemachine::{Rejection, State};

use super::project_access::{self, OwnerFilter};
use super::{FilteredReader, Reader, Writer, layer2_overlays, physical_networks};
use crate::auth::Right;

const SHOWN_NAME_BYTES_MAX: usize = 64;

pub async fn list(reader: &FilteredReader, query: &ReadQuery) -> Result<List<NetworkView>, Problem> {
    let fold = reader.host.member.read(query).await?;
    let (state, filter) = (&fold.state, OwnerFilter::new(reader.caller, reader.project, &fold.state));
    let mut items = NetworkView::all(state);
    items.retain(|network| filter.is_network_visible(&network.name));
    if let Some(roles) = &filter.roles {
        deny_empty_list(state, roles, &items)?;
        // A problem names the hosts of all clusters.
        if roles.is_tenant(state) {
            items.iter_mut().for_each(|network| network.problems.clear());
        }
    }
    Ok(List { applied_seq: fold.head.seq, items })
}

/// For the lists that NICs refer to. Cluster admins and members of projects may read them even if they are empty.
pub(super) fn deny_empty_list<T>(state: &State, roles: &Roles, items: &[T]) -> Result<(), Problem> {
    if items.is_empty() && roles.first_admin_cluster(state).is_none() && roles.highest_project_role().is_none() {
        let message = "the request is not permitted: it needs a role on the site, or the role admin on a cluster";
        return Err(Problem::new(Code::Forbidden, message).action("request that role from an administrator"));
    }
    Ok(())
}

fn require_visible(state: &State, filter: &OwnerFilter<'_>, name: &str) -> Result<(), Rejection> {
    let is_visible = state.has_network(name) && filter.is_network_visible(name);
    is_visible.then_some(()).ok_or_else(|| hostd_api::storage::find::not_found(EntityKind::Network, name))
}

/// A tenant sees only their own addresses and NICs.
pub async fn show(reader: &FilteredReader, name: &str, query: &ReadQuery) -> Result<Item<NetworkDetails>, Problem> {
    let reader = network_reader(reader, name)?;
    let view = |state: &State| -> Result<_, Problem> {
        let filter = OwnerFilter::new(reader.caller, reader.project, state);
        require_visible(state, &filter, name)?;
        let mut details = NetworkDetails::of(state, name)?;
        details.addresses.retain(|it| filter.is_visible(&OwnedObject::Vm(it.vm)));
        details.nics.retain(|it| filter.is_visible(&OwnedObject::Vm(it.vm)));
        details.further_addresses.retain(|it| filter.is_visible(&OwnedObject::Vm(it.vm)));
        details.routed_networks.retain(|it| filter.is_network_visible(it));
        // These name the hosts of all clusters.
        details.network.problems.retain(|_| filter.roles.is_none());
        details.host_outbound_addresses.retain(|_, _| filter.roles.is_none());
        Ok(details)
    };
    reader.item(query, view).await
}

/// Admits the tenants who list the network, besides the viewers of the site and the members of projects.
fn network_reader(reader: &FilteredReader, name: &str) -> Result<Reader, Problem> {
    let (caller, fold) = (reader.caller, reader.host.member.current_fold());
    let state = &fold.state;
    if !caller.scoped_roles(state).is_some_and(|roles| roles.is_tenant(state) && roles.can_view_network(state, name)) {
        project_access::require_or_membership(caller, state, Right::Read)?;
    }
    Ok(Reader { host: reader.host.clone(), caller, project: reader.project })
}

pub async fn required_group(
    reader: &FilteredReader,
    name: &str,
    query: &ReadQuery,
) -> Result<Item<RequiredGroup>, Problem> {
    let reader = network_reader(reader, name)?;
    let view = |state: &State| -> Result<_, Problem> {
        require_visible(state, &OwnerFilter::new(reader.caller, reader.project, state), name)?;
        Ok(RequiredGroup { group: state.required_groups.get(name).cloned() })
    };
    reader.item(query, view).await
}

pub async fn require_group(writer: &Writer, network: String, body: RequiredGroup) -> Result<WriteResponse, Problem> {
    writer.write(TrafficCommand::GroupRequire { network, group: body.group }.into()).await
}

pub async fn dhcp_options(
    reader: &FilteredReader,
    name: &str,
    query: &ReadQuery,
) -> Result<Item<DhcpOptions>, Problem> {
    let reader = network_reader(reader, name)?;
    let view = |state: &State| -> Result<_, Problem> {
        require_visible(state, &OwnerFilter::new(reader.caller, reader.project, state), name)?;
        let why = statemachine::reasons::SETTING_NEEDS_OVERLAY.to_owned();
        let network = state.networks.get(name).ok_or(Rejection::NetworkState { name: name.to_owned(), why })?;
        Ok(state.dhcp_options_of(network))
    };
    reader.item(query, view).await
}

pub async fn set_dhcp_options(
    writer: &Writer,
    network: String,
    options: DhcpOptions,
) -> Result<WriteResponse, Problem> {
    writer.write(TrafficCommand::DhcpSet { network, options }.into()).await
}

pub async fn create(writer: &Writer, body: NetworkCreate) -> Result<WriteResponse, Problem> {
    let (is_layer2, (name, settings)) = (body.layer2, body.into_parts());
    let options = settings.options();
    writer.require_site_admin()?;
    if is_layer2 {
        return layer2_overlays::create(writer, &name, &settings).await;
    }
    if settings.has_segment() {
        let settings = physical_networks::settings(writer, settings).await?;
        return writer.write(Command::PhysicalNetworkCreate { name, settings }).await;
    }
    if settings.has_physical_settings() {
        let why = "only a physical network can be required; specify a VLAN or an uplink".to_owned();
        return Err(Rejection::Invalid { field: "network".to_owned(), why }.into());
    }
    let NetworkPatch { subnet, mtu, nat, encrypted, allow, ipv6, .. } = settings;
    let address = cluster_address(writer);
    let subnet = match subnet {
        Some(subnet) => subnet,
        None => {
            let routes = run_overlay_check(&name, move || HostNetwork::read(address)).await?.routes;
            // A network that another host has just created must count.
            writer.current_fold().await?.state.free_subnet(&routes).ok_or_else(|| {
                let why = "this host has routes to all private ranges; specify a subnet".to_owned();
                Rejection::Invalid { field: "subnet".to_owned(), why }
            })?
        }
    };
    // The default leaves room for WireGuard in any case, so that encryption can be enabled later.
    let mtu = mtu.unwrap_or_else(|| overlay::largest_mtu(address, true));
    check_mtu(writer, mtu, encrypted.unwrap_or(true))?;
    let settings = NetworkSettings { subnet: Some(subnet), mtu: Some(mtu), nat, encrypted, allow, ipv6 };
    check_outbound_addresses(writer, &name, &options).await?;
    let command = TrafficCommand::OverlayCreate { name: name.clone(), settings, options }.into();
    write_if_supported(writer, &name, encrypted.unwrap_or(true), command).await
}

pub async fn change(writer: &Writer, name: &str, patch: NetworkPatch) -> Result<WriteResponse, Problem> {
    writer.require_site_admin()?;
    let options = patch.options();
    let not_found =
        || Rejection::NotFound { noun: EntityKind::Network, name: crate::text::one_line(name, SHOWN_NAME_BYTES_MAX) };
    let find = |state: &State| {
        state.has_network(name).then(|| state.physical_networks.get(name).cloned()).ok_or_else(not_found)
    };
    let physical = writer.resolve(find).await?;
    if let Some(current) = physical.as_ref().filter(|it| it.is_layer2_overlay()) {
        return layer2_overlays::change(writer, name, current, &patch).await;
    }
    // `decide` rejects the settings of the other kind.
    if patch.has_physical_settings() || !patch.has_overlay_settings() && physical.is_some() {
        let settings = physical_networks::settings(writer, patch).await?;
        return writer.write(Command::PhysicalNetworkChange { name: name.to_owned(), settings }).await;
    }
    let enables_encryption = patch.encrypted == Some(true);
    if let Some(current) =
        writer.host.member.current_fold().state.networks.get(name).filter(|_| enables_encryption || patch.mtu.is_some())
    {
        check_mtu(writer, patch.mtu.unwrap_or(current.mtu), patch.encrypted.unwrap_or(current.encrypted))?;
    }
    check_outbound_addresses(writer, name, &options).await?;
    let command = TrafficCommand::OverlayChange { name: name.to_owned(), settings: patch.into(), options }.into();
    if enables_encryption { write_if_supported(writer, name, true, command).await } else { writer.write(command).await }
}

/// The log does not know the other machines of the LAN. The rule rejects what the log knows, with a better message.
async fn check_outbound_addresses(writer: &Writer, name: &str, options: &OverlayOptionsChange) -> Result<(), Problem> {
    const MAX_ADDRESSES: usize = 1024;
    let Some(Some(range)) = options.outbound_addresses else { return Ok(()) };
    let site_addresses = Infrastructure::from_state(&writer.current_fold().await?.state).addresses;
    let new_addresses: Vec<Ipv4Addr> =
        range.addresses().take(MAX_ADDRESSES).filter(|ip| !site_addresses.contains(ip)).collect();
    let checked = run_overlay_check(name, move || Ok(overlay::check_outbound_unused(&new_addresses))).await?;
    Ok(checked
        .map_err(|error| Rejection::Invalid { field: "outbound addresses".to_owned(), why: error.to_string() })?)
}

pub async fn remove(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    writer.write(Command::NetworkRemove { name: name.to_owned() }).await
}

pub(super) fn cluster_address(writer: &Writer) -> IpAddr {
    writer
        .host
        .member
        .configured_name_and_address()
        .1
        .parse()
        .map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), |it: SocketAddr| it.ip())
}

/// With a larger MTU, small packets would pass between hosts and full-size ones would not. A witness may be on another
/// LAN than the hosts.
pub(super) fn check_mtu(writer: &Writer, mtu: u16, encrypted: bool) -> Result<(), Rejection> {
    let (member, max_mtu) = (&writer.host.member, overlay::largest_mtu(cluster_address(writer), encrypted));
    if mtu <= max_mtu || member.current_fold().state.is_witness(member.local_host_id()) {
        return Ok(());
    }
    let why = format!(
        "{mtu} and the tunnel's headers do not fit this host's cluster interface; use at most {max_mtu}, or first raise \
         the MTU of the hosts and their switches"
    );
    Err(Rejection::Invalid { field: "MTU".to_owned(), why })
}

/// A witness runs no network, so it has nothing to check.
pub(super) async fn write_if_supported(
    writer: &Writer,
    name: &str,
    encrypted: bool,
    command: Command,
) -> Result<WriteResponse, Problem> {
    let member = &writer.host.member;
    if !member.current_fold().state.is_witness(member.local_host_id())
        && let Err(unsupported) = run_overlay_check(name, move || overlay::check_support(encrypted)).await
    {
        // A mistake in the request is the more useful error.
        writer.simulate(command).await?;
        return Err(unsupported);
    }
    writer.write(command).await
}

async fn run_overlay_check<T: Send + 'static>(
    name: &str,
    work: impl FnOnce() -> Result<T, overlay::Error> + Send + 'static,
) -> Result<T, Problem> {
    let result =
        tokio::task::spawn_blocking(work).await.map_err(|error| Problem::new(Code::Internal, error.to_string()))?;
    let name = crate::text::one_line(name, SHOWN_NAME_BYTES_MAX);
    Ok(result.map_err(|error| Rejection::NetworkState { name, why: format!("this host cannot run it: {error}") })?)
}

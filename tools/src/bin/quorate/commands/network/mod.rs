//! `quorate network ...`, and the network `default` in `init` and `vm create`.

pub(crate) mod args;
mod dhcp;
pub(crate) mod inbound;
mod physical;
pub(crate) mod tables;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use hostd_api::network::{NetworkCreate, NetworkDetails, NetworkPatch, NetworkView};
use hostd_api::project::RequiredGroup;
use hostd_api::read::{Item, List};
use hostd_api::routes;
use hostd_api::site::Membership;
use hostd_api::vm::VmCreate;
use hostd_api::write::WriteResponse;
use hostd_client::client::ClientError;
use statemachine::names;
use statemachine::network::Network;
use statemachine::state::{FirstBoot, FirstUser, Nic, OsKind};

use self::args::{NetworkArgs, NetworkCommand};
use self::tables::NetworkWithVfs;
use super::Context;
use crate::commands::host;
use crate::commands::security_group;
use crate::commands::vm::definition;
use crate::common::{lookup, owners};
use crate::exit::Failure;
use crate::output;

/// The user of the default cloud-init settings.
const DEFAULT_USER: &str = "quorate";

/// The files in `~/.ssh` whose private keys `ssh` tries by default.
const DEFAULT_SSH_KEY_FILES: [&str; 3] = ["id_ed25519.pub", "id_ecdsa.pub", "id_rsa.pub"];

pub(crate) async fn run(context: &Context, command: NetworkCommand) -> Result<(), Failure> {
    let (client, format) = (&context.client, context.format);
    let (name, response, outcome, needs_check): (_, WriteResponse, _, _) = match command {
        NetworkCommand::List => {
            return owners::list(context, &client.call(routes::networks_list()).await?).await;
        }
        NetworkCommand::Show { name } => {
            let network = client.call(routes::networks_show(&name)).await?;
            let vf_mappings = lookup::vf_mappings(context, &network.item.network.name).await;
            let details = NetworkWithVfs { network, vf_mappings };
            owners::show(context, &details, &details.network.item.network).await?;
            let required_group =
                async { client.call(routes::networks_required_group_show(&name)).await.ok()?.item.group };
            let group = lookup::for_table(context, required_group).await;
            return group.map_or(Ok(()), |group| output::print(&format!("\nrequired security group: {group}\n")));
        }
        NetworkCommand::Create { name, layer2, settings } => {
            let settings = build_patch(settings)?;
            let needs_check = settings.has_segment();
            let body = NetworkCreate { layer2, ..NetworkCreate::new(name.clone(), settings) };
            let response = client.call(routes::networks_create(&body)).await?;
            (name, response, "created", needs_check)
        }
        NetworkCommand::Check { name, paths } => return physical::check(context, &name, paths).await,
        NetworkCommand::Dhcp(command) => return dhcp::run(context, command).await,
        NetworkCommand::Adopt { bridge, name } => return physical::adopt(context, bridge, name).await,
        NetworkCommand::Explain(args) => return security_group::explain(context, args).await,
        NetworkCommand::Role(command) => return host::network::run_role(context, command).await,
        NetworkCommand::Forward(command) => return inbound::run_forward(context, command).await,
        NetworkCommand::Floating(command) => return inbound::run_floating(context, command).await,
        NetworkCommand::MacPool(command) => return physical::run_mac_pool(context, command).await,
        NetworkCommand::Profile(command) => return physical::run_profile(context, command).await,
        NetworkCommand::Set { name, settings, no_allow, require_group: Some(group) } => {
            if no_allow || build_patch(settings)? != NetworkPatch::default() {
                return Err(Failure::Usage(
                    "--require-group conflicts with other options; run two commands".to_owned(),
                ));
            }
            let body = RequiredGroup { group: (group != "none").then_some(group) };
            let response = client.call(routes::networks_required_group_set(&name, &body)).await?;
            (name, response, "updated", false)
        }
        NetworkCommand::Set { name, settings, no_allow, require_group: None } => {
            let mut patch = build_patch(settings)?;
            patch.allow = patch.allow.or(no_allow.then(Vec::new));
            if patch == NetworkPatch::default() {
                return Err(Failure::Usage("no change specified; see `quorate network set --help`".to_owned()));
            }
            // If the network cannot be read, the write reports why.
            let current = fetch_network(context, &name).await.ok().map(|details| details.item.network);
            let is_physical = current.as_ref().and_then(NetworkView::physical).is_some();
            let previous_allowed = current
                .as_ref()
                .and_then(NetworkView::overlay)
                .filter(|_| patch.allow.is_some())
                .map_or(&[][..], |overlay| &overlay.allow);
            let response = client.call(routes::networks_change(&name, &patch)).await?;
            for range in
                previous_allowed.iter().filter(|range| !patch.allow.iter().flatten().any(|new| new.contains(*range)))
            {
                output::warn(&format!("{range} is no longer among the allowed destinations of network {name}"));
            }
            let subnets = current.as_ref().and_then(NetworkView::overlay).map(|it| it.subnet).zip(patch.subnet);
            if subnets.is_some_and(|(old, new)| old != new && new.contains(&old)) {
                output::advise(format, "running guests reach the added addresses after they renew their DHCP lease");
            }
            if patch.router.is_some() {
                output::advise(format, "running guests receive the changed routes when they renew their DHCP lease");
            }
            (name, response, "updated", is_physical && (patch.has_segment() || patch.mtu.is_some()))
        }
        NetworkCommand::Delete { name } => {
            let response = client.call(routes::networks_remove(&name)).await?;
            (name, response, "deleted", false)
        }
    };
    output::print_result(format, &response, &format!("network {name} {outcome} (seq {})", response.seq))?;
    if needs_check {
        physical::warn_of_problems(context, &name).await;
    }
    Ok(())
}

fn build_patch(args: NetworkArgs) -> Result<NetworkPatch, Failure> {
    let NetworkArgs { subnet, mtu, nat, encrypt: encrypted, allow, ipv6, vlan, uplink, required, .. } = args;
    let allow = (!allow.is_empty()).then_some(allow);
    let mut patch = NetworkPatch {
        subnet,
        mtu,
        nat,
        encrypted,
        allow,
        ipv6,
        vlan,
        required,
        router: args.router.map(|router| (router != "none").then_some(router)),
        outbound_addresses: args.outbound_addresses.map(|range| range.0),
        outbound_ipv6: args.outbound_ipv6,
        ..NetworkPatch::default()
    };
    for text in uplink {
        let previous = match text.split_once('=') {
            Some((host, name)) => patch.host_uplinks.insert(host.to_owned(), name.to_owned()),
            None => patch.uplink.replace(text.clone()),
        };
        if let Some(previous) = previous {
            let why = format!("--uplink {text} conflicts with {previous}; a host has one uplink, which can be a bond");
            return Err(Failure::Usage(why));
        }
    }
    Ok(patch)
}

pub(crate) async fn list(context: &Context) -> Result<List<NetworkView>, ClientError> {
    context.client.call(routes::networks_list()).await
}

pub(crate) async fn fetch_network(context: &Context, name: &str) -> Result<Item<NetworkDetails>, ClientError> {
    context.client.call(routes::networks_show(name)).await
}

/// Creates the network `default` on a new site. The site exists in any case, so a failure is only a warning.
pub(crate) async fn create_default(context: &Context, site: &Membership) {
    let create = async {
        let host = context.client.call(routes::hosts_show(&site.host.to_string())).await?.item;
        // Such a site is a trial on a machine that has other uses, and whose routing must not change unasked.
        if host.address.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_loopback()) {
            return Ok(None);
        }
        let body = NetworkCreate::new(Network::DEFAULT.to_owned(), NetworkPatch::default());
        context.client.call(routes::networks_create(&body)).await?;
        Ok::<_, ClientError>(fetch_network(context, Network::DEFAULT).await?.item.network.overlay().cloned())
    };
    match create.await {
        Ok(None) => {}
        Ok(Some(network)) => output::advise(context.format, &format!("network default created: {}", network.subnet)),
        Err(error) => output::warn(&format!(
            "the site has no default network: {error}; when that is fixed, run `quorate network create default`"
        )),
    }
}

/// The networks that a new VM can have. A user who may not list them may not create a VM either.
pub(crate) async fn list_for_new_vm(context: &Context) -> Result<Vec<NetworkView>, ClientError> {
    match list(context).await {
        Err(ClientError::Problem(problem)) if problem.status == 403 => Ok(Vec::new()),
        response => Ok(response?.items),
    }
}

/// Gives a new VM a NIC on the network `default`, if the site has that network.
pub(crate) async fn add_default_nic(context: &Context, body: &mut VmCreate) -> Result<(), Failure> {
    if list_for_new_vm(context).await?.iter().any(|network| network.name == Network::DEFAULT) {
        body.spec.nics = Some(vec![Nic::on_network("net0", Network::DEFAULT)]);
    }
    Ok(())
}

/// Whether `quorate vm ssh` could reach the new VM.
pub(crate) async fn has_overlay_nic(context: &Context, body: &VmCreate) -> Result<bool, ClientError> {
    let nics = body.spec.nics.as_deref().unwrap_or_default();
    let is_used =
        |network: &NetworkView| network.overlay().is_some() && nics.iter().any(|it| it.network == network.name);
    Ok(nics.iter().any(Nic::is_on_network) && list_for_new_vm(context).await?.iter().any(is_used))
}

/// A cloud image configures neither its NIC nor SSH without a cloud-init disk. Adds one unless the VM has its own
/// settings, and returns a note that describes it.
pub(crate) fn add_default_cloud_init(body: &mut VmCreate) -> Result<Option<String>, Failure> {
    if body.spec.first_boot.is_some() || body.spec.sysprep.is_some() || body.spec.os == Some(OsKind::Windows) {
        return Ok(None);
    }
    let Some(host_name) = names::guest_hostname(&body.name) else {
        return Ok(Some(format!(
            "a cloud image needs cloud-init for its network; run `quorate vm set {} --hostname NAME`",
            body.name
        )));
    };
    let directory = std::env::var_os("HOME").map(|home| Path::new(&home).join(".ssh"));
    let key: Option<PathBuf> = directory
        .and_then(|directory| DEFAULT_SSH_KEY_FILES.iter().map(|name| directory.join(name)).find(|key| key.is_file()));
    let ssh_keys =
        key.iter().map(|key| definition::read_ssh_key(&key.to_string_lossy())).collect::<Result<Vec<_>, _>>()?;
    let user = key.is_some().then(|| FirstUser { name: DEFAULT_USER.to_owned(), ssh_keys });
    body.spec.first_boot = Some(FirstBoot { host_name, user, ..FirstBoot::default() });
    Ok(Some(match key {
        Some(key) => format!(
            "cloud-init creates the user {DEFAULT_USER} with the key {}; log in with `quorate vm ssh {}`",
            key.display(),
            body.name
        ),
        None => String::from(
            "the guest gets no user, because ~/.ssh has no public key; to log in, run `ssh-keygen` before `vm create`, \
             or use --user and --ssh-key",
        ),
    }))
}

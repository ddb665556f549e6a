//! `quorate network forward ...`, `quorate network floating ...` and `quorate site address ...`.

pub(crate) mod args;
mod tables;

use hostd_api::PORT;
use hostd_api::network::{
    ApiAddressBody, ApiAddressStatus, ApiAddressView, FloatingAttachment, FloatingIpCreate, FloatingIpView,
    PortForwardCreate,
};
use hostd_api::read::{Item, List};
use hostd_api::routes;
use hostd_api::write::WriteResponse;
use hostd_client::client::ClientError;
use statemachine::network::FloatingRange;
use statemachine::{Seq, VmId};

use self::args::{FloatingCommand, FloatingRangeCommand, ForwardCommand, NicName, SiteAddressCommand};
use self::tables::forward_ranges;
use crate::commands::Context;
use crate::commands::security_group::warn_of_unresponsive_hosts;
use crate::common::owners;
use crate::exit::Failure;
use crate::output;
use crate::wait::{self, PollResult};

const PROBE_NOTE: &str =
    "the guest's host first probes for the address; `quorate network floating list` shows if another machine has it";

pub(crate) async fn run_forward(context: &Context, command: ForwardCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        ForwardCommand::List => output::show(context.format, &client.call(routes::port_forwards()).await?),
        ForwardCommand::Create { port, target: (NicName { vm, nic }, target_port) } => {
            let targets = port.describe_range_from(target_port.unwrap_or(port.first));
            let text = format!("{port} of every host now leads to {targets} of {vm}");
            let last_port = (port.last != port.first).then_some(port.last);
            let body = PortForwardCreate { protocol: port.protocol, port: port.first, vm, nic, target_port, last_port };
            print_success(context, &client.call(routes::port_forwards_create_port_forward(&body)).await?, &text)
        }
        ForwardCommand::Delete { port } => {
            let response = client
                .call(routes::port_forwards_remove_port_forward(
                    &port.protocol.to_string(),
                    &port.format_range_from(port.first),
                ))
                .await?;
            warn_of_unresponsive_hosts(context, "it may still forward the port", |_| true).await;
            print_success(context, &response, &format!("port forward {port} deleted"))
        }
    }
}

pub(crate) async fn run_floating(context: &Context, command: FloatingCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        FloatingCommand::List => owners::list(context, &floating_ips(context, None).await?).await,
        FloatingCommand::Range(command) => run_floating_range(context, command).await,
        FloatingCommand::Create { target, ip, network } => {
            let (vm, nic) = target.map_or((None, None), |target| (Some(target.vm), target.nic));
            let response = client
                .call(routes::floating_ips_create_floating_ip(&FloatingIpCreate { network, ip, vm, nic }))
                .await?;
            let addresses = floating_ips(context, Some(response.seq)).await?.items;
            let created = addresses.into_iter().find(|it| it.created_seq == response.seq);
            let created = created.ok_or_else(|| Failure::OperationFailed("the new address was deleted".to_owned()))?;
            let target = created.vm_name.as_ref().map(|vm| format!(" for {vm}")).unwrap_or_default();
            let text = format!("floating address {} created{target} (seq {})", created.ip, response.seq);
            output::print_result(context.format, &Item { applied_seq: response.seq, item: &created }, &text)?;
            created.vm.iter().for_each(|_| output::advise(context.format, PROBE_NOTE));
            Ok(())
        }
        FloatingCommand::Attach { ip, target: NicName { vm, nic } } => {
            let text = format!("floating address {ip} attached to {vm}");
            let request =
                routes::floating_ips_attachment_attach_floating_ip(&ip.to_string(), &FloatingAttachment { vm, nic });
            print_success(context, &client.call(request).await?, &text)?;
            output::advise(context.format, PROBE_NOTE);
            Ok(())
        }
        FloatingCommand::Detach { ip } => {
            let response = client.call(routes::floating_ips_attachment_detach_floating_ip(&ip.to_string())).await?;
            print_success(context, &response, &format!("floating address {ip} detached"))
        }
        FloatingCommand::Delete { ip } => {
            let response = client.call(routes::floating_ips_remove_floating_ip(&ip.to_string())).await?;
            print_success(context, &response, &format!("floating address {ip} deleted"))
        }
    }
}

async fn run_floating_range(context: &Context, command: FloatingRangeCommand) -> Result<(), Failure> {
    let client = &context.client;
    match command {
        FloatingRangeCommand::List => output::show(context.format, &client.call(routes::floating_ranges()).await?),
        FloatingRangeCommand::Set { network, range: (first, last), subnet, gateway } => {
            let range = FloatingRange { subnet, gateway: gateway.0, first, last };
            let response = client.call(routes::networks_floating_range_set_floating_range(&network, &range)).await?;
            print_success(context, &response, &format!("network {network} has the floating range {first}-{last}"))
        }
        FloatingRangeCommand::Delete { network } => {
            let response = client.call(routes::networks_floating_range_remove_floating_range(&network)).await?;
            print_success(context, &response, &format!("network {network} has no floating range"))
        }
    }
}

pub(crate) async fn run_api_address(context: &Context, command: SiteAddressCommand) -> Result<(), Failure> {
    let client = &context.client;
    let read_address =
        async |min_seq: Option<Seq>| client.call(routes::site_address_api_address().min_seq(min_seq)).await;
    match command {
        SiteAddressCommand::Show => output::show(context.format, &read_address(None).await?),
        SiteAddressCommand::Delete => print_success(
            context,
            &client.call(routes::site_address_remove_api_address()).await?,
            "the site has no API address",
        ),
        SiteAddressCommand::Set { address: (ip, port) } => {
            let previous_address =
                read_address(None).await?.item.filter(|it| it.ip != ip || port.unwrap_or(PORT) != it.port);
            let response = client.call(routes::site_address_set_api_address(&ApiAddressBody { ip, port })).await?;
            // A remote client may be connected through the former address, also by a DNS name.
            if let Some(previous_address) = previous_address.filter(|_| !context.is_local) {
                let text = format!("{} ends, and a host serves {ip} within ten seconds", previous_address.url);
                return print_success(context, &response, &text);
            }
            if context.wait_options.no_wait {
                return print_success(
                    context,
                    &response,
                    "the API address is set; follow it with `quorate site address show`",
                );
            }
            let poll = || async { Ok(api_address_poll_result(read_address(Some(response.seq)).await?.item)) };
            let api = wait::until(context.format, context.wait_options.timeout, "the API address", poll).await?;
            let host = api.host_name.unwrap_or_default();
            if api.eligible_hosts.len() == 1 {
                output::warn(&format!("only host {host} is in the subnet of {ip}, so no other can take it over"));
            }
            print_success(context, &response, &format!("the API and the portal are at {}, on host {host}", api.url))
        }
    }
}

fn api_address_poll_result(api: Option<ApiAddressView>) -> PollResult<ApiAddressView> {
    match api {
        None => PollResult::Failed("the API address was deleted in the meantime".to_owned()),
        Some(ApiAddressView { problem: Some(why), ip, .. }) => PollResult::Failed(format!(
            "the API address {ip} is not available: {why}; the site keeps trying until `quorate site address delete`"
        )),
        Some(api) if api.status == ApiAddressStatus::Active => PollResult::Done(api),
        Some(_) => PollResult::Pending("a host takes it over within ten seconds".to_owned()),
    }
}

/// The ways into a VM from outside, as notes for `vm show`. A user without a role on the site gets none.
pub(crate) async fn inbound_notes_for_vm(context: &Context, vm: VmId) -> Vec<String> {
    let forwards = context.client.call(routes::port_forwards()).await.map(|list| list.items);
    let forwards = forwards.unwrap_or_default();
    let forwards = forward_ranges(&forwards).into_iter().filter(|(_, it)| it.vm == vm).map(|(ports, it)| {
        format!("{ports} of every host leads to {} of NIC {}", ports.describe_range_from(it.target_port), it.nic)
    });
    let floating = floating_ips(context, None).await.into_iter().flat_map(|list| list.items);
    let floating = floating.filter(|it| it.vm == Some(vm));
    forwards
        .chain(floating.filter_map(|it| Some(format!("NIC {} has the floating address {}", it.nic?, it.ip))))
        .collect()
}

async fn floating_ips(context: &Context, min_seq: Option<Seq>) -> Result<List<FloatingIpView>, ClientError> {
    context.client.call(routes::floating_ips().min_seq(min_seq)).await
}

fn print_success(context: &Context, response: &WriteResponse, text: &str) -> Result<(), Failure> {
    output::print_result(context.format, response, &format!("{text} (seq {})", response.seq))
}

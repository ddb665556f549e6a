//! `quorate network dhcp ...`.

use std::net::Ipv4Addr;

use clap::{Args, Subcommand};
use hostd_api::routes;
use statemachine::network::DhcpOptions;

use super::args::parse_range;
use crate::commands::Context;
use crate::exit::Failure;
use crate::output;

#[derive(Debug, Subcommand)]
pub(crate) enum DhcpCommand {
    /// Change DHCP options; guests receive them when they renew their lease
    ///
    /// Omitted options keep their values. A list replaces the former one, and `none` clears an option.
    #[command(after_help = "Examples:
  quorate network dhcp set default --dns 10.200.0.10,10.200.0.11 --search corp.example
  quorate network dhcp set backend --default-route false --route 192.0.2.0/24
  quorate network dhcp set default --boot-file http://192.0.2.30/install.ipxe")]
    Set {
        network: String,
        #[command(flatten)]
        options: DhcpArgs,
    },
    /// Show the DHCP options of a network
    #[command(after_help = "Example:\n  quorate network dhcp show default")]
    Show { network: String },
}

#[derive(Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct DhcpArgs {
    /// Up to 4 DNS servers, in place of the gateway
    #[arg(long, value_name = "ADDRESSES")]
    pub dns: Vec<String>,
    /// Domains to search before the network's own; the first is also the guests' domain name
    #[arg(long, value_name = "DOMAINS")]
    pub search: Vec<String>,
    /// Up to 4 NTP servers
    #[arg(long, value_name = "ADDRESSES")]
    pub ntp: Vec<String>,
    /// Whether a NIC on this network can get its VM's default route, which goes to the first NIC that can
    #[arg(long)]
    pub default_route: Option<bool>,
    /// Up to 16 destinations that guests reach through the gateway, also without the default route
    #[arg(long, value_name = "CIDRS")]
    pub route: Vec<String>,
    /// TFTP server of a boot file that is not a URL
    #[arg(long, value_name = "ADDRESS")]
    pub boot_server: Option<String>,
    /// File name or URL for network boot
    #[arg(long, value_name = "FILE")]
    pub boot_file: Option<String>,
    /// Boot file for guests with UEFI [default: the boot file]
    #[arg(long, value_name = "FILE")]
    pub uefi_boot_file: Option<String>,
}

const NONE_KEYWORD: &str = "none";

pub(crate) async fn run(context: &Context, command: DhcpCommand) -> Result<(), Failure> {
    let (DhcpCommand::Show { network } | DhcpCommand::Set { network, .. }) = &command;
    if matches!(&command, DhcpCommand::Set { options, .. } if *options == DhcpArgs::default()) {
        return Err(Failure::Usage("no change specified; see `quorate network dhcp set --help`".to_owned()));
    }
    let current = context.client.call(routes::networks_dhcp_dhcp_options(network)).await?;
    let DhcpCommand::Set { options, .. } = &command else { return output::show(context.format, &current) };
    let response = context
        .client
        .call(routes::networks_dhcp_set_dhcp_options(network, &changed_options(current.item, options)?))
        .await?;
    output::print_result(
        context.format,
        &response,
        &format!("DHCP options of network {network} updated (seq {})", response.seq),
    )?;
    output::advise(context.format, "running guests receive them when they renew their lease, within 12 hours");
    Ok(())
}

fn changed_options(current: DhcpOptions, args: &DhcpArgs) -> Result<DhcpOptions, Failure> {
    let parse_address = |text: &str| text.parse::<Ipv4Addr>().map_err(|_| "expected an IPv4 address".to_owned());
    let override_file = |argument: &Option<String>, current| {
        argument.as_ref().map_or(current, |it| (it != NONE_KEYWORD).then(|| it.clone()))
    };
    let boot_servers = parse_list_option(
        "--boot-server",
        args.boot_server.as_slice(),
        Vec::from_iter(current.boot_server),
        parse_address,
    )?;
    if boot_servers.len() > 1 {
        return Err(Failure::Usage("--boot-server takes one address".to_owned()));
    }
    Ok(DhcpOptions {
        dns_servers: parse_list_option("--dns", &args.dns, current.dns_servers, parse_address)?,
        search_domains: parse_list_option(
            "--search",
            &args.search,
            current.search_domains,
            |text| Ok(text.to_owned()),
        )?,
        ntp_servers: parse_list_option("--ntp", &args.ntp, current.ntp_servers, parse_address)?,
        default_route: args.default_route.unwrap_or(current.default_route),
        routes: parse_list_option("--route", &args.route, current.routes, parse_range)?,
        boot_server: boot_servers.first().copied(),
        boot_file: override_file(&args.boot_file, current.boot_file),
        uefi_boot_file: override_file(&args.uefi_boot_file, current.uefi_boot_file),
    })
}

/// The items are separated by commas or spaces, and the option is repeatable.
fn parse_list_option<T>(
    option: &str,
    arguments: &[String],
    current: Vec<T>,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Result<Vec<T>, Failure> {
    let items: Vec<&str> =
        arguments.iter().flat_map(|text| text.split([',', ' '])).filter(|it| !it.is_empty()).collect();
    let invalid = |text: &str, why: String| Failure::Usage(format!("invalid value {text:?} for {option}: {why}"));
    match items[..] {
        _ if arguments.is_empty() => Ok(current),
        [NONE_KEYWORD] => Ok(Vec::new()),
        [] => Err(invalid("", "use `none` to clear it".to_owned())),
        _ if items.contains(&NONE_KEYWORD) => Err(invalid(NONE_KEYWORD, "it cannot be part of a list".to_owned())),
        _ => items.into_iter().map(|text| parse(text).map_err(|why| invalid(text, why))).collect(),
    }
}

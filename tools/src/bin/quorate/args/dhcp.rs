//! `quorate network dhcp ...`.

use clap::{Args, Subcommand};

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

//! `quorate simulate ...`.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum SimulateCommand {
    /// Simulate the simultaneous failure of these hosts
    #[command(after_help = "Examples:\n  quorate simulate host-failure n2\n  quorate simulate host-failure n2 n3")]
    HostFailure {
        #[arg(required = true)]
        hosts: Vec<String>,
    },
    /// Simulate putting a host into maintenance
    #[command(after_help = "Example:\n  quorate simulate maintenance n2")]
    Maintenance { host: String },
    /// Simulate an unplanned failover of all standby VMs to this site
    #[command(after_help = "Example:\n  quorate simulate site-failure")]
    SiteFailure,
    /// Simulate starting a VM
    #[command(after_help = "Example:\n  quorate simulate start web1")]
    Start { vm: String },
}

//! The arguments of `quorate init`, `join` and `site`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use hostd_api::read::At;
use statemachine::state::FailoverProfile;

use super::certificate::SiteCertificateCommand;
use super::fencing::FencingCommand;
use super::restore::args::SiteRestoreArgs;
use crate::args::parse_seq_or_time;
use crate::commands::host::args::HostSettingsArgs;
use crate::commands::network::inbound::args::SiteAddressCommand;

#[derive(Debug, Args)]
pub(crate) struct InitArgs {
    /// Name of the site
    #[arg(long, default_value = "default")]
    pub name: String,
    /// Do not create the network `default`
    #[arg(long)]
    pub no_network: bool,
    #[command(flatten)]
    pub settings: HostSettingsArgs,
}

#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    /// Join token, or - to read it from standard input
    pub token: String,
    /// Join as a vote-only witness, so that a two-host site survives the loss of either; needs no KVM or storage
    #[arg(long)]
    pub witness: bool,
    #[command(flatten)]
    pub settings: HostSettingsArgs,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum FailoverProfileArg {
    Default,
    Fast,
}

impl From<FailoverProfileArg> for FailoverProfile {
    fn from(profile: FailoverProfileArg) -> FailoverProfile {
        match profile {
            FailoverProfileArg::Default => FailoverProfile::Default,
            FailoverProfileArg::Fast => FailoverProfile::Fast,
        }
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum SiteCommand {
    /// Change site-wide settings
    #[command(after_help = "Examples:\n  quorate site set --voters 5\n  quorate site set --failover-profile fast")]
    #[command(group = clap::ArgGroup::new("setting").required(true))]
    Set {
        /// Number of voters: 3 tolerate one host failure, 5 tolerate two
        ///
        /// A new site allows 3. A site with fewer than five hosts has at most three.
        #[arg(long, value_name = "N", group = "setting")]
        voters: Option<u8>,
        /// How soon the HA guests of a failed host restart elsewhere: about 30 s (default) or 15 s (fast)
        ///
        /// With `fast`, HA guests pause after 5 s without a leader or without hostd, instead of 12 s, and disk I/O that
        /// then hangs for 2 s can reset their host. `quorate host show` prints the time that is in effect for a host.
        #[arg(long, value_name = "PROFILE", group = "setting")]
        failover_profile: Option<FailoverProfileArg>,
    },
    /// Manage the one address of the API and the portal, which moves between hosts
    #[command(subcommand)]
    Address(SiteAddressCommand),
    /// Manage the TLS certificate of the portal and the API for a DNS name of your own
    #[command(subcommand)]
    Certificate(SiteCertificateCommand),
    /// List the hosts that keep the history for reports, and check their data warehouses
    #[command(after_help = "Example:\n  quorate site history")]
    History,
    /// Verify the site's own backup in all repositories, and upload the latest changes now
    #[command(after_help = "Example:\n  quorate site backup")]
    Backup,
    /// Rebuild a lost site on this host from a backup repository
    ///
    /// hostd must be stopped.
    #[command(
        after_help = "Without --all-other-hosts-are-off it only shows what it would restore. --at chooses an earlier \
        point in time.\n\nExample:\n  quorate site restore --directory /mnt/backup/quorate --key-file sheet.txt"
    )]
    Restore(Box<SiteRestoreArgs>),
    /// Turn on the schedules, pools, webhooks and backups of a restored site
    #[command(after_help = "Example:\n  quorate site resume")]
    Resume,
    /// Run a rolling upgrade of the hosts while guests keep running
    ///
    /// Each host runs `[upgrade] command` from its `hostd.toml`, the leader last. The next host starts when the
    /// previous one is up again. After a failure, the remaining hosts are not upgraded; the output is in
    /// `/var/lib/quorate/upgrade` on the failed host.
    #[command(after_help = "Examples:\n  \
         quorate site upgrade\n  \
         quorate site upgrade --reboot          # evacuate and reboot each host\n  \
         quorate site upgrade n2                # upgrade only n2\n  \
         quorate site upgrade --stop")]
    Upgrade {
        /// Hosts to upgrade [default: all that are up]
        hosts: Vec<String>,
        /// Reboot each host after upgrading it
        #[arg(long)]
        reboot: bool,
        /// Cancel the upgrade for hosts that have not started it
        #[arg(long, conflicts_with_all = ["hosts", "reboot", "wait", "wait_timeout"])]
        stop: bool,
    },
    /// Control automatic fencing and failover
    #[command(subcommand)]
    Fencing(FencingCommand),
    /// Compare hosts, VMs, clusters and affinity groups at two points in time
    ///
    /// A point is a log seq, a time, or a duration ago. Events are retained for 30 days by default, and any state in
    /// that period can be reconstructed. A host has no states from before it joined; query another host with --server.
    #[command(after_help = "Examples:
  quorate site diff 1h                                 # since an hour ago
  quorate site diff 800 812                            # between two seqs of the log
  quorate site diff '2026-12-01 08:30' '2026-12-01 09:00'")]
    Diff {
        #[arg(value_name = "WHEN", value_parser = parse_seq_or_time)]
        from: At,
        /// End of the range [default: now]
        #[arg(value_name = "WHEN", value_parser = parse_seq_or_time)]
        to: Option<At>,
    },
    /// Inspect the replicated state
    #[command(subcommand)]
    State(StateCommand),
    /// Recover the site from this host after quorum is permanently lost
    ///
    /// hostd must be stopped. Without --all-other-hosts-are-off, the command only shows what would be kept and which
    /// hosts would be removed.
    #[command(after_help = "Examples:
  quorate site recover                            # show what would be kept and lost; change nothing
  systemctl stop hostd && quorate site recover --all-other-hosts-are-off && systemctl start hostd")]
    Recover {
        /// hostd's data directory
        #[arg(long, value_name = "PATH", default_value = "/var/lib/quorate")]
        data_dir: PathBuf,
        /// Confirm that all other hosts are off and will never return with their old state
        #[arg(long)]
        all_other_hosts_are_off: bool,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum StateCommand {
    /// Compare the state digests of all hosts; they must match at the same seq
    ///
    /// The exit code is 1 if they differ.
    #[command(after_help = "Example:\n  quorate site state digest")]
    Digest,
}

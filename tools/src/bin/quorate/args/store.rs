//! `quorate host store ...`.

use std::path::PathBuf;

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum StoreCommand {
    /// Check the integrity of the data directory, read-only
    ///
    /// Checks the votes, the Raft log, the events, and that the snapshot matches the state that the events produce. The
    /// exit code is 1 if anything is damaged.
    #[command(after_help = "Example:\n  systemctl stop hostd && quorate host store check")]
    Check {
        /// hostd's `data_dir`
        #[arg(long, default_value = "/var/lib/quorate")]
        data_dir: PathBuf,
    },
    /// Confirm that this machine is the only owner of this host state
    #[command(
        after_help = "hostd rejects a state directory that was copied from another machine or restored from a backup. Run \
             this only if the\n\
             original machine is permanently off, or is this machine with new hardware: two machines with one state \
             run its guests twice.\n\
             \nExample:\n  \
             systemctl stop hostd && quorate host store adopt && systemctl start hostd"
    )]
    Adopt {
        /// hostd's `data_dir`
        #[arg(long, default_value = "/var/lib/quorate")]
        data_dir: PathBuf,
    },
    /// Rebuild the event index, and a damaged snapshot, from the event segments
    ///
    /// Votes and the Raft log cannot be rebuilt: a host that lost them must join again as a new host.
    #[command(after_help = "Example:\n  systemctl stop hostd && quorate host store rebuild && systemctl start hostd")]
    Rebuild {
        /// hostd's `data_dir`
        #[arg(long, default_value = "/var/lib/quorate")]
        data_dir: PathBuf,
    },
}

//! `quorate context ...`.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum ContextCommand {
    /// List the contexts that `quorate login` has saved
    #[command(after_help = "Example:\n  quorate context list")]
    List,
    /// Send later commands to this context; `local` is this host's hostd
    #[command(after_help = "Example:\n  quorate context use berlin")]
    Use { name: String },
    /// Delete a context from this machine; its token stays valid
    #[command(after_help = "Example:\n  quorate context delete berlin")]
    Delete { name: String },
}

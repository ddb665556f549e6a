//! `quorate site state ...`.

use clap::Subcommand;

#[derive(Debug, Subcommand)]
pub(crate) enum StateCommand {
    /// Compare the state digests of all hosts; they must match at the same seq
    ///
    /// The exit code is 1 if they differ.
    #[command(after_help = "Example:\n  quorate site state digest")]
    Digest,
}

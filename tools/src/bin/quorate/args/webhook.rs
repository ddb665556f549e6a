//! `quorate webhook ...`.

use std::path::PathBuf;

use clap::Subcommand;
use hostd_api::read::At;

use super::parse_when;

#[derive(Debug, Subcommand)]
pub enum WebhookCommand {
    /// List webhooks and their delivery status
    ///
    /// Only the host part of a URL is shown, because the remainder often contains a credential.
    #[command(after_help = "Example:\n  quorate webhook list")]
    List,
    /// Create or update a webhook
    #[command(after_help = "Examples:
  quorate webhook set chat https://example.com/quorate --kind HostFenced,VmObservedExit
  quorate webhook set audit https://example.com/events --cloud-events --secret-file audit.secret
  quorate webhook set ops 'smtps://quorate:PASSWORD@mail.example.com?to=ops@example.com' --kind HostUnreachable,HostFenced
  quorate webhook set nms snmp://public@nms.example.com")]
    Set {
        name: String,
        /// URL of a web server (https://), a mail server (smtps://, smtp://) or an SNMP manager (snmp://)
        url: String,
        /// Send only these event kinds, such as HostFenced [default: all]
        #[arg(long, value_delimiter = ',')]
        kind: Vec<String>,
        /// Use the CloudEvents 1.0 format
        #[arg(long)]
        cloud_events: bool,
        /// File with the signing secret, at least 16 bytes [default: generate and print one]
        ///
        /// The maximum is 256 bytes. A generated secret is printed only once, in JSON and YAML output as `secret`.
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
    },
    /// Delete a webhook
    #[command(after_help = "Example:\n  quorate webhook delete chat")]
    #[command(name = "delete", alias = "remove")]
    Remove { name: String },
    /// Resend past events
    #[command(after_help = "Example:\n  quorate webhook resend chat --after 812")]
    Resend {
        name: String,
        /// Resend the events after this seq
        #[arg(long, value_name = "SEQ", value_parser = parse_when)]
        after: At,
    },
}

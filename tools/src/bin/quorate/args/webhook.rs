//! `quorate webhook ...`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use hostd_api::read::At;

use super::parse_when;

#[derive(Debug, Subcommand)]
pub(crate) enum WebhookCommand {
    /// List webhooks and their delivery status
    ///
    /// Only the host part of a URL is shown, because the remainder often contains a credential.
    #[command(after_help = "Example:\n  quorate webhook list")]
    List,
    /// Show a webhook and its delivery status
    #[command(after_help = "Example:\n  quorate webhook show chat")]
    Show { name: String },
    /// Create a webhook
    #[command(after_help = "Examples:
  quorate webhook create chat https://example.com/quorate --kind HostFenced,VmObservedExit
  quorate webhook create audit https://example.com/events --cloud-events --secret-file audit.secret
  quorate webhook create ops 'smtps://quorate:PASSWORD@mail.example.com?to=ops@example.com' --kind HostFenced
  quorate webhook create nms snmp://public@nms.example.com")]
    Create(WebhookArgs),
    /// Replace all settings of a webhook; a missing one is created
    #[command(after_help = "Example:\n  quorate webhook set chat https://example.com/quorate --kind HostFenced")]
    Set(WebhookArgs),
    /// Delete a webhook
    #[command(after_help = "Example:\n  quorate webhook delete chat")]
    Delete { name: String },
    /// Resend past events
    #[command(after_help = "Example:\n  quorate webhook resend chat --after 812")]
    Resend {
        name: String,
        /// Resend the events after this seq
        #[arg(long, value_name = "SEQ", value_parser = parse_when)]
        after: At,
    },
}

#[derive(Debug, Args)]
pub(crate) struct WebhookArgs {
    pub name: String,
    /// URL of a web server (https://), a mail server (smtps://, smtp://) or an SNMP manager (snmp://)
    pub url: String,
    /// Send only these event kinds, such as HostFenced [default: all]
    #[arg(long, value_delimiter = ',')]
    pub kind: Vec<String>,
    /// Use the CloudEvents 1.0 format
    #[arg(long)]
    pub cloud_events: bool,
    /// File with the signing secret, at least 16 bytes [default: generate and print one]
    ///
    /// The maximum is 256 bytes. A generated secret is printed only once, in JSON and YAML output as `secret`.
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
}

//! `quorate webhook ...`.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::{Args, Subcommand};
use hostd_api::SecretText;
use hostd_api::read::{At, List};
use hostd_api::routes;
use hostd_api::webhook::{WebhookBody, WebhookResend, WebhookView};
use hostd_api::write::WriteResponse;
use serde::Serialize;
use statemachine::Seq;

use super::Context;
use crate::args::{Format, parse_seq_or_time};
use crate::common::listed;
use crate::exit::Failure;
use crate::output::{self, Table, Tabular, or_dash};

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
        #[arg(long, value_name = "SEQ", value_parser = parse_seq_or_time)]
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
    /// The maximum is 256 bytes; `-` is standard input. A generated secret is printed only once, in JSON and YAML output
    /// as `secret`.
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,
}

const SECRET_FILE_MAX_BYTES: usize = 64 << 10;

/// The response with the generated secret, so that standard output is one JSON or YAML document.
#[derive(Serialize)]
struct WithSecret {
    #[serde(flatten)]
    response: WriteResponse,
    secret: String,
}

pub(crate) async fn run(context: &Context, command: WebhookCommand) -> Result<(), Failure> {
    let client = &context.client;
    if let WebhookCommand::Create(args) = &command {
        listed::check_name_unused::<WebhookView>(context, &args.name).await?;
    }
    match command {
        WebhookCommand::Show { name } => listed::show::<WebhookView>(context, &name).await,
        WebhookCommand::List => output::show(context.format, &client.call(routes::webhooks_list()).await?),
        WebhookCommand::Create(args) | WebhookCommand::Set(args) => {
            let WebhookArgs { name, url, kind, cloud_events, secret_file } = args;
            let is_signed = url.starts_with("http");
            let (secret, is_generated) = match secret_file {
                Some(path) => (read_secret_file(&path)?, false),
                None if is_signed => (URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>()), true),
                None => (String::new(), false),
            };
            let kinds = kind.into_iter().collect();
            let body =
                WebhookBody { url: SecretText::new(url), kinds, cloud_events, secret: SecretText::new(secret.clone()) };
            let response = client.call(routes::webhooks_set(&name, &body)).await?;
            if is_generated && context.format != Format::Table {
                return output::print_result(context.format, &WithSecret { response, secret }, "");
            }
            if is_generated {
                output::advise(
                    context.format,
                    "the receiver verifies signatures with this secret, which is shown only once:",
                );
                output::print(&format!("{secret}\n"))?;
            }
            output::print_result(
                context.format,
                &response,
                &format!("webhook {name} saved; it receives new events (seq {})", response.seq),
            )
        }
        WebhookCommand::Delete { name } => {
            let response = client.call(routes::webhooks_remove(&name)).await?;
            output::print_result(context.format, &response, &format!("webhook {name} deleted (seq {})", response.seq))
        }
        WebhookCommand::Resend { name, after } => {
            let At::Seq(Seq(after)) = after else {
                return Err(Failure::Usage("--after must be a log seq; see `quorate events`".to_owned()));
            };
            let response = client.call(routes::webhooks_resend(&name, &WebhookResend { after: Seq(after) })).await?;
            output::print_result(
                context.format,
                &response,
                &format!("webhook {name}: resending the events after seq {after}"),
            )
        }
    }
}

fn read_secret_file(path: &Path) -> Result<String, Failure> {
    let text = textfile::read_text_file_or_stdin(path, SECRET_FILE_MAX_BYTES);
    let text = text.map_err(|error| Failure::Local(format!("cannot read {}: {error}", path.display())))?;
    let secret = text.trim_end_matches(['\r', '\n']);
    crate::password::reject_stray_whitespace(path, secret)?;
    Ok(secret.to_owned())
}

impl Tabular for List<WebhookView> {
    fn to_table(&self) -> Table {
        let mut table = Table::with_header(&["NAME", "URL", "KINDS", "DELIVERED SEQ", "STUCK"]);
        for webhook in &self.items {
            let kinds = webhook.kinds.iter().cloned().collect::<Vec<_>>().join(",");
            let stuck =
                webhook.stuck.as_ref().map(|it| format!("since {}, {} attempts: {}", it.since, it.tries, it.why));
            table.row(vec![
                webhook.name.clone(),
                webhook.url.clone(),
                or_dash(Some(kinds).filter(|kinds| !kinds.is_empty())),
                webhook.delivered_seq.to_string(),
                or_dash(stuck),
            ]);
        }
        table.internal_column("DELIVERED SEQ").sorted()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_secret_is_the_same_in_every_encoding() {
        let saved = "\u{feff}sixteen-bytes-or-more\r\n";
        let utf16: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let file = tempfile::NamedTempFile::new().unwrap();
        for bytes in [saved.as_bytes(), utf16.as_slice()] {
            std::fs::write(file.path(), bytes).unwrap();
            assert_eq!(read_secret_file(file.path()).unwrap(), "sixteen-bytes-or-more");
        }
    }

    #[test]
    fn an_endless_secret_file_is_rejected() {
        let error = read_secret_file(Path::new("/dev/zero")).unwrap_err().to_string();
        assert!(error.contains("/dev/zero: it is larger than 65536 bytes"), "{error}");
    }
}

//! `quorate site certificate ...`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use clap::Subcommand;
use hostd_api::SecretText;
use hostd_api::display::format_local_time;
use hostd_api::read::Item;
use hostd_api::routes;
use hostd_api::site_certificate::{SiteCertificateBody, SiteCertificateView};

use crate::commands::Context;
use crate::exit::Failure;
use crate::output::{self, Show, Table};

#[derive(Debug, Subcommand)]
pub(crate) enum SiteCertificateCommand {
    /// Show the DNS names, issuer and expiry of the site certificate
    ///
    /// It also shows the fingerprint, and in JSON output the chain.
    #[command(after_help = "Example:\n  quorate site certificate show")]
    Show,
    /// Set or replace the certificate on all hosts, without a restart
    #[command(after_help = "Example:\n  quorate site certificate set --cert fullchain.pem --key privkey.pem")]
    Set {
        /// PEM file with the server certificate, followed by its intermediate CAs
        #[arg(long, value_name = "FILE")]
        cert: PathBuf,
        /// PEM file with the unencrypted private key [default: the file of --cert]
        #[arg(long, value_name = "FILE")]
        key: Option<PathBuf>,
    },
    /// Delete the certificate; hosts stay reachable by their IP addresses
    #[command(after_help = "Example:\n  quorate site certificate delete")]
    Delete,
}

const FILE_MAX_BYTES: usize = 1 << 20;

pub(crate) async fn run(context: &Context, command: SiteCertificateCommand) -> Result<(), Failure> {
    let Context { client, format, .. } = context;
    match command {
        SiteCertificateCommand::Show => output::show(*format, &client.call(routes::site_certificate_show()).await?),
        SiteCertificateCommand::Set { cert, key } => {
            let body = SiteCertificateBody { certificate: read(&cert)?, key: key.as_deref().map(read).transpose()? };
            let result = client.call(routes::site_certificate_set(&body)).await?;
            output::print_result(*format, &result, &format!("site certificate set (seq {})", result.seq))
        }
        SiteCertificateCommand::Delete => {
            let result = client.call(routes::site_certificate_remove()).await?;
            output::print_result(*format, &result, &format!("site certificate deleted (seq {})", result.seq))
        }
    }
}

fn read(path: &Path) -> Result<SecretText, Failure> {
    textfile::read_text_file_or_stdin(path, FILE_MAX_BYTES).map(SecretText::new).map_err(|error| {
        let advice = match error.kind() {
            ErrorKind::InvalidData => {
                "; convert DER to PEM with `openssl x509 -inform DER -in FILE` or `openssl pkey -inform DER -in FILE`, \
                 and PKCS #12 (.pfx) with `openssl pkcs12 -noenc -in FILE`"
            }
            _ => "",
        };
        Failure::Local(format!("cannot read {}: {error}{advice}", path.display()))
    })
}

impl Show for Item<Option<SiteCertificateView>> {
    fn table(&self) -> String {
        let Some(certificate) = &self.item else {
            return "the site has no certificate of its own; set one with `quorate site certificate set`\n".to_owned();
        };
        let mut fields = Table::without_header();
        fields.field("DNS names", certificate.names.join(", "));
        fields.field("issuer", &certificate.issuer);
        fields.field("valid from", format_local_time(certificate.valid_from));
        fields.field("expires", format_local_time(certificate.expires));
        fields.field("SHA-256", &certificate.fingerprint);
        fields.render()
    }
}

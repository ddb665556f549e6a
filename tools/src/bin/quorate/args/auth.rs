//! `quorate login`, `quorate user totp ...` and `quorate site certificate ...`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub(crate) struct LoginArgs {
    /// Name of the context
    #[arg(default_value = "default")]
    pub name: String,
    /// Log in for 12 hours with the password of this user: NAME, or NAME@DIRECTORY
    #[arg(long)]
    pub user: Option<String>,
    #[command(flatten)]
    pub credentials: CredentialArgs,
}

#[derive(Debug, Args)]
pub(crate) struct CredentialArgs {
    /// Read the password from the first line of a file instead of prompting; - for standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Code from the authenticator app, or a recovery code, instead of prompting
    #[arg(long)]
    pub code: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum TotpCommand {
    /// Show whether you have enabled two-factor authentication
    ///
    /// It also shows the number of unused recovery codes.
    #[command(after_help = "Example:\n  quorate user totp show")]
    Show,
    /// Print a secret for your authenticator app, prompt for its code, and print recovery codes
    ///
    /// It applies to the local user who is logged in, and reads the code from standard input.
    #[command(after_help = "Example:\n  quorate user totp enable")]
    Enable {
        /// Read the password from the first line of a file instead of prompting
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
    /// Disable your two-factor authentication
    ///
    /// This ends your other sessions.
    #[command(after_help = "Example:\n  quorate user totp disable")]
    Disable(CredentialArgs),
    /// Replace all of your recovery codes, and print the new ones
    #[command(after_help = "Example:\n  quorate user totp recovery-codes")]
    RecoveryCodes(CredentialArgs),
    /// Remove the second factor of a user who has lost it, and end their sessions
    ///
    /// It needs the role admin on the site.
    #[command(after_help = "Example:\n  quorate user totp reset alice")]
    Reset { user: String },
}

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

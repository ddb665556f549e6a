//! `quorate user totp ...`. Requests with a code are sent only once, because a code is valid only once.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use hostd_api::SecretText;
use hostd_api::credentials::{RecoveryCodes, TotpConfirmation, TotpEnableBody, TotpSecret, TotpStatus};
use hostd_api::routes;

use crate::commands::Context;
use crate::commands::login::{CREDENTIALS_TIMEOUT, CredentialArgs};
use crate::exit::Failure;
use crate::output::{self, Show};
use crate::password;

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

pub(crate) async fn run(context: &Context, command: TotpCommand) -> Result<(), Failure> {
    let Context { client, format, .. } = context;
    match command {
        TotpCommand::Show => output::show(*format, &status(context).await?),
        TotpCommand::Reset { user } => {
            let result = client.call(routes::users_totp_reset(user.as_str())).await?;
            output::print_result(
                *format,
                &result,
                &format!("two-factor authentication of {user} reset (seq {})", result.seq),
            )
        }
        _ if context.is_dry_run => Err(Failure::Usage("this command does not support --dry-run".to_owned())),
        TotpCommand::Enable { password_file } => enable(context, password_file.as_deref()).await,
        TotpCommand::Disable(args) => {
            let body = read_confirmation(context, args).await?;
            let request = routes::session_totp_disable(&body).timeout(CREDENTIALS_TIMEOUT);
            output::show(*format, &client.call_once(request).await?)
        }
        TotpCommand::RecoveryCodes(args) => {
            let body = read_confirmation(context, args).await?;
            let request = routes::session_totp_recovery_codes(&body).timeout(CREDENTIALS_TIMEOUT);
            show_codes(context, &client.call_once(request).await?)
        }
    }
}

async fn status(context: &Context) -> Result<TotpStatus, Failure> {
    Ok(context.client.call(routes::session_totp_show()).await?)
}

async fn enable(context: &Context, password_file: Option<&Path>) -> Result<(), Failure> {
    let client = &context.client;
    let TotpSecret { secret, uri } =
        client.call_read_only(routes::session_totp_secret().timeout(CREDENTIALS_TIMEOUT)).await?;
    let password = password::read_or_prompt(password_file)?;
    eprintln!("Add this secret to your authenticator app: {}\nor open {}", secret.expose(), uri.expose());
    let code = password::prompt_code()?
        .ok_or_else(|| Failure::Local("no code was entered; nothing was changed".to_owned()))?;
    let body = TotpEnableBody { password, secret, code };
    let request = routes::session_totp_enable(&body).timeout(CREDENTIALS_TIMEOUT);
    show_codes(context, &client.call_once(request).await?)
}

async fn read_confirmation(context: &Context, args: CredentialArgs) -> Result<TotpConfirmation, Failure> {
    if !status(context).await?.enabled {
        return Err(Failure::Local("two-factor authentication is not enabled; nothing was changed".to_owned()));
    }
    let password = password::read_or_prompt(args.password_file.as_deref())?;
    let code = match args.code {
        Some(code) => SecretText::new(code),
        None => password::require_code()?,
    };
    Ok(TotpConfirmation { password, code })
}

fn show_codes(context: &Context, codes: &RecoveryCodes) -> Result<(), Failure> {
    let advice = "two-factor authentication is enabled; keep these recovery codes in a safe place, because they are \
                  not shown again; each replaces a code once";
    output::advise(context.format, advice);
    output::show(context.format, codes)
}

impl Show for RecoveryCodes {
    fn table(&self) -> String {
        self.recovery_codes.iter().map(|code| format!("{}\n", code.expose())).collect()
    }
}

impl Show for TotpStatus {
    fn table(&self) -> String {
        let codes = output::pluralize(self.recovery_codes_left.into(), "recovery code");
        match self.enabled {
            true => format!("two-factor authentication is enabled, with {codes} left\n"),
            false => "two-factor authentication is disabled\n".to_owned(),
        }
    }
}

//! `quorate token ...`.

use clap::Subcommand;

use super::{Purpose, parse_duration};

#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create a token and print it; it is shown only once
    ///
    /// The site stores only the hash of the token. A token never exceeds the current roles of the user who creates it.
    #[command(after_help = "Examples:\n  \
         quorate token create --ttl 3h\n  \
         quorate token create --purpose viewer --ttl 30d --description grafana > viewer.token")]
    Create {
        /// What the token authorizes
        #[arg(long, value_enum, default_value = "join")]
        purpose: Purpose,
        /// Token lifetime: 90m, 3h, 30d
        #[arg(long, value_name = "DURATION", default_value = "3h", value_parser = parse_duration)]
        ttl: std::time::Duration,
        /// Description of the token
        #[arg(long = "description", value_name = "TEXT", default_value = "")]
        note: String,
    },
    /// List tokens, without their secrets
    ///
    /// The list includes browser sessions. An expired session is removed at the next sign-in of any user.
    #[command(after_help = "Examples:\n  quorate token list\n  quorate token list --limited")]
    List {
        /// Only the tokens that are limited or suspended, because their creator lacks some of their rights
        #[arg(long)]
        limited: bool,
    },
    /// Show a token, without its secret
    #[command(after_help = "Example:\n  quorate token show 17")]
    Show { id: String },
    /// Revoke a token
    ///
    /// This also signs out the browsers that signed in with it.
    #[command(after_help = "Example:\n  quorate token delete 17")]
    Delete { id: u64 },
}

//! `quorate token ...`.

use std::net::SocketAddr;

use clap::Subcommand;
use hostd_api::JoinToken;
use hostd_api::read::List;
use hostd_api::routes;
use hostd_api::session::SignInLink;
use hostd_api::token::{TokenCreate, TokenCreated, TokenDetails, TokenLimit, TokenState};
use jiff::Timestamp;
use statemachine::state::TokenPurpose;

use super::Context;
use crate::args::{Purpose, parse_duration};
use crate::common::listed;
use crate::exit::Failure;
use crate::output::{self, Show, Table, Tabular, format_local_time, or_dash, relative_time, serialized_name};
use crate::wait::format_duration;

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

/// Returns the first of a join token's up to three host addresses, if all of them are loopback addresses.
fn loopback_only_address(token: &str) -> Option<SocketAddr> {
    let addresses = JoinToken::from_text(token).ok()?.addresses;
    let addresses: Vec<SocketAddr> = addresses.iter().filter_map(|address| address.parse().ok()).collect();
    addresses.iter().all(|address| address.ip().is_loopback()).then(|| addresses.first().copied())?
}

pub(crate) async fn run(context: &Context, command: TokenCommand) -> Result<(), Failure> {
    match command {
        TokenCommand::Create { purpose, ttl, note } => {
            let purpose = TokenPurpose::from(purpose);
            let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
            let created = context.client.call(routes::tokens_create(&TokenCreate { purpose, ttl_ms, note })).await?;
            let usage_hint = match purpose {
                TokenPurpose::Join => "it admits one host: run `quorate join TOKEN` on that host",
                TokenPurpose::Admin | TokenPurpose::Operator | TokenPurpose::Viewer | TokenPurpose::User => {
                    "keep it in a file for --token-file"
                }
            };
            let advice = format!("token {} is valid for {}; {usage_hint}", created.id, format_duration(ttl));
            output::advise(context.format, &advice);
            if let Some(address) = loopback_only_address(created.token.expose()) {
                let advice = format!(
                    "no other machine can join with this token, because it contains only the loopback address \
                     {address}; set `address` in that host's hostd.toml to a network address"
                );
                output::advise(context.format, &advice);
            }
            output::show(context.format, &created)
        }
        TokenCommand::Show { id } => listed::show::<TokenDetails>(context, &id).await,
        TokenCommand::List { limited } => {
            let mut tokens = context.client.call(routes::tokens_list().decode_as::<List<TokenDetails>>()).await?;
            tokens.items.retain(|token| !limited || token.limited.is_some());
            output::show(context.format, &tokens)
        }
        TokenCommand::Delete { id } => {
            let response = context.client.call(routes::tokens_revoke(&id.to_string())).await?;
            output::print_result(context.format, &response, &format!("token {id} revoked (seq {})", response.seq))
        }
    }
}

impl Show for TokenCreated {
    /// Only the token, so that it can be stored or piped. Hints go to stderr.
    fn table(&self) -> String {
        format!("{}\n", self.token.expose())
    }
}

impl Show for SignInLink {
    fn table(&self) -> String {
        format!("{}\n", self.url.expose())
    }
}

impl Tabular for List<TokenDetails> {
    fn to_table(&self) -> Table {
        token_table(&self.items, Timestamp::now())
    }
}

fn limit_status(limit: &TokenLimit) -> String {
    let users = limit.by.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match limit.to {
        None => format!("suspended: exceeds the roles of {users}"),
        Some(statemachine::state::TokenPurpose::User) => format!("limited to the roles of {users}"),
        Some(purpose) => format!("limited to {} by the roles of {users}", serialized_name(&purpose)),
    }
}

pub(crate) fn token_table(tokens: &[TokenDetails], now: Timestamp) -> Table {
    let mut table = Table::with_header(&["ID", "PURPOSE", "STATUS", "EXPIRES", "CREATED", "CREATOR", "NOTE"]);
    for TokenDetails { token, created_by, limited } in tokens {
        let status = match (token.status, token.used_by) {
            (TokenState::Used, Some(host)) => format!("used by host {host}"),
            (status, _) => limited.as_ref().map_or_else(|| serialized_name(&status), limit_status),
        };
        table.row(vec![
            token.id.to_string(),
            token.user.as_ref().map_or_else(|| serialized_name(&token.purpose), |user| format!("user {user}"))
                + if token.signed_in_by.is_some() { ", session" } else { "" },
            status,
            relative_time(token.expires, now),
            format_local_time(token.created),
            or_dash(created_by.as_ref()),
            token.note.clone(),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use hostd_api::Secret;
    use statemachine::SiteId;
    use statemachine::state::Fingerprint;

    use super::*;

    #[test]
    fn loopback_only_token_is_detected() {
        let loopback_of = |addresses: &[&str]| {
            let addresses = addresses.iter().map(|address| (*address).to_owned()).collect();
            let token = JoinToken {
                site: SiteId::default(),
                ca: Fingerprint([7; 32]),
                secret: Secret::from_bytes([9; 32]),
                addresses,
            };
            loopback_only_address(token.to_text().expose()).map(|address| address.to_string())
        };
        assert_eq!(loopback_of(&["127.0.0.1:7443"]).as_deref(), Some("127.0.0.1:7443"));
        assert_eq!(loopback_of(&["[::1]:7443", "127.0.0.1:7443"]).as_deref(), Some("[::1]:7443"));
        assert_eq!(loopback_of(&["127.0.0.1:7443", "192.0.2.1:7443"]), None);
        assert_eq!(loopback_only_address("qra1.AAAA"), None, "an API token has no addresses");
    }
}

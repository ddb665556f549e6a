//! `quorate token ...`.

use std::net::SocketAddr;

use hostd_api::JoinToken;
use hostd_api::read::List;
use hostd_api::token::{TokenCreate, TokenDetails};
use statemachine::TokenId;
use statemachine::state::TokenPurpose;

use super::Context;
use crate::args::TokenCommand;
use crate::exit::Failure;
use crate::output;
use crate::wait::format_duration;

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
            let created = context.client.token_create(&TokenCreate { purpose, ttl_ms, note }).await?;
            let use_it = match purpose {
                TokenPurpose::Join => "it admits one host: run `quorate join TOKEN` on that host",
                TokenPurpose::Admin | TokenPurpose::Operator | TokenPurpose::Viewer | TokenPurpose::User => {
                    "keep it in a file for --token-file"
                }
            };
            let advice = format!("token {} is valid for {}; {use_it}", created.id, format_duration(ttl));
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
        TokenCommand::Show { id } => super::listed::show::<TokenDetails>(context, &id).await,
        TokenCommand::List { limited } => {
            let mut tokens: List<TokenDetails> = context.client.get(&["v1", "tokens"], &()).await?;
            tokens.items.retain(|token| !limited || token.limited.is_some());
            output::show(context.format, &tokens)
        }
        TokenCommand::Delete { id } => {
            let response = context.client.token_revoke(TokenId(id)).await?;
            output::done(context.format, &response, &format!("token {id} revoked (seq {})", response.seq))
        }
    }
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

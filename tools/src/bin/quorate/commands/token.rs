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
use crate::wait::humane;

/// A join token names up to three hosts. The address of one, when none of them can be reached from elsewhere.
fn address_of_nobody_else(token: &str) -> Option<SocketAddr> {
    let addresses = JoinToken::from_text(token).ok()?.addresses;
    let addresses: Vec<SocketAddr> = addresses.iter().filter_map(|address| address.parse().ok()).collect();
    addresses.iter().all(|address| address.ip().is_loopback()).then(|| addresses.first().copied())?
}

pub async fn run(context: &Context, command: TokenCommand) -> Result<(), Failure> {
    match command {
        TokenCommand::Create { purpose, ttl, note } => {
            let purpose = TokenPurpose::from(purpose);
            let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
            let created = context.client.token_create(&TokenCreate { purpose, ttl_ms, note }).await?;
            let use_it = match purpose {
                TokenPurpose::Join => "admits one host: `quorate join TOKEN` there",
                TokenPurpose::Admin | TokenPurpose::Operator | TokenPurpose::Viewer | TokenPurpose::User => {
                    "keep it in a file for --token-file"
                }
            };
            let advice = format!("token {} is valid for {}; {use_it}", created.id, humane(ttl));
            output::advise(context.format, &advice);
            if let Some(address) = address_of_nobody_else(created.token.expose()) {
                let advice = format!(
                    "no other machine will find this site by the token: its host is reached at {address}, which is every machine's own; \
                     write an address of your network into `address` of hostd.toml there"
                );
                output::advise(context.format, &advice);
            }
            output::show(context.format, &created)
        }
        TokenCommand::List => {
            output::show(context.format, &context.client.get::<List<TokenDetails>>(&["v1", "tokens"], &()).await?)
        }
        TokenCommand::Revoke { id } => {
            let answer = context.client.token_revoke(TokenId(id)).await?;
            output::done(context.format, &answer, &format!("token {id} is revoked (seq {})", answer.seq))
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
    fn a_token_that_leads_nowhere_is_known_by_its_addresses() {
        let leads = |addresses: &[&str]| {
            let addresses = addresses.iter().map(|address| (*address).to_owned()).collect();
            let token = JoinToken {
                site: SiteId::default(),
                ca: Fingerprint([7; 32]),
                secret: Secret::from_bytes([9; 32]),
                addresses,
            };
            address_of_nobody_else(token.to_text().expose()).map(|address| address.to_string())
        };
        assert_eq!(leads(&["127.0.0.1:7443"]).as_deref(), Some("127.0.0.1:7443"));
        assert_eq!(leads(&["[::1]:7443", "127.0.0.1:7443"]).as_deref(), Some("[::1]:7443"));
        assert_eq!(leads(&["127.0.0.1:7443", "192.0.2.1:7443"]), None);
        assert_eq!(address_of_nobody_else("qra1.AAAA"), None, "an API token leads nowhere");
    }
}

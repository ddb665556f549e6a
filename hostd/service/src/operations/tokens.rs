//! Tokens. A secret is generated here and returned once. The log stores only its hash.

use hostd_api::problem::Code;
use hostd_api::read::{List, ReadQuery};
use hostd_api::token::{TokenCreate, TokenCreated, TokenDetails};
use hostd_api::users::UserTokenCreate;
use hostd_api::write::WriteResponse;
use hostd_api::{ApiToken, JoinToken, Problem, Secret, SecretText, time};
use rand::RngExt;
use statemachine::command::Command;
use statemachine::state::{Account, Created, TokenPurpose};
use statemachine::view::{HostStatus, host_status};
use statemachine::{Fold, HostId, TokenId};

use super::{Reader, Writer};

pub async fn create(writer: &Writer, body: TokenCreate) -> Result<TokenCreated, Problem> {
    let TokenCreate { purpose, ttl_ms, note } = body;
    issue(writer, |secret_hash| Command::TokenCreate { purpose, secret_hash, ttl_ms, note }).await
}

pub async fn create_for_user(writer: &Writer, user: Account, body: UserTokenCreate) -> Result<TokenCreated, Problem> {
    let UserTokenCreate { ttl_ms, note } = body;
    issue(writer, |secret_hash| Command::UserTokenCreate { user, secret_hash, ttl_ms, note }).await
}

async fn issue(writer: &Writer, command: impl FnOnce([u8; 32]) -> Command) -> Result<TokenCreated, Problem> {
    if writer.dry_run {
        return Err(Problem::new(Code::BadRequest, "token creation does not support a dry run"));
    }
    let secret = new_secret();
    let result = writer.propose(writer.idempotency_key.clone(), command(secret.hash())).await?;
    let member = &writer.host.member;
    member.catch_up(result.seq).await?;
    let fold = member.current_fold();
    let Some(Created::Token(id)) = result.created else {
        return Err(Problem::new(Code::Internal, "the command created no token"));
    };
    let token = fold.state.tokens.get(&id).filter(|token| token.secret_hash == secret.hash());
    let Some(token) = token else {
        let message =
            format!("this request already created token {id}, whose text was returned then and is not stored");
        let problem = Problem::new(Code::Retry, message);
        return Err(Problem { status: 409, ..problem }
            .action(format!("if it was lost, run `quorate token delete {id}` and retry with a new idempotency key")));
    };
    let expires = time::of_ms(token.expires_ms);
    let text = token_text(&fold, member.local_host_id(), token.purpose, secret)?;
    Ok(TokenCreated { seq: result.seq, id, token: text, expires })
}

pub(super) fn new_secret() -> Secret {
    let mut bytes = [0; Secret::LEN];
    rand::rng().fill(&mut bytes);
    Secret::from_bytes(bytes)
}

fn token_text(fold: &Fold, local_host: HostId, purpose: TokenPurpose, secret: Secret) -> Result<SecretText, Problem> {
    let site = fold.state.site.as_ref().ok_or_else(|| Problem::new(Code::Internal, "the site has no name yet"))?;
    Ok(match purpose {
        TokenPurpose::Join => {
            JoinToken { site: site.id, ca: site.ca, secret, addresses: join_addresses(fold, local_host) }.to_text()
        }
        TokenPurpose::Admin | TokenPurpose::Operator | TokenPurpose::Viewer | TokenPurpose::User => {
            ApiToken { site: site.id, secret }.to_text()
        }
    })
}

/// The addresses for a join token: this host first, then hosts that are up. A witness must not see the token.
fn join_addresses(fold: &Fold, local_host: HostId) -> Vec<String> {
    let mut hosts: Vec<_> = fold.state.hosts.iter().filter(|(id, _)| !fold.state.is_restricted_witness(**id)).collect();
    hosts.sort_by_key(|(id, host)| (**id != local_host, host_status(host) != HostStatus::Up));
    hosts.into_iter().take(JoinToken::ADDRESSES_MAX).map(|(_, host)| host.address.clone()).collect()
}

pub async fn list(reader: &Reader, query: &ReadQuery) -> Result<List<TokenDetails>, Problem> {
    reader.list(query, |state| TokenDetails::all(state, reader.host.member.now_ms())).await
}

pub async fn revoke(writer: &Writer, id: &str) -> Result<WriteResponse, Problem> {
    let token: TokenId = id.parse().map_err(|_| {
        Problem::new(Code::BadRequest, "a token is identified by its number")
            .action("`quorate token list` shows the numbers")
    })?;
    writer.write(Command::TokenRevoke { token }).await
}

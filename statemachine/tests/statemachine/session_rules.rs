//! Tests of browser sessions: their permissions, and when they end.

use statemachine::command::{Actor, Command};
use statemachine::ids::{HostId, TokenId};
use statemachine::rejection::Rejection;
use statemachine::state::{Created, Fingerprint, Session, SignedInBy, Token, TokenPurpose};

use crate::cluster::Cluster;

const HOUR_MS: u64 = 60 * 60 * 1000;

fn bearer(cluster: &mut Cluster, purpose: TokenPurpose, ttl_ms: u64) -> Actor {
    let hash = cluster.token(purpose, ttl_ms);
    Actor::Token(cluster.fold.state.token_by_hash(&hash).expect("just made").0)
}

fn sign_in(cluster: &mut Cluster, actor: &Actor) -> Result<TokenId, Rejection> {
    let number = cluster.fold.head.seq.0.to_be_bytes();
    let secret_hash = std::array::from_fn(|at| number[at % 8] ^ 0x80);
    match cluster.submit(actor.clone(), HostId(1), Command::SignIn { secret_hash })?.created {
        Some(Created::Token(token)) => Ok(token),
        other => panic!("a sign-in makes a token, not {other:?}"),
    }
}

fn token(cluster: &Cluster, id: TokenId) -> &Token {
    cluster.fold.state.tokens.get(&id).expect("it is remembered")
}

fn is_valid(cluster: &Cluster, id: TokenId) -> bool {
    cluster.fold.state.tokens.get(&id).is_some_and(|token| token.unusable_reason(cluster.clock_ms).is_none())
}

#[test]
fn a_session_has_the_permissions_of_its_credential() {
    let mut cluster = Cluster::of(1);
    let viewer = bearer(&mut cluster, TokenPurpose::Viewer, 100 * HOUR_MS);
    let [by_root, by_viewer] = [Actor::Root(HostId(1)), viewer].map(|actor| sign_in(&mut cluster, &actor).unwrap());
    assert_eq!(token(&cluster, by_root).purpose, TokenPurpose::Admin);
    assert_eq!(token(&cluster, by_root).note, "root on host1");
    assert_eq!(token(&cluster, by_viewer).purpose, TokenPurpose::Viewer);
    assert_eq!(token(&cluster, by_viewer).expires_ms, cluster.clock_ms + Session::LIFETIME_MS);
    let result = cluster.submit(Actor::Token(by_viewer), HostId(1), Command::VoterCount { voters: 5 });
    assert!(matches!(result, Err(Rejection::Forbidden { .. })), "{result:?}");
    cluster.submit(Actor::Token(by_root), HostId(1), Command::VoterCount { voters: 5 }).expect("root's own");
}

#[test]
fn no_sign_in_renews_itself_or_outlives_its_token() {
    let mut cluster = Cluster::of(1);
    let admin = bearer(&mut cluster, TokenPurpose::Admin, HOUR_MS);
    let browser = sign_in(&mut cluster, &admin).unwrap();
    let Actor::Token(parent) = admin else { unreachable!() };
    assert_eq!(token(&cluster, browser).expires_ms, token(&cluster, parent).expires_ms);
    assert!(matches!(sign_in(&mut cluster, &Actor::Token(browser)), Err(Rejection::Invalid { .. })));
    cluster.root(Command::TokenRevoke { token: parent }).expect("an administrator revokes");
    assert!(!is_valid(&cluster, browser), "it ended with its token");
}

#[test]
fn root_of_a_host_that_is_removed_is_signed_out() {
    let mut cluster = Cluster::of(2);
    let gone = cluster.host(1);
    let secret_hash = [200; 32];
    let by_gone = cluster.submit(Actor::Root(gone), gone, Command::SignIn { secret_hash }).unwrap().created;
    let Some(Created::Token(by_gone)) = by_gone else { panic!("a sign-in makes a token") };
    let stays = sign_in(&mut cluster, &Actor::Root(HostId(1))).unwrap();
    cluster.root(Command::HostMaintenance { host: gone }).expect("it is empty");
    cluster.root(Command::HostRemove { host: gone }).expect("it is in maintenance");
    assert_eq!([by_gone, stays].map(|token| is_valid(&cluster, token)), [false, true]);
}

#[test]
fn the_oldest_session_is_evicted_at_the_limit() {
    let mut cluster = Cluster::of(1);
    let (admin, other) =
        (bearer(&mut cluster, TokenPurpose::Admin, HOUR_MS), bearer(&mut cluster, TokenPurpose::Admin, HOUR_MS));
    let others = sign_in(&mut cluster, &other).unwrap();
    let browsers: Vec<TokenId> = (0..=Session::MAX).map(|_| sign_in(&mut cluster, &admin).unwrap()).collect();
    let signed_in: Vec<TokenId> = browsers.iter().copied().filter(|it| is_valid(&cluster, *it)).collect();
    assert_eq!(signed_in, browsers[1..]);
    assert!(is_valid(&cluster, others), "sessions of another token are not evicted");
}

#[test]
fn only_a_session_can_sign_itself_out() {
    let mut cluster = Cluster::of(1);
    let viewer = bearer(&mut cluster, TokenPurpose::Viewer, HOUR_MS);
    let browser = sign_in(&mut cluster, &viewer).unwrap();
    for actor in [viewer.clone(), Actor::Root(HostId(1))] {
        let result = cluster.submit(actor, HostId(1), Command::SignOut);
        assert!(matches!(result, Err(Rejection::Invalid { .. })), "{result:?}");
    }
    cluster.submit(Actor::Token(browser), HostId(1), Command::SignOut).expect("its own");
    assert!(!is_valid(&cluster, browser));
}

#[test]
fn sign_ins_that_ended_are_forgotten_by_the_clock_that_ended_them() {
    let mut cluster = Cluster::of(1);
    let root = Actor::Root(HostId(1));
    let old = sign_in(&mut cluster, &root).unwrap();
    cluster.clock_ms += Session::LIFETIME_MS / 2;
    let young = sign_in(&mut cluster, &root).unwrap();
    cluster.clock_ms += Session::LIFETIME_MS / 2;
    let new = sign_in(&mut cluster, &root).unwrap();
    let known: Vec<TokenId> = cluster.fold.state.sessions.iter().map(|(id, _)| *id).collect();
    assert_eq!(known, [young, new]);
    assert!(!cluster.fold.state.tokens.contains(&old));
    let session = cluster.fold.state.sessions.get(&new).expect("just made");
    assert_eq!(session.by, SignedInBy::Root(HostId(1)));

    // A new leader's clock is behind that of the last one. The log's time is ahead, which must not end any session.
    cluster.clock_ms -= Session::LIFETIME_MS / 2;
    sign_in(&mut cluster, &root).unwrap();
    assert!([young, new].iter().all(|token| cluster.fold.state.sessions.contains(token)));
}

#[test]
fn a_recovery_ends_the_root_sessions_of_the_hosts_that_it_removes() {
    let mut cluster = Cluster::of(1);
    let (survivor, lost) = (HostId(1), cluster.join(7));
    let kept = sign_in(&mut cluster, &Actor::Root(survivor)).unwrap();
    let secret_hash = [7; 32];
    cluster.submit(Actor::Root(lost), lost, Command::SignIn { secret_hash }).unwrap();
    let ended = cluster.fold.state.token_by_hash(&secret_hash).unwrap().0;
    let recover = Command::SiteRecover { generation: 1, ca: Fingerprint([8; 32]) };
    cluster.submit(Actor::LeaderTask(survivor), survivor, recover).unwrap();
    assert_eq!([kept, ended].map(|session| is_valid(&cluster, session)), [true, false]);
}

//! A token never exceeds the current roles of the users who issued it.

use statemachine::Rejection;
use statemachine::command::{Actor, Command, InventoryCommand, UserChange};
use statemachine::ids::{ClusterId, HostId, TokenId};
use statemachine::state::{
    Fingerprint, Permission, Principal, RunStrategy, Scope, TokenPurpose, TokenStatus, UserRole,
};

use crate::cluster::Cluster;
use crate::samples::users::account;

const ROOT: Actor = Actor::Root(HostId(1));
const TTL_MS: u64 = 3_600_000;

/// `ann` is a site admin by her own role, and `bob` through the group `ops`. Returns a token of `ann` too.
fn site() -> (Cluster, Actor) {
    let mut cluster = Cluster::of(1);
    set_groups(&mut cluster, "ann", &[]);
    set_groups(&mut cluster, "bob", &["ops"]);
    set_role(&mut cluster, Scope::Site, Some(UserRole::Admin));
    let principal = Principal::Group(account("ops"));
    cluster.root(Command::RoleSet { principal, scope: Scope::Site, role: Some(UserRole::Admin) }).unwrap();
    for name in ["web", "db"] {
        cluster.root(Cluster::define(name, 1, 64, RunStrategy::Manual)).unwrap();
    }
    let ann = user_token(&mut cluster, &ROOT, "ann");
    (cluster, ann)
}

fn set_groups(cluster: &mut Cluster, user: &str, groups: &[&str]) {
    let groups = Some(groups.iter().map(|name| account(name)).collect());
    cluster
        .root(Command::UserSet { user: account(user), change: UserChange { groups, ..Default::default() } })
        .unwrap();
}

/// Changes a role of `ann`.
fn set_role(cluster: &mut Cluster, scope: Scope, role: Option<UserRole>) {
    cluster.root(Command::RoleSet { principal: Principal::User(account("ann")), scope, role }).unwrap();
}

fn issue(cluster: &mut Cluster, by: &Actor, command: impl FnOnce([u8; 32]) -> Command) -> Result<TokenId, Rejection> {
    let secret_hash = Fingerprint::compute(&cluster.fold.head.seq.0.to_be_bytes()).0;
    cluster.submit(by.clone(), HostId(1), command(secret_hash)).map(|answer| TokenId(answer.seq.0))
}

fn create(purpose: TokenPurpose) -> impl FnOnce([u8; 32]) -> Command {
    move |secret_hash| Command::TokenCreate { purpose, secret_hash, ttl_ms: TTL_MS, note: String::new() }
}

fn token(cluster: &mut Cluster, by: &Actor, purpose: TokenPurpose) -> Actor {
    Actor::Token(issue(cluster, by, create(purpose)).unwrap())
}

fn user_token(cluster: &mut Cluster, by: &Actor, user: &str) -> Actor {
    let command = |secret_hash| Command::UserTokenCreate {
        user: account(user),
        secret_hash,
        ttl_ms: TTL_MS,
        note: String::new(),
    };
    Actor::User { name: account(user), token: Some(issue(cluster, by, command).unwrap()), address: None }
}

fn session(cluster: &mut Cluster, by: &Actor) -> Actor {
    let token = issue(cluster, by, |secret_hash| Command::SignIn { secret_hash }).unwrap();
    match by {
        Actor::User { name, .. } => Actor::User { name: name.clone(), token: Some(token), address: None },
        _ => Actor::Token(token),
    }
}

fn may(cluster: &Cluster, actor: &Actor, command: Command) -> bool {
    let request = cluster.request(actor.clone(), HostId(1), command);
    let (fold, seq) = (&cluster.fold, cluster.fold.head.seq.next());
    match statemachine::decide::decide(&fold.state, &request, seq, fold.stamp.advance(cluster.clock_ms)) {
        Err(Rejection::Forbidden { .. }) => false,
        other => other.map(|_| true).unwrap(),
    }
}

fn may_administer(cluster: &Cluster, actor: &Actor) -> bool {
    may(cluster, actor, Command::UserAdd { user: account("eve"), change: UserChange::default() })
}

fn may_stop(cluster: &Cluster, actor: &Actor, vm: &str) -> bool {
    may(cluster, actor, Command::VmStop { vm: cluster.vm(vm), mode: statemachine::state::StopMode::PowerOff })
}

fn is_limited(cluster: &Cluster, actor: &Actor) -> bool {
    !cluster.fold.state.limiting_issuers(actor.token().unwrap()).is_empty()
}

fn is_revoked(cluster: &Cluster, actor: &Actor) -> bool {
    cluster.fold.state.tokens.get(&actor.token().unwrap()).unwrap().status == TokenStatus::Revoked
}

/// One credential for each way to derive it from `ann`.
fn derived_credentials(cluster: &mut Cluster, ann: &Actor) -> Vec<Actor> {
    let direct = token(cluster, ann, TokenPurpose::Admin);
    let indirect = token(cluster, &direct, TokenPurpose::Admin);
    let browser = session(cluster, &indirect);
    let by_browser = token(cluster, &browser, TokenPurpose::Admin);
    let as_bob = user_token(cluster, ann, "bob");
    let browser_as_bob = session(cluster, &as_bob);
    vec![direct, indirect, browser, by_browser, as_bob, browser_as_bob]
}

#[test]
fn every_derived_token_follows_the_role_of_its_issuer() {
    let (mut cluster, ann) = site();
    let mut all = derived_credentials(&mut cluster, &ann);
    let through_bob = token(&mut cluster, all.last().unwrap(), TokenPurpose::Admin);
    all.push(token(&mut cluster, &through_bob, TokenPurpose::Admin));
    all.push(user_token(&mut cluster, &through_bob, "bob"));
    all.push(through_bob);
    let of_root = token(&mut cluster, &ROOT, TokenPurpose::Admin);
    for role in [Some(UserRole::Operator), Some(UserRole::Viewer), None, Some(UserRole::Admin)] {
        set_role(&mut cluster, Scope::Site, role);
        let is_admin = role == Some(UserRole::Admin);
        for actor in &all {
            let found =
                (may_administer(&cluster, actor), may_stop(&cluster, actor, "web"), is_limited(&cluster, actor));
            assert_eq!(found, (is_admin, role >= Some(UserRole::Operator), !is_admin), "{role:?} {actor:?}");
        }
        assert!(may_administer(&cluster, &of_root) && !is_limited(&cluster, &of_root));
    }
    cluster.root(Command::UserRemove { user: account("ann") }).unwrap();
    assert!(all.iter().all(|actor| is_revoked(&cluster, actor)));
}

#[test]
fn a_token_ends_with_the_group_of_the_user_in_whose_name_it_was_created() {
    let (mut cluster, ann) = site();
    let bob = user_token(&mut cluster, &ann, "bob");
    let [admin, viewer] = [TokenPurpose::Admin, TokenPurpose::Viewer].map(|it| token(&mut cluster, &bob, it));
    assert!(may_administer(&cluster, &admin) && !may_stop(&cluster, &viewer, "web"));
    set_groups(&mut cluster, "bob", &[]);
    assert!(!may_administer(&cluster, &admin));
    assert!(!may(&cluster, &viewer, Command::SignIn { secret_hash: [9; 32] }));
}

#[test]
fn a_join_token_needs_a_creator_who_is_still_a_site_admin() {
    let (mut cluster, ann) = site();
    let id = issue(&mut cluster, &ann, create(TokenPurpose::Join)).unwrap();
    let secret_hash = cluster.fold.state.tokens.get(&id).unwrap().secret_hash;
    let join = Command::HostJoin { secret_hash, candidate: Cluster::candidate(2) };
    assert!(may(&cluster, &Actor::JoiningHost, join.clone()));
    set_role(&mut cluster, Scope::Site, Some(UserRole::Operator));
    assert!(!may(&cluster, &Actor::JoiningHost, join));
}

#[test]
fn a_token_for_another_user_keeps_only_what_both_may_do() {
    let (mut cluster, ann) = site();
    let as_bob = user_token(&mut cluster, &ann, "bob");
    let web = Scope::Vm(cluster.vm("web"));
    set_role(&mut cluster, Scope::Site, None);
    set_role(&mut cluster, web, Some(UserRole::Operator));
    assert_eq!(["web", "db"].map(|vm| may_stop(&cluster, &as_bob, vm)), [true, false]);

    let define = |is_new, permission| InventoryCommand::CustomRoleSet {
        name: "helper".to_owned(),
        is_new,
        description: None,
        permissions: Some([permission].into()),
    };
    cluster.root(define(true, Permission::VmPower).into()).unwrap();
    let (principal, scope) = (Principal::User(account("ann")), Scope::Cluster(ClusterId(1)));
    let grant = InventoryCommand::CustomRoleGrant { role: "helper".to_owned(), principal, scope, is_granted: true };
    cluster.root(grant.into()).unwrap();
    assert!(may_stop(&cluster, &as_bob, "db"));
    cluster.root(define(false, Permission::VmConsole).into()).unwrap();
    assert!(!may_stop(&cluster, &as_bob, "db"));

    set_groups(&mut cluster, "bob", &[]);
    assert!(!may_stop(&cluster, &as_bob, "web"), "the creator's roles add nothing");
}

#[test]
fn below_level_14_a_lost_role_revokes_the_tokens_that_older_hosts_would_accept() {
    let (mut cluster, ann) = site();
    cluster.fold.state.site.as_mut().unwrap().feature_level = 13;
    let all = derived_credentials(&mut cluster, &ann);
    let operator = token(&mut cluster, &ann, TokenPurpose::Operator);
    let through_bob = issue(&mut cluster, all.last().unwrap(), create(TokenPurpose::Admin));
    assert_eq!(through_bob, Err(Rejection::FeatureLevel { needed: 14, level: 13 }));
    set_role(&mut cluster, Scope::Site, Some(UserRole::Operator));
    assert!(all.iter().all(|actor| is_revoked(&cluster, actor)));
    assert!(may_stop(&cluster, &operator, "web") && may_stop(&cluster, &ann, "web"));
}

#[test]
fn a_token_from_before_level_12_follows_its_recovered_creator() {
    for (is_disabled, was_replaced) in [(false, false), (true, false), (false, true)] {
        let (mut cluster, ann) = site();
        let first = token(&mut cluster, &ann, TokenPurpose::Admin);
        cluster.fold.state.token_creators.retain(|_, _| false);
        let (second, browser) = (token(&mut cluster, &first, TokenPurpose::Admin), session(&mut cluster, &first));
        let of_root = token(&mut cluster, &ROOT, TokenPurpose::Admin);
        set_role(&mut cluster, Scope::Site, None);
        let change = UserChange { disabled: Some(is_disabled), ..Default::default() };
        cluster.root(Command::UserSet { user: account("ann"), change }).unwrap();
        assert!(may_administer(&cluster, &second));

        for (created, issuers) in [(&first, &["ann"][..]), (&second, &["bob", "ann"]), (&of_root, &[])] {
            let was_issuer_removed = was_replaced && !issuers.is_empty();
            let (token, issuers) = (created.token().unwrap(), issuers.iter().map(|name| account(name)).collect());
            let command = Command::TokenIssuersRecover { token, issuers, was_issuer_removed };
            cluster.submit(Actor::LeaderTask(HostId(1)), HostId(1), command).unwrap();
        }
        for derived in [&first, &second, &browser] {
            assert_eq!(
                (is_limited(&cluster, derived), is_revoked(&cluster, derived)),
                (true, is_disabled || was_replaced)
            );
        }
        assert!(may_administer(&cluster, &of_root));
    }
}

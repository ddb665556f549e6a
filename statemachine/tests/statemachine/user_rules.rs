//! Tests of users: sign-in, roles, and what is revoked when a user is removed. `rights.txt` lists what each role
//! allows.

use statemachine::command::{
    Actor, AuditRecord, AuthProof, Command, DirectoryStatus, UserChange, VmChange, VmSpecChange,
};
use statemachine::event::SignInFailed;
use statemachine::ids::{ClusterId, HostId, TokenId};
use statemachine::state::*;

use crate::cluster::Cluster;
use crate::samples::users::{account, directory};

/// With the directory `corp`, the local user `ann`, and the VMs `web` and `db`.
fn site() -> Cluster {
    let mut cluster = Cluster::of(1);
    cluster.root(Command::DirectorySet { name: "corp".to_owned(), directory: directory().into() }).unwrap();
    set(&mut cluster, "ann", UserChange { password: Some(Sealed(vec![1])), ..UserChange::default() });
    for name in ["web", "db"] {
        cluster.root(Cluster::define(name, 1, 64, RunStrategy::Manual)).unwrap();
    }
    cluster
}

fn set(cluster: &mut Cluster, user: &str, change: UserChange) {
    cluster.root(Command::UserSet { user: account(user), change }).unwrap();
}

fn grant(cluster: &mut Cluster, principal: Principal, scope: Scope, role: UserRole) {
    cluster.root(Command::RoleSet { principal, scope, role: Some(role) }).unwrap();
}

fn sign_in(cluster: &mut Cluster, user: &str, proof: AuthProof) -> Result<Actor, String> {
    let secret_hash = Fingerprint::compute(&cluster.fold.head.seq.0.to_be_bytes()).0;
    let actor = |token| Actor::User { name: account(user), token, address: None };
    submit(cluster, &actor(None), Command::UserSignIn { secret_hash, proof })?;
    Ok(actor(Some(TokenId(cluster.fold.head.seq.0))))
}

fn ann(cluster: &mut Cluster) -> Actor {
    sign_in(cluster, "ann", AuthProof::Password(Sealed(vec![1]))).unwrap()
}

fn bob(cluster: &mut Cluster, subject: &str, groups: &[&str]) -> Result<Actor, String> {
    let groups = groups.iter().map(|name| account(name)).collect();
    sign_in(cluster, "bob@corp", AuthProof::Directory { subject: subject.to_owned(), full_name: String::new(), groups })
}

fn submit(cluster: &mut Cluster, actor: &Actor, command: Command) -> Result<(), String> {
    cluster.submit(actor.clone(), HostId(1), command).map(drop).map_err(|rejection| rejection.to_string())
}

fn role(cluster: &Cluster, actor: &Actor, scope: Scope) -> Option<UserRole> {
    cluster.fold.state.roles_of(actor.token().unwrap()).role_on(&cluster.fold.state, scope)
}

fn is_signed_in(cluster: &Cluster, actor: &Actor) -> bool {
    cluster
        .fold
        .state
        .tokens
        .get(&actor.token().unwrap())
        .is_some_and(|token| token.unusable_reason(cluster.clock_ms).is_none())
}

#[test]
fn account_names_are_normalized() {
    for (typed, kept) in
        [(" Ann ", "ann@local"), ("Ju\u{308}rgen@CORP", "j\u{fc}rgen@corp"), ("a@x.example@sso", "a@x.example@sso")]
    {
        assert_eq!(account(typed).as_str(), kept);
    }
    for typed in ["", "@corp", "a@", "a b", "a,b", "a\u{202e}b", "<b>", &"a".repeat(129)] {
        assert!(Account::user(typed).is_err(), "{typed:?}");
    }
}

#[test]
fn the_highest_role_counts_by_name_or_group_on_a_vm_or_around_it() {
    let mut cluster = site();
    let (ann, [web, db]) = (ann(&mut cluster), ["web", "db"].map(|name| Scope::Vm(cluster.vm(name))));
    grant(&mut cluster, Principal::User(account("ann")), web, UserRole::Viewer);
    grant(&mut cluster, Principal::Group(account("ops")), web, UserRole::Admin);
    grant(&mut cluster, Principal::Group(account("ops")), Scope::Cluster(ClusterId(1)), UserRole::Operator);
    grant(&mut cluster, Principal::Group(account("ann")), Scope::Site, UserRole::Admin);
    let roles = |cluster: &Cluster| [web, db, Scope::Site].map(|scope| role(cluster, &ann, scope));
    assert_eq!(
        roles(&cluster),
        [Some(UserRole::Viewer), None, None],
        "a group with the user's name does not match the user"
    );
    set(&mut cluster, "ann", UserChange { groups: Some([account("ops")].into()), ..UserChange::default() });
    assert_eq!(roles(&cluster), [Some(UserRole::Admin), Some(UserRole::Operator), None]);
}

#[test]
fn a_vm_admin_cannot_use_the_disk_or_the_id_of_another_vm() {
    let mut cluster = site();
    let (ann, vm) = (ann(&mut cluster), cluster.vm("web"));
    grant(&mut cluster, Principal::User(account("ann")), Scope::Vm(vm), UserRole::Admin);
    let change = |spec| Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } };
    let (none, disks) = (VmSpecChange::default, || vec![Disk::raw("loot", "/srv/db")]);
    submit(&mut cluster, &ann, change(VmSpecChange { vcpus: Some(2), ..none() })).unwrap();
    for spec in [
        VmSpecChange { disks: Some(disks()), ..none() },
        VmSpecChange { plug: Devices { disks: disks(), ..Devices::default() }, ..none() },
        VmSpecChange { initrd: Some("/srv/db".to_owned()), ..none() },
    ] {
        let error = submit(&mut cluster, &ann, change(spec)).unwrap_err();
        assert_eq!(error, "permission denied for user ann@local: it needs the role admin on the cluster");
    }
    let name =
        statemachine::ids::vm_id(cluster.fold.state.site.as_ref().unwrap().id, cluster.fold.head.seq.next().next());
    let change = VmChange { name: Some(name.to_string()), ..VmChange::default() };
    assert!(submit(&mut cluster, &ann, Command::VmChange { vm, change }).unwrap_err().contains("the format of an id"));
}

#[test]
fn directory_groups_are_refreshed_at_each_sign_in() {
    let mut cluster = site();
    assert!(bob(&mut cluster, "1", &["ops@corp"]).unwrap_err().contains("quorate role grant viewer --user bob@corp"));
    grant(&mut cluster, Principal::Group(account("ops@corp")), Scope::Site, UserRole::Admin);
    let first = bob(&mut cluster, "1", &["ops@corp"]).unwrap();
    assert_eq!(role(&cluster, &first, Scope::Site), Some(UserRole::Admin));
    assert!(bob(&mut cluster, "1", &["ops@local"]).unwrap_err().contains("its own users and groups"));
    assert!(bob(&mut cluster, "2", &["ops@corp"]).unwrap_err().contains("belonged to a different directory account"));
    bob(&mut cluster, "1", &[]).unwrap();
    assert_eq!(role(&cluster, &first, Scope::Site), None, "in his other browser too");
}

#[test]
fn a_password_change_ends_other_sessions_and_invalidates_the_old_password() {
    let mut cluster = site();
    let (here, there) = (ann(&mut cluster), ann(&mut cluster));
    submit(&mut cluster, &here, Command::PasswordChange { old: Sealed(vec![1]), new: Sealed(vec![2]) }).unwrap();
    assert_eq!([is_signed_in(&cluster, &here), is_signed_in(&cluster, &there)], [true, false]);
    assert!(
        sign_in(&mut cluster, "ann", AuthProof::Password(Sealed(vec![1]))).unwrap_err().contains("just been changed")
    );
}

#[test]
fn a_disabled_or_removed_user_is_signed_out_and_leaves_no_role_behind() {
    let disable = UserChange { disabled: Some(true), ..UserChange::default() };
    for (end, why) in [
        (Command::UserSet { user: account("bob@corp"), change: disable }, "disabled"),
        (Command::UserRemove { user: account("bob@corp") }, "no role"),
        (Command::DirectoryRemove { name: "corp".to_owned() }, "no role"),
    ] {
        let mut cluster = site();
        grant(&mut cluster, Principal::User(account("bob@corp")), Scope::Site, UserRole::Admin);
        let (ann, before) = (ann(&mut cluster), bob(&mut cluster, "1", &[]).unwrap());
        cluster.root(end).unwrap();
        assert_eq!([is_signed_in(&cluster, &ann), is_signed_in(&cluster, &before)], [true, false]);
        assert!(bob(&mut cluster, "1", &[]).unwrap_err().contains(why));
    }
}

#[test]
fn the_token_of_a_user_acts_under_no_other_name() {
    let mut cluster = site();
    grant(&mut cluster, Principal::User(account("ann")), Scope::Site, UserRole::Admin);
    let token = ann(&mut cluster).token();
    for actor in [Actor::Token(token.unwrap()), Actor::User { name: account("bob@corp"), token, address: None }] {
        assert!(
            submit(&mut cluster, &actor, Command::VoterCount { voters: 5 })
                .unwrap_err()
                .contains("belongs to another user")
        );
    }
}

#[test]
fn many_sessions_of_one_user_do_not_evict_those_of_others() {
    let mut cluster = site();
    grant(&mut cluster, Principal::User(account("bob@corp")), Scope::Site, UserRole::Viewer);
    let bob = bob(&mut cluster, "1", &[]).unwrap();
    let anns: Vec<Actor> = (0..=Session::MAX).map(|_| ann(&mut cluster)).collect();
    assert_eq!([&bob, &anns[0], &anns[1]].map(|actor| is_signed_in(&cluster, actor)), [true, false, true]);
}

/// A site where `bob@corp`, whose subject is `1`, is signed in and is an administrator through the group `ops@corp`.
fn site_with_bob() -> (Cluster, Actor) {
    let mut cluster = site();
    grant(&mut cluster, Principal::Group(account("ops@corp")), Scope::Site, UserRole::Admin);
    let bob = bob(&mut cluster, "1", &["ops@corp"]).unwrap();
    (cluster, bob)
}

/// Sends a command that creates a token, and returns the bearer of that token.
fn issue(cluster: &mut Cluster, actor: &Actor, command: fn([u8; 32]) -> Command) -> Actor {
    let secret_hash = Fingerprint::compute(&cluster.fold.head.seq.0.to_be_bytes()).0;
    submit(cluster, actor, command(secret_hash)).unwrap();
    Actor::Token(TokenId(cluster.fold.head.seq.0))
}

fn admin_token(secret_hash: [u8; 32]) -> Command {
    Command::TokenCreate { purpose: TokenPurpose::Admin, secret_hash, ttl_ms: 3_600_000, note: String::new() }
}

fn sync_bob(subject: &str, status: DirectoryStatus) -> Command {
    Command::DirectoryUserSync { user: account("bob@corp"), subject: Some(subject.to_owned()), status }
}

#[test]
fn tokens_are_revoked_with_the_user_who_created_them_directly_or_not() {
    let disable = UserChange { disabled: Some(true), ..UserChange::default() };
    let (root, leader) = (Actor::Root(HostId(1)), Actor::LeaderTask(HostId(1)));
    for (actor, end) in [
        (&root, Command::UserSet { user: account("bob@corp"), change: disable }),
        (&root, Command::UserRemove { user: account("bob@corp") }),
        (&root, Command::DirectoryRemove { name: "corp".to_owned() }),
        (&leader, sync_bob("1", DirectoryStatus::Disabled)),
        (&leader, sync_bob("1", DirectoryStatus::Missing)),
    ] {
        let (mut cluster, bob) = site_with_bob();
        let of_root = issue(&mut cluster, &root, admin_token);
        let direct = issue(&mut cluster, &bob, admin_token);
        let indirect = issue(&mut cluster, &direct, admin_token);
        let browser = issue(&mut cluster, &indirect, |secret_hash| Command::SignIn { secret_hash });
        let by_browser = issue(&mut cluster, &browser, admin_token);
        let all = [of_root, bob, direct, indirect, browser, by_browser];
        assert_eq!(all.each_ref().map(|actor| is_signed_in(&cluster, actor)), [true; 6]);
        submit(&mut cluster, actor, end.clone()).unwrap();
        let valid = all.each_ref().map(|actor| is_signed_in(&cluster, actor));
        assert_eq!(valid, [true, false, false, false, false, false], "{end:?}");
    }
}

#[test]
fn a_directory_status_applies_once_and_only_to_the_same_person() {
    let (mut cluster, bob) = site_with_bob();
    cluster.duty(sync_bob("2", DirectoryStatus::Missing)).unwrap();
    assert!(is_signed_in(&cluster, &bob));
    let entry = DirectoryEntry { name: "robert".to_owned(), id_filter: None };
    let active = |groups| sync_bob("1", DirectoryStatus::Active { entry: entry.clone(), groups });
    cluster.duty(active(None)).unwrap();
    assert_eq!(role(&cluster, &bob, Scope::Site), Some(UserRole::Admin));
    assert_eq!(cluster.fold.state.directory_entries.get(&account("bob@corp")), Some(&entry));
    assert!(cluster.duty(active(Some([account("ops")].into()))).is_err(), "a local group");
    let changed = cluster.duty(active(Some([account("web@corp")].into()))).unwrap().seq;
    assert_eq!(role(&cluster, &bob, Scope::Site), None);
    assert_eq!(cluster.duty(active(Some([account("web@corp")].into()))).unwrap().seq, changed);
    cluster.root(Command::UserRemove { user: account("bob@corp") }).unwrap();
    assert!(cluster.fold.state.directory_entries.is_empty());
}

#[test]
fn directory_names_may_have_spaces_and_punctuation() {
    let long_dn = format!("cn={},dc=example@corp", "a".repeat(200));
    let principals = [
        Principal::User(account("John Smith@corp")),
        Principal::User(account("a_x.example#EXT#@t.example@corp")),
        Principal::Group(Account::group("Ops!@corp").unwrap()),
        Principal::Group(Account::group(&long_dn).unwrap()),
    ];
    let mut cluster = site();
    for principal in &principals {
        let command =
            Command::RoleSet { principal: principal.clone(), scope: Scope::Site, role: Some(UserRole::Viewer) };
        assert!(cluster.root(command).is_ok(), "{principal:?}");
    }
    for typed in ["a,b@corp", "john @corp", "a\u{202e}b@corp", "a\u{a0}b@corp", "a\tb@corp"] {
        assert!(Account::user(typed).is_err(), "{typed:?}");
    }
    assert_eq!(account("o'neil; id@corp").shell_quoted(), r"'o'\''neil; id@corp'");
}

#[test]
fn oidc_groups_are_case_sensitive_unless_their_role_predates_level_12() {
    let mut cluster = site();
    let provider = OidcProvider {
        issuer: "https://id.example".to_owned(),
        client_id: "quorate".to_owned(),
        scopes: None,
        user_claim: None,
        groups_claim: None,
        authorization_endpoint: String::new(),
    };
    let sso = Directory { protocol: DirectoryProtocol::Oidc(provider), ca: String::new(), secret: None };
    cluster.root(Command::DirectorySet { name: "sso".to_owned(), directory: sso.into() }).unwrap();
    let set_role = |cluster: &mut Cluster, typed: &str, scope: Scope, role: Option<UserRole>| {
        let principal = Principal::Group(cluster.fold.state.resolve_group(typed).unwrap());
        cluster.root(Command::RoleSet { principal, scope, role }).unwrap();
    };
    let matching = |cluster: &Cluster| {
        let state = &cluster.fold.state;
        ["ops@sso", "Ops@sso", "OPS@sso"].map(|typed| state.group_has_role(&state.resolve_group(typed).unwrap()))
    };
    let (admin, default_cluster) = (Some(UserRole::Admin), Scope::Cluster(ClusterId(1)));

    // Below level 12, a grant stored the name in lower case, and no marker.
    set_role(&mut cluster, "ops@sso", Scope::Site, admin);
    cluster.fold.state.exact_groups.retain(|_, _| false);
    assert_eq!(matching(&cluster), [true, true, true]);
    set_role(&mut cluster, "ops@sso", default_cluster, admin);
    assert_eq!(matching(&cluster), [true, true, true], "a second role must not narrow the first");
    set_role(&mut cluster, "Ops@sso", Scope::Site, None);
    set_role(&mut cluster, "Ops@sso", default_cluster, None);
    set_role(&mut cluster, "ops@sso", Scope::Site, admin);
    assert_eq!(matching(&cluster), [true, false, false]);
    set_role(&mut cluster, "Ops@sso", Scope::Site, admin);
    assert_eq!(matching(&cluster), [true, true, false]);
    assert_eq!(cluster.fold.state.resolve_group("Ops@corp").unwrap().as_str(), "ops@corp");
}

#[test]
fn ldap_filters_outlast_a_change_of_their_directory_but_not_its_removal() {
    let (mut cluster, name) = (site(), || "corp".to_owned());
    let filters = LdapFilters { user_filter: Some("(ou=IT)".to_owned()), group_filter: None };
    cluster.root(Command::DirectoryFiltersSet { name: name(), filters: filters.clone() }).unwrap();
    let changed = Directory { ca: String::new(), ..directory() };
    cluster.root(Command::DirectorySet { name: name(), directory: changed.into() }).unwrap();
    assert_eq!(cluster.fold.state.directory_filters.get("corp"), Some(&filters));
    cluster.root(Command::DirectoryRemove { name: name() }).unwrap();
    assert!(cluster.fold.state.directory_filters.is_empty());
}

#[test]
fn audit_reports_are_bounded() {
    let (mut cluster, host) = (site(), HostId(1));
    let mut is_accepted = |count: usize, reason: &str| {
        let record = SignInFailed { user: None, address: "192.0.2.1".to_owned(), reason: reason.to_owned() };
        let records = vec![AuditRecord::SignIn(record); count];
        submit(&mut cluster, &Actor::Host(host), Command::ReportAudit { host, records, dropped: 1 }).is_ok()
    };
    assert!(is_accepted(AuditRecord::MAX, "wrong password"));
    assert!(!is_accepted(AuditRecord::MAX + 1, "wrong password"));
    assert!(!is_accepted(1, &"x".repeat(AuditRecord::MAX_TEXT + 1)));
    assert!(!is_accepted(1, "two\nlines"));
}

//! Users, tokens, roles, directories and webhooks. The users who run the scripts keep their roles and tokens, so that
//! the checks know what each may do.

use serde_json::{Value, json};
use statemachine::command::Actor;
use statemachine::ids::TokenId;
use statemachine::state::{
    Account, NetworkKey, PoolKey, Principal, Scope, Sealed, SiteCertificate, TemplateKey, TokenStatus, Totp,
};

use super::{GeneratorContext, generators};
use crate::setup::USERS;

const TTL_MS: u64 = 24 * 3_600_000;

generators! { draw;
    "TokenCreate" Infrastructure 6 => {
        "purpose": draw.pick(["join", "join", "viewer", "admin"]), "secret_hash": draw.secret(),
        "ttl_ms": draw.rarely(1).unwrap_or(TTL_MS), "note": "",
    };
    "TokenRevoke" Infrastructure 2 => {"token": token_without_user(draw)?};
    "TokenIssuersRecover" System 6 => {
        "token": token_without_user(draw)?,
        "issuers": [pick_user(draw)?, pick_user(draw)?],
        "was_issuer_removed": draw.one_in(4),
    };
    "SignIn" Infrastructure 4, _ = draw.next_bool().then(|| send_as_token(draw)) => {"secret_hash": draw.secret()};
    "SignOut" Infrastructure 2, () = if draw.next_bool() { send_as_session_user(draw).map(drop) } else { send_as_token(draw) }? => null;
    "UserAdd" Infrastructure 3
        => {"user": Account::user(&draw.random_name("user")).ok()?, "change": {"password": "sealed"}};
    "UserSet" Infrastructure 2
        => {"user": pick_user(draw)?, "change": {"full_name": draw.random_name("name"), "disabled": draw.one_in(4)}};
    "UserRemove" Infrastructure 1 => {"user": pick_user(draw)?};
    "UserTokenCreate" Infrastructure 2
        => {"user": pick_user(draw)?, "secret_hash": draw.secret(), "ttl_ms": TTL_MS, "note": ""};
    "UserSignIn" Infrastructure 8 => {"secret_hash": draw.secret(), "proof": sign_in_proof(draw)?};
    "PasswordChange" Infrastructure 3 => {"old": send_as_session_user(draw)?, "new": "sealed"};
    "Auth.WithCredentials" Infrastructure 5 => {"proof": {"Password": send_as_session_user(draw)?}, "action": {"TotpEnable": {
        "secret": "sealed", "step": 1, "recovery_codes": vec!["sealed"; Totp::RECOVERY_CODES],
    }}};
    "Auth.TotpReset" Infrastructure 5 => {"user": draw.pick_key(&draw.state.totp)?};
    "Auth.CertificateSet" Infrastructure 2 => {"certificate": SiteCertificate::default()};
    "Auth.CertificateRemove" Infrastructure 2 => null;

    "RoleSet" Infrastructure 10 => (role_change(draw)?);
    "Inventory.CustomRoleSet" Admin 3 => {"name": draw.random_name("role"), "is_new": true, "permissions": ["vm.power"]};
    "Inventory.CustomRoleRemove" Admin 2 => {"name": draw.pick_name(&draw.state.custom_roles)?};
    "Inventory.CustomRoleGrant" Infrastructure 6 => {
        "role": draw.pick_name(&draw.state.custom_roles)?, "principal": {"user": pick_user(draw)?}, "scope": pick_scope(draw)?,
        "is_granted": !draw.one_in(4),
    };

    "DirectorySet" Infrastructure 3 => {"name": "corp", "directory": {
        "protocol": {"ldap": {"urls": ["ldaps://ldap.invalid"], "base_dn": "dc=corp"}}, "ca": "",
    }};
    "DirectoryFiltersSet" Infrastructure 2 => {"name": "corp", "filters": {"user_filter": "(objectClass=person)"}};
    "DirectoryRemove" Infrastructure 1 => {"name": "corp"};
    "DirectoryUserSync" System 6, (name, it) = draw.pick(draw.state.users.iter().filter(|it| !it.0.is_local()))?
        => {"user": name, "subject": it.subject, "status": draw.pick(["Disabled", "Missing"])};
    "ReportAudit" System 1 => {"host": draw.report_as_host(draw.host()?)?.host, "records": [], "dropped": 1};

    "WebhookSet" Infrastructure 2 => {"name": draw.random_name("hook"), "webhook": {
        "shown_url": "https://hook.invalid", "kinds": Vec::from_iter(draw.maybe("HostLost")),
        "cloud_events": draw.next_bool(), "secret": "sealed",
    }};
    "WebhookRemove" Infrastructure 2 => {"name": draw.pick_name(&draw.state.webhooks)?};
    "WebhookResend" Infrastructure 2, (name, cursor) = draw.pick(draw.state.webhook_cursors.iter())?
        => {"name": name, "after": cursor.0 - 1};
    "WebhookAdvance" System 2, (name, cursor) = draw.pick(draw.state.webhook_cursors.iter())?
        => {"name": name, "from": cursor, "upto": draw.world.fold.head.seq};
}

fn pick_user<'a>(draw: &GeneratorContext<'a>) -> Option<&'a Account> {
    draw.pick(draw.state.users.iter().map(|(name, _)| name).filter(|it| !USERS.contains(&it.name())))
}

fn token_without_user(draw: &GeneratorContext<'_>) -> Option<TokenId> {
    draw.pick(draw.state.tokens.iter().map(|(id, _)| *id).filter(|id| !draw.state.token_users.contains(id)))
}

fn send_as_token(draw: &GeneratorContext<'_>) -> Option<()> {
    token_without_user(draw).map(|token| draw.set_actor(Actor::Token(token)))
}

fn role_change(draw: &GeneratorContext<'_>) -> Option<Value> {
    if draw.one_in(6) {
        let revocable = draw.state.roles.iter().filter(|((it, _), _)| !USERS.contains(&it.account().name()));
        let ((principal, scope), _) = draw.pick(revocable)?;
        return Some(json!({"principal": principal, "scope": scope}));
    }
    let account = if draw.one_in(3) { directory_user()? } else { pick_user(draw)?.clone() };
    let principal = if draw.one_in(5) { Principal::Group(account) } else { Principal::User(account) };
    Some(
        json!({"principal": principal, "scope": pick_scope(draw)?, "role": draw.pick(["viewer", "operator", "admin"])}),
    )
}

/// This user can sign in only after getting a role.
fn directory_user() -> Option<Account> {
    Account::user("dana@corp").ok()
}

/// Makes a user without a session the sender, and returns their proof.
fn sign_in_proof(draw: &GeneratorContext<'_>) -> Option<Value> {
    let (name, proof) = if draw.one_in(3) {
        (directory_user()?, json!({"Directory": {"subject": "1", "full_name": "Dana", "groups": [directory_user()?]}}))
    } else {
        let name = pick_user(draw)?;
        (name.clone(), json!({"Password": draw.state.users.get(name)?.password.as_ref()?}))
    };
    draw.set_actor(Actor::User { name, token: None, address: None });
    Some(proof)
}

/// Makes a user with a session the sender, and returns the hash of their password.
fn send_as_session_user<'a>(draw: &GeneratorContext<'a>) -> Option<&'a Sealed> {
    let state = draw.state;
    let is_valid =
        |id| state.sessions.contains(id) && state.tokens.get(id).is_some_and(|it| it.status == TokenStatus::Valid);
    let sessions = state.token_users.iter().filter(|(id, name)| is_valid(*id) && !USERS.contains(&name.name()));
    let (token, name) = draw.pick(sessions)?;
    draw.set_actor(Actor::User { name: name.clone(), token: Some(*token), address: None });
    state.users.get(name)?.password.as_ref()
}

fn pick_scope(draw: &GeneratorContext<'_>) -> Option<Scope> {
    Some(match draw.next_below(9) {
        0 => Scope::Site,
        1 => Scope::Cluster(draw.cluster()?),
        2 => Scope::Pool(PoolKey::from_name(draw.pick_name(&draw.state.pools)?)),
        3 => Scope::Domain(draw.domain()?),
        4 => Scope::Template(TemplateKey::from_name(&draw.state.templates.get(&draw.template()?)?.name)),
        5 => Scope::DataCenter(draw.data_center()?),
        6 => Scope::Network(NetworkKey::from_name(draw.network()?)),
        7 => Scope::Project(*draw.pick_key(&draw.state.projects)?),
        _ => Scope::Vm(draw.vm()?),
    })
}

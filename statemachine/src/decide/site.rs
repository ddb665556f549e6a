//! The site and its tokens.

use super::context::or_not_found;
use super::{Context, Decided, MIN_FEATURE_LEVEL, host, session, users, validate};
use crate::command::HostCandidate;
use crate::event::{
    ClusterCreated, DataCenterCreated, EventsTrimmed, FeatureLevelActivated, HostJoined, LeaderChanged,
    SiteInitialised, TokenCreated, TokenRevoked, VoterCountChanged,
};
use crate::ids::{ClusterId, DataCenterId, HostId, Seq, SiteId, TokenId};
use crate::reasons;
use crate::rejection::{EntityKind, Rejection};
use crate::state::{
    Created, Fingerprint, Host, Liveness, SchedulingPolicy, SignedInBy, Site, State, Token, TokenPurpose, TokenStatus,
};

/// The feature level of a new site, which covers everything that this build writes.
///
/// - 2: voter count, failure domains, recovery.
/// - 3: NICs, disk types, migration, suspend.
/// - 4: versioned CPU models; host shutdown, address change and rename; restart backoff; NIC names for cloud-init; disk
///   discard and block size.
/// - 5: fencing, scheduling rules for groups, hosts and clusters, probes.
/// - 6: site upgrades; disk error policies that pause or stop a guest; repeatedly failing hosts stay powered off.
/// - 7: host hardware inventory; leader changes; webhooks.
/// - 8: client addresses of token bearers; machine types with firmware.
/// - 9: browser sessions.
/// - 10: operators; users, roles and directories.
/// - 11: storage domains and their contents.
/// - 12: verified and failing fence devices; witnesses; the announced stop of hostd; VM generation IDs; cursors that
///   differ after a recovery; UEFI variables that a VM keeps while it boots by BIOS; migration with local disks; queued
///   moves; several iSCSI portals, LUNs named by WWID, and LUNs that grow; roles on pools; token creators, directory
///   entries and audit records; run once; unattend files; SMBIOS data, boot order and disk serials; versions 5 to 7
///   of the CPU models; networks; guaranteed memory and memory policies; CPU pinning and NUMA nodes.
/// - 13: cloud-init settings and unattend files for one run; host devices; host capabilities; options of hosts'
///   interfaces; failover profiles.
/// - 14: bindings of disk paths; shutdowns that time out; copies of keys; the issuers of tokens.
///
/// A tagged field of a VM, a disk or a NIC with a higher level raises it.
pub const FEATURE_LEVEL: u32 =
    if guest::TAGGED_FIELDS_LEVEL > LAST_DOCUMENTED_LEVEL { guest::TAGGED_FIELDS_LEVEL } else { LAST_DOCUMENTED_LEVEL };
/// The last level in the list above.
const LAST_DOCUMENTED_LEVEL: u32 = 14;
/// The most valid tokens at one time. Expired, used and revoked tokens do not count.
const TOKENS_MAX: usize = 1000;
/// User tokens are counted separately, so that many sign-ins cannot prevent a host from joining.
const USER_TOKENS_MAX: usize = 10_000;
const TTL_MAX_MS: u64 = 10 * 365 * 24 * 60 * 60 * 1000;

pub(super) fn init(
    context: &Context<'_>,
    site: SiteId,
    name: &str,
    ca: Fingerprint,
    first_host: &HostCandidate,
) -> Result<Decided, Rejection> {
    validate::name("site name", name)?;
    host::check_candidate(first_host)?;
    let data_center = DataCenterId(context.seq.0);
    let cluster = ClusterId(context.seq.0);
    let host = HostId(context.seq.0);
    let events = vec![
        SiteInitialised { site, name: name.to_owned(), ca, feature_level: FEATURE_LEVEL }.into(),
        DataCenterCreated { data_center, name: "Default".to_owned() }.into(),
        ClusterCreated { cluster, data_center, name: "Default".to_owned(), scheduling: SchedulingPolicy::default() }
            .into(),
        HostJoined { host, cluster, candidate: first_host.clone() }.into(),
    ];
    Ok(Decided::many(events).with_created(Created::Host(host)))
}

/// Records the new leader, unless it is unchanged.
pub(super) fn leader_change(context: &Context<'_>, host: HostId) -> Result<Decided, Rejection> {
    context.host(host)?;
    let site = context.state.site.as_ref().map(|site| site.id);
    let current_leader = site.and_then(|site| context.state.leaders.get(&site));
    Ok(if current_leader == Some(&host) { Decided::nothing() } else { Decided::one(LeaderChanged { host }) })
}

/// Whether the site's feature level waits for this host. One that has never reported does not become unreachable, and
/// cannot be removed below [`MIN_FEATURE_LEVEL`], so it would block such a site forever.
pub(crate) fn limits_feature_level(state: &State, host: &Host) -> bool {
    match host.liveness {
        Liveness::Alive | Liveness::Suspected => true,
        Liveness::New => state.feature_level() >= MIN_FEATURE_LEVEL,
        Liveness::Unreachable => false,
    }
}

pub(super) fn feature_level_activate(context: &Context<'_>, level: u32) -> Result<Decided, Rejection> {
    if level <= context.feature_level() {
        return Ok(Decided::nothing());
    }
    if level > FEATURE_LEVEL {
        return Err(validate::invalid("feature level", reasons::leader_feature_level(&FEATURE_LEVEL)));
    }
    let is_outdated = |host: &&Host| limits_feature_level(context.state, host) && host.facts.feature_level < level;
    match context.state.hosts.values().find(is_outdated) {
        Some(host) => {
            let why = reasons::host_feature_level(&host.facts.feature_level);
            Err(Rejection::HostState { name: host.name.clone(), why })
        }
        None => Ok(Decided::one(FeatureLevelActivated { level })),
    }
}

pub(super) fn set_voter_count(context: &Context<'_>, voters: u8) -> Result<Decided, Rejection> {
    if ![Site::DEFAULT_VOTERS, Site::VOTERS_MAX].contains(&voters) {
        return Err(validate::invalid("voters", reasons::VOTER_COUNT_INVALID));
    }
    match context.state.site.as_ref().is_some_and(|site| site.voters != voters) {
        true => Ok(Decided::one(VoterCountChanged { voters })),
        false => Ok(Decided::nothing()),
    }
}

/// The trim point only advances, and stays before the preceding batch, so that a cursor at the head remains valid.
pub(super) fn events_trim(context: &Context<'_>, upto: Seq) -> Result<Decided, Rejection> {
    if upto.next() >= context.seq {
        let why = reasons::trim_beyond_log(&upto, &context.seq);
        return Err(validate::invalid("upto", &why));
    }
    match context.state.site.as_ref().is_some_and(|site| upto > site.trimmed_upto) {
        true => Ok(Decided::one(EventsTrimmed { upto })),
        false => Ok(Decided::nothing()),
    }
}

pub(super) fn token_create(
    context: &Context<'_>,
    purpose: TokenPurpose,
    secret_hash: &[u8; 32],
    ttl_ms: u64,
    note: &str,
) -> Result<Decided, Rejection> {
    validate::text("note", note, validate::NOTE_MAX)?;
    if ttl_ms == 0 || ttl_ms > TTL_MAX_MS {
        return Err(validate::invalid("ttl", reasons::TTL_OUT_OF_RANGE));
    }
    check_new_token(context, purpose, secret_hash)?;
    let token = TokenId(context.seq.0);
    let created = TokenCreated {
        token,
        purpose,
        secret_hash: *secret_hash,
        expires_ms: context.clock_ms().saturating_add(ttl_ms),
        note: note.to_owned(),
    };
    Ok(users::with_creator(context, token, Decided::one(created)).with_created(Created::Token(token)))
}

pub(super) fn find_token<'a>(context: &Context<'a>, id: TokenId) -> Result<&'a Token, Rejection> {
    or_not_found(context.state.tokens.get(&id), EntityKind::Token, id)
}

/// Checks that the token limit is not reached and that the secret is unique.
pub(super) fn check_new_token(
    context: &Context<'_>,
    purpose: TokenPurpose,
    secret_hash: &[u8; 32],
) -> Result<(), Rejection> {
    if context.state.token_by_hash(secret_hash).is_some() {
        return Err(validate::invalid("secret", reasons::SECRET_IN_USE));
    }
    let valid_tokens =
        context.state.tokens.values().filter(|token| token.unusable_reason(context.clock_ms()).is_none());
    let is_user_token = purpose == TokenPurpose::User;
    let limit = if is_user_token { USER_TOKENS_MAX } else { TOKENS_MAX };
    if valid_tokens.filter(|token| (token.purpose == TokenPurpose::User) == is_user_token).count() >= limit {
        let why = reasons::too_many_tokens(&limit);
        return Err(validate::invalid("token", why));
    }
    Ok(())
}

/// Also revokes the browser sessions that signed in with the token.
pub(super) fn token_revoke(context: &Context<'_>, id: TokenId) -> Result<Decided, Rejection> {
    match find_token(context, id)?.status {
        TokenStatus::Valid => {
            let revoked = std::iter::once(TokenRevoked { token: id }.into());
            Ok(Decided::many(revoked.chain(session::revoke_sessions_of(context, SignedInBy::Token(id))).collect()))
        }
        TokenStatus::UsedBy(_) | TokenStatus::Revoked => Ok(Decided::nothing()),
    }
}

//! The second factor of users, and the site certificate.
//!
//! A host compares a code and reports only the result of this decision. The log orders all attempts, so neither a
//! second host nor parallel requests allow reusing a code or guessing during a delay.

use std::collections::BTreeSet;

use super::table::command_table;
use super::{Context, Decided, users, validate};
use crate::command::{AccountAction, AuthCommand, AuthProof, CodeCheck, UserChange};
use crate::event::{
    Event, RecoveryCodeUsed, RecoveryCodesReplaced, SiteCertificateChanged, SiteCertificateRemoved, TotpCodeAccepted,
    TotpCodeRejected, TotpDisabled, TotpEnabled,
};
use crate::ids::{SiteId, TokenId};
use crate::reasons;
use crate::rejection::Rejection;
use crate::state::{Account, Sealed, SignedInBy, SiteCertificate, Totp};

command_table! {
    pub(super) fn dispatch(context: &Context<'_>, &AuthCommand) -> Result<Decided, Rejection>;

    CertificateSet { certificate }: level 12, role Admin => certificate_set(context, certificate);
    CertificateRemove: level 12, role Admin => certificate_remove(context);
    TotpReset { user }: level 12, role Admin => totp_reset(context, user);
    WithCredentials { proof, code, action: action @ (AccountAction::SignIn { .. } | AccountAction::Login { .. }) }:
        level 12, role AnyUser
        => with_credentials(context, proof, code.as_ref(), action);
    WithCredentials { proof, code, action }: level 12, role SignedInUser
        => with_credentials(context, proof, code.as_ref(), action);
}

fn totp_reset(context: &Context<'_>, user: &Account) -> Result<Decided, Rejection> {
    users::find_user(context, user)?;
    if users::calling_user(context).is_ok_and(|caller| caller == user) {
        let why = reasons::TOTP_RESET_SELF;
        return Err(users::denied(user, why));
    }
    disable_totp(context, user)
}

fn certificate_remove(context: &Context<'_>) -> Result<Decided, Rejection> {
    match context.state.site_certificate() {
        Some(_) => Ok(Decided::one(SiteCertificateRemoved { site: site_id(context)? })),
        None => Ok(Decided::nothing()),
    }
}

fn site_id(context: &Context<'_>) -> Result<SiteId, Rejection> {
    context.state.site.as_ref().map(|site| site.id).ok_or(Rejection::NotInitialised)
}

fn certificate_set(context: &Context<'_>, certificate: &SiteCertificate) -> Result<Decided, Rejection> {
    if certificate.chain.len() > SiteCertificate::MAX_CHAIN_BYTES {
        let limit_kib = SiteCertificate::MAX_CHAIN_BYTES >> 10;
        let why = reasons::certificate_chain_too_large(&limit_kib);
        return Err(validate::invalid("certificate", why));
    }
    Ok(Decided::one(SiteCertificateChanged { site: site_id(context)?, certificate: certificate.clone() }))
}

/// Rejects the commands that carry only a password.
pub(super) fn require_no_totp(context: &Context<'_>, name: &Account) -> Result<(), Rejection> {
    match context.state.totp.contains(name) {
        true => Err(users::denied(name, reasons::TOTP_CODE_REQUIRED)),
        false => Ok(()),
    }
}

fn with_credentials(
    context: &Context<'_>,
    proof: &AuthProof,
    code: Option<&CodeCheck>,
    action: &AccountAction,
) -> Result<Decided, Rejection> {
    let name = users::calling_user(context)?;
    // Decided before the code, so that a rejection of the action does not depend on whether the code was correct.
    let mut decided = decide_action(context, name, proof, action)?;
    let (Some(totp), Some(code)) = (context.state.totp.get(name), code) else {
        // The second factor was reset after the host compared the code, and the host reports that code as wrong.
        if matches!(code, Some(CodeCheck::Wrong)) {
            return Err(users::denied(name, reasons::TOTP_JUST_RESET));
        }
        return require_no_totp(context, name).map(|()| decided);
    };
    match consume_code(context, name, totp, code)? {
        Some(consumed) => decided.events.insert(0, consumed),
        None => decided = Decided::one(TotpCodeRejected { user: name.clone(), at_ms: context.clock_ms() }),
    }
    Ok(decided)
}

/// The event that invalidates a correct code. `None` for a wrong one.
fn consume_code(
    context: &Context<'_>,
    name: &Account,
    totp: &Totp,
    code: &CodeCheck,
) -> Result<Option<Event>, Rejection> {
    let user = name.clone();
    match (code, totp.retry_after_s(context.clock_ms())) {
        // Recovery codes are too long to guess. They work during a delay, so a stolen password locks no user out.
        (CodeCheck::Recovery { hash }, _) => {
            match totp.recovery_codes.iter().position(|stored_hash| stored_hash == hash) {
                Some(index) => Ok(Some(RecoveryCodeUsed { user, index: index as u32 }.into())),
                None => Err(users::denied(name, reasons::RECOVERY_CODE_INVALID)),
            }
        }
        (_, Some(seconds)) => Err(users::denied(name, reasons::totp_throttled(&seconds))),
        (CodeCheck::Wrong, None) => Ok(None),
        (CodeCheck::Totp { secret, step }, None) if *secret == totp.secret && *step > totp.last_step => {
            Ok(Some(TotpCodeAccepted { user, step: *step }.into()))
        }
        (CodeCheck::Totp { .. }, None) => Err(users::denied(name, reasons::TOTP_CODE_REUSED)),
    }
}

fn decide_action(
    context: &Context<'_>,
    name: &Account,
    proof: &AuthProof,
    action: &AccountAction,
) -> Result<Decided, Rejection> {
    let user = name.clone();
    match action {
        AccountAction::SignIn { secret_hash } => {
            users::sign_in_with_method(context, SignedInBy::User, secret_hash, proof)
        }
        AccountAction::Login { secret_hash } => {
            users::sign_in_with_method(context, SignedInBy::Login, secret_hash, proof)
        }
        AccountAction::PasswordChange { new } => {
            check_local_password(context, name, proof)?;
            users::user_set(context, name, &UserChange { password: Some(new.clone()), ..UserChange::default() })
        }
        AccountAction::TotpEnable { secret, step, recovery_codes } => {
            check_local_password(context, name, proof)?;
            if context.state.totp.contains(name) {
                return Err(validate::invalid("user", reasons::TOTP_ALREADY_ENABLED));
            }
            let enabled = TotpEnabled {
                user,
                secret: secret.clone(),
                step: *step,
                recovery_codes: checked_recovery_codes(recovery_codes)?,
            };
            Ok(users::with_revocations(Some(enabled.into()), other_sessions(context, name)))
        }
        AccountAction::TotpDisable => {
            check_local_password(context, name, proof)?;
            disable_totp(context, name)
        }
        AccountAction::RecoveryCodesReplace { recovery_codes } => {
            check_local_password(context, name, proof)?;
            require_totp(context, name)?;
            Ok(Decided::one(RecoveryCodesReplaced { user, recovery_codes: checked_recovery_codes(recovery_codes)? }))
        }
    }
}

fn check_local_password(context: &Context<'_>, name: &Account, proof: &AuthProof) -> Result<(), Rejection> {
    match proof {
        AuthProof::Password(hash) => users::check_password(users::find_user(context, name)?, name, hash),
        AuthProof::Directory { .. } => Err(users::denied(name, reasons::CREDENTIALS_IN_DIRECTORY)),
    }
}

fn checked_recovery_codes(recovery_codes: &[Sealed]) -> Result<Vec<Sealed>, Rejection> {
    match recovery_codes.len() == Totp::RECOVERY_CODES {
        true => Ok(recovery_codes.to_vec()),
        false => Err(validate::invalid("recovery codes", reasons::recovery_code_count(&Totp::RECOVERY_CODES))),
    }
}

fn require_totp(context: &Context<'_>, name: &Account) -> Result<(), Rejection> {
    match context.state.totp.contains(name) {
        true => Ok(()),
        false => Err(validate::invalid("user", reasons::totp_not_enabled(&name))),
    }
}

/// Also ends the user's other sessions, because a lost device may have one.
fn disable_totp(context: &Context<'_>, name: &Account) -> Result<Decided, Rejection> {
    require_totp(context, name)?;
    Ok(users::with_revocations(Some(TotpDisabled { user: name.clone() }.into()), other_sessions(context, name)))
}

fn other_sessions(context: &Context<'_>, name: &Account) -> BTreeSet<TokenId> {
    let sessions = users::tokens_of(context, name).filter(|token| context.state.sessions.contains(token));
    sessions.filter(|token| context.request.actor.token() != Some(*token)).collect()
}

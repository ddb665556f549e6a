//! Registers direct LUNs. The table of references rejects the deletion of one that a VM has.

use std::net::SocketAddr;

use super::{RuleResult, direct_lun, domain};
use crate::command::{LunChange, LunCommand};
use crate::decide::context::or_not_found;
use crate::decide::table::command_table;
use crate::decide::{Context, Decided, validate};
use crate::event::{LunDefined, LunRemoved};
use crate::rejection::{EntityKind, Rejection};
use crate::storage::direct_lun::{is_wwid, normalized_wwid};
use crate::storage::{DiskId, DomainPlace, Iscsi, RegisteredLun};
use crate::{State, names, reasons};

command_table! {
    pub(in crate::decide) fn dispatch(context: &Context<'_>, &LunCommand) -> Result<Decided, Rejection>;

    Create { lun, definition }: level 13, role Admin => create(context, *lun, definition);
    Change { lun, change }: level 13, role Admin => update(context, *lun, change);
    Delete { lun }: level 13, role Admin => delete(context, *lun);
}

fn create(context: &Context<'_>, id: DiskId, definition: &RegisteredLun) -> Result<Decided, Rejection> {
    let (state, wwid) = (context.state, normalized_wwid(&definition.wwid));
    if !is_wwid(&wwid) {
        return Err(validate::invalid("WWID", reasons::LUN_WWID_INVALID));
    }
    if let Some((_, other)) = state.lun_with_wwid(&wwid) {
        return Err(validate::invalid("WWID", reasons::lun_registered(&wwid, &other.name)));
    }
    if let Some(domain) = direct_lun::domain_with_wwid(state, &wwid) {
        return Err(validate::invalid("WWID", reasons::lun_of_domain(&wwid, &domain.name)));
    }
    // oVirt's API has stored disks and LUNs in one collection.
    if state.luns.contains(&id) || state.disks.contains(&id) {
        return Err(validate::invalid("id", reasons::LUN_ID_IN_USE));
    }
    if state.luns.len() >= RegisteredLun::MAX {
        return Err(validate::invalid("LUN", reasons::too_many_items(&RegisteredLun::MAX)));
    }
    define(context, id, RegisteredLun { wwid, ..definition.clone() })
}

fn update(context: &Context<'_>, id: DiskId, change: &LunChange) -> Result<Decided, Rejection> {
    let stored_lun = or_not_found(context.state.luns.get(&id), EntityKind::Lun, id)?;
    let iscsi = change.iscsi.clone().or_else(|| stored_lun.iscsi.clone().filter(|_| !change.remove_iscsi));
    let has_same_user = iscsi.as_ref().map(|it| &it.user) == stored_lun.iscsi.as_ref().map(|it| &it.user);
    let definition = RegisteredLun {
        name: change.name.as_ref().unwrap_or(&stored_lun.name).clone(),
        description: change.description.as_ref().unwrap_or(&stored_lun.description).clone(),
        wwid: stored_lun.wwid.clone(),
        secret: change.secret.clone().or_else(|| stored_lun.secret.clone().filter(|_| has_same_user)),
        iscsi,
    };
    define(context, id, definition)
}

fn delete(context: &Context<'_>, id: DiskId) -> Result<Decided, Rejection> {
    let stored_lun = or_not_found(context.state.luns.get(&id), EntityKind::Lun, id)?;
    Ok(Decided::one(LunRemoved { lun: id, name: stored_lun.name.clone() }))
}

fn define(context: &Context<'_>, id: DiskId, mut definition: RegisteredLun) -> Result<Decided, Rejection> {
    definition.name = names::normalize_vm(&definition.name).map_err(|why| validate::invalid("LUN name", why))?;
    if context.state.luns.iter().any(|(other, it)| *other != id && it.name == definition.name) {
        return Err(Rejection::NameTaken { noun: EntityKind::Lun, name: definition.name });
    }
    validate::text("description", &definition.description, validate::DETAIL_MAX)?;
    check_connection(&definition)?;
    let stored_iscsi = context.state.luns.get(&id).and_then(|it| it.iscsi.as_ref());
    if let Some(iscsi) = definition.iscsi.as_ref().filter(|it| Some(*it) != stored_iscsi) {
        check_user_of_luns(context.state, Some(id), iscsi)?;
        check_user_of_domains(context.state, iscsi)?;
    }
    match context.state.luns.get(&id) == Some(&definition) {
        true => Ok(Decided::nothing()),
        false => Ok(Decided::one(LunDefined { lun: id, definition })),
    }
}

fn check_connection(lun: &RegisteredLun) -> RuleResult {
    lun.iscsi.iter().try_for_each(domain::check_iscsi)?;
    match lun.iscsi.as_ref().is_some_and(|it| it.user.is_some()) == lun.secret.is_some() {
        true => Ok(()),
        false => Err(validate::invalid("CHAP login", reasons::LUN_CHAP_INCOMPLETE)),
    }
}

/// A host has one session for each target and portal, so only one of two CHAP users could log in.
fn users_conflict(iscsi: &Iscsi, other: &Iscsi) -> bool {
    let is_same_portal = |a: &str, b: &str| a == b || a.parse::<SocketAddr>().is_ok_and(|a| b.parse() == Ok(a));
    iscsi.target == other.target
        && iscsi.user != other.user
        && iscsi.portals().any(|a| other.portals().any(|b| is_same_portal(a, b)))
}

/// Rejects a connection that a LUN other than `own` has with another CHAP user.
pub(super) fn check_user_of_luns(state: &State, skipped_lun: Option<DiskId>, iscsi: &Iscsi) -> RuleResult {
    let mut other_luns = state.luns.iter().filter(|(id, _)| Some(**id) != skipped_lun).map(|(_, lun)| lun);
    match other_luns.find(|lun| lun.iscsi.as_ref().is_some_and(|it| users_conflict(it, iscsi))) {
        Some(lun) => Err(validate::invalid("CHAP user", reasons::chap_user_differs_from_lun(&lun.name))),
        None => Ok(()),
    }
}

fn check_user_of_domains(state: &State, iscsi: &Iscsi) -> RuleResult {
    let conflicts =
        |place: &DomainPlace| matches!(place, DomainPlace::Block { iscsi: Some(it), .. } if users_conflict(it, iscsi));
    match state.domains.values().find(|domain| conflicts(&domain.location)) {
        Some(domain) => Err(validate::invalid("CHAP user", reasons::chap_user_differs_from_domain(&domain.name))),
        None => Ok(()),
    }
}

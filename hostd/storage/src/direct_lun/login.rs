//! Logs in to the iSCSI target of a registered LUN.

use std::collections::BTreeMap;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use statemachine::storage::Iscsi;

use super::PREFLIGHT_SCAN_TIMEOUT;
use crate::error::reject;
use crate::iscsi::{self, Session};
use crate::medium::Access;
use crate::system::System;
use crate::{Result, lun};

/// Blocks on the leader, and is called only if a portal has no session.
pub trait PasswordSource: Fn() -> Result<String> + Send + 'static {}

impl<T: Fn() -> Result<String> + Send + 'static> PasswordSource for T {}

#[derive(Default)]
struct BackgroundLogin {
    is_running: bool,
    /// Of the last attempt that has ended.
    error: Option<String>,
}

/// By target and portals.
type LoginKey = (System, String, String);
type Logins = BTreeMap<LoginKey, BackgroundLogin>;
static LOGINS: Mutex<Logins> = Mutex::new(BTreeMap::new());
static LOGIN_ENDED: Condvar = Condvar::new();

fn lock_logins() -> MutexGuard<'static, Logins> {
    LOGINS.lock().unwrap_or_else(PoisonError::into_inner)
}

fn login_key(system: &System, target: &Iscsi) -> LoginKey {
    (system.clone(), target.target.clone(), target.portal.clone())
}

/// With [`Access::Inspect`], a login that takes longer than a preflight check may continues in the background.
pub fn ensure_logged_in(wwid: &str, target: &Iscsi, password: impl PasswordSource, access: Access) -> Result {
    ensure_logged_in_on(&System::host(), wwid, target, password, access)
}

/// Creates the missing sessions without waiting. Returns the error of the previous attempt.
pub fn start_login(target: &Iscsi, password: impl PasswordSource) -> Result {
    start_login_on(&System::host(), target, password).map_or(Ok(()), reject)
}

pub(super) fn ensure_logged_in_on(
    system: &System,
    wwid: &str,
    target: &Iscsi,
    password: impl PasswordSource,
    access: Access,
) -> Result {
    let is_present = || !lun::paths_with_wwid(system, wwid).is_empty();
    if access == Access::ReadWrite {
        // The host may also reach the LUN through another target or adapter.
        return iscsi::log_in(system, target, &password).map(drop).or_else(|it| is_present().ok_or(it));
    }
    let has_session = || Session::list(system).iter().any(|session| session.target() == target.target);
    if is_present() || has_session() {
        return Ok(());
    }
    start_login_on(system, target, password);
    let key = login_key(system, target);
    let is_running = |by_target: &mut Logins| by_target.get(&key).is_some_and(|it| it.is_running);
    let waited = LOGIN_ENDED.wait_timeout_while(lock_logins(), PREFLIGHT_SCAN_TIMEOUT, is_running);
    let error = waited.unwrap_or_else(PoisonError::into_inner).0.get(&key).and_then(|it| it.error.clone());
    if has_session() {
        return Ok(());
    }
    reject(error.unwrap_or_else(|| format!("this host is logging in to iSCSI target {}; try again", target.target)))
}

fn start_login_on(system: &System, target: &Iscsi, password: impl PasswordSource) -> Option<String> {
    let (key, mut by_target) = (login_key(system, target), lock_logins());
    let login = by_target.entry(key.clone()).or_default();
    if !login.is_running {
        let (system, target) = (system.clone(), target.clone());
        let work = move || {
            let error = iscsi::log_in(&system, &target, &password).err().map(|error| error.to_string());
            lock_logins().insert(key, BackgroundLogin { is_running: false, error });
            LOGIN_ENDED.notify_all();
        };
        match std::thread::Builder::new().name("lun-login".to_owned()).spawn(work) {
            Ok(_) => login.is_running = true,
            Err(error) => login.error = Some(format!("cannot start a thread for the iSCSI login: {error}")),
        }
    }
    login.error.clone()
}

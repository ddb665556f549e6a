//! iSCSI through open-iscsi. hostd logs in when it needs a target; nothing does so at boot.
//!
//! Each portal has its own session. iscsid reconnects a session that broke, and [`log_in`] creates those that are missing.

mod node_record;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use statemachine::reasons;
use statemachine::storage::Iscsi;

use crate::error::reject;
use crate::program::Program;
use crate::system::{BlockDevice, System, file_name, read_attribute, sorted_entries};
use crate::{Error, PathContext, Result};

const ISCSIADM: Program = Program { name: "iscsiadm", package: distro::Package::IscsiInitiator };
/// Delay between login attempts at a failing portal while the target has another session.
const RETRY_DELAY: Duration = Duration::from_secs(20);
/// How long the first session of a target waits for the others, so that a LUN usually starts with all its paths.
const OTHER_PORTALS_TIMEOUT: Duration = Duration::from_secs(2);

/// The targets behind a portal.
pub fn discover(portal: SocketAddr) -> Result<Vec<String>> {
    let output =
        ISCSIADM.run(&["-m", "discovery", "-t", "sendtargets", "-o", "nonpersistent", "-p", &portal.to_string()])?;
    let mut targets: Vec<_> = output.lines().filter_map(|line| Some(line.split_once(' ')?.1.to_owned())).collect();
    targets.sort();
    targets.dedup();
    Ok(targets)
}

enum LoginState {
    Running,
    Ended { at: Instant, error: Option<String> },
}

/// By target and portal. Shared by all domains, because sessions belong to the host.
type Logins = BTreeMap<(System, String, SocketAddr), LoginState>;
static LOGINS: Mutex<Logins> = Mutex::new(BTreeMap::new());
static LOGIN_ENDED: Condvar = Condvar::new();

fn lock_logins() -> MutexGuard<'static, Logins> {
    LOGINS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the target's sessions, at least one. Logins run in the background, and this waits for them only if there
/// is no session yet: a portal that drops packets takes half a minute to fail.
pub(crate) fn log_in(system: &System, target: &Iscsi, password: &dyn Fn() -> Result<String>) -> Result<Vec<Session>> {
    let sessions = Session::list_for_target(system, &target.target);
    let key = |portal: SocketAddr| (system.clone(), target.target.clone(), portal);
    let portals = target.portals().filter_map(|portal| portal.parse().ok());
    let missing_portals: Vec<_> =
        portals.filter(|portal| sessions.iter().all(|it| it.portal() != Some(*portal))).collect();
    let is_due = |portal: &SocketAddr| match lock_logins().get(&key(*portal)) {
        Some(LoginState::Running) => false,
        Some(LoginState::Ended { at, error: Some(_) }) => sessions.is_empty() || at.elapsed() >= RETRY_DELAY,
        Some(LoginState::Ended { error: None, .. }) | None => true,
    };
    let due_portals: Vec<_> = missing_portals.iter().copied().filter(is_due).collect();
    if !due_portals.is_empty() {
        match target.user.as_ref().map(|_| password()).transpose() {
            Ok(password) => {
                due_portals.iter().try_for_each(|portal| start_login(system, target, *portal, password.clone()))?
            }
            Err(error) if sessions.is_empty() => return Err(error),
            // A caller without access to the password must not delay the logins of one that has it.
            Err(Error::Interrupted) => {}
            // The password comes from the leader, and existing sessions must work without one.
            Err(error) => {
                let failed = || LoginState::Ended { at: Instant::now(), error: Some(error.to_string()) };
                lock_logins().extend(due_portals.iter().map(|portal| (key(*portal), failed())));
            }
        }
    }
    if !sessions.is_empty() {
        return Ok(sessions);
    }

    let is_running = |logins: &mut Logins| {
        missing_portals.iter().any(|it| matches!(logins.get(&key(*it)), Some(LoginState::Running)))
    };
    let has_no_session =
        |logins: &mut Logins| is_running(logins) && Session::list_for_target(system, &target.target).is_empty();
    let logins = LOGIN_ENDED.wait_while(lock_logins(), has_no_session).unwrap_or_else(PoisonError::into_inner);
    let waited = LOGIN_ENDED.wait_timeout_while(logins, OTHER_PORTALS_TIMEOUT, is_running);
    let (logins, sessions) =
        (waited.unwrap_or_else(PoisonError::into_inner).0, Session::list_for_target(system, &target.target));
    if !sessions.is_empty() {
        return Ok(sessions);
    }
    let cause = |portal: &SocketAddr| match logins.get(&key(*portal)) {
        Some(LoginState::Ended { error: Some(error), .. }) => format!("{portal}: {error}"),
        _ => format!("{portal}: no session was created"),
    };
    let causes: Vec<_> = missing_portals.iter().map(cause).collect();
    let causes = causes.join("; at ");
    // iscsiadm has no other message for a target that does not exist.
    let advice =
        if causes.contains("non-retryable") { "; `quorate storage discover PORTAL` lists the targets" } else { "" };
    reject(reasons::iscsi_login_failed(&target.target, &causes) + advice)
}

/// iscsid reconnects a broken session with the password of its first login, some versions forever. Only a new session
/// uses a changed one. Errors are ignored: the session stays broken, which is reported as a missing path, and the next probe retries.
///
/// `passwords` returns those of all domains and LUNs with this target and user, because they share its sessions.
pub fn end_sessions_with_old_password(target: &Iscsi, passwords: &dyn Fn() -> Result<Vec<String>>) {
    end_stale_sessions(&System::host(), target, passwords);
}

fn end_stale_sessions(system: &System, target: &Iscsi, passwords: &dyn Fn() -> Result<Vec<String>>) {
    let belongs_to_target = |session: &Session| {
        target.user.as_ref() == Some(&session.attribute("username"))
            && target.portals().any(|portal| portal.parse().is_ok_and(|portal| session.portal() == Some(portal)))
    };
    let mut failed_sessions = Session::list_for_target(system, &target.target);
    failed_sessions.retain(|session| !session.is_logged_in() && belongs_to_target(session));
    let Some(Ok(passwords)) = (!failed_sessions.is_empty()).then(passwords) else { return };
    for session in failed_sessions {
        let session_password = session.attribute("password");
        if !session_password.is_empty() && !passwords.contains(&session_password) {
            let _ = system.run(ISCSIADM, &["-m", "session", "-r", &session.id(), "--logout"]);
        }
    }
}

/// Why the last login failed, for each portal where it did. [`log_in`] returns these only if all portals fail.
pub fn login_errors(target: &Iscsi) -> Vec<String> {
    let (logins, portals) = (lock_logins(), target.portals().filter_map(|portal| portal.parse().ok()));
    let error = |portal: SocketAddr| match logins.get(&(System::host(), target.target.clone(), portal))? {
        LoginState::Ended { error, .. } => Some(format!("{portal}: {}", error.as_ref()?)),
        LoginState::Running => None,
    };
    portals.filter_map(error).collect()
}

/// Whether a login at any portal of the target is running.
pub fn is_logging_in(target: &Iscsi) -> bool {
    lock_logins().iter().any(|((_, name, _), login)| *name == target.target && matches!(login, LoginState::Running))
}

fn start_login(system: &System, target: &Iscsi, portal: SocketAddr, password: Option<String>) -> Result {
    let key = (system.clone(), target.target.clone(), portal);
    if let Some(LoginState::Running) = lock_logins().insert(key.clone(), LoginState::Running) {
        return Ok(());
    }
    let (system, target, thread_key) = (system.clone(), target.clone(), key.clone());
    let login = move || {
        let error =
            log_in_to_portal(&system, &target, portal, password.as_deref()).err().map(|error| error.to_string());
        lock_logins().insert(thread_key, LoginState::Ended { at: Instant::now(), error });
        LOGIN_ENDED.notify_all();
    };
    let spawned = std::thread::Builder::new().name("iscsi-login".to_owned()).spawn(login).inspect_err(|_| {
        lock_logins().remove(&key);
        LOGIN_ENDED.notify_all();
    });
    spawned.map(drop).io_context("start a thread for", ISCSIADM.name.as_ref())
}

fn log_in_to_portal(system: &System, target: &Iscsi, portal: SocketAddr, password: Option<&str>) -> Result {
    let (portal, placeholder) = (portal.to_string(), uuid::Uuid::new_v4().simple().to_string());
    let node = |arguments: &[&str]| {
        system.run(ISCSIADM, &[&["-m", "node", "-T", &target.target, "-p", &portal], arguments].concat())
    };
    let mut settings = vec![
        ("node.startup", "manual"),
        // By default a request blocks for two minutes, but a guest whose lease has expired must drain its I/O.
        ("node.session.timeo.replacement_timeout", "20"),
        ("node.session.initial_login_retry_max", "2"),
    ];
    if let Some(user) = &target.user {
        settings.extend([
            ("node.session.auth.authmethod", "CHAP"),
            ("node.session.auth.username", user),
            (node_record::PASSWORD_KEY, &placeholder),
        ]);
    }
    let update = settings.into_iter().flat_map(|(name, value)| ["-n", name, "-v", value]);
    node(&["-o", "new"])?;
    node(&["-o", "update"].into_iter().chain(update).collect::<Vec<_>>())?;
    if let Some(password) = password {
        node_record::set_password(system, &target.target, &placeholder, password)?;
    }
    node(&["--login"]).map(drop)
}

pub(crate) struct Session {
    system: System,
    /// The session's directory in /sys/class/iscsi_session.
    sysfs_dir: PathBuf,
}

impl Session {
    /// The target's sessions at any portal, including those that an administrator created.
    fn list_for_target(system: &System, target: &str) -> Vec<Session> {
        Session::list(system).into_iter().filter(|session| session.target() == target).collect()
    }

    pub(crate) fn list(system: &System) -> Vec<Session> {
        let dirs = sorted_entries(&system.path("sys/class/iscsi_session")).into_iter();
        dirs.map(|sysfs_dir| Session { system: system.clone(), sysfs_dir }).collect()
    }

    pub(crate) fn target(&self) -> String {
        self.attribute("targetname")
    }

    fn id(&self) -> String {
        file_name(&self.sysfs_dir).trim_start_matches("session").to_owned()
    }

    /// The portal of the login. The current address differs if the target redirected it.
    fn portal(&self) -> Option<SocketAddr> {
        let connection = self.system.path(&format!("sys/class/iscsi_connection/connection{}:0", self.id()));
        let [address, port] =
            ["persistent_address", "persistent_port"].map(|name| read_attribute(&connection.join(name)));
        Some(SocketAddr::new(address.parse().ok()?, port.parse().ok()?))
    }

    fn attribute(&self, name: &str) -> String {
        read_attribute(&self.sysfs_dir.join(name))
    }

    pub(crate) fn is_logged_in(&self) -> bool {
        self.attribute("state") == "LOGGED_IN"
    }

    /// The session's disks with their LUN numbers.
    pub(crate) fn disks(&self) -> Vec<(u16, BlockDevice)> {
        let targets = sorted_entries(&self.sysfs_dir.join("device"));
        let units =
            targets.iter().filter(|dir| file_name(dir).starts_with("target")).flat_map(|dir| sorted_entries(dir));
        let disk = |unit: PathBuf| {
            let number = file_name(&unit).rsplit_once(':')?.1.parse().ok()?;
            Some((number, self.system.devices_in(&unit.join("block")).pop()?))
        };
        units.filter_map(disk).collect()
    }

    /// Finds LUNs that were mapped after the login.
    pub(crate) fn rescan(&self) -> Result {
        self.system.run(ISCSIADM, &["-m", "session", "-r", &self.id(), "--rescan"]).map(drop)
    }
}

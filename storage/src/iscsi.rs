//! iSCSI through open-iscsi. hostd logs in when it needs a target; nothing does so at boot.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use statemachine::storage::Iscsi;

use crate::error::refused;
use crate::program::Program;
use crate::{Error, Result};

const ISCSIADM: Program = Program { name: "iscsiadm", package: "open-iscsi" };
/// The kernel looks for LUNs after the login has returned.
const SCAN: Duration = Duration::from_secs(15);
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The targets behind a portal.
pub fn discover(portal: std::net::SocketAddr) -> Result<Vec<String>> {
    let said =
        ISCSIADM.run(&["-m", "discovery", "-t", "sendtargets", "-o", "nonpersistent", "-p", &portal.to_string()])?;
    let mut targets: Vec<_> = said.lines().filter_map(|line| Some(line.split_once(' ')?.1.to_owned())).collect();
    targets.sort();
    targets.dedup();
    Ok(targets)
}

/// Its directory in /sys.
pub(crate) struct Session(PathBuf);

pub(crate) fn log_in(target: &Iscsi, password: &dyn Fn() -> Result<String>) -> Result<Session> {
    if let Some(session) = Session::with(&target.target) {
        return Ok(session);
    }
    let node =
        |words: &[&str]| ISCSIADM.run(&[&["-m", "node", "-T", &target.target, "-p", &target.portal], words].concat());
    let set = |name: &str, value: &str| node(&["-o", "update", "-n", name, "-v", value]);
    node(&["-o", "new"])?;
    set("node.startup", "manual")?;
    // By default a request waits for two minutes, and a guest whose lease is over has to drain.
    set("node.session.timeo.replacement_timeout", "20")?;
    set("node.session.initial_login_retry_max", "2")?;
    if let Some(user) = &target.user {
        set("node.session.auth.authmethod", "CHAP")?;
        set("node.session.auth.username", user)?;
        // Its words might repeat the value.
        set("node.session.auth.password", &password()?)
            .map_err(|_| ISCSIADM.failed("it does not take the password"))?;
    }
    node(&["--login"])?;
    Session::with(&target.target).ok_or_else(|| Error::Refused(format!("no session with {} came about", target.target)))
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

fn text(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

impl Session {
    fn with(target: &str) -> Option<Session> {
        let mut sessions = entries(Path::new("/sys/class/iscsi_session"));
        sessions.find(|session| text(&session.join("targetname")) == target).map(Session)
    }

    /// The disks behind it, by their numbers. Of one that multipath has taken, the device of that.
    fn disks(&self) -> impl Iterator<Item = (u16, PathBuf)> {
        entries(&self.0.join("device")).flat_map(|target| entries(&target)).filter_map(|unit| {
            let number = unit.file_name()?.to_str()?.rsplit_once(':')?.1.parse().ok()?;
            let disk = entries(&unit.join("block")).next()?;
            let paths =
                entries(&disk.join("holders")).find(|holder| text(&holder.join("dm/uuid")).starts_with("mpath-"));
            Some((number, Path::new("/dev").join(paths.unwrap_or(disk).file_name()?)))
        })
    }

    pub(crate) fn device(&self, lun: u16) -> Result<PathBuf> {
        let find = || self.disks().find(|(number, device)| *number == lun && fs::File::open(device).is_ok());
        let began = Instant::now();
        if find().is_none() {
            let name = self.0.file_name().unwrap_or_default().to_string_lossy();
            ISCSIADM.run(&["-m", "session", "-r", name.trim_start_matches("session"), "--rescan"])?;
        }
        loop {
            match find() {
                Some((_, device)) => return Ok(device),
                None if began.elapsed() < SCAN => std::thread::sleep(LOOK_EVERY),
                None => {
                    let numbers: Vec<u16> = self.disks().map(|(number, _)| number).collect();
                    return refused(format!(
                        "the target shows this host no LUN {lun} that opens; its disks are {numbers:?}"
                    ));
                }
            }
        }
    }
}

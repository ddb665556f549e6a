//! The running NetworkManager: its state, and how it gives up interfaces and gets them back. The connection profiles of
//! others are not changed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::error::{Error, Result};
use crate::kernel::Link;
use crate::networkd::HEADER;
use crate::profile::{self, Profile};
use crate::{files, program};

pub(crate) const SERVICE: &str = "NetworkManager.service";
pub(crate) const SETTINGS_FILE: &str = "/etc/NetworkManager/conf.d/zz-quorate.conf";
const DIRECTORY: &str = "/etc/NetworkManager";
const DEVICE_STATE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) fn is_installed() -> bool {
    Path::new(DIRECTORY).exists()
}

pub(crate) fn is_running() -> Result<bool> {
    Ok(is_installed() && program::is_running(SERVICE)?)
}

/// The file that keeps NetworkManager away from these interfaces. It also needs one for those that it ignores only
/// because ifupdown has them. Without a connection it would empty `resolv.conf`.
pub(crate) fn unmanaged_devices_file<'a>(
    names: &BTreeSet<String>,
    macs: impl Iterator<Item = &'a String>,
) -> (PathBuf, String) {
    let names = names.iter().map(|name| format!("interface-name:={name}"));
    let devices = names.chain(macs.map(|mac| format!("mac:{mac}"))).collect::<Vec<_>>().join(";");
    let text = format!("{HEADER}[main]\nrc-manager=unmanaged\n\n[keyfile]\nunmanaged-devices+={devices}\n");
    (SETTINGS_FILE.into(), text)
}

/// The UUID of the connection on each device that NetworkManager has configured itself.
pub(crate) fn active_connections() -> Result<BTreeMap<String, String>> {
    let is_connected_by_manager = |state: &str| state.starts_with("connect") && !state.contains("externally");
    Ok(devices()?
        .into_iter()
        .filter(|[_, state, _]| is_connected_by_manager(state))
        .map(|[name, _, uuid]| (name, uuid))
        .collect())
}

pub(crate) fn read_profile(uuid: &str) -> Result<Profile> {
    Ok(Profile::parse(&read_fields(uuid, profile::FIELDS)?))
}

pub(crate) fn read_link_settings(uuid: &str) -> Result<Vec<String>> {
    Ok(profile::link_settings(&read_fields(uuid, profile::LINK_FIELDS)?))
}

fn read_fields(uuid: &str, fields: &str) -> Result<String> {
    program::run(&["nmcli", "--terse", "--escape", "no", "--fields", fields, "connection", "show", "uuid", uuid])
}

/// Makes the next start configure the link as a boot does, and not resume its last connection.
pub(crate) fn remove_state(link: &Link) -> Result {
    files::remove(Path::new(&format!("/run/NetworkManager/devices/{}", link.index)))
}

pub(crate) fn start() -> Result {
    // The unit's start limit must not stop a rollback. This fails if the unit is not loaded, and then has no count.
    let _ = program::run(&["systemctl", "reset-failed", SERVICE]);
    program::run(&["systemctl", "start", SERVICE]).map(drop)
}

pub(crate) fn reload() -> Result {
    // Only this makes it read the stanzas of ifupdown again, whose interfaces it must not claim.
    program::run(&["nmcli", "connection", "reload"])?;
    program::run(&["nmcli", "general", "reload", "conf"]).map(drop)
}

/// NetworkManager removes its addresses some time after the reload, and would also remove those of its successor.
pub(crate) fn wait_until_unmanaged(names: &BTreeSet<String>) -> Result {
    let deadline = Instant::now() + DEVICE_STATE_TIMEOUT;
    loop {
        match devices()?.into_iter().find(|[name, state, _]| names.contains(name) && state != "unmanaged") {
            None => return Ok(()),
            Some([name, ..]) if Instant::now() > deadline => {
                return Err(Error::Check(format!("NetworkManager does not give up {name}; see its configuration")));
            }
            Some(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

/// An interrupted takeover leaves a connection active, and NetworkManager would not notice the reset of its device.
pub(crate) fn disconnect(uuid: &str) -> Result {
    match is_active(uuid)? {
        true => program::run(&["nmcli", "connection", "down", "uuid", uuid]).map(drop),
        false => Ok(()),
    }
}

fn is_active(uuid: &str) -> Result<bool> {
    Ok(active_connections()?.values().any(|active_uuid| active_uuid == uuid))
}

/// A profile that does not connect automatically needs this. A device is not available right after the reload.
pub(crate) fn connect(uuid: &str) -> Result {
    let deadline = Instant::now() + DEVICE_STATE_TIMEOUT;
    loop {
        if is_active(uuid)? {
            return Ok(());
        }
        match program::run(&["nmcli", "--wait", "0", "connection", "up", "uuid", uuid]) {
            Err(_) if Instant::now() < deadline => std::thread::sleep(POLL_INTERVAL),
            result => return result.map(drop),
        }
    }
}

/// The name, the state and the connection of each device.
fn devices() -> Result<Vec<[String; 3]>> {
    let output = program::run(&["nmcli", "--terse", "--fields", "DEVICE,STATE,CON-UUID", "device", "status"])?;
    Ok(output
        .lines()
        .filter_map(|line| line.split(':').map(str::to_owned).collect::<Vec<_>>().try_into().ok())
        .collect())
}

//! The time zone of the hardware clock. Quorate has a fixed offset, which is the zone's at the time of the request.

use jiff::tz::TimeZone;
use serde_json::{Value, json};

use super::Vm;
use crate::Result;
use crate::call::Call;

/// The requested name. It applies while the VM has the offset in [`OFFSET_KEY`], or none if that is absent.
pub(super) const NAME_KEY: &str = "ovirt/time_zone";
pub(super) const OFFSET_KEY: &str = "ovirt/time_zone_offset";
/// These need no tzdata.
const UTC_NAMES: [&str; 5] = ["Etc/GMT", "Etc/UTC", "UTC", "GMT Standard Time", "Greenwich Standard Time"];
/// Lines of `WINDOWS=IANA`.
const WINDOWS_NAMES: &str = include_str!("windows_time_zones.txt");

/// Returns the name and the offset in minutes.
pub(super) fn read(call: &Call) -> Result<Option<(String, i32)>> {
    let Some(name) = call.input.trimmed_text("time_zone/name")? else { return Ok(None) };
    if UTC_NAMES.iter().any(|utc| utc.eq_ignore_ascii_case(&name)) {
        return Ok(Some((name, 0)));
    }
    let windows_mapping =
        WINDOWS_NAMES.lines().filter_map(|line| line.split_once('=')).find(|(it, _)| it.eq_ignore_ascii_case(&name));
    let zone = TimeZone::get(windows_mapping.map_or(&name, |(_, iana)| iana)).ok().filter(|zone| !zone.is_unknown());
    let reason = "is not a time zone of Windows or of this host's tzdata; use a name such as Europe/Berlin";
    let zone = zone.ok_or_else(|| call.input.invalid("time_zone/name", reason))?;
    Ok(Some((name, zone.to_offset(call.environment.now).seconds() / 60)))
}

pub(super) fn render(vm: &Vm) -> Value {
    let minutes = vm.spec.clock_offset_minutes;
    let requested = vm.annotation(NAME_KEY).filter(|_| vm.annotation(OFFSET_KEY).unwrap_or("0") == minutes.to_string());
    // The signs of these names are inverted.
    let fixed_offset_name = match (minutes / 60, minutes % 60) {
        (0, 0) => Some("Etc/GMT".to_owned()),
        (hours @ -12..=14, 0) => Some(format!("Etc/GMT{:+}", -hours)),
        _ => None,
    };
    let offset = format!("{}{:02}:{:02}", if minutes < 0 { '-' } else { '+' }, minutes.abs() / 60, minutes.abs() % 60);
    json!({"name": requested.map(str::to_owned).or(fixed_offset_name), "utc_offset": offset})
}

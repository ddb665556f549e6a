//! Finds the services of oVirt and libvirt that compete with Quorate for a host.

use tokio::process::Command;

use super::report::{Check, Status};
use super::subprocess;

pub(crate) const FIREWALLD: &str = "firewalld.service";

struct ConflictingService {
    name: &'static str,
    units: &'static [&'static str],
    status: Status,
    consequence: &'static str,
    /// Makes it safe to stop the units.
    first_step: &'static str,
}

const CONFLICTING_SERVICES: [ConflictingService; 3] = [
    ConflictingService {
        name: "vdsm",
        units: &["vdsmd.service", "supervdsmd.service", "vdsm-network.service", "ovirt-ha-agent.service"],
        status: Status::Failed,
        consequence: "oVirt can reconfigure this host's network and storage, and fence it",
        first_step: "remove the host from oVirt",
    },
    // Only a warning: libguestfs can install libvirt, and an import from it may be in progress.
    ConflictingService {
        name: "libvirt",
        units: &["libvirtd.service", "libvirtd.socket", "virtqemud.service", "virtqemud.socket"],
        status: Status::Warning,
        consequence: "libvirt's guests use memory and devices that Quorate counts as free",
        first_step: "import or stop libvirt's guests",
    },
    ConflictingService {
        name: "sanlock",
        units: &["sanlock.service", "wdmd.service"],
        status: Status::Failed,
        consequence: "wdmd takes the watchdog that Quorate needs, and can reset this host",
        first_step: "release all lockspaces, as oVirt's maintenance mode does",
    },
];

/// The output of `systemctl show`, with a paragraph of properties for each unit.
pub(crate) struct UnitStates(pub String);

impl UnitStates {
    pub(crate) async fn query() -> Result<UnitStates, String> {
        let mut command = Command::new("systemctl");
        command.args(["show", "--property=Id,ActiveState,UnitFileState", FIREWALLD]);
        command.args(CONFLICTING_SERVICES.iter().flat_map(|conflict| conflict.units));
        let output = subprocess::run(&mut command, None).await;
        let output = output.map_err(|error| format!("cannot run systemctl: {error}"))?;
        // In a chroot, systemctl succeeds without output.
        match output.status.success() && !output.stdout.is_empty() {
            true => Ok(UnitStates(String::from_utf8_lossy(&output.stdout).into_owned())),
            false => Err(format!("systemctl failed: {}", subprocess::first_error(&output))),
        }
    }

    /// "running" or "enabled", if the unit is either.
    pub(crate) fn active_or_enabled(&self, unit: &str) -> Option<&'static str> {
        let paragraph =
            self.0.split("\n\n").find(|it| it.lines().any(|line| line.strip_prefix("Id=") == Some(unit)))?;
        let has_property = |property: &str| paragraph.lines().any(|line| line.starts_with(property));
        match has_property("ActiveState=inactive") || has_property("ActiveState=failed") {
            true => has_property("UnitFileState=enabled").then_some("enabled"),
            false => Some("running"),
        }
    }
}

pub(crate) fn checks(states: &Result<UnitStates, String>) -> [Check; 3] {
    CONFLICTING_SERVICES.map(|ConflictingService { name, units, status, consequence, first_step }| {
        let states = match states {
            Ok(states) => states,
            Err(error) => return Check::not_checked(name, error),
        };
        let (conflicting_units, details): (Vec<&str>, Vec<String>) = units
            .iter()
            .filter_map(|unit| Some((*unit, format!("{unit} is {}", states.active_or_enabled(unit)?))))
            .unzip();
        if conflicting_units.is_empty() {
            return Check::ok(name, "neither running nor enabled");
        }
        let fix = format!("{first_step}, then run `systemctl disable --now {}`", conflicting_units.join(" "));
        Check { status, ..Check::warning(name, details.join(", "), consequence, fix) }
    })
}

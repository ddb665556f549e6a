//! Roles that a site defines from named permissions (ADR 42).

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::UserRole;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub struct CustomRole {
    pub description: String,
    pub permissions: BTreeSet<Permission>,
}

/// A part of what a built-in role allows. None manages users, roles or tokens. New variants go last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
pub enum Permission {
    #[serde(rename = "vm.power")]
    VmPower,
    #[serde(rename = "vm.migrate")]
    VmMigrate,
    #[serde(rename = "vm.console")]
    VmConsole,
    #[serde(rename = "vm.connect")]
    VmConnect,
    #[serde(rename = "vm.agent")]
    VmAgent,
    #[serde(rename = "vm.snapshot")]
    VmSnapshot,
    #[serde(rename = "vm.edit")]
    VmEdit,
    #[serde(rename = "vm.create")]
    VmCreate,
    #[serde(rename = "vm.delete")]
    VmDelete,
    #[serde(rename = "disk.manage")]
    DiskManage,
    #[serde(rename = "template.manage")]
    TemplateManage,
    #[serde(rename = "security-group.manage")]
    SecurityGroupManage,
    #[serde(rename = "host.maintenance")]
    HostMaintenance,
    #[serde(rename = "host.power")]
    HostPower,
}

impl Permission {
    /// Each permission with its name and what it allows.
    pub const ALL: [(Permission, &str, &str); 14] = [
        (Self::VmPower, "vm.power", "Start, stop, reboot, reset, pause and suspend VMs"),
        (Self::VmMigrate, "vm.migrate", "Migrate VMs"),
        (Self::VmConsole, "vm.console", "Use the serial and graphical consoles"),
        (Self::VmConnect, "vm.connect", "Connect to the TCP ports of guests"),
        (Self::VmAgent, "vm.agent", "Run commands in guests, freeze their file systems and set their time"),
        (Self::VmSnapshot, "vm.snapshot", "Create, schedule, restore and delete snapshots"),
        (Self::VmEdit, "vm.edit", "Change VMs, including their run strategy, and run them once with other settings"),
        (Self::VmCreate, "vm.create", "Create and clone VMs (not on a single VM)"),
        (Self::VmDelete, "vm.delete", "Delete VMs with their disks"),
        (Self::DiskManage, "disk.manage", "Create empty disks, and resize and delete disks (not on a single VM)"),
        (Self::TemplateManage, "template.manage", "Create and delete templates (only on the site)"),
        (
            Self::SecurityGroupManage,
            "security-group.manage",
            "Create, change and delete security groups (only on the site)",
        ),
        (Self::HostMaintenance, "host.maintenance", "Put hosts into maintenance and activate them (only on the site)"),
        (Self::HostPower, "host.power", "Power hosts on and off through their fence devices (only on the site)"),
    ];

    /// The built-in role that the holder has for the requests of this permission.
    pub(crate) fn role(self) -> UserRole {
        match self {
            Self::VmPower | Self::VmMigrate | Self::VmConsole | Self::VmConnect => UserRole::Operator,
            _ => UserRole::Admin,
        }
    }
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::ALL[*self as usize].1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permission_has_one_name_in_json_and_in_text() {
        for (permission, name, _) in Permission::ALL {
            assert_eq!(permission.to_string(), name);
            assert_eq!(serde_json::to_value(permission).unwrap(), name);
        }
    }
}

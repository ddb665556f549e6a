//! The commands that manage projects, and those that create objects in one. Level 13; new variants go last.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{
    BackupCommand, Command, InboundCommand, InventoryCommand, NetworkSettings, PhysicalSettings, QuotaChange,
    StorageCommand, TrafficCommand, VmSchedulingChange, VmSubject,
};
use crate::ids::{ClusterId, DomainId, ProjectId};
use crate::project::OwnedObject;
use crate::state::{RunStrategy, VmSpec};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ProjectCommand {
    Create {
        name: String,
        change: ProjectChange,
    },
    /// `name` renames the project.
    Change {
        project: ProjectId,
        name: Option<String>,
        change: ProjectChange,
    },
    Remove {
        project: ProjectId,
    },
    /// Moves objects, each with its disks, floating addresses or pool VMs. `None` returns them to their cluster or to the
    /// site. Objects that refer to each other must move in one command.
    Assign {
        objects: Vec<OwnedObject>,
        project: Option<ProjectId>,
    },
}

/// `None` leaves a field unchanged, and a set replaces the whole set.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct ProjectChange {
    pub description: Option<String>,
    pub quota: QuotaChange,
    pub clusters: Option<BTreeSet<ClusterId>>,
    pub domains: Option<BTreeSet<DomainId>>,
    pub networks: Option<BTreeSet<String>>,
    pub repositories: Option<BTreeSet<String>>,
}

impl From<ProjectCommand> for Command {
    fn from(command: ProjectCommand) -> Command {
        Command::Project(Box::new(command))
    }
}

/// The variants of [`Command`] that can create an owned object. A recursive `Command` would let a peer overflow the
/// decoder's stack.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum CreatingCommand {
    VmDefine { name: String, cluster: Option<ClusterId>, spec: Box<VmSpec>, run_strategy: RunStrategy },
    VmSchedule { subject: VmSubject, scheduling: VmSchedulingChange },
    NetworkCreate { name: String, settings: NetworkSettings },
    PhysicalNetworkCreate { name: String, settings: PhysicalSettings },
    Storage(Box<StorageCommand>),
    Inventory(Box<InventoryCommand>),
    Traffic(Box<TrafficCommand>),
    Inbound(Box<InboundCommand>),
    Backup(Box<BackupCommand>),
    KeepTpm(super::VmCopy),
}

impl From<CreatingCommand> for Command {
    fn from(command: CreatingCommand) -> Command {
        match command {
            CreatingCommand::VmDefine { name, cluster, spec, run_strategy } => {
                Command::VmDefine { name, cluster, spec: *spec, run_strategy }
            }
            CreatingCommand::VmSchedule { subject, scheduling } => Command::VmSchedule { subject, scheduling },
            CreatingCommand::NetworkCreate { name, settings } => Command::NetworkCreate { name, settings },
            CreatingCommand::PhysicalNetworkCreate { name, settings } => {
                Command::PhysicalNetworkCreate { name, settings }
            }
            CreatingCommand::Storage(command) => Command::Storage(command),
            CreatingCommand::Inventory(command) => Command::Inventory(command),
            CreatingCommand::Traffic(command) => Command::Traffic(command),
            CreatingCommand::Inbound(command) => Command::Inbound(command),
            CreatingCommand::Backup(command) => Command::Backup(command),
            CreatingCommand::KeepTpm(copy) => Command::KeepTpm { copy },
        }
    }
}

impl Command {
    /// Makes `project` the owner of what the command creates. This has no effect on a command that creates nothing, or
    /// that already names a project.
    pub fn in_project(self, project: ProjectId) -> Command {
        match self {
            Command::Encrypted { project: None, command } => Command::Encrypted { project: Some(project), command },
            other => other.wrap_if_creating(|command| Command::InProject { project, command }),
        }
    }

    /// Encrypts the disks that the command creates or fills, whatever the default of their domain.
    pub fn encrypted_if(self, is_encrypted: bool) -> Command {
        match self {
            other if !is_encrypted => other,
            Command::InProject { project, command } => Command::Encrypted { project: Some(project), command },
            other => other.wrap_if_creating(|command| Command::Encrypted { project: None, command }),
        }
    }

    fn wrap_if_creating(self, wrap: impl FnOnce(Box<CreatingCommand>) -> Command) -> Command {
        let command = match self {
            Command::VmDefine { name, cluster, spec, run_strategy } => {
                CreatingCommand::VmDefine { name, cluster, spec: Box::new(spec), run_strategy }
            }
            Command::VmSchedule { subject, scheduling } => CreatingCommand::VmSchedule { subject, scheduling },
            Command::NetworkCreate { name, settings } => CreatingCommand::NetworkCreate { name, settings },
            Command::PhysicalNetworkCreate { name, settings } => {
                CreatingCommand::PhysicalNetworkCreate { name, settings }
            }
            Command::Storage(command) => CreatingCommand::Storage(command),
            Command::Inventory(command) => CreatingCommand::Inventory(command),
            Command::Traffic(command) => CreatingCommand::Traffic(command),
            Command::Inbound(command) => CreatingCommand::Inbound(command),
            Command::Backup(command) => CreatingCommand::Backup(command),
            Command::KeepTpm { copy } => CreatingCommand::KeepTpm(copy),
            other => return other,
        };
        wrap(Box::new(command))
    }
}

//! The named permission that allows a command, for custom roles.

use crate::command::{Command, DiskOrigin, InventoryCommand, Placing, StorageCommand, TrafficCommand, VmSubject};
use crate::state::{AnnotatedObject, Permission, State};
use crate::storage::JobKind;

/// `None` if only a built-in role allows the command.
pub(in crate::decide) fn of_command(state: &State, command: &Command) -> Option<Permission> {
    Some(match command {
        Command::VmStart { .. }
        | Command::Considered { placing: Placing::Start { .. }, .. }
        | Command::VmStop { .. }
        | Command::VmReset { .. }
        | Command::VmPause { .. }
        | Command::VmSuspend { .. } => Permission::VmPower,
        Command::VmMigrate { .. }
        | Command::Considered { placing: Placing::Migrate { .. }, .. }
        | Command::VmCancelMigration { .. } => Permission::VmMigrate,
        Command::VmChange { .. }
        | Command::VmSchedule { subject: VmSubject::Change { .. }, .. }
        | Command::VmRunOnce { .. }
        | Command::VmRunOnceInitialize { .. }
        | Command::VmMemory { .. }
        | Command::VmLink { .. } => Permission::VmEdit,
        Command::VmDefine { .. } | Command::VmSchedule { subject: VmSubject::Define { .. }, .. } => {
            Permission::VmCreate
        }
        Command::VmDelete { .. } => Permission::VmDelete,
        Command::HostMaintenance { .. } | Command::HostActivate { .. } | Command::HostCallBack { .. } => {
            Permission::HostMaintenance
        }
        Command::HostPower { .. } => Permission::HostPower,
        Command::Inventory(command) => match **command {
            InventoryCommand::VmReboot { .. } => Permission::VmPower,
            InventoryCommand::Annotate { object: AnnotatedObject::Disk(_), .. } => Permission::DiskManage,
            InventoryCommand::VmMetadataSet { .. }
            | InventoryCommand::Annotate { object: AnnotatedObject::Vm(_), .. } => Permission::VmEdit,
            InventoryCommand::VmClone { .. } => Permission::VmCreate,
            _ => return None,
        },
        Command::Traffic(command) => match **command {
            TrafficCommand::NicChange { .. } => Permission::VmEdit,
            TrafficCommand::GroupCreate { .. }
            | TrafficCommand::GroupChange { .. }
            | TrafficCommand::GroupRemove { .. } => Permission::SecurityGroupManage,
            TrafficCommand::Capture { .. } => return None,
        },
        Command::Storage(command) => match **command {
            StorageCommand::SnapshotCreate { .. }
            | StorageCommand::SnapshotRestore { .. }
            | StorageCommand::SnapshotRemove { .. }
            | StorageCommand::SnapshotSchedule { .. } => Permission::VmSnapshot,
            StorageCommand::VmClone { .. } => Permission::VmCreate,
            StorageCommand::DiskCreate { from: DiskOrigin::Blank, .. }
            | StorageCommand::DiskResize { .. }
            | StorageCommand::DiskRemove { .. } => Permission::DiskManage,
            StorageCommand::JobCancel { job } if state.jobs.get(&job)?.kind == JobKind::Create => {
                Permission::DiskManage
            }
            StorageCommand::TemplateCreate { .. } | StorageCommand::TemplateRemove { .. } => Permission::TemplateManage,
            _ => return None,
        },
        _ => return None,
    })
}

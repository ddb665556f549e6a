//! The confirmation prompt of commands that destroy data. It appears only on a terminal, so that scripts keep working.

use std::io::{self, IsTerminal};

use hostd_api::display::printable;

use crate::args::Command;
use crate::commands::backup::args::BackupCommand;
use crate::commands::disk::args::DiskCommand;
use crate::commands::snapshot::{RestoreArgs, SnapshotCommand};
use crate::commands::template::TemplateCommand;
use crate::commands::vm::args::VmCommand;
use crate::exit::Failure;

/// `context` is the saved context that the command goes to, which is easy to forget.
pub(crate) fn prompt(command: &Command, context: Option<&str>) -> Result<(), Failure> {
    destructive_effect(command).map_or(Ok(()), |effect| confirm(&effect, context))
}

pub(crate) fn confirm(effect: &str, context: Option<&str>) -> Result<(), Failure> {
    let context_note = context.map(|name| format!(", in context {name}")).unwrap_or_default();
    require_yes(&format!("{}{context_note}? This cannot be undone.", printable(effect)))
}

/// For an effect that interrupts a service, but destroys no data.
pub(crate) fn confirm_reversible(effect: &str) -> Result<(), Failure> {
    require_yes(&format!("{}?", printable(effect)))
}

fn require_yes(prompt: &str) -> Result<(), Failure> {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return Ok(());
    }
    eprint!("{prompt} [y/N] ");
    let mut line = String::new();
    match io::stdin().read_line(&mut line).is_ok() && ["y", "yes"].contains(&line.trim().to_lowercase().as_str()) {
        true => Ok(()),
        false => Err(Failure::Local("canceled; nothing was changed".to_owned())),
    }
}

fn destructive_effect(command: &Command) -> Option<String> {
    Some(match command {
        Command::Vm(VmCommand::Delete { vms }) => match vms.as_slice() {
            [vm] => format!("Delete VM {vm} with its disks and snapshots"),
            _ => format!("Delete the {} VMs {} with their disks and snapshots", vms.len(), vms.join(", ")),
        },
        Command::Disk(DiskCommand::Delete { disk }) => format!("Delete disk {disk}"),
        Command::Template(TemplateCommand::Delete { template }) => format!("Delete template {template}"),
        Command::Snapshot(SnapshotCommand::Delete { vm, snapshot, .. }) => {
            format!("Delete snapshot {snapshot} of VM {vm}")
        }
        Command::Snapshot(SnapshotCommand::Restore(RestoreArgs { vm, snapshot, .. })) => {
            format!("Restore snapshot {snapshot}, and discard what VM {vm} has written since its last snapshot")
        }
        Command::Snapshot(SnapshotCommand::Commit { vm }) => format!("Discard the state of VM {vm} before the preview"),
        Command::Snapshot(SnapshotCommand::Undo { vm }) => format!("Discard what VM {vm} has written in the preview"),
        Command::Backup(BackupCommand::Delete { backup, .. }) => format!("Delete backup {backup}"),
        Command::Backup(BackupCommand::Restore(args)) if args.overwrite => {
            format!("Overwrite disks of VM {} with their content in the backup", args.vm)
        }
        _ => return None,
    })
}

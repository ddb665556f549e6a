//! Determines the state of a VM that this process did not start or lost contact with. The lock shows whether its VMM is
//! alive; the exit report and the mark show how it ended. Blocking.

use statemachine::ids::{Epoch, MigrationId, VmId};
use statemachine::state::{ExitReason, ReleaseClass};
use vmm_control::ExitReport;

use super::launcher::Launcher;
use super::plan::GuestExit;
use super::run_dir::RunDir;
use crate::text;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunDirStatus {
    /// The VM never ran here, or its files were cleaned up.
    Empty,
    /// The VMM is alive. Its identity is confirmed later over the control socket.
    Alive {
        epoch: Epoch,
        release: ReleaseClass,
        /// The VMM is receiving this migration, or has received it and that is not recorded yet.
        incoming: Option<MigrationId>,
    },
    Exited {
        epoch: Epoch,
        release: ReleaseClass,
        exit: GuestExit,
    },
    /// A configuration was written, but no guest ever ran with it.
    NeverRan {
        epoch: Epoch,
        last_log_line: String,
    },
    /// The state cannot be determined now.
    Indeterminate(String),
}

/// Inspects a VM's run directory, lock, cgroup, exit report and mark.
pub fn inspect(launcher: &Launcher, vm: VmId) -> RunDirStatus {
    let run_dir = RunDir::for_vm(&launcher.vms_dir, vm);
    let is_locked = match run_dir.is_locked() {
        Ok(is_locked) => is_locked,
        Err(error) => return RunDirStatus::Indeterminate(error.to_string()),
    };
    let config = run_dir.config();
    if is_locked {
        return match config {
            Some(config) => RunDirStatus::Alive {
                epoch: Epoch(config.epoch),
                release: config.release,
                incoming: run_dir.incoming(),
            },
            None => RunDirStatus::Indeterminate(
                "a process holds the VM's lock, but its configuration cannot be read".to_owned(),
            ),
        };
    }
    match launcher.cgroups.for_vm(vm).is_empty() {
        Ok(true) => {}
        Ok(false) => return RunDirStatus::Indeterminate("the VM's cgroup still contains a process".to_owned()),
        Err(error) => return RunDirStatus::Indeterminate(format!("cannot read the VM's cgroup: {error}")),
    }
    let Some(config) = config else { return RunDirStatus::Empty };
    let (epoch, release) = (Epoch(config.epoch), config.release);
    let report = match ExitReport::read(&run_dir.vmm_dir()) {
        Ok(report) => report.filter(|report| report.epoch == epoch.0),
        Err(error) => return RunDirStatus::Exited { epoch, release, exit: lost_exit(&error.to_string()) },
    };
    match report {
        Some(report) => RunDirStatus::Exited { epoch, release, exit: exit_from_report(&report) },
        None if launcher.marks.contains(vm, epoch) => {
            let output = run_dir.last_log_line();
            RunDirStatus::Exited { epoch, release, exit: lost_exit(&output) }
        }
        None => RunDirStatus::NeverRan { epoch, last_log_line: run_dir.last_log_line() },
    }
}

/// The exit of a guest whose VMM left no exit report.
pub fn lost_exit(output: &str) -> GuestExit {
    let detail = match output.is_empty() {
        true => "the VMM exited without a report".to_owned(),
        false => format!("the VMM exited without a report; last output: {output}"),
    };
    GuestExit { reason: ExitReason::Lost, detail: text::detail(&detail) }
}

pub fn start_failed_exit(output: &str) -> GuestExit {
    GuestExit { reason: ExitReason::StartFailed, detail: text::detail(output) }
}

fn exit_from_report(report: &ExitReport) -> GuestExit {
    let reason = match report.reason {
        vmm_control::ExitReason::PoweredOff if report.by_signal => {
            return GuestExit { reason: ExitReason::Lost, detail: "the VMM was terminated by a signal".to_owned() };
        }
        vmm_control::ExitReason::GuestPoweredOff => ExitReason::GuestPoweredOff,
        vmm_control::ExitReason::PoweredOff => ExitReason::PoweredOff,
        // The VMM found its epoch already used, and how that earlier run ended is unknown.
        vmm_control::ExitReason::AlreadyStarted => ExitReason::Lost,
        vmm_control::ExitReason::GuestFault
        | vmm_control::ExitReason::GuestPanicked
        | vmm_control::ExitReason::WatchdogExpired
        | vmm_control::ExitReason::Internal => ExitReason::GuestFault,
        vmm_control::ExitReason::StartFailed | vmm_control::ExitReason::RestoreFailed => ExitReason::StartFailed,
    };
    GuestExit { reason, detail: text::detail(&report.detail) }
}

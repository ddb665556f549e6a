//! The barrier at which the attempts at the checkpoints of a backup group wait for each other.

use std::time::{Duration, Instant};

use statemachine::backup::BackupGroupStage;
use statemachine::command::BackupCommand;
use statemachine::{Seq, reasons};
use storage::{Error, Result};

use crate::storage::{Storage, worker};

/// The guests run during this wait.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// The guest's I/O is paused during this wait. Windows allows a freeze of 10 s.
const HELD_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Reports that the attempt has reached `stage`, and waits for the other members of its group. Does nothing for an
/// attempt that is in no group, or has passed the stage.
pub(in crate::storage) fn synchronize(storage: &Storage, attempt_id: Seq, stage: BackupGroupStage) -> Result {
    let (log, started) = (&storage.log, Instant::now());
    let fold = log.fold();
    let membership =
        fold.state.attempts.get(&attempt_id).and_then(|attempt| fold.state.group_of_checkpoint_job(attempt.job));
    let Some((id, _, _)) = membership.filter(|(_, _, it)| it.attempt != Some(attempt_id) || it.stage < stage) else {
        return Ok(());
    };
    let report = BackupCommand::GroupReport { host: log.host(), attempt_id, stage };
    log.block_on(log.clone().propose(report.into()))??;
    let is_held = stage == BackupGroupStage::Held;
    let timeout = if is_held { HELD_TIMEOUT } else { READY_TIMEOUT };
    loop {
        worker::check_attempt_current(storage, attempt_id)?;
        let fold = log.fold();
        let group = fold.state.backup_groups.get(&id).ok_or(Error::Interrupted)?;
        let Some(late_member) = fold.state.member_behind_stage(group, stage) else { return Ok(()) };
        if started.elapsed() >= timeout {
            let name = fold.state.vms.get(&late_member).map_or_else(|| late_member.to_string(), |vm| vm.name.clone());
            return Err(Error::Rejected(match is_held {
                true => reasons::backup_group_member_not_held(&name, &timeout.as_secs()),
                false => reasons::backup_group_member_not_ready(&name, &timeout.as_secs()),
            }));
        }
        log.sleep_unless_shutdown(POLL_INTERVAL).ok_or(Error::Interrupted)?;
    }
}

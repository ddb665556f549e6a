//! Groups of VMs whose checkpoints are one consistent cut (docs/design/backup.md).
//!
//! A batch orders at most one task and one job, so a group gets its tasks and its checkpoint jobs one by one. The
//! attempts of these jobs then meet at a barrier in the log.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{BackupPhase, BackupTask};
use crate::command::BackupCommand;
use crate::ids::{Seq, VmId};
use crate::state::State;
use crate::storage::{JobId, JobStep, StepEffect};

/// The id of a group is that of its first task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupGroup {
    pub repository: String,
    pub schedule: Option<String>,
    /// The backups read all data.
    pub full: bool,
    pub members: Vec<BackupGroupMember>,
    /// When all members were held at once. This is the time of each checkpoint.
    #[serde(rename = "cut_ms")]
    pub consistency_point_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackupGroupMember {
    pub vm: VmId,
    pub task: Option<Seq>,
    /// The token of the checkpoint's attempt that has reported `stage`.
    pub attempt: Option<Seq>,
    pub stage: BackupGroupStage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupGroupStage {
    Pending,
    /// The overlays exist, and the guest still has its disks open.
    Ready,
    /// No guest writes to the disks until the log has the end of the attempt.
    Held,
}

impl BackupGroup {
    pub(crate) const MEMBERS_MAX: usize = 16;

    pub(crate) fn tasks(&self) -> impl Iterator<Item = Seq> + '_ {
        self.members.iter().filter_map(|member| member.task)
    }
}

impl State {
    pub fn backup_group_of(&self, task: Seq) -> Option<(Seq, &BackupGroup)> {
        let mut groups = self.backup_groups.iter().map(|(id, group)| (*id, group));
        groups.find(|(_, group)| group.tasks().any(|it| it == task))
    }

    /// The groups that have neither reached their cut nor failed.
    pub(crate) fn pending_backup_groups(&self) -> impl Iterator<Item = (Seq, &BackupGroup)> {
        let groups = self.backup_groups.iter().map(|(id, group)| (*id, group));
        groups.filter(move |(id, group)| group.consistency_point_ms.is_none() && self.backup_tasks.contains(id))
    }

    /// A VM is in at most one pending group, so that two groups never wait for each other.
    pub(crate) fn pending_backup_group_of(&self, vm: VmId) -> Option<Seq> {
        self.pending_backup_groups().find(|(_, group)| group.members.iter().any(|it| it.vm == vm)).map(|(id, _)| id)
    }

    pub(crate) fn backup_task_of(&self, vm: VmId, repository: &str) -> Option<Seq> {
        self.tasks_in(repository).find(|(_, task)| task.work.vm() == Some(vm)).map(|(id, _)| id)
    }

    /// A VM of the task's group whose checkpoint job cannot be ordered yet. The other VMs are not locked meanwhile.
    pub(crate) fn busy_group_member(&self, task: Seq) -> Option<VmId> {
        let is_busy = |member: &&BackupGroupMember| match member.task.and_then(|id| self.backup_tasks.get(&id)) {
            Some(it) => it.phase == BackupPhase::Waiting && !self.is_ready_for_job(member.vm),
            None => true,
        };
        let members = &self.backup_group_of(task)?.1.members;
        // The task of a deleted VM must advance, and so fail the group.
        let has_all_vms = members.iter().all(|it| it.task.is_none() || self.vms.contains(&it.vm));
        members.iter().find(is_busy).filter(|_| has_all_vms).map(|member| member.vm)
    }

    /// The group and its member, if the job's next step takes the member's checkpoint.
    pub fn group_of_checkpoint_job(&self, job: JobId) -> Option<(Seq, &BackupGroup, BackupGroupMember)> {
        let JobStep::CreateVolumes { effect: StepEffect::Snapshot { .. }, .. } = self.jobs.get(&job)?.steps.first()?
        else {
            return None;
        };
        let phase = BackupPhase::Checkpoint { job };
        let task = *self.backup_tasks.iter().find(|(_, task)| task.phase == phase)?.0;
        let (id, group) = self.backup_group_of(task)?;
        Some((id, group, *group.members.iter().find(|member| member.task == Some(task))?))
    }

    /// A VM whose current attempt has not reported `stage`. `None` after the cut.
    pub fn member_behind_stage(&self, group: &BackupGroup, stage: BackupGroupStage) -> Option<VmId> {
        let is_late = |member: &&BackupGroupMember| {
            member.stage < stage || member.attempt.is_none_or(|attempt_id| self.current_attempt(attempt_id).is_none())
        };
        group.members.iter().find(is_late).filter(|_| group.consistency_point_ms.is_none()).map(|member| member.vm)
    }

    /// A member waits for the end of an earlier backup to the same repository.
    pub(crate) fn can_create_group_task(&self, group: &BackupGroup, member: &BackupGroupMember) -> bool {
        member.task.is_none()
            && self.backup_task_of(member.vm, &group.repository).is_none()
            && self.backup_tasks.len() < BackupTask::MAX
    }
}

/// The commands that order the missing tasks of the groups.
pub(super) fn due_commands(state: &State) -> Vec<BackupCommand> {
    let mut due = Vec::new();
    for (id, group) in state.pending_backup_groups() {
        let members = group.members.iter().filter(|member| state.can_create_group_task(group, member));
        due.extend(members.map(|member| BackupCommand::GroupAdvance { group: id, vm: member.vm }));
    }
    due
}

//! `/v1/backup-objects`: the templates, ISO images and other disks that have backups of their own.

use serde::{Deserialize, Serialize};
use statemachine::State;
use statemachine::backup::{BackupObject, BackupObjectIndex};
use statemachine::storage::Consistency;
use utoipa::ToSchema;

use super::LastBackupView;
use crate::{natural, time};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ObjectBackupStatus {
    pub object: BackupObject,
    /// A template has its version, as in `debian@2`. A lost disk whose name is unknown has its id.
    pub name: String,
    /// Its storage domain is not in the site.
    pub is_lost: bool,
    pub schedules: Vec<String>,
    /// The newest backup in any repository.
    #[schema(required = true)]
    pub last: Option<LastBackupView>,
    /// The object has not changed since that backup.
    pub is_current: bool,
    /// A shareable disk is in use, and has no backup within the recovery point objective of one of its schedules.
    pub is_overdue: bool,
    /// Why it cannot be backed up now, or why its last backup failed.
    #[schema(required = true)]
    pub error: Option<String>,
}

impl ObjectBackupStatus {
    /// Those without a current backup come first.
    pub fn all(state: &State, now_ms: u64) -> Vec<ObjectBackupStatus> {
        let (index, overdue) = (BackupObjectIndex::new(state), state.overdue_shareable_disks(now_ms));
        let status = |object: BackupObject| Self::of(state, &index, object, overdue.contains(&object));
        let mut statuses: Vec<_> = index.all_objects().into_iter().map(status).collect();
        statuses.sort_by(|a, b| a.is_current.cmp(&b.is_current).then_with(|| natural::cmp(&a.name, &b.name)));
        statuses
    }

    fn of(state: &State, index: &BackupObjectIndex<'_>, object: BackupObject, is_overdue: bool) -> ObjectBackupStatus {
        let protections = || state.object_protections_of(object);
        let backups = protections().filter_map(|(repository, it)| Some((repository, it.last.as_ref()?)));
        let backups = backups.filter(|(repository, _)| !state.unreadable_repositories.contains(*repository));
        let last = backups.max_by_key(|(_, last)| (last.is_current, last.at_ms));
        let (is_current, is_lost) = (last.is_some_and(|(_, last)| last.is_current), state.is_object_lost(object));
        let blocker = if is_current && !is_lost { None } else { index.backup_blocker(object) };
        let failure = protections().filter(|(_, it)| !it.is_current()).filter_map(|(_, it)| it.failure.clone()).max();
        let unreadable_error =
            || protections().find_map(|(repository, _)| super::status::unreadable_error(state, repository));
        let name = object.name(state).or_else(|| protections().next().map(|(_, it)| it.name.clone()));
        ObjectBackupStatus {
            object,
            name: name.unwrap_or_else(|| object.to_string()),
            is_lost,
            schedules: state.object_schedules_of(object).map(|(name, _)| name.clone()).collect(),
            last: last.map(|(repository, last)| LastBackupView {
                id: last.id.clone(),
                repository: repository.clone(),
                at: time::of_ms(last.at_ms),
                consistency: Consistency::Stopped,
            }),
            is_current,
            is_overdue,
            error: blocker.or(failure.map(|(_, why)| why)).or_else(unreadable_error),
        }
    }
}

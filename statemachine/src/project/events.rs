//! The object and the project of an event.

use std::collections::BTreeMap;

use super::OwnedObject;
use crate::collect::CollectMap;
use crate::event::Event;
use crate::ids::{ProjectId, Seq, VmId};
use crate::state::State;

impl OwnedObject {
    /// The object that the event creates or replaces.
    pub(crate) fn defined_by(event: &Event) -> Option<OwnedObject> {
        Some(match event {
            Event::VmDefined(e) => Self::Vm(e.vm),
            Event::DiskDefined(e) => Self::Disk(e.disk),
            Event::TemplateDefined(e) => Self::template(&e.definition.name),
            Event::PoolDefined(e) => Self::pool(&e.name),
            Event::NetworkDefined(e) => Self::network(&e.name),
            Event::PhysicalNetworkDefined(e) => Self::network(&e.name),
            Event::SecurityGroupDefined(e) => Self::security_group(&e.name),
            Event::FloatingIpCreated(e) => Self::FloatingIp(e.ip),
            Event::BackupScheduleDefined(e) => Self::BackupSchedule(e.name.clone()),
            Event::JobOrdered(e) => Self::Job(e.job),
            Event::BackupTaskOrdered(e) => Self::BackupTask(e.task),
            Event::ObjectBackupOrdered(e) => Self::BackupTask(e.task),
            _ => return None,
        })
    }

    /// The object that the event removes. A template stays while it has other versions.
    pub(crate) fn removed_by(event: &Event) -> Option<OwnedObject> {
        Some(match event {
            Event::VmDeleted(e) => Self::Vm(e.vm),
            Event::DiskRemoved(e) => Self::Disk(e.disk),
            Event::TemplateDomainLost(e) => Self::template(&e.name),
            Event::TemplateRemoved(e) => Self::template(&e.name),
            Event::PoolRemoved(e) => Self::pool(&e.name),
            Event::NetworkRemoved(e) => Self::network(&e.name),
            Event::SecurityGroupRemoved(e) => Self::security_group(&e.name),
            Event::FloatingIpRemoved(e) => Self::FloatingIp(e.ip),
            Event::BackupScheduleRemoved(e) => Self::BackupSchedule(e.name.clone()),
            _ => return None,
        })
    }

    fn subject_of(event: &Event) -> Option<OwnedObject> {
        let vm =
            || event.entities().iter().find_map(|it| it.strip_prefix("vm/")?.parse().ok()).map(|id| Self::Vm(VmId(id)));
        match event {
            // These can name other tenants: as the caller, or in the scheduler's reasons.
            Event::RequestFailed(_) | Event::VmPlaced(_) | Event::MigrationStarted(_) => None,
            Event::JobProgressed(e) => Some(Self::Job(e.job)),
            Event::JobEnded(e) => Some(e.vm.map_or(Self::Job(e.job), Self::Vm)),
            Event::BackupTaskAdvanced(e) => Some(Self::BackupTask(e.task)),
            Event::BackupTaskOptionSet(e) => Some(Self::BackupTask(e.task)),
            Event::BackupGroupOrdered(e) => Some(Self::BackupTask(e.group)),
            Event::BackupGroupAdvanced(e) => Some(Self::BackupTask(e.group)),
            Event::BackupGroupHeld(e) => Some(Self::BackupTask(e.group)),
            Event::BackupScheduleGroupingChanged(e) => Some(Self::BackupSchedule(e.name.clone())),
            Event::ObjectBackupCompleted(e) => Some(Self::BackupTask(e.task)),
            Event::ObjectBackupFailed(e) => Some(Self::BackupTask(e.task)),
            Event::PoolTpmPolicyChanged(e) => Some(Self::pool(&e.name)),
            Event::ExtendedRulesDefined(e) => Some(Self::security_group(&e.name)),
            Event::DiskOverwriteBegan(e) => Some(Self::Disk(e.disk)),
            Event::DiskRecreated(e) => Some(Self::Disk(e.disk)),
            Event::DiskSettingsChanged(e) => Some(Self::Disk(e.disk)),
            _ => Self::defined_by(event).or_else(|| Self::removed_by(event)).or_else(vm),
        }
    }
}

impl State {
    /// The project of each event of batch `seq`, which this state has applied. `None` means the site, which also owns the
    /// events between the creation and the deletion of an object that no longer exists.
    pub fn projects_of_events(&self, seq: Seq, events: &[Event]) -> Vec<Option<ProjectId>> {
        let changes = events.iter().filter_map(|event| match event {
            Event::OwnerChanged(e) => Some((&e.object, e.to.or(e.from))),
            _ => None,
        });
        let changed_owners: BTreeMap<_, _> = changes.collect_map();
        let project_of = |event: &Event| match event {
            Event::ProjectDefined(e) => Some(e.project),
            Event::OwnerChanged(e) => e.to.or(e.from),
            Event::QuotaChanged(e) => Some(ProjectId::from(e.cluster)),
            _ => {
                let object = OwnedObject::subject_of(event)?;
                // A pool without a recorded owner may be a deleted one of another project, or have its name.
                let has_id = !matches!(object, OwnedObject::Pool(_));
                let is_current = self.owners.get(&object).map_or(has_id, |it| it.since <= seq);
                changed_owners.get(&object).copied().unwrap_or_else(|| self.owner_of(&object).filter(|_| is_current))
            }
        };
        events.iter().map(project_of).collect()
    }
}

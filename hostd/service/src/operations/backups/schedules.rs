//! Backup schedules, and the status of all VMs.

use std::collections::BTreeSet;

use hostd_api::Problem;
use hostd_api::backup::{BackupScheduleBody, BackupScheduleView, BackupStatus, BackupSummary, VmBackupStatus};
use hostd_api::problem::Code;
use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::write::WriteResponse;
use jiff::tz::TimeZone;
use statemachine::backup::BackupSchedule;
use statemachine::command::BackupCommand;
use statemachine::project::OwnedObject;
use statemachine::{State, VmId, names};

use crate::operations::project_access::OwnerFilter;
use crate::operations::{Reader, Writer};

pub async fn list(reader: &Reader, query: &ReadQuery) -> Result<List<BackupScheduleView>, Problem> {
    let to_owned_object = |it: &BackupScheduleView| OwnedObject::BackupSchedule(it.name.clone());
    reader
        .list(query, |state| {
            OwnerFilter::new(reader.caller, reader.project, state)
                .retain(BackupScheduleView::all(state), to_owned_object)
        })
        .await
}

pub async fn status(reader: &Reader, query: &ReadQuery) -> Result<Item<BackupStatus>, Problem> {
    let view = |state: &State| -> Result<_, Problem> {
        let (mut status, filter) = (
            BackupStatus::of(state, reader.host.member.now_ms()),
            OwnerFilter::new(reader.caller, reader.project, state),
        );
        status.site.repositories.retain(|_| filter.roles.is_none());
        status.vms.retain(|vm| filter.is_visible(&OwnedObject::Vm(vm.id)));
        status.templates.retain(|name| filter.is_visible(&OwnedObject::template(name)));
        status
            .other_disks
            .retain(|name| state.find_disk(name).is_some_and(|id| filter.is_visible(&OwnedObject::Disk(id))));
        Ok(status)
    };
    reader.item(query, view).await
}

pub async fn coverage(reader: &Reader, query: &ReadQuery) -> Result<List<VmBackupStatus>, Problem> {
    let Item { applied_seq, item } = status(reader, query).await?;
    Ok(List { applied_seq, items: item.vms })
}

pub async fn summary(reader: &Reader, query: &ReadQuery) -> Result<Item<BackupSummary>, Problem> {
    let Item { applied_seq, item } = status(reader, query).await?;
    Ok(Item { applied_seq, item: item.into() })
}

pub async fn set(writer: &Writer, name: String, body: BackupScheduleBody) -> Result<WriteResponse, Problem> {
    let BackupScheduleBody { repository, all, vms, tags, excluded, timing, zone, keep, rpo_minutes, drill, group } =
        body;
    let definition = BackupSchedule {
        repository: names::to_nfc(&repository),
        all,
        vms: vm_ids(writer, &vms).await?,
        tags,
        excluded: vm_ids(writer, &excluded).await?,
        timing,
        zone: zone_name(zone)?,
        keep,
        rpo_minutes: rpo_minutes.unwrap_or_else(|| timing.default_rpo_minutes()),
        since_ms: 0,
        drill,
    };
    let command = match group {
        true => BackupCommand::GroupScheduleSet { name, definition },
        false => BackupCommand::ScheduleSet { name, definition },
    };
    writer.write(command.into()).await
}

pub(super) async fn vm_ids(writer: &Writer, names: &[String]) -> Result<BTreeSet<VmId>, Problem> {
    let mut ids = BTreeSet::new();
    for name in names {
        ids.insert(writer.resolve_vm(name).await?);
    }
    Ok(ids)
}

pub(super) fn zone_name(requested: Option<String>) -> Result<String, Problem> {
    let unknown = |_| {
        Problem::new(Code::BadRequest, "the time zone is not in this host's database")
            .with_field("time zone")
            .action("use a name such as Europe/Berlin, and check that the package tzdata is installed")
    };
    let zone = requested.map_or_else(|| Ok(TimeZone::system()), |name| TimeZone::get(name.trim())).map_err(unknown)?;
    Ok(zone.iana_name().unwrap_or("UTC").to_owned())
}

pub async fn remove(writer: &Writer, name: &str) -> Result<WriteResponse, Problem> {
    writer.reject_other_projects_object(OwnedObject::BackupSchedule(names::to_nfc(name)), name).await?;
    writer.write(BackupCommand::ScheduleRemove { name: names::to_nfc(name) }.into()).await
}

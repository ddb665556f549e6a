//! The backups of a group of VMs: creating them, and choosing one for a restore.

use std::collections::BTreeSet;

use hostd_api::backup::{BackupGroupCreate, LedgerEntryView};
use hostd_api::display::printable;
use hostd_api::read::ReadQuery;
use hostd_api::routes;
use statemachine::names;

use super::tables::describe_backup_result;
use crate::commands::Context;
use crate::exit::Failure;
use crate::output;

pub(crate) async fn create(context: &Context, body: BackupGroupCreate) -> Result<(), Failure> {
    let response = context.client.call(routes::backup_groups_create_group(&body)).await?;
    for vm in &body.vms {
        super::warn_of_excluded_disks(context, vm).await?;
    }
    let (id, min_seq) = (response.seq.to_string(), Some(response.seq));
    if context.wait_options.no_wait {
        let queued = format!("backup group {id} queued; follow it with `quorate backup tasks`");
        return output::print_result(context.format, &response, &queued);
    }
    // The first task has the id of the group. Once it has succeeded, all the others exist.
    super::wait(context, response.seq.0, min_seq).await?;
    let query = ReadQuery { min_seq, ..ReadQuery::default() };
    let mut tasks = context.client.call(routes::backup_tasks_group_list_group_tasks(&id).query(&query)).await?;
    for task in &mut tasks.items {
        *task = super::wait(context, task.id, min_seq).await?;
    }
    let mut lines: Vec<_> = tasks.items.iter().map(describe_backup_result).collect();
    lines.push(format!("backup group {id} is complete; restore each VM with `quorate backup restore VM --group {id}`"));
    output::print_result(context.format, &tasks, &lines.join("\n"))
}

pub(crate) fn is_in_group(entry: &LedgerEntryView, group: u64) -> bool {
    entry.group.is_some_and(|it| it.id == group)
}

/// The backup of `vm` among `entries`, which are those of all VMs. Fails unless every member of the group can be
/// restored. `existing` is the id of the VM that has the name now.
pub(crate) fn choose<'a>(
    entries: &'a [LedgerEntryView],
    group: u64,
    vm: &str,
    existing_vm_id: Option<&str>,
) -> Result<&'a LedgerEntryView, Failure> {
    let (vm, hint) = (names::to_nfc(vm), format!("see `quorate backup list --group {group}`"));
    let usable = || entries.iter().filter(|it| is_in_group(it, group) && it.salvaged_from.is_none());
    let has_id = |it: &LedgerEntryView| existing_vm_id == Some(it.backup.vm_id.as_str()) || it.backup.vm_id == vm;
    // The name may have belonged to another member at the time of the backup.
    let is_known_by_id = usable().any(has_id);
    let vm_entries: Vec<_> =
        usable().filter(|it| if is_known_by_id { has_id(it) } else { it.backup.vm == vm }).collect();
    let Some(chosen) = vm_entries.iter().copied().min_by_key(|it| (it.backup.damaged, it.original.is_some())) else {
        return Err(Failure::NotFound(format!("VM {} has no backup in group {group}; {hint}", printable(&vm))));
    };
    // Another site, or another history of this one, may have used the same id.
    let is_same_point_in_time =
        |it: &LedgerEntryView| it.backup.site == chosen.backup.site && it.backup.at == chosen.backup.at;
    if !vm_entries.iter().copied().all(is_same_point_in_time) {
        return Err(Failure::Usage(format!("several groups have the ID {group}; choose with --backup, {hint}")));
    }
    let intact: BTreeSet<_> =
        usable().filter(|it| is_same_point_in_time(it) && !it.backup.damaged).map(|it| &it.backup.vm_id).collect();
    let (intact_count, group_size) = (intact.len(), chosen.group.map_or(0, |it| it.size as usize));
    if intact_count < group_size {
        return Err(Failure::OperationFailed(format!(
            "backup group {group} is incomplete: only {intact_count} of its {group_size} VMs have an intact backup; choose another \
             group, or restore single VMs with --backup, {hint}"
        )));
    }
    Ok(chosen)
}

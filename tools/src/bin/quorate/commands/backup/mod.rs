//! `quorate backup ...`.

pub(crate) mod args;
mod choice;
mod drill;
mod group;
mod guest_files;
pub(crate) mod ledger;
mod object;
pub(crate) mod repository;
mod restore_lost;
pub(crate) mod tables;

use std::time::Duration;

use hostd_api::backup::{
    BackupCreate, BackupGroupCreate, BackupKind, BackupPatch, BackupRestore, BackupScheduleBody, BackupScheduleView,
    BackupTaskView, RestoreMode, RestoreResponse,
};
use hostd_api::display::{format_local_time, printable};
use hostd_api::read::{Item, ReadQuery};
use hostd_api::routes;
use hostd_api::write::WriteResponse;
use statemachine::Seq;
use statemachine::backup::BackupTiming;

use self::args::{BackupCommand, BackupRestoreArgs, BackupScheduleArgs, BackupScheduleCommand, InRepository};
use self::ledger::copy_jobs_table;
use self::tables::{
    backup_objects_table, describe_backup_result, describe_backup_work, format_timing, short_backup_id,
};
use super::Context;
use crate::args::unique_pairs;
use crate::commands::job::{self, JobSummary, print_success};
use crate::commands::vm::tpm;
use crate::common::listed;
use crate::exit::Failure;
use crate::output::{self, Show};

pub(crate) async fn run(context: &Context, command: BackupCommand) -> Result<(), Failure> {
    let (client, format) = (&context.client, context.format);
    match command {
        BackupCommand::Status => {
            let status = client.call(routes::backup_status_status()).await?;
            // Only users with a role on the site see the copy jobs.
            let copies = repository::list_settings(context).await.map(|it| copy_jobs_table(&it.items));
            let objects = backup_objects_table(&object::status(context).await?);
            let text = format!("{}{objects}{}", status.table(), copies.unwrap_or_default());
            output::print_result(format, &status, text.trim_end())
        }
        BackupCommand::Create { vm, others: other_vms, group: true, place: repository_option, full, .. } => {
            let body = BackupGroupCreate {
                vms: [vec![vm], other_vms].concat(),
                repository: repository_option.repository,
                full,
            };
            group::create(context, body).await
        }
        BackupCommand::Create { vm, kind, place: repository_option, .. } if kind != BackupKind::Vm => {
            let response = object::create(context, kind, &vm, repository_option.repository).await?;
            wait_and_report(context, &response).await
        }
        BackupCommand::Create { vm, place: repository_option, full, .. } => {
            let body = BackupCreate { repository: repository_option.repository, full };
            let response = client.call(routes::vms_backups_create(&vm, &body)).await?;
            warn_of_excluded_disks(context, &vm).await?;
            wait_and_report(context, &response).await
        }
        BackupCommand::List { vm, repository, removed, group } => {
            ledger::list(context, vm, repository, removed, group).await
        }
        BackupCommand::Show { backup, place: repository_option } => {
            ledger::show(context, &resolve_repository(context, repository_option).await?, &backup).await
        }
        BackupCommand::Set { backup, place: repository_option, protected, note } => {
            let response = client
                .call(routes::repositories_backups_change_backup(
                    &resolve_repository(context, repository_option).await?,
                    &backup,
                    &BackupPatch { note, protected },
                ))
                .await?;
            print_success(context, &response, &format!("backup {backup} updated"))
        }
        BackupCommand::Verify { backup, place: repository_option } => {
            let response = client
                .call(routes::repositories_backups_verify_verify_backup(
                    &resolve_repository(context, repository_option).await?,
                    &backup,
                ))
                .await?;
            wait_and_report_message(context, &response, Some(&format!("backup {backup} verified, no damage"))).await
        }
        BackupCommand::Restore(args) if args.kind != BackupKind::Vm => object::restore(context, args).await,
        BackupCommand::Restore(args) => restore(context, args).await,
        BackupCommand::Resume { vm } => {
            let response = client.call(routes::vms_resume_restore(&vm)).await?;
            job::wait_and_report(context, &response, &format!("the live restore of VM {vm} is complete")).await
        }
        BackupCommand::Repository(command) => repository::run(context, command).await,
        BackupCommand::Drill(args) => drill::run(context, args).await,
        BackupCommand::Delete { backup, place: repository_option } => {
            let request = routes::repositories_backups_remove_backup(
                &resolve_repository(context, repository_option).await?,
                &backup,
            );
            print_success(context, &client.call(request).await?, &format!("backup {backup} deleted"))
        }
        BackupCommand::Schedule(BackupScheduleCommand::Show { name }) => {
            listed::show::<BackupScheduleView>(context, &name).await
        }
        BackupCommand::Schedule(BackupScheduleCommand::List) => {
            output::show(format, &client.call(routes::backup_schedules_list_schedules()).await?)
        }
        BackupCommand::Schedule(BackupScheduleCommand::Create(args)) => {
            listed::check_name_unused::<BackupScheduleView>(context, &args.name).await?;
            set_schedule(context, *args).await
        }
        BackupCommand::Schedule(BackupScheduleCommand::Set(args)) => set_schedule(context, *args).await,
        BackupCommand::Schedule(BackupScheduleCommand::Preview { name, keep }) => {
            ledger::preview(context, &name, keep).await
        }
        BackupCommand::Schedule(BackupScheduleCommand::Delete { schedule }) => {
            let response = client.call(routes::backup_schedules_remove_schedule(&schedule)).await?;
            print_success(context, &response, &format!("backup schedule {schedule} deleted; its backups stay"))
        }
        BackupCommand::RestoreLost(args) => restore_lost::restore_lost(context, args).await,
        BackupCommand::Files(args) => guest_files::list(context, args).await,
        BackupCommand::Extract { source, file } => guest_files::extract(context, source, &file).await,
        BackupCommand::Tasks { all } => {
            let mut tasks = client.call(routes::backup_tasks_list_tasks()).await?;
            tasks.items.retain(|task| all || !task.has_ended());
            output::show(format, &tasks)
        }
        BackupCommand::Wait { task } => {
            let task = wait(context, task, None).await?;
            output::print_result(format, &task, &describe_backup_result(&task))
        }
        BackupCommand::Cancel { task } => {
            let current = client.call(routes::backup_tasks_show_task(&task.to_string())).await?;
            let result = if current.item.has_ended() { "had already ended" } else { "is canceled" };
            let response = client.call(routes::backup_tasks_cancel_cancel_task(&task.to_string())).await?;
            print_success(context, &response, &format!("backup task {task} {result}"))
        }
    }
}

pub(crate) async fn warn_of_excluded_disks(context: &Context, vm: &str) -> Result<(), Failure> {
    let Item { item, .. } = context.client.call(routes::vms_show(vm)).await?;
    for disk in item.spec.disks.iter().filter(|disk| disk.is_excluded_from_backups()) {
        let why = if disk.no_backup { "excluded" } else { "shareable or read-only" };
        output::warn(&format!("warning: disk {} is {why}, and is not backed up with the VM", printable(&disk.id)));
    }
    Ok(())
}

pub(crate) async fn repository_names(context: &Context, chosen: Option<String>) -> Result<Vec<String>, Failure> {
    let names: Vec<_> = match chosen {
        Some(name) => vec![name],
        None => repository::list(context).await?.items.into_iter().map(|it| it.name).collect(),
    };
    match names.is_empty() {
        true => Err(Failure::NotFound(
            "the site has no backup repository; run `quorate backup repository create`".to_owned(),
        )),
        false => Ok(names),
    }
}

pub(crate) async fn resolve_repository(context: &Context, repository_option: InRepository) -> Result<String, Failure> {
    match &repository_names(context, repository_option.repository).await?[..] {
        [only] => Ok(only.clone()),
        several => Err(Failure::Usage(format!("choose one of {} with --repository", several.join(", ")))),
    }
}

async fn restore(context: &Context, args: BackupRestoreArgs) -> Result<(), Failure> {
    let (vm, by_id) = (Some(args.vm.clone()), args.backup.is_some());
    let backups = ledger::list_restorable(context, vm, args.repository.clone(), by_id).await?;
    let existing_vm_id = match context.client.call(routes::vms_show(&args.vm)).await {
        Err(error) if error.is_not_found() => None,
        response => Some(response?.item.id.to_string()),
    };
    if existing_vm_id.is_some() && args.copy.is_none() && !args.overwrite {
        let why = "restore a copy with --as NAME, or replace its disk contents with --overwrite";
        return Err(Failure::OperationFailed(format!("VM {} exists; {why}", args.vm)));
    }
    let (mut backup, notes) = match args.group {
        Some(group) => {
            let entries = ledger::list_all(context, args.repository.clone()).await?;
            let chosen = group::choose(&entries, group, &args.vm, existing_vm_id.as_deref())?.backup.clone();
            let is_of_another_vm = existing_vm_id.as_ref().is_some_and(|id| *id != chosen.vm_id);
            let warning = is_of_another_vm.then(|| choice::other_vm_warning(&args)).transpose()?;
            (chosen, Vec::from_iter(warning))
        }
        None => {
            let candidates = choice::candidates(context, &backups.items, existing_vm_id.as_deref(), &args).await?;
            choice::choose_backup(candidates, existing_vm_id.as_deref(), &args)?
        }
    };
    if args.backup.is_none() && args.group.is_none() {
        backup = choice::newest_backup(context, &backup, args.repository.clone()).await?;
        choice::check_project(context, &backup).await?;
    }
    if args.salvage {
        backup = ledger::salvage(context, &backup).await?;
    }
    notes.iter().for_each(|note| output::warn(&format!("warning: {}", printable(note))));
    let BackupRestoreArgs { vm, copy, keep_tpm, overwrite, disk, storage, cluster, network, live, .. } = args;
    let (mode, name) = match copy {
        Some(name) => (RestoreMode::Copy, name),
        None if overwrite => (RestoreMode::Overwrite, vm),
        None if vm == backup.vm_id => (RestoreMode::Recreate, backup.vm.clone()),
        None => (RestoreMode::Recreate, vm),
    };
    let networks = unique_pairs("--network", network).map_err(Failure::Usage)?;
    let body =
        BackupRestore { mode, name: Some(name.clone()), cluster, storage, networks, disks: disk, live, keep_tpm };
    let RestoreResponse { write, warnings } = context
        .client
        .call(routes::repositories_backups_restore_restore_backup(&backup.repository, &backup.id, &body))
        .await?;
    if body.mode == RestoreMode::Copy && !keep_tpm {
        tpm::warn_of_keys(context, &name, write.seq).await;
    }
    warnings.iter().for_each(|warning| output::warn(&format!("warning: {}", printable(warning))));
    let (id, at) = (short_backup_id(&backup.id), format_local_time(backup.at));
    if live {
        output::advise(context.format, &printable(&format!("VM {name} starts now, while its data is copied")));
    }
    if live && overwrite {
        let job = write.seq;
        let advice = format!(
            "snapshot before-restore-{job} keeps its old disks until the copy is complete; to return to them, stop the \
             VM, and run `quorate job cancel {job}` and `quorate snapshot restore {name} before-restore-{job}`"
        );
        output::advise(context.format, &printable(&advice));
    }
    let state = if live { "it no longer depends on the repository" } else { "it is stopped" };
    job::wait_and_report(context, &write, &printable(&format!("VM {name} restored from backup {id} of {at}; {state}")))
        .await
}

async fn set_schedule(context: &Context, args: BackupScheduleArgs) -> Result<(), Failure> {
    let BackupScheduleArgs {
        name,
        place: repository_option,
        all,
        vm,
        tag,
        exclude,
        daily,
        interval,
        zone,
        keep,
        rpo,
        group,
        drills,
    } = args;
    let minutes = |duration: Duration| u32::try_from(duration.as_secs() / 60).unwrap_or(u32::MAX);
    let body = BackupScheduleBody {
        repository: resolve_repository(context, repository_option).await?,
        all,
        vms: vm,
        tags: tag.into_iter().collect(),
        excluded: exclude,
        timing: daily.unwrap_or(BackupTiming::Every { minutes: interval.map_or(0, minutes) }),
        zone,
        keep,
        rpo_minutes: rpo.map(minutes),
        drill: drills.into_schedule(),
        group,
    };
    let response = context.client.call(routes::backup_schedules_set_schedule(&name, &body)).await?;
    let query = ReadQuery { min_seq: Some(response.seq), ..ReadQuery::default() };
    let schedules = context.client.call(routes::backup_schedules_list_schedules().query(&query)).await?;
    let saved = schedules.items.iter().find(|it| it.name == statemachine::names::to_nfc(&name));
    let details = saved.map(|it| format!(": {} {}", output::pluralize(it.selected as u64, "VM"), format_timing(it)));
    print_success(context, &response, &format!("backup schedule {name} saved{}", details.unwrap_or_default()))
}

/// Completes a command that ordered a task.
pub(crate) async fn wait_and_report(context: &Context, response: &WriteResponse) -> Result<(), Failure> {
    wait_and_report_message(context, response, None).await
}

/// `done_message` replaces the description of the task's result.
pub(crate) async fn wait_and_report_message(
    context: &Context,
    response: &WriteResponse,
    done_message: Option<&str>,
) -> Result<(), Failure> {
    if context.wait_options.no_wait {
        let queued = format!("backup task {0} queued; follow it with `quorate backup wait {0}`", response.seq);
        return output::print_result(context.format, response, &queued);
    }
    let task = wait(context, response.seq.0, Some(response.seq)).await?;
    output::print_result(context.format, &task, &done_message.map_or_else(|| describe_backup_result(&task), printable))
}

/// A copy is the first step of its repository's retention task, whose description does not mention it.
pub(crate) async fn wait_and_report_copy(
    context: &Context,
    response: &WriteResponse,
    repository: &str,
) -> Result<(), Failure> {
    if context.wait_options.no_wait {
        return wait_and_report(context, response).await;
    }
    let task =
        wait_with_title(context, response.seq.0, Some(response.seq), |it| format!("copy to {}", it.repository)).await?;
    let message = format!("repository {repository} has all copies that its retention keeps");
    output::print_result(context.format, &task, &printable(&message))
}

/// Polls the task until it ends.
pub(crate) async fn wait(context: &Context, id: u64, min_seq: Option<Seq>) -> Result<BackupTaskView, Failure> {
    wait_with_title(context, id, min_seq, describe_backup_work).await
}

async fn wait_with_title(
    context: &Context,
    id: u64,
    min_seq: Option<Seq>,
    describe: fn(&BackupTaskView) -> String,
) -> Result<BackupTaskView, Failure> {
    let summarize = |task: &BackupTaskView| JobSummary {
        title: format!("backup task {} ({})", task.id, describe(task)),
        status: task.status,
        progress: task.progress,
        detail: task.detail.clone(),
    };
    job::follow(context, &routes::backup_tasks_show_task(&id.to_string()), min_seq, summarize).await
}

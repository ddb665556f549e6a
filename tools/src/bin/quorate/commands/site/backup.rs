//! `quorate site backup` and `quorate site resume`.

use hostd_api::read::ReadQuery;
use hostd_api::routes;

use crate::commands::backup::tables::site_backup_table;
use crate::commands::{Context, job};
use crate::exit::Failure;
use crate::output;
use crate::wait::{PollResult, spinner, until_without_retry};

pub(crate) async fn back_up(context: &Context) -> Result<(), Failure> {
    let response = context.client.call(routes::site_backup_back_up_site()).await?;
    let query = ReadQuery { min_seq: Some(response.seq), ..ReadQuery::default() };
    if context.wait_options.no_wait {
        return job::print_success(context, &response, "site backup requested; follow it with `quorate backup status`");
    }
    let poll = || async {
        let status = context.client.call(routes::site_backup_show_site_backup().query(&query)).await?;
        let pending = status.item.repositories.iter().find(|it| it.is_pending);
        let step = pending.map(|it| format!("writing to repository {}", it.repository));
        Ok(step.map_or(PollResult::Done(status), PollResult::Pending))
    };
    let subject = "the site backup";
    let status = until_without_retry(
        &output::progress(context.format, spinner(subject)),
        subject,
        context.wait_options.timeout,
        poll,
    )
    .await?;
    output::print_result(context.format, &status, site_backup_table(&status.item).trim_end())?;
    let Some(failed) = status.item.repositories.iter().find(|it| it.error.is_some()) else { return Ok(()) };
    let why = format!("the site backup in {} has an error; see its status above", failed.repository);
    Err(Failure::OperationFailed(why))
}

pub(crate) async fn resume(context: &Context) -> Result<(), Failure> {
    let response = context.client.call(routes::site_resume_resume_site()).await?;
    let status = context.client.call(routes::backup_status_status()).await?;
    if let count @ 1.. = status.item.vms.iter().filter(|vm| vm.has_lost_disks).count() {
        let vms = output::pluralize(count as u64, "VM");
        output::warn(&format!("warning: the disks of {vms} are still missing; see `quorate backup status`"));
    }
    job::print_success(context, &response, "schedules, pools, webhooks and backups are running")
}

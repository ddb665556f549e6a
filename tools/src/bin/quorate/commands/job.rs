//! `quorate job ...`, and waiting for the jobs that other commands queue.

use std::cell::Cell;

use clap::Subcommand;
use hostd_api::read::{Consistency, Item, List, ReadQuery};
use hostd_api::routes::{self, Request};
use hostd_api::storage::{JobStatus, JobView};
use hostd_api::write::WriteResponse;
use hostd_client::client::ClientError;
use indicatif::{ProgressBar, ProgressStyle};
use serde::de::DeserializeOwned;
use statemachine::Seq;
use statemachine::storage::Progress;

use super::Context;
use crate::commands::task::parse_job_id;
use crate::common::listed;
use crate::exit::Failure;
use crate::output::{self, Table, Tabular, format_local_time, or_dash, rows, serialized_name};
use crate::wait::{PollResult, spinner, until_without_retry};

#[derive(Debug, Subcommand)]
pub(crate) enum JobCommand {
    /// List active jobs
    #[command(after_help = "Example:\n  quorate job list --all")]
    List {
        /// Include the last 512 finished jobs
        #[arg(long)]
        all: bool,
    },
    /// Show a job
    #[command(after_help = "Example:\n  quorate job show 412")]
    Show { job: String },
    /// Wait for a job to finish
    #[command(after_help = "Example:\n  quorate job wait 412")]
    Wait {
        #[arg(value_parser = parse_job_id)]
        job: u64,
    },
    /// Cancel a job and remove its partial results
    #[command(after_help = "Example:\n  quorate job cancel 412")]
    Cancel {
        #[arg(value_parser = parse_job_id)]
        job: u64,
    },
}

pub(crate) async fn run(context: &Context, command: JobCommand) -> Result<(), Failure> {
    match command {
        JobCommand::Show { job } => show(context, &job).await,
        JobCommand::List { all } => {
            let mut jobs = context.client.call(routes::jobs_list()).await?;
            jobs.items.retain(|job| all || !job.has_ended());
            output::show(context.format, &jobs)
        }
        JobCommand::Wait { job } => {
            let finished_job = follow(context, &routes::jobs_show(&job.to_string()), None, summarize_job).await?;
            output::print_result(context.format, &finished_job, &format!("job {job} is done"))
        }
        JobCommand::Cancel { job } => {
            output::print_result(context.format, &cancel(context, job).await?, &format!("job {job} has ended"))
        }
    }
}

async fn show(context: &Context, job: &str) -> Result<(), Failure> {
    let item = match (listed::find::<JobView>(context, job).await, job.trim_start_matches("job-").parse::<u64>()) {
        (Err(not_found @ Failure::NotFound(_)), Ok(id)) => {
            read_with_linearizable_retry(context, &routes::jobs_show(&id.to_string()), None)
                .await
                .map_err(|error| if error.is_not_found() { not_found } else { error.into() })
        }
        (item, _) => item,
    };
    listed::show_item(context, item?)
}

pub(crate) async fn cancel(context: &Context, job: u64) -> Result<WriteResponse, Failure> {
    Ok(context.client.call(routes::jobs_cancel(&job.to_string())).await?)
}

pub(crate) fn progress_bar(context: &Context, label: String, bytes: u64) -> ProgressBar {
    output::progress(context.format, ProgressBar::new(bytes).with_message(label).with_style(bar_style()))
}

pub(crate) fn bar_style() -> ProgressStyle {
    ProgressStyle::with_template("{msg} {wide_bar} {binary_bytes} of {binary_total_bytes}, {eta} left")
        .unwrap_or_else(|_| ProgressStyle::default_bar())
}

/// The fields that storage jobs and backup tasks have in common.
pub(crate) struct JobSummary {
    pub title: String,
    pub status: JobStatus,
    pub progress: Progress,
    pub detail: Option<String>,
}

/// Reads a job or a task. A host that lags, or has just restarted, may not have applied the write that queued it, so
/// without `min_seq` only a linearizable read can show that it does not exist.
pub(crate) async fn read_with_linearizable_retry<T: DeserializeOwned>(
    context: &Context,
    request: &Request<Item<T>, ReadQuery>,
    min_seq: Option<Seq>,
) -> Result<Item<T>, ClientError> {
    match context.client.call(request.clone().min_seq(min_seq)).await {
        Err(error) if error.is_not_found() && min_seq.is_none() => {
            let latest = ReadQuery { consistency: Some(Consistency::Linearizable), ..ReadQuery::default() };
            context.client.call(request.clone().query(&latest)).await
        }
        result => result,
    }
}

/// Polls a job or a backup task until it ends. A spinner stands in for the bar while the size is unknown.
pub(crate) async fn follow<T: DeserializeOwned>(
    context: &Context,
    request: &Request<Item<T>, ReadQuery>,
    min_seq: Option<Seq>,
    summarize: impl Fn(&T) -> JobSummary,
) -> Result<T, Failure> {
    let bar = &output::progress(context.format, spinner("waiting"));
    let (summarize, previous_detail) = (&summarize, &Cell::new(None::<String>));
    let poll = || async move {
        let Item { item, .. } = read_with_linearizable_retry(context, request, min_seq).await?;
        let JobSummary { title, status, progress, detail } = summarize(&item);
        let last_detail = previous_detail.replace(detail.clone());
        match (status, detail.as_deref()) {
            (JobStatus::Done, _) => return Ok(PollResult::Done(item)),
            (JobStatus::Failed, why) => {
                return Ok(PollResult::Failed(format!("{title} failed: {}", why.unwrap_or_default())));
            }
            (_, Some(why)) if last_detail != detail => {
                bar.suspend(|| output::advise(context.format, &format!("{title}: {why}")));
            }
            _ => {}
        }
        if progress.total_bytes > 0 {
            bar.set_style(bar_style());
            bar.set_length(progress.total_bytes);
            bar.set_position(progress.done_bytes);
        }
        Ok(PollResult::Pending(title))
    };
    until_without_retry(bar, "the task", context.wait_options.timeout, poll).await
}

fn summarize_job(job: &JobView) -> JobSummary {
    JobSummary {
        title: format!("job {} ({} {})", job.id, job.kind.name(), job.subject),
        status: job.status,
        progress: job.progress,
        detail: job.detail.clone(),
    }
}

/// Waits for the job queued by the write at `seq`. A write that changed nothing has no job.
pub(crate) async fn wait(context: &Context, seq: Seq) -> Result<(), Failure> {
    let (id, has_existed) = (seq.to_string(), Cell::new(false));
    let summarize = |job: &JobView| {
        has_existed.set(true);
        summarize_job(job)
    };
    match follow(context, &routes::jobs_show(&id), Some(seq), summarize).await {
        Err(Failure::Client(error)) if error.is_not_found() && has_existed.get() => Err(Failure::OperationFailed(
            format!("job {id} has ended, but its result is not available; see `quorate events`"),
        )),
        Err(Failure::Client(error)) if error.is_not_found() => Ok(()),
        result => result.map(drop),
    }
}

/// Sends a request, and repeats it after each merge that blocks it. The site orders the merge of a backup's checkpoint
/// at a time of its own choosing, also between two requests of one command.
pub(crate) async fn call_after_merges<T: DeserializeOwned>(
    context: &Context,
    request: Request<T>,
) -> Result<T, Failure> {
    let mut awaited_job = None;
    loop {
        let result = context.client.call(request.clone()).await;
        let blocker = result.as_ref().err().and_then(blocking_merge);
        match blocker.filter(|job| awaited_job != Some(*job) && !context.wait_options.no_wait) {
            Some(job) => wait(context, *awaited_job.insert(job)).await?,
            None => return Ok(result?),
        }
    }
}

/// The ID of a job is the seq of the batch that queued it.
fn blocking_merge(error: &ClientError) -> Option<Seq> {
    let ClientError::Problem(problem) = error else { return None };
    problem.params.get("why.description").filter(|it| it.starts_with("merge"))?;
    problem.params.get("why.job")?.parse().ok().map(Seq)
}

/// The job that the batch at `seq` queued, if any.
pub(crate) async fn find(context: &Context, seq: Seq) -> Result<Option<JobView>, Failure> {
    let query = ReadQuery { min_seq: Some(seq), ..ReadQuery::default() };
    match context.client.call(routes::jobs_show(&seq.to_string()).query(&query)).await {
        Err(error) if error.is_not_found() => Ok(None),
        response => Ok(Some(response?.item)),
    }
}

/// Completes a command that queued a job: waits unless `--no-wait` is given, then prints the result.
pub(crate) async fn wait_and_report(context: &Context, response: &WriteResponse, message: &str) -> Result<(), Failure> {
    if context.wait_options.no_wait {
        return output::print_result(
            context.format,
            response,
            &format!("job {0} queued; follow it with `quorate job wait {0}`", response.seq),
        );
    }
    wait(context, response.seq).await?;
    print_success(context, response, message)
}

/// Prints the confirmation of a completed write, with its seq.
pub(crate) fn print_success(context: &Context, response: &WriteResponse, message: &str) -> Result<(), Failure> {
    output::print_result(context.format, response, &format!("{message} (seq {})", response.seq))
}

impl Tabular for List<JobView> {
    fn to_table(&self) -> Table {
        rows(&["JOB", "CREATED", "WHAT", "STATUS", "HOST", "DETAIL"], &self.items, |it| {
            let percent = it.progress.done_bytes.saturating_mul(100).checked_div(it.progress.total_bytes);
            let status =
                serialized_name(&it.status) + &percent.map(|percent| format!(" {percent} %")).unwrap_or_default();
            let description = format!("{} {}", it.kind.name(), it.subject);
            vec![
                it.id.to_string(),
                format_local_time(it.ordered),
                description,
                status,
                or_dash(it.host.as_ref()),
                it.detail.clone().unwrap_or_default(),
            ]
        })
    }
}

#[cfg(test)]
mod tests {
    use hostd_api::Problem;
    use statemachine::rejection::EntityKind;
    use statemachine::{Rejection, reasons};

    use super::*;

    #[test]
    fn only_a_merge_is_awaited() {
        let blocker = |description: &str| {
            let why = reasons::job_in_progress(&72, &description);
            let rejection = Rejection::StorageState { noun: EntityKind::Disk, name: "x3".to_owned(), why };
            blocking_merge(&ClientError::Problem(Problem::from(&rejection).into()))
        };
        assert_eq!(["merge x3", "merge", "move x3"].map(blocker), [Some(Seq(72)), Some(Seq(72)), None]);
    }
}

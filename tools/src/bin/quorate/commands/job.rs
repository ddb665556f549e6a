//! `quorate job ...`, and waiting for the jobs that other commands queue.

use std::time::Duration;

use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::{JobStatus, JobView};
use hostd_api::vm::EmptyBody;
use hostd_api::write::WriteAnswer;
use indicatif::{ProgressBar, ProgressStyle};
use statemachine::Seq;

use super::Context;
use crate::args::{Follow, JobCommand};
use crate::exit::Failure;
use crate::output;

pub async fn run(context: &Context, command: JobCommand) -> Result<(), Failure> {
    match command {
        JobCommand::List { all } => {
            let mut jobs: List<JobView> = context.client.get(&["v1", "jobs"], &()).await?;
            jobs.items.retain(|job| all || !job.is_over());
            output::show(context.format, &jobs)
        }
        JobCommand::Wait { job } => {
            output::done(context.format, &follow(context, job, None).await?, &format!("job {job} is done"))
        }
        JobCommand::Cancel { job } => {
            output::done(context.format, &cancel(context, job).await?, &format!("job {job} has ended"))
        }
    }
}

pub async fn cancel(context: &Context, job: u64) -> Result<WriteAnswer, Failure> {
    Ok(context.client.post(&["v1", "jobs", &job.to_string(), "cancel"], &EmptyBody {}).await?)
}

pub fn bar(context: &Context, what: String, bytes: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {binary_bytes} of {binary_total_bytes}, {eta} left");
    let bar =
        ProgressBar::new(bytes).with_message(what).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    output::progress(context.format, bar)
}

/// Polls the job until it ends. There is no timeout, because only the storage's result ends a job.
async fn follow(context: &Context, id: u64, min_seq: Option<Seq>) -> Result<JobView, Failure> {
    let (bar, query) = (bar(context, String::new(), 0), ReadQuery { min_seq, ..ReadQuery::default() });
    let (mut pause, mut last_detail) = (Duration::from_millis(10), None);
    loop {
        let Item::<JobView> { item: job, .. } = context.client.get(&["v1", "jobs", &id.to_string()], &query).await?;
        let what = format!("job {id} ({} {})", job.kind.name(), job.subject);
        match (job.status, &job.detail) {
            (JobStatus::Done, _) => return Ok(job),
            (JobStatus::Failed, why) => {
                return Err(Failure::OperationFailed(format!("{what} failed: {}", why.as_deref().unwrap_or_default())));
            }
            (_, Some(why)) if last_detail != job.detail => {
                bar.suspend(|| output::advise(context.format, &format!("{what}: {why}")))
            }
            _ => {}
        }
        if job.progress.total_bytes > 0 {
            bar.set_message(what);
            bar.set_length(job.progress.total_bytes);
            bar.set_position(job.progress.done_bytes);
        }
        last_detail = job.detail;
        tokio::time::sleep(pause).await;
        pause = (pause * 5 / 4).min(Duration::from_millis(250));
    }
}

/// Waits for the job queued by the write at `seq`. A write that changed nothing has no job.
pub async fn wait(context: &Context, seq: Seq) -> Result<(), Failure> {
    match follow(context, seq.0, Some(seq)).await {
        Err(Failure::Client(error)) if error.is_not_found() => Ok(()),
        ended => ended.map(drop),
    }
}

/// Completes a command that queued a job: waits unless `--no-wait` is given, then prints the result.
pub async fn finish(context: &Context, response: &WriteAnswer, follow: Follow, done: &str) -> Result<(), Failure> {
    if follow.no_wait {
        return output::done(
            context.format,
            response,
            &format!("job {0} queued; follow it with `quorate job wait {0}`", response.seq),
        );
    }
    wait(context, response.seq).await?;
    confirm(context, response, done)
}

/// Prints the confirmation of a completed write, with its seq.
pub fn confirm(context: &Context, response: &WriteAnswer, done: &str) -> Result<(), Failure> {
    output::done(context.format, response, &format!("{done} (seq {})", response.seq))
}

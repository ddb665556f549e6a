//! `quorate job ...`, and following the job that another command has ordered.

use std::time::Duration;

use hostd_api::read::{Item, List, ReadQuery};
use hostd_api::storage::{JobStatus, JobView};
use hostd_api::vm::NoBody;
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
            output::done(context.format, &cancel(context, job).await?, &format!("job {job} is over"))
        }
    }
}

pub async fn cancel(context: &Context, job: u64) -> Result<WriteAnswer, Failure> {
    Ok(context.client.post(&["v1", "jobs", &job.to_string(), "cancel"], &NoBody {}).await?)
}

pub fn bar(context: &Context, what: String, bytes: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {wide_bar} {binary_bytes} of {binary_total_bytes}, {eta} left");
    let bar =
        ProgressBar::new(bytes).with_message(what).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    output::progress(context.format, bar)
}

/// For as long as it takes: the storage's answer ends a job, and no clock.
async fn follow(context: &Context, id: u64, min_seq: Option<Seq>) -> Result<JobView, Failure> {
    let (bar, query) = (bar(context, String::new(), 0), ReadQuery { min_seq, ..ReadQuery::default() });
    let (mut pause, mut said) = (Duration::from_millis(10), None);
    loop {
        let Item::<JobView> { item: job, .. } = context.client.get(&["v1", "jobs", &id.to_string()], &query).await?;
        let what = format!("job {id} ({} {})", job.kind.name(), job.subject);
        match (job.status, &job.detail) {
            (JobStatus::Done, _) => return Ok(job),
            (JobStatus::Failed, why) => {
                return Err(Failure::CameDifferently(format!("{what} failed: {}", why.as_deref().unwrap_or_default())));
            }
            (_, Some(why)) if said != job.detail => {
                bar.suspend(|| output::advise(context.format, &format!("{what}: {why}")))
            }
            _ => {}
        }
        if job.progress.total_bytes > 0 {
            bar.set_message(what);
            bar.set_length(job.progress.total_bytes);
            bar.set_position(job.progress.done_bytes);
        }
        said = job.detail;
        tokio::time::sleep(pause).await;
        pause = (pause * 5 / 4).min(Duration::from_millis(250));
    }
}

/// For the job of the write with this seq. One that asked for what is so already has none.
pub async fn wait(context: &Context, seq: Seq) -> Result<(), Failure> {
    match follow(context, seq.0, Some(seq)).await {
        Err(Failure::Client(error)) if error.is_not_found() => Ok(()),
        ended => ended.map(drop),
    }
}

/// The end of a command that has ordered one.
pub async fn finish(context: &Context, answer: &WriteAnswer, follow: Follow, done: &str) -> Result<(), Failure> {
    if follow.no_wait {
        return output::done(
            context.format,
            answer,
            &format!("job {0} is ordered: `quorate job wait {0}`", answer.seq),
        );
    }
    wait(context, answer.seq).await?;
    said(context, answer, done)
}

/// The end of one that needs none.
pub fn said(context: &Context, answer: &WriteAnswer, done: &str) -> Result<(), Failure> {
    output::done(context.format, answer, &format!("{done} (seq {})", answer.seq))
}

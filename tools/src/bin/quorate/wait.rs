//! Polls until an operation completes, with a spinner on a terminal.

use std::future::Future;
use std::time::Duration;

use hostd_client::client::ClientError;
use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::Instant;

use crate::args::Format;
use crate::exit::Failure;
use crate::output;

const SPINNER_INTERVAL: Duration = Duration::from_millis(120);

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// Most storage jobs end within milliseconds, so their polls start at this interval and back off.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A request gets this long for its response even if the wait has less time left.
const RESPONSE_TIMEOUT_MIN: Duration = Duration::from_secs(5);

/// The result of one poll.
pub(crate) enum PollResult<T> {
    Done(T),
    /// Still in progress, with a short status.
    Pending(String),
    /// Failed permanently, with the reason.
    Failed(String),
}

/// Polls until done or timed out. Transient errors, such as a host restart or a leader change, are retried.
pub(crate) async fn until<T, F>(
    format: Format,
    timeout: Option<Duration>,
    subject: &str,
    poll: impl FnMut() -> F,
) -> Result<T, Failure>
where
    F: Future<Output = Result<PollResult<T>, ClientError>>,
{
    poll_loop(&output::progress(format, spinner(subject)), subject, timeout, true, poll).await
}

/// Polls a job or a task. Every error ends the wait. The status is the message of `bar`.
pub(crate) async fn until_without_retry<T, F>(
    bar: &ProgressBar,
    subject: &str,
    timeout: Option<Duration>,
    poll: impl FnMut() -> F,
) -> Result<T, Failure>
where
    F: Future<Output = Result<PollResult<T>, ClientError>>,
{
    poll_loop(bar, subject, timeout, false, poll).await
}

async fn poll_loop<T, F>(
    bar: &ProgressBar,
    subject: &str,
    timeout: Option<Duration>,
    retries_transient: bool,
    mut poll: impl FnMut() -> F,
) -> Result<T, Failure>
where
    F: Future<Output = Result<PollResult<T>, ClientError>>,
{
    let started = Instant::now();
    let mut interval = if retries_transient { POLL_INTERVAL } else { FIRST_POLL_INTERVAL };
    loop {
        let response = match timeout {
            Some(timeout) => with_timeout(subject, timeout, started, poll()).await?,
            None => poll().await,
        };
        let status = match response {
            Ok(PollResult::Done(value)) => return Ok(value),
            Ok(PollResult::Failed(why)) => return Err(Failure::OperationFailed(why)),
            Ok(PollResult::Pending(status)) => status,
            Err(error) if retries_transient && (error.is_transient() || error.is_unreachable()) => error.to_string(),
            Err(error) => return Err(error.into()),
        };
        if let Some(timeout) = timeout
            && started.elapsed() + interval > timeout
        {
            return Err(timed_out(subject, timeout, &status));
        }
        bar.set_message(status);
        tokio::time::sleep(interval).await;
        interval = (interval * 5 / 4).min(POLL_INTERVAL);
    }
}

/// Ends a request to a host that hangs, which the client would otherwise repeat beyond the timeout of the wait.
pub(crate) async fn with_timeout<F: Future>(
    subject: &str,
    timeout: Duration,
    started: Instant,
    request: F,
) -> Result<F::Output, Failure> {
    let limit = timeout.saturating_sub(started.elapsed()).max(RESPONSE_TIMEOUT_MIN);
    tokio::time::timeout(limit, request).await.map_err(|_| timed_out(subject, timeout, "hostd does not respond"))
}

pub(crate) fn timed_out(subject: &str, timeout: Duration, status: &str) -> Failure {
    let timeout = if timeout.as_secs() == 0 { format!("{timeout:?}") } else { format_duration(timeout) };
    Failure::WaitTimeout(format!("timed out waiting for {subject} after {timeout}: {status}; the operation continues"))
}

pub(crate) fn spinner(subject: &str) -> ProgressBar {
    let spinner = ProgressBar::new_spinner();
    if let Ok(style) = ProgressStyle::with_template("{spinner} {prefix} {elapsed}: {msg}") {
        spinner.set_style(style);
    }
    spinner.set_prefix(subject.to_owned());
    spinner.enable_steady_tick(SPINNER_INTERVAL);
    spinner
}

pub(crate) fn format_duration(duration: Duration) -> String {
    let seconds = i64::try_from(duration.as_secs()).unwrap_or(i64::MAX);
    format!("{:#}", jiff::SignedDuration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    fn timeout_ms(milliseconds: u64) -> Option<Duration> {
        Some(Duration::from_millis(milliseconds))
    }

    #[tokio::test]
    async fn polls_until_done() {
        let polls = Cell::new(0);
        let found = until(Format::Table, timeout_ms(60_000), "web1", || async {
            polls.set(polls.get() + 1);
            Ok(if polls.get() == 2 { PollResult::Done("Up") } else { PollResult::Pending("PoweringUp".into()) })
        });
        assert_eq!(found.await.unwrap(), "Up");
        assert_eq!(polls.get(), 2);
    }

    #[tokio::test]
    async fn timeout_has_its_own_exit_code_and_the_last_status() {
        let late = until::<(), _>(Format::Table, timeout_ms(1_000), "vm web1", || async {
            Ok(PollResult::Pending("PoweringUp".into()))
        });
        let failure = late.await.unwrap_err();
        assert_eq!(failure.code(), 5);
        assert!(failure.to_string().contains("PoweringUp") && failure.to_string().contains("1s"), "{failure}");
    }

    #[tokio::test]
    async fn permanent_failure_ends_the_wait() {
        let never = until::<(), _>(Format::Table, timeout_ms(60_000), "vm web1", || async {
            Ok(PollResult::Failed("it ended".into()))
        });
        assert_eq!(never.await.unwrap_err().code(), 1);
    }
}

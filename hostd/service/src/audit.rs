//! Writes failed requests and sign-ins to the event log at a bounded rate.
//!
//! Any client that reaches the API can cause failures, so each host admits a fixed number of records a minute and only
//! counts the others. A background task writes them: a failed request never waits for the log.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt;
use statemachine::command::{Actor, AuditRecord, Command};
use tokio::sync::watch;

use crate::background::{Pass, PassResult, Task};
use crate::member::Member;

const RATE_LIMIT_WINDOW: Duration = Duration::from_secs(60);
/// Records of one [`RecordClass`] in a window.
const MAX_RECORDS_PER_CLASS: u32 = 60;
/// Records of one caller or address in a window.
const MAX_RECORDS_PER_SOURCE: u32 = 20;
/// The least time between two log batches for anonymous callers. Retention counts batches, so a batch for each failure
/// would let them displace the site's history.
const ANONYMOUS_INTERVAL: Duration = Duration::from_secs(10);
/// How often the writer checks for records, or a count of dropped ones, that have become due.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Each class has its own limit, so that a flood of one does not displace the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RecordClass {
    Authenticated,
    Anonymous,
    SignIn,
}

#[derive(Debug, Default)]
pub(crate) struct AuditQueue {
    pending: Mutex<PendingRecords>,
    changed: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct PendingRecords {
    records: Vec<AuditRecord>,
    /// `records` has one of an authenticated caller, which does not wait.
    has_authenticated: bool,
    anonymous_written_at: Option<Instant>,
    dropped: u64,
    dropped_reported_at: Option<Instant>,
    window_start: Option<Instant>,
    /// Records admitted in this window, by class and source.
    admitted_by_source: BTreeMap<(RecordClass, String), u32>,
}

impl PendingRecords {
    fn push(&mut self, class: RecordClass, source: String, record: AuditRecord, now: Instant) {
        if self.window_start.is_none_or(|start| now.duration_since(start) >= RATE_LIMIT_WINDOW) {
            self.window_start = Some(now);
            self.admitted_by_source.clear();
        }
        let class_count: u32 =
            self.admitted_by_source.iter().filter(|(key, _)| key.0 == class).map(|(_, count)| *count).sum();
        let key = (class, source);
        let source_count = self.admitted_by_source.get(&key).copied().unwrap_or(0);
        if class_count >= MAX_RECORDS_PER_CLASS
            || source_count >= MAX_RECORDS_PER_SOURCE
            || self.records.len() >= AuditRecord::MAX
        {
            self.dropped += 1;
            return;
        }
        self.admitted_by_source.insert(key, source_count + 1);
        self.records.push(record);
        self.has_authenticated |= class == RecordClass::Authenticated;
    }

    /// The records, and the number of dropped ones. That number is reported at once, and then at most once a window.
    /// Anonymous and sign-in records wait for [`ANONYMOUS_INTERVAL`], or for a batch that is written anyway.
    fn take(&mut self, now: Instant) -> (Vec<AuditRecord>, u64) {
        let mut dropped = 0;
        if self.dropped > 0 && self.dropped_reported_at.is_none_or(|at| now.duration_since(at) >= RATE_LIMIT_WINDOW) {
            self.dropped_reported_at = Some(now);
            dropped = std::mem::take(&mut self.dropped);
        }
        let has_authenticated = std::mem::take(&mut self.has_authenticated);
        if !has_authenticated && !self.records.is_empty() {
            let is_due = self.anonymous_written_at.is_none_or(|at| now.duration_since(at) >= ANONYMOUS_INTERVAL);
            if !is_due && dropped == 0 {
                return (Vec::new(), 0);
            }
            self.anonymous_written_at = Some(now);
        }
        (std::mem::take(&mut self.records), dropped)
    }
}

impl AuditQueue {
    fn pending(&self) -> MutexGuard<'_, PendingRecords> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// `source` is the caller or the address whose limit applies.
    pub(crate) fn push(&self, class: RecordClass, source: String, record: AuditRecord) {
        self.pending().push(class, source, record, Instant::now());
        self.changed.send_replace(());
    }

    pub(crate) fn task(self: Arc<Self>, member: Arc<Member>) -> Task {
        let changes = self.changed.subscribe();
        Task::new("audit", POLL_INTERVAL, (self, member), |(queue, member)| queue.write_to_log(member).boxed())
            .on_change(changes)
    }

    async fn write_to_log(&self, member: &Member) -> PassResult {
        let (records, dropped) = self.pending().take(Instant::now());
        let count = records.len() as u64 + dropped;
        if count == 0 {
            return Ok(if self.pending().dropped == 0 { Pass::Done } else { Pass::Skipped });
        }
        let host = member.local_host_id();
        let command = Command::ReportAudit { host, records, dropped };
        if let Err(problem) = member.propose(Actor::Host(host), None, command).await {
            self.pending().dropped += count;
            return Err(format!("{count} audit records were not written and count as dropped: {}", problem.detail));
        }
        Ok(Pass::Done)
    }
}

#[cfg(test)]
mod tests {
    use statemachine::event::SignInFailed;

    use super::*;

    fn push(pending: &mut PendingRecords, class: RecordClass, source: &str, now: Instant) {
        let record = SignInFailed { user: None, address: source.to_owned(), reason: String::new() };
        pending.push(class, source.to_owned(), AuditRecord::SignIn(record), now);
    }

    fn take(pending: &mut PendingRecords, now: Instant) -> (usize, u64) {
        let (records, dropped) = pending.take(now);
        (records.len(), dropped)
    }

    #[test]
    fn a_flood_is_counted_and_displaces_no_other_source() {
        let (mut pending, now) = (PendingRecords::default(), Instant::now());
        for _ in 0..1000 {
            push(&mut pending, RecordClass::SignIn, "flood", now);
        }
        assert_eq!(take(&mut pending, now), (20, 980));
        push(&mut pending, RecordClass::SignIn, "flood", now);
        push(&mut pending, RecordClass::SignIn, "other", now);
        assert_eq!(take(&mut pending, now + ANONYMOUS_INTERVAL), (1, 0), "the next count is not due yet");
        push(&mut pending, RecordClass::SignIn, "flood", now + RATE_LIMIT_WINDOW);
        assert_eq!(take(&mut pending, now + RATE_LIMIT_WINDOW), (1, 1));
    }

    #[test]
    fn paced_anonymous_failures_share_a_batch() {
        let (mut pending, start) = (PendingRecords::default(), Instant::now());
        let mut batches = Vec::new();
        for second in 0..=21 {
            let now = start + Duration::from_secs(second);
            let class = if second % 2 == 0 { RecordClass::SignIn } else { RecordClass::Anonymous };
            push(&mut pending, class, &second.to_string(), now);
            batches.push((second, take(&mut pending, now).0));
        }
        batches.retain(|(_, records)| *records > 0);
        assert_eq!(batches, [(0, 1), (10, 10), (20, 10)]);
        let now = start + Duration::from_secs(22);
        push(&mut pending, RecordClass::Authenticated, "user/ann@local", now);
        assert_eq!(take(&mut pending, now), (2, 0), "an authenticated failure does not wait");
    }

    #[test]
    fn a_flood_from_many_addresses_displaces_no_other_class() {
        let (mut pending, now) = (PendingRecords::default(), Instant::now());
        for source in 0..1000 {
            push(&mut pending, RecordClass::Anonymous, &source.to_string(), now);
        }
        push(&mut pending, RecordClass::Authenticated, "user/ann@local", now);
        assert_eq!(take(&mut pending, now), (61, 940));
        assert_eq!(pending.admitted_by_source.len(), 61);
    }
}

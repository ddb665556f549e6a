//! The background task that enforces deadlines and revocations, and reports on the admission layer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tokio::time::Instant;

use super::Admission;
use crate::background::{Pass, PassResult, Task};

/// A revoked stream is aborted within three sweeps, which leaves 2 of the promised 5 s to replication and load.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// Fewer connections and requests than this leave no memory behind that is worth releasing.
const TRIM_LOAD_MIN: usize = 64;
/// Time for the rest of a burst to close.
const TRIM_DELAY: Duration = Duration::from_secs(5);

pub(super) fn task(admission: Arc<Admission>) -> Task {
    let sweep =
        Sweep { admission, unlogged_rejections: BTreeMap::new(), next_log_at: Instant::now(), next_trim_at: None };
    Task::new("admission", SWEEP_INTERVAL, sweep, |sweep| std::future::ready(sweep.pass()).boxed()).without_time_scale()
}

pub(super) fn enforce(admission: &Admission, now: Instant) {
    // The access checks run without the lock that every new request needs.
    let requests: Vec<_> = admission.tables().requests.values().cloned().collect();
    let mut reasons: Vec<_> = requests.iter().filter_map(|request| request.enforce(&admission.limits, now)).collect();
    let mut tables = admission.tables();
    for connection in tables.connections.values() {
        if connection.idle_for(now) >= connection.abort_timeout && !connection.abort.is_cancelled() {
            connection.abort.cancel();
            reasons.push("header_timeout_s");
        }
    }
    for reason in reasons {
        tables.count_rejection(reason);
    }
}

struct Sweep {
    admission: Arc<Admission>,
    unlogged_rejections: BTreeMap<&'static str, u64>,
    next_log_at: Instant,
    next_trim_at: Option<Instant>,
}

impl Sweep {
    fn pass(&mut self) -> PassResult {
        let now = Instant::now();
        enforce(&self.admission, now);
        self.report(now);
        self.release_memory(now);
        Ok(Pass::Done)
    }

    fn report(&mut self, now: Instant) {
        let mut tables = self.admission.tables();
        let rejections = std::mem::take(&mut tables.rejections);
        let (usage, metrics) = (tables.quotas.usage(), tables.metrics.upgrade());
        drop(tables);
        if let Some(metrics) = metrics {
            for (kind, open_count) in usage {
                metrics.admission_open.with_label_values(&[kind]).set(open_count as i64);
            }
            for (&reason, &count) in &rejections {
                metrics.admission_rejections.with_label_values(&[reason]).inc_by(count);
            }
        }
        for (reason, count) in rejections {
            *self.unlogged_rejections.entry(reason).or_default() += count;
        }
        if !self.unlogged_rejections.is_empty() && now >= self.next_log_at {
            let mut reasons = std::mem::take(&mut self.unlogged_rejections);
            if let Some(count) = reasons.remove("revoked") {
                tracing::info!(count, "ended requests whose callers lost access");
            }
            if !reasons.is_empty() {
                tracing::warn!(?reasons, "clients were rejected or disconnected; see `[limits]` in hostd.toml");
            }
            self.next_log_at = now + LOG_INTERVAL;
        }
    }

    fn release_memory(&mut self, now: Instant) {
        if self.next_trim_at.take_if(|due| now >= *due).is_some() {
            tokio::task::spawn_blocking(trim_heap);
        }
        let mut tables = self.admission.tables();
        let load = tables.load();
        if tables.peak_load >= load + TRIM_LOAD_MIN.max(load / 2) {
            tables.peak_load = load;
            self.next_trim_at = Some(now + TRIM_DELAY);
        }
    }
}

/// glibc keeps free pages that lie below any live allocation. The package uses jemalloc, which returns them itself.
fn trim_heap() {
    #[cfg(target_env = "gnu")]
    {
        // SAFETY: this is the signature of malloc_trim(3), which is thread-safe and has no preconditions.
        unsafe extern "C" {
            safe fn malloc_trim(pad: usize) -> std::ffi::c_int;
        }
        malloc_trim(0);
    }
}

//! Closed-loop clients: each sends its next request as soon as it has a response, optionally rate-limited.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hdrhistogram::Histogram;
use tokio::time::Instant;

use super::site::Site;

/// Delay before a client retries after an error.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// What clients do.
#[derive(Debug, Clone, Copy)]
pub enum Workload {
    /// Commits with this payload size.
    Commit { bytes: usize },
    /// Linearizable reads.
    Read,
}

#[derive(Debug, Clone, Copy)]
pub struct Load {
    pub clients: usize,
    pub workload: Workload,
    /// Unmeasured time at the start.
    pub warm_up: Duration,
    pub duration: Duration,
    /// Minimum interval between a client's requests.
    pub request_interval: Option<Duration>,
}

#[derive(Debug, Clone)]
pub struct LoadResult {
    /// The number of successful responses.
    pub completed: u64,
    pub errors: u64,
    pub seconds: f64,
    /// Request latency in microseconds.
    pub latency_us: Histogram<u64>,
}

impl LoadResult {
    pub fn rate(&self) -> f64 {
        self.completed as f64 / self.seconds
    }

    pub fn quantile_ms(&self, quantile: f64) -> f64 {
        self.latency_us.value_at_quantile(quantile) as f64 / 1000.0
    }
}

/// Puts a load on a site.
pub async fn run(site: &Arc<Site>, load: Load) -> anyhow::Result<LoadResult> {
    let began = Instant::now();
    let (measure_start, measure_end) = (began + load.warm_up, began + load.warm_up + load.duration);
    let errors = Arc::new(AtomicU64::new(0));
    let mut clients = tokio::task::JoinSet::new();
    for client in 0..load.clients {
        let (site, errors) = (site.clone(), errors.clone());
        clients.spawn(async move {
            let mut latency_us = Histogram::<u64>::new(3)?;
            for n in 0u64.. {
                let sent_at = Instant::now();
                if sent_at >= measure_end {
                    break;
                }
                let result = match load.workload {
                    Workload::Commit { bytes } => site.commit(client, &payload(client, n, bytes)).await,
                    Workload::Read => site.read(client).await,
                };
                let completed_at = Instant::now();
                let is_measured = (measure_start..=measure_end).contains(&completed_at);
                match result {
                    Ok(()) if is_measured => latency_us.record((completed_at - sent_at).as_micros() as u64)?,
                    Ok(()) => {}
                    Err(error) => {
                        if is_measured && errors.fetch_add(1, Ordering::Relaxed) == 0 {
                            eprintln!("  first error: {error:#}");
                        }
                        tokio::time::sleep(RETRY_DELAY).await;
                    }
                }
                if let Some(pace) = load.request_interval {
                    tokio::time::sleep_until(sent_at + pace).await;
                }
            }
            anyhow::Ok(latency_us)
        });
    }
    let mut latency_us = Histogram::<u64>::new(3)?;
    while let Some(client) = clients.join_next().await {
        latency_us.add(client??)?;
    }
    let errors = errors.load(Ordering::Relaxed);
    Ok(LoadResult { completed: latency_us.len(), errors, seconds: load.duration.as_secs_f64(), latency_us })
}

pub fn now_ns() -> u64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_nanos() as u64)
}

/// A unique payload of this size.
fn payload(client: usize, n: u64, bytes: usize) -> String {
    let unique = format!("t={} client={client} n={n} ", now_ns());
    format!("{unique:x<bytes$}")
}

/// The creation time that is embedded in a payload.
pub fn sent_ns(payload: &str) -> Option<u64> {
    payload.strip_prefix("t=")?.split(' ').next()?.parse().ok()
}

//! Copies the samples of all hosts into the database. A host that was unreachable supplies those of the last day when
//! it returns.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use hostd_api::host::HostView;
use hostd_api::routes;
use hostd_api::sample::{SamplePage, SamplesQuery};
use hostd_client::client::{Client, ClientError};

use crate::database::Database;
use crate::entity;
use crate::meter::SampleAggregator;
use crate::unobserved::{SampleGapDetector, SamplingEvent};

/// Short enough to fetch the last sample of a minute soon after the minute ends.
pub const PULL_INTERVAL: Duration = Duration::from_secs(20);

/// The number of hosts that are polled concurrently.
const MAX_CONCURRENT_HOSTS: usize = 16;

/// The read position and state for one host.
struct HostSampleReader {
    aggregator: SampleAggregator,
    detector: SampleGapDetector,
    last_sample_id: u64,
    /// Whether the host's failure to respond was already logged.
    is_unreachable: bool,
}

#[derive(Default)]
pub struct SamplePoller {
    readers: BTreeMap<u64, HostSampleReader>,
}

impl SamplePoller {
    /// Writes the new minutes of all hosts.
    pub async fn poll_hosts(&mut self, database: &Database, client: &Client) -> anyhow::Result<()> {
        let hosts = client.call(routes::hosts_list()).await?;
        let mut readers = std::mem::take(&mut self.readers);
        database.is_catching_up.store(readers.is_empty(), Ordering::Relaxed);
        let mut host_reads = Vec::new();
        for host in hosts.items {
            let reader = match readers.remove(&host.id.0) {
                Some(reader) => reader,
                None => {
                    // Resume with the last sample of the previous minute, which is the baseline for the next.
                    let last_sample_id = database.last_sample_id(entity::host_id(host.id.0)).await?;
                    let after = last_sample_id.map_or(0, |sample| sample.saturating_sub(1));
                    HostSampleReader {
                        aggregator: SampleAggregator::new(host.id.0),
                        detector: SampleGapDetector::default(),
                        last_sample_id: after,
                        is_unreachable: false,
                    }
                }
            };
            host_reads.push(read_host_samples(database, client, host, reader));
        }
        let mut read = futures::stream::iter(host_reads).buffer_unordered(MAX_CONCURRENT_HOSTS);
        let mut failure = None;
        while let Some((host, reader)) = read.next().await {
            match reader {
                Ok(reader) => drop(self.readers.insert(host, reader)),
                Err(error) => failure = Some(error),
            }
        }
        database.is_catching_up.store(false, Ordering::Relaxed);
        failure.map_or(Ok(()), Err)
    }
}

/// Reads all new samples of a host. Only database errors are returned.
async fn read_host_samples(
    database: &Database,
    client: &Client,
    host: HostView,
    mut reader: HostSampleReader,
) -> (u64, anyhow::Result<HostSampleReader>) {
    let (id, name) = (host.id.0, host.name);
    let id_text = id.to_string();
    loop {
        let query = SamplesQuery { after: Some(reader.last_sample_id), limit: None };
        let page: Result<SamplePage, ClientError> =
            client.call_once(routes::hosts_samples_list(&id_text).query(&query)).await;
        let samples = match page {
            Ok(page) => page.samples,
            Err(error) => {
                if !std::mem::replace(&mut reader.is_unreachable, true) {
                    tracing::warn!("cannot read the samples of host {name}; will retry: {error}");
                }
                return (id, Ok(reader));
            }
        };
        if std::mem::take(&mut reader.is_unreachable) {
            tracing::info!("the samples of host {name} are available again");
        }
        let Some(last) = samples.last() else { return (id, Ok(reader)) };
        reader.last_sample_id = last.id;
        // Before the minutes, because those move the position at which a restarted dwhd continues.
        let sampling_events: Vec<SamplingEvent> =
            samples.iter().flat_map(|sample| reader.detector.add_sample(sample)).collect();
        if let Err(error) = database.write_sampling_events(id as i64, &sampling_events, last.at.as_millisecond()).await
        {
            return (id, Err(error.context("cannot write to the database")));
        }
        for sample in samples {
            for metered in reader.aggregator.add_sample(sample) {
                if let Err(error) = database.write_usage(entity::host_id(id), &metered).await {
                    return (id, Err(error.context("cannot write to the database")));
                }
            }
        }
    }
}

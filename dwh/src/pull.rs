//! From the samples of all hosts to the database. A host that was away gives those of the last day when it is back.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt;
use hostd_api::host::HostView;
use hostd_api::read::{List, ReadQuery};
use hostd_api::sample::{SamplePage, SamplesQuery};
use hostd_client::client::{Client, ClientError};

use crate::database::Database;
use crate::entity;
use crate::meter::Meter;
use crate::unobserved::{Detector, Finding};

/// The last sample of a minute is there soon after its end.
pub const PULL_EVERY: Duration = Duration::from_secs(20);
/// Hosts that are asked at a time.
const ASKED_AT_ONCE: usize = 16;

/// Where the reading of a host stands.
struct Reader {
    meter: Meter,
    detector: Detector,
    after: u64,
    /// It was said that it does not answer.
    is_silent: bool,
}

#[derive(Default)]
pub struct Pull {
    readers: BTreeMap<u64, Reader>,
}

impl Pull {
    /// Writes the minutes that are new on any host.
    pub async fn once(&mut self, database: &Database, client: &Client) -> anyhow::Result<()> {
        let hosts: List<HostView> = client.get(&["v1", "hosts"], &ReadQuery::default()).await?;
        let mut readers = std::mem::take(&mut self.readers);
        let mut reading = Vec::new();
        for host in hosts.items {
            let reader = match readers.remove(&host.id.0) {
                Some(reader) => reader,
                None => {
                    // The sample that ended the last minute is where the next begins.
                    let known = database.ring(entity::host(host.id.0)).await?;
                    let after = known.map_or(0, |sample| sample.saturating_sub(1));
                    Reader { meter: Meter::new(host.id.0), detector: Detector::default(), after, is_silent: false }
                }
            };
            reading.push(read(database, client, host, reader));
        }
        let mut read = futures::stream::iter(reading).buffer_unordered(ASKED_AT_ONCE);
        let mut failure = None;
        while let Some((host, reader)) = read.next().await {
            match reader {
                Ok(reader) => drop(self.readers.insert(host, reader)),
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(()), Err)
    }
}

/// All that a host has behind what was read. An error is the database's.
async fn read(
    database: &Database,
    client: &Client,
    host: HostView,
    mut reader: Reader,
) -> (u64, anyhow::Result<Reader>) {
    let (id, name) = (host.id.0, host.name);
    let path = id.to_string();
    loop {
        let query = SamplesQuery { after: Some(reader.after), limit: None };
        let page: Result<SamplePage, ClientError> = client.get_once(&["v1", "hosts", &path, "samples"], &query).await;
        let samples = match page {
            Ok(page) => page.samples,
            Err(error) => {
                if !std::mem::replace(&mut reader.is_silent, true) {
                    tracing::warn!("host {name} does not give its samples now; they are read when it does: {error}");
                }
                return (id, Ok(reader));
            }
        };
        if std::mem::take(&mut reader.is_silent) {
            tracing::info!("host {name} gives its samples again");
        }
        let Some(last) = samples.last() else { return (id, Ok(reader)) };
        reader.after = last.id;
        // Before the minutes, because those move the position at which a restarted dwhd continues.
        let findings: Vec<Finding> = samples.iter().flat_map(|sample| reader.detector.take(sample)).collect();
        if let Err(error) = database.write_findings(id as i64, &findings, last.at.as_millisecond()).await {
            return (id, Err(error.context("cannot write to the database")));
        }
        for sample in samples {
            for metered in reader.meter.take(sample) {
                if let Err(error) = database.write_usage(entity::host(id), &metered).await {
                    return (id, Err(error.context("cannot write to the database")));
                }
            }
        }
    }
}

//! Follows whether this host is elected to keep the history (ADR 87). While it is not, a notice next to the database
//! marks that as outdated, also for commands that run while hostd and the service are down.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use hostd_api::routes;
use hostd_api::warehouse::WarehouseElection;
use hostd_client::client::Client;

use crate::log_once;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The file of the notice. A PostgreSQL database has none, because other hosts may write it.
pub(crate) struct StandbyNotice(Option<PathBuf>);

impl StandbyNotice {
    pub(crate) fn for_database(database_url: &str) -> StandbyNotice {
        StandbyNotice(database_url.strip_prefix("sqlite:").map(|file| format!("{file}.standby").into()))
    }

    pub(crate) fn read(&self) -> Option<String> {
        std::fs::read_to_string(self.0.as_ref()?).ok()
    }

    fn write(&self, text: &str) -> anyhow::Result<()> {
        let Some(file) = self.0.as_ref().filter(|_| self.read().as_deref() != Some(text)) else { return Ok(()) };
        std::fs::write(file, text).with_context(|| format!("cannot write {}", file.display()))
    }

    pub(crate) fn remove(&self) -> anyhow::Result<()> {
        let Some(file) = &self.0 else { return Ok(()) };
        match std::fs::remove_file(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("cannot remove {}", file.display())),
        }
    }
}

async fn fetch_election(client: &Client) -> anyhow::Result<WarehouseElection> {
    Ok(client.call_once(routes::warehouses_local_warehouse_election()).await?)
}

pub(crate) async fn wait_until_elected(client: &Client, notice: &StandbyNotice) {
    let (mut last_error, mut last_text) = (String::new(), String::new());
    loop {
        let result = match fetch_election(client).await {
            Ok(election) if election.records_here => return,
            Ok(election) => {
                let text = format!("the history is kept on {}, not on this host", election.history_hosts.join(", "));
                if text != last_text {
                    tracing::info!("{text}; an existing database is kept, but not updated");
                }
                last_text = text;
                notice.write(&last_text)
            }
            Err(error) => Err(error),
        };
        log_once(&mut last_error, "cannot follow the election of the history hosts", result);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// An error changes nothing, so a restart of hostd does not stop the recording.
pub(crate) async fn wait_until_replaced(client: &Client) {
    while !fetch_election(client).await.is_ok_and(|election| !election.records_here) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

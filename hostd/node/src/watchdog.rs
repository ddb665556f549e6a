//! Client of `quorate-watchdog`, the separate process that enforces this host's leases (crate `watchdog`,
//! docs/adr/0022). hostd stays connected to its socket and reports its status as a host fact. While the log disagrees
//! with that status, no guest starts or resumes.

pub mod suspension;
pub mod terms;

use std::path::PathBuf;
use std::time::Duration;

use consensus::tasks;
use futures::FutureExt;
use statemachine::command::HostFacts;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use watchdog::WatchdogStatus;

use crate::background::{NO_PERIOD, Pass, PassResult, Task};

const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// A running watchdog responds immediately. Guests with a lease must not wait for one that is absent or still loading a
/// driver.
const STARTUP_TIMEOUT: Duration = Duration::from_millis(500);

fn unreachable_status(why: impl std::fmt::Display) -> WatchdogStatus {
    WatchdogStatus::Unarmed {
        why: format!("cannot reach quorate-watchdog ({why}); run `systemctl start quorate-watchdog`"),
    }
}

/// Tracks the watchdog's status until `cancel`. Returns once the watchdog is armed, or after a timeout.
pub async fn watch_status(socket: PathBuf, cancel: CancellationToken) -> watch::Receiver<WatchdogStatus> {
    let (status_tx, mut status) = watch::channel(unreachable_status("not connected yet"));
    tasks::spawn("watchdog-client", &cancel, async move {
        loop {
            let disconnect_reason = match UnixStream::connect(&socket).await {
                Ok(stream) => read_statuses(stream, &status_tx).await,
                Err(error) => error.to_string(),
            };
            let status = unreachable_status(disconnect_reason);
            status_tx.send_if_modified(|current| {
                let was_armed = matches!(current, WatchdogStatus::Armed { .. });
                if was_armed {
                    tracing::error!("lost the connection to quorate-watchdog, which enforces this host's leases");
                }
                *current = status;
                true
            });
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    });
    let is_armed = |status: &WatchdogStatus| matches!(status, WatchdogStatus::Armed { .. });
    let _ = tokio::time::timeout(STARTUP_TIMEOUT, status.wait_for(is_armed)).await;
    status
}

async fn read_statuses(stream: UnixStream, status_tx: &watch::Sender<WatchdogStatus>) -> String {
    let mut lines = BufReader::new(stream).lines();
    loop {
        match lines.next_line().await {
            Ok(Some(line)) => match serde_json::from_str(&line) {
                Ok(status) => drop(status_tx.send_replace(status)),
                Err(error) => return error.to_string(),
            },
            Ok(None) => return "connection closed".to_owned(),
            Err(error) => return error.to_string(),
        }
    }
}

pub fn timeout_ms(status: &WatchdogStatus) -> Option<u32> {
    match status {
        WatchdogStatus::Armed { timeout_ms, .. } => Some(*timeout_ms),
        WatchdogStatus::Unarmed { .. } => None,
    }
}

/// Copies the watchdog's timeout into the host facts.
pub fn facts_task(status: watch::Receiver<WatchdogStatus>, facts: watch::Sender<HostFacts>) -> Task {
    let state = (status.clone(), facts);
    Task::new("watchdog-facts", NO_PERIOD, state, |(status, facts)| copy_timeout(status, facts).boxed())
        .on_change(status)
}

async fn copy_timeout(status: &watch::Receiver<WatchdogStatus>, facts: &watch::Sender<HostFacts>) -> PassResult {
    let timeout_ms = timeout_ms(&status.borrow());
    facts.send_if_modified(|facts| std::mem::replace(&mut facts.watchdog_timeout_ms, timeout_ms) != timeout_ms);
    Ok(Pass::Done)
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::UnixListener;

    use super::*;
    use crate::test_site;

    #[tokio::test]
    async fn the_watchdog_status_is_a_host_fact_until_it_disconnects() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("watchdog.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let status = WatchdogStatus::Armed { device: "/dev/watchdog0".into(), timeout_ms: 10_000 };
            stream.write_all(&[serde_json::to_vec(&status).unwrap(), b"\n".to_vec()].concat()).await.unwrap();
            stream
        });
        let cancel = CancellationToken::new();
        let status = watch_status(socket, cancel.clone()).await;
        assert_eq!(timeout_ms(&status.borrow()), Some(10_000));
        let (sender, mut facts) = watch::channel(test_site::facts(test_site::boot(1)));
        tokio::spawn(facts_task(status, sender).run());
        let mut reaches = async |timeout_ms| {
            let matches = |facts: &HostFacts| facts.watchdog_timeout_ms == timeout_ms;
            tokio::time::timeout(Duration::from_secs(30), facts.wait_for(matches))
                .await
                .expect("in time")
                .map(drop)
                .unwrap();
        };
        reaches(Some(10_000)).await;
        drop(server.await.unwrap());
        reaches(None).await;
        cancel.cancel();
    }
}

//! Blocking access to the cluster, for storage threads.

use std::sync::Arc;
use std::time::Duration;

use consensus::decider::ProposeError;
use statemachine::command::{Actor, Command, Request, StorageCommand, StorageReport};
use statemachine::storage::Outcome;
use statemachine::{Fold, HostId, Rejection, Seq};
use storage::{Error, Result};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::lease::clock::Boottime;
use crate::lease::record::ConfirmedGrant;

const CATCH_UP_TIMEOUT: Duration = RETRY_DELAY.saturating_mul(4);

const RETRY_DELAY: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub struct ClusterClient {
    pub cluster: Arc<dyn Cluster>,
    pub grant: watch::Receiver<Option<ConfirmedGrant>>,
    pub runtime: Handle,
    pub shutdown: CancellationToken,
}

impl ClusterClient {
    pub(super) fn host(&self) -> HostId {
        self.cluster.host()
    }

    pub(super) fn fold(&self) -> Arc<Fold> {
        self.cluster.fold()
    }

    /// Storage work runs under the same lease as guests, so it is fenced together with them.
    pub(super) fn has_lease(&self) -> bool {
        let now = Boottime::from_clock(self.cluster.platform().clock.as_ref());
        !self.shutdown.is_cancelled() && self.grant.borrow().as_ref().is_some_and(|grant| now < grant.deadline)
    }

    /// Whether this host has a lease and has applied the state that its grant was based on. Waits briefly for the
    /// latter.
    pub(super) fn is_current(&self) -> bool {
        let Some(applied) = self.grant.borrow().as_ref().map(|grant| grant.applied) else { return false };
        let has_applied = self.fold().head.seq >= applied || {
            let mut fold = self.cluster.watch_fold();
            let caught_up = async move { fold.wait_for(|fold| fold.head.seq >= applied).await.is_ok() };
            matches!(self.block_on(async { tokio::time::timeout(CATCH_UP_TIMEOUT, caught_up).await }), Ok(Ok(true)))
        };
        has_applied && self.has_lease()
    }

    /// Like [`ClusterClient::is_current`], without waiting.
    pub(super) fn has_lease_and_caught_up(&self) -> bool {
        self.has_lease() && self.grant.borrow().as_ref().is_some_and(|grant| self.fold().head.seq >= grant.applied)
    }

    /// Sleeps, and returns false if hostd is stopping.
    pub(super) fn sleep_unless_shutdown(&self, duration: Duration) -> bool {
        std::thread::sleep(duration);
        !self.shutdown.is_cancelled()
    }

    pub(super) fn block_on<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> Result<T> {
        let task = self.runtime.spawn(self.shutdown.clone().run_until_cancelled_owned(work));
        futures::executor::block_on(task).ok().flatten().ok_or(Error::Interrupted)
    }

    /// Proposes a report and waits until this host has applied it. [`Error::Interrupted`] means that there was no
    /// response, that the report is stale, or that the site accepts none until its feature level has risen.
    pub(super) async fn report(self, report: StorageReport) -> Result<Seq> {
        let command = StorageCommand::Report { host: self.host(), report }.into();
        self.propose(command).await
    }

    /// Like [`ClusterClient::report`], for any command that a host submits for itself.
    pub(super) async fn propose(self, command: Command) -> Result<Seq> {
        let host = self.host();
        let seq = match self
            .cluster
            .propose(Request { actor: Actor::Host(host), origin: host, idempotency: None, command })
            .await
        {
            Ok(response) => response.seq,
            Err(ProposeError::Rejected(why)) if *why != Rejection::StaleReport && !why.is_below_min_feature_level() => {
                return Err(Error::Rejected(why.to_string()));
            }
            Err(_) => return Err(Error::Interrupted),
        };
        let applied = self.cluster.watch_fold().wait_for(|fold| fold.head.seq >= seq).await.is_ok();
        applied.then_some(seq).ok_or(Error::Interrupted)
    }

    pub(super) fn report_blocking(&self, report: StorageReport) -> Result<Seq> {
        self.block_on(self.clone().report(report))?
    }

    /// Reports the end of an attempt, retrying until this host has applied the result.
    pub(super) fn report_attempt_end(&self, attempt_id: Seq, outcome: &Outcome) {
        while self.report_blocking(StorageReport::Ended { attempt_id, outcome: outcome.clone() }).is_err()
            && self.sleep_unless_shutdown(RETRY_DELAY)
        {}
    }
}

//! The target side of a migration: connects the source host to the waiting VMM. The first connection is accepted once
//! that VMM is ready, and the others once the first exists. The VMM gets data only when all are open, because it
//! accepts a single stream and exits if that fails.

use std::collections::{BTreeMap, HashMap};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hostd_api::Problem;
use hostd_api::problem::Code;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use statemachine::Fold;
use statemachine::ids::{HostId, MigrationId, VmId};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, sink, split};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use vmm_control::Call;

use super::channels::{MAX_CHANNELS, gather};
use crate::auth::Caller;
use crate::vmm_client::raw_stream;

/// Timeout from the first connection to the last. It is longer than the source's retries.
const CONNECT_ALL_TIMEOUT: Duration = Duration::from_secs(90);

type Connection = TokioIo<Upgraded>;

/// Incoming migrations that have their first connection and wait for the others.
pub struct IncomingMigrations<L = Connection> {
    waiting: Mutex<HashMap<MigrationId, mpsc::Sender<(u16, L)>>>,
}

impl<L> Default for IncomingMigrations<L> {
    fn default() -> Self {
        IncomingMigrations { waiting: Mutex::default() }
    }
}

/// One such migration. Dropping it unregisters it.
struct IncomingGuest<L = Connection> {
    incoming: Arc<IncomingMigrations<L>>,
    migration: MigrationId,
    of: u16,
    tx: mpsc::Sender<(u16, L)>,
    rx: mpsc::Receiver<(u16, L)>,
}

impl<L> IncomingMigrations<L> {
    fn waiting(&self) -> MutexGuard<'_, HashMap<MigrationId, mpsc::Sender<(u16, L)>>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a migration whose first connection has arrived.
    fn expect(self: &Arc<Self>, migration: MigrationId, of: u16) -> IncomingGuest<L> {
        let (tx, rx) = mpsc::channel(usize::from(MAX_CHANNELS));
        self.waiting().insert(migration, tx.clone());
        IncomingGuest { incoming: self.clone(), migration, of, tx, rx }
    }

    fn first(&self, migration: MigrationId) -> Option<mpsc::Sender<(u16, L)>> {
        self.waiting().get(&migration).cloned()
    }
}

impl<L> IncomingGuest<L> {
    /// Waits for the other connections.
    async fn all(&mut self, first: L) -> io::Result<Vec<L>> {
        let mut channels = BTreeMap::from([(0, first)]);
        while channels.len() < usize::from(self.of) {
            let Some((nth, channel)) = self.rx.recv().await else { return Err(ErrorKind::BrokenPipe.into()) };
            if nth == 0 || nth >= self.of {
                return Err(io::Error::other(format!("invalid connection number {nth} for {} connections", self.of)));
            }
            // A duplicate means that the source missed the response and retried, so the newer one wins.
            channels.insert(nth, channel);
        }
        Ok(channels.into_values().collect())
    }
}

impl<L> Drop for IncomingGuest<L> {
    fn drop(&mut self) {
        let mut waiting = self.incoming.waiting();
        // A newer attempt may have replaced this entry.
        if waiting.get(&self.migration).is_some_and(|tx| tx.same_channel(&self.tx)) {
            waiting.remove(&self.migration);
        }
    }
}

impl IncomingMigrations {
    /// Accepts the first connection. The VMM at `socket` gets the stream once all `of` connections are open.
    pub fn begin(
        self: &Arc<Self>,
        (vm, migration): (VmId, MigrationId),
        of: u16,
        upgrade: OnUpgrade,
        socket: PathBuf,
        cancel: CancellationToken,
    ) {
        let guest = self.expect(migration, of);
        tokio::spawn(async move {
            let arrived = cancel.run_until_cancelled(receive(upgrade, guest, &socket));
            match arrived.await {
                // A VMM that has the whole guest may close before the last end marker arrives. It reports a failure itself.
                Some(Err(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
                    tracing::info!(%vm, %migration, "incoming migration stream ended: {error}");
                }
                Some(Err(error)) => tracing::warn!(%vm, %migration, "incoming migration stream failed: {error}"),
                _ => {}
            }
        });
    }

    /// Accepts a further connection. Returns false if the first one is missing.
    pub fn go_on(
        &self,
        (vm, migration): (VmId, MigrationId),
        number: u16,
        upgrade: OnUpgrade,
        cancel: CancellationToken,
    ) -> bool {
        let Some(first) = self.first(migration) else { return false };
        tokio::spawn(cancel.run_until_cancelled_owned(async move {
            match upgrade.await {
                // If the first connection has ended meanwhile, this one is dropped.
                Ok(upgraded) => drop(first.send((number, TokioIo::new(upgraded))).await),
                Err(error) => {
                    tracing::warn!(%vm, %migration, number, "incoming migration connection failed: {error}")
                }
            }
        }));
        true
    }
}

/// Authorizes only the source host of the migration that is in progress.
pub fn may_send(fold: &Fold, caller: Caller, own: HostId, vm: VmId, migration: MigrationId) -> Result<(), Problem> {
    let Caller::Host(from) = caller else {
        let message = "only another host may send a migration stream";
        return Err(Problem::new(Code::Forbidden, message).action(format!("`quorate vm migrate {vm}`")));
    };
    let moving = fold.state.moving(vm);
    match moving.filter(|moving| moving.id == migration && moving.to == own) {
        Some(moving) if moving.from == from => Ok(()),
        Some(_) => Err(Problem::new(Code::Forbidden, format!("host {from} is not the migration source of VM {vm}"))),
        None if fold.head.seq < migration.into() => {
            Err(Problem::new(Code::Retry, format!("migration {migration} is not known here yet")))
        }
        None => Err(Problem::new(Code::NotRunning, format!("migration {migration} of VM {vm} is over"))),
    }
}

async fn receive(upgrade: OnUpgrade, mut guest: IncomingGuest, socket: &Path) -> io::Result<()> {
    let first = TokioIo::new(upgrade.await.map_err(io::Error::other)?);
    let channels = timeout(CONNECT_ALL_TIMEOUT, guest.all(first)).await;
    let channels = channels.map_err(|_| io::Error::other("timed out waiting for all migration connections"))??;
    drop(guest);
    let guest = raw_stream(socket, Call::RestoreAttach).await.map_err(io::Error::other)?;
    hand_over(channels, guest).await
}

/// Copies the stream to the waiting VMM until it closes the socket. Its responses are discarded, because the source
/// queries its own VMM. If it closes early, the connections close too, which the source notices.
async fn hand_over<L>(channels: Vec<L>, guest: impl AsyncRead + AsyncWrite) -> io::Result<()>
where
    L: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (mut reader, mut out) = split(guest);
    let mut nowhere = sink();
    let mut drained = Box::pin(copy(&mut reader, &mut nowhere));
    tokio::select! {
        biased;
        gathered = gather(channels, &mut out) => gathered?,
        _ = &mut drained => return Err(io::Error::new(io::ErrorKind::BrokenPipe, "the VMM closed the stream")),
    }
    out.shutdown().await?;
    drained.await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use statemachine::command::Command;
    use statemachine::state::{GuestStatus, ReleaseClass};

    use tokio::io::AsyncReadExt;

    use super::super::channels::scatter;
    use super::*;
    use crate::test_site::{Site, spec};

    const MIGRATION: MigrationId = MigrationId(7);

    /// The result for connection 0 and `others` out of `of`, and the number of migrations left registered.
    fn arrived(of: u16, others: &[u16]) -> (Option<io::Result<Vec<u16>>>, usize) {
        let incoming: Arc<IncomingMigrations<u16>> = Arc::default();
        assert!(incoming.first(MIGRATION).is_none(), "nothing is registered before the first connection");
        let mut guest = incoming.expect(MIGRATION, of);
        for nth in others {
            incoming.first(MIGRATION).unwrap().try_send((*nth, *nth)).unwrap();
        }
        let all = futures::FutureExt::now_or_never(guest.all(0));
        // Dropping the first attempt does not unregister the second.
        let again = incoming.expect(MIGRATION, of);
        drop(guest);
        assert!(incoming.first(MIGRATION).is_some());
        drop(again);
        let left = incoming.waiting().len();
        (all, left)
    }

    #[test]
    fn a_migration_proceeds_when_all_of_its_connections_are_open() {
        assert!(matches!(arrived(1, &[]), (Some(Ok(channels)), 0) if channels == [0]));
        assert!(matches!(arrived(3, &[2, 1]), (Some(Ok(channels)), 0) if channels == [0, 1, 2]));
        assert!(matches!(arrived(3, &[2]), (None, 0)));
        assert!(matches!(arrived(3, &[1, 1, 2]), (Some(Ok(channels)), 0) if channels == [0, 1, 2]));
        for others in [&[3][..], &[0]] {
            assert!(matches!(arrived(3, others), (Some(Err(_)), 0)), "{others:?}");
        }
    }

    #[tokio::test]
    async fn a_process_that_hangs_up_ends_the_connections() {
        let (mut source, channel) = tokio::io::duplex(64);
        let (process, guest) = tokio::io::duplex(64);
        drop(process);
        assert!(hand_over(vec![channel], guest).await.unwrap_err().to_string().contains("closed the stream"));
        assert_eq!(source.read(&mut [0]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn the_vmm_can_respond_after_the_stream_has_ended() {
        let (source, channel) = tokio::io::duplex(64);
        let (mut process, guest) = tokio::io::duplex(64);
        let takes = async {
            let mut came = Vec::new();
            process.read_to_end(&mut came).await.unwrap();
            process.write_all(b"loaded").await.unwrap();
            drop(process);
            came
        };
        let (handed, sent, came) =
            tokio::join!(hand_over(vec![channel], guest), scatter(&b"a guest"[..], vec![source]), takes);
        handed.unwrap();
        sent.unwrap();
        assert_eq!(came, b"a guest");
    }

    #[test]
    fn only_the_host_that_a_guest_leaves_may_send_it_and_only_while_it_leaves() {
        let site = Site::with_hosts(3);
        let [from, to, third] = site.hosts[..] else { panic!("three hosts") };
        let vm = site.define("web", spec(ReleaseClass::Operator));
        site.start(vm, from);
        site.status(vm, from, GuestStatus::Up);
        let before = site.now();
        let migration: MigrationId = site.root(Command::VmMigrate { vm, host: Some(to) }).seq.into();
        let code = |fold: &Fold, caller, own| {
            may_send(fold, caller, own, vm, migration).map_err(|problem| problem.code().to_owned())
        };
        let now = site.now();
        assert_eq!(code(&now, Caller::Host(from), to), Ok(()));
        assert_eq!(code(&now, Caller::Host(third), to), Err(Code::Forbidden.as_str().to_owned()));
        assert_eq!(code(&now, Caller::Root, to), Err(Code::Forbidden.as_str().to_owned()));
        assert_eq!(code(&now, Caller::Host(from), third), Err(Code::NotRunning.as_str().to_owned()));
        assert_eq!(
            code(&before, Caller::Host(from), to),
            Err(Code::Retry.as_str().to_owned()),
            "the target has not applied the migration yet"
        );
        site.root(Command::VmCancelMigration { vm });
        assert_eq!(code(&site.now(), Caller::Host(from), to), Err(Code::NotRunning.as_str().to_owned()));
    }
}

//! The source side of a migration: sends one guest's state.

use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use backon::{ConstantBuilder, Retryable};
use futures::future::{BoxFuture, try_join, try_join_all};
use statemachine::ids::{HostId, MigrationId, VmId};
use statemachine::state::{State, Vm};
use thiserror::Error;
use vmm_control::protocol::UnsupportedVmm;
use vmm_control::{Call, LiveMigrationLimits, SaveState, SaveStatus};

use super::direct::{DirectChannel, vmm_key};
use super::{DialError, Dialer, Stream, main_stream};
use crate::vmm_client::{ClientError, VmmClient, raw_stream_with_fds};

/// The target must first apply the migration from the log and start a VMM.
const CONNECT_RETRY_DELAY: Duration = Duration::from_millis(100);
const CONNECT_ATTEMPTS: usize = 600;
/// A VMM notices within a second that its client has disconnected.
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(50);
const STATUS_POLL_ATTEMPTS: usize = 600;
/// Minimum migration timeout. Even a small guest needs this long on a busy host.
const MIN_TIMEOUT_MS: u64 = 30_000;

#[derive(Debug, Error)]
pub enum TransferError {
    #[error("the target is not ready to receive the guest: {0}")]
    NotReady(String),
    #[error("the VMM failed to send the guest state: {0}")]
    Vmm(#[from] ClientError),
    #[error(transparent)]
    Unsupported(#[from] UnsupportedVmm),
    #[error("the VMM is still sending the guest state although the stream has closed")]
    StillSending,
    #[error("{0}")]
    NotSent(String),
}

impl From<DialError> for TransferError {
    fn from((DialError::Transient(message) | DialError::Permanent(message)): DialError) -> Self {
        Self::NotReady(message)
    }
}

/// An outgoing migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer {
    pub vm: VmId,
    pub migration: MigrationId,
    pub target_host: HostId,
    pub limits: LiveMigrationLimits,
}

/// The downtime, bandwidth and time limits from the migration policy of the VM or its cluster.
pub fn limits(state: &State, vm: &Vm) -> LiveMigrationLimits {
    let policy = state.migration_policy(vm);
    let memory_mib = vm.granted_spec.as_ref().unwrap_or(&vm.spec).memory_mib;
    let timeout_for =
        |seconds_per_gib: u32| (u64::from(seconds_per_gib) * 1000 * memory_mib / 1024).max(MIN_TIMEOUT_MS);
    let defaults = LiveMigrationLimits::default();
    LiveMigrationLimits {
        downtime_ms: policy.downtime_ms.map_or(defaults.downtime_ms, u64::from),
        bytes_per_second: policy.mib_per_second.map(|mib| u64::from(mib) << 20),
        timeout_ms: policy.seconds_per_gib.map(timeout_for),
    }
}

/// Returns when the stream has ended, successfully if the whole guest state was sent. The guest is then paused, and
/// only the log decides whether it resumes here.
pub async fn send(dialer: Arc<dyn Dialer>, socket: &Path, transfer: Transfer) -> Result<(), TransferError> {
    let Transfer { vm, migration, .. } = transfer;
    let Connections { call, main, direct } = connect(&*dialer, socket, transfer).await?;
    let descriptors: Vec<_> = direct.iter().map(|channel| channel.socket.as_fd()).collect();
    let mut vmm_stream = raw_stream_with_fds(socket, call, &descriptors).await?;
    // Only the VMM may hold the sockets, so that they close if it exits.
    drop(direct);
    let sent = main_stream::send(&mut vmm_stream, main).await;
    // Close the stream, or the VMM would keep waiting for a reader.
    drop(vmm_stream);
    // The VMM knows whether everything was sent. The target decides whether it arrived, and requests the commit or
    // reports a failure.
    match (wait_for_save_result(socket).await, &sent) {
        // Add the connection error, because the VMM does not know why the stream closed.
        (Err(error), Err(connection_error)) => {
            return Err(TransferError::NotSent(format!("{error} (connection error: {connection_error})")));
        }
        (saved, _) => saved?,
    };
    if let Err(error) = sent {
        tracing::info!(%vm, %migration, "the stream failed after the whole guest state was sent: {error}");
    }
    Ok(())
}

/// Retries while the target is not ready.
async fn retry<T>(dial: impl Fn() -> BoxFuture<'static, Result<T, DialError>>) -> Result<T, DialError> {
    let backoff = ConstantBuilder::default().with_delay(CONNECT_RETRY_DELAY).with_max_times(CONNECT_ATTEMPTS);
    dial.retry(backoff).when(|error| matches!(error, DialError::Transient(_))).await
}

/// The connections of a transfer, and the request that starts it.
struct Connections {
    call: Call,
    main: Box<dyn Stream>,
    direct: Vec<DirectChannel>,
}

/// Opens the direct channels and the main stream.
async fn connect(dialer: &dyn Dialer, socket: &Path, transfer: Transfer) -> Result<Connections, TransferError> {
    let Transfer { vm, migration, limits, .. } = transfer;
    let key = match vmm_key(socket, migration).await {
        Ok(key) => key,
        Err(error) => {
            VmmClient::connect(socket).await?.hello().await?.check_protocol()?;
            return Err(error.into());
        }
    };
    let (channels, compression) = (dialer.channels(), dialer.compression());
    let open_direct = |number| retry(move || dialer.dial_direct(transfer, number, key));
    // A single request polls the target until it is ready.
    let mut direct = vec![open_direct(0).await?];
    let other_channels = try_join_all((1..channels).map(open_direct));
    let (other_channels, main) = try_join(other_channels, retry(move || dialer.dial_main_stream(transfer))).await?;
    direct.extend(other_channels);
    tracing::info!(%vm, %migration, channels, ?compression, "migrating over direct channels");
    let peer_key = direct[0].peer_key;
    let call = Call::SaveOverChannels { migration: migration.0, live: limits, peer_key, compression };
    Ok(Connections { call, main, direct })
}

/// Polls the VMM for the result of a save. It updates its status shortly after closing the stream.
pub async fn wait_for_save_result(socket: &Path) -> Result<SaveStatus, TransferError> {
    let poll = async || {
        let status = VmmClient::connect(socket).await?.status().await?;
        match status.saving {
            Some(saving) if saving.state == SaveState::Saved => Ok(saving),
            Some(saving) if saving.state == SaveState::Saving => Err(TransferError::StillSending),
            Some(saving) => {
                let message =
                    saving.error.unwrap_or_else(|| "the stream ended before the whole guest state was sent".to_owned());
                Err(TransferError::NotSent(message))
            }
            None => Err(TransferError::NotSent("the guest is running and was not sent".to_owned())),
        }
    };
    let backoff = ConstantBuilder::default().with_delay(STATUS_POLL_INTERVAL).with_max_times(STATUS_POLL_ATTEMPTS);
    poll.retry(backoff).when(|error| matches!(error, TransferError::StillSending)).await
}

#[cfg(test)]
#[path = "source_tests.rs"]
mod tests;

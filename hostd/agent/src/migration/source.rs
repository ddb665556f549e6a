//! The source side of a migration: sends one guest's state.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use backon::{ConstantBuilder, Retryable};
use futures::future::try_join_all;
use statemachine::ids::{HostId, MigrationId, VmId};
use statemachine::state::{State, Vm};
use thiserror::Error;
use vmm_control::{Call, LiveLimits, SaveState, SaveStatus};

use super::channels::scatter;
use super::{Channel, DialError, Dialer, Stream};
use crate::vmm_client::{ClientError, VmmClient, raw_stream};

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
    #[error("the VMM is still sending the guest state although the stream has closed")]
    StillSending,
    #[error("{0}")]
    NotSent(String),
}

/// An outgoing migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Transfer {
    pub vm: VmId,
    pub migration: MigrationId,
    pub to: HostId,
    pub limits: LiveLimits,
}

/// The downtime, bandwidth and time limits from the migration policy of the VM or its cluster.
pub fn limits(state: &State, vm: &Vm) -> LiveLimits {
    let policy = state.migration_policy(vm);
    let memory_mib = vm.granted_spec.as_ref().unwrap_or(&vm.spec).memory_mib;
    let within = |seconds_per_gib: u32| (u64::from(seconds_per_gib) * 1000 * memory_mib / 1024).max(MIN_TIMEOUT_MS);
    let by_default = LiveLimits::default();
    LiveLimits {
        downtime_ms: policy.downtime_ms.map_or(by_default.downtime_ms, u64::from),
        bytes_per_second: policy.mib_per_second.map(|mib| u64::from(mib) << 20),
        timeout_ms: policy.seconds_per_gib.map(within),
    }
}

/// Returns when the stream has ended, successfully if the whole guest state was sent. The guest is then paused, and
/// only the log decides whether it resumes here.
pub async fn send(dialer: Arc<dyn Dialer>, socket: &Path, transfer: Transfer) -> Result<(), TransferError> {
    let Transfer { vm, migration, to, limits } = transfer;
    let of = dialer.channels();
    let open = async |number| {
        let backoff = ConstantBuilder::default().with_delay(CONNECT_RETRY_DELAY).with_max_times(CONNECT_ATTEMPTS);
        let opening = (|| dialer.dial(to, vm, migration, Channel { number, of })).retry(backoff);
        let opened = opening.when(|error| matches!(error, DialError::NotYet(_))).await;
        opened.map_err(|(DialError::NotYet(message) | DialError::Never(message))| TransferError::NotReady(message))
    };
    // Channel 0 attaches to the waiting VMM, and the others attach to channel 0.
    let mut channels: Vec<Box<dyn Stream>> = vec![open(0).await?];
    channels.extend(try_join_all((1..of).map(open)).await?);
    let call = Call::SaveAttach { migration: Some(migration.0), live: Some(limits) };
    let mut vmm_stream = raw_stream(socket, call).await?;
    let sent = scatter(&mut vmm_stream, channels).await;
    // Close the stream, or the VMM would keep waiting for a reader.
    drop(vmm_stream);
    // The VMM knows whether everything was sent. The target decides whether it arrived, and requests the commit or
    // reports a failure.
    match (sent_whole(socket).await, &sent) {
        // Add the connection error, because the VMM does not know why the stream closed.
        (Err(error), Err(broken)) => {
            return Err(TransferError::NotSent(format!("{error} (connection error: {broken})")));
        }
        (saved, _) => saved?,
    };
    if let Err(error) = sent {
        tracing::info!(%vm, %migration, "the stream failed after the whole guest state was sent: {error}");
    }
    Ok(())
}

/// Polls the VMM for the result of a save. It updates its status shortly after closing the stream.
pub async fn sent_whole(socket: &Path) -> Result<SaveStatus, TransferError> {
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

//! The target side of a migration: connects the source host's main stream to the waiting VMM.

use std::io;
use std::path::{Path, PathBuf};

use hostd_api::Problem;
use hostd_api::problem::Code;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use statemachine::Fold;
use statemachine::ids::{HostId, MigrationId, VmId};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, copy, sink, split};
use tokio_util::sync::CancellationToken;
use vmm_control::Call;

use super::{Channel, main_stream};
use crate::auth::Caller;
use crate::vmm_client::raw_stream;

/// Passes an accepted main stream to the VMM at `socket`, in the background.
pub fn accept((vm, migration): (VmId, MigrationId), upgrade: OnUpgrade, socket: PathBuf, cancel: CancellationToken) {
    tokio::spawn(async move {
        match cancel.run_until_cancelled(receive(upgrade, &socket)).await {
            // A VMM that has the whole guest may close before the end marker arrives. It reports a failure itself.
            Some(Err(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
                tracing::info!(%vm, %migration, "incoming migration stream ended: {error}");
            }
            Some(Err(error)) => tracing::warn!(%vm, %migration, "incoming migration stream failed: {error}"),
            _ => {}
        }
    });
}

/// Rejects a main stream that is split over several connections.
pub fn check_single_connection(channel: Channel) -> Result<(), Problem> {
    if channel == (Channel { number: 0, total: 1 }) {
        return Ok(());
    }
    let message = "the source has no direct channels, as with a VMM older than release 0.4; migrate the VM to a host \
                   of release 0.4 first, or stop and start it";
    Err(Problem::new(Code::BadRequest, message))
}

/// Authorizes only the source host of the migration that is in progress.
pub fn check_sender(
    fold: &Fold,
    caller: Caller,
    local_host: HostId,
    vm: VmId,
    migration: MigrationId,
) -> Result<(), Problem> {
    let Caller::Host(from) = caller else {
        let message = "only another host may send a migration stream";
        return Err(Problem::new(Code::Forbidden, message).action(format!("`quorate vm migrate {vm}`")));
    };
    let active_migration = fold.state.active_migration(vm);
    match active_migration
        .filter(|active_migration| active_migration.id == migration && active_migration.to == local_host)
    {
        Some(active_migration) if active_migration.from == from => Ok(()),
        Some(_) => Err(Problem::new(Code::Forbidden, format!("host {from} is not the migration source of VM {vm}"))),
        None if fold.head.seq < migration.into() => {
            Err(Problem::new(Code::Retry, format!("migration {migration} is not known here yet")))
        }
        None => Err(Problem::new(Code::NotRunning, format!("migration {migration} of VM {vm} is over"))),
    }
}

async fn receive(upgrade: OnUpgrade, socket: &Path) -> io::Result<()> {
    let connection = TokioIo::new(upgrade.await.map_err(io::Error::other)?);
    let guest = raw_stream(socket, Call::RestoreAttach).await.map_err(io::Error::other)?;
    forward_to_vmm(connection, guest).await
}

/// Copies the stream to the waiting VMM until it closes the socket. Its responses are discarded, because the source
/// queries its own VMM. If it closes early, the connection closes too, which the source notices.
async fn forward_to_vmm(
    connection: impl AsyncRead + AsyncWrite + Unpin,
    vmm_stream: impl AsyncRead + AsyncWrite,
) -> io::Result<()> {
    let (mut reader, mut writer) = split(vmm_stream);
    let mut discard = sink();
    let mut drained = Box::pin(copy(&mut reader, &mut discard));
    tokio::select! {
        biased;
        received = main_stream::receive(connection, &mut writer) => received?,
        _ = &mut drained => return Err(io::Error::new(io::ErrorKind::BrokenPipe, "the VMM closed the stream")),
    }
    writer.shutdown().await?;
    drained.await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use statemachine::command::Command;
    use statemachine::state::{GuestStatus, ReleaseClass};

    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::test_site::{Site, spec};

    #[test]
    fn a_split_main_stream_is_rejected_with_the_next_step() {
        check_single_connection(Channel { number: 0, total: 1 }).unwrap();
        for (number, total) in [(0, 2), (1, 2), (1, 1), (0, 0)] {
            let problem = check_single_connection(Channel { number, total }).unwrap_err();
            // A host of 0.4 retries some other codes for a minute.
            assert_eq!(problem.code(), Code::BadRequest.as_str());
            assert!(problem.detail.contains("stop and start"), "{}", problem.detail);
        }
    }

    #[tokio::test]
    async fn a_process_that_hangs_up_ends_the_connection() {
        let (mut source, channel) = tokio::io::duplex(64);
        let (process, guest) = tokio::io::duplex(64);
        drop(process);
        assert!(forward_to_vmm(channel, guest).await.unwrap_err().to_string().contains("closed the stream"));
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
            tokio::join!(forward_to_vmm(channel, guest), main_stream::send(&b"a guest"[..], source), takes);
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
        site.report_status(vm, from, GuestStatus::Up);
        let before = site.current_fold();
        let migration: MigrationId = site.run_as_root(Command::VmMigrate { vm, host: Some(to) }).seq.into();
        let code = |fold: &Fold, caller, own| {
            check_sender(fold, caller, own, vm, migration).map_err(|problem| problem.code().to_owned())
        };
        let now = site.current_fold();
        assert_eq!(code(&now, Caller::Host(from), to), Ok(()));
        assert_eq!(code(&now, Caller::Host(third), to), Err(Code::Forbidden.as_str().to_owned()));
        assert_eq!(code(&now, Caller::Root, to), Err(Code::Forbidden.as_str().to_owned()));
        assert_eq!(code(&now, Caller::Host(from), third), Err(Code::NotRunning.as_str().to_owned()));
        assert_eq!(
            code(&before, Caller::Host(from), to),
            Err(Code::Retry.as_str().to_owned()),
            "the target has not applied the migration yet"
        );
        site.run_as_root(Command::VmCancelMigration { vm });
        assert_eq!(code(&site.current_fold(), Caller::Host(from), to), Err(Code::NotRunning.as_str().to_owned()));
    }
}

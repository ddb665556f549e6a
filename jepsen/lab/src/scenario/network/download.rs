//! The server's side of a paced download of random data, which lasts until the scenario ends it.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::Rng;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

use super::TIMEOUT;
use super::server::Server;
use crate::image;
use crate::scenario::table::ResultTable;

const CHUNK_BYTES: usize = 8 << 10;
const CHUNK_INTERVAL: Duration = Duration::from_millis(100);
/// Linux doubles this value.
const SEND_BUFFER_BYTES: usize = 16 << 10;
/// More than the send buffer holds, so the server can write this much only if the guest acknowledges data.
const PROGRESS_BYTES: usize = 8 * SEND_BUFFER_BYTES;

pub(crate) struct Download {
    written_bytes: watch::Receiver<usize>,
    /// Dropping the sender ends the download.
    stop_on_drop: oneshot::Sender<()>,
    task: JoinHandle<Result<(SentData, TcpStream)>>,
}

/// The data of a finished download.
pub(crate) struct SentData(Vec<u8>);

impl Download {
    pub(crate) fn start(mut connection: TcpStream) -> Result<Download> {
        rustix::net::sockopt::set_socket_send_buffer_size(&connection, SEND_BUFFER_BYTES).context("set SO_SNDBUF")?;
        let (progress, written_bytes) = watch::channel(0);
        let (stop_on_drop, mut stop_signal) = oneshot::channel();
        let task = tokio::spawn(async move {
            let (mut data, mut chunk) = (Vec::new(), vec![0; CHUNK_BYTES]);
            while tokio::time::timeout(CHUNK_INTERVAL, &mut stop_signal).await.is_err() {
                rand::rng().fill_bytes(&mut chunk);
                connection.write_all(&chunk).await.context("write to the download's connection")?;
                data.extend_from_slice(&chunk);
                progress.send_replace(data.len());
            }
            connection.shutdown().await.context("close the download's connection")?;
            Ok((SentData(data), connection))
        });
        Ok(Download { written_bytes, stop_on_drop, task })
    }

    pub(crate) async fn wait_for_progress(&mut self) -> Result<()> {
        let goal = *self.written_bytes.borrow() + PROGRESS_BYTES;
        let progress = tokio::time::timeout(TIMEOUT, self.written_bytes.wait_for(|written| *written >= goal));
        if progress.await.context("the connection stalled")?.is_err() {
            // The task has failed, and its error has the cause.
            (&mut self.task).await??;
        }
        Ok(())
    }

    /// Sends EOF. The connection can still receive.
    pub(crate) async fn finish(self) -> Result<(SentData, TcpStream)> {
        drop(self.stop_on_drop);
        tokio::time::timeout(TIMEOUT, self.task).await.context("the download stalled at its end")??
    }
}

impl SentData {
    /// Requires that the guest got all data, through the server's only connection. `received` is the output of
    /// `sha256sum` in the guest.
    pub(crate) fn verify(&self, received: &str, server: &Server, table: &mut ResultTable) -> Result<()> {
        let file = tempfile::NamedTempFile::new().context("create a file for the download's data")?;
        std::fs::write(&file, &self.0).context("save the download's data")?;
        let sent = image::run(Command::new("sha256sum").arg(file.path()))?;
        let [guest_checksum, server_checksum] =
            [received, &sent].map(|line| line.split_whitespace().next().unwrap_or_default());
        ensure!(
            guest_checksum == server_checksum,
            "the guest's checksum is {received:?}, the server's {server_checksum}"
        );
        let connections = 1 + server.pending_connections();
        ensure!(connections == 1, "the download used {connections} connections");
        table.row("download: connections", connections.to_string(), "1");
        table.row(
            &format!("  SHA-256 of {} bytes in the guest", self.0.len()),
            &guest_checksum[..16],
            &server_checksum[..16],
        );
        Ok(())
    }
}

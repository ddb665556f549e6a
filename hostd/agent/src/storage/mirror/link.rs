//! A connection to another host, for a thread that blocks on storage.

use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::migration::Stream;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Rounds never pause, so only a failed network or failed storage is silent for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// For the last frames to leave after the thread is done.
const LINGER: Duration = Duration::from_secs(10);
const BUFFER_BYTES: usize = 256 << 10;

pub(super) struct BlockingStream<F> {
    socket: UnixStream,
    /// Polled while the other host is awaited. False ends the wait.
    is_active: F,
    _closed: DropGuard,
}

impl<F: Fn() -> bool> BlockingStream<F> {
    pub(super) fn new(
        runtime: &Handle,
        mut remote: impl Stream + 'static,
        is_active: F,
    ) -> io::Result<BlockingStream<F>> {
        let (socket, bridge_socket) = UnixStream::pair()?;
        socket.set_read_timeout(Some(POLL_INTERVAL))?;
        socket.set_write_timeout(Some(POLL_INTERVAL))?;
        bridge_socket.set_nonblocking(true)?;
        let closed = CancellationToken::new();
        let link = BlockingStream { socket, is_active, _closed: closed.clone().drop_guard() };
        runtime.spawn(async move {
            let mut local = tokio::net::UnixStream::from_std(bridge_socket)?;
            let linger_elapsed = async {
                closed.cancelled().await;
                tokio::time::sleep(LINGER).await;
            };
            tokio::select! {
                copied = tokio::io::copy_bidirectional_with_sizes(&mut local, &mut remote, BUFFER_BYTES, BUFFER_BYTES) => copied.map(drop),
                () = linger_elapsed => Ok(()),
            }
        });
        Ok(link)
    }

    fn wait_for(&self, mut transfer: impl FnMut(&UnixStream) -> io::Result<usize>) -> io::Result<usize> {
        let started = Instant::now();
        loop {
            match transfer(&self.socket) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => return result,
            }
            if !(self.is_active)() {
                return Err(io::Error::other("the migration is over"));
            }
            if started.elapsed() > IDLE_TIMEOUT {
                return Err(io::Error::other(format!(
                    "the other host did not respond for {} s",
                    IDLE_TIMEOUT.as_secs()
                )));
            }
        }
    }
}

impl<F: Fn() -> bool> Read for BlockingStream<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.wait_for(|mut socket| socket.read(buffer))
    }
}

impl<F: Fn() -> bool> Write for BlockingStream<F> {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.wait_for(|mut socket| socket.write(buffer))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

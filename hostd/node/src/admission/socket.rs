//! The only place where hostd accepts connections. The socket itself holds the [`Connection`], so its capacity stays
//! taken below TLS and after an HTTP upgrade.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::{Admission, Connection, sweep};
use crate::background::TaskDriver;

/// The kernel drops connections beyond the backlog regardless of their address, so it must absorb a burst.
const BACKLOG: i32 = 4096;
/// Delay after a failed accept, which is usually due to a lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

pub struct Listener<L> {
    socket: L,
    admission: Arc<Admission>,
    idle_timeout: Duration,
}

impl<L: AsFd> Listener<L> {
    pub fn new(socket: L, admission: &Arc<Admission>) -> Listener<L> {
        admission.sweep_started.call_once(|| {
            TaskDriver::default().with_shutdown(&admission.shutdown).spawn(sweep::task(admission.clone()));
        });
        // On failure the socket keeps its smaller backlog.
        let _ = rustix::net::listen(&socket, BACKLOG);
        Listener { socket, admission: admission.clone(), idle_timeout: admission.limits.header_timeout() }
    }

    pub fn with_idle_timeout(self, idle_timeout: Duration) -> Listener<L> {
        Listener { idle_timeout, ..self }
    }

    /// How long a connection may take to begin its next request.
    pub fn idle_timeout(&self) -> Duration {
        self.idle_timeout
    }

    async fn back_off(&self, error: io::Error) {
        tracing::debug!(%error, "a connection could not be accepted");
        self.admission.tables().count_rejection("accept_failed");
        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
    }
}

impl Listener<TcpListener> {
    pub async fn admit(&self) -> (AdmittedSocket<TcpStream>, SocketAddr) {
        loop {
            // Under a flood, this leaves the backlog in the kernel instead of in the run queue that Raft shares.
            tokio::task::yield_now().await;
            match self.socket.accept().await {
                Ok((stream, address)) => {
                    // Only a closed socket rejects this.
                    let _ = stream.set_nodelay(true);
                    let connection = Connection::remote(&self.admission, address.ip(), self.idle_timeout);
                    return (AdmittedSocket::new(stream, connection), address);
                }
                Err(error) => self.back_off(error).await,
            }
        }
    }
}

impl Listener<UnixListener> {
    pub async fn admit(&self) -> (AdmittedSocket<UnixStream>, tokio::net::unix::UCred) {
        loop {
            match self.socket.accept().await.and_then(|(stream, _)| stream.peer_cred().map(|peer| (stream, peer))) {
                Ok((stream, peer)) => {
                    if let Some(connection) = Connection::local(&self.admission, self.idle_timeout) {
                        return (AdmittedSocket::new(stream, connection), peer);
                    }
                }
                Err(error) => self.back_off(error).await,
            }
        }
    }
}

/// Fails every read and write once its connection is aborted.
pub struct AdmittedSocket<S: AsFd> {
    /// Dropped first, so that a client that sees the close finds its capacity free.
    connection: Arc<Connection>,
    stream: S,
    aborted: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Another descriptor shares the socket and its options.
    is_detached: bool,
}

impl<S: AsFd + Unpin> AdmittedSocket<S> {
    pub(super) fn new(stream: S, connection: Arc<Connection>) -> AdmittedSocket<S> {
        let aborted = Box::pin(connection.abort.clone().cancelled_owned());
        AdmittedSocket { connection, stream, aborted, is_detached: false }
    }

    pub fn connection(&self) -> Arc<Connection> {
        self.connection.clone()
    }

    fn poll_io<T>(
        &mut self,
        context: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut S>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if !self.connection.abort.is_cancelled()
            && let Poll::Ready(result) = operation(Pin::new(&mut self.stream), context)
        {
            return Poll::Ready(result);
        }
        self.aborted.as_mut().poll(context).map(|()| Err(io::ErrorKind::ConnectionAborted.into()))
    }
}

impl AdmittedSocket<TcpStream> {
    /// Waits for the client's first byte, or for its close.
    pub async fn readable(&self) -> io::Result<()> {
        self.stream.readable().await
    }

    /// For a socket that is passed to another process, and so no longer uses this one's capacity.
    pub(crate) fn into_std(mut self) -> io::Result<std::net::TcpStream> {
        if self.connection.abort.is_cancelled() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        self.is_detached = true;
        self.stream.as_fd().try_clone_to_owned().map(std::net::TcpStream::from)
    }
}

impl<S: AsFd> Drop for AdmittedSocket<S> {
    fn drop(&mut self) {
        // A reset discards the send buffer, which the kernel would otherwise keep and deliver.
        if self.connection.abort.is_cancelled() && !self.is_detached {
            let _ = rustix::net::sockopt::set_socket_linger(&self.stream, Some(Duration::ZERO));
        }
    }
}

impl<S: AsFd + AsyncRead + Unpin> AsyncRead for AdmittedSocket<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_io(context, |stream, context| stream.poll_read(context, buffer))
    }
}

impl<S: AsFd + AsyncWrite + Unpin> AsyncWrite for AdmittedSocket<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().poll_io(context, |stream, context| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().poll_io(context, |stream, context| stream.poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_io(context, S::poll_flush)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_io(context, S::poll_shutdown)
    }
}

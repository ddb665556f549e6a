//! The I/O loop between a viewer's socket and the graphical console.

use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::time::Instant;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use super::hub::Viewer;
use super::protocol::RfbError;
use crate::event_notifier::poll_timeout;

/// The reason why a viewer's connection ended abnormally.
#[derive(Debug, thiserror::Error)]
pub enum ViewerError {
    #[error("the connection to a viewer failed")]
    Connection(#[from] io::Error),
    #[error("viewer disconnected for a protocol error")]
    Protocol(#[from] RfbError),
}

/// Serves a viewer until it disconnects. `received` was read together with the attach request. Blocks, so run it on a
/// dedicated thread.
pub fn serve_viewer(mut viewer: Viewer, mut stream: UnixStream, received: &[u8]) -> Result<(), ViewerError> {
    stream.set_nonblocking(true)?;
    viewer.receive(received)?;
    let mut buffer = [0; 4096];
    loop {
        let started = Instant::now();
        let timeout = viewer.advance(started);
        viewer.record_encoding_time(started.elapsed());
        let mut interest = PollFlags::POLLIN;
        interest.set(PollFlags::POLLOUT, !viewer.output().is_empty());
        let mut fds = [PollFd::new(stream.as_fd(), interest)];
        match poll(&mut fds, timeout.map_or(PollTimeout::NONE, poll_timeout)) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(io::Error::from(error).into()),
        }
        let ready_events = fds[0].revents().unwrap_or(PollFlags::empty());
        if ready_events.contains(PollFlags::POLLOUT) {
            let sent = none_if_would_block(stream.write(viewer.output()))?;
            viewer.consume_output(sent.unwrap_or(0));
        }
        if ready_events.intersects(PollFlags::POLLIN | PollFlags::POLLHUP | PollFlags::POLLERR) {
            match none_if_would_block(stream.read(&mut buffer))? {
                Some(0) => return Ok(()),
                Some(read_bytes) => viewer.receive(&buffer[..read_bytes])?,
                None => {}
            }
        }
    }
}

/// Maps `WouldBlock` and `Interrupted` to `None`.
fn none_if_would_block(result: io::Result<usize>) -> io::Result<Option<usize>> {
    match result {
        Ok(bytes) => Ok(Some(bytes)),
        Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => Ok(None),
        Err(error) => Err(error),
    }
}

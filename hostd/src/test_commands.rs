//! A socket on which the whole-site test (`jepsen/site`) submits generated commands. Only debug builds have it.
//!
//! A connection carries one encoded [`Request`], and then the response in JSON: `null`, or the problem.

use std::io;
use std::sync::Arc;

use statemachine::codec;
use statemachine::command::Request;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio_util::sync::CancellationToken;

use crate::host::Host;

const MAX_REQUEST_BYTES: u64 = 1 << 20;

/// Does nothing unless `QUORATE_TEST_COMMAND_SOCKET` has the path of the socket.
pub(crate) fn spawn(host: &Arc<Host>, cancel: &CancellationToken) {
    let Some(path) = std::env::var_os("QUORATE_TEST_COMMAND_SOCKET") else { return };
    // The previous hostd may have left its socket.
    let _ = std::fs::remove_file(&path);
    match UnixListener::bind(&path) {
        Ok(listener) => consensus::tasks::spawn("test-commands", cancel, serve(listener, host.clone())),
        Err(error) => tracing::error!(?path, "cannot listen for test commands: {error}"),
    }
}

async fn serve(listener: UnixListener, host: Arc<Host>) {
    while let Ok((stream, _)) = listener.accept().await {
        if let Err(error) = submit(stream, &host).await {
            tracing::warn!("cannot submit a test command: {error}");
        }
    }
}

async fn submit(mut stream: UnixStream, host: &Host) -> io::Result<()> {
    // The request chooses its own actor.
    if stream.peer_cred()?.uid() != 0 {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let mut bytes = Vec::new();
    (&mut stream).take(MAX_REQUEST_BYTES).read_to_end(&mut bytes).await?;
    let request: Request = codec::decode(&bytes).map_err(|error| io::Error::other(error.to_string()))?;
    let problem = host.member.propose(request.actor, None, request.command).await.err();
    let response = serde_json::to_vec(&problem)?;
    stream.write_all(&response).await
}

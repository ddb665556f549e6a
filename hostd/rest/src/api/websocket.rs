//! Carries a guest's serial or graphical console over a WebSocket, the only upgrade that browsers support. The bytes
//! are sent unchanged in binary frames.
//!
//! A page cannot detect a dead host, so the host sends an empty frame at the start and every few seconds while idle. A
//! page also cannot see why a handshake failed, so the handshake succeeds and the close frame carries the error.

use std::time::Duration;

use axum::extract::ws::{CloseFrame, Message, WebSocketUpgrade, close_code};
use axum::extract::{FromRequestParts, Request};
use futures::{Sink, SinkExt, Stream, StreamExt};
use hostd_api::Problem;
use hostd_api::problem::Code;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::timeout;

use super::failure::Failure;
use crate::operations::console::CloseReason;

/// Maximum size of a message from a page. Pages split longer input.
const MESSAGE_MAX_BYTES: usize = 64 << 10;
/// Buffer size in each direction, in addition to the socket's buffers.
const BUFFER_BYTES: usize = 16 << 10;
/// Pages consider a host dead after two missed keepalives.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Time for a browser to receive the last output and the close frame.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum length of the reason in a close frame (RFC 6455, 5.5).
const REASON_MAX_BYTES: usize = 123;
/// An error's close code is this plus its HTTP status. Codes from 4000 are for private use (7.4.2).
const ERROR_CODE_BASE: u16 = 4000;

pub(crate) async fn accept_upgrade(request: Request) -> Result<WebSocketUpgrade, Failure> {
    let (mut parts, _) = request.into_parts();
    let upgrade = WebSocketUpgrade::from_request_parts(&mut parts, &()).await;
    let upgrade = upgrade.map_err(|rejection| Failure::new(Code::BadRequest, rejection.body_text()))?;
    let upgrade = upgrade.max_message_size(MESSAGE_MAX_BYTES).max_frame_size(MESSAGE_MAX_BYTES);
    Ok(upgrade.read_buffer_size(BUFFER_BYTES).write_buffer_size(BUFFER_BYTES))
}

/// Relays between the browser and `served`, which gets the other end of a pipe, until either ends.
pub(crate) async fn relay<S, E, F>(socket: S, serve: impl FnOnce(DuplexStream) -> F)
where
    S: Stream<Item = Result<Message, E>> + Sink<Message>,
    F: Future<Output = CloseReason>,
{
    let (relay_end, console_end) = tokio::io::duplex(BUFFER_BYTES);
    let (mut from_guest, mut to_guest) = tokio::io::split(relay_end);
    let (mut to_browser, mut from_browser) = socket.split();
    // Runs until the browser disconnects.
    let forward_input = async {
        while let Some(Ok(message)) = from_browser.next().await {
            if let Message::Binary(_) | Message::Text(_) = message {
                let _ = to_guest.write_all(&message.into_data()).await;
            }
        }
    };
    // Runs until the guest's output ends, which may still be buffered when `serve` returns.
    let forward_output = async {
        let (mut buffer, mut length) = (vec![0; BUFFER_BYTES], 0);
        while to_browser.send(Message::Binary(buffer[..length].to_vec().into())).await.is_ok() {
            length = match timeout(KEEPALIVE_INTERVAL, from_guest.read(&mut buffer)).await {
                Ok(Ok(0) | Err(_)) => break,
                Ok(Ok(length)) => length,
                Err(_) => 0,
            };
        }
        to_browser
    };
    tokio::pin!(forward_input, forward_output);
    let close_reason = tokio::select! {
        () = &mut forward_input => return,
        _ = &mut forward_output => return,
        close_reason = serve(console_end) => close_reason,
    };
    let close = async { send_close(forward_output.await, &close_reason, forward_input).await };
    let _ = timeout(CLOSE_TIMEOUT, close).await;
}

pub(crate) async fn close_with_error<S, E>(socket: S, problem: Problem)
where
    S: Stream<Item = Result<Message, E>> + Sink<Message>,
{
    let (to_browser, from_browser) = socket.split();
    let disconnected = from_browser.for_each(|_| std::future::ready(()));
    let _ = timeout(CLOSE_TIMEOUT, send_close(to_browser, &CloseReason::Rejected(problem), disconnected)).await;
}

/// Sends the close frame and waits for the browser's reply. An unread reply would reset the connection, possibly before
/// the frame arrives.
async fn send_close(
    mut to_browser: impl Sink<Message> + Unpin,
    close_reason: &CloseReason,
    disconnected: impl Future<Output = ()>,
) {
    if to_browser.send(Message::Close(Some(close_frame(close_reason)))).await.is_ok() {
        disconnected.await;
    }
}

fn close_frame(close_reason: &CloseReason) -> CloseFrame {
    let (code, reason) = match close_reason {
        CloseReason::ClientClosed => (close_code::NORMAL, ""),
        CloseReason::GuestStopped => (close_code::NORMAL, "the guest has stopped"),
        CloseReason::Interrupted => (close_code::AGAIN, "the guest cannot be reached now; connect again"),
        CloseReason::Rejected(problem) => (ERROR_CODE_BASE + problem.status, problem.detail.as_str()),
        CloseReason::HostStopping => {
            (close_code::RESTART, "hostd on this host is stopping or restarting; connect again")
        }
    };
    CloseFrame { code, reason: truncate_reason(reason).into() }
}

fn truncate_reason(reason: &str) -> &str {
    &reason[..reason.floor_char_boundary(REASON_MAX_BYTES)]
}

#[cfg(test)]
#[path = "websocket_tests.rs"]
mod tests;

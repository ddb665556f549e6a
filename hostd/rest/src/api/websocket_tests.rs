use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::channel::mpsc;

use super::*;

/// An in-memory browser. Unread messages block the writer.
struct Browser {
    sent: mpsc::Receiver<Message>,
    received: mpsc::Sender<Message>,
}

impl Stream for Browser {
    type Item = Result<Message, Infallible>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.sent.poll_next_unpin(context).map(|item| item.map(Ok))
    }
}

impl Sink<Message> for Browser {
    type Error = mpsc::SendError;

    fn poll_ready(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.received.poll_ready(context)
    }

    fn start_send(mut self: Pin<&mut Self>, message: Message) -> Result<(), Self::Error> {
        self.received.start_send(message)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.received.poll_flush_unpin(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.received.poll_close_unpin(context)
    }
}

fn browser() -> (Browser, mpsc::Sender<Message>, mpsc::Receiver<Message>) {
    let ((sent, to_host), (from_host, received)) = (mpsc::channel(0), mpsc::channel(0));
    (Browser { sent: to_host, received: from_host }, sent, received)
}

fn reason(message: Option<Message>) -> (u16, String) {
    match message {
        Some(Message::Close(Some(frame))) => (frame.code, frame.reason.to_string()),
        other => panic!("{other:?} is not a close frame"),
    }
}

#[tokio::test(start_paused = true)]
async fn bytes_are_relayed_and_the_close_frame_has_the_reason() {
    let (socket, mut sent, mut received) = browser();
    let echo = |mut client: DuplexStream| async move {
        let mut seen = [0; 7];
        client.read_exact(&mut seen).await.unwrap();
        client.write_all(&seen).await.unwrap();
        CloseReason::GuestStopped
    };
    let page = async {
        assert_eq!(received.next().await, Some(Message::Binary(Vec::new().into())), "it is connected");
        sent.send(Message::Ping("not for the guest".into())).await.unwrap();
        sent.send(Message::Binary("ls ".into())).await.unwrap();
        sent.send(Message::Text("/tmp".into())).await.unwrap();
        assert_eq!(received.next().await, Some(Message::Binary("ls /tmp".into())));
        assert_eq!(reason(received.next().await), (1000, "the guest has stopped".to_owned()));
        drop(sent);
    };
    tokio::join!(relay(socket, echo), page);
}

#[tokio::test(start_paused = true)]
async fn an_idle_guest_gets_keepalives() {
    let (socket, sent, mut received) = browser();
    let page = async {
        for _ in 0..3 {
            let frame =
                timeout(KEEPALIVE_INTERVAL * 2, received.next()).await.expect("a keepalive within two intervals");
            assert_eq!(frame, Some(Message::Binary(Vec::new().into())));
        }
        // When the browser closes, the relay ends even if the guest is idle.
        drop(sent);
    };
    let silent = |client: DuplexStream| async move {
        std::future::pending::<()>().await;
        drop(client);
        CloseReason::GuestStopped
    };
    tokio::join!(relay(socket, silent), page);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_browser_applies_backpressure_and_does_not_block_the_close() {
    let (socket, _sent, received) = browser();
    let mut taken = 0;
    let guest = async |mut client: DuplexStream| {
        while timeout(KEEPALIVE_INTERVAL, client.write_all(&[b'x'; 1024])).await.is_ok() {
            taken += 1024;
        }
        CloseReason::Rejected(Problem::new(Code::Forbidden, "no more"))
    };
    timeout(KEEPALIVE_INTERVAL * 3, relay(socket, guest)).await.expect("it ends");
    assert!(taken <= 4 * BUFFER_BYTES, "{taken} bytes are buffered");
    drop(received);
}

#[tokio::test(start_paused = true)]
async fn a_rejection_sends_only_a_close_frame() {
    let (socket, sent, mut received) = browser();
    let page = async {
        assert_eq!(reason(received.next().await), (4409, "VM web1 is not running".to_owned()));
        drop(sent);
    };
    tokio::join!(close_with_error(socket, Problem::new(Code::NotRunning, "VM web1 is not running")), page);
}

#[test]
fn a_reason_is_truncated_at_a_character_boundary() {
    let rejected = |detail: &str| close_frame(&CloseReason::Rejected(Problem::new(Code::Forbidden, detail)));
    assert_eq!(rejected("it was revoked").reason, "it was revoked");
    let long = rejected(&"가상".repeat(60));
    assert_eq!((long.code, long.reason.len()), (4403, 123));
    assert_eq!(rejected(&"x가".repeat(60)).reason.len(), 121);
}

//! A WebSocket of the portal's page, carried to a host and back as the bytes that it is.

use std::time::Duration;

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

const PIECE_BYTES: usize = 16 << 10;

/// Until one of them hangs up, or the host has been silent for so long that it is lost.
pub async fn carry(
    browser: OnUpgrade,
    host: impl AsyncRead + AsyncWrite + Unpin,
    silent_for: Duration,
    is_lost: impl Fn(),
) {
    match browser.await {
        Ok(browser) => join(TokioIo::new(browser), host, silent_for, is_lost).await,
        Err(error) => tracing::debug!(%error, "a browser has not taken its WebSocket"),
    }
}

async fn join(
    browser: impl AsyncRead + AsyncWrite + Unpin,
    host: impl AsyncRead + AsyncWrite + Unpin,
    silent_for: Duration,
    is_lost: impl Fn(),
) {
    let (mut from_browser, mut to_browser) = tokio::io::split(browser);
    let (mut from_host, mut to_host) = tokio::io::split(host);
    let shown = async {
        let mut buffer = vec![0; PIECE_BYTES];
        loop {
            match timeout(silent_for, from_host.read(&mut buffer)).await {
                Err(_) => return is_lost(),
                Ok(Ok(0) | Err(_)) => return,
                Ok(Ok(read)) => {
                    let sent = async {
                        to_browser.write_all(&buffer[..read]).await?;
                        to_browser.flush().await
                    };
                    if sent.await.is_err() {
                        return;
                    }
                }
            }
        }
    };
    tokio::select! {
        () = shown => {}
        _ = tokio::io::copy(&mut from_browser, &mut to_host) => {}
    }
    let _ = to_browser.shutdown().await;
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn bytes_go_both_ways_until_a_host_falls_silent() {
        let silent_for = Duration::from_secs(12);
        for falls_silent in [true, false] {
            let ((near, mut page), (far, mut host)) = (tokio::io::duplex(64), tokio::io::duplex(64));
            let is_lost = Cell::new(false);
            let ends = async {
                let mut seen = [0; 2];
                page.write_all(b"in").await.unwrap();
                host.read_exact(&mut seen).await.unwrap();
                assert_eq!(&seen, b"in");
                host.write_all(b"ok").await.unwrap();
                page.read_exact(&mut seen).await.unwrap();
                assert_eq!(&seen, b"ok");
                let host = falls_silent.then_some(host);
                assert_eq!(page.read(&mut seen).await.unwrap(), 0, "the page hears that it has ended");
                drop(host);
            };
            tokio::join!(join(near, far, silent_for, || is_lost.set(true)), ends);
            assert_eq!(is_lost.get(), falls_silent);
        }
    }
}

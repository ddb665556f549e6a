//! Proxies a portal WebSocket between the browser and a host as raw bytes.

use std::time::Duration;

use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

const BUFFER_BYTES: usize = 16 << 10;

/// Runs until either side closes. Calls `is_lost` and returns if the host sends nothing for `idle_timeout`.
pub(crate) async fn proxy(
    browser: OnUpgrade,
    host: impl AsyncRead + AsyncWrite + Unpin,
    idle_timeout: Duration,
    mark_endpoint_failed: impl Fn(),
) {
    match browser.await {
        Ok(browser) => relay(TokioIo::new(browser), host, idle_timeout, mark_endpoint_failed).await,
        Err(error) => tracing::debug!(%error, "the browser's WebSocket upgrade failed"),
    }
}

async fn relay(
    browser: impl AsyncRead + AsyncWrite + Unpin,
    host: impl AsyncRead + AsyncWrite + Unpin,
    idle_timeout: Duration,
    mark_endpoint_failed: impl Fn(),
) {
    let (mut from_browser, mut to_browser) = tokio::io::split(browser);
    let (mut from_host, mut to_host) = tokio::io::split(host);
    let downstream = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        loop {
            match timeout(idle_timeout, from_host.read(&mut buffer)).await {
                Err(_) => return mark_endpoint_failed(),
                Ok(Ok(0) | Err(_)) => return,
                Ok(Ok(length)) => {
                    let sent = async {
                        to_browser.write_all(&buffer[..length]).await?;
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
        () = downstream => {}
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
        let idle_timeout = Duration::from_secs(12);
        for falls_silent in [true, false] {
            let ((near, mut page), (far, mut host)) = (tokio::io::duplex(64), tokio::io::duplex(64));
            let mark_endpoint_failed = Cell::new(false);
            let ends = async {
                let mut seen = [0; 2];
                page.write_all(b"in").await.unwrap();
                host.read_exact(&mut seen).await.unwrap();
                assert_eq!(&seen, b"in");
                host.write_all(b"ok").await.unwrap();
                page.read_exact(&mut seen).await.unwrap();
                assert_eq!(&seen, b"ok");
                let host = falls_silent.then_some(host);
                assert_eq!(page.read(&mut seen).await.unwrap(), 0, "the browser sees end of stream");
                drop(host);
            };
            tokio::join!(relay(near, far, idle_timeout, || mark_endpoint_failed.set(true)), ends);
            assert_eq!(mark_endpoint_failed.get(), falls_silent);
        }
    }
}

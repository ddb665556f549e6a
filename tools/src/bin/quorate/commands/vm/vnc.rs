//! `quorate vm vnc`: opens a guest's graphical console in a local VNC viewer, or saves a screenshot.
//!
//! The viewer connects to a loopback port. Each connection is proxied to the guest's host over TLS with the user's
//! credentials. Connections of other local users are rejected.

use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Stdio;

use hostd_client::client::ClientError;
use tokio::io::{AsyncReadExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

use crate::commands::Context;
use crate::common::loopback;
use crate::exit::Failure;

const VIEWER_PROGRAM: &str = "remote-viewer";

/// Far larger than any screenshot.
const MAX_SCREENSHOT_BYTES: u64 = 64 << 20;

/// The last chunk of a PNG file, which is empty, with its checksum.
const PNG_TRAILER: &[u8] = b"\0\0\0\0IEND\xaeB\x60\x82";

pub(crate) async fn run(context: &Context, vm: &str, screenshot: Option<&Path>) -> Result<(), Failure> {
    match screenshot {
        Some(file) => save_screenshot(context, vm, file).await,
        None => serve_viewer(context, vm).await,
    }
}

async fn save_screenshot(context: &Context, vm: &str, file: &Path) -> Result<(), Failure> {
    let mut screenshot = Vec::new();
    let stream = context.client.screenshot(vm).await?;
    stream
        .take(MAX_SCREENSHOT_BYTES)
        .read_to_end(&mut screenshot)
        .await
        .map_err(|error| connection_broken(vm, &error))?;
    if !screenshot.ends_with(PNG_TRAILER) {
        let reason = "the connection closed before the screenshot was complete; try again".to_owned();
        return Err(ClientError::ConnectionLost { server: format!("the graphical console of VM {vm}"), reason }.into());
    }
    let failed = |error| Failure::Local(format!("cannot write {}: {error}", file.display()));
    std::fs::write(file, screenshot).map_err(failed)?;
    eprintln!("screenshot of VM {vm} saved to {}", file.display());
    Ok(())
}

async fn serve_viewer(context: &Context, vm: &str) -> Result<(), Failure> {
    // Connect once first, so that an error is reported before a window opens.
    drop(context.client.open_vnc(vm).await?);
    let failed = |error: io::Error| Failure::Local(format!("cannot listen for a VNC viewer: {error}"));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.map_err(failed)?;
    let port = listener.local_addr().map_err(failed)?.port();
    let mut file = tempfile::Builder::new().prefix("quorate-").suffix(".vv").tempfile().map_err(failed)?;
    file.write_all(viewer_file(vm, port).as_bytes()).map_err(failed)?;
    let viewer = Command::new(VIEWER_PROGRAM).arg(file.path()).stdin(Stdio::null()).stdout(Stdio::null()).spawn();
    let mut viewer = match viewer {
        Ok(viewer) => Some(viewer),
        Err(_) => {
            let file = file.path().display();
            eprintln!(
                "cannot start {VIEWER_PROGRAM} (Debian: virt-viewer); open {file} with it, or connect another VNC viewer to \
                 127.0.0.1:{port}"
            );
            None
        }
    };
    eprintln!("serving the graphical console of VM {vm} until Ctrl-C");
    loop {
        let viewer_exit = async {
            match viewer.as_mut() {
                Some(viewer) => viewer.wait().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            accepted = listener.accept() => {
                let (stream, from) = accepted.map_err(failed)?;
                if loopback::is_from_same_user(from, port) {
                    let console = context.client.open_vnc(vm).await?;
                    tokio::spawn(relay(stream, console));
                } else {
                    eprintln!("rejected a VNC connection of another local user; run `quorate vm vnc {vm}` as that user");
                }
            }
            viewer_exit = viewer_exit => {
                let status = viewer_exit.map_err(failed)?;
                return match status.success() {
                    true => Ok(()),
                    false => Err(Failure::Local(format!(
                        "{VIEWER_PROGRAM} ended with {status}; without a display, save a screenshot: quorate vm vnc {vm} \
                         --screenshot {vm}.png"
                    ))),
                };
            }
            _ = tokio::signal::ctrl_c() => return Ok(()),
        }
    }
}

async fn relay(mut viewer: TcpStream, mut console: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin) {
    // The viewer reports a closed connection in its own window.
    let _ = copy_bidirectional(&mut viewer, &mut console).await;
}

/// The contents of a virt-viewer `.vv` connection file.
fn viewer_file(vm: &str, port: u16) -> String {
    format!("[virt-viewer]\ntype=vnc\nhost=127.0.0.1\nport={port}\ntitle={vm}\n")
}

fn connection_broken(vm: &str, error: &io::Error) -> Failure {
    ClientError::ConnectionLost { server: format!("the graphical console of VM {vm}"), reason: error.to_string() }
        .into()
}

//! `lab console`: attaches the terminal to a host's serial console.

use std::io::{IsTerminal, stdin};

use anyhow::{Context, Result};
use nix::sys::termios::{self, SetArg, Termios};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use crate::paths::LabDir;
use crate::state::HostId;

/// Ctrl-], as in telnet.
const ESCAPE_KEY: u8 = 0x1d;

pub(crate) async fn attach(dir: &LabDir, host: HostId) -> Result<()> {
    let stream = UnixStream::connect(dir.host_socket(host, "serial")).await.with_context(|| {
        format!("connect to the serial console of {host} (check that it is powered on with `lab status`)")
    })?;
    let raw = RawTerminal::enter()?;
    if raw.is_some() {
        eprint!("serial console of {host}; press Ctrl-] to exit\r\n");
    }
    let (mut from_host, mut to_host) = stream.into_split();
    let forward_input = async {
        let (mut input, mut buffer) = (tokio::io::stdin(), [0; 1024]);
        loop {
            let count = input.read(&mut buffer).await?;
            let bytes = &buffer[..count];
            let end = bytes.iter().position(|byte| raw.is_some() && *byte == ESCAPE_KEY);
            to_host.write_all(&bytes[..end.unwrap_or(count)]).await?;
            if end.is_some() {
                return Ok(());
            }
            if count == 0 {
                // Piped input has ended; keep showing output until the host powers off.
                return std::future::pending::<std::io::Result<()>>().await;
            }
        }
    };
    let forward_output = async {
        let (mut output, mut buffer) = (tokio::io::stdout(), [0; 4096]);
        loop {
            let count = from_host.read(&mut buffer).await?;
            if count == 0 {
                return Ok::<_, std::io::Error>(());
            }
            output.write_all(&buffer[..count]).await?;
            output.flush().await?;
        }
    };
    tokio::select! {
        result = forward_input => result?,
        result = forward_output => result?,
    }
    Ok(())
}

/// Puts the terminal in raw mode, and restores it on drop.
struct RawTerminal {
    original_mode: Termios,
}

impl RawTerminal {
    fn enter() -> Result<Option<Self>> {
        if !stdin().is_terminal() {
            return Ok(None);
        }
        let original_mode = termios::tcgetattr(stdin()).context("read the terminal's mode")?;
        let mut raw = original_mode.clone();
        termios::cfmakeraw(&mut raw);
        termios::tcsetattr(stdin(), SetArg::TCSANOW, &raw).context("set the terminal's mode")?;
        Ok(Some(Self { original_mode }))
    }
}

impl Drop for RawTerminal {
    fn drop(&mut self) {
        // Ignore errors: the terminal may be gone.
        let _ = termios::tcsetattr(stdin(), SetArg::TCSANOW, &self.original_mode);
    }
}

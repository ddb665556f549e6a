//! `quorate vm console`: connects the terminal or a pipe to a guest's serial console.

use std::io;
use std::time::Duration;

use hostd_client::client::ClientError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use crate::commands::Context;
use crate::exit::Failure;
use crate::output;
use crate::terminal::{self, RawMode};

const READ_BUFFER_BYTES: usize = 16 * 1024;

/// The deadline without `--for`.
const FAR_FUTURE: Duration = Duration::from_secs(10 * 365 * 86_400);

/// Why a session ended.
enum SessionEnd {
    Escape,
    /// `--for` expired, or a signal arrived.
    Interrupted,
    /// The guest, or its host, closed the console.
    Closed,
}

/// Runs until Ctrl-], guest exit or the end of `--for`. Output continues after piped input ends.
pub(crate) async fn run(context: &Context, vm: &str, for_duration: Option<Duration>) -> Result<(), Failure> {
    let console = context.client.open_console(vm).await?;
    let terminal_error = |source: io::Error| Failure::Local(format!("cannot use the terminal: {source}"));
    let mut hangup = signal(SignalKind::hangup()).map_err(terminal_error)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(terminal_error)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(terminal_error)?;

    let raw_mode = RawMode::enter().map_err(terminal_error)?;
    let is_terminal = raw_mode.is_terminal();
    if is_terminal {
        eprint!("connected to the console of VM {vm}; press Ctrl-] to disconnect\r\n");
    }
    let (mut output, mut input) = tokio::io::split(console);
    let mut stdin_chunks = terminal::stdin_channel();
    let mut input_open = true;
    let deadline = Instant::now() + for_duration.unwrap_or(FAR_FUTURE);
    let mut buffer = vec![0; READ_BUFFER_BYTES];
    let end = loop {
        tokio::select! {
            read = output.read(&mut buffer) => match read {
                Ok(0) => break Ok(SessionEnd::Closed),
                // Unfiltered, because a console needs the guest's escape sequences.
                Ok(length) => output::print_bytes(&buffer[..length])?,
                Err(error) => break Err(connection_broken(vm, &error)),
            },
            keys = stdin_chunks.recv(), if input_open => match keys {
                Some(keys) => {
                    let (keys, escaped) = terminal::split_at_escape(&keys, is_terminal);
                    if let Err(error) = input.write_all(keys).await {
                        break Err(connection_broken(vm, &error));
                    }
                    if escaped {
                        break Ok(SessionEnd::Escape);
                    }
                }
                None => input_open = false,
            },
            _ = tokio::time::sleep_until(deadline) => break Ok(SessionEnd::Interrupted),
            _ = hangup.recv() => break Ok(SessionEnd::Interrupted),
            _ = terminate.recv() => break Ok(SessionEnd::Interrupted),
            _ = interrupt.recv() => break Ok(SessionEnd::Interrupted),
        }
    };
    drop(raw_mode);
    match end? {
        SessionEnd::Closed => eprintln!("\nthe console of VM {vm} was closed; see `quorate vm show {vm}`"),
        SessionEnd::Escape => eprintln!(),
        SessionEnd::Interrupted => {}
    }
    Ok(())
}

fn connection_broken(vm: &str, error: &io::Error) -> Failure {
    ClientError::ConnectionLost { server: format!("the console of VM {vm}"), reason: error.to_string() }.into()
}

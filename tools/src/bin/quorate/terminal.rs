//! Terminal handling for serial console sessions.

use std::io::{self, IsTerminal, Read};

use nix::sys::termios::{self, SetArg, Termios};
use tokio::sync::mpsc;

/// `Ctrl-]`, as in telnet and virsh.
pub(crate) const ESCAPE_KEY: u8 = 0x1d;

/// Puts standard input into raw mode and restores it on drop. Does nothing for a pipe.
pub(crate) struct RawMode {
    saved_termios: Option<Termios>,
}

impl RawMode {
    pub(crate) fn enter() -> io::Result<RawMode> {
        let stdin = io::stdin();
        if !stdin.is_terminal() {
            return Ok(RawMode { saved_termios: None });
        }
        let saved_termios = termios::tcgetattr(&stdin)?;
        let mut raw = saved_termios.clone();
        termios::cfmakeraw(&mut raw);
        termios::tcsetattr(&stdin, SetArg::TCSANOW, &raw)?;
        Ok(RawMode { saved_termios: Some(saved_termios) })
    }

    pub(crate) fn is_terminal(&self) -> bool {
        self.saved_termios.is_some()
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        if let Some(saved_termios) = &self.saved_termios {
            // A closed terminal cannot be restored.
            let _ = termios::tcsetattr(io::stdin(), SetArg::TCSANOW, saved_termios);
        }
    }
}

/// Streams standard input from a detached thread. Tokio's stdin would delay process exit until its blocking `read`
/// returns.
pub(crate) fn stdin_channel() -> mpsc::Receiver<Vec<u8>> {
    let (sender, receiver) = mpsc::channel(16);
    std::thread::spawn(move || {
        let mut stdin = io::stdin().lock();
        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = stdin.read(&mut buffer) {
            if sender.blocking_send(buffer[..length].to_vec()).is_err() {
                return;
            }
        }
    });
    receiver
}

/// Returns the bytes to send and whether the escape key was pressed. In a pipe, the escape byte is data.
pub(crate) fn split_at_escape(keys: &[u8], is_terminal: bool) -> (&[u8], bool) {
    match keys.iter().position(|key| *key == ESCAPE_KEY) {
        Some(index) if is_terminal => (&keys[..index], true),
        _ => (keys, false),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_escape_ends_a_terminals_session_and_is_data_in_a_pipe() {
        assert_eq!(split_at_escape(b"ls\n", true), (&b"ls\n"[..], false));
        assert_eq!(split_at_escape(b"ls\x1drm", true), (&b"ls"[..], true));
        assert_eq!(split_at_escape(b"ls\x1drm", false), (&b"ls\x1drm"[..], false));
    }
}

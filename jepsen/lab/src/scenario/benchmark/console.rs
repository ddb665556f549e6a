//! A guest's console from beside it: the log that its program writes, and lines typed on its serial line.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::json;

use super::peer::{self, Hypervisor};
use super::wire;

/// The time of a line is known this well.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A nested guest needs minutes to boot on two vCPUs.
const TIMEOUT: Duration = Duration::from_secs(400);

/// Typed as two words, so that only the answer is one.
const TYPED_END_MARKER: &str = "all-''done";
const END_MARKER: &str = "all-done";

/// Reads a console's log from its beginning or from where it was read up to.
pub(crate) struct ConsoleLog {
    path: PathBuf,
    /// Bytes that were looked at.
    read_offset: usize,
}

impl ConsoleLog {
    pub(crate) fn in_directory(directory: &Path) -> Self {
        Self { path: peer::console_log(directory), read_offset: 0 }
    }

    /// Waits until the log holds `text` behind what was read; what came up to it and in its line, and when it was seen.
    pub(crate) fn wait_for_text(&mut self, text: &str, child: &mut Child) -> Result<(Instant, String)> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let bytes = std::fs::read(&self.path).unwrap_or_default();
            let read_at = Instant::now();
            let new_output = String::from_utf8_lossy(bytes.get(self.read_offset..).unwrap_or_default()).into_owned();
            if let Some(matched_output) = through_line_containing(&new_output, text) {
                self.read_offset += matched_output.len();
                return Ok((read_at, matched_output.to_owned()));
            }
            if let Some(status) = child.try_wait().context("check the process status")? {
                bail!("the program exited ({status}) before its guest printed {text:?}; last output: {new_output}");
            }
            if read_at > deadline {
                bail!("the guest did not print {text:?} within {} s; last output: {new_output}", TIMEOUT.as_secs());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// The text up to the end of the line that holds `wanted`, once that line has ended.
fn through_line_containing<'a>(text: &'a str, needle: &str) -> Option<&'a str> {
    let at = text.find(needle)?;
    let end = at + text[at..].find('\n')?;
    text.get(..=end)
}

/// Input to a guest's serial line. Output is read and discarded, because the program blocks on a console that does not
/// read.
pub(crate) struct ConsoleInput {
    stream: UnixStream,
}

impl ConsoleInput {
    pub(crate) fn connect(peer: Hypervisor, directory: &Path) -> Result<Self> {
        let stream = match peer {
            Hypervisor::Vmm => wire::attach(&peer::control_socket(directory), json!({"method": "console_attach"}))?,
            Hypervisor::Pc | Hypervisor::Q35 | Hypervisor::Microvm => wire::connect(&peer::serial_socket(directory))?,
        };
        stream.set_read_timeout(None)?;
        let mut reader = stream.try_clone().context("duplicate a console")?;
        std::thread::spawn(move || {
            let mut discarded = [0; 4096];
            while reader.read(&mut discarded).is_ok_and(|count| count > 0) {}
        });
        Ok(Self { stream })
    }

    /// Has the guest's shell do a line. It has ended when [`wait_for_command_end`] finds its end.
    pub(crate) fn type_line(&mut self, line: &str) -> Result<()> {
        self.type_text(&format!("sh {line}; echo {TYPED_END_MARKER}\n"))
    }

    pub(crate) fn type_text(&mut self, text: &str) -> Result<()> {
        self.stream.write_all(text.as_bytes()).context("type on the guest's console")
    }
}

/// Waits for a typed line to finish and returns its output.
pub(crate) fn wait_for_command_end(log: &mut ConsoleLog, child: &mut Child) -> Result<String> {
    Ok(log.wait_for_text(END_MARKER, child)?.1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_counts_when_it_is_whole() {
        assert_eq!(through_line_containing("boot\nquorate-gu", "quorate-guest up"), None);
        assert_eq!(through_line_containing("boot\nquorate-guest up ker", "quorate-guest up"), None);
        assert_eq!(through_line_containing("boot\nup n=1\r\nmore\n", "up "), Some("boot\nup n=1\r\n"));
    }

    #[test]
    fn the_echo_of_what_was_typed_is_not_its_answer() {
        assert_eq!(through_line_containing(&format!("sh true; echo {TYPED_END_MARKER}\n"), END_MARKER), None);
    }
}

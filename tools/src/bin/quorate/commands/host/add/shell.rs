//! A root shell on another machine, over one connection of the administrator's `ssh`.
//!
//! The login shell only has to run `/bin/sh`, and everything else goes to its standard input. Marker lines separate the
//! responses from the output of login scripts. A shell reads ahead, so a password or a package is sent only after the
//! marker that requests it.

use std::process::Stdio;
use std::time::Duration;

use common::program::with_timeout;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::{output, password};

const MARKER: &str = "@quorate-host-add ";

/// Enough to install all dependencies from a slow mirror.
const IO_TIMEOUT: Duration = Duration::from_secs(3600);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);
const RESPONSE_MAX_BYTES: u64 = 1 << 20;

pub(crate) struct RemoteShell {
    ssh: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

pub(crate) struct RemoteOutput {
    pub status: u8,
    pub stdout: String,
    pub stderr: String,
}

impl RemoteOutput {
    pub(crate) fn cause(&self) -> String {
        match self.stderr.trim_start_matches("quorate: ") {
            "" => format!("the remote command exited with status {}", self.status),
            cause => cause.to_owned(),
        }
    }

    pub(crate) fn into_result(self) -> Result<String, String> {
        if self.status == 0 { Ok(self.stdout) } else { Err(self.cause()) }
    }
}

impl RemoteShell {
    /// `run_id` is the same for all destinations of a command, and detects two names of one machine.
    pub(crate) async fn connect(destination: &str, run_id: &str) -> Result<RemoteShell, String> {
        // Standard error is inherited, for banners and host key warnings.
        let mut ssh = Command::new("ssh")
            .args(["-T", "-oRemoteCommand=none", "-oClearAllForwardings=yes", "-oServerAliveInterval=30"])
            .args(["--", destination, "/bin/sh"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| format!("cannot run ssh: {error}; install the OpenSSH client"))?;
        let (input, stdout) = ssh.stdin.take().zip(ssh.stdout.take()).expect("both streams are piped");
        let mut shell = RemoteShell { ssh, input, output: BufReader::new(stdout) };
        shell.become_root(destination).await.map_err(|cause| format!("cannot get a root shell: {cause}"))?;
        shell.send(include_bytes!("remote.sh")).await?;
        shell.send(command_line("begin", &[run_id]).as_bytes()).await?;
        while let (_, status) = shell.read_to_marker().await?
            && status == "waiting"
        {
            output::warn(&format!("{destination}: waiting for another `host add` on this host to end"));
        }
        Ok(shell)
    }

    async fn become_root(&mut self, destination: &str) -> Result<(), String> {
        self.send(include_bytes!("login.sh")).await?;
        let mut prompt = format!("sudo password for {destination}");
        while let (_, status) = self.read_to_marker().await?
            && status == "password"
        {
            let no_terminal_message = "sudo needs a password; use a terminal, log in as root, or configure NOPASSWD";
            let sudo_password =
                password::prompt_secret(&prompt, no_terminal_message).map_err(|error| error.to_string())?;
            self.send(format!("{}\n", sudo_password.expose()).as_bytes()).await?;
            prompt = format!("Try again; sudo password for {destination}");
        }
        Ok(())
    }

    /// Calls a function of `remote.sh`. An error means that the connection has failed.
    pub(crate) async fn call(&mut self, arguments: &[&str]) -> Result<RemoteOutput, String> {
        self.send(command_line("call", arguments).as_bytes()).await?;
        let (stdout, _) = self.read_to_marker().await?;
        let (stderr, status) = self.read_to_marker().await?;
        let status = status.parse().map_err(|_| format!("the remote shell sent the invalid status {status:?}"))?;
        Ok(RemoteOutput { status, stdout, stderr })
    }

    pub(crate) async fn upload_package(&mut self, extension: &str, content: &[u8]) -> Result<(), String> {
        self.send(command_line("receive", &[extension, &content.len().to_string()]).as_bytes()).await?;
        self.read_to_marker().await?;
        self.send(content).await?;
        self.read_to_marker().await.map(drop)
    }

    /// Waits until the remote shell has removed its work directory, which it also does after a lost connection.
    pub(crate) async fn close(self) {
        let RemoteShell { mut ssh, input, output: _output } = self;
        drop(input);
        drop(with_timeout(CLOSE_TIMEOUT, ssh.wait()).await);
    }

    async fn send(&mut self, bytes: &[u8]) -> Result<(), String> {
        match with_timeout(IO_TIMEOUT, self.input.write_all(bytes)).await {
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
                Err(format!("cannot write to ssh: {error}"))
            }
            // After a broken pipe, the next read returns the cause.
            _ => Ok(()),
        }
    }

    /// Returns the text before the next marker, and the marker's value.
    async fn read_to_marker(&mut self) -> Result<(String, String), String> {
        let mut limited = (&mut self.output).take(RESPONSE_MAX_BYTES);
        let mut text = String::new();
        loop {
            let mut bytes = Vec::new();
            let read = with_timeout(IO_TIMEOUT, limited.read_until(b'\n', &mut bytes)).await;
            if read.map_err(|error| format!("cannot read from ssh: {error}"))? == 0 {
                break;
            }
            let line = String::from_utf8_lossy(&bytes);
            if let Some(value) = line.strip_prefix(MARKER) {
                return Ok((text.trim().to_owned(), value.trim().to_owned()));
            }
            text.extend(line.chars().filter(|character| *character == '\n' || !character.is_control()));
        }
        Err(match text.trim() {
            _ if limited.limit() == 0 => "the remote shell printed more than 1 MiB; check its login scripts".to_owned(),
            "" => "the SSH connection failed or was closed; check that `ssh` can log in to the host".to_owned(),
            last_output => format!("the SSH session ended: {last_output}"),
        })
    }
}

/// With the braces, a line that a lost connection truncates is a syntax error.
fn command_line(function: &str, arguments: &[&str]) -> String {
    let quoted = Vec::from_iter(arguments.iter().map(|argument| format!("'{}'", argument.replace('\'', r"'\''"))));
    format!("{{ {function} {}; }}\n", quoted.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shell_receives_arguments_unchanged() {
        let text = "it's \"$HOME\" `echo a` \\ *;\n}";
        let line = command_line("printf", &["%s|", text, ""]);
        let printed = std::process::Command::new("sh").arg("-c").arg(line).output().unwrap();
        assert_eq!(String::from_utf8(printed.stdout).unwrap(), format!("{text}||"));
    }
}

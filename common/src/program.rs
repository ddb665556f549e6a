//! Runs a program to its end and captures its output. The caller sets the environment and interprets the exit status.
//! No error contains an argument, the input or the output, because they may be secret.
//!
//! | function | stops the program | a program in uninterruptible sleep |
//! |---|---|---|
//! | [`run`] | when the callback fails | is awaited, so that it cannot write after the call |
//! | [`run_async`] | at the timeout, or when the future is dropped | is reaped in the background |
//! | [`run_daemonizing`] | never | is awaited |

use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{MemfdFlags, memfd_create};

/// The `PATH` of a program that runs with a cleared environment.
pub const SYSTEM_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const POLL_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
const OUTPUT_MAX_BYTES: usize = 256 << 20;

/// Why [`run`] has no output to return.
#[derive(Debug)]
pub enum RunError<E> {
    Spawn(io::Error),
    /// Reading or waiting failed, or a stream exceeded 256 MiB.
    Capture(io::Error),
    /// The error of the callback.
    Canceled(E),
}

/// Passes the standard output so far to `on_output`, before the start and then at least ten times a second while a
/// stream is open. An error kills the process, but not its children. The process has exited when this returns.
pub fn run<E>(command: &mut Command, on_output: impl Fn(&[u8]) -> Result<(), E>) -> Result<Output, RunError<E>> {
    on_output(&[]).map_err(RunError::Canceled)?;
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().map_err(RunError::Spawn)?;
    let output = read_output(&mut child, on_output).inspect_err(|_| drop(child.kill()));
    let status = child.wait().map_err(RunError::Capture)?;
    output.map(|[stdout, stderr]| Output { status, stdout, stderr })
}

fn read_output<E>(child: &mut Child, on_output: impl Fn(&[u8]) -> Result<(), E>) -> Result<[Vec<u8>; 2], RunError<E>> {
    let pipes = [child.stdout.take().map(OwnedFd::from), child.stderr.take().map(Into::into)];
    let mut open_pipes: Vec<_> = pipes.into_iter().flatten().map(File::from).enumerate().collect();
    let (mut output, mut buffer) = ([Vec::new(), Vec::new()], vec![0; 64 << 10]);
    while !open_pipes.is_empty() {
        // A daemon that the command started may keep the pipes open.
        let has_exited = child.try_wait().is_ok_and(|status| status.is_some());
        let mut fds: Vec<_> = open_pipes.iter().map(|(_, pipe)| PollFd::new(pipe, PollFlags::IN)).collect();
        if poll(&mut fds, Some(&POLL_INTERVAL)) == Ok(0) && has_exited {
            break;
        }
        if let Some(ready_index) = fds.iter().position(|fd| !fd.revents().is_empty()) {
            match open_pipes[ready_index].1.read(&mut buffer).map_err(RunError::Capture)? {
                0 => drop(open_pipes.remove(ready_index)),
                _ if output[open_pipes[ready_index].0].len() > OUTPUT_MAX_BYTES => {
                    return Err(RunError::Capture(io::Error::other("its output exceeds the size limit")));
                }
                bytes_read => output[open_pipes[ready_index].0].extend(&buffer[..bytes_read]),
            }
        }
        on_output(&output[0]).map_err(RunError::Canceled)?;
    }
    Ok(output)
}

/// Fails with [`io::ErrorKind::TimedOut`] at the timeout. The process is killed, but not its children.
pub async fn run_async(command: &mut tokio::process::Command, stdin: Stdio, timeout: Duration) -> io::Result<Output> {
    with_timeout(timeout, command.stdin(stdin).kill_on_drop(true).output()).await
}

/// Like [`tokio::time::timeout`], with an error that names the duration.
pub async fn with_timeout<T>(timeout: Duration, operation: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let timed_out = |_| io::Error::new(io::ErrorKind::TimedOut, format!("timed out after {} s", timeout.as_secs()));
    tokio::time::timeout(timeout, operation).await.map_err(timed_out)?
}

/// For a program that starts a daemon. The output goes to files, because a closed pipe would send the daemon SIGPIPE.
pub fn run_daemonizing(command: &mut Command) -> io::Result<Output> {
    let read = |mut file: File| {
        let mut bytes = Vec::new();
        file.rewind().and_then(|()| file.read_to_end(&mut bytes)).map(|_| bytes)
    };
    let (stdout, stderr) = (memory_file()?, memory_file()?);
    let status = command.stdout(stdout.try_clone()?).stderr(stderr.try_clone()?).status()?;
    Ok(Output { status, stdout: read(stdout)?, stderr: read(stderr)? })
}

/// The path of a program that is installed beside this one. After an upgrade the path of the running program ends in
/// ` (deleted)`, which this replaces too.
pub fn sibling_binary(name: &str) -> std::path::PathBuf {
    std::env::current_exe().unwrap_or_else(|_| "/usr/bin/hostd".into()).with_file_name(name)
}

/// A standard input with this content. Unlike a pipe, it cannot block the caller.
pub fn stdin_from_bytes(content: &[u8]) -> io::Result<Stdio> {
    let mut file = memory_file()?;
    file.write_all(content)?;
    file.rewind().map(|()| file.into())
}

fn memory_file() -> io::Result<File> {
    Ok(memfd_create("stdio", MemfdFlags::CLOEXEC)?.into())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    fn never_cancel(_: &[u8]) -> io::Result<()> {
        Ok(())
    }

    #[tokio::test]
    async fn streams_larger_than_a_pipe_and_the_status_are_returned() {
        let content = vec![b'x'; 1 << 20];
        let (command, stdin) = (|| shell("cat >&2; printf done; exit 3"), || stdin_from_bytes(&content).unwrap());
        let outputs = [
            run(command().stdin(stdin()), never_cancel).unwrap(),
            run_daemonizing(command().stdin(stdin())).unwrap(),
            run_async(&mut command().into(), stdin(), Duration::from_secs(600)).await.unwrap(),
        ];
        for output in outputs {
            assert_eq!(output.status.code(), Some(3));
            assert_eq!(output.stdout, b"done");
            assert_eq!(output.stderr.len(), content.len());
        }
    }

    #[test]
    fn a_canceled_program_is_killed_and_reaped() {
        let result = run(&mut shell("printf $$; exec sleep infinity"), |output| match output {
            [] => Ok(()),
            pid => Err(String::from_utf8_lossy(pid).into_owned()),
        });
        let Err(RunError::Canceled(pid)) = result else { panic!("the program was not canceled") };
        assert!(!Path::new("/proc").join(pid).exists());
    }

    #[test]
    fn a_daemon_that_keeps_the_output_open_is_not_awaited() {
        // `cat` runs until the writer is dropped.
        let (reader, _writer) = io::pipe().unwrap();
        let mut command = shell("exec 3<&0; cat <&3 & printf started");
        command.stdin(reader);
        assert_eq!(run(&mut command, never_cancel).unwrap().stdout, b"started");
        assert_eq!(run_daemonizing(&mut command).unwrap().stdout, b"started");
    }

    #[test]
    fn a_missing_program_is_a_spawn_error() {
        let result = run(&mut Command::new("/nonexistent/program"), never_cancel);
        assert!(matches!(result, Err(RunError::Spawn(error)) if error.kind() == io::ErrorKind::NotFound));
    }

    #[tokio::test]
    async fn a_hung_program_times_out() {
        let result = run_async(&mut shell("exec sleep infinity").into(), Stdio::null(), Duration::ZERO).await;
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}

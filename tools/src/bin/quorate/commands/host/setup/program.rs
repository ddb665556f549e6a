//! Runs the administration tools of the operating system.

use std::io::ErrorKind;
use std::process::{Output, Stdio};
use std::time::Duration;

use tokio::process::Command;

/// Longer than systemd waits for the network and then for hostd.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Returns `None` if the program is not installed.
pub(crate) async fn run(program: &str, args: &[&str]) -> Result<Option<Output>, String> {
    // After `su` without a login shell, PATH lacks the directory of ufw.
    let mut path = std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin".into());
    path.push(":/usr/sbin");
    let mut command = Command::new(program);
    command.args(args).env("PATH", path).env("LC_ALL", "C").env_remove("LANGUAGE");
    match common::program::run_async(&mut command, Stdio::null(), TIMEOUT).await {
        Ok(output) => Ok(Some(output)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("cannot run `{program} {}`: {error}", args.join(" "))),
    }
}

/// Returns the standard output of a program that must succeed.
pub(crate) async fn run_checked(program: &str, args: &[&str]) -> Result<String, String> {
    let output = run(program, args).await?.ok_or_else(|| format!("{program} is not installed"))?;
    if !output.status.success() {
        let cause = String::from_utf8_lossy(&output.stderr);
        return Err(format!("`{program} {}` failed with {}: {}", args.join(" "), output.status, cause.trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

//! Runs the external programs that abort storage requests.

use std::io;
use std::time::Duration;

use distro::Package;
use tokio::process::Command;

/// For each step of an abort. The steps take milliseconds, and the device allows 5 to 10 s for all of them.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the standard output. `package` provides the program.
pub(crate) async fn output(command: &mut Command, package: Package) -> io::Result<String> {
    let name = command.as_std().get_program().to_string_lossy().into_owned();
    let output = tokio::time::timeout(STEP_TIMEOUT, command.kill_on_drop(true).output()).await?;
    let output = output.map_err(|error| {
        io::Error::new(error.kind(), format!("cannot run `{name}`: {error}; {}", package.install_hint()))
    })?;
    if !output.status.success() {
        return Err(io::Error::other(format!("`{name}` failed: {}", String::from_utf8_lossy(&output.stderr).trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

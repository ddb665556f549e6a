//! Runs qemu-img once under the confinement that hostd applies (ADR 72).

use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::process::Command;

use common::program::SYSTEM_PATH;

use super::report::Check;
use super::subprocess;

/// Any file is a raw image. qemu-img can get this one only from the file broker.
const PROBE_IMAGE_PATH: &str = "/proc/self/exe";

pub(crate) enum QemuImgResult {
    Passed,
    /// Other users are confined by other means, so their result would not apply to hostd.
    NotRoot,
    NotInstalled,
    Failed(String),
}

impl QemuImgResult {
    pub(crate) async fn gather() -> Self {
        if !rustix::process::geteuid().is_root() {
            return Self::NotRoot;
        }
        subprocess::run_blocking(run_confined).await.unwrap_or_else(|error| Self::Failed(error.to_string()))
    }

    pub(crate) fn check(&self) -> Check {
        const NAME: &str = "qemu-img";
        const NO_JOBS: &str = "this host cannot create, copy or merge the images of storage domains";
        match self {
            Self::Passed => Check::ok(NAME, "runs unprivileged and confined"),
            Self::NotRoot => Check::not_checked(NAME, "needs root"),
            Self::NotInstalled => {
                Check::warning(NAME, "not installed", NO_JOBS, distro::Package::QemuImg.install_hint())
            }
            Self::Failed(error) => {
                let fix = "check that `qemu-img --version` works, and that mount namespaces and seccomp are allowed";
                Check::failed(NAME, error, NO_JOBS, fix)
            }
        }
    }
}

fn run_confined() -> io::Result<QemuImgResult> {
    let mut command = Command::new("qemu-img");
    command.env_clear().env("PATH", SYSTEM_PATH).args(["info", "-f", "raw", PROBE_IMAGE_PATH]);
    let broker = confinement::confine(&mut command, &[PathBuf::from(PROBE_IMAGE_PATH)], &[])?;
    let output = command.output();
    broker.finish()?;
    Ok(match output {
        Ok(output) if output.status.success() => QemuImgResult::Passed,
        Ok(output) => {
            QemuImgResult::Failed(format!("failed with {}: {}", output.status, subprocess::first_error(&output)))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => QemuImgResult::NotInstalled,
        Err(error) => QemuImgResult::Failed(format!("cannot run qemu-img: {error}")),
    })
}

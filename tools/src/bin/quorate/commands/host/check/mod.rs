//! `quorate host check`: tests whether this machine can run guests. It needs neither a site nor hostd.
//!
//! [`gather`] collects the [`facts`], with the help of the [`probe_guest`]. [`assess`] is a pure function from those
//! facts to a [`report`].
//!
//! The command must be safe on a host that runs guests: it never opens a watchdog or block device, and it writes only
//! to unlinked files and to a temporary run directory.

mod assess;
mod facts;
mod firmware;
mod gather;
mod network;
mod probe_guest;
mod qemu_img;
mod report;
mod services;
mod subprocess;
mod watchdog_facts;

use std::io::ErrorKind;
use std::path::Path;

use hostd_node::config::{Config, ConfigError, DEFAULT_PATH};

use self::report::{Check, Report, Status};
use super::args::HostCheckArgs;
use crate::args::Format;
use crate::exit::Failure;
use crate::{output, wait};

pub(crate) async fn run(format: Format, args: HostCheckArgs) -> Result<(), Failure> {
    let config = load_config(&args.config).map_err(|error| Failure::Local(error.to_string()))?;
    if hostd_node::facts::witness_file(&config).exists() {
        let check = Check::ok("witness", "this host is a witness and runs no guests, so no other check applies");
        return output::show(format, &Report { checks: vec![check] });
    }
    let spinner = output::progress(format, wait::spinner("checking this host"));
    // Dropping the future on Ctrl-C kills the VMM and removes its run directory.
    let facts = tokio::select! {
        facts = gather::gather(&config, &args.path, &spinner) => Some(facts),
        Ok(()) = tokio::signal::ctrl_c() => None,
    };
    spinner.finish_and_clear();
    let report = assess::assess(&facts.ok_or_else(|| Failure::Local("the host check was interrupted".to_owned()))?);
    let print_result = output::show(format, &report);
    // A failed check takes precedence over a closed pipe, which exits with 0.
    match report.checks.iter().filter(|check| check.status == Status::Failed).count() {
        0 => print_result,
        failed_count => Err(Failure::Local(format!("{} failed", output::pluralize(failed_count as u64, "check")))),
    }
}

/// Loads hostd's settings and validates its firmware overrides. Only the default file may be missing, as after an
/// installation from source.
fn load_config(path: &Path) -> Result<Config, ConfigError> {
    match Config::load_unchecked(path) {
        Err(ConfigError::Read { source, .. })
            if source.kind() == ErrorKind::NotFound && path == Path::new(DEFAULT_PATH) =>
        {
            Config::parse_unchecked(path, "")
        }
        loaded => {
            let config = loaded?;
            config.firmware.check().map_err(|(key, reason)| ConfigError::Value {
                path: path.to_owned(),
                key,
                reason,
            })?;
            Ok(config)
        }
    }
}

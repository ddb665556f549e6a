//! The errors of this crate. They reach the log and alarms, so each is one short line.

use std::io;

use distro::Package;
use thiserror::Error;

#[derive(Debug, Error)]
pub enum Error {
    #[error("cannot {operation}: {source}")]
    System {
        operation: String,
        #[source]
        source: io::Error,
    },
    #[error("the kernel has no module `{0}`; install a kernel that has it, or reboot if the kernel was upgraded")]
    MissingModule(&'static str),
    #[error(
        "the kernel has no module `wireguard`; install a kernel that has it, reboot if the kernel was upgraded, or use \
         a network with `--encrypt off`"
    )]
    MissingWireGuard,
    #[error("UDP port {0} is in use; stop the program that uses it (`ss -ulpn` shows it)")]
    PortInUse(u16),
    #[error("the program nft is not installed; {}", Package::Nftables.install_hint())]
    NoNft,
    #[error("nft cannot load the rules; check that the kernel has the nftables modules: {0}")]
    Rules(String),
    #[error("the program tc is not installed; {}", Package::TrafficControl.install_hint())]
    NoTc,
    #[error("tc cannot set a rate limit; check that the kernel has the module sch_tbf: {0}")]
    RateLimit(String),
    #[error("{0}")]
    NotReady(String),
}

impl Error {
    pub(crate) fn unavailable(network: &str, why: &str) -> Error {
        Error::NotReady(format!("network {network} is not available on this host: {why}"))
    }
}

pub(crate) type Result<T = ()> = std::result::Result<T, Error>;

pub(crate) trait OperationContext<T> {
    /// Names the failed operation, as the rest of the sentence "cannot ...".
    fn with_operation(self, operation: impl Into<String>) -> Result<T>;
}

impl<T, E: Into<io::Error>> OperationContext<T> for std::result::Result<T, E> {
    fn with_operation(self, operation: impl Into<String>) -> Result<T> {
        self.map_err(|error| Error::System { operation: operation.into(), source: error.into() })
    }
}

/// Treats these error numbers as success, for operations that must be idempotent.
pub(crate) fn ignore_errnos(errnos: &[i32], result: io::Result<()>) -> io::Result<()> {
    result.or_else(
        |error| if error.raw_os_error().is_some_and(|code| errnos.contains(&code)) { Ok(()) } else { Err(error) },
    )
}

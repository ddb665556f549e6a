//! The checks of nftables, firewalld and ufw. They leave the host's rules unchanged.

use std::io;
use std::net::SocketAddr;

use common::program::SYSTEM_PATH;
use tokio::process::Command;

use super::report::Check;
use super::services::{FIREWALLD, UnitStates};
use super::subprocess;
use crate::commands::host::setup::ufw;

/// A table family and a chain for each feature that the rules of a plain network do not use.
const OPTIONAL_RULES: [(&str, &str, &str); 3] = [
    ("port forwards", "inet", "type nat hook prerouting priority -100; fib daddr type local dnat ip to 192.0.2.1"),
    ("rate limits", "netdev", "type filter hook ingress device lo priority 0; fwd to lo"),
    ("mirror ports", "netdev", "type filter hook egress device lo priority 0; dup to lo"),
];

const BLOCKED_CONSEQUENCE: &str =
    "other hosts cannot reach this one, or connections between guests and the outside fail";

/// An error is the reason why a probe did not run.
pub(crate) struct NetworkFacts {
    /// Each unsupported feature, with the cause.
    pub unsupported_features: Result<Vec<String>, String>,
    /// What firewalld blocks, or `None` if it has no nftables rules.
    pub firewalld_problems: Result<Option<Vec<String>>, String>,
    /// `None` if ufw is not active.
    pub missing_ufw_rules: Result<Option<Vec<String>>, String>,
}

impl NetworkFacts {
    pub(crate) async fn gather(address: SocketAddr) -> NetworkFacts {
        if !rustix::process::geteuid().is_root() {
            return NetworkFacts {
                unsupported_features: Err("needs root".to_owned()),
                firewalld_problems: Err("needs root".to_owned()),
                missing_ufw_rules: Err("needs root".to_owned()),
            };
        }
        let blocked = subprocess::run_blocking(move || match overlay::firewalld::problems(address) {
            Err(overlay::Error::NotReady(_)) if address.ip().is_unspecified() => {
                Err(io::Error::other("it is running, but its zone is unknown until hostd.toml has an address"))
            }
            result => result.map_err(io::Error::other),
        });
        NetworkFacts {
            unsupported_features: unsupported_features().await.map_err(|error| error.to_string()),
            firewalld_problems: blocked.await.map_err(|error| error.to_string()),
            missing_ufw_rules: ufw::missing_rules(address).await,
        }
    }

    pub(crate) fn check_nftables(&self) -> Check {
        const NAME: &str = "nftables";
        match &self.unsupported_features {
            Err(reason) => Check::not_checked(NAME, reason),
            Ok(features) if features.is_empty() => Check::ok(NAME, "accepts the rules of guest networks"),
            Ok(features) => Check::warning(
                NAME,
                features.join("; "),
                "guests on this host cannot use these features",
                "install nftables 1.0.1 or later, and the kernel modules that the manual's requirements list",
            ),
        }
    }

    pub(crate) fn check_firewalld(&self, units: &Result<UnitStates, String>) -> Check {
        const NAME: &str = "firewalld";
        match &self.firewalld_problems {
            Err(reason) => Check::not_checked(NAME, reason),
            Ok(None) => match units.as_ref().ok().and_then(|units| units.active_or_enabled(FIREWALLD)) {
                Some(usage) => Check::not_checked(NAME, format!("it is {usage}, but has no nftables rules")),
                None => Check::ok(NAME, "has no nftables rules"),
            },
            Ok(Some(problems)) if problems.is_empty() => Check::ok(NAME, "allows Quorate's ports and guest traffic"),
            // Not a failure: a single host needs no open port, and `host add` opens them after its check.
            Ok(Some(problems)) => {
                Check::warning(NAME, "blocks traffic of Quorate", BLOCKED_CONSEQUENCE, problems.join("; "))
            }
        }
    }

    pub(crate) fn check_ufw(&self) -> Check {
        const NAME: &str = "ufw";
        match &self.missing_ufw_rules {
            Err(reason) => Check::not_checked(NAME, reason),
            Ok(None) => Check::ok(NAME, "inactive or not installed"),
            Ok(Some(rules)) if rules.is_empty() => Check::ok(NAME, "allows Quorate's ports and guest traffic"),
            Ok(Some(rules)) => Check::warning(
                NAME,
                "does not allow all traffic of Quorate",
                BLOCKED_CONSEQUENCE,
                format!("run `ufw {}`, and delete earlier rules that deny this traffic", rules.join(" && ufw ")),
            ),
        }
    }
}

async fn unsupported_features() -> io::Result<Vec<String>> {
    match subprocess::run_blocking(|| Ok(overlay::check_support(false))).await? {
        Ok(()) => {}
        Err(error @ overlay::Error::System { .. }) => return Err(io::Error::other(error)),
        Err(error) => return Ok(vec![format!("networks: {error}")]),
    }
    let mut unsupported = Vec::new();
    for (feature, family, chain) in OPTIONAL_RULES {
        let rules = format!("table {family} quorate_check {{ chain c {{ {chain}; }}; }}");
        let output = subprocess::run(Command::new("nft").env("PATH", SYSTEM_PATH).arg("-c").arg(rules), None).await?;
        if !output.status.success() {
            unsupported.push(format!("{feature}: {}", subprocess::first_error(&output)));
        }
    }
    Ok(unsupported)
}

//! Liveness probes, which the host runs against a guest. A guest that passed them and then fails is reset.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::reasons;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Probe {
    /// The guest agent responds.
    Agent,
    /// The guest accepts a TCP connection.
    Tcp {
        #[schema(value_type = String, example = "192.0.2.5:22")]
        address: SocketAddr,
    },
    /// The guest responds to an HTTP request with a status below 400.
    Http {
        #[schema(value_type = String, example = "192.0.2.5:80")]
        address: SocketAddr,
        #[schema(example = "/healthz")]
        path: String,
    },
}

impl Probe {
    /// The most probes of one VM.
    pub const MAX: usize = 4;
    const MAX_PATH: usize = 256;

    /// Whether the host sends the probe from its own network, where it reaches more than the guest does.
    pub fn uses_host_network(&self) -> bool {
        match self {
            Probe::Agent => false,
            Probe::Tcp { .. } | Probe::Http { .. } => true,
        }
    }

    /// Why the probe is invalid, if it is.
    pub fn validation_error(&self) -> Option<String> {
        let address = match self {
            Probe::Agent => return None,
            Probe::Tcp { address } | Probe::Http { address, .. } => address,
        };
        if address.port() == 0 || !is_guest_address(address.ip()) {
            return Some(reasons::probe_address_invalid(&address));
        }
        match self {
            Probe::Http { path, .. } => {
                let is_absolute_path = path.starts_with('/') && path.len() <= Probe::MAX_PATH;
                let has_valid_chars = path.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#');
                (!is_absolute_path || !has_valid_chars).then(|| reasons::probe_path_invalid(&format!("{path:?}")))
            }
            _ => None,
        }
    }
}

/// The host runs the probe, so addresses that only the host can reach are not allowed.
fn is_guest_address(address: IpAddr) -> bool {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local() || address.to_ipv4_mapped().is_some(),
    };
    !is_link_local && !address.is_loopback() && !address.is_unspecified() && !address.is_multicast()
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Probe::Agent => f.write_str("agent"),
            Probe::Tcp { address } => write!(f, "tcp://{address}"),
            Probe::Http { address, path } => write!(f, "http://{address}{path}"),
        }
    }
}

/// Parses the CLI syntax. The default HTTP port is 80.
impl FromStr for Probe {
    type Err = String;

    fn from_str(text: &str) -> Result<Probe, String> {
        let invalid_error = || reasons::probe_invalid(&format!("{text:?}"));
        let parse_socket = |text: &str, port: Option<u16>| {
            let ip = text.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>().ok();
            text.parse().ok().or_else(|| Some(SocketAddr::new(ip?, port?))).ok_or_else(invalid_error)
        };
        if text == "agent" {
            return Ok(Probe::Agent);
        }
        if let Some(address) = text.strip_prefix("tcp://").or(text.strip_prefix("tcp:")) {
            return Ok(Probe::Tcp { address: parse_socket(address, None)? });
        }
        let rest = text.strip_prefix("http://").ok_or_else(invalid_error)?;
        let (address, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let path = if path.is_empty() { "/" } else { path };
        Ok(Probe::Http { address: parse_socket(address, Some(80))?, path: path.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probes_are_parsed_from_cli_syntax() {
        let cases = [
            ("agent", "agent"),
            ("tcp://192.0.2.5:22", "tcp://192.0.2.5:22"),
            ("tcp:192.0.2.5:22", "tcp://192.0.2.5:22"),
            ("http://192.0.2.5", "http://192.0.2.5:80/"),
            ("http://192.0.2.5:8080/healthz?full=1", "http://192.0.2.5:8080/healthz?full=1"),
            ("http://[2001:db8::5]/", "http://[2001:db8::5]:80/"),
        ];
        for (typed, shown) in cases {
            let probe: Probe = typed.parse().unwrap_or_else(|error| panic!("{error}"));
            assert_eq!((probe.to_string().as_str(), probe.validation_error()), (shown, None), "{typed}");
        }
        for text in ["", "ping", "tcp://192.0.2.5", "http://web1/", "https://192.0.2.5/", "http://"] {
            assert!(text.parse::<Probe>().is_err(), "{text:?}");
        }
    }

    #[test]
    fn probes_of_non_guest_addresses_are_invalid() {
        for text in [
            "tcp://127.0.0.1:22",
            "http://169.254.169.254/",
            "tcp://[::1]:22",
            "tcp://[::ffff:127.0.0.1]:22",
            "tcp://192.0.2.5:0",
        ] {
            assert!(text.parse::<Probe>().expect("a probe").validation_error().is_some(), "{text}");
        }
        let split =
            Probe::Http { address: "192.0.2.5:80".parse().expect("an address"), path: "/ HTTP/1.1\r\n".to_owned() };
        assert!(split.validation_error().is_some());
    }
}

//! The host side of guest networking: one tap per NIC, attached to the NIC's bridge or network.
//!
//! A [`tap::Tap`] is a descriptor and exists as long as a process has it open. hostd creates it at launch, and the VMM
//! inherits it and so needs no network privileges. The tap disappears when the VMM exits, even if hostd is down. No
//! cleanup is needed, and an adopted guest keeps its NICs.
//!
//! Bridges are managed by the administrator. If a NIC's bridge is missing, the error shows the command to create it.
//! [`Networks`] runs the networks of the site on this host.

mod api_address;
mod check;
mod connections;
mod drop_log;
mod flows;
mod networks;
mod older_log;
mod paths;
pub mod tap;
mod tasks;
pub(crate) mod vf;

pub use api_address::hold_api_address;
pub use check::{CheckHandler, probe_hosts};
pub use connections::ConnectionHandler;
pub use flows::FlowHandler;
pub use networks::Networks;
pub(crate) use networks::blocking;
pub use paths::{PathCheckHandler, check_paths};

use std::io;

use thiserror::Error;

/// Why a NIC cannot be attached.
#[derive(Debug, Error)]
pub enum NetworkError {
    #[error("cannot create a tap with /dev/net/tun: {0}; check that the module `tun` is loaded")]
    Tap(#[source] io::Error),
    #[error("cannot open a netlink connection: {0}")]
    Netlink(#[source] io::Error),
    #[error(
        "this host has no interface {bridge}; create it with `ip link add {bridge} type bridge`, or change the NIC's \
         bridge"
    )]
    NoBridge { bridge: String },
    #[error("{bridge} on this host is not a bridge; specify a bridge with `quorate vm set --nic`")]
    NotABridge { bridge: String },
    #[error("cannot {what} {name}: {source}")]
    Link {
        what: &'static str,
        name: String,
        #[source]
        source: rtnetlink::Error,
    },
    #[error(transparent)]
    Overlay(#[from] overlay::Error),
}

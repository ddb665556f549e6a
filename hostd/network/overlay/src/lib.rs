//! Guest networks on one host (docs/design/networks.md).
//!
//! ```text
//! State -> statemachine::network::HostPlan -> changes -> netlink, nftables, the table of quorate-netd
//! ```
//!
//! Everything that carries traffic is in the kernel or in `quorate-netd`, and outlives the calling process. All calls
//! block.
//!
//! | module | job |
//! |---|---|
//! | `reconcile` | [`Overlay`], the entry point: decides what to set up, update, repair and remove |
//! | `setup` | sets up and removes the overlay networks, the host's firewall table and the tunnels |
//! | `physical` | physical networks and layer 2 overlays: their uplinks, filters and checks |
//! | `nic_move` | moves the tap of a running guest to another network |
//! | `network` | the namespace of one overlay network, with its bridge, taps, VXLAN device and uplink |
//! | `forwarding`, `rules`, `flows` | its forwarding entries, its nftables rules, and the flows of migrating guests |
//! | `ipv6_gateway` | its outbound IPv6 |
//! | `routing` | the links between the namespaces of routed networks |
//! | `policy` | the security groups, rate limits and mirror ports of a network of either kind |
//! | `ports`, `floating`, `api_address` | port forwards, floating IP addresses and the site's API address |
//! | `claim` | the probes, lifetimes and announcements of addresses that move between hosts |
//! | `traffic`, `capture` | the connections, drop counters and frames of single guests |
//! | `server` | its DHCP and DNS server process |
//! | `underlay`, `wireguard`, `probe`, `reachability` | the tunnel between hosts, and its health |
//! | `health` | the synthetic guests, which measure the paths of real ones |
//! | `denied` | the hosts and servers that guests may not reach |
//! | `firewall`, `host` | NAT and forwarding in the host's namespace; the host's addresses and routes |
//! | `routing_guard` | keeps the host from becoming a router when its nftables table is lost |
//! | [`firewalld`] | what firewalld blocks |
//! | `namespace`, `netlink`, `links`, `addresses`, `conntrack`, `nft`, `program`, `packet`, `tap` | kernel interfaces |
//!
//! This crate is internal to Quorate; other programs should use `quorate-client`.

#![cfg_attr(not(test), warn(unused_crate_dependencies))]

mod addresses;
mod api_address;
mod capture;
mod claim;
mod conntrack;
mod denied;
mod error;
mod firewall;
pub mod firewalld;
mod floating;
mod flows;
mod forwarding;
mod health;
mod host;
mod ipv6_gateway;
mod links;
mod namespace;
mod netlink;
mod network;
mod nft;
mod nic_move;
mod packet;
mod physical;
mod policy;
mod ports;
mod probe;
mod program;
mod reachability;
mod reconcile;
mod routing;
mod routing_guard;
mod rules;
mod server;
mod setup;
mod tap;
mod traffic;
mod underlay;
mod wireguard;

pub use api_address::{SiteAddress, check_outbound_unused, check_unused, site_addresses};
pub use capture::Capture;
pub use error::Error;
pub use flows::UdpFlow;
pub use health::{PathMonitor, PathProbe, ProbeScope};
pub use host::{HostNetwork, UPLINK_PREFIX, check_support, host_addresses, largest_mtu, permanent_macs};
pub use namespace::Namespace;
pub use physical::{SegmentProbe, SegmentReport, bridge_mtu, diagnose};
pub use policy::{DropCount, DropLogEntry, TrackedConnection};
pub use probe::{ProbeRound, RespondedByTarget};
pub use reachability::Reachability;
pub use reconcile::{Config, Overlay, Warning};
pub use tap::{open as open_tap, open_queues as open_tap_queues};

//! The protocols without their sockets, for the fuzz targets. The network is that of the unit tests.

use std::net::SocketAddrV4;
use std::sync::LazyLock;

use crate::dns::{Decision, Transport, decide};
use crate::index::{Index, dual_stack_example, example_index};

static DUAL_STACK: LazyLock<Index> = LazyLock::new(dual_stack_example);
static WITHOUT_NAT: LazyLock<Index> = LazyLock::new(|| example_index(|table| table.has_nat = false));

#[derive(Debug, PartialEq, Eq)]
pub enum DnsOutcome {
    Ignored,
    Response(Vec<u8>),
    Forwarded,
}

/// Returns the reply and its destination.
pub fn dhcp(request: &[u8]) -> Option<(Vec<u8>, SocketAddrV4)> {
    crate::dhcp::respond(request, &DUAL_STACK).map(|reply| (reply.bytes, reply.destination))
}

/// Responds to an Ethernet frame with a router solicitation or a DHCPv6 message.
pub fn ipv6(frame: &[u8]) -> Option<Vec<u8>> {
    crate::ipv6::respond(frame, &DUAL_STACK)
}

/// Handles a query that came over UDP.
pub fn dns(query: &[u8], has_nat: bool) -> DnsOutcome {
    match decide(query, Transport::Udp, if has_nat { &DUAL_STACK } else { &WITHOUT_NAT }) {
        Decision::Ignore => DnsOutcome::Ignored,
        Decision::Respond(response) => DnsOutcome::Response(response),
        Decision::Forward(_) => DnsOutcome::Forwarded,
    }
}

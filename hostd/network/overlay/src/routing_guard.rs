//! The policy routing rules that keep the host from routing between its own networks. Unlike the nftables table, they
//! survive `nft flush ruleset`.
//!
//! ```text
//! 32763: from all lookup local
//! 32764: from all to 169.254.64.0/18 lookup main
//! 32765: from all iif NIC blackhole
//! ```
//!
//! A packet for a guest has a transit address by the time it is routed, so it passes. The rules come just before
//! the main table, because an earlier place would override the local routes of VRFs and transparent proxies. The first
//! rule keeps the host reachable if another program moves the kernel's rule for the local table.

use std::collections::BTreeSet;

use rtnetlink::packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use rtnetlink::packet_route::route::{RouteHeader, RouteProtocol};
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use rtnetlink::packet_route::{AddressFamily, RouteNetlinkMessage as Message};

use crate::error::{OperationContext, Result, ignore_errnos};
use crate::links::Links;
use crate::network::TRANSIT_SUBNET;

const LOCAL_PRIORITY: u32 = 32763;
const TRANSIT_PRIORITY: u32 = 32764;
const BLACKHOLE_PRIORITY: u32 = 32765;
/// `RT_TABLE_LOCAL` in linux/rtnetlink.h.
const LOCAL_TABLE: u8 = 255;
/// The errors of a kernel without `CONFIG_IP_MULTIPLE_TABLES`, where only the nftables table guards the host.
const UNSUPPORTED_ERRNOS: [i32; 2] = [libc::EOPNOTSUPP, libc::EAFNOSUPPORT];

/// Adds the missing rules for these interfaces.
pub(crate) fn add(interfaces: &BTreeSet<&str>) -> Result {
    let mut links = Links::open()?;
    exception_rules().into_iter().chain(interfaces.iter().copied().map(blackhole_rule)).try_for_each(|rule| {
        let result = links.0.request(Message::NewRule(rule), NLM_F_CREATE | NLM_F_EXCL).map(drop);
        ignore_errnos(&UNSUPPORTED_ERRNOS, ignore_errnos(&[libc::EEXIST], result))
            .with_operation("add a routing policy rule")
    })
}

/// Deletes the rules. `interfaces` must include all that have one.
pub(crate) fn remove(interfaces: &BTreeSet<&str>) -> Result {
    let mut links = Links::open()?;
    interfaces.iter().copied().map(blackhole_rule).chain(exception_rules()).try_for_each(|rule| {
        let result = links.0.request(Message::DelRule(rule), 0).map(drop);
        ignore_errnos(&UNSUPPORTED_ERRNOS, ignore_errnos(&[libc::ENOENT], result))
            .with_operation("delete a routing policy rule")
    })
}

fn exception_rules() -> [RuleMessage; 2] {
    let [mut local, mut transit] = [LOCAL_PRIORITY, TRANSIT_PRIORITY].map(|it| rule(it, RuleAction::ToTable));
    local.header.table = LOCAL_TABLE;
    (transit.header.table, transit.header.dst_len) = (RouteHeader::RT_TABLE_MAIN, TRANSIT_SUBNET.prefix_len());
    transit.attributes.push(RuleAttribute::Destination(TRANSIT_SUBNET.network().into()));
    [local, transit]
}

fn blackhole_rule(interface: &str) -> RuleMessage {
    let mut rule = rule(BLACKHOLE_PRIORITY, RuleAction::BlackHole);
    rule.attributes.push(RuleAttribute::IifName(interface.to_owned()));
    rule
}

/// By default, systemd-networkd deletes the rules of other programs, except those with the protocol `kernel`.
fn rule(priority: u32, action: RuleAction) -> RuleMessage {
    let mut rule = RuleMessage::default();
    (rule.header.family, rule.header.action) = (AddressFamily::Inet, action);
    rule.attributes = vec![RuleAttribute::Priority(priority), RuleAttribute::Protocol(RouteProtocol::Kernel)];
    rule
}

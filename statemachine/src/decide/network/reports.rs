//! The reports of hosts about their addresses and the paths of their networks.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use crate::decide::{Context, Decided, validate};
use crate::event::{HostAddressesReported, NetworkPathsReported};
use crate::ids::HostId;
use crate::network::{Infrastructure, PathFailures, PathResult};
use crate::reasons;
use crate::rejection::Rejection;

pub(super) fn record_path_failures(
    context: &Context<'_>,
    host: HostId,
    failures: &PathFailures,
) -> Result<Decided, Rejection> {
    context.host(host)?;
    if failures.values().map(|results| results.len().max(1)).sum::<usize>() > PathResult::MAX_FAILURES {
        return Err(validate::invalid("failed paths", reasons::too_many_items(&PathResult::MAX_FAILURES)));
    }
    for text in failures.values().flatten().flat_map(|it| [&it.target, &it.detail]).chain(failures.keys()) {
        validate::text("failed path", text, PathResult::MAX_TEXT_BYTES)?;
    }
    Ok(match context.state.path_failures.get(&host).map_or(failures.is_empty(), |recorded| recorded == failures) {
        true => Decided::nothing(),
        false => Decided::one(NetworkPathsReported { host, failures: failures.clone() }),
    })
}

pub(super) fn record_host_addresses(
    context: &Context<'_>,
    host: HostId,
    host_ips: &BTreeSet<Ipv4Addr>,
) -> Result<Decided, Rejection> {
    context.host(host)?;
    if host_ips.len() > Infrastructure::MAX_HOST_ADDRESSES {
        return Err(validate::invalid("host addresses", reasons::too_many_items(&Infrastructure::MAX_HOST_ADDRESSES)));
    }
    Ok(match context.state.host_addresses.get(&host) == Some(host_ips) {
        true => Decided::nothing(),
        false => Decided::one(HostAddressesReported { host, addresses: host_ips.clone() }),
    })
}

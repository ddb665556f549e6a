//! Rate limits, as token bucket queues. A queue can delay only outgoing frames, so those from a guest pass through an
//! `ifb` device. A device's alias records its limit, for the next process.

use std::collections::{BTreeMap, BTreeSet};

use pnet_base::MacAddr;
use rtnetlink::packet_route::link::InfoKind;
use rtnetlink::{LinkMessageBuilder, LinkUnspec};
use statemachine::state::NicPolicy;

use crate::error::Result;
use crate::links::{Link, Links};
use crate::namespace::Namespace;
use crate::{program, tap};

/// The alias of a device whose queue is being changed.
const CHANGING_ALIAS: &str = "changing";
/// A full bucket holds this much of the rate. Less would need more precise timers.
const BURST_MS: u64 = 20;
const QUEUE_MS: u64 = 100;
/// The bucket and the queue hold at least this many frames. Larger segments are split.
const MIN_FRAMES: u64 = 4;
const MAX_QUEUE_BYTES: u64 = 32 << 20;

/// The `ifb` device of a tap.
pub(super) fn ifb_name(tap: &str) -> String {
    tap.replacen('q', "r", 1)
}

/// Sets the limits of all taps, and returns the `ifb` devices that are no longer needed.
pub(super) fn apply(
    namespace: &Namespace,
    links: &mut Links,
    policies: &BTreeMap<MacAddr, &NicPolicy>,
) -> Result<BTreeSet<String>> {
    let policies: BTreeMap<String, &NicPolicy> = policies.iter().map(|(mac, it)| (tap::name(*mac), *it)).collect();
    let devices = links.all()?;
    let links_of_kind = |kind: InfoKind| devices.iter().filter(move |link| link.kind.as_ref() == Some(&kind));
    let mut unused_queues: BTreeSet<String> = links_of_kind(InfoKind::Ifb).map(|link| link.name.clone()).collect();
    for tap in links_of_kind(InfoKind::Tun) {
        let (to_guest_kbps, from_guest_kbps) =
            policies.get(&tap.name).map_or((0, 0), |it| (it.rate_in_kbps, it.rate_out_kbps));
        set_rate_limit(namespace, links, tap, to_guest_kbps)?;
        if from_guest_kbps > 0 {
            let name = ifb_name(&tap.name);
            if !unused_queues.remove(&name) {
                let builder = LinkMessageBuilder::<LinkUnspec>::new_with_info_kind(InfoKind::Ifb).name(name.clone());
                links.create("ifb", builder.build())?;
            }
            links.ensure_up(&name, tap.mtu, None)?;
            let queue = links.require(&name)?;
            set_rate_limit(namespace, links, &queue, from_guest_kbps)?;
        }
    }
    Ok(unused_queues)
}

/// Limits what a device sends; 0 removes the limit.
fn set_rate_limit(namespace: &Namespace, links: &mut Links, device: &Link, kbps: u32) -> Result {
    let (name, alias) = (&device.name, if kbps == 0 { String::new() } else { format!("{kbps} kbit/s") });
    if device.alias == alias {
        return Ok(());
    }
    let bytes_for = |ms: u64| (u64::from(kbps) * ms / 8).max(MIN_FRAMES * u64::from(device.mtu));
    let (burst_bytes, queue_bytes) = (bytes_for(BURST_MS), bytes_for(QUEUE_MS).min(MAX_QUEUE_BYTES));
    let commands = match kbps {
        // A tap has a buffer of its own, and the default for a multiqueue tap takes over 6 MiB.
        0 => format!("qdisc replace dev {name} root noqueue\n"),
        _ => format!("qdisc replace dev {name} root tbf rate {kbps}kbit burst {burst_bytes} limit {queue_bytes}\n"),
    };
    links.set_alias(device.index, CHANGING_ALIAS)?;
    namespace.run(|| program::tc(&commands))?;
    links.set_alias(device.index, &alias)
}

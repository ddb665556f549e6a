//! The nftables hooks on the ports of the bridge. They copy each frame to the mirror ports once, where it enters the
//! bridge, and then send the frames of a limited guest through its queue. The kernel skips the hook when they return.

use std::collections::BTreeMap;
use std::fmt::Write;

use pnet_base::MacAddr;
use statemachine::state::NicPolicy;

use super::rates::ifb_name;
use crate::error::Result;
use crate::health::guest::PORT as SYNTHETIC_PORT;
use crate::links::Link;
use crate::namespace::Namespace;
use crate::rules::BRIDGE;
use crate::{nft, tap};

pub(super) const TABLE_NAME: &str = "quorate_ports";

pub(super) struct Hooks {
    /// The chains, and the indexes of all devices, by which the kernel's rules refer to them. `None`: unknown.
    loaded: Option<(String, Vec<u32>)>,
}

impl Hooks {
    pub(super) fn from_kernel(has_table: bool) -> Hooks {
        Hooks { loaded: (!has_table).then(Default::default) }
    }

    pub(super) fn apply(
        &mut self,
        namespace: &Namespace,
        devices: &[Link],
        policies: &BTreeMap<MacAddr, &NicPolicy>,
    ) -> Result {
        let chains = chains(devices, policies);
        let indexes = devices
            .iter()
            .filter(|link| link.name != SYNTHETIC_PORT)
            .map(|link| link.index)
            .filter(|_| !chains.is_empty())
            .collect();
        let desired = (chains, indexes);
        if self.loaded.as_ref() != Some(&desired) {
            let deletion = format!("add table netdev {TABLE_NAME}\ndelete table netdev {TABLE_NAME}\n");
            namespace.run(|| nft::load(&(deletion + &desired.0)))?;
            self.loaded = Some(desired);
        }
        Ok(())
    }
}

fn chains(devices: &[Link], policies: &BTreeMap<MacAddr, &NicPolicy>) -> String {
    let policies: BTreeMap<String, &NicPolicy> = policies.iter().map(|(mac, it)| (tap::name(*mac), *it)).collect();
    let ports = devices.iter().filter(|link| link.controller.is_some() || link.name == BRIDGE).map(|link| &link.name);
    let ports = ports.filter(|name| *name != SYNTHETIC_PORT);
    let (mirrors, sources): (Vec<_>, Vec<_>) = ports.partition(|name| policies.get(*name).is_some_and(|it| it.mirror));
    let mirror_rules: String = mirrors.iter().map(|name| format!("dup to \"{name}\"; ")).collect();
    let mut text = String::new();
    for name in sources {
        let queue = policies.get(name).filter(|policy| policy.rate_out_kbps > 0).map(|_| ifb_name(name));
        let queue = queue.filter(|queue| devices.iter().any(|link| link.name == *queue && link.is_up));
        let rules = mirror_rules.clone() + &queue.map(|queue| format!("fwd to \"{queue}\"; ")).unwrap_or_default();
        if !rules.is_empty() {
            let hook = if name == BRIDGE { "egress" } else { "ingress" };
            let chain = format!("type filter hook {hook} device \"{name}\" priority 0; {rules}");
            let _ = writeln!(text, "table netdev {TABLE_NAME} {{\nchain {name} {{ {chain}}}\n}}");
        }
    }
    text
}

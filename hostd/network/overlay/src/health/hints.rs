//! The likely cause of a path that has failed. The text of other programs' rules never decides whether it has.

use std::fs;

use statemachine::network::{NetworkPath, PathResult, PathStatus};
use statemachine::reasons;

use crate::namespace::is_sysctl_enabled;
use crate::nft;

/// The most chains in one message.
const MAX_CHAINS_SHOWN: usize = 3;

#[derive(Debug, Clone, Copy)]
pub(super) enum Hints {
    Overlay { port: u16 },
    Physical { is_on_bridge: bool },
}

impl Hints {
    /// Call it in the host's namespace.
    pub(super) fn add_to(self, results: &mut [PathResult]) {
        let chains = std::cell::LazyCell::new(filtering_chains);
        // The message about large probes has its own advice.
        let needs_hint = |result: &&mut PathResult| {
            result.status == PathStatus::Failed
                && [reasons::PROBES_LOST, reasons::PROBES_ONLY_PING_PASSES].contains(&result.detail.as_str())
        };
        for result in results.iter_mut().filter(needs_hint) {
            let hint = match (result.path, self) {
                (NetworkPath::Guests, Hints::Overlay { port }) => Some(reasons::hint_overlay_port(&port)),
                (NetworkPath::Guests | NetworkPath::Lan, Hints::Physical { is_on_bridge: true }) => {
                    let is_filtered = is_sysctl_enabled("bridge/bridge-nf-call-iptables");
                    chains.as_ref().filter(|_| is_filtered).map(|chains| reasons::hint_bridge_firewall(chains))
                }
                (NetworkPath::Outbound, _) => chains.as_ref().map(|chains| reasons::hint_nat_firewall(chains)),
                (NetworkPath::Forward, _) => Some(reasons::HINT_FORWARD_FIREWALL.to_owned()),
                _ => None,
            };
            result.detail.extend(hint.map(|hint| format!("; {hint}")));
        }
    }
}

fn filtering_chains() -> Option<String> {
    let mut chains = forward_chains(&nft::ruleset().unwrap_or_default());
    let legacy_tables = fs::read_to_string("/proc/thread-self/net/ip_tables_names").unwrap_or_default();
    chains.extend(legacy_tables.lines().any(|table| table == "filter").then(|| "iptables-legacy".to_owned()));
    chains.truncate(MAX_CHAINS_SHOWN);
    (!chains.is_empty()).then(|| chains.join(", "))
}

/// The chains of other programs that see forwarded IPv4 packets and do not accept them all.
fn forward_chains(ruleset: &str) -> Vec<String> {
    let mut chain_names = Vec::new();
    for table in ruleset.split("\n}\n").filter_map(|text| Some(text.split_once("table ")?.1)) {
        let Some((name, body)) = table.split_once(" {") else { continue };
        if name == "inet quorate" || !(name.starts_with("ip ") || name.starts_with("inet ")) {
            continue;
        }
        let can_drop = |chain: &&str| ["drop", "reject", "jump", "goto"].iter().any(|word| chain.contains(word));
        let chains = body.split("\tchain ").filter(|chain| chain.contains("hook forward")).filter(can_drop);
        chain_names.extend(chains.filter_map(|chain| Some(format!("chain {name} {}", chain.split_once(' ')?.0))));
    }
    chain_names
}

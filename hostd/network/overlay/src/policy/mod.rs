//! The security groups, rate limits and mirror ports of the NICs in the namespace of one network, of either kind.

mod chains;
mod connections;
mod drop_log;
mod groups;
mod hooks;
mod rates;
mod ruleset;

pub use connections::{DropCount, TrackedConnection};
pub(crate) use connections::{count_drops, list as list_connections};
pub use drop_log::DropLogEntry;
pub(crate) use drop_log::read as read_drop_log;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use pnet_base::MacAddr;
use statemachine::State;
use statemachine::network::HostPlan;
use statemachine::state::NicPolicy;

use self::hooks::Hooks;
use self::ruleset::Ruleset;
use crate::error::Result;
use crate::links::Links;
use crate::namespace::Namespace;
use crate::nft;

/// How long the connections of a NIC outlive it here, because the source of a migration copies them after the commit.
const CONNECTION_RETENTION: Duration = Duration::from_secs(60);

/// What identifies a network to its policies.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scope {
    /// The VNI, or the number of a physical network.
    pub(crate) network_number: u32,
    /// The gateway of an overlay.
    pub(crate) gateway: Option<Ipv4Addr>,
    pub(crate) has_ipv6: bool,
}

#[derive(Default)]
pub(crate) struct Policies {
    /// `None` unless the kernel's rules are known.
    loaded: Option<(Ruleset, Hooks)>,
    /// The NICs with sets of connections, and when each lost its filter.
    unfiltered_since_by_mac: BTreeMap<MacAddr, Option<Instant>>,
    /// Whether the kernel is known to have no rate limit and no hook.
    has_no_mirrors_or_limits: bool,
    /// Why a rate limit or a mirror port is not in effect. Guests run without them.
    pub(crate) warning: Option<String>,
}

impl Policies {
    /// Discards what is known about the rules, after another program has changed some.
    pub(crate) fn invalidate(&mut self) {
        (self.loaded, self.has_no_mirrors_or_limits) = (None, false);
    }

    /// Makes the kernel match the plan. The filters need no tap, and only their errors are returned. The rest applies to
    /// the taps that exist.
    pub(crate) fn apply(&mut self, namespace: &Namespace, links: &mut Links, plan: &HostPlan, scope: Scope) -> Result {
        let policies: BTreeMap<MacAddr, &NicPolicy> = plan.policies(scope.network_number).collect();
        self.track(&policies);
        let rules = chains::ruleset(plan, scope, &policies, self.unfiltered_since_by_mac.keys().copied());
        let hooks = match self.loaded.take() {
            Some((loaded, hooks)) if loaded == rules => hooks,
            previous => namespace.run(|| load(&rules, previous))?,
        };
        let (_, hooks) = self.loaded.insert((rules, hooks));
        let is_plain = policies.values().all(|it| !it.mirror && it.rate_in_kbps == 0 && it.rate_out_kbps == 0);
        if !(is_plain && self.has_no_mirrors_or_limits) {
            let mut apply = || apply_to_taps(namespace, links, hooks, &policies);
            // A tap disappears whenever its guest stops, which fails one attempt.
            self.warning = apply().or_else(|_| apply()).err().map(|error| error.to_string());
            self.has_no_mirrors_or_limits = is_plain && self.warning.is_none();
        }
        Ok(())
    }

    /// Whether the NIC has security groups, and they are loaded.
    pub(crate) fn is_filtered(&self, mac: MacAddr) -> bool {
        self.loaded.is_some() && self.unfiltered_since_by_mac.get(&mac) == Some(&None)
    }

    /// Whether the NIC has sets of connections.
    pub(crate) fn is_tracked(&self, mac: MacAddr) -> bool {
        self.unfiltered_since_by_mac.contains_key(&mac)
    }

    pub(crate) fn filtered_macs(&self) -> Vec<MacAddr> {
        self.unfiltered_since_by_mac.keys().copied().filter(|mac| self.is_filtered(*mac)).collect()
    }

    fn track(&mut self, policies: &BTreeMap<MacAddr, &NicPolicy>) {
        let now = Instant::now();
        self.unfiltered_since_by_mac.values_mut().for_each(|ended_at| _ = ended_at.get_or_insert(now));
        let filtered = policies.iter().filter(|(_, policy)| !policy.security_groups.is_empty());
        self.unfiltered_since_by_mac.extend(filtered.map(|(mac, _)| (*mac, None)));
        self.unfiltered_since_by_mac
            .retain(|_, ended_at| ended_at.is_none_or(|ended_at| now - ended_at < CONNECTION_RETENTION));
    }
}

/// Whether all security groups match the same packets in both states, apart from the members of groups.
pub(crate) fn has_same_rules(left: &State, right: &State) -> bool {
    let digests = |it: &State| [it.security_groups.digest(), it.extended_rules.digest(), it.address_sets.digest()];
    digests(left) == digests(right)
}

/// Loads the filters in the calling thread's namespace.
fn load(rules: &Ruleset, previous: Option<(Ruleset, Hooks)>) -> Result<Hooks> {
    if let Some((loaded, hooks)) = previous
        && nft::load(&rules.transaction(&loaded)).is_ok()
    {
        return Ok(hooks);
    }
    let (kernel_rules, hooks) = read_kernel()?;
    if kernel_rules != *rules
        && let Err(error) = nft::load(&rules.transaction(&kernel_rules))
    {
        // For sets that another version has declared differently.
        nft::load(&(Ruleset::delete_commands() + &rules.transaction(&Ruleset::default())))?;
        tracing::warn!("the rules of security groups were replaced, and their connections are lost: {error}");
    }
    Ok(hooks)
}

fn apply_to_taps(
    namespace: &Namespace,
    links: &mut Links,
    hooks: &mut Hooks,
    policies: &BTreeMap<MacAddr, &NicPolicy>,
) -> Result {
    let unused_queues = rates::apply(namespace, links, policies);
    hooks.apply(namespace, &links.all()?, policies)?;
    unused_queues?.iter().try_for_each(|queue| links.delete(queue))
}

/// Adds the connections of migrating guests to the calling thread's namespace. `is_final` keeps their long timeouts.
pub(crate) fn add_connections(connections: &[&TrackedConnection], is_final: bool) -> Result {
    if connections.is_empty() { Ok(()) } else { nft::load(&connections::restore_commands(connections, is_final)) }
}

/// The names of what the calling thread's namespace has. Their content counts as different from any that is wanted.
fn read_kernel() -> Result<(Ruleset, Hooks)> {
    let chains = nft::objects("chain", &["list", "chains"])?;
    let names_in_table = |objects: &[serde_json::Value], table: &str| -> Vec<String> {
        let table_objects = objects.iter().filter(|object| object["table"] == table);
        table_objects.filter_map(|object| object["name"].as_str()).map(str::to_owned).collect()
    };
    let (filter_chains, has_hooks) =
        (names_in_table(&chains, ruleset::TABLE_NAME), !names_in_table(&chains, hooks::TABLE_NAME).is_empty());
    let sets = if filter_chains.is_empty() {
        Vec::new()
    } else {
        nft::objects("set", &["--terse", "list", "sets", "bridge"])?
    };
    Ok((
        Ruleset::with_unknown_content(filter_chains, names_in_table(&sets, ruleset::TABLE_NAME)),
        Hooks::from_kernel(has_hooks),
    ))
}

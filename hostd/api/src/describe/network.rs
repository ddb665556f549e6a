//! The rules, profiles and problems in the sentences of network events.

use statemachine::Event;

use super::NameHistory;
use super::template::UNKNOWN;
use crate::event::EventView;

const LISTED_ADDRESSES_MAX: usize = 8;

pub(super) fn details(view: &EventView, names: &NameHistory) -> Option<String> {
    Some(match view.event().ok()? {
        Event::HostOverlayChanged(event) => {
            let status = event.status;
            let network_errors = status.errors.iter().map(|(network, why)| format!("network {network} failed: {why}"));
            let no_link = status.networks_without_link.iter().map(|network| format!("network {network} has no link"));
            let inbound_errors =
                status.inbound_errors.iter().map(|(subject, why)| format!("{subject} is not served: {why}"));
            let unreachable_peers = status.unreachable_encrypted.union(&status.unreachable_plain).map(|id| {
                format!("host {} is unreachable", names.name(&format!("host/{id}"), view.seq).unwrap_or(UNKNOWN))
            });
            let problems = join(network_errors.chain(no_link).chain(inbound_errors).chain(unreachable_peers), "; ");
            if problems.is_empty() { "no network has a problem".to_owned() } else { problems }
        }
        Event::NetworkPathsReported(event) if event.failures.is_empty() => "no failed path".to_owned(),
        Event::NetworkPathsReported(event) => {
            let failed_paths =
                event.failures.iter().flat_map(|(network, failures)| failures.iter().map(move |it| (network, it)));
            format!(
                "that {}",
                join(failed_paths.map(|(network, it)| format!("on network {network}, {}", it.problem())), "; ")
            )
        }
        Event::PhysicalNetworkDefined(event) => {
            let profiles = event.definition.profiles.iter().map(|(name, profile)| {
                let trunk = if profile.trunk.is_empty() { "" } else { " and trunk " };
                format!(
                    "profile {name} has filter {}{trunk}{}",
                    profile.filter.as_str(),
                    join(profile.trunk.iter(), ", ")
                )
            });
            join(profiles, "; ")
        }
        Event::OverlayOptionsChanged(event) => {
            let options = event.options;
            let settings = [
                Some(options.router.map_or_else(|| "no router".to_owned(), |router| format!("router {router}"))),
                options.outbound_addresses.map(|range| format!("the outbound addresses {range}")),
                options.outbound_ipv6.then(|| "outbound IPv6".to_owned()),
            ];
            join(settings.into_iter().flatten(), " and ")
        }
        Event::ProfileOptionsChanged(event) => {
            let filter = if event.options.address_filter { "an address filter" } else { "no address filter" };
            format!("{filter} and {}isolated ports", if event.options.isolated { "" } else { "no " })
        }
        Event::MacPoolChanged(event) => join(event.ranges.iter(), ", "),
        Event::SecurityGroupDefined(event) => join(event.definition.rules.iter(), ", "),
        Event::ExtendedRulesDefined(event) => join(event.rules.iter(), ", "),
        Event::AddressSetDefined(event) => match event.definition.addresses.len() {
            0..=LISTED_ADDRESSES_MAX => join(event.definition.addresses.iter(), ", "),
            count => format!("{count} entries"),
        },
        Event::NicPolicyChanged(event) => {
            let policy = event.policy;
            let groups = match policy.security_groups.len() {
                0 => "no security group",
                1 => "security group ",
                _ => "security groups ",
            };
            let settings = [
                Some(format!("{groups}{}", join(policy.security_groups.iter(), ", "))),
                (policy.rate_in_kbps > 0).then(|| format!("an inbound limit of {} kbit/s", policy.rate_in_kbps)),
                (policy.rate_out_kbps > 0).then(|| format!("an outbound limit of {} kbit/s", policy.rate_out_kbps)),
                policy.mirror.then(|| "port mirroring".to_owned()),
            ];
            join(settings.into_iter().flatten(), " and ")
        }
        _ => return None,
    })
}

fn join(items: impl Iterator<Item = impl ToString>, separator: &str) -> String {
    items.map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

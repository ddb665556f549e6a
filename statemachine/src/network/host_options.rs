//! The options of a host's interfaces: those of bonds, route metrics, and gateways outside the subnets. They accompany a
//! [`HostNetworkConfig`], whose encoding is fixed and whose released clients reject unknown fields.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{BondOptions, HostNetworkConfig, InterfaceKind, StaticRoute};
use crate::ids::HostId;
use crate::reasons;
use crate::state::State;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct HostNetworkOptions {
    /// By the name of a defined interface. One without options needs no entry.
    pub interfaces: BTreeMap<String, InterfaceOptions>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields, default)]
pub struct InterfaceOptions {
    pub bond: BondOptions,
    /// The metric of its default routes, including those from DHCP and router advertisements. The lowest is preferred.
    pub metric: Option<u32>,
    pub route_metrics: Vec<RouteMetric>,
    /// Whether its gateways are directly reachable even outside its subnets, as with a /32 address.
    pub onlink: bool,
}

/// The metric of one of the interface's static routes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RouteMetric {
    #[schema(value_type = String, example = "198.51.100.0/24")]
    pub to: IpNet,
    #[schema(value_type = String, example = "192.0.2.254")]
    pub via: IpAddr,
    pub metric: u32,
}

/// The options of a host's reported configuration, and those of its pending change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostOptionsRecord {
    pub current: HostNetworkOptions,
    pub pending: HostNetworkOptions,
}

/// A route of a configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConfiguredRoute {
    /// `None` for a default route.
    pub to: Option<IpNet>,
    pub via: IpAddr,
    /// `None` leaves it to the network manager.
    pub metric: Option<u32>,
    /// Whether no subnet of the interface contains the gateway, so that it needs a route of its own.
    pub is_onlink: bool,
}

impl InterfaceOptions {
    pub fn route_metric(&self, route: &StaticRoute) -> Option<u32> {
        self.route_metrics.iter().find(|it| (it.to, it.via) == (route.to, route.via)).map(|it| it.metric)
    }
}

impl HostNetworkOptions {
    pub fn is_empty(&self) -> bool {
        self.interfaces.is_empty()
    }

    pub fn for_interface(&self, name: &str) -> InterfaceOptions {
        self.interfaces.get(name).cloned().unwrap_or_default()
    }

    /// Without the entries that set nothing, so that equal options compare equal and need no feature level.
    pub fn normalized(mut self) -> HostNetworkOptions {
        self.interfaces.retain(|_, options| *options != InterfaceOptions::default());
        self
    }

    /// The default routes of an interface, and then its static routes.
    pub fn routes(&self, config: &HostNetworkConfig, name: &str) -> Vec<ConfiguredRoute> {
        let Some(interface) = config.interfaces.get(name) else { return Vec::new() };
        let options = self.for_interface(name);
        let route = |to, via: IpAddr, metric| {
            let is_link_local = matches!(via, IpAddr::V6(via) if via.is_unicast_link_local());
            let is_in_subnet = is_link_local || interface.addresses.iter().any(|address| address.contains(&via));
            ConfiguredRoute { to, via, metric, is_onlink: options.onlink && !is_in_subnet }
        };
        let default_routes = interface.gateways.iter().map(|via| route(None, *via, options.metric));
        default_routes
            .chain(interface.routes.iter().map(|it| route(Some(it.to), it.via, options.route_metric(it))))
            .collect()
    }

    /// The routes of all interfaces.
    pub fn all_routes(&self, config: &HostNetworkConfig) -> Vec<ConfiguredRoute> {
        config.interfaces.keys().flat_map(|name| self.routes(config, name)).collect()
    }

    /// Checks the options of one defined interface.
    pub(super) fn check(&self, config: &HostNetworkConfig, name: &str) -> Result<(), String> {
        let (Some(interface), options) = (config.interfaces.get(name), self.for_interface(name)) else { return Ok(()) };
        match &interface.kind {
            InterfaceKind::Bond { mode, members } => options.bond.check(*mode, members)?,
            _ if options.bond != BondOptions::default() => return Err(reasons::BOND_OPTIONS_WITHOUT_BOND.to_owned()),
            _ => {}
        }
        if options.metric.is_some() && interface.gateways.is_empty() && !interface.dhcp && !interface.autoconf {
            return Err(reasons::METRIC_WITHOUT_GATEWAY.to_owned());
        }
        if options.onlink && interface.next_hops().next().is_none() {
            return Err(reasons::ONLINK_WITHOUT_GATEWAY.to_owned());
        }
        for (index, RouteMetric { to, via, .. }) in options.route_metrics.iter().enumerate() {
            if !interface.routes.contains(&StaticRoute { to: *to, via: *via }) {
                return Err(reasons::metric_without_route(&to, &via));
            }
            if options.route_metrics[..index].iter().any(|other| (other.to, other.via) == (*to, *via)) {
                return Err(reasons::listed_twice(&to));
            }
        }
        let (own_routes, every_route) = (self.routes(config, name), self.all_routes(config));
        // IPv6 would replace 0 with 1024.
        if options.metric == Some(0) || own_routes.iter().any(|route| route.metric == Some(0)) {
            return Err(reasons::METRIC_ZERO.to_owned());
        }
        // Its link route would take the address from the interface that has its subnet.
        let is_local =
            |via: &IpAddr| config.interfaces.values().flat_map(|it| &it.addresses).any(|it| it.contains(via));
        if let Some(route) = own_routes.iter().find(|route| route.is_onlink && is_local(&route.via)) {
            return Err(reasons::gateway_invalid(&route.via));
        }
        own_routes.iter().try_for_each(|route| check_precedence(route, &every_route))
    }
}

/// The default metrics of the network managers differ, so only explicit ones order the routes to one destination.
fn check_precedence(route: &ConfiguredRoute, all_routes: &[ConfiguredRoute]) -> Result<(), String> {
    let same_destination =
        all_routes.iter().filter(|other| other.to == route.to && other.via.is_ipv4() == route.via.is_ipv4());
    let metrics: Vec<Option<u32>> = same_destination.map(|other| other.metric).collect();
    let is_unique = route.metric.is_some() && metrics.iter().filter(|metric| **metric == route.metric).count() == 1;
    match route.to {
        _ if metrics.len() == 1 || is_unique => Ok(()),
        None => Err(reasons::TOO_MANY_GATEWAYS.to_owned()),
        // Stored configurations can have several routes to one destination without any metric.
        Some(_) if metrics.iter().all(Option::is_none) => Ok(()),
        Some(to) => Err(reasons::route_metrics_ambiguous(&to)),
    }
}

impl State {
    pub fn network_options(&self, host: HostId) -> HostOptionsRecord {
        self.host_network_options.get(&host).cloned().unwrap_or_default()
    }
}

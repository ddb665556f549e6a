//! hostd's side of a trial: it plans the change, starts the unit, and gives the verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;

use serde::{Deserialize, Serialize};
use statemachine::network::{HostNetworkChange, HostNetworkOptions, HostNetworkStatus};

use crate::error::{Error, Result};
use crate::kernel::{Address, KernelNetworkState};
use crate::plan::{self, Generation, ObservedHost};
use crate::store::{self, ManagementAddress, NetworkRecord};
use crate::{files, ifupdown, network_manager, networkd, ping, program, switch};

const TRIAL_UNIT: &str = "quorate-network-trial.service";
const NETWORK_FILE_SYSTEMS: [&str; 3] = ["nfs", "nfs4", "cifs"];

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) id: String,
    pub(crate) generation: Generation,
    pub(crate) timeout_s: u16,
    pub(crate) management: Option<ManagementAddress>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Verdict {
    /// With the hosts and gateways that respond to pings, for the check after the next boot.
    Keep(BTreeSet<IpAddr>),
    Reject(String),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TrialProgress {
    NotStarted,
    /// The unit switches the network, in either direction.
    Switching,
    AwaitingVerdict,
    /// With the reason if it was not kept.
    Ended(Option<String>),
}

/// A change that fits this host.
pub struct PreparedChange {
    generation: Generation,
    timeout_s: u16,
    management: Option<ManagementAddress>,
}

/// One change, by an id that no other change of any site has.
#[derive(Debug, Clone)]
pub struct NetworkTrial(pub String);

impl NetworkTrial {
    pub fn start(&self, PreparedChange { generation, timeout_s, management }: PreparedChange) -> Result {
        if program::is_running(TRIAL_UNIT)? {
            return Err(Error::Rejected("the host is still rolling an earlier change back; try again".to_owned()));
        }
        [store::APPLIED_FILE, store::VERDICT_FILE].into_iter().try_for_each(|path| files::remove(Path::new(path)))?;
        files::write_json(
            Path::new(store::REQUEST_FILE),
            &Request { id: self.0.clone(), generation, timeout_s, management },
        )?;
        program::run(&["systemctl", "start", TRIAL_UNIT]).map(drop)
    }

    pub fn progress(&self) -> Result<TrialProgress> {
        let is_requested =
            files::read_json::<Request>(Path::new(store::REQUEST_FILE))?.is_some_and(|it| it.id == self.0);
        // The unit writes the record before it ends, so it has to be queried first.
        let is_running = is_requested && program::is_running(TRIAL_UNIT)?;
        let verdict = files::read_json(Path::new(store::VERDICT_FILE))?;
        let record = NetworkRecord::read()?;
        Ok(match (record.last_trial_result, verdict) {
            _ if is_running => {
                match Path::new(store::APPLIED_FILE).exists() && !Path::new(store::VERDICT_FILE).exists() {
                    true => TrialProgress::AwaitingVerdict,
                    false => TrialProgress::Switching,
                }
            }
            (Some((id, failure)), _) if id == self.0 => TrialProgress::Ended(failure),
            _ if !is_requested => TrialProgress::NotStarted,
            (_, Some(Verdict::Reject(why))) if record.trial.is_none() => TrialProgress::Ended(Some(why)),
            _ => TrialProgress::Ended(Some(format!("the trial failed; see `journalctl -u {TRIAL_UNIT}` on the host"))),
        })
    }

    /// The first verdict stands.
    pub fn write_verdict(&self, verdict: &Verdict) -> Result {
        let path = Path::new(store::VERDICT_FILE);
        if path.exists() { Ok(()) } else { files::write_json(path, verdict) }
    }
}

/// The configuration on this host's disk. `None` during a trial, whose files are not yet that configuration.
pub fn status() -> Result<Option<(HostNetworkStatus, HostNetworkOptions)>> {
    let record = NetworkRecord::read()?;
    let edited_paths = switch::edited_files(&record.current)?.iter().map(|path| path.display().to_string()).collect();
    let record_after = NetworkRecord::read()?;
    let is_stable = record.trial.is_none() && record_after.trial.is_none() && record_after.current == record.current;
    let status = HostNetworkStatus {
        config: record.current.config,
        edited_files: edited_paths,
        is_restored: record.is_restored,
    };
    Ok(is_stable.then_some((status, record.current.options)))
}

/// Plans a change, and touches nothing. `guest_vlans` are those of the site's physical networks.
pub fn prepare(
    change: &HostNetworkChange,
    options: &HostNetworkOptions,
    cluster_address: IpAddr,
    guest_vlans: &[u16],
) -> Result<PreparedChange> {
    check_host()?;
    let NetworkRecord { current, .. } = NetworkRecord::read()?;
    let host = observe(&current)?;
    let generation = plan::plan(&current, &host, change, options, cluster_address)?;
    plan::check_freed_vlans(&generation, &host.kernel, cluster_address, guest_vlans)?;
    // A duplicate address would pass all checks, and cut off the machine that has it.
    let local_addresses =
        || host.kernel.links.iter().flat_map(|link| &link.addresses).filter_map(Address::global_address);
    let new_addresses = change
        .config
        .addresses()
        .map(|it| it.addr())
        .filter(|address| local_addresses().all(|local_addresses| local_addresses.addr() != *address));
    if let Some(address) = ping::responders(new_addresses)?.first().filter(|_| !change.skip_checks) {
        return Err(Error::Rejected(format!("another machine responds at {address}; choose a free address")));
    }
    Ok(PreparedChange {
        generation,
        timeout_s: change.timeout_s,
        management: management_address(&host.kernel, cluster_address),
    })
}

fn check_host() -> Result {
    let read = |path: &str| files::read_text(Path::new(path)).map(Option::unwrap_or_default);
    // Any other hostd may be in another network namespace than the unit, which would then change the wrong network.
    if !read("/proc/self/cgroup")?.lines().any(|line| line.ends_with("/hostd.service")) {
        return Err(Error::Rejected(
            "its hostd does not run as hostd.service; install the package on a host with systemd".to_owned(),
        ));
    }
    let is_remote_root = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
        [source, "/" | "/usr" | "/etc", kind, options, ..] => {
            NETWORK_FILE_SYSTEMS.contains(&kind) || source.starts_with("/dev/nbd") || options.contains("_netdev")
        }
        _ => false,
    };
    let has_iscsi_root =
        ["/etc/iscsi/iscsi.initramfs", "/sys/firmware/ibft/target0"].iter().any(|it| Path::new(it).exists());
    match has_iscsi_root || read("/proc/self/mounts")?.lines().any(is_remote_root) {
        true => Err(Error::Rejected("the host boots from the network, so it could not roll a change back".to_owned())),
        false => Ok(()),
    }
}

fn observe(current: &Generation) -> Result<ObservedHost> {
    let (kernel, interfaces_files) = (KernelNetworkState::read()?, ifupdown::read()?);
    let mut ifupdown_interfaces = BTreeSet::new();
    if program::is_installed("ifup") {
        ifupdown_interfaces.extend(
            interfaces_files.iter().flat_map(|file| file.auto_interfaces()).chain(ifupdown::running_interfaces()?),
        );
    }
    let mut networkd_links = program::is_running(networkd::SERVICE)?.then(BTreeSet::new);
    if let Some(names) = &mut networkd_links {
        for link in &kernel.links {
            names.extend(networkd::network_file_of(link)?.map(|_| link.name.clone()));
        }
    }
    let runs_network_manager = network_manager::is_running()?;
    let connection_uuids = if runs_network_manager { network_manager::active_connections()? } else { BTreeMap::new() };
    let mut profiles = BTreeMap::new();
    for link in kernel.links.iter().filter(|link| link.usable_addresses().next().is_some()) {
        if let Some(uuid) = connection_uuids.get(&link.name) {
            profiles.insert(link.name.clone(), network_manager::read_profile(uuid)?);
        }
    }
    let mut link_settings = BTreeMap::new();
    for link in kernel.links.iter().filter(|link| !current.owns_link(link)) {
        if let Some(uuid) = connection_uuids.get(&link.name) {
            link_settings.insert(link.name.clone(), network_manager::read_link_settings(uuid)?);
        }
    }
    Ok(ObservedHost {
        connection_uuids,
        profiles,
        link_settings,
        runs_network_manager,
        lacks_networkd: !networkd::is_installed(),
        has_network_manager: network_manager::is_installed(),
        foreign_networkd_files: networkd::foreign_files()?,
        edited_files: switch::edited_files(current)?,
        kernel,
        interfaces_files,
        ifupdown_interfaces,
        networkd_links,
    })
}

fn management_address(kernel: &KernelNetworkState, cluster_address: IpAddr) -> Option<ManagementAddress> {
    let link = kernel.link_with_address(cluster_address)?;
    let address = link.usable_addresses().find(|link_address| link_address.addr() == cluster_address)?;
    // An address of a VLAN is of no use on its parent.
    let link_stack = std::iter::successors(Some(link), |upper| {
        kernel.links.iter().find(|lower| lower.master.as_ref() == Some(&upper.name))
    });
    let default_routes = kernel.routes.iter().filter(|route| route.destination().is_none() && route.dev == link.name);
    // A router's link-local address comes from its advertisements, which a rollback does not have to replace.
    let is_onlink = |gateway: &IpAddr| {
        let is_link_local = matches!(gateway, IpAddr::V6(ip) if ip.is_unicast_link_local());
        gateway.is_ipv4() == cluster_address.is_ipv4()
            && !is_link_local
            && !link.usable_addresses().any(|it| it.contains(gateway))
    };
    let gateway = default_routes.filter_map(|route| route.gateway).find(|it| address.contains(it) || is_onlink(it));
    Some(ManagementAddress { address, interfaces: link_stack.map(|link| link.name.clone()).collect(), gateway })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rollback_also_restores_a_gateway_outside_the_subnet() {
        let gateway = |via: &str| {
            let addresses = [("192.0.2.11", 32), ("10.0.0.2", 24)];
            let addresses = addresses.map(|(ip, length)| json!({"local": ip, "prefixlen": length, "scope": "global"}));
            let links = serde_json::from_value(json!([{"ifname": "eno1", "addr_info": addresses}])).unwrap();
            let routes = serde_json::from_value(json!([{"dst": "default", "gateway": via, "dev": "eno1"}])).unwrap();
            management_address(&KernelNetworkState { links, routes }, [192, 0, 2, 11].into()).unwrap().gateway.is_some()
        };
        assert_eq!(["198.51.100.1", "10.0.0.1", "2001:db8::1"].map(gateway), [true, false, false]);
    }
}

//! Routers, overlapping subnets, outbound and further addresses, layer 2 overlays, NIC moves and port ranges.

mod further_addresses;
mod nic_move;
mod outbound;
mod port_ranges;
mod profiles;
mod routers;
mod site_restore;
mod tenants;

use statemachine::command::*;
use statemachine::ids::{ClusterId, ProjectId, VmId};
use statemachine::network::{AddressRange, Endpoint, Entry, HostPlan, IpProtocol, NicFilter, Verdict};
use statemachine::project::OwnedObject;
use statemachine::state::{ExitReason, Nic, RunStrategy, VmSpec};
use statemachine::{HostId, Rejection, State, invariants};

use crate::cluster::Cluster;
use crate::network_rules::{assert_rejected, nic, settings};

pub(crate) fn router(name: Option<&str>) -> OverlayOptionsChange {
    OverlayOptionsChange { router: Some(name.map(str::to_owned)), ..Default::default() }
}

/// From and to these addresses of the hosts' LAN.
fn outbound(first: u8, last: u8) -> OverlayOptionsChange {
    let range = AddressRange { first: [10, 0, 0, first].into(), last: [10, 0, 0, last].into() };
    OverlayOptionsChange { outbound_addresses: Some(Some(range)), ..Default::default() }
}

pub(crate) fn create_overlay(name: &str, subnet: &str, router_name: Option<&str>) -> Command {
    TrafficCommand::OverlayCreate { name: name.to_owned(), settings: settings(subnet), options: router(router_name) }
        .into()
}

pub(crate) fn set_options(name: &str, options: OverlayOptionsChange) -> Command {
    TrafficCommand::OverlayChange { name: name.to_owned(), settings: Default::default(), options }.into()
}

fn set_settings(name: &str, settings: NetworkSettings) -> Command {
    Command::NetworkChange { name: name.to_owned(), settings }
}

pub(crate) fn remove_network(name: &str) -> Command {
    Command::NetworkRemove { name: name.to_owned() }
}

pub(crate) fn assign_networks(names: &[&str], project: Option<ProjectId>) -> Command {
    ProjectCommand::Assign { objects: names.iter().map(|name| OwnedObject::network(name)).collect(), project }.into()
}

/// It has the MTU of [`settings`], so that a running NIC can move between the two kinds.
pub(crate) fn create_layer2(name: &str) -> Command {
    TrafficCommand::Layer2Create { name: name.to_owned(), mtu: 1390, encrypted: false }.into()
}

pub(crate) fn set_profile(network: &str, name: &str, address_filter: bool, isolated: bool) -> Command {
    let settings = ProfileSettings { filter: Some(NicFilter::Mac), trunk: None };
    let options = ProfileOptionsChange { address_filter: Some(address_filter), isolated: Some(isolated) };
    TrafficCommand::ProfileSet { network: network.to_owned(), name: name.to_owned(), settings, options }.into()
}

fn with_profile(network: &str, profile: &str) -> Nic {
    Nic { profile: profile.to_owned(), ..nic(network, None) }
}

/// For the NIC `net0`. Spaces separate the ranges.
pub(crate) fn set_addresses(vm: VmId, ranges: &str) -> Command {
    let ranges = ranges.split_whitespace().map(|range| range.parse().unwrap()).collect();
    TrafficCommand::NicAddressesSet { vm, nic: "net0".to_owned(), ranges }.into()
}

/// Gives a NIC the network, the profile and the fixed address of `to`, whose id it has.
pub(crate) fn move_nic(vm: VmId, to: Nic) -> Command {
    let Nic { id, network, profile, ip, .. } = to;
    let to = NicDestination { network, profile: Some(profile).filter(|it| !it.is_empty()), ip };
    TrafficCommand::NicMove { vm, nic: id, to }.into()
}

/// Those of all NICs of the VM.
fn further_addresses(state: &State, vm: VmId) -> String {
    assert_eq!(invariants::check(state), []);
    let all = state.further_addresses.iter().filter(|((other, _), _)| *other == vm);
    all.flat_map(|(_, it)| &it.ranges).map(ToString::to_string).collect::<Vec<_>>().join(" ")
}

impl Cluster {
    /// It may use the default cluster and these networks of the site.
    pub(crate) fn create_project(&mut self, name: &str, networks: &[&str]) -> ProjectId {
        let networks = Some(networks.iter().map(|name| (*name).to_owned()).collect());
        let change = ProjectChange { clusters: Some([ClusterId(1)].into()), networks, ..Default::default() };
        self.root(ProjectCommand::Create { name: name.to_owned(), change }.into()).unwrap();
        self.fold.state.project_by_name(name).unwrap()
    }

    pub(crate) fn create_vm_in(
        &mut self,
        project: Option<ProjectId>,
        name: &str,
        nics: Vec<Nic>,
    ) -> Result<(), Rejection> {
        let command = Cluster::definition(name, VmSpec { nics, ..Cluster::spec(1, 64) }, RunStrategy::Manual);
        self.root(project.into_iter().fold(command, Command::in_project)).map(drop)
    }

    #[track_caller]
    fn accept(&mut self, command: impl Into<Command>) {
        self.root(command.into()).unwrap();
        assert_eq!(invariants::check(&self.fold.state), []);
    }

    #[track_caller]
    fn reject(&mut self, command: impl Into<Command>, expected: &str) {
        assert_rejected(self.root(command.into()), expected);
    }

    #[track_caller]
    fn assert_no_change(&mut self, command: impl Into<Command>) {
        let head = self.fold.head;
        self.accept(command);
        assert_eq!(self.fold.head, head);
    }

    /// Defines a VM in the project that owns the NIC's network, and starts it on the host with this index.
    fn run_guest(&mut self, name: &str, nic: Nic, host: usize) -> VmId {
        let project = self.fold.state.recorded_owner(&OwnedObject::network(&nic.network));
        self.create_vm_in(project, name, vec![nic]).unwrap();
        self.accept(Command::VmStart { vm: self.vm(name), host: Some(self.host(host)) });
        self.report_up(name);
        self.vm(name)
    }

    fn suspend_guest(&mut self, name: &str) {
        let (vm, host) = (self.vm(name), self.permit(name).host);
        let suspension = self.root(Command::VmSuspend { vm }).unwrap().seq.into();
        let saved = Command::ReportVmSuspended { report: self.report(host), vm, suspension, bytes: 1 << 20 };
        self.submit(Actor::Host(host), host, saved).unwrap();
    }

    fn has_entry(&self, host: HostId, network: &str, entry: Entry) -> bool {
        let mut plan = HostPlan::new(host);
        plan.update(&self.fold.state);
        plan.contains(self.fold.state.network_vni(network).unwrap(), entry)
    }

    /// For TCP port 22. An end is `VM`, `ADDRESS` or `VM@ADDRESS`. Returns the verdict and the text of all steps.
    fn explain_all(&self, from: &str, to: &str) -> Result<(Verdict, String), Rejection> {
        let end = |text: &str| {
            let vm = text.split('@').find_map(|name| Some(self.fold.state.vm_by_name(name)?.0));
            Endpoint { vm, nic: None, ip: text.split('@').find_map(|ip| ip.parse().ok()) }
        };
        let explanation = self.fold.state.explain_traffic((&end(from), &end(to)), IpProtocol::Tcp, Some(22))?;
        Ok((explanation.verdict, explanation.steps.into_iter().map(|it| it.text).collect::<Vec<_>>().join("; ")))
    }

    #[track_caller]
    fn assert_explained(&self, from: &str, to: &str, verdict: Verdict, expected: &str) {
        let found = self.explain_all(from, to).unwrap();
        assert!(found.0 == verdict && found.1.contains(expected), "{from} to {to}: {found:?}");
    }
}

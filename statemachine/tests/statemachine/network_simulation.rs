//! Random VM operations on a site whose hosts apply the log with random delays.
//!
//! The oracle knows only what real machines would: each guest has the address of the DHCP record on the host where it
//! booted, and each host forwards by the changes that its plan has emitted. It checks that no two guests have one address
//! (N1), that every tap has its filter (N2), and that frames reach a guest from hosts that lag. [`reach`] checks where a
//! guest's packets can go on a site with routers, shared addresses and overlapping subnets.

mod reach;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use pnet_base::MacAddr;
use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};
use statemachine::command::{Actor, Command};
use statemachine::event::{self, Event};
use statemachine::evolve::{BatchPosition, evolve};
use statemachine::ids::{ClusterId, Epoch, HostId, ProjectId, Seq, VmId};
use statemachine::mutant::{self, Mutant, SiteMutant};
use statemachine::network::{Entry, HostPlan, Infrastructure};
use statemachine::state::{DeviceReport, ExitReason, Nic, ReleaseClass, RunStrategy, State, VmSpec};
use statemachine::{invariants, scheduler};

use crate::cluster::Cluster;
use crate::network_rules::{nic, settings};
use crate::topology_rules::{
    assign_networks, create_layer2, create_overlay, move_nic, remove_network, router, set_addresses, set_options,
    set_profile,
};

const HOSTS: u16 = 4;
const SEEDS: std::ops::Range<u8> = 0..24;
const SITE_NETWORKS: [&str; 4] = ["lan", "wan", "vlan20", "wire"];
/// Both projects use these, so their networks overlap.
const PROJECT_SUBNETS: [&str; 3] = ["10.1.0.0/29", "10.2.0.0/29", "10.3.0.0/29"];

struct Host {
    plan: HostPlan,
    /// The sum of all changes of the plan.
    kernel: BTreeSet<(u32, Entry)>,
    /// An index into the history of states.
    applied: usize,
}

/// A NIC of a running guest.
struct Lease {
    vni: u32,
    mac: MacAddr,
    ip: Ipv4Addr,
}

/// The settings of an overlay network, according to the accepted commands.
struct Overlay {
    owner: Option<ProjectId>,
    router: Option<&'static str>,
}

/// How often a run has reached each situation.
type Counts = BTreeMap<&'static str, u32>;

struct Simulation {
    cluster: Cluster,
    random: TestRng,
    history: Vec<State>,
    hosts: BTreeMap<HostId, Host>,
    /// By VM and NIC.
    leases: BTreeMap<(VmId, String), Lease>,
    projects: [ProjectId; 2],
    overlays: BTreeMap<String, Overlay>,
    counts: Counts,
}

impl Simulation {
    fn new(seed: u8) -> Simulation {
        let mut cluster = Cluster::with_network(HOSTS);
        cluster.create_network("wan", settings("10.8.0.0/29")).unwrap();
        cluster.create_physical("vlan20", 20).unwrap();
        cluster.root(create_layer2("wire")).unwrap();
        ["red", "blue"].into_iter().for_each(|group| cluster.create_group(group, "").unwrap());
        let projects = ["alpha", "beta"].map(|name| cluster.create_project(name, &SITE_NETWORKS));
        let mut overlays: BTreeMap<_, _> =
            ["lan", "wan"].map(|name| (name.to_owned(), Overlay { owner: None, router: None })).into();
        for (index, subnet) in PROJECT_SUBNETS[..2].iter().enumerate() {
            for (project, router) in projects.into_iter().zip(["alpha", "beta"]) {
                let name = format!("{router}{index}");
                cluster.root(create_overlay(&name, subnet, Some(router)).in_project(project)).unwrap();
                overlays.insert(name, Overlay { owner: Some(project), router: Some(router) });
            }
        }
        let host = |id| (id, Host { plan: HostPlan::new(id), kernel: BTreeSet::new(), applied: 0 });
        let hosts = (0..HOSTS.into()).map(|index| host(cluster.host(index))).collect();
        let (random, history) =
            (TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]), vec![cluster.fold.state.clone()]);
        Simulation {
            cluster,
            random,
            history,
            hosts,
            leases: BTreeMap::new(),
            projects,
            overlays,
            counts: Counts::new(),
        }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.random.next_u32() as usize % limit
    }

    fn count(&mut self, situation: &'static str, is_reached: bool) {
        *self.counts.entry(situation).or_default() += u32::from(is_reached);
    }

    fn random_owner(&mut self) -> Option<ProjectId> {
        let index = self.below(3);
        self.projects.get(index).copied()
    }

    /// One of the five addresses of an overlay network.
    fn random_address(&mut self, network: &str) -> Option<Ipv4Addr> {
        let offset = 1 + self.below(5) as u32;
        Some(Ipv4Addr::from_bits(self.cluster.fold.state.networks.get(network)?.gateway().to_bits() + offset))
    }

    /// Usually on an overlay network of `owner`.
    fn random_nic(&mut self, id: &str, owner: Option<ProjectId>) -> Nic {
        let is_any = self.below(8) == 0;
        let overlays = self.overlays.iter().filter(|(_, it)| is_any || it.owner == owner).map(|(name, _)| name.clone());
        let mut names: Vec<String> = overlays.collect();
        if names.is_empty() || self.below(5) == 0 {
            names = SITE_NETWORKS.map(str::to_owned).into();
        }
        let network = &names[self.below(names.len())];
        Nic { ip: self.random_address(network).filter(|_| self.below(3) == 0), ..Nic::on_network(id, network) }
    }

    fn random_nics(&mut self, owner: Option<ProjectId>) -> Vec<Nic> {
        let mut nics = vec![self.random_nic("net0", owner), self.random_nic("net1", owner)];
        nics.truncate([0, 1, 1, 1, 1, 2][self.below(6)]);
        nics
    }

    fn change_topology(&mut self) {
        let names: Vec<String> = self.overlays.keys().cloned().collect();
        let (name, owner) = (&names[self.below(names.len())], self.random_owner());
        let router_name = [None, Some("alpha"), Some("beta"), Some("site")][self.below(4)];
        let (choice, subnet, is_isolated) = (self.below(8), PROJECT_SUBNETS[self.below(3)], self.below(2) == 0);
        let mut accepts = |command| self.cluster.root(command).is_ok();
        match choice {
            0..3 if accepts(set_options(name, router(router_name))) => {
                self.overlays.get_mut(name).unwrap().router = router_name;
            }
            3 if accepts(assign_networks(&[name], owner)) => self.overlays.get_mut(name).unwrap().owner = owner,
            4..6 if accepts(
                owner.into_iter().fold(create_overlay("extra", subnet, router_name), Command::in_project),
            ) =>
            {
                self.overlays.insert("extra".to_owned(), Overlay { owner, router: router_name });
            }
            6 if accepts(remove_network("extra")) => drop(self.overlays.remove("extra")),
            7 => drop(accepts(set_profile("wire", "default", false, is_isolated))),
            _ => {}
        }
    }

    fn share_address(&mut self, vm: VmId, network: &str) {
        let shared = self.random_address(network).map(|ip| format!("{ip}/32")).unwrap_or_default();
        let ranges = ["", "172.16.0.0/24", &shared, &shared, &shared][self.below(5)];
        drop(self.cluster.root(set_addresses(vm, ranges)));
    }

    fn move_nic(&mut self, vm: VmId, owner: Option<ProjectId>) {
        let to = self.random_nic("net0", owner);
        if self.cluster.root(move_nic(vm, to)).is_ok() {
            // The guest requests a new lease.
            let had_lease = self.leases.remove(&(vm, "net0".to_owned())).is_some();
            self.count("moves of a running NIC", had_lease);
        }
    }

    /// Most commands are rejected now and then, for example because the small networks are full.
    fn submit_random_command(&mut self) {
        if self.below(10) == 0 {
            return self.change_topology();
        }
        let number = self.below(9);
        let (name, owner) = (format!("vm{number}"), self.projects.get(number % 3).copied());
        let Some((vm, known)) = self.cluster.fold.state.vm_by_name(&name).map(|(id, vm)| (id, vm.clone())) else {
            let nics = self.random_nics(owner);
            return drop(self.cluster.create_vm_in(owner, &name, nics));
        };
        match (self.below(12), known.spec.nics.first()) {
            (0, Some(nic)) => return self.share_address(vm, &nic.network),
            (1, Some(_)) => return self.move_nic(vm, owner),
            _ => {}
        }
        if self.below(8) == 0 {
            let groups = [&["red"][..], &["red", "blue"], &[]][self.below(3)];
            return drop(self.cluster.set_groups(&name, groups));
        }
        let (choice, moving) = (self.below(24), self.cluster.fold.state.active_migration(vm).cloned());
        let mut report = |host, command: &dyn Fn(_) -> Command| {
            let id = self.cluster.report(host);
            self.cluster.submit(Actor::Host(host), host, command(id)).is_ok()
        };
        match (choice, known.permit, moving) {
            (0, _, Some(it)) => {
                let detail = String::new;
                report(it.from, &|report| Command::ReportMigrationFailed {
                    report,
                    vm,
                    migration: it.id,
                    detail: detail(),
                });
            }
            (_, _, Some(it)) => {
                let loaded = |report| Command::ReportMigrationLoaded { report, vm, migration: it.id };
                let is_committed = report(it.to, &loaded);
                self.count("migrations", is_committed);
            }
            (0..4, ..) => {
                let nics = self.random_nics(owner);
                drop(self.cluster.set_nics(&name, nics));
            }
            (4..7, None, _) => drop(self.cluster.root(Command::VmDelete { vm })),
            (_, None, _) => drop(self.cluster.start(&name)),
            (4, ..) => self.cluster.exit(&name, ExitReason::GuestPoweredOff),
            (5..8, Some(permit), _) => {
                let unplugged = |report| {
                    let (device, device_report) = (format!("net{}", choice % 2), DeviceReport::Unplugged);
                    Command::ReportVmDevice { report, vm, epoch: permit.epoch, device, device_report }
                };
                report(permit.host, &unplugged);
            }
            _ if known.observed.is_none() => self.cluster.report_up(&name),
            _ => {
                let index = self.below(HOSTS.into());
                drop(self.cluster.root(Command::VmMigrate { vm, host: Some(self.cluster.host(index)) }));
            }
        }
    }

    fn apply(&mut self, id: HostId, upto: usize) -> Result<(), String> {
        let host = self.hosts.get_mut(&id).unwrap();
        host.applied = host.applied.max(upto);
        let state = &self.history[host.applied];
        for change in host.plan.update(state) {
            let key = (change.vni, change.entry);
            let is_change = if change.is_added { host.kernel.insert(key) } else { host.kernel.remove(&key) };
            assert!(is_change, "the plan repeats a change");
        }
        let from_scratch = HostPlan::new(id).update(state).into_iter().map(|change| (change.vni, change.entry));
        (host.kernel == from_scratch.collect()).ok_or("the updates differ from a new plan".to_owned())
    }

    fn step(&mut self) -> Result<(), String> {
        let before = self.cluster.fold.state.clone();
        self.submit_random_command();
        let state = self.cluster.fold.state.clone();
        self.history.push(state.clone());
        let head = self.history.len() - 1;
        let index = self.below(HOSTS.into());
        let upto = if self.below(4) == 0 { head } else { self.below(head + 1) };
        self.apply(self.cluster.host(index), upto)?;
        let has_nic = |(vm, nic): &(VmId, String)| {
            state.vms.get(vm).and_then(|vm| vm.granted_spec.as_ref()).is_some_and(|spec| spec.has_device(nic))
        };
        self.leases.retain(|key, _| has_nic(key));
        for (id, vm) in state.vms.iter() {
            let (Some(permit), Some(spec)) = (vm.permit, &vm.granted_spec) else { continue };
            // A host creates taps only from a state that has the permit or the migration.
            if let Some(migration) = state.active_migration(*id).filter(|_| before.active_migration(*id).is_none()) {
                self.apply(migration.from, head)?;
                self.apply(migration.to, head)?;
            }
            let taps: Vec<HostId> =
                [permit.host].into_iter().chain(state.active_migration(*id).map(|it| it.to)).collect();
            for (host, nic) in taps.iter().flat_map(|host| spec.nics.iter().map(move |nic| (host, nic))) {
                let entry = Entry::Policy { mac: nic.effective_mac(*id), policy: nic.policy() };
                let (host, number) = (&self.hosts[host], state.network_vni(&nic.network).unwrap());
                if host.applied == head && !nic.security_groups.is_empty() && !host.kernel.contains(&(number, entry)) {
                    return Err(format!("a tap of {} lacks its security groups", vm.name));
                }
            }
            for nic in &spec.nics {
                if let Some(network) = state.physical_networks.get(&nic.network) {
                    let had_tap = before
                        .vms
                        .get(id)
                        .and_then(|vm| vm.granted_spec.as_ref())
                        .is_some_and(|it| it.nics.iter().any(|old| old.id == nic.id && old.network == nic.network));
                    if !had_tap {
                        self.apply(permit.host, head)?;
                    }
                    let port =
                        (network.vni, Entry::Port { mac: nic.effective_mac(*id), profile: "default".to_owned() });
                    let mut taps = [permit.host].into_iter().chain(state.active_migration(*id).map(|it| it.to));
                    if !taps.all(|host| self.hosts[&host].kernel.contains(&port)) {
                        return Err(format!("N2: the tap of {port:?} has no filter"));
                    }
                } else if !self.leases.contains_key(&(*id, nic.id.clone())) {
                    self.apply(permit.host, head)?;
                    let lease = self.request_lease(permit.host, nic.effective_mac(*id))?;
                    self.leases.insert((*id, nic.id.clone()), lease);
                }
            }
        }
        self.check(&state)?;
        self.check_reach(&state)
    }

    fn request_lease(&self, host: HostId, wanted: MacAddr) -> Result<Lease, String> {
        let lease = self.hosts[&host].kernel.iter().find_map(|(vni, entry)| match *entry {
            Entry::DnsRecord { ip, mac, .. } if mac == wanted => Some(Lease { vni: *vni, mac, ip }),
            _ => None,
        });
        lease.ok_or(format!("N1: NIC {wanted} gets no address"))
    }

    fn check(&self, state: &State) -> Result<(), String> {
        let mut in_use = BTreeSet::new();
        for ((vm, _), lease) in &self.leases {
            let Lease { vni, mac, ip } = *lease;
            if !in_use.insert((vni, ip)) || state.addresses.get(&(vni, ip)) != Some(vm) {
                return Err(format!("N1: a guest uses {ip}, which its VM does not hold"));
            }
            let runner = state.vms.get(vm).unwrap().permit.unwrap().host;
            let taps: Vec<HostId> = [runner].into_iter().chain(state.active_migration(*vm).map(|it| it.to)).collect();
            let needed = [(vni, Entry::NetworkNeeded), (vni, Entry::SpoofFilter { mac, ip })];
            if !taps.iter().all(|host| needed.iter().all(|entry| self.hosts[host].kernel.contains(entry))) {
                return Err(format!("N2: the tap of {ip} has no filter"));
            }
            self.hosts.keys().try_for_each(|sender| self.check_no_loop(*sender, lease))?;
        }
        Ok(())
    }

    /// Follows a frame from a guest on `sender`. A host that lags may drop it, but it must not circulate.
    fn check_no_loop(&self, sender: HostId, lease: &Lease) -> Result<(), String> {
        let Lease { vni, mac, .. } = *lease;
        let mut at = sender;
        for hop in 0..=HOSTS {
            let kernel = &self.hosts[&at].kernel;
            let next = self.hosts.keys().find(|host| kernel.contains(&(vni, Entry::RemoteGuest { mac, host: **host })));
            match next.filter(|_| hop == 0 || kernel.contains(&(vni, Entry::DepartedGuest { mac }))) {
                Some(next) => at = *next,
                None => return Ok(()),
            }
        }
        Err(format!("frames for {mac} circulate between hosts"))
    }
}

fn run(seed: u8) -> Result<Counts, String> {
    let mut simulation = Simulation::new(seed);
    for step in 0..500 {
        simulation.step().map_err(|why| format!("seed {seed}, step {step}: {why}"))?;
    }
    let violation = invariants::check(&simulation.cluster.fold.state).pop();
    violation.map_or(Ok(simulation.counts), |it| Err(format!("seed {seed}: {it}")))
}

#[test]
fn an_address_has_one_holder_and_every_tap_has_its_filter() {
    let mut total = Counts::new();
    for (situation, count) in SEEDS.flat_map(|seed| run(seed).unwrap()) {
        *total.entry(situation).or_default() += count;
    }
    println!("{total:#?}");
    assert!(total["migrations"] > 400 && total.values().all(|count| *count > 100), "{total:#?}");
}

#[test]
fn each_mutant_is_caught() {
    for (mutant, expected) in Mutant::NETWORK_MUTANTS.into_iter().zip(["N1: ", "N2: ", "circulate", "security groups"])
    {
        mutant::switch_on(Some(mutant));
        let violation = SEEDS.into_iter().find_map(|seed| run(seed).err());
        assert!(violation.as_ref().is_some_and(|why| why.contains(expected)), "{mutant:?}: {violation:?}");
    }
}

#[test]
fn each_mutant_of_the_topology_is_caught() {
    for (mutant, expected) in [
        (SiteMutant::FurtherAddressAssigned, "leases the shared address"),
        (SiteMutant::RouterSpansProjects, "of another owner"),
        (SiteMutant::OverlapWithinProject, "two holders"),
    ] {
        mutant::switch_on_site_mutant(Some(mutant));
        let violation = SEEDS.into_iter().find_map(|seed| run(seed).err());
        println!("{mutant:?}: {violation:?}");
        assert!(violation.is_some_and(|why| why.contains(expected)));
    }
}

/// The VMs that a host evaluates and the entries that it changes when one of `nics` guests migrates: for the source, the
/// target and the last host.
fn work_for_one_migration(hosts: u16, nics: u32) -> Vec<(u64, usize)> {
    let mut cluster = Cluster::with_network(1);
    cluster.create_network("large", settings("10.8.0.0/16")).unwrap();
    let (mut state, home) = (cluster.fold.state, cluster.fold.head.seq);
    let at = BatchPosition { seq: home, at_ms: 0 };
    let emit = |state: &mut State, event: Event| evolve(state, &event, at);
    let (cluster, host_id) = (ClusterId(1), |number: u32| HostId(1000 + u64::from(number)));
    for number in 0..hosts {
        let candidate = crate::samples::candidate(number + 2);
        emit(&mut state, event::HostJoined { host: host_id(number.into()), cluster, candidate }.into());
    }
    let spec = Arc::new(VmSpec { nics: vec![nic("large", None)], ..Cluster::spec(1, 64) });
    let (boot, release) = (Default::default(), ReleaseClass::Operator);
    for number in 0..nics {
        let (vm, name) = (VmId(uuid::Uuid::from_u128(number.into())), format!("vm{number}"));
        let ip = Ipv4Addr::from_bits(Ipv4Addr::new(10, 8, 0, 2).to_bits() + number);
        let (nic, network, run_strategy) = ("net0".to_owned(), "large".to_owned(), RunStrategy::Manual);
        emit(&mut state, event::VmDefined { vm, name, cluster, spec: spec.clone(), run_strategy }.into());
        emit(&mut state, event::AddressAssigned { vm, nic, network, ip, is_fixed: false }.into());
        emit(&mut state, event::VmPermitGranted { vm, host: host_id(number % u32::from(hosts)), boot, release }.into());
    }
    let (vm, from, to, epoch) = (VmId::default(), host_id(0), host_id(1), Epoch(home.0));
    let explanation = Arc::new(scheduler::place_with_ranking(&state, state.vms.get(&vm).unwrap(), None, Seq(1)).0);
    let mut started = state.clone();
    emit(&mut started, event::MigrationStarted { vm, epoch, from, to, to_boot: boot, explanation }.into());
    let mut committed = started.clone();
    let migration = home.into();
    emit(&mut committed, event::MigrationCommitted { vm, migration, from, to, boot, release, counter: 1 }.into());
    assert!(!Infrastructure::has_changed(&state, &committed));
    let work = |host| {
        let mut plan = HostPlan::new(host);
        assert!(plan.update(&state).len() > 3 * nics as usize);
        let before = plan.vms_evaluated();
        let changes = plan.update(&started).len() + plan.update(&committed).len();
        (plan.vms_evaluated() - before, changes)
    };
    [from, to, host_id(u32::from(hosts) - 1)].map(work).into()
}

#[test]
fn a_migration_costs_each_host_the_same_with_20_000_nics_on_500_hosts() {
    // The source adds `DepartedGuest` and `RemoteGuest`, and drops `Local` and `SpoofFilter`. The target adds
    // `SpoofFilter`, `FormerGateway` and `Local`, and drops `RemoteGuest`. Every other host replaces one `RemoteGuest`.
    let expected = [(2, 4), (2, 4), (2, 2)];
    assert_eq!(work_for_one_migration(5, 200), expected);
    assert_eq!(work_for_one_migration(500, 20_000), expected);
}

//! CPU pinning and NUMA nodes: what the scheduler books, and when the bookings end (R3).

use std::collections::BTreeSet;

use proptest::prelude::*;
use statemachine::command::{Actor, ClusterSchedulingChange, Command};
use statemachine::ids::{ClusterId, HostId};
use statemachine::rejection::Rejection;
use statemachine::state::{
    Cpu, CpuPolicy, ExitReason, GuestStatus, HostNode, HostTopology, MemoryPages, Pinning, RunStrategy, Topology,
    VmSpec, cpu_list,
};
use statemachine::{invariants, scheduler};

use crate::cluster::{Cluster, boot};

const DEFAULT: ClusterId = ClusterId(1);

/// Nodes 0 and 2 have four cores each, whose threads are `n` and `n + 8`. Node 5 has only memory.
fn two_sockets() -> HostTopology {
    let node = |id, cores: std::ops::Range<u16>, huge_2m_mib| HostNode {
        id,
        cores: cores.map(|core| vec![core, core + 8]).collect(),
        memory_mib: 1024,
        huge_2m_mib,
        huge_1g_mib: 0,
    };
    HostTopology { nodes: vec![node(0, 0..4, 0), node(2, 4..8, 512), node(5, 0..0, 0)] }
}

fn site(hosts: u16) -> Cluster {
    let mut site = Cluster::of(hosts);
    for index in 0..usize::from(hosts) {
        let host = site.host(index);
        let mut facts = site.fold.state.hosts.get(&host).unwrap().facts.clone();
        (facts.capacity.cpu_threads, facts.capacity.memory_mib) = (16, 8192);
        let report = site.report(host);
        site.submit(Actor::Host(host), host, Command::ReportHost { report, facts }).unwrap();
        report_topology(&mut site, host, two_sockets()).unwrap();
    }
    let change = ClusterSchedulingChange { cpu_overcommit_percent: Some(200), ..Default::default() };
    site.root(Command::ClusterSchedule { cluster: DEFAULT, change }).unwrap();
    site
}

fn report_topology(site: &mut Cluster, host: HostId, topology: HostTopology) -> Result<(), Rejection> {
    let boot = site.report(host).boot;
    site.submit(Actor::Host(host), host, Command::ReportTopology { host, boot, topology }).map(drop)
}

fn spec(cpu_policy: CpuPolicy, vcpus: u32, numa_nodes: u32, memory_mib: u64) -> VmSpec {
    VmSpec { cpu_policy, numa_nodes, ..Cluster::spec(vcpus, memory_mib) }
}

fn dedicated(vcpus: u32) -> VmSpec {
    spec(CpuPolicy::Dedicated, vcpus, 0, 64)
}

/// Defines a VM and starts it on the host with this index. Returns its booking.
fn start_on(site: &mut Cluster, index: usize, name: &str, spec: VmSpec) -> Result<Pinning, String> {
    site.root(Cluster::definition(name, spec, RunStrategy::Manual)).map_err(|why| why.to_string())?;
    let (vm, host) = (site.vm(name), site.host(index));
    site.root(Command::VmStart { vm, host: Some(host) }).map_err(|why| why.to_string())?;
    report_up(site, name);
    Ok(site.fold.state.pinnings.get(&(host, vm)).cloned().unwrap_or_default())
}

fn report_up(site: &mut Cluster, name: &str) {
    let (vm, permit) = (site.vm(name), site.permit(name));
    let report = site.report(permit.host);
    let up = Command::ReportVmStatus { report, vm, epoch: permit.epoch, status: GuestStatus::Up };
    site.submit(Actor::Host(permit.host), permit.host, up).unwrap();
}

fn commit_migration(site: &mut Cluster, name: &str) {
    let vm = site.vm(name);
    let Some(moving) = site.fold.state.active_migration(vm).cloned() else { return };
    let report = site.report(moving.to);
    let loaded = Command::ReportMigrationLoaded { report, vm, migration: moving.id };
    site.submit(Actor::Host(moving.to), moving.to, loaded).unwrap();
    report_up(site, name);
}

/// The dedicated CPUs of each host.
fn booked(site: &Cluster) -> Vec<String> {
    let state = &site.fold.state;
    assert_eq!(invariants::check(state), []);
    state.hosts.iter().map(|(host, _)| cpu_list(&state.dedicated_cpus_on(*host))).collect()
}

#[track_caller]
fn assert_rejected(result: Result<Pinning, String>, expected: &str) {
    let rejection = result.unwrap_err();
    assert!(rejection.contains(expected), "{rejection}");
}

#[test]
fn cores_are_booked_whole_and_one_of_each_node_stays_shared() {
    let mut site = site(1);
    let odd = start_on(&mut site, 0, "odd", dedicated(3)).unwrap();
    assert_eq!((odd.cpus, odd.idle_cpus), (vec![1, 9, 2], vec![10]));
    let isolated = start_on(&mut site, 0, "isolated", spec(CpuPolicy::IsolateThreads, 2, 0, 64)).unwrap();
    assert_eq!((isolated.cpus, isolated.idle_cpus), (vec![5, 6], vec![13, 14]));
    assert_rejected(
        start_on(&mut site, 0, "large", dedicated(5)),
        "5 dedicated vCPUs requested, but its free cores hold 4",
    );
    assert_eq!(start_on(&mut site, 0, "spanning", dedicated(4)).unwrap().cpus, [3, 11, 7, 15]);
    assert_eq!(booked(&site), ["1-3,5-7,9-11,13-15"]);
    site.exit("odd", ExitReason::GuestPoweredOff);
    assert_eq!(booked(&site), ["3,5-7,11,13-15"]);
}

#[test]
fn the_threads_of_an_isolated_virtual_core_share_a_host_core() {
    let cpu = Cpu { topology: Some(Topology { sockets: 1, cores: 2, threads: 2 }), ..Cpu::default() };
    let pinning = start_on(&mut site(1), 0, "db", VmSpec { cpu, ..spec(CpuPolicy::IsolateThreads, 4, 0, 64) });
    assert_eq!(pinning.unwrap().cpus, [1, 9, 2, 10]);
}

#[test]
fn guest_nodes_get_cores_and_memory_of_their_host_nodes() {
    let mut site = site(1);
    let wide = start_on(&mut site, 0, "wide", spec(CpuPolicy::Dedicated, 4, 2, 1024)).unwrap();
    assert_eq!((wide.host_nodes, wide.cpus, wide.node_memory_mib), (vec![0, 2], vec![1, 9, 5, 13], 512));
    // The memory of node 5 does not count, because that node has no CPUs.
    assert_rejected(start_on(&mut site, 0, "big", spec(CpuPolicy::Shared, 1, 1, 514)), "514 MiB of memory free");
    let huge = |memory_mib| VmSpec { pages: MemoryPages::Mib2, ..spec(CpuPolicy::Dedicated, 2, 2, memory_mib) };
    assert_rejected(start_on(&mut site, 0, "huge1", huge(516)), "258 MiB of 2 MiB huge pages free for guest node 1");
    let doubled = start_on(&mut site, 0, "huge2", huge(512)).unwrap();
    assert_eq!((doubled.host_nodes, doubled.cpus), (vec![2, 2], vec![6, 7]));
    let shared = start_on(&mut site, 0, "shared", spec(CpuPolicy::Shared, 3, 1, 512)).unwrap();
    assert_eq!((shared.host_nodes, shared.cpus), (vec![0], vec![]));
}

#[test]
fn dedicated_cores_leave_the_capacity_of_shared_guests() {
    let mut site = site(2);
    start_on(&mut site, 0, "pinned", dedicated(12)).unwrap();
    assert_rejected(
        start_on(&mut site, 0, "wide", Cluster::spec(5, 64)),
        "only 4 of its CPU threads are not dedicated",
    );
    start_on(&mut site, 0, "a", Cluster::spec(4, 64)).unwrap();
    start_on(&mut site, 0, "b", Cluster::spec(4, 64)).unwrap();
    assert_rejected(start_on(&mut site, 0, "c", Cluster::spec(1, 64)), "1 vCPUs requested, 0 of 32 free");

    // 29 shared vCPUs need 15 threads, so the second host cannot spare a core.
    for (name, vcpus) in [("d1", 10), ("d2", 10), ("d3", 9)] {
        start_on(&mut site, 1, name, Cluster::spec(vcpus, 64)).unwrap();
    }
    assert_rejected(start_on(&mut site, 1, "f", dedicated(1)), "too few CPUs would remain for its shared guests");
}

#[test]
fn a_booking_leaves_a_thread_for_each_vcpu_of_a_running_or_incoming_shared_guest() {
    for is_incoming in [false, true] {
        let mut site = site(2);
        start_on(&mut site, usize::from(is_incoming), "wide", Cluster::spec(12, 64)).unwrap();
        if is_incoming {
            site.root(Command::VmMigrate { vm: site.vm("wide"), host: None }).unwrap();
        }
        assert_rejected(start_on(&mut site, 0, "large", dedicated(5)), "one of which has 12 vCPUs");
        assert_eq!(start_on(&mut site, 0, "small", dedicated(4)).unwrap().cpus, [1, 9, 2, 10]);
    }
}

#[test]
fn shared_vcpus_that_are_bound_to_a_node_keep_their_threads_there() {
    let mut site = site(1);
    assert_eq!(start_on(&mut site, 0, "bound", spec(CpuPolicy::Shared, 5, 1, 64)).unwrap().host_nodes, [0]);
    // The five vCPUs need three cores of node 0.
    assert_rejected(start_on(&mut site, 0, "large", dedicated(9)), "its free cores hold 8");
    assert_eq!(start_on(&mut site, 0, "db", dedicated(8)).unwrap().cpus, [5, 13, 6, 14, 7, 15, 3, 11]);
}

#[test]
fn the_overcommit_ratio_holds_on_each_node() {
    let mut site = site(1);
    // Only node 2 has huge pages, and its 8 threads hold 16 vCPUs.
    let huge = |vcpus| VmSpec { pages: MemoryPages::Mib2, ..spec(CpuPolicy::Shared, vcpus, 1, 64) };
    start_on(&mut site, 0, "a", huge(8)).unwrap();
    start_on(&mut site, 0, "b", huge(8)).unwrap();
    assert_rejected(start_on(&mut site, 0, "c", huge(1)), "no NUMA node has 1 shared vCPUs");
}

#[test]
fn a_shared_guest_avoids_the_host_whose_cores_are_dedicated() {
    let mut site = site(2);
    // The dedicated vCPUs use 24 of the 32 that a host can allocate.
    start_on(&mut site, 0, "pinned", spec(CpuPolicy::IsolateThreads, 6, 0, 64)).unwrap();
    start_on(&mut site, 1, "shared", Cluster::spec(8, 64)).unwrap();
    site.root(Cluster::definition("new", Cluster::spec(2, 64), RunStrategy::Manual)).unwrap();
    site.start("new").unwrap();
    assert_eq!(site.permit("new").host, site.host(1));
}

#[test]
fn a_migrating_guest_is_booked_on_both_hosts_until_the_outcome() {
    let mut site = site(2);
    start_on(&mut site, 0, "db", dedicated(2)).unwrap();
    start_on(&mut site, 1, "other", dedicated(2)).unwrap();
    let vm = site.vm("db");
    site.root(Command::VmMigrate { vm, host: None }).unwrap();
    assert_eq!(booked(&site), ["1,9", "1,5,9,13"]);
    site.root(Command::VmCancelMigration { vm }).unwrap();
    assert_eq!(booked(&site), ["1,9", "1,9"]);
    site.root(Command::VmMigrate { vm, host: None }).unwrap();
    commit_migration(&mut site, "db");
    assert_eq!(booked(&site), ["", "1,5,9,13"]);
}

#[test]
fn a_suspended_guest_releases_its_cores_and_resumes_on_free_ones() {
    let mut site = site(1);
    start_on(&mut site, 0, "db", dedicated(2)).unwrap();
    let (vm, host) = (site.vm("db"), site.host(0));
    let suspension = site.root(Command::VmSuspend { vm }).unwrap().seq.into();
    let report = site.report(host);
    site.submit(Actor::Host(host), host, Command::ReportVmSuspended { report, vm, suspension, bytes: 1 }).unwrap();
    assert_eq!(start_on(&mut site, 0, "other", dedicated(2)).unwrap().cpus, [1, 9]);
    site.start("db").unwrap();
    assert_eq!(booked(&site), ["1,5,9,13"]);
}

#[test]
fn nothing_is_booked_on_the_topology_of_an_earlier_boot() {
    let mut site = site(1);
    let host = site.host(0);
    start_on(&mut site, 0, "db", dedicated(2)).unwrap();
    site.reboot(host, boot(77)).unwrap();
    assert_eq!(booked(&site), [""]);
    let late = Command::ReportTopology { host, boot: boot(1), topology: two_sockets() };
    assert_eq!(site.submit(Actor::Host(host), host, late).unwrap_err(), Rejection::StaleReport);
    assert_rejected(start_on(&mut site, 0, "early", dedicated(2)), "it has not reported its NUMA topology");

    let mut smaller = two_sockets();
    smaller.nodes.remove(0);
    report_topology(&mut site, host, smaller).unwrap();
    assert_eq!(start_on(&mut site, 0, "later", dedicated(2)).unwrap().cpus, [5, 13]);
}

#[test]
fn a_topology_with_a_repeated_cpu_or_an_empty_core_is_rejected() {
    let mut site = site(1);
    let host = site.host(0);
    for core in [vec![0], vec![8192], vec![]] {
        let mut topology = two_sockets();
        topology.nodes[1].cores.push(core);
        assert!(report_topology(&mut site, host, topology).unwrap_err().to_string().contains("topology"));
    }
}

#[test]
fn the_ha_reservation_counts_free_cores() {
    // The two HA guests need two cores each, and the second host has six for them and the other guest.
    for (other_vcpus, waiting) in [(4, None), (5, Some(1))] {
        let mut site = site(2);
        for name in ["ha1", "ha2"] {
            start_on(&mut site, 0, name, VmSpec { highly_available: true, ..dedicated(4) }).unwrap();
        }
        start_on(&mut site, 1, "other", dedicated(other_vcpus)).unwrap();
        assert_eq!(
            scheduler::failover_shortage(&site.fold.state, DEFAULT).map(|it| it.unplaced_vms),
            waiting,
            "{other_vcpus}"
        );
    }
}

#[test]
fn the_ha_reservation_needs_a_shared_thread_for_each_vcpu_of_a_guest() {
    for (other_vcpus, waiting) in [(4, None), (6, Some(1))] {
        let mut site = site(2);
        start_on(&mut site, 0, "ha", VmSpec { highly_available: true, ..Cluster::spec(12, 64) }).unwrap();
        start_on(&mut site, 1, "other", dedicated(other_vcpus)).unwrap();
        assert_eq!(
            scheduler::failover_shortage(&site.fold.state, DEFAULT).map(|it| it.unplaced_vms),
            waiting,
            "{other_vcpus}"
        );
    }
}

#[test]
fn sockets_and_memory_must_divide_among_the_nodes() {
    let one_socket = Cpu { topology: Some(Topology { sockets: 1, cores: 4, threads: 1 }), ..Cpu::default() };
    for (spec, expected) in [
        (spec(CpuPolicy::Shared, 17, 17, 68), "17 is out of range; use 0 to 16"),
        (spec(CpuPolicy::Shared, 3, 2, 64), "3 vCPUs cannot be divided among 2 nodes"),
        (VmSpec { cpu: one_socket, ..spec(CpuPolicy::Shared, 4, 2, 64) }, "1 sockets cannot be divided"),
        (spec(CpuPolicy::Shared, 2, 2, 66), "use a multiple of 4 MiB"),
    ] {
        assert_rejected(start_on(&mut site(1), 0, "db", spec), expected);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..ProptestConfig::default() })]

    /// Unlike the invariant, this test knows the topology, so it also checks cores, nodes and memory.
    #[test]
    fn no_core_is_booked_twice(steps in prop::collection::vec((0..8u8, 0..3usize, 1..4u32, 0..3u32, any::<u8>()), 40)) {
        let mut site = site(2);
        let mut names: Vec<String> = Vec::new();
        for (number, (action, policy, size, nodes, pick)) in steps.into_iter().enumerate() {
            names.retain(|name| site.fold.state.vm_by_name(name).is_some_and(|(_, vm)| vm.permit.is_some()));
            let index = usize::from(pick % 2);
            match (action, names.get(usize::from(pick) % names.len().max(1)).cloned()) {
                (0, Some(name)) => site.exit(&name, ExitReason::GuestPoweredOff),
                (1 | 2, Some(name)) => drop(site.root(Command::VmMigrate { vm: site.vm(&name), host: None })),
                (3, Some(name)) => commit_migration(&mut site, &name),
                (4, Some(_)) if pick < 64 => {
                    let host = site.host(index);
                    site.reboot(host, boot(100 + number as u128)).unwrap();
                    report_topology(&mut site, host, two_sockets()).unwrap();
                }
                _ => {
                    let policy = [CpuPolicy::Shared, CpuPolicy::Dedicated, CpuPolicy::IsolateThreads][policy];
                    let name = format!("vm{number}");
                    let started = start_on(&mut site, index, &name, spec(policy, size * nodes.max(1), nodes, 512));
                    names.extend(started.ok().map(|_| name));
                }
            }
            let state = &site.fold.state;
            prop_assert_eq!(invariants::check(state), []);
            for (host, _) in state.hosts.iter() {
                let mut taken = BTreeSet::from([0, 4]);
                for (_, pinning) in state.pinnings_on(*host) {
                    let cores: BTreeSet<u16> = pinning.cpus.iter().map(|cpu| cpu % 8).collect();
                    prop_assert!(cores.iter().all(|core| taken.insert(*core)), "{:?}", pinning);
                    let per_node = pinning.cpus.len() / pinning.host_nodes.len().max(1);
                    for (cpus, node) in pinning.cpus.chunks(per_node.max(1)).zip(&pinning.host_nodes) {
                        prop_assert!(cpus.iter().all(|cpu| cpu % 8 / 4 * 2 == *node), "{:?}", pinning);
                    }
                }
                prop_assert!([0, 2].iter().all(|node| state.allocated_mib_on_node(*host, *node, MemoryPages::Any) <= 1024));
            }
        }
    }
}

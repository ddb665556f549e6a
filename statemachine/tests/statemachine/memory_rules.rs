//! Guaranteed memory and the memory policy of clusters.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use statemachine::command::{ClusterSchedulingChange, Command, InventoryCommand, VmChange, VmSpecChange};
use statemachine::ids::{ClusterId, HostId};
use statemachine::state::{ExitReason, MemoryPages, MemoryPolicy, RunStrategy, VmFields, VmSpec};
use statemachine::{invariants, scheduler};

use crate::cluster::Cluster;

const DEFAULT: ClusterId = ClusterId(1);

fn site(hosts: u16, memory_mib: u64, overcommit_percent: u32) -> (Cluster, HostId) {
    let mut site = Cluster::of(hosts);
    (0..usize::from(hosts)).for_each(|index| site.grow(site.host(index), memory_mib));
    let change = ClusterSchedulingChange { memory_overcommit_percent: Some(overcommit_percent), ..Default::default() };
    site.root(Command::ClusterSchedule { cluster: DEFAULT, change }).unwrap();
    let host = site.host(0);
    (site, host)
}

fn spec(memory_mib: u64, guaranteed_memory_mib: u64) -> VmSpec {
    VmSpec { guaranteed_memory_mib, ..Cluster::spec(1, memory_mib) }
}

fn start(site: &mut Cluster, name: &str, spec: VmSpec, host: HostId) -> Result<(), String> {
    site.root(Cluster::definition(name, spec, RunStrategy::Manual)).map_err(|why| why.to_string())?;
    let started = site.root(Command::VmStart { vm: site.vm(name), host: Some(host) });
    started.map(drop).map_err(|why| why.to_string())
}

#[test]
fn a_host_is_never_allocated_more_guaranteed_memory_than_it_has() {
    let (mut site, host) = site(1, 3000, 150);
    start(&mut site, "db", spec(2000, 2000), host).unwrap();
    start(&mut site, "default", spec(900, 0), host).unwrap();
    assert_eq!(site.fold.state.guaranteed_mib_on(host), 2600);

    let rejection = start(&mut site, "large", spec(602, 0), host).unwrap_err();
    assert!(rejection.contains("guaranteed memory: 401 MiB needed, 400 of 3000 MiB free"), "{rejection}");
    start(&mut site, "fits", spec(1600, 400), host).unwrap();
    start(&mut site, "huge", VmSpec { pages: MemoryPages::Mib2, ..spec(1000, 1000) }, host).unwrap();
    assert_eq!(site.fold.state.guaranteed_mib_on(host), 3000);

    // A changed definition does not affect what the running guest releases.
    let fields = VmFields { guaranteed_memory_mib: Some(0), ..VmFields::default() };
    let change = VmChange { spec: VmSpecChange { fields, ..VmSpecChange::default() }, ..VmChange::default() };
    site.root(Command::VmChange { vm: site.vm("db"), change }).unwrap();
    site.exit("db", ExitReason::GuestPoweredOff);
    assert_eq!(site.fold.state.guaranteed_mib_on(host), 1000);
    assert_eq!(invariants::check(&site.fold.state), []);
}

#[test]
fn a_lower_overcommit_ratio_raises_default_guarantees_only_as_far_as_the_host_can_honor_them() {
    let (mut site, host) = site(1, 3000, 150);
    start(&mut site, "explicit", spec(1000, 600), host).unwrap();
    start(&mut site, "default", spec(3000, 0), host).unwrap();
    let floors = |site: &Cluster| [spec(1000, 600), spec(3000, 0)].map(|it| site.fold.state.guaranteed_mib(host, &it));
    assert_eq!(floors(&site), [Some(600), Some(2000)]);
    let change = ClusterSchedulingChange { memory_overcommit_percent: Some(100), ..Default::default() };
    site.root(Command::ClusterSchedule { cluster: DEFAULT, change }).unwrap();
    assert_eq!(floors(&site), [Some(600), Some(2400)]);
}

#[test]
fn the_ha_reservation_counts_guaranteed_memory() {
    for (guaranteed_mib, is_short) in [(1000, false), (1002, true)] {
        let (mut site, first) = site(2, 2000, 200);
        start(&mut site, "ha", VmSpec { highly_available: true, ..spec(1500, 1000) }, first).unwrap();
        let second = site.host(1);
        start(&mut site, "other", spec(1500, guaranteed_mib), second).unwrap();
        assert_eq!(scheduler::failover_shortage(&site.fold.state, DEFAULT).is_some(), is_short, "{guaranteed_mib}");
    }
}

#[test]
fn the_ha_reservation_ignores_the_guests_of_other_clusters() {
    let (mut site, host) = site(1, 2000, 100);
    start(&mut site, "ha", VmSpec { highly_available: true, ..spec(1500, 1000) }, host).unwrap();
    let create =
        InventoryCommand::ClusterCreate { name: "lab".to_owned(), settings: Default::default(), data_center: None };
    let lab = ClusterId(site.root(create.into()).unwrap().seq.0);
    assert!(site.fold.state.clusters.contains(&lab));
    assert!(scheduler::failover_shortage(&site.fold.state, DEFAULT).is_some());
    assert_eq!(scheduler::failover_shortage(&site.fold.state, lab), None);
}

#[test]
fn guaranteed_memory_is_between_the_lowest_balloon_target_and_the_memory() {
    let (mut site, _) = site(1, 2000, 100);
    let cases = [(512, 63, false), (512, 64, true), (512, 512, true), (512, 513, false), (32, 32, true)];
    for (number, (memory_mib, guaranteed_mib, is_valid)) in cases.into_iter().enumerate() {
        let define = Cluster::definition(&format!("vm{number}"), spec(memory_mib, guaranteed_mib), RunStrategy::Manual);
        assert_eq!(site.root(define).is_ok(), is_valid, "{guaranteed_mib} of {memory_mib}");
    }
}

#[test]
fn the_memory_policy_changes_field_by_field_and_stays_recorded_when_it_is_off() {
    let (mut site, host) = site(1, 2000, 100);
    let mut set = |ballooning, ksm| {
        site.root(InventoryCommand::MemoryPolicySet { cluster: DEFAULT, ballooning, ksm }.into()).unwrap();
        site.fold.state.memory_policy_on(host)
    };
    assert_eq!(set(Some(false), Some(false)), None);
    assert_eq!(set(Some(true), None), Some(MemoryPolicy { ballooning: true, ksm: false }));
    assert_eq!(set(None, Some(true)), Some(MemoryPolicy { ballooning: true, ksm: true }));
    assert_eq!(set(Some(false), Some(false)), Some(MemoryPolicy::default()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(43), ..ProptestConfig::default() })]

    /// Sites that do not use guaranteed memory place their guests as earlier releases did.
    #[test]
    fn default_guarantees_admit_exactly_what_the_overcommit_limit_admits(
        capacity_mib in 100..400u64,
        percent in 100..=200u32,
        sizes in prop::collection::vec(8..80u64, 8),
    ) {
        let (mut site, host) = site(1, capacity_mib, percent);
        let mut free_mib = capacity_mib * u64::from(percent) / 100;
        for (number, memory_mib) in sizes.into_iter().map(|size| size * 2).enumerate() {
            let is_started = start(&mut site, &format!("vm{number}"), spec(memory_mib, 0), host).is_ok();
            prop_assert_eq!(is_started, memory_mib <= free_mib);
            free_mib -= if is_started { memory_mib } else { 0 };
        }
    }
}

//! Scenario and property tests of placement: affinity groups, labels, priorities, HA reservation and balancing.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use statemachine::command::{
    Actor, AffinityGroupChange, ClusterSchedulingChange, Command, HostChange, VmChange, VmSchedulingChange,
    VmSpecChange, VmSubject,
};
use statemachine::fencing::protection::{HaProtection, ProtectionGap};
use statemachine::ids::{ClusterId, HostId, VmId};
use statemachine::rejection::Rejection;
use statemachine::scheduler::{self, FilterName, find_violations};
use statemachine::simulation::{PlacementSimulation, PredictedOutcome};
use statemachine::state::{
    Affinity, Capacity, Created, Eviction, ExitReason, GuestStatus, Host, MigrationPolicy, PolicyName, RunStrategy,
};
use statemachine::{AffinityGroupId, evacuation, invariants, planner};

use crate::cluster::Cluster;

/// A site of `hosts` hosts with `memory_mib` each, all in one cluster.
fn site(hosts: u16, memory_mib: u64) -> Cluster {
    let mut cluster = Cluster::of(hosts);
    for index in 0..usize::from(hosts) {
        let host = cluster.host(index);
        let mut facts = cluster.fold.state.hosts.get(&host).expect("joined").facts.clone();
        (facts.watchdog_timeout_ms, facts.capacity) = (Some(10_000), Capacity { cpu_threads: 64, memory_mib });
        let report = cluster.report(host);
        cluster.submit(Actor::Host(host), host, Command::ReportHost { report, facts }).expect("changed facts");
    }
    cluster
}

fn define(cluster: &mut Cluster, name: &str, memory_mib: u64) -> VmId {
    cluster.root(Cluster::define(name, 1, memory_mib, RunStrategy::Manual)).expect("a definition");
    cluster.vm(name)
}

/// Starts the VM, on `host` if given, and reports it as up.
fn start(cluster: &mut Cluster, vm: VmId, host: Option<HostId>) -> Result<HostId, Rejection> {
    cluster.root(Command::VmStart { vm, host })?;
    Ok(come_up(cluster, vm))
}

fn come_up(cluster: &mut Cluster, vm: VmId) -> HostId {
    let permit = cluster.fold.state.vms.get(&vm).and_then(|vm| vm.permit).expect("it was started");
    let (host, epoch, status) = (permit.host, permit.epoch, GuestStatus::Up);
    let report = cluster.report(host);
    cluster.submit(Actor::Host(host), host, Command::ReportVmStatus { report, vm, epoch, status }).expect("its guest");
    host
}

/// Completes a migration in progress.
fn complete_migration(cluster: &mut Cluster, vm: VmId) -> HostId {
    let moving = cluster.fold.state.active_migration(vm).expect("it is on its way").clone();
    let report = cluster.report(moving.to);
    let loaded = Command::ReportMigrationLoaded { report, vm, migration: moving.id };
    cluster.submit(Actor::Host(moving.to), moving.to, loaded).expect("it has arrived");
    come_up(cluster, vm)
}

fn group(cluster: &mut Cluster, name: &str, rules: AffinityGroupChange) -> Result<AffinityGroupId, Rejection> {
    let create = Command::AffinityGroupCreate { name: name.to_owned(), cluster: None, change: rules };
    match cluster.root(create)?.created {
        Some(Created::AffinityGroup(group)) => Ok(group),
        other => panic!("a group is made, not {other:?}"),
    }
}

fn vms(rule: Affinity, vms: &[VmId]) -> AffinityGroupChange {
    AffinityGroupChange { among_vms: Some(rule), add_vms: vms.to_vec(), ..AffinityGroupChange::default() }
}

fn hosts(rule: Affinity, vms: &[VmId], hosts: &[HostId]) -> AffinityGroupChange {
    let (add_vms, add_hosts) = (vms.to_vec(), hosts.to_vec());
    AffinityGroupChange { with_hosts: Some(rule), add_vms, add_hosts, ..AffinityGroupChange::default() }
}

fn schedules(cluster: &mut Cluster, change: ClusterSchedulingChange) {
    cluster.root(Command::ClusterSchedule { cluster: ClusterId(1), change }).expect("the first cluster");
}

/// Runs automatic migrations for `minutes`, and returns the migrated VMs, once for each migration.
fn improve(cluster: &mut Cluster, minutes: usize) -> Vec<VmId> {
    let mut moved = Vec::new();
    for _ in 0..minutes {
        for _ in 0..5 {
            let fold = cluster.fold.clone();
            let Some(command) = planner::rebalancing_migrations(&fold.state, fold.head.seq, |_| true).next() else {
                break;
            };
            let Command::VmMigrate { vm, .. } = command else { panic!("guests move, not {command:?}") };
            cluster.duty(command).expect("what is better is possible");
            complete_migration(cluster, vm);
            moved.push(vm);
        }
    }
    moved
}

fn failed_filters(error: &Rejection) -> BTreeSet<FilterName> {
    match error {
        Rejection::NoHostFits { explanation, .. } => explanation.filtered.iter().map(|count| count.filter).collect(),
        other => panic!("no host fits, rather than: {other}"),
    }
}

#[test]
fn anti_affinity_vms_never_share_a_host() {
    let mut cluster = site(2, 4096);
    let [a, b, c] = ["a", "b", "c"].map(|name| define(&mut cluster, name, 64));
    group(&mut cluster, "dns", vms(Affinity::Apart, &[a, b, c])).expect("a group");
    let first = start(&mut cluster, a, None).expect("capacity");
    assert_ne!(start(&mut cluster, b, None), Ok(first));
    let error = start(&mut cluster, c, None).expect_err("both hosts have one");
    assert_eq!(failed_filters(&error), [FilterName::VmAffinity].into());
    assert!(error.to_string().contains("a runs there, and group dns requires anti-affinity with it"), "{error}");
}

#[test]
fn affinity_vms_share_a_host_also_after_an_evacuation() {
    let mut cluster = site(3, 4096);
    let [a, b, c] = ["a", "b", "c"].map(|name| define(&mut cluster, name, 64));
    let shop = group(&mut cluster, "shop", vms(Affinity::Together, &[a, b, c])).expect("a group");
    let home = start(&mut cluster, a, None).expect("capacity");
    assert_eq!([b, c].map(|vm| start(&mut cluster, vm, None)), [Ok(home), Ok(home)]);
    let away = cluster.host(if home == cluster.host(0) { 1 } else { 0 });
    assert!(cluster.root(Command::VmMigrate { vm: a, host: Some(away) }).is_err(), "the others stay");

    cluster.root(Command::HostMaintenance { host: home }).expect("others are up");
    let mut homes = BTreeSet::new();
    for command in planner::evacuations(&cluster.fold.state).collect::<Vec<_>>() {
        let Command::VmMigrate { vm, .. } = command else { panic!("guests move, not {command:?}") };
        cluster.duty(command).expect("the first may go anywhere, and the others follow it");
        homes.insert(complete_migration(&mut cluster, vm));
    }
    assert_eq!((homes.len(), homes.contains(&home)), (1, false));
    assert_eq!(find_violations(&cluster.fold.state, shop), []);
}

#[test]
fn an_affinity_vm_joins_the_majority_of_its_group() {
    let mut cluster = site(2, 4096);
    let [n1, n2] = [0, 1].map(|index| cluster.host(index));
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| define(&mut cluster, name, 64));
    for (vm, host) in [(a, n1), (b, n1), (c, n2)] {
        start(&mut cluster, vm, Some(host)).expect("capacity");
    }
    let shop = group(&mut cluster, "shop", vms(Affinity::Together, &[a, b, c, d])).expect("a group");
    assert_eq!(start(&mut cluster, d, None), Ok(n1), "although the other host has more capacity");
    assert_eq!(improve(&mut cluster, 3), [c]);
    assert_eq!(find_violations(&cluster.fold.state, shop), []);
}

#[test]
fn a_soft_rule_outweighs_load_but_never_blocks_a_start() {
    let mut cluster = site(2, 4096);
    cluster.root(Cluster::define("heavy", 8, 2048, RunStrategy::Manual)).expect("a definition");
    let heavy = cluster.vm("heavy");
    let [a, b, c] = ["a", "b", "c"].map(|name| define(&mut cluster, name, 64));
    let full = start(&mut cluster, heavy, None).expect("capacity");
    group(&mut cluster, "dns", vms(Affinity::PreferApart, &[a, b, c])).expect("a group");
    let first = start(&mut cluster, a, None).expect("capacity");
    assert_ne!(first, full, "no rule excludes the host with more capacity");
    assert_eq!(start(&mut cluster, b, None), Ok(full), "there it is apart from a");
    assert!(start(&mut cluster, c, None).is_ok(), "it cannot be apart from both, and runs");
}

#[test]
fn vms_stay_on_their_groups_hosts_and_on_those_with_their_labels() {
    let mut cluster = site(3, 4096);
    let [n1, n2, n3] = [0, 1, 2].map(|index| cluster.host(index));
    let [db, web] = ["db", "web"].map(|name| define(&mut cluster, name, 64));
    group(&mut cluster, "licensed", hosts(Affinity::Together, &[db], &[n3])).expect("a group");
    assert_eq!(start(&mut cluster, db, None), Ok(n3));

    let labels: BTreeSet<String> = ["ssd".to_owned()].into();
    let scheduling = VmSchedulingChange { labels: Some(labels.clone()), ..VmSchedulingChange::default() };
    let subject = VmSubject::Change { vm: web, change: Box::new(VmChange::default()) };
    cluster.root(Command::VmSchedule { subject, scheduling }).expect("it is down");
    let error = start(&mut cluster, web, None).expect_err("no host has it");
    assert!(error.to_string().contains("it has no label ssd"), "{error}");
    cluster.root(Command::HostLabels { host: n2, labels }).expect("a host");
    assert_eq!(start(&mut cluster, web, None), Ok(n2));
    let _ = n1;
}

#[test]
fn unsatisfiable_rules_are_rejected() {
    let mut cluster = site(2, 4096);
    let [n1, n2] = [0, 1].map(|index| cluster.host(index));
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| define(&mut cluster, name, 64));
    group(&mut cluster, "one", vms(Affinity::Together, &[a, b])).expect("a group");
    group(&mut cluster, "two", vms(Affinity::Together, &[b, c])).expect("a group");
    let error = group(&mut cluster, "three", vms(Affinity::Apart, &[a, c])).expect_err("b is with both");
    assert!(error.to_string().contains("a and c cannot have both anti-affinity (group three) and affinity"), "{error}");

    group(&mut cluster, "left", hosts(Affinity::Together, &[a], &[n1])).expect("a group");
    let error = group(&mut cluster, "right", hosts(Affinity::Apart, &[c], &[n1])).expect_err("c is where a is");
    assert!(error.to_string().contains("would satisfy the rules of"), "{error}");
    assert!(group(&mut cluster, "nothing", vms(Affinity::None, &[a])).is_err());

    group(&mut cluster, "licensed", hosts(Affinity::Together, &[d], &[n2])).expect("a group");
    cluster.root(Command::HostMaintenance { host: n2 }).expect("it is empty");
    let error = cluster.root(Command::HostRemove { host: n2 }).expect_err("d could start nowhere");
    assert!(error.to_string().contains("affinity group licensed"), "{error}");

    // A group whose last host an earlier release has removed does not block other groups.
    let at = statemachine::evolve::BatchPosition { seq: cluster.fold.head.seq, at_ms: cluster.clock_ms };
    statemachine::evolve::evolve(&mut cluster.fold.state, &statemachine::event::HostRemoved { host: n2 }.into(), at);
    group(&mut cluster, "four", vms(Affinity::PreferApart, &[a, d])).expect("it has no part in that");
}

#[test]
fn high_priority_vms_start_first_when_capacity_is_short() {
    let mut cluster = site(1, 300);
    for (name, priority) in [("low", 1), ("medium", 50), ("high", 100), ("highest", 100)] {
        let Command::VmDefine { name, cluster: of, spec, run_strategy } =
            Cluster::define(name, 1, 128, RunStrategy::Always)
        else {
            panic!("a definition")
        };
        let subject = VmSubject::Define { name, cluster: of, spec: Box::new(spec), run_strategy };
        let scheduling = VmSchedulingChange { priority: Some(priority), ..VmSchedulingChange::default() };
        cluster.root(Command::VmSchedule { subject, scheduling }).expect("a definition");
    }
    for command in planner::pending_commands(&cluster.fold.state, cluster.host(0)) {
        let _ = cluster.duty(command);
    }
    let runs = |name| cluster.fold.state.vm_by_name(name).expect("defined").1.permit.is_some();
    assert_eq!(["low", "medium", "high", "highest"].map(runs), [false, false, true, true]);
}

#[test]
fn guests_that_run_against_a_new_rule_are_moved_and_no_others() {
    let mut cluster = site(3, 4096);
    let home = cluster.host(0);
    let [a, b, c] = ["a", "b", "c"].map(|name| define(&mut cluster, name, 64));
    for vm in [a, b, c] {
        start(&mut cluster, vm, Some(home)).expect("capacity");
    }
    assert_eq!(improve(&mut cluster, 3), [], "balancing is disabled");
    let dns = group(&mut cluster, "dns", vms(Affinity::Apart, &[a, b])).expect("a group");
    assert_eq!(find_violations(&cluster.fold.state, dns).len(), 1);
    assert_eq!(improve(&mut cluster, 3).len(), 1);
    assert_eq!(find_violations(&cluster.fold.state, dns), []);
}

#[test]
fn ha_reservation_blocks_new_vms_and_admits_restarts() {
    let mut cluster = site(2, 1000);
    let [n1, n2] = [0, 1].map(|index| cluster.host(index));
    cluster.root(Cluster::define_ha("db", 1, 600)).expect("a definition");
    let db = cluster.vm("db");
    start(&mut cluster, db, Some(n1)).expect("capacity");
    schedules(&mut cluster, ClusterSchedulingChange { ha_reservation: Some(true), ..Default::default() });
    assert_eq!(scheduler::failover_shortage(&cluster.fold.state, ClusterId(1)), None);
    let [big, small] = [("big", 500), ("small", 300)].map(|(name, mib)| define(&mut cluster, name, mib));
    let error = start(&mut cluster, big, Some(n2)).expect_err("db would not fit there");
    assert!(error.to_string().contains("its capacity is reserved for HA failover"), "{error}");
    start(&mut cluster, small, Some(n2)).expect("both fit");

    cluster.exit("db", ExitReason::GuestFault);
    cluster.root(Command::HostMaintenance { host: n1 }).expect("it is empty");
    cluster.run_duties();
    assert_eq!(cluster.permit("db").host, n2, "what is kept free is for this");
}

#[test]
fn a_busy_host_gets_a_guest_only_where_no_other_can() {
    let mut cluster = site(2, 1000);
    let [busy, calm] = [0, 1].map(|index| cluster.host(index));
    let report = cluster.report(busy);
    cluster.submit(Actor::Host(busy), busy, Command::ReportLoad { report, busy: true }).expect("its own report");
    let [a, b, c] = [("a", 400), ("b", 400), ("c", 400)].map(|(name, mib)| define(&mut cluster, name, mib));
    assert_eq!([a, b, c].map(|vm| start(&mut cluster, vm, None)), [Ok(calm), Ok(calm), Ok(busy)]);
}

#[test]
fn to_save_power_the_emptiest_host_is_emptied() {
    let mut cluster = site(3, 10_000);
    for index in 0..6 {
        let vm = define(&mut cluster, &format!("vm{index}"), 500);
        let host = cluster.host([0, 0, 0, 0, 1, 2][index]);
        start(&mut cluster, vm, Some(host)).expect("capacity");
    }
    let policy = Some(PolicyName::PowerSaving);
    schedules(&mut cluster, ClusterSchedulingChange { policy, balance: Some(true), ..Default::default() });
    assert_eq!(improve(&mut cluster, 10).len(), 2);
    let guests: Vec<u32> = cluster.fold.state.hosts.values().map(|host| host.usage.vms).collect();
    assert_eq!(guests, [6, 0, 0]);
}

/// The allocated memory of each host, in percent.
fn shares(cluster: &Cluster) -> Vec<u64> {
    let share = |host: &Host| host.usage.memory_mib * 100 / host.facts.capacity.memory_mib;
    cluster.fold.state.hosts.values().map(share).collect()
}

fn spread(cluster: &Cluster) -> u64 {
    let shares = shares(cluster);
    shares.iter().max().unwrap_or(&0) - shares.iter().min().unwrap_or(&0)
}

#[derive(Debug, Clone)]
struct Plan {
    hosts: u16,
    /// Memory in 2 MiB, and the host that it starts on.
    guests: Vec<(u64, usize)>,
    /// A rule, and the guests that it is about.
    groups: Vec<(Affinity, Vec<usize>)>,
    policy: PolicyName,
}

fn plan() -> impl Strategy<Value = Plan> {
    let rule = prop_oneof![
        Just(Affinity::Together),
        Just(Affinity::Apart),
        Just(Affinity::PreferTogether),
        Just(Affinity::PreferApart)
    ];
    let group = (rule, prop::collection::vec(0..30_usize, 2..5));
    let policy = prop_oneof![
        3 => Just(PolicyName::EvenlyDistributed),
        1 => Just(PolicyName::VmEvenlyDistributed),
        1 => Just(PolicyName::PowerSaving)
    ];
    let guests = prop::collection::vec((8..300_u64, 0..3_usize), 2..30);
    (3..7_u16, guests, prop::collection::vec(group, 0..4), policy).prop_map(|(hosts, guests, groups, policy)| Plan {
        hosts,
        guests,
        groups,
        policy,
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 80, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// For any rules, automatic migration converges, no guest oscillates, and hard rule violations do not increase.
    #[test]
    fn balance_comes_to_an_end_and_keeps_every_rule(plan in plan()) {
        let mut cluster = site(plan.hosts, 8192);
        let mut guests = Vec::new();
        for (index, (memory, home)) in plan.guests.iter().enumerate() {
            let vm = define(&mut cluster, &format!("vm{index}"), 2 * memory);
            let home = cluster.host(*home);
            if start(&mut cluster, vm, Some(home)).is_ok() {
                guests.push(vm);
            }
        }
        for (index, (rule, members)) in plan.groups.iter().enumerate() {
            let members: BTreeSet<VmId> = members.iter().map(|at| guests[at % guests.len()]).collect();
            // Some contradict an earlier one.
            let _ = group(&mut cluster, &format!("g{index}"), vms(*rule, &members.into_iter().collect::<Vec<_>>()));
        }
        let count = |cluster: &Cluster| {
            let groups: Vec<AffinityGroupId> = cluster.fold.state.affinity_groups.iter().map(|(id, _)| *id).collect();
            let all = groups.iter().flat_map(|group| find_violations(&cluster.fold.state, *group));
            all.filter(|breach| breach.affinity.is_hard()).count()
        };
        let broken = count(&cluster);
        let change = ClusterSchedulingChange { policy: Some(plan.policy), balance: Some(true), ..Default::default() };
        schedules(&mut cluster, change);
        let moved = improve(&mut cluster, 60);
        prop_assert_eq!(improve(&mut cluster, 1), [], "migration does not converge: {:?}", shares(&cluster));
        prop_assert!(count(&cluster) <= broken);
        let mut times: BTreeMap<VmId, usize> = BTreeMap::new();
        for vm in moved {
            *times.entry(vm).or_default() += 1;
        }
        // Once for a rule, once for balance, and once more to follow others.
        prop_assert!(times.values().all(|times| *times <= 3), "{:?}", times);
        prop_assert_eq!(invariants::check(&cluster.fold.state), []);
    }
}

#[test]
fn a_skewed_cluster_of_a_hundred_hosts_is_evened_out_in_an_hour_without_ping_pong() {
    let mut cluster = site(100, 65_536);
    // Half of the hosts are full, and the other half has just been added.
    for index in 0..600 {
        let vm = define(&mut cluster, &format!("vm{index}"), 4096);
        let home = cluster.host(index % 50);
        start(&mut cluster, vm, Some(home)).expect("capacity");
    }
    assert_eq!(spread(&cluster), 75);
    schedules(&mut cluster, ClusterSchedulingChange { balance: Some(true), ..Default::default() });
    let moved = improve(&mut cluster, 60);
    let once: BTreeSet<VmId> = moved.iter().copied().collect();
    println!("{} moves, spread 75 -> {} points", moved.len(), spread(&cluster));
    assert_eq!(once.len(), moved.len(), "a guest was moved twice");
    assert!(spread(&cluster) <= 25, "{:?}", shares(&cluster));
}

#[test]
fn guests_are_evacuated_by_their_eviction_strategy() {
    let mut cluster = site(2, 4096);
    let home = cluster.host(0);
    let names = ["moves", "stays", "either", "restarts"];
    let evictions = [Eviction::Migrate, Eviction::Migrate, Eviction::MigrateOrRestart, Eviction::Restart];
    let guests = names.map(|name| define(&mut cluster, name, 64));
    for (index, vm) in guests.into_iter().enumerate() {
        let automatic = Some(index == 0 || index == 3);
        let migration = Some(MigrationPolicy { automatic, ..MigrationPolicy::default() });
        let spec = VmSpecChange { migration, ..VmSpecChange::default() };
        let subject = VmSubject::Change { vm, change: Box::new(VmChange { spec, ..VmChange::default() }) };
        let scheduling = VmSchedulingChange { eviction: Some(evictions[index]), ..VmSchedulingChange::default() };
        cluster.root(Command::VmSchedule { subject, scheduling }).expect("it is down");
        start(&mut cluster, vm, Some(home)).expect("capacity");
    }
    let simulated = {
        let mut simulation = PlacementSimulation::maintenance(&cluster.fold, 0, home).expect("it is up");
        while let Some(command) = simulation.next_command() {
            simulation.execute(command);
        }
        simulation.outcomes()
    };
    let other = cluster.host(1);
    assert_eq!(simulated[&guests[0]], PredictedOutcome::Migrates(other));
    assert!(
        matches!(&simulated[&guests[1]], PredictedOutcome::Waits(why) if why.contains("`quorate vm migrate stays`"))
    );
    assert_eq!(
        [2, 3].map(|index| simulated[&guests[index]].clone()),
        [PredictedOutcome::Starts(other), PredictedOutcome::Starts(other)]
    );

    let evicted = |cluster: &Cluster| {
        let state = &cluster.fold.state;
        guests.map(|vm| evacuation::needs_evacuation_restart(state, vm, state.vms.get(&vm).expect("defined")))
    };
    assert_eq!(evicted(&cluster), [false; 4], "its host keeps its guests");
    cluster.root(Command::HostMaintenance { host: home }).expect("it is up");
    assert_eq!(evicted(&cluster), [false, false, true, true]);
    cluster.exit("restarts", ExitReason::GuestPoweredOff);
    cluster.run_duties();
    assert_eq!(cluster.permit("restarts").host, other, "its desired state stayed running");
}

#[test]
fn a_group_gathers_on_its_hosts_wherever_its_vms_are() {
    let mut cluster = site(2, 4096);
    let [n1, n2] = [0, 1].map(|index| cluster.host(index));
    let guests = ["a", "b", "c"].map(|name| define(&mut cluster, name, 64));
    for vm in guests {
        start(&mut cluster, vm, Some(n1)).expect("capacity");
    }
    let rules =
        AffinityGroupChange { among_vms: Some(Affinity::Together), ..hosts(Affinity::Together, &guests, &[n2]) };
    let licensed = group(&mut cluster, "licensed", rules).expect("a group");
    assert_eq!(improve(&mut cluster, 2).len(), 3);
    assert_eq!(find_violations(&cluster.fold.state, licensed), []);
}

#[test]
fn the_first_of_a_group_goes_where_the_others_can_follow() {
    let mut cluster = site(2, 10_000);
    let [n1, n2] = [0, 1].map(|index| cluster.host(index));
    cluster.root(Cluster::define("heavy", 30, 64, RunStrategy::Manual)).expect("a definition");
    cluster.root(Cluster::define("fat", 1, 4000, RunStrategy::Manual)).expect("a definition");
    let [heavy, fat] = ["heavy", "fat"].map(|name| cluster.vm(name));
    start(&mut cluster, heavy, Some(n2)).expect("capacity");
    start(&mut cluster, fat, Some(n1)).expect("capacity");
    for name in ["a", "b", "c"] {
        cluster.root(Cluster::define(name, 1, 3000, RunStrategy::Always)).expect("a definition");
    }
    let [a, b, c] = ["a", "b", "c"].map(|name| cluster.vm(name));
    // Transitive affinity: a must be with b, and b with c.
    group(&mut cluster, "one", vms(Affinity::Together, &[a, b])).expect("a group");
    group(&mut cluster, "two", vms(Affinity::Together, &[b, c])).expect("a group");
    cluster.run_duties();
    assert_eq!(["a", "b", "c"].map(|name| cluster.permit(name).host), [n2; 3], "alone a would go to the calmer n1");
}

#[test]
fn a_vm_that_fails_on_a_calm_host_is_tried_on_a_busy_one() {
    let mut cluster = site(2, 4096);
    let [calm, busy] = [0, 1].map(|index| cluster.host(index));
    let report = cluster.report(busy);
    cluster.submit(Actor::Host(busy), busy, Command::ReportLoad { report, busy: true }).expect("its own report");
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Always)).expect("a definition");
    cluster.run_duties();
    assert_eq!(cluster.permit("web").host, calm);
    cluster.exit("web", ExitReason::StartFailed);
    cluster.run_duties();
    assert_eq!(cluster.permit("web").host, busy);
}

#[test]
fn a_vm_counts_as_protected_only_if_the_simulation_restarts_it() {
    for (case, restarts) in [
        ("plain", true),
        ("together", true),
        ("preference", true),
        ("pinned", false),
        ("apart", false),
        ("label", false),
        ("grown", false),
    ] {
        let mut cluster = site(2, 1000);
        let [n1, n2] = [0, 1].map(|index| cluster.host(index));
        let [db, mate, other] = [("db", n1), ("mate", n1), ("other", n2)].map(|(name, host)| {
            cluster.root(Cluster::define_ha(name, 1, 64)).expect("a definition");
            let vm = cluster.vm(name);
            start(&mut cluster, vm, Some(host)).expect("capacity");
            vm
        });
        match case {
            "together" => group(&mut cluster, case, vms(Affinity::Together, &[db, mate])).map(drop),
            "preference" => group(&mut cluster, case, vms(Affinity::PreferApart, &[db, other])).map(drop),
            "pinned" => group(&mut cluster, case, hosts(Affinity::Together, &[db], &[n1])).map(drop),
            "apart" => group(&mut cluster, case, vms(Affinity::Apart, &[db, other])).map(drop),
            "label" => {
                let labels: BTreeSet<String> = ["ssd".to_owned()].into();
                cluster.root(Command::HostLabels { host: n1, labels: labels.clone() }).expect("a host");
                let scheduling = VmSchedulingChange { labels: Some(labels), ..VmSchedulingChange::default() };
                let subject = VmSubject::Change { vm: db, change: Box::default() };
                cluster.root(Command::VmSchedule { subject, scheduling }).map(drop)
            }
            "grown" => {
                let spec = VmSpecChange { memory_mib: Some(4096), ..VmSpecChange::default() };
                cluster.root(Command::VmChange { vm: db, change: VmChange { spec, ..VmChange::default() } }).map(drop)
            }
            _ => Ok(()),
        }
        .expect(case);

        let mut simulation =
            PlacementSimulation::host_loss(&cluster.fold, cluster.clock_ms, &[n1]).expect("n2 remains");
        while let Some(command) = simulation.next_command() {
            simulation.execute(command);
        }
        assert_eq!(simulation.outcomes()[&db] == PredictedOutcome::Starts(n2), restarts, "{case}");
        let state = &cluster.fold.state;
        let gaps = HaProtection::new(state, &[]).gaps(state.vms.get(&db).expect("defined"));
        assert!(gaps.iter().all(|gap| *gap == ProtectionGap::NoEligibleHost), "{case}: {gaps:?}");
        assert_eq!(gaps.is_empty() && scheduler::failover_shortage(state, ClusterId(1)).is_none(), restarts, "{case}");
    }
}

#[test]
fn an_existing_shortage_blocks_only_vms_that_increase_it() {
    let mut cluster = site(3, 1000);
    let [n1, n2, n3] = [0, 1, 2].map(|index| cluster.host(index));
    cluster.root(Cluster::define_ha("db", 1, 600)).expect("a definition");
    let db = cluster.vm("db");
    start(&mut cluster, db, Some(n1)).expect("capacity");
    schedules(&mut cluster, ClusterSchedulingChange { ha_reservation: Some(true), ..Default::default() });
    let [big, small] = [("big", 500), ("small", 64)].map(|(name, mib)| define(&mut cluster, name, mib));
    start(&mut cluster, small, Some(n3)).expect("n2 has capacity for db");
    assert_ne!(start(&mut cluster, big, None), Ok(n1), "one of the others is left for db");
    cluster.root(Command::HostMaintenance { host: n2 }).expect("others are up");
    cluster.root(Command::HostMaintenance { host: n3 }).expect("others are up");
    assert_eq!(scheduler::failover_shortage(&cluster.fold.state, ClusterId(1)).map(|short| short.worst_host), Some(n1));
    let more = define(&mut cluster, "more", 64);
    assert_eq!(start(&mut cluster, more, None), Ok(n1));
}

#[test]
fn affinity_does_not_follow_a_vm_on_an_unreachable_host() {
    let mut cluster = site(3, 4096);
    let [a, b] = ["a", "b"].map(|name| define(&mut cluster, name, 64));
    let [n1, n2] = [0, 1].map(|index| cluster.host(index));
    start(&mut cluster, a, Some(n2)).expect("capacity");
    start(&mut cluster, b, Some(n1)).expect("capacity");
    cluster.duty(Command::HostLost { host: n1 }).expect("it is silent");
    group(&mut cluster, "shop", vms(Affinity::Together, &[a, b])).expect("a group");
    assert_eq!(improve(&mut cluster, 3), []);
}

#[test]
fn affinity_still_applies_to_a_suspected_host() {
    let mut cluster = site(3, 4096);
    let [a, b] = ["a", "b"].map(|name| define(&mut cluster, name, 64));
    group(&mut cluster, "shop", vms(Affinity::Together, &[a, b])).expect("a group");
    let home = start(&mut cluster, a, None).expect("capacity");
    cluster.duty(Command::HostSuspect { host: home }).expect("it is silent");
    assert_eq!(failed_filters(&start(&mut cluster, b, None).expect_err("a is there")).len(), 2);
}

#[test]
fn balancing_respects_soft_affinity() {
    let mut cluster = site(2, 4096);
    let home = cluster.host(0);
    let guests = [("a", 512), ("b", 512), ("other", 1024)].map(|(name, mib)| define(&mut cluster, name, mib));
    for vm in guests {
        start(&mut cluster, vm, Some(home)).expect("capacity");
    }
    group(&mut cluster, "shop", vms(Affinity::PreferTogether, &guests[..2])).expect("a group");
    schedules(&mut cluster, ClusterSchedulingChange { balance: Some(true), ..Default::default() });
    assert_eq!(improve(&mut cluster, 3), [guests[2]]);
}

#[test]
fn anti_affinity_applies_to_a_suspended_vm() {
    let mut cluster = site(1, 4096);
    let [a, b] = ["a", "b"].map(|name| define(&mut cluster, name, 64));
    group(&mut cluster, "dns", vms(Affinity::Apart, &[a, b])).expect("a group");
    let host = start(&mut cluster, a, None).expect("capacity");
    let suspension = cluster.root(Command::VmSuspend { vm: a }).expect("it is up").seq.into();
    let report = cluster.report(host);
    let suspended = Command::ReportVmSuspended { report, vm: a, suspension, bytes: 1 };
    cluster.submit(Actor::Host(host), host, suspended).expect("its guest");
    assert!(start(&mut cluster, b, None).is_err(), "a resumes there alone");
}

#[test]
fn evacuated_guests_fail_back_on_request() {
    let mut cluster = site(3, 4096);
    let home = cluster.host(0);
    let guests = ["a", "b", "c"].map(|name| define(&mut cluster, name, 64));
    for vm in guests {
        start(&mut cluster, vm, Some(home)).expect("capacity");
    }
    let empty = |cluster: &mut Cluster| {
        cluster.root(Command::HostMaintenance { host: home }).expect("others are up");
        for command in planner::evacuations(&cluster.fold.state).collect::<Vec<_>>() {
            let Command::VmMigrate { vm, .. } = command else { panic!("guests move, not {command:?}") };
            cluster.duty(command).expect("capacity elsewhere");
            complete_migration(cluster, vm);
        }
    };
    let due = |cluster: &Cluster| planner::failback_migrations(&cluster.fold.state).collect::<Vec<_>>();
    empty(&mut cluster);
    // A user migrates this guest again, which excludes it from failback.
    let [.., moved] = guests;
    let is_at = cluster.fold.state.vms.get(&moved).and_then(|vm| vm.permit).expect("it runs").host;
    let other = [1, 2].map(|index| cluster.host(index)).into_iter().find(|host| *host != is_at);
    cluster.root(Command::VmMigrate { vm: moved, host: other }).expect("capacity");
    complete_migration(&mut cluster, moved);
    assert_eq!(due(&cluster), [], "no failback was requested");

    cluster.root(Command::HostFailBack { host: home }).expect("it is in maintenance");
    let back = |vm: VmId| Command::VmMigrate { vm, host: Some(home) };
    assert_eq!(due(&cluster).len(), 2);
    for vm in [guests[0], guests[1]] {
        assert!(due(&cluster).contains(&back(vm)));
        cluster.duty(back(vm)).expect("capacity");
        assert_eq!(complete_migration(&mut cluster, vm), home);
    }
    assert_eq!(due(&cluster), [], "and stay");

    empty(&mut cluster);
    cluster.root(Command::HostActivate { host: home }).expect("it is in maintenance");
    cluster.root(Command::HostFailBack { host: home }).expect("it is active");
    assert_eq!(due(&cluster), [], "they were left where they are");
}

#[test]
fn anti_affinity_vms_are_spread_across_failure_domains() {
    let mut cluster = site(4, 4096);
    for (index, rack) in ["r1", "r1", "r1", "r2"].into_iter().enumerate() {
        let change = HostChange { failure_domain: Some(rack.to_owned()), ..HostChange::default() };
        let host = cluster.host(index);
        cluster.root(Command::HostChange { host, change }).expect("a host");
    }
    let [a, b, c] = ["a", "b", "c"].map(|name| define(&mut cluster, name, 64));
    group(&mut cluster, "dns", vms(Affinity::Apart, &[a, b, c])).expect("a group");
    let racks = [a, b, c].map(|vm| {
        let host = start(&mut cluster, vm, None).expect("capacity");
        cluster.fold.state.hosts.get(&host).expect("a host").failure_domain.clone()
    });
    assert_ne!(racks[0], racks[1], "one in each rack first");
    assert!(["r1", "r2"].contains(&&*racks[2]), "and then on any host with capacity");
}

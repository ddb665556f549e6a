//! Rules for guests when hosts shut down, are renamed, or cannot run them.

use statemachine::command::{Actor, Command, PlacementCommand, PreflightFailure};
use statemachine::event::FeatureLevelActivated;
use statemachine::evolve::{BatchPosition, evolve};
use statemachine::ids::{DataCenterId, HostId, Seq};
use statemachine::rejection::{Rejection, RejectionClass};
use statemachine::scheduler::FilterName;
use statemachine::state::{Desired, ExitReason, MemoryPages, RunStrategy, StopMode, VmSpec};
use statemachine::{invariants, planner};

use crate::cluster::{Cluster, boot};

fn shut_down(cluster: &mut Cluster, host: HostId) {
    let boot = cluster.fold.state.hosts.get(&host).expect("joined").facts.boot;
    cluster.submit(Actor::Host(host), host, Command::HostShutDown { host, boot }).expect("the host may report this");
}

fn desired(cluster: &Cluster, name: &str) -> Desired {
    cluster.fold.state.vm_by_name(name).expect("defined").1.desired
}

fn running(cluster: &mut Cluster, name: &str) -> HostId {
    cluster.root(Cluster::define(name, 1, 64, RunStrategy::Manual)).expect("a definition");
    cluster.start(name).expect("capacity is available");
    cluster.permit(name).host
}

#[test]
fn a_guest_stopped_by_a_host_shutdown_restarts_elsewhere() {
    let mut cluster = Cluster::of(2);
    let home = running(&mut cluster, "web");
    shut_down(&mut cluster, home);
    // The host pressed the guest's power button. After any other shutdown, the VM would stay down.
    cluster.exit("web", ExitReason::GuestPoweredOff);
    assert_eq!(desired(&cluster, "web"), Desired::Running);
    cluster.run_duties();
    assert_ne!(cluster.permit("web").host, home, "a host that is shutting down gets no guests");
}

#[test]
fn guests_restart_after_an_orderly_site_shutdown() {
    let mut cluster = Cluster::of(1);
    let home = running(&mut cluster, "web");
    shut_down(&mut cluster, home);
    // No leader was left to record the guest's exit.
    cluster.reboot(home, boot(77)).expect("a new boot");
    assert_eq!(desired(&cluster, "web"), Desired::Running);
    cluster.run_duties();
    assert_eq!(cluster.permit("web").host, home);

    cluster.reboot(home, boot(78)).expect("a new boot");
    assert_eq!(
        desired(&cluster, "web"),
        Desired::Stopped(StopMode::PowerOff),
        "the power failed: it is not highly available"
    );
}

#[test]
fn a_shutdown_that_did_not_happen_ends_by_command() {
    let mut cluster = Cluster::of(1);
    let host = cluster.host(0);
    shut_down(&mut cluster, host);
    assert!(cluster.root(Cluster::define("web", 1, 64, RunStrategy::Always)).is_ok());
    let rejection = cluster.start("web").expect_err("it shuts down");
    assert!(rejection.to_string().contains("is shutting down"), "{rejection}");
    cluster.root(Command::HostActivate { host }).expect("active again");
    cluster.start("web").expect("it takes guests again");
    let of_another_boot = Command::HostShutDown { host, boot: boot(99) };
    assert_eq!(cluster.submit(Actor::Host(host), host, of_another_boot), Err(Rejection::StaleReport));
}

#[test]
fn a_host_that_shuts_down_does_not_get_the_spm_role_back() {
    let mut cluster = Cluster::of(2);
    let data_center = DataCenterId(1);
    let spm = |cluster: &Cluster| cluster.fold.state.data_centers.get(&data_center)?.spm.map(|spm| spm.host);
    cluster.run_duties();
    for (host, successor) in [(cluster.host(0), Some(cluster.host(1))), (cluster.host(1), None)] {
        shut_down(&mut cluster, host);
        cluster.submit(Actor::Host(host), host, Command::SpmRelease { data_center }).expect("it is the SPM");
        cluster.run_duties();
        assert_eq!(spm(&cluster), successor);
    }
}

#[test]
fn restart_backoff_grows_and_rotates_hosts() {
    let mut cluster = Cluster::of(3);
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Always)).expect("a definition");
    let vm = cluster.vm("web");
    let (mut hosts, mut waits_ms) = (Vec::new(), Vec::new());
    for _ in 0..6 {
        cluster.run_duties();
        hosts.push(cluster.permit("web").host);
        cluster.exit("web", ExitReason::StartFailed);
        waits_ms.push(planner::retry_delay_ms(&cluster.fold.state, &Command::VmPlace { vm }));
    }
    assert_eq!(waits_ms, [1_000, 2_000, 4_000, 8_000, 16_000, 32_000]);
    assert_eq!(hosts[..3], hosts[3..], "the host that failed longest ago comes first");
    let mut each = hosts[..3].to_vec();
    each.sort();
    assert_eq!(each, [0, 1, 2].map(|index| cluster.host(index)));
    // A stop, like a change of the spec, resets the restart backoff.
    cluster.root(Command::VmStop { vm, mode: StopMode::PowerOff }).expect("a stop");
    assert!(cluster.fold.state.restart_backoffs.is_empty());
}

#[test]
fn hosts_that_fail_preflight_are_filtered_with_a_reason() {
    let mut cluster = Cluster::of(2);
    cluster.root(Cluster::define("web", 1, 64, RunStrategy::Manual)).expect("a definition");
    let vm = cluster.vm("web");
    let [first, second] = [cluster.host(0), cluster.host(1)];
    let objection = |host| PreflightFailure { host, reason: "kernel /srv/vmlinuz cannot be opened".to_owned() };
    let start = |preflight_failures| Command::PlaceWithPreflight {
        placement: PlacementCommand::Start { vm, host: None },
        preflight_failures,
    };
    let rejection = cluster.root(start(vec![objection(first), objection(second)])).expect_err("no host can run it");
    assert!(rejection.to_string().contains("/srv/vmlinuz"), "{rejection}");
    cluster.root(start(vec![objection(first)])).expect("the other one can");
    assert_eq!(cluster.permit("web").host, second);
    let placement = cluster.fold.state.vms.get(&vm).and_then(|vm| vm.placement.clone()).expect("it was placed");
    assert_eq!(placement.filtered[0].filter, FilterName::Preflight);

    let forged =
        Command::PlaceWithPreflight { placement: PlacementCommand::Place { vm }, preflight_failures: Vec::new() };
    assert_eq!(
        cluster.root(forged).map_err(|no| no.class()),
        Err(RejectionClass::Forbidden),
        "only the leader may place VMs"
    );
}

#[test]
fn a_host_is_renamed_and_moved_but_never_onto_another() {
    let mut cluster = Cluster::of(2);
    let host = cluster.host(1);
    let name = |name: &str| Command::HostRename { host, name: name.to_owned() };
    let address = |address: &str| Command::HostSetAddress { host, address: address.to_owned() };
    cluster.root(name("kvm2")).expect("a free name");
    cluster.root(address("[2001:db8::2]:7443")).expect("a free address");
    assert_eq!(cluster.fold.state.host_by_name("kvm2").expect("renamed").1.address, "[2001:db8::2]:7443");
    assert!(matches!(cluster.root(name("host1")), Err(Rejection::NameTaken { .. })));
    assert!(cluster.root(address("10.0.0.1:7443")).expect_err("taken").to_string().contains("host1"));
    cluster.root(address("[2001:db8::2]:7443")).expect("the change is a no-op");
}

#[test]
fn huge_pages_do_not_count_as_ordinary_memory() {
    let mut cluster = Cluster::of(1);
    let huge = |name: &str| match Cluster::define(name, 1, 2048, RunStrategy::Manual) {
        Command::VmDefine { name, cluster, spec, run_strategy } => {
            let spec = VmSpec { pages: MemoryPages::Mib2, ..spec };
            Command::VmDefine { name, cluster, spec, run_strategy }
        }
        _ => unreachable!("it defines a VM"),
    };
    cluster.root(huge("db")).expect("a definition");
    cluster.start("db").expect("huge pages are reserved separately");
    cluster.root(Cluster::define("web", 1, 2048, RunStrategy::Manual)).expect("a definition");
    cluster.start("web").expect("all of the ordinary memory is free");
    assert_eq!(invariants::check(&cluster.fold.state), []);

    // Upgrade from a feature level at which huge pages counted as ordinary memory.
    let state = &mut cluster.fold.state;
    let at = BatchPosition { seq: Seq(1000), at_ms: 0 };
    evolve(state, &FeatureLevelActivated { level: 3 }.into(), at);
    assert_eq!(state.hosts.values().next().expect("a host").usage.memory_mib, 4096);
    evolve(state, &FeatureLevelActivated { level: 4 }.into(), at);
    assert_eq!(state.hosts.values().next().expect("a host").usage.memory_mib, 2048);
}

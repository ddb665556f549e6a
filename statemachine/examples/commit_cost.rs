//! Measures the CPU time to decide, encode, decode and apply one commit on a site with 20,000 VMs and 20 hosts. Each VM
//! has a stored disk and a NIC on an overlay network.
//!
//! The mix is 100 power cycles (start, report up, stop, report exit) and 100 renames for every 4 edits, deletions and
//! creations. Each figure is the fastest of several rounds.
//!
//! `cargo run --release -p statemachine --example commit_cost [projects]`
//!
//! With `projects`, the VMs belong to 100 projects with quotas.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;

use statemachine::command::{
    Actor, HostCandidate, HostFacts, NetworkSettings, ProjectChange, ProjectCommand, QuotaChange, ReportId, Request,
    StorageCommand, VmChange, VmSpecChange,
};
use statemachine::decide::FEATURE_LEVEL;
use statemachine::event::{AddressAssigned, DiskDefined, OwnerChanged, VmDefined, VolumeDefined};
use statemachine::evolve::{BatchPosition, evolve};
use statemachine::fold::Decision;
use statemachine::project::OwnedObject;
use statemachine::state::{
    Capacity, Disk, ExitReason, Fingerprint, GuestStatus, Nic, RunStrategy, StopMode, TokenPurpose, VmSpec,
};
use statemachine::storage::{
    Allocation, DiskContent, DiskId, DiskOwner, DomainId, DomainPlace, GIB, StoredDisk, StoredVolume, VolumeId,
};
use statemachine::{BootId, ClusterId, Command, Epoch, Event, Fold, HostId, SiteId, VmId};
use uuid::Uuid;

const VM_COUNT: u32 = 20_000;
const HOST_COUNT: u8 = 20;
const PROJECT_COUNT: u32 = 100;
const ROUNDS: usize = 15;
const ROOT: Actor = Actor::Root(HostId(1));
const BOOT: BootId = BootId(Uuid::from_u128(1));
const DOMAIN: DomainId = DomainId(Uuid::from_u128(1));

type CommandFactory = fn(&Fold, VmId) -> Command;

/// The name of each step, its commits in a round, and its command.
const COMMAND_MIX: [(&str, u32, CommandFactory); 8] = [
    ("start", 100, |_, vm| Command::VmStart { vm, host: None }),
    ("report up", 100, |fold, vm| {
        let (report, epoch) = report_id_and_epoch(fold, vm);
        Command::ReportVmStatus { report, vm, epoch, status: GuestStatus::Up }
    }),
    ("stop", 100, |_, vm| Command::VmStop { vm, mode: StopMode::PowerOff }),
    ("report exit", 100, |fold, vm| {
        let (report, epoch) = report_id_and_epoch(fold, vm);
        Command::ReportVmExited { report, vm, epoch, reason: ExitReason::PoweredOff, detail: String::new() }
    }),
    ("rename", 100, |_, vm| Command::VmChange {
        vm,
        change: VmChange { name: Some(format!("renamed-{vm}")), ..VmChange::default() },
    }),
    ("edit", 4, |_, vm| {
        let spec = VmSpecChange { vcpus: Some(2), ..VmSpecChange::default() };
        Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } }
    }),
    ("delete", 4, |_, vm| Command::VmDelete { vm }),
    ("create", 4, |fold, vm| {
        let define = Command::VmDefine {
            name: format!("new-{vm}"),
            cluster: None,
            spec: spec(Vec::new()),
            run_strategy: RunStrategy::Manual,
        };
        match fold.state.project_by_name("project0") {
            Some(project) => define.in_project(project),
            None => define,
        }
    }),
];

fn main() {
    let mut site = site();
    if std::env::args().any(|argument| argument == "projects") {
        (0..PROJECT_COUNT).for_each(|number| add_project(&mut site, number));
    }
    let mut fastest_ns = BTreeMap::new();
    for _ in 0..ROUNDS {
        let mut fold = site.clone();
        for (name, count, command_for) in COMMAND_MIX {
            let start_ns = cpu_time_ns();
            for index in 0..count {
                let command = command_for(&fold, VmId(numbered_uuid(index * (VM_COUNT / count))));
                commit(&mut fold, command);
            }
            let fastest = fastest_ns.entry(name).or_insert(u64::MAX);
            *fastest = (cpu_time_ns() - start_ns).min(*fastest);
        }
    }
    let print = |name: &str, count: u32, ns: u64| {
        println!("{name:12} {count:4} commits {:10.1} us each", ns as f64 / 1e3 / f64::from(count))
    };
    COMMAND_MIX.iter().for_each(|(name, count, _)| print(name, *count, fastest_ns[name]));
    print("mix", COMMAND_MIX.iter().map(|(_, count, _)| count).sum(), fastest_ns.values().sum());
}

fn cpu_time_ns() -> u64 {
    // The scheduler updates the counter only at a tick or a yield.
    std::thread::yield_now();
    let stat = std::fs::read_to_string("/proc/thread-self/schedstat").expect("the kernel has scheduler statistics");
    stat.split(' ').next().and_then(|ns| ns.parse().ok()).expect("the first field is the CPU time")
}

fn commit(fold: &mut Fold, command: Command) {
    let (actor, origin) = match &command {
        Command::HostJoin { .. } => (Actor::JoiningHost, HostId(1)),
        Command::ReportOverlay { host, .. } => (Actor::Host(*host), *host),
        Command::ReportHost { report, .. }
        | Command::ReportVmStatus { report, .. }
        | Command::ReportVmExited { report, .. } => (Actor::Host(report.host), report.host),
        _ => (ROOT, HostId(1)),
    };
    let request = Request { actor, origin, idempotency: None, command };
    match fold.decide(&request, 1_000_000 + fold.head.seq.0) {
        Decision::Batch { encoded, .. } => fold.apply_encoded(&encoded).expect("a decided batch applies"),
        Decision::NoChange(_) => panic!("{request:?} changes nothing"),
        Decision::Rejected(rejection) => panic!("{request:?}: {rejection}"),
    };
}

fn report_id_and_epoch(fold: &Fold, vm: VmId) -> (ReportId, Epoch) {
    let permit = fold.state.vms.get(&vm).and_then(|vm| vm.permit).expect("the VM was started");
    (ReportId { host: permit.host, boot: BOOT, counter: fold.head.seq.0 }, permit.epoch)
}

fn numbered_uuid(number: u32) -> Uuid {
    Uuid::from_u128(u128::from(number) + 1)
}

fn spec(disks: Vec<Disk>) -> VmSpec {
    let nics = vec![Nic::on_network("net0", "lan")];
    VmSpec { vcpus: 1, memory_mib: 256, kernel: "/srv/vmlinuz".to_owned(), disks, nics, ..VmSpec::default() }
}

fn candidate(number: u8) -> HostCandidate {
    let facts = HostFacts {
        boot: BOOT,
        capacity: Capacity { cpu_threads: 64, memory_mib: 1 << 18 },
        feature_level: FEATURE_LEVEL,
        version: "0.1.0".to_owned(),
        clock_runs_while_stopped: true,
        watchdog_timeout_ms: None,
    };
    let (name, address) = (format!("host{number}"), format!("192.0.2.{number}:7443"));
    HostCandidate { name, address, public_key: Fingerprint([number; 32]), facts }
}

fn site() -> Fold {
    let mut fold = Fold::default();
    let (site, ca) = (SiteId(numbered_uuid(0)), Fingerprint([0; 32]));
    commit(&mut fold, Command::SiteInit { site, name: "bench".to_owned(), ca, first_host: candidate(1) });
    for number in 2..=HOST_COUNT {
        let (purpose, secret_hash) = (TokenPurpose::Join, [number; 32]);
        commit(&mut fold, Command::TokenCreate { purpose, secret_hash, ttl_ms: 60_000, note: String::new() });
        commit(&mut fold, Command::HostJoin { secret_hash, candidate: candidate(number) });
    }
    let settings = NetworkSettings { subnet: "10.9.0.0/16".parse().ok(), mtu: Some(1390), ..Default::default() };
    commit(&mut fold, Command::NetworkCreate { name: "lan".to_owned(), settings });
    for (host, stored_host) in fold.state.hosts.to_entries() {
        let report = ReportId { host, boot: BOOT, counter: 1 };
        commit(&mut fold, Command::ReportHost { report, facts: stored_host.facts });
        commit(&mut fold, Command::ReportOverlay { host, boot: BOOT, status: Default::default() });
    }
    let (name, location) = ("nas".to_owned(), DomainPlace::Shared { path: "/srv/nas".to_owned() });
    commit(&mut fold, StorageCommand::DomainAdd { domain: DOMAIN, name, location, secret: None, generation: 1 }.into());
    commit(&mut fold, StorageCommand::DomainImportRecords { domain: DOMAIN, items: Vec::new() }.into());
    // Commands would take quadratic time, because each compares its MAC address with all others.
    let at = BatchPosition { seq: fold.head.seq, at_ms: fold.stamp.at_ms };
    (0..VM_COUNT).flat_map(vm_events).for_each(|event| evolve(&mut fold.state, &event, at));
    fold
}

fn add_project(fold: &mut Fold, number: u32) {
    let name = format!("project{number}");
    let change = ProjectChange {
        clusters: Some([ClusterId(1)].into()),
        domains: Some([DOMAIN].into()),
        networks: Some(["lan".to_owned()].into()),
        quota: QuotaChange { vcpus: Some(Some(VM_COUNT.into())), ..QuotaChange::default() },
        ..ProjectChange::default()
    };
    commit(fold, ProjectCommand::Create { name: name.clone(), change }.into());
    let (to, at) = (fold.state.project_by_name(&name), BatchPosition { seq: fold.head.seq, at_ms: fold.stamp.at_ms });
    let ids = (number..VM_COUNT).step_by(PROJECT_COUNT as usize).map(numbered_uuid);
    for object in ids.flat_map(|id| [OwnedObject::Vm(VmId(id)), OwnedObject::Disk(DiskId(id))]) {
        evolve(&mut fold.state, &OwnerChanged { object, from: None, to }.into(), at);
    }
}

fn vm_events(number: u32) -> [Event; 4] {
    let (vm, disk, volume, name) = (
        VmId(numbered_uuid(number)),
        DiskId(numbered_uuid(number)),
        VolumeId(numbered_uuid(number)),
        format!("vm{number}"),
    );
    let top = StoredVolume {
        domain: DOMAIN,
        disk,
        parent: None,
        allocation: Allocation::Thin,
        bytes: GIB,
        extents: Vec::new(),
        wipe: false,
    };
    let definition = StoredDisk {
        name: name.clone(),
        content: DiskContent::Data,
        domain: DOMAIN,
        top: Some(volume),
        shareable: false,
        wipe: false,
        owner: DiskOwner::Vm,
    };
    let spec = Arc::new(spec(vec![Disk::raw("root", &disk.path())]));
    let ip = Ipv4Addr::from_bits(Ipv4Addr::new(10, 9, 0, 2).to_bits() + number);
    [
        VolumeDefined { volume, definition: top }.into(),
        DiskDefined { disk, definition }.into(),
        VmDefined { vm, name, cluster: ClusterId(1), spec, run_strategy: RunStrategy::Manual }.into(),
        AddressAssigned { vm, nic: "net0".to_owned(), network: "lan".to_owned(), ip, is_fixed: false }.into(),
    ]
}

//! Placement latency on a full site. Nothing is cached between placements, and each is applied before the next is
//! decided.

use std::time::Instant;

use anyhow::{Context, bail};
use clap::Args;
use comfy_table::Table;
use comfy_table::presets::ASCII_MARKDOWN;
use hdrhistogram::Histogram;
use statemachine::command::{Actor, Command, HostCandidate, HostFacts, Request};
use statemachine::decide::FEATURE_LEVEL;
use statemachine::event::{
    AffinityGroupDefined, ClusterCreated, DataCenterCreated, Event, HostJoined, HostProcessorReported, HostReported,
    SiteInitialised, VmDefined, VmPermitGranted,
};
use statemachine::evolve::{BatchPosition, evolve};
use statemachine::fold::{Decision, Fold};
use statemachine::scheduler;
use statemachine::state::{
    Affinity, AffinityGroup, Capacity, CpuModel, Disk, Fingerprint, HostProcessor, ReleaseClass, RunStrategy,
    SchedulingPolicy, VmSpec,
};
use statemachine::{AffinityGroupId, BootId, ClusterId, DataCenterId, HostId, Seq, SiteId, VmId};
use uuid::Uuid;

#[derive(Debug, Args)]
pub struct PlaceArgs {
    #[arg(long, default_value_t = 500)]
    hosts: usize,
    #[arg(long, default_value_t = 20_000)]
    vms: usize,
    /// Affinity groups; each VM is in one
    #[arg(long, default_value_t = 200)]
    groups: usize,
    /// VMs to place sequentially; the others are already running
    #[arg(long, default_value_t = 2_000)]
    placements: usize,
}

const CLUSTER: ClusterId = ClusterId(1);

pub fn run(args: &PlaceArgs) -> anyhow::Result<()> {
    let running_count = args.vms.checked_sub(args.placements).context("there are fewer VMs than placements")?;
    let mut fold = build_site(args, running_count);
    let (mut schedule_times, mut decide_times) = (Histogram::<u64>::new(3)?, Histogram::<u64>::new(3)?);
    let mut unplaced = 0;
    for index in running_count..args.vms {
        let (vm, leader) = (vm_id(index), host_id(0));
        let stored_vm = fold.state.vms.get(&vm).context("it is defined")?;
        let began = Instant::now();
        let placed = scheduler::place(&fold.state, stored_vm, None, fold.head.seq);
        schedule_times.record(began.elapsed().as_nanos() as u64)?;
        let request = Request {
            actor: Actor::LeaderTask(leader),
            origin: leader,
            idempotency: None,
            command: Command::VmPlace { vm },
        };
        let began = Instant::now();
        let decision = fold.decide(&request, 0);
        decide_times.record(began.elapsed().as_nanos() as u64)?;
        match decision {
            Decision::Batch { batch, encoded, .. } => fold.append(&batch, &encoded),
            Decision::Rejected(_) if placed.is_err() => unplaced += 1,
            other => bail!("expected a placement or a rejection, got {other:?}"),
        }
    }
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN);
    table.set_header(["what", "p50 µs", "p99 µs", "max µs"]);
    for (label, times) in [("the scheduler's choice", schedule_times), ("the whole decision, sealed", decide_times)] {
        let us = |ns: u64| format!("{:.0}", ns as f64 / 1000.0);
        let quantiles = [times.value_at_quantile(0.5), times.value_at_quantile(0.99), times.max()];
        table.add_row([vec![label.to_owned()], quantiles.map(us).to_vec()].concat());
    }
    println!("{table}\n{unplaced} of {} VMs were not placed because of their affinity rules", args.placements);
    Ok(())
}

fn host_id(index: usize) -> HostId {
    HostId(10 + index as u64)
}

fn vm_id(index: usize) -> VmId {
    // Scrambled, like real ids.
    VmId(Uuid::from_u128((index as u128 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)))
}

fn boot_id(index: usize) -> BootId {
    BootId(Uuid::from_u128(1 + index as u128))
}

fn candidate(index: usize) -> HostCandidate {
    HostCandidate {
        name: format!("host{index}"),
        address: format!("10.{}.{}.1:7443", index / 250, index % 250),
        public_key: Fingerprint::compute(&index.to_le_bytes()),
        facts: HostFacts {
            boot: boot_id(index),
            capacity: Capacity { cpu_threads: 64, memory_mib: 256 << 10 },
            feature_level: FEATURE_LEVEL,
            version: "bench".to_owned(),
            clock_runs_while_stopped: true,
            watchdog_timeout_ms: None,
        },
    }
}

fn definition(args: &PlaceArgs, index: usize) -> VmDefined {
    let spec = VmSpec {
        vcpus: 1 + (index % 4) as u32,
        memory_mib: 1024 << (index % 3),
        kernel: "/srv/vmlinuz".to_owned(),
        disks: vec![Disk::raw("root", &format!("/srv/vm{index}.raw"))],
        highly_available: index.is_multiple_of(3),
        ..VmSpec::default()
    };
    let run_strategy = if index < args.vms - args.placements { RunStrategy::Manual } else { RunStrategy::Always };
    VmDefined { vm: vm_id(index), name: format!("vm{index}"), cluster: CLUSTER, spec: spec.into(), run_strategy }
}

/// Two CPU generations, so that the scheduler must find a common model.
fn host_cpu(index: usize) -> HostProcessor {
    HostProcessor {
        vendor: "AuthenticAMD".to_owned(),
        model_name: "EPYC".to_owned(),
        models: CpuModel::CLUSTER_CANDIDATES[index % 2..].to_vec(),
        fingerprint: (index % 2).to_string(),
        tsc_khz: 2_000_000,
        scales_tsc: true,
    }
}

/// Cycles through the rules, so that each occurs equally often.
fn affinity_group(args: &PlaceArgs, index: usize) -> AffinityGroupDefined {
    let rules = [Affinity::Apart, Affinity::PreferApart, Affinity::PreferTogether, Affinity::None];
    let among_vms = rules[index % rules.len()];
    let mut vms: Vec<VmId> = (index..args.vms).step_by(args.groups).map(vm_id).collect();
    vms.sort_unstable();
    let with_hosts = if among_vms == Affinity::None { Affinity::Together } else { Affinity::None };
    let hosts = (0..args.hosts).filter(|host| (host + index).is_multiple_of(4)).map(host_id).collect();
    let definition = AffinityGroup {
        name: format!("group{index}"),
        cluster: CLUSTER,
        priority: AffinityGroup::DEFAULT_PRIORITY,
        among_vms,
        with_hosts,
        vms,
        hosts,
    };
    AffinityGroupDefined { group: AffinityGroupId(1_000_000 + index as u64), definition }
}

/// Builds the site from events, because validating commands would take minutes.
fn build_site(args: &PlaceArgs, running: usize) -> Fold {
    let (site, ca) = (SiteId(Uuid::from_u128(1)), Fingerprint([1; 32]));
    let (data_center, name) = (DataCenterId(1), || "Default".to_owned());
    let mut events: Vec<Event> = vec![
        SiteInitialised { site, name: name(), ca, feature_level: FEATURE_LEVEL }.into(),
        DataCenterCreated { data_center, name: name() }.into(),
        ClusterCreated { cluster: CLUSTER, data_center, name: name(), scheduling: SchedulingPolicy::default() }.into(),
    ];
    for index in 0..args.hosts {
        let (host, candidate) = (host_id(index), candidate(index));
        let facts = candidate.facts.clone();
        events.push(HostJoined { host, cluster: CLUSTER, candidate }.into());
        events.push(HostReported { host, counter: 1, facts }.into());
        events.push(HostProcessorReported { host, counter: 2, processor: host_cpu(index) }.into());
    }
    events.extend((0..args.vms).map(|index| definition(args, index).into()));
    events.extend((0..args.groups).map(|index| affinity_group(args, index).into()));
    // Put the VMs of a group on different hosts, if there are enough hosts.
    events.extend((0..running).map(|index| {
        let host_index = (index / args.groups + index % args.groups * 7) % args.hosts;
        VmPermitGranted {
            vm: vm_id(index),
            host: host_id(host_index),
            boot: boot_id(host_index),
            release: ReleaseClass::Operator,
        }
        .into()
    }));
    let mut fold = Fold::default();
    for (index, event) in events.iter().enumerate() {
        evolve(&mut fold.state, event, BatchPosition { seq: Seq(2_000_000 + index as u64), at_ms: 0 });
    }
    fold
}

//! Computes the host CPUs of each VMM thread from the bookings, and applies them.

use std::collections::BTreeSet;
use std::{fs, io};

use rustix::io::Errno;
use rustix::thread::{CpuSet, Pid, sched_getaffinity, sched_setaffinity};
use statemachine::state::{HostTopology, Pinning};
use statemachine::{HostId, State};

type Cpus = BTreeSet<u16>;

/// The CPUs that are not dedicated. Never empty on a host with CPUs: if only dedicated ones are online, all are shared.
pub(crate) fn shared_cpus(topology: &HostTopology, dedicated: &Cpus) -> Cpus {
    let cpus_excluding =
        |dedicated: &Cpus| -> Cpus { topology.nodes.iter().flat_map(|it| it.shared_cpus(dedicated)).collect() };
    Some(cpus_excluding(dedicated)).filter(|cpus| !cpus.is_empty()).unwrap_or_else(|| cpus_excluding(&Cpus::new()))
}

/// The CPUs on which a new VMM starts, so that it never runs on dedicated cores. `None` if the host has none.
pub(crate) fn launch_cpus(state: &State, host: HostId) -> Option<CpuSet> {
    let dedicated = Some(state.dedicated_cpus_on(host)).filter(|cpus| !cpus.is_empty())?;
    Some(cpu_set(&shared_cpus(state.topologies.get(&host)?, &dedicated)))
}

/// The CPUs of each vCPU of a pinned guest. A set is empty if its CPUs have gone offline.
pub(crate) fn vcpu_cpus(topology: &HostTopology, dedicated: &Cpus, pinning: &Pinning, vcpus: usize) -> Vec<Cpus> {
    if !pinning.cpus.is_empty() {
        let online: Cpus = topology.nodes.iter().flat_map(|node| &node.cores).flatten().copied().collect();
        return pinning.cpus.iter().map(|cpu| online.get(cpu).into_iter().copied().collect()).collect();
    }
    let shared_cpus_of_node = |id: &u16| {
        let node = topology.nodes.iter().find(|node| node.id == *id);
        vec![node.map(|node| node.shared_cpus(dedicated)).unwrap_or_default(); vcpus / pinning.host_nodes.len()]
    };
    pinning.host_nodes.iter().flat_map(shared_cpus_of_node).collect()
}

/// Parses a list such as `0-3,8`.
pub(crate) fn parse_cpu_list(text: &str) -> Cpus {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
    };
    text.trim().split(',').filter_map(range).flatten().collect()
}

pub(crate) fn cpu_set(cpus: &Cpus) -> CpuSet {
    let mut set = CpuSet::new();
    cpus.iter().map(|cpu| usize::from(*cpu)).filter(|cpu| *cpu < CpuSet::MAX_CPU).for_each(|cpu| set.set(cpu));
    set
}

/// Moves the vCPU threads of a VMM to `vcpus`, and all other threads to `shared`. Without an entry in `vcpus`, or if
/// that fails, a vCPU is shared too. Returns the errors of the vCPUs, by index.
pub(crate) fn apply_affinity(pid: i32, vcpu_sets: &[CpuSet], shared_set: &CpuSet) -> Vec<(usize, io::Error)> {
    let mut errors = Vec::new();
    // A process that has exited has no threads to move.
    for task in fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
        let Some(thread) = task.file_name().to_str().and_then(|id| Pid::from_raw(id.parse().ok()?)) else { continue };
        let vcpu_index = || {
            let name = fs::read_to_string(task.path().join("comm")).ok()?;
            name.trim_end().strip_prefix("vcpu-")?.parse::<usize>().ok()
        };
        let pinned_cpus = if vcpu_sets.is_empty() { None } else { vcpu_index().and_then(|index| vcpu_sets.get(index)) };
        let Err(error) = set_affinity(thread, pinned_cpus.unwrap_or(shared_set)) else { continue };
        if pinned_cpus.is_some() {
            let _ = set_affinity(thread, shared_set);
        }
        // Only vCPUs count, because the kernel rejects the call for some of its own workers, such as io_uring's.
        errors.extend(vcpu_index().map(|index| (index, error.into())));
    }
    errors
}

fn set_affinity(thread: Pid, cpus: &CpuSet) -> Result<(), Errno> {
    if sched_getaffinity(Some(thread)).is_ok_and(|current| current == *cpus) {
        return Ok(());
    }
    match sched_setaffinity(Some(thread), cpus) {
        Err(Errno::SRCH) => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use statemachine::state::HostNode;

    use super::*;

    fn topology() -> HostTopology {
        let node = |id, cores| HostNode { id, cores, ..HostNode::default() };
        HostTopology { nodes: vec![node(0, vec![vec![0, 4], vec![1, 5]]), node(2, vec![vec![2, 6], vec![3, 7]])] }
    }

    #[test]
    fn shared_vcpus_stay_on_their_nodes_and_off_dedicated_cores() {
        // CPU 5 came online after its core was booked.
        let dedicated = parse_cpu_list("1");
        assert_eq!(shared_cpus(&topology(), &dedicated), parse_cpu_list("0,2-4,6-7"));
        assert_eq!(shared_cpus(&topology(), &parse_cpu_list("0-3")), parse_cpu_list("0-7"));
        let pinning = Pinning { host_nodes: vec![2, 0], ..Pinning::default() };
        let expected = ["2-3,6-7", "2-3,6-7", "0,4", "0,4"].map(parse_cpu_list);
        assert_eq!(vcpu_cpus(&topology(), &dedicated, &pinning, 4), expected);
    }

    #[test]
    fn a_dedicated_vcpu_has_one_cpu_unless_that_is_offline() {
        let pinning = Pinning { cpus: vec![7, 9], host_nodes: vec![2], ..Pinning::default() };
        assert_eq!(vcpu_cpus(&topology(), &parse_cpu_list("7,9"), &pinning, 2), ["7", ""].map(parse_cpu_list));
    }

    /// This process stands in for a VMM. Its other threads keep their CPUs, because those are the shared ones.
    #[test]
    fn threads_are_pinned_by_name_and_a_failure_is_returned() {
        let shared = sched_getaffinity(None).unwrap();
        let last = (0..CpuSet::MAX_CPU).rfind(|cpu| shared.is_set(*cpu)).unwrap();
        let vcpus = [cpu_set(&[last as u16].into()), CpuSet::new()];
        let barrier = Barrier::new(4);
        let (errors, seen) = std::thread::scope(|scope| {
            let threads = ["vcpu-0", "vcpu-1", "disk-0"].map(|name| {
                let body = || {
                    barrier.wait();
                    barrier.wait();
                    sched_getaffinity(None).unwrap()
                };
                std::thread::Builder::new().name(name.to_owned()).spawn_scoped(scope, body).unwrap()
            });
            barrier.wait();
            let errors = apply_affinity(std::process::id() as i32, &vcpus, &shared);
            barrier.wait();
            (errors, threads.map(|thread| thread.join().unwrap()))
        });
        assert_eq!(seen, [vcpus[0], shared, shared]);
        assert_eq!(errors.iter().map(|(index, _)| *index).collect::<Vec<_>>(), [1]);
    }
}

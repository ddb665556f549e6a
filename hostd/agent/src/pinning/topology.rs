//! Reads the NUMA nodes, cores and huge pages of this host from sysfs.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use statemachine::state::{HostNode, HostTopology};

use crate::affinity::parse_cpu_list;

/// The topology of this host, limited to the CPUs and the memory that hostd, and so its VMMs, may use. Blocking.
pub(super) fn of_this_host() -> HostTopology {
    let status = read(Path::new("/proc/self/status"));
    let allowed_list = |key: &str| value_after(&status, key).map(parse_cpu_list);
    let cpus = allowed_list("Cpus_allowed_list:").unwrap_or_default();
    let sysfs_system = Path::new("/sys/devices/system");
    let topology = read_nodes(sysfs_system, &cpus, allowed_list("Mems_allowed_list:").as_ref());
    if !topology.nodes.is_empty() {
        return topology;
    }
    // A kernel without NUMA support has no node directories.
    let (meminfo, hugepage_dir) = (read(Path::new("/proc/meminfo")), Path::new("/sys/kernel/mm/hugepages"));
    HostTopology { nodes: vec![node(0, cores(sysfs_system, &cpus), &meminfo, hugepage_dir)] }
}

/// `allowed_nodes` is `None` on a kernel without cpusets.
fn read_nodes(
    sysfs_system: &Path,
    allowed_cpus: &BTreeSet<u16>,
    allowed_nodes: Option<&BTreeSet<u16>>,
) -> HostTopology {
    let read_node = |id: u16| {
        let directory = sysfs_system.join(format!("node/node{id}"));
        let cores = cores(sysfs_system, &(&parse_cpu_list(&read(&directory.join("cpulist"))) & allowed_cpus));
        match allowed_nodes.is_none_or(|nodes| nodes.contains(&id)) {
            true => node(id, cores, &read(&directory.join("meminfo")), &directory.join("hugepages")),
            false => HostNode { id, cores, ..HostNode::default() },
        }
    };
    HostTopology {
        nodes: parse_cpu_list(&read(&sysfs_system.join("node/online"))).into_iter().map(read_node).collect(),
    }
}

fn node(id: u16, cores: Vec<Vec<u16>>, meminfo: &str, hugepage_dir: &Path) -> HostNode {
    let huge_mib = |page_mib: u64| {
        let count = read(&hugepage_dir.join(format!("hugepages-{}kB/nr_hugepages", page_mib << 10)));
        count.trim().parse::<u64>().unwrap_or(0) * page_mib
    };
    let (huge_2m_mib, huge_1g_mib) = (huge_mib(2), huge_mib(1024));
    let total_kib: u64 = value_after(meminfo, "MemTotal:").and_then(|kib| kib.parse().ok()).unwrap_or(0);
    let memory_mib = (total_kib >> 10).saturating_sub(huge_2m_mib + huge_1g_mib);
    HostNode { id, cores, memory_mib, huge_2m_mib, huge_1g_mib }
}

/// Groups the online CPUs among `cpus` by core.
fn cores(sysfs_system: &Path, cpus: &BTreeSet<u16>) -> Vec<Vec<u16>> {
    let mut cores: BTreeMap<u16, Vec<u16>> = BTreeMap::new();
    for cpu in cpus & &parse_cpu_list(&read(&sysfs_system.join("cpu/online"))) {
        // Core IDs repeat across sockets and dies, so the lowest sibling identifies the core.
        let siblings = parse_cpu_list(&read(&sysfs_system.join(format!("cpu/cpu{cpu}/topology/thread_siblings_list"))));
        cores.entry(siblings.first().copied().unwrap_or(cpu)).or_default().push(cpu);
    }
    cores.into_values().collect()
}

/// A missing file reads as empty: sysfs omits what a kernel or a node does not have.
fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// The word after `key`.
fn value_after<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    text.split_whitespace().skip_while(|word| *word != key).nth(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offline_and_forbidden_resources_are_omitted() {
        let sysfs_system = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = sysfs_system.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        };
        write("cpu/online", "0-4,6-9");
        for (cpu, siblings) in [(0, "0,4"), (1, "1"), (2, "2,6"), (3, "3,7"), (4, "0,4"), (6, "2,6"), (7, "3,7")] {
            write(&format!("cpu/cpu{cpu}/topology/thread_siblings_list"), siblings);
        }
        write("node/online", "0,2,8-9");
        for (id, cpus, gib) in [(0, "0-1,4-5", 4), (2, "2-3,6-7", 4), (8, "8", 0), (9, "", 2)] {
            write(&format!("node/node{id}/cpulist"), cpus);
            write(&format!("node/node{id}/meminfo"), &format!("Node {id} MemTotal:   {} kB", gib << 20));
        }
        write("node/node0/hugepages/hugepages-2048kB/nr_hugepages", "100");
        write("node/node0/hugepages/hugepages-1048576kB/nr_hugepages", "1");

        let topology = read_nodes(sysfs_system.path(), &parse_cpu_list("0-1,3-8"), Some(&parse_cpu_list("0,9")));
        let bare = |id, cores| HostNode { id, cores, ..HostNode::default() };
        let expected = [
            HostNode { memory_mib: 2872, huge_2m_mib: 200, huge_1g_mib: 1024, ..bare(0, vec![vec![0, 4], vec![1]]) },
            bare(2, vec![vec![6], vec![3, 7]]),
            bare(8, vec![vec![8]]),
            HostNode { memory_mib: 2048, ..bare(9, Vec::new()) },
        ];
        assert_eq!(topology.nodes, expected);
    }

    #[test]
    fn this_host_reports_the_cpus_of_its_affinity_mask() {
        let nodes = of_this_host().nodes;
        let cpus = nodes.iter().flat_map(|node| &node.cores).flatten().count();
        assert_eq!(cpus, rustix::thread::sched_getaffinity(None).unwrap().count() as usize);
        assert!(nodes.iter().any(|node| node.memory_mib > 0), "{nodes:?}");
    }
}

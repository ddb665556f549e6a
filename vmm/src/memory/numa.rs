//! Places the RAM of each guest NUMA node on a host node.
//!
//! The policy is `MPOL_PREFERRED`. With `MPOL_BIND`, a node that unbound guests have filled would invoke the OOM killer
//! although the host has free memory (ADR 46).

use std::io;

use vm_memory::{GuestAddress, GuestMemoryBackend};

use super::{GuestMemory, MemoryError};
use crate::machine::layout::Layout;

/// Sets the policy of each node's RAM. It applies to pages that are faulted in later, also after the balloon has freed
/// them. Does nothing without `host_nodes`.
pub(crate) fn bind_to_host_nodes(memory: &GuestMemory, layout: &Layout, host_nodes: &[u16]) -> Result<(), MemoryError> {
    for (node, range) in layout.numa_ranges() {
        let Some(&host_node) = host_nodes.get(usize::from(node)) else { continue };
        let start = memory.get_host_address(GuestAddress(range.base)).map_err(io::Error::other);
        start
            .and_then(|start| prefer_node(start as usize, range.size, host_node))
            .map_err(|source| MemoryError::Node { node, host_node, source })?;
    }
    Ok(())
}

/// The host node of the CPU that runs this thread.
pub(super) fn current_node() -> u16 {
    let mut node: libc::c_uint = 0;
    // SAFETY: the kernel writes one integer through the second pointer, and ignores the null pointers.
    unsafe { libc::syscall(libc::SYS_getcpu, 0usize, &raw mut node, 0usize) };
    node as u16
}

/// Makes the mapping at `start` take its pages from `host_node` while that has any.
pub(super) fn prefer_node(start: usize, bytes: u64, host_node: u16) -> io::Result<()> {
    let node = usize::from(host_node);
    let mut mask = vec![0u64; node / 64 + 1];
    mask[node / 64] = 1 << (node % 64);
    // The kernel reads one bit less than this count.
    let max_node = mask.len() * 64 + 1;
    let mode = libc::c_long::from(libc::MPOL_PREFERRED);
    // SAFETY: the mask holds the bits that the kernel reads, and a policy does not change the contents of memory.
    if unsafe { libc::syscall(libc::SYS_mbind, start, bytes, mode, mask.as_ptr(), max_node, 0usize) } == 0 {
        return Ok(());
    }
    match io::Error::last_os_error() {
        // A kernel without NUMA support has only node 0.
        error if error.raw_os_error() == Some(libc::ENOSYS) && node == 0 => Ok(()),
        error => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::allocate;

    #[test]
    fn each_range_gets_the_policy_of_its_host_node_with_numa() {
        let layout = Layout::new(6 << 30, 6 << 30).with_numa_nodes(2);
        let memory = allocate(&layout, None).unwrap();
        // No host has node 1023, so only the two ranges of the first guest node get a policy.
        let error = bind_to_host_nodes(&memory, &layout, &[0, 1023]).unwrap_err().to_string();
        assert!(error.contains("guest NUMA node 1 on host node 1023"), "{error}");
        let maps = std::fs::read_to_string("/proc/self/numa_maps").unwrap();
        let policies = [0, 4 << 30, 5 << 30].map(|address| {
            let start = format!("{:x} ", memory.get_host_address(GuestAddress(address)).unwrap() as usize);
            maps.lines().find_map(|line| line.strip_prefix(&start)?.split(' ').next())
        });
        assert_eq!(policies, [Some("prefer:0"), Some("prefer:0"), Some("default")]);
    }
}

//! A merge writes into a parent that the device reads through cached tables. The overlay hides only a part of each of
//! the parent's clusters, so the device still needs the rest of what the merge rewrites.

use vmm_control::{Discard, DiskBus};

use super::content::{Content, pattern};
use super::driver::Kind;
use super::images::Chain;
use super::vm::{Hardware, HostIo, Log, Vm};
use crate::devices::block::profile::DiskProfile;

fn start(content: Vec<u8>, base: &str) -> Vm {
    let (bus, discard) = (DiskBus::Virtio, Discard::Unmap);
    let hardware = Hardware {
        bus,
        block_bytes: 512,
        discard,
        write_through: false,
        host: HostIo::Probed,
        profile: DiskProfile::VERSION_1,
    };
    Vm::start(hardware, Chain::new(&content, Some(base)), Content::new(content), Log::default(), 0)
}

/// Merges an overlay with one changed sector in every `stride` bytes into a base image of `content`. qemu-img has 16
/// writes in flight, so it takes more than that before one reuses the space that another has freed.
fn merge_under_a_reader(content: Vec<u8>, base: &str, overlay: &str, stride: usize) {
    let bytes = content.len();
    let mut vm = start(content, base);
    vm.snapshot(overlay, bytes);
    for (index, start) in (0..bytes).step_by(stride).enumerate() {
        let kind = if index % 3 == 0 { Kind::Zero { unmap: true } } else { Kind::Write { fua: false } };
        vm.submit(kind, start..start + 512);
        vm.complete_all();
    }
    vm.snapshot("cluster_size=64k", bytes);
    vm.read_all();
    assert!(vm.chain.begin_merge(1).try_complete(1.0));
    vm.read_all();
    vm.switch_chain(|chain| chain.finish_merge(1));
    vm.verify();
}

#[test]
fn into_large_compressed_clusters() {
    merge_under_a_reader(pattern(0, 0..12 << 20), "-c -o cluster_size=2M", "cluster_size=64k", 128 << 10);
}

#[test]
fn into_compressed_clusters_of_twice_the_size() {
    merge_under_a_reader(pattern(0, 0..4 << 20), "-c -o cluster_size=128k", "cluster_size=64k", 128 << 10);
}

/// qemu-img rounds its writes up to 4 KiB, so equal cluster sizes are no protection.
#[test]
fn into_small_compressed_clusters() {
    merge_under_a_reader(pattern(0, 0..256 << 10), "-c -o cluster_size=512", "cluster_size=512", 4 << 10);
}

#[test]
fn into_large_uncompressed_clusters() {
    let mut content = pattern(0, 0..4 << 20);
    content.extend_from_slice(&vec![0; 4 << 20]);
    merge_under_a_reader(content, "-o cluster_size=2M", "cluster_size=64k", 128 << 10);
}

#[test]
fn into_preallocated_clusters_of_zeros() {
    merge_under_a_reader(vec![0; 1 << 20], "-o cluster_size=4k,preallocation=metadata", "cluster_size=512", 8 << 10);
}

#[test]
fn merging_the_top_frees_the_pinned_clusters() {
    let mut vm = start(pattern(0, 0..2 << 20), "-c -o cluster_size=256k");
    for start in [0, 1 << 20] {
        vm.snapshot("cluster_size=64k", 2 << 20);
        vm.submit(Kind::Write { fua: false }, start..start + 512);
        vm.complete_all();
    }
    assert!(vm.chain.begin_merge(1).try_complete(1.0));
    vm.switch_chain(|chain| chain.finish_merge(1));
    vm.merge_top(1.0);
    vm.chain.forbid_leaks();
    vm.verify();
}

#[test]
fn a_merge_that_cannot_pin_compressed_clusters_changes_nothing() {
    let mut chain = Chain::new(&pattern(0, 0..1 << 20), Some("-c -o cluster_size=128k,refcount_bits=1"));
    chain.push("cluster_size=64k", 1 << 20);
    chain.qemu_io(&["write -q 0 512".to_owned()]);
    let original_parent = std::fs::read(chain.path(1)).unwrap();
    assert!(!chain.begin_merge(0).try_complete(1.0));
    assert!(std::fs::read(chain.path(1)).unwrap() == original_parent, "the parent has changed");
}

#[test]
fn into_a_raw_file_that_starts_with_a_hole_and_ends_within_a_block() {
    let mut content = vec![0; (1 << 20) + 512];
    let mut chain = Chain::new(&content, None);
    // qemu-img allocates the first block of the files that it creates; an upload or another tool need not.
    std::fs::File::create(chain.path(0)).unwrap().set_len(content.len() as u64).unwrap();
    chain.push("cluster_size=64k", content.len());
    chain.qemu_io(&["write -q -P 7 1M 512".to_owned()]);
    content[1 << 20..].fill(7);
    assert!(chain.begin_merge(0).try_complete(1.0));
    chain.finish_merge(0);
    chain.assert_content(&content);
}

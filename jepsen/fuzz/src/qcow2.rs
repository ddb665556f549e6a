//! A small qcow2 image, written by hand: header, refcount table, one refcount block, an L1 table, an L2 table, a cluster of data.

pub const CLUSTER: usize = 512;
pub const CLUSTER_COUNT: usize = 6;
pub const DISK_BYTES: u64 = 16 << 10;
const VERSION_FIELD: usize = 4;
const CLUSTER_BITS_FIELD: usize = 20;
const SIZE_FIELD: usize = 24;
const L1_SIZE_FIELD: usize = 36;
const L1_TABLE_OFFSET_FIELD: usize = 40;
const REFCOUNT_TABLE_OFFSET_FIELD: usize = 48;
const REFCOUNT_TABLE_CLUSTERS_FIELD: usize = 56;
const REFCOUNT_ORDER_FIELD: usize = 96;
const HEADER_LENGTH_FIELD: usize = 100;

const REFCOUNT_TABLE: u64 = 1;
const REFCOUNT_BLOCK: u64 = 2;
const L1: u64 = 3;
const L2: u64 = 4;
const DATA: u64 = 5;
/// Table entry flag: the cluster's refcount is 1.
const COPIED: u64 = 1 << 63;

pub fn image() -> Vec<u8> {
    let mut bytes = vec![0; CLUSTER * CLUSTER_COUNT];
    let offset = |cluster: u64| cluster * CLUSTER as u64;
    put(&mut bytes, 0, b"QFI\xfb");
    put(&mut bytes, VERSION_FIELD, &3u32.to_be_bytes());
    put(&mut bytes, CLUSTER_BITS_FIELD, &CLUSTER.ilog2().to_be_bytes());
    put(&mut bytes, SIZE_FIELD, &DISK_BYTES.to_be_bytes());
    put(&mut bytes, L1_SIZE_FIELD, &1u32.to_be_bytes());
    put(&mut bytes, L1_TABLE_OFFSET_FIELD, &offset(L1).to_be_bytes());
    put(&mut bytes, REFCOUNT_TABLE_OFFSET_FIELD, &offset(REFCOUNT_TABLE).to_be_bytes());
    put(&mut bytes, REFCOUNT_TABLE_CLUSTERS_FIELD, &1u32.to_be_bytes());
    put(&mut bytes, REFCOUNT_ORDER_FIELD, &4u32.to_be_bytes());
    put(&mut bytes, HEADER_LENGTH_FIELD, &104u32.to_be_bytes());
    put(&mut bytes, CLUSTER, &offset(REFCOUNT_BLOCK).to_be_bytes());
    for cluster in 0..CLUSTER_COUNT {
        put(&mut bytes, 2 * CLUSTER + cluster * 2, &1u16.to_be_bytes());
    }
    put(&mut bytes, 3 * CLUSTER, &(COPIED | offset(L2)).to_be_bytes());
    put(&mut bytes, 4 * CLUSTER, &(COPIED | offset(DATA)).to_be_bytes());
    bytes[5 * CLUSTER..].fill(0xda);
    bytes
}

/// Writes as much of `value` as fits.
pub fn put(bytes: &mut [u8], offset: usize, value: &[u8]) {
    let Some(target) = bytes.get_mut(offset..) else { return };
    let len = value.len().min(target.len());
    target[..len].copy_from_slice(&value[..len]);
}

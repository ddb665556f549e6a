//! Builds a UEFI boot disk: unpartitioned FAT16 with files in `\EFI\BOOT`.

const SECTOR: usize = 512;
const CLUSTER: usize = 4 * SECTOR;
const SECTORS: usize = 32 << 10;
const FAT_SECTORS: usize = 32;
const ROOT_ENTRIES: usize = 512;
const ROOT: usize = (1 + FAT_SECTORS) * SECTOR;
/// Offset of cluster 2, the first data cluster.
const DATA: usize = ROOT + ROOT_ENTRIES * 32;
const DIRECTORY: u8 = 0x10;
const FILE: u8 = 0x20;

struct Disk {
    bytes: Vec<u8>,
    next: usize,
}

impl Disk {
    fn entry(&mut self, at: usize, name: &[u8; 11], kind: u8, cluster: usize, len: usize) {
        let entry = &mut self.bytes[at..at + 32];
        entry[..11].copy_from_slice(name);
        entry[11] = kind;
        entry[26..28].copy_from_slice(&(cluster as u16).to_le_bytes());
        entry[28..32].copy_from_slice(&(len as u32).to_le_bytes());
    }

    /// Stores `content` in a chain of consecutive clusters and returns the first.
    fn put(&mut self, content: &[u8]) -> usize {
        let (first, count) = (self.next, content.len().div_ceil(CLUSTER).max(1));
        for cluster in first..first + count {
            let next = if cluster + 1 == first + count { 0xffff } else { cluster as u16 + 1 };
            self.bytes[SECTOR + 2 * cluster..][..2].copy_from_slice(&next.to_le_bytes());
        }
        self.bytes[cluster_offset(first)..][..content.len()].copy_from_slice(content);
        self.next += count;
        first
    }

    fn directory(&mut self, parent: usize) -> usize {
        let cluster = self.put(&[]);
        self.entry(cluster_offset(cluster), b".          ", DIRECTORY, cluster, 0);
        self.entry(cluster_offset(cluster) + 32, b"..         ", DIRECTORY, parent, 0);
        cluster
    }
}

fn cluster_offset(cluster: usize) -> usize {
    DATA + (cluster - 2) * CLUSTER
}

/// Builds the disk. File names are in FAT's padded 8.3 form.
pub(crate) fn disk(files: &[(&[u8; 11], Vec<u8>)]) -> Vec<u8> {
    let mut disk = Disk { bytes: vec![0; SECTORS * SECTOR], next: 2 };
    let mut start = Vec::from(*b"\xeb\x3c\x90quorate ");
    start.extend((SECTOR as u16).to_le_bytes());
    start.extend([(CLUSTER / SECTOR) as u8, 1, 0, 1]);
    start.extend((ROOT_ENTRIES as u16).to_le_bytes());
    start.extend((SECTORS as u16).to_le_bytes());
    start.push(0xf8);
    start.extend((FAT_SECTORS as u16).to_le_bytes());
    disk.bytes[..start.len()].copy_from_slice(&start);
    disk.bytes[510..512].copy_from_slice(&[0x55, 0xaa]);
    disk.bytes[SECTOR..SECTOR + 4].copy_from_slice(&[0xf8, 0xff, 0xff, 0xff]);
    let efi = disk.directory(0);
    disk.entry(ROOT, b"EFI        ", DIRECTORY, efi, 0);
    let boot = disk.directory(efi);
    disk.entry(cluster_offset(efi) + 64, b"BOOT       ", DIRECTORY, boot, 0);
    for (number, (name, content)) in files.iter().enumerate() {
        let cluster = disk.put(content);
        disk.entry(cluster_offset(boot) + 64 + 32 * number, name, FILE, cluster, content.len());
    }
    disk.bytes
}

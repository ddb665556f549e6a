//! Reading the directory tree of a backup. The tree is untrusted input, and everything returned here is validated.

use std::ops::Range;
use std::sync::LazyLock;

use backup_protocol::{FailureKind, Manifest, ManifestDisk};
use bytes::Bytes;
use jiff::Timestamp;
use rustic_core::Id;
use rustic_core::repofile::{BlobType, Node, Tree};

use crate::blobs::{BlobKey, BlobReader};
use crate::error::{Error, Result};
use crate::layout::{self, CHUNK_BYTES, MAX_MANIFEST_BYTES, ManifestFile, PARTS_PER_GROUP};
use crate::rustic_time::from_rustic;
use crate::store::checksum;

const ECHOED_NAME_MAX_CHARS: usize = 64;

pub(crate) struct BackupTree {
    pub manifest: Manifest,
    pub disks: Vec<DiskTree>,
    /// The blobs outside the disks' directories: two trees, the manifest and the README.
    pub metadata_blobs: Vec<BlobKey>,
}

pub(crate) struct DiskTree {
    pub disk: ManifestDisk,
    pub tree: Id,
    /// The number of parts according to the manifest.
    pub part_count: u64,
}

/// The directory for one GiB of a disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct PartGroup {
    number: u32,
    disk_bytes: u64,
    pub tree: Id,
}

pub(crate) struct Part {
    pub number: u32,
    pub mtime: Option<Timestamp>,
    pub chunks: Vec<Chunk>,
}

#[derive(PartialEq, Eq)]
pub(crate) struct Chunk {
    pub id: Id,
    /// From the start of the disk.
    pub offset: u64,
    pub size_bytes: u64,
}

impl Chunk {
    pub(crate) fn end(&self) -> u64 {
        self.offset + self.size_bytes
    }

    pub(crate) fn is_zero(&self) -> bool {
        static WHOLE_CHUNK: LazyLock<Id> = LazyLock::new(|| checksum(&vec![0; CHUNK_BYTES as usize]));
        match self.size_bytes {
            CHUNK_BYTES => self.id == *WHOLE_CHUNK,
            size_bytes => self.id == checksum(&vec![0; size_bytes as usize]),
        }
    }

    pub(crate) fn check_size(&self, stored_bytes: u64) -> Result<()> {
        if stored_bytes == self.size_bytes {
            return Ok(());
        }
        let Self { offset, size_bytes, .. } = self;
        Err(Error::damaged(format!("the chunk at offset {offset} has {stored_bytes} bytes instead of {size_bytes}")))
    }
}

impl BackupTree {
    pub(crate) fn read(reader: &BlobReader, root: Id) -> Result<Self> {
        let nodes = read_directory(reader, root)?;
        let ManifestFile { manifest, parts, .. } = read_manifest(reader, find_node(&nodes, layout::MANIFEST)?)?;
        let disks_tree = subtree(find_node(&nodes, layout::DISKS)?)?;
        let disk_nodes = read_directory(reader, disks_tree)?;
        let mut disks = Vec::new();
        for disk in &manifest.disks {
            let missing_count_error = || Error::damaged(format!("the manifest has no part count for disk {}", disk.id));
            let part_count = *parts.get(&disk.id).ok_or_else(missing_count_error)?;
            disks.push(DiskTree { disk: disk.clone(), tree: subtree(find_node(&disk_nodes, &disk.id)?)?, part_count });
        }
        let file_blobs = nodes.iter().flat_map(content_ids).map(|id| (BlobType::Data, id));
        let metadata_blobs = file_blobs.chain([(BlobType::Tree, root), (BlobType::Tree, disks_tree)]).collect();
        Ok(Self { manifest, disks, metadata_blobs })
    }

    pub(crate) fn disk(&self, id: &str) -> Option<&DiskTree> {
        self.disks.iter().find(|tree| tree.disk.id == id)
    }

    pub(crate) fn require_disk(&self, id: &str) -> Result<&DiskTree> {
        self.disk(id).ok_or_else(|| {
            Error::new(FailureKind::NotFound, "the backup has no such disk")
                .next_step("show the backup to see its disks")
        })
    }
}

impl DiskTree {
    /// The chunks with data other than zeros, in ascending order. They take 48 MiB of memory per TiB of data.
    pub(crate) fn data_chunks(&self, reader: &BlobReader) -> Result<Vec<Chunk>> {
        let mut chunks = Vec::new();
        for part in self.parts(reader)? {
            chunks.extend(part?.chunks.into_iter().filter(|chunk| !chunk.is_zero()));
        }
        Ok(chunks)
    }

    /// In ascending order.
    pub(crate) fn groups(&self, reader: &BlobReader) -> Result<Vec<PartGroup>> {
        let disk_bytes = self.disk.size_bytes;
        let nodes = read_directory(reader, self.tree)?;
        let group = |node| {
            Ok(PartGroup { number: parse_entry_number(node, layout::group_name)?, disk_bytes, tree: subtree(node)? })
        };
        nodes.iter().map(group).collect()
    }

    pub(crate) fn check_part_count(&self, actual_count: u64) -> Result<()> {
        if actual_count == self.part_count {
            return Ok(());
        }
        Err(Error::damaged(format!("disk {} has {actual_count} parts instead of {}", self.disk.id, self.part_count)))
    }

    /// All parts in ascending order, read one group at a time. The last item is an error if the count is wrong.
    pub(crate) fn parts<'a>(
        &'a self,
        reader: &'a BlobReader,
    ) -> Result<impl Iterator<Item = Result<Part>> + Send + 'a> {
        let mut groups = self.groups(reader)?.into_iter();
        let mut pending_parts = Vec::new().into_iter();
        let mut yielded_count = Some(0);
        Ok(std::iter::from_fn(move || {
            loop {
                if let Some(part) = pending_parts.next() {
                    *yielded_count.as_mut()? += 1;
                    return Some(Ok(part));
                }
                match groups.next().map(|group| group.parts(reader)) {
                    Some(Ok(parts)) => pending_parts = parts.into_iter(),
                    Some(Err(error)) => return yielded_count.take().map(|_| Err(error)),
                    None => return self.check_part_count(yielded_count.take()?).err().map(Err),
                }
            }
        }))
    }
}

impl PartGroup {
    pub(crate) fn range(&self) -> Range<u64> {
        let offset = |group: u32| layout::part_offset(group * PARTS_PER_GROUP).min(self.disk_bytes);
        offset(self.number)..offset(self.number + 1)
    }

    /// In ascending order.
    pub(crate) fn parts(&self, reader: &BlobReader) -> Result<Vec<Part>> {
        read_directory(reader, self.tree)?.iter().map(|node| self.part(node)).collect()
    }

    fn part(&self, node: &Node) -> Result<Part> {
        let number = parse_entry_number(node, layout::part_name)?;
        let size_bytes = layout::part_size(number, self.disk_bytes);
        let is_valid = node.is_file()
            && number / PARTS_PER_GROUP == self.number
            && size_bytes > 0
            && node.meta.size == size_bytes
            && content_ids(node).count() as u64 == size_bytes.div_ceil(CHUNK_BYTES);
        if !is_valid {
            return Err(Error::damaged(format!("part {number} has a wrong position or size")));
        }
        let chunks = content_ids(node).zip((0..size_bytes).step_by(CHUNK_BYTES as usize)).map(|(id, start)| Chunk {
            id,
            offset: layout::part_offset(number) + start,
            size_bytes: CHUNK_BYTES.min(size_bytes - start),
        });
        Ok(Part { number, mtime: node.meta.mtime.map(from_rustic), chunks: chunks.collect() })
    }
}

/// The entries of a directory, whose names are unique and ascending.
fn read_directory(reader: &BlobReader, id: Id) -> Result<Vec<Node>> {
    match serde_json::from_slice::<Tree>(&reader.read((BlobType::Tree, id))?) {
        Ok(tree) if tree.nodes.is_sorted_by(|a, b| a.name < b.name) => Ok(tree.nodes),
        _ => Err(Error::damaged(format!("tree {id} is invalid"))),
    }
}

fn read_manifest(reader: &BlobReader, node: &Node) -> Result<ManifestFile> {
    if content_ids(node).count() as u64 > MAX_MANIFEST_BYTES / CHUNK_BYTES {
        return Err(Error::damaged(format!("the manifest is larger than {MAX_MANIFEST_BYTES} bytes")));
    }
    let chunks: Vec<Bytes> = content_ids(node).map(|id| reader.read((BlobType::Data, id))).collect::<Result<_>>()?;
    ManifestFile::decode(&chunks.concat())
}

fn find_node<'a>(nodes: &'a [Node], name: &str) -> Result<&'a Node> {
    let position = nodes.binary_search_by(|node| node.name.as_str().cmp(name));
    position.map(|position| &nodes[position]).map_err(|_| Error::damaged(format!("the backup lacks {name}")))
}

fn content_ids(node: &Node) -> impl Iterator<Item = Id> {
    node.content.iter().flatten().map(|id| **id)
}

fn subtree(node: &Node) -> Result<Id> {
    node.subtree.filter(|_| node.is_dir()).map(|id| *id).ok_or_else(|| unexpected_entry_error(node))
}

/// Parses a name that `format` must have produced. A fixed width makes the order of names that of the numbers.
fn parse_entry_number(node: &Node, format: fn(u32) -> String) -> Result<u32> {
    let is_canonical = |number: &u32| format(*number) == node.name && node.name.len() == format(0).len();
    node.name.parse().ok().filter(is_canonical).ok_or_else(|| unexpected_entry_error(node))
}

fn unexpected_entry_error(node: &Node) -> Error {
    Error::damaged(format!(
        "the backup has an unexpected entry {:?}",
        node.name.chars().take(ECHOED_NAME_MAX_CHARS).collect::<String>()
    ))
}

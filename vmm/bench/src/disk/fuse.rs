//! The part of the FUSE protocol (`linux/fuse.h`, version 7.38) that is needed to use existing files of one directory.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};

const FUSE_ASYNC_READ: u32 = 1;
const FUSE_BIG_WRITES: u32 = 1 << 5;
const FUSE_ASYNC_DIO: u32 = 1 << 15;
const FUSE_MAX_PAGES: u32 = 1 << 22;
const FOPEN_DIRECT_IO: u64 = 1;
const FOPEN_PARALLEL_DIRECT_WRITES: u64 = 1 << 6;
const IO_POSITION_OFFSET: usize = 8;
const IO_SIZE_OFFSET: usize = 16;
const SETATTR_SIZE_OFFSET: usize = 16;
const FALLOCATE_MODE_OFFSET: usize = 24;
const BLOCK_BYTES: u32 = 4096;
const PAGE_BYTES: u32 = 4096;
const NAME_MAX_BYTES: u32 = 255;

const OPCODE_OFFSET: usize = 4;
const UNIQUE_OFFSET: usize = 8;
const NODE_ID_OFFSET: usize = 16;
const WRITE_IN_BYTES: usize = 40;
const FUSE_MAJOR: u32 = 7;
const FUSE_MINOR: u32 = 38;

const MAX_WRITE_BYTES: u32 = 1 << 20;
pub(crate) const MAX_REQUEST_BYTES: usize = MAX_WRITE_BYTES as usize + 4096;
const REQUEST_HEADER_BYTES: usize = 40;
const RESPONSE_HEADER_BYTES: usize = 16;
/// How long the kernel may cache names and attributes. Nothing else changes a file while it is in use.
const CACHE_VALID_SECONDS: u64 = 3600;

const FUSE_LOOKUP: u32 = 1;
const FUSE_FORGET: u32 = 2;
const FUSE_GETATTR: u32 = 3;
const FUSE_SETATTR: u32 = 4;
const FUSE_OPEN: u32 = 14;
const FUSE_READ: u32 = 15;
const FUSE_WRITE: u32 = 16;
const FUSE_STATFS: u32 = 17;
const FUSE_RELEASE: u32 = 18;
const FUSE_FSYNC: u32 = 20;
const FUSE_INIT: u32 = 26;
const FUSE_INTERRUPT: u32 = 36;
const FUSE_BATCH_FORGET: u32 = 42;
const FUSE_FALLOCATE: u32 = 43;

const INIT_FLAGS: u32 = FUSE_ASYNC_READ | FUSE_BIG_WRITES | FUSE_ASYNC_DIO | FUSE_MAX_PAGES;
/// The kernel still serializes the writes that extend a file.
const OPEN_FLAGS: u64 = FOPEN_DIRECT_IO | FOPEN_PARALLEL_DIRECT_WRITES;
const MAX_BACKGROUND_REQUESTS: u32 = 1024;
const SETATTR_SIZE: u32 = 1 << 3;

pub(crate) struct Response {
    pub bytes: Vec<u8>,
    /// Whether the request would reach the storage device.
    pub is_io: bool,
}

pub(crate) struct FileSystem {
    /// By node ID minus 1, starting with the directory.
    nodes: Vec<PathBuf>,
    /// By file handle, which is the ID of the request that opened the file.
    open_files: HashMap<u64, File>,
}

impl FileSystem {
    pub(crate) fn new(directory: &Path) -> Self {
        Self { nodes: vec![directory.to_owned()], open_files: HashMap::new() }
    }

    /// Executes a request from the kernel. Some requests have no response.
    pub(crate) fn handle(&mut self, request: &[u8]) -> Option<Response> {
        let (opcode, id, node) =
            (u32_at(request, OPCODE_OFFSET), u64_at(request, UNIQUE_OFFSET), u64_at(request, NODE_ID_OFFSET));
        if matches!(opcode, FUSE_FORGET | FUSE_BATCH_FORGET | FUSE_INTERRUPT) {
            return None;
        }
        let (error, body) = match self.execute(opcode, id, node, &request[REQUEST_HEADER_BYTES..]) {
            Ok(body) => (0, body),
            Err(error) => (-error.raw_os_error().unwrap_or(libc::EIO), Vec::new()),
        };
        let header =
            [u32s_to_bytes(&[(RESPONSE_HEADER_BYTES + body.len()) as u32, error as u32]), u64s_to_bytes(&[id])]
                .concat();
        Some(Response {
            bytes: [header, body].concat(),
            is_io: matches!(opcode, FUSE_READ | FUSE_WRITE | FUSE_FSYNC | FUSE_FALLOCATE),
        })
    }

    fn execute(&mut self, opcode: u32, id: u64, node: u64, body: &[u8]) -> io::Result<Vec<u8>> {
        let file = || self.open_files.get(&u64_at(body, 0)).ok_or(io::Error::from_raw_os_error(libc::EBADF));
        match opcode {
            FUSE_INIT => {
                // The background limit and the congestion threshold share a word.
                let (background, max_pages) = (MAX_BACKGROUND_REQUESTS * 0x1_0001, MAX_WRITE_BYTES / PAGE_BYTES);
                Ok([
                    u32s_to_bytes(&[FUSE_MAJOR, FUSE_MINOR, 0, INIT_FLAGS, background, MAX_WRITE_BYTES, 1, max_pages]),
                    vec![0; 32],
                ]
                .concat())
            }
            FUSE_LOOKUP => {
                let path = self.path(node).join(OsStr::from_bytes(body.strip_suffix(b"\0").unwrap_or(body)));
                let existing = self.nodes.iter().position(|existing| *existing == path);
                let node = 1 + existing.unwrap_or(self.nodes.len()) as u64;
                self.nodes.extend(existing.is_none().then_some(path));
                Ok([u64s_to_bytes(&[node, 0, CACHE_VALID_SECONDS, CACHE_VALID_SECONDS, 0]), self.attributes(node)?]
                    .concat())
            }
            FUSE_GETATTR | FUSE_SETATTR => {
                if opcode == FUSE_SETATTR && u32_at(body, 0) & SETATTR_SIZE != 0 {
                    File::options().write(true).open(self.path(node))?.set_len(u64_at(body, SETATTR_SIZE_OFFSET))?;
                }
                Ok([u64s_to_bytes(&[CACHE_VALID_SECONDS, 0]), self.attributes(node)?].concat())
            }
            FUSE_OPEN => {
                self.open_files.insert(id, File::options().read(true).write(true).open(self.path(node))?);
                Ok(u64s_to_bytes(&[id, OPEN_FLAGS]))
            }
            FUSE_READ => {
                let mut data = vec![0; u32_at(body, IO_SIZE_OFFSET) as usize];
                let bytes = file()?.read_at(&mut data, u64_at(body, IO_POSITION_OFFSET))?;
                data.truncate(bytes);
                Ok(data)
            }
            FUSE_WRITE => {
                file()?.write_all_at(&body[WRITE_IN_BYTES..], u64_at(body, IO_POSITION_OFFSET))?;
                Ok(u32s_to_bytes(&[u32_at(body, IO_SIZE_OFFSET), 0]))
            }
            FUSE_FALLOCATE => {
                let mode = FallocateFlags::from_bits_retain(u32_at(body, FALLOCATE_MODE_OFFSET));
                fallocate(file()?, mode, u64_at(body, IO_POSITION_OFFSET), u64_at(body, IO_SIZE_OFFSET))?;
                Ok(Vec::new())
            }
            FUSE_RELEASE => {
                self.open_files.remove(&u64_at(body, 0));
                Ok(Vec::new())
            }
            // The images are temporary, so a flush costs only the latency.
            FUSE_FSYNC => Ok(Vec::new()),
            FUSE_STATFS => {
                Ok([vec![0; 40], u32s_to_bytes(&[BLOCK_BYTES, NAME_MAX_BYTES, BLOCK_BYTES]), vec![0; 28]].concat())
            }
            _ => Err(io::Error::from_raw_os_error(libc::ENOSYS)),
        }
    }

    fn path(&self, node: u64) -> &Path {
        &self.nodes[node as usize - 1]
    }

    /// `struct fuse_attr`, with zero timestamps.
    fn attributes(&self, node: u64) -> io::Result<Vec<u8>> {
        let metadata = self.path(node).metadata()?;
        let sizes = u64s_to_bytes(&[node, metadata.len(), metadata.blocks(), 0, 0, 0]);
        Ok([sizes, u32s_to_bytes(&[0, 0, 0, metadata.mode(), 1, 0, 0, 0, BLOCK_BYTES, 0])].concat())
    }
}

fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_ne_bytes(std::array::from_fn(|i| bytes[offset + i]))
}

fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_ne_bytes(std::array::from_fn(|i| bytes[offset + i]))
}

fn u32s_to_bytes(words: &[u32]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_ne_bytes()).collect()
}

fn u64s_to_bytes(words: &[u64]) -> Vec<u8> {
    words.iter().flat_map(|word| word.to_ne_bytes()).collect()
}

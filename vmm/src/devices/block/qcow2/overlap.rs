//! Keeps guest data out of the metadata of a writable image.
//!
//! `imago` trusts L2 entries. If one points into the header or a table, a write goes there, and a discard frees that
//! cluster for the next allocation. Reading all L2 tables when the image is opened would lengthen the downtime of a
//! migration, so there are two checks later:
//!
//! - An L2 table is checked when it is first read. If an entry points to metadata, the requests to that table fail.
//! - An entry may point to a free cluster that becomes a table later. Like QEMU's overlap check, each write of guest
//!   data is therefore compared with the current tables. An overlap fails the request and disables the image.

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use super::order::Order;
use super::repair::clusters;
use crate::sync::locked;

#[derive(Debug, Default)]
pub(super) struct OverlapCheck {
    /// The L2 tables that were checked, by cluster, each with a metadata cluster that it points to.
    checked: Mutex<HashMap<u64, Option<u64>>>,
    has_blocked_data: AtomicBool,
}

impl OverlapCheck {
    /// Checks the L2 tables within a range that was read. `content` returns the bytes of that range.
    pub fn check_read(
        &self,
        path: &Path,
        order: &Order,
        range: Range<u64>,
        content: impl Fn() -> Vec<u8>,
    ) -> io::Result<()> {
        let bits = order.cluster_bits;
        let whole_clusters = range.start.div_ceil(1 << bits)..range.end >> bits;
        for table in whole_clusters.filter(|cluster| order.is_l2_table(*cluster)) {
            let found = *locked(&self.checked).entry(table).or_insert_with(|| {
                let (bytes, start) = (content(), ((table << bits) - range.start) as usize);
                let (entries, _) = bytes[start..start + (1 << bits)].as_chunks::<8>();
                let mut data = entries.iter().flat_map(|entry| clusters(u64::from_be_bytes(*entry), bits));
                data.find(|cluster| order.is_metadata(*cluster)).inspect(|cluster| {
                    tracing::error!(path = %path.display(), "{}; requests to it fail", damaged_table(table, *cluster));
                })
            });
            if let Some(cluster) = found {
                return Err(damaged_table(table, cluster));
            }
        }
        Ok(())
    }

    /// Checks a range of the file before guest data in it is written or freed.
    pub fn check_data(&self, order: &Order, range: Range<u64>) -> io::Result<()> {
        let mut touched = range.start >> order.cluster_bits..range.end.div_ceil(1 << order.cluster_bits);
        let Some(cluster) = touched.find(|cluster| order.is_metadata(*cluster)) else {
            return Ok(());
        };
        self.has_blocked_data.store(true, Ordering::SeqCst);
        Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("guest data overlaps the metadata in cluster {cluster}"),
        ))
    }

    /// Whether [`check_data`](Self::check_data) has ever failed.
    pub fn has_blocked_data(&self) -> bool {
        self.has_blocked_data.load(Ordering::SeqCst)
    }
}

fn damaged_table(table: u64, cluster: u64) -> io::Error {
    let message = format!(
        "the L2 table in cluster {table} is damaged: it maps guest data to the metadata in cluster {cluster} (check \
         the image with `qemu-img check`, and copy its data with `qemu-img convert`)"
    );
    io::Error::new(io::ErrorKind::InvalidData, message)
}

//! Single files from a backup, through the CLI and the API.

use super::{add_repository, back_up, id_of};
use crate::site::TestDir;

#[test]
fn with_guestfs_with_fuse_a_file_is_extracted_from_a_backup() {
    let dir = TestDir::new();
    let (sources, cache) = (env!("CARGO_MANIFEST_DIR"), env!("CARGO_TARGET_TMPDIR"));
    dir.sh(&format!("mkdir n1; {sources}/../hostd/backup/worker/tests/guestfs-env {cache}/guestfs >n1/environment"));
    dir.sh("mkdir tree; head -c 3M /dev/urandom >'tree/a&b#ü'; /sbin/mke2fs -q -t ext4 -d tree data.raw 16M");
    let host = dir.site("n1");
    add_repository(&dir, &host);
    host.ok("vm create db --image data.raw");
    let extract = format!("backup extract {} /a&b#ü saved", &id_of(&back_up(&host, "db"))[..8]);
    host.ok(&extract);
    dir.sh("cmp saved tree/*");
    host.rejects(&extract, "saved exists");
}

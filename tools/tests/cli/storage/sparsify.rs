//! `disk sparsify` frees space and changes no content.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::site::{TestDir, until};

#[test]
fn zeros_are_freed_and_still_hide_the_snapshot() {
    let dir = TestDir::new();
    let host = dir.site("n1");
    host.ok("disk create data --size 16MiB");
    host.when_idle("vm create db --firmware bios --disk id=root,path=disk:data");
    dir.sh("truncate -s 16M model");
    let write = |command: &str| {
        host.qemu_io("data", command);
        dir.sh(&format!("qemu-io -f raw -c '{command}' model"));
    };
    let top = || host.ok("disk paths data").lines().next().unwrap().to_owned();
    let used_mib = || std::fs::metadata(top()).unwrap().blocks() / 2048;
    let sparsify = |data_mib: u64| {
        let old = std::fs::canonicalize(top()).unwrap();
        host.ok("disk sparsify data");
        assert!(used_mib() <= data_mib, "{} MiB", used_mib());
        dir.sh(&format!("qemu-img compare model {}", top()));
        until("the old top is deleted", || !Path::exists(&old));
    };
    write("write -P 1 0 12M");
    write("write -P 0 8M 4M");
    sparsify(8);

    host.ok("snapshot create db before");
    let snapshot = std::fs::read(dir.path("model")).unwrap();
    // Whole clusters of zeros and a part of one over the snapshot's data, and new data.
    for command in ["write -P 0 1M 4M", "write -P 0 6M 8k", "write -P 2 7M 4k"] {
        write(command);
    }
    sparsify(0);
    assert_eq!(host.check("data"), 2);
    assert!(host.content("data --snapshot before") == snapshot);
}

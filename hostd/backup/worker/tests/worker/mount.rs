//! Mounted backups, read in the ways in which the VMM and qemu-img read them.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use backup_protocol::*;
use io_uring::{IoUring, opcode, types};
use nix::libc::{EIO, O_DIRECT};
use rustix::fs::{SeekFrom, Uid, seek};
use rustix::io::Errno;

use crate::fixture::*;

const ROOT_BYTES: u64 = 9 * MIB + 512;

fn prepare() -> (Fixture, Operation) {
    let fixture = Fixture::in_mount_namespace();
    fixture.write_random("root", MIB, 4 * MIB);
    fixture.write_random("root", 9 * MIB, 512);
    fixture.shell("truncate -s 3M blank; chmod 755 .");
    let operation = Operation::Mount { backup: fixture.backup(&["root", "blank"]), mountpoint: fixture.path("mnt") };
    (fixture, operation)
}

fn mount(fixture: &Fixture, operation: &Operation) -> Worker {
    let mut worker = fixture.start(operation.clone());
    assert_eq!(worker.outcome(), Message::Mounted);
    worker
}

#[test]
fn images_are_sparse_backing_files_until_they_are_unmounted_with_fuse() {
    let (fixture, operation) = prepare();
    let mut worker = mount(&fixture, &operation);
    assert_eq!(fixture.shell("ls mnt"), "blank\nroot\n");
    fixture.shell("qemu-img create -f qcow2 -F raw -b mnt/root top; qemu-img compare -T none top root");
    assert!(fixture.read("mnt/root") == fixture.read("root") && fixture.read("mnt/blank") == fixture.read("blank"));
    assert_eq!(fs::write(fixture.path("mnt/root"), "x").unwrap_err().kind(), ErrorKind::ReadOnlyFilesystem);

    let [root, blank] = ["mnt/root", "mnt/blank"].map(|name| File::open(fixture.path(name)).unwrap());
    let offsets = [0, MIB + 1, 5 * MIB, 9 * MIB];
    assert_eq!(offsets.map(|at| seek(&root, SeekFrom::Data(at)).unwrap()), [MIB, MIB + 1, 9 * MIB, 9 * MIB]);
    assert_eq!(offsets.map(|at| seek(&root, SeekFrom::Hole(at)).unwrap()), [0, 5 * MIB, 5 * MIB, ROOT_BYTES]);
    assert_eq!([seek(root, SeekFrom::Hole(ROOT_BYTES)), seek(blank, SeekFrom::Data(0))], [Err(Errno::NXIO); 2]);

    let priorities = |pid| fixture.shell(&format!("cut -d' ' -f19 /proc/{pid}/stat; cat /proc/{pid}/oom_score_adj"));
    assert_eq!(priorities(worker.0.id()), priorities(std::process::id()));
    fixture.shell("umount --lazy mnt");
    assert!(worker.0.wait().unwrap().success());
}

#[test]
fn another_user_can_use_only_an_image_that_root_opened_with_fuse_and_with_io_uring() {
    const READ_BYTES: usize = 300 << 10;
    let (fixture, operation) = prepare();
    let _worker = mount(&fixture, &operation);
    let path = fixture.path("mnt/root");
    let file = File::options().read(true).custom_flags(O_DIRECT).open(&path).unwrap();
    let reader = std::thread::spawn(move || {
        rustix::thread::set_thread_uid(Uid::from_raw(65534)).unwrap();
        assert_eq!(File::open(path).unwrap_err().kind(), ErrorKind::PermissionDenied);
        let mut data = vec![1_u8; file.metadata().unwrap().len() as usize];
        let mut ring = IoUring::new(64).unwrap();
        for (number, buffer) in data.chunks_mut(READ_BYTES).enumerate() {
            let read = opcode::Read::new(types::Fd(file.as_raw_fd()), buffer.as_mut_ptr(), buffer.len() as u32);
            // SAFETY: the buffer and the file outlive the wait for all reads.
            unsafe { ring.submission().push(&read.offset((number * READ_BYTES) as u64).build()) }.unwrap();
        }
        ring.submit_and_wait(data.len().div_ceil(READ_BYTES)).unwrap();
        assert_eq!(ring.completion().map(|read| read.result()).sum::<i32>(), ROOT_BYTES as i32);
        data
    });
    assert!(reader.join().unwrap() == fixture.read("root"));
}

#[test]
fn a_mount_survives_an_outage_and_is_replaced_only_after_its_worker_died_with_fuse() {
    let (fixture, operation) = prepare();
    let worker = mount(&fixture, &operation);
    let (file, mut data) = (File::open(fixture.path("mnt/root")).unwrap(), [0; 100]);
    fixture.shell("mv repository away");
    assert_eq!(file.read_at(&mut data, MIB).unwrap_err().raw_os_error(), Some(EIO));
    fixture.shell("mv away repository");
    assert_fails(fixture.run(operation.clone()), FailureKind::Other, "another worker");
    file.read_exact_at(&mut data, MIB).unwrap();
    assert_eq!(data, fixture.read("root")[MIB as usize..][..100]);

    drop(worker);
    let _worker = mount(&fixture, &operation);
    assert_eq!(fixture.shell("cmp mnt/root root; umount --lazy mnt; ls mnt"), "");
}

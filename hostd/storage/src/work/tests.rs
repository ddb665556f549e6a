use std::process::Command;

use statemachine::storage::{DiskContent, DiskOwner, Source, Task};
use uuid::Uuid;

use super::*;
use crate::store::Store;

impl JobPermit for State {
    fn state(&self) -> State {
        self.clone()
    }

    fn report_progress(&self, _: Progress) -> Result {
        Ok(())
    }

    fn grow_volume(&self, _: VolumeId, _: u64) -> Result {
        Err(Error::Interrupted)
    }
}

#[test]
fn with_loop_a_raw_disk_is_not_moved_onto_sectors_that_would_enlarge_it() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(MIB).unwrap();
    let attached = Command::new("losetup").args(["--find", "--show", "--sector-size=4096"]).arg(file.path()).output();
    let device = String::from_utf8(attached.unwrap().stdout).unwrap().trim().to_owned();
    // The kernel defers the detach until the device is closed, so a failed test leaves nothing behind.
    let _open = File::open(&device).unwrap();
    assert!(Command::new("losetup").args(["--detach", &device]).status().unwrap().success());

    let [domain, san] = [1, 2].map(|id| DomainId(Uuid::from_u128(id)));
    let (disk, top, volumes) = (DiskId(Uuid::nil()), VolumeId(Uuid::nil()), Volumes::new("links".into()));
    volumes.register_store(Store { id: san, medium: Medium::Devices(vec![device.into()]), layout: Default::default() });
    let state_with = |content, allocation, bytes| {
        let (mut state, name, owner, wipe) = (State::default(), "db".to_owned(), DiskOwner::Nobody, false);
        state.disks.insert(disk, StoredDisk { name, content, domain, top: Some(top), shareable: false, wipe, owner });
        state
            .volumes
            .insert(top, StoredVolume { domain, disk, parent: None, allocation, bytes, extents: vec![], wipe });
        state
    };
    let unaligned = state_with(DiskContent::Data, Allocation::Sparse, 8_000_000);
    let error = JobExecutor { volumes: &volumes, permit: &unaligned }.check_move(disk, san).unwrap_err().to_string();
    assert!(error.contains("`quorate disk resize db 8MiB`"), "{error}");
    for state in [
        state_with(DiskContent::Data, Allocation::Sparse, 8 * MIB),
        state_with(DiskContent::Data, Allocation::Thin, 8_000_000),
        state_with(DiskContent::Iso, Allocation::Sparse, 8_000_000),
    ] {
        JobExecutor { volumes: &volumes, permit: &state }.check_sector_alignment(disk, san).unwrap();
    }
}

#[test]
fn a_result_of_another_size_or_format_fails_its_task() {
    let dir = tempfile::tempdir().unwrap();
    let (domain, disk, id) = (DomainId(Uuid::nil()), DiskId(Uuid::nil()), VolumeId(Uuid::nil()));
    let volumes = Volumes::new(dir.path().join("links"));
    volumes.register_store(Store {
        id: domain,
        medium: Medium::Directory(dir.path().to_owned()),
        layout: Default::default(),
    });
    let path = volumes.store(domain).unwrap().volume_file(id).unwrap();
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    for (allocation, script, expected) in [
        (Allocation::Thin, "qemu-img create -f qcow2 $0 8000000", "Ok"),
        (Allocation::Thin, "qemu-img create -f qcow2 $0 4M", "has 4194304 bytes instead of 8000000"),
        (Allocation::Thin, "qemu-img create -f raw $0 8000000", "is not a qcow2 image"),
        (Allocation::Sparse, "qemu-img create -f raw $0 8003584", "has 8003584 bytes instead of 8000000"),
        (Allocation::Sparse, "qemu-img create -f qcow2 $0 4M; truncate -s 8000000 $0", "Ok"),
    ] {
        assert!(Command::new("sh").args(["-ec", script]).arg(&path).output().unwrap().status.success());
        let (mut state, bytes) = (State::default(), 8_000_000);
        let volume = StoredVolume { domain, disk, parent: None, allocation, bytes, extents: vec![], wipe: false };
        state.volumes.insert(id, volume);
        let task = Task::Fill { volume: id, source: Source::Zeros };
        let result = JobExecutor { volumes: &volumes, permit: &state }.check_result(&task, &Default::default());
        assert!(format!("{result:?}").contains(expected), "{script}: {result:?}");
    }
}

#[test]
fn only_an_image_that_names_no_other_file_is_sealed() {
    let dir = tempfile::tempdir().unwrap();
    for (options, format, expected) in [
        ("", DiskFormat::Qcow2, "Ok"),
        ("-u -F raw -b other", DiskFormat::Qcow2, "has a backing file"),
        ("-o data_file=other", DiskFormat::Qcow2, "external data file"),
        ("-u -F raw -b other", DiskFormat::Raw, "Ok"),
    ] {
        let script = format!("qemu-img create -q -f qcow2 {options} image 1M");
        assert!(Command::new("sh").args(["-c", &script]).current_dir(dir.path()).status().unwrap().success());
        let result = check_standalone(&Layer { path: dir.path().join("image"), format });
        assert!(format!("{result:?}").contains(expected), "{script}: {result:?}");
    }
}

//! A repository in a temporary directory, and workers that use it.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use backup_protocol::*;
use nix::mount::{MntFlags, umount2};
use nix::sched::{CloneFlags, unshare};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tempfile::TempDir;

pub(crate) const MIB: u64 = 1 << 20;

pub(crate) struct Fixture {
    directory: TempDir,
    pub environment: Vec<(String, String)>,
}

pub(crate) struct Worker(pub Child);

impl Fixture {
    pub(crate) fn new() -> Self {
        let fixture = Self { directory: TempDir::new().unwrap(), environment: Vec::new() };
        fixture.run(Operation::Create).unwrap();
        fixture
    }

    /// Moves the calling thread to its own mount namespace. Its mounts are shared, as on a host with systemd.
    pub(crate) fn in_mount_namespace() -> Self {
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        let fixture = Self::new();
        fixture.shell("mount --make-rprivate /; mount -t tmpfs tmpfs /run; mount --make-rshared /");
        fixture
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path(name)).unwrap()
    }

    #[track_caller]
    pub(crate) fn shell(&self, script: &str) -> String {
        let output = Command::new("bash").args(["-ec", script]).current_dir(&self.directory).output().unwrap();
        assert!(output.status.success(), "{script}\n{output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub(crate) fn write_random(&self, name: &str, offset: u64, length: u64) {
        let mut data = vec![0; length as usize];
        StdRng::seed_from_u64(offset ^ length.rotate_left(32)).fill_bytes(&mut data);
        let file = File::options().write(true).create(true).truncate(false).open(self.path(name)).unwrap();
        file.write_all_at(&data, offset).unwrap();
    }

    pub(crate) fn start(&self, operation: Operation) -> Worker {
        let access =
            Access { location: Location::Directory(self.path("repository")), key: Secret("k".into()), cache: None };
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-backup"));
        command.envs(self.environment.clone()).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut worker = Worker(command.spawn().unwrap());
        let lines = format!("{}\n{COMMIT_LINE}\n", serde_json::to_string(&Request { access, operation }).unwrap());
        worker.0.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
        worker
    }

    pub(crate) fn run(&self, operation: Operation) -> Result<Response, Failure> {
        match self.start(operation).outcome() {
            Message::Done(response) => Ok(response),
            Message::Failed(failure) => Err(failure),
            other => panic!("{other:?}"),
        }
    }

    /// Backs up raw images, whose names become the ids of the disks.
    pub(crate) fn backup(&self, images: &[&str]) -> String {
        match self.try_backup(images, None) {
            Ok(Response::Stored(stored)) => stored.info.id,
            other => panic!("{other:?}"),
        }
    }

    /// With `qcow2_bytes`, the images are qcow2 images of that virtual size.
    pub(crate) fn try_backup(&self, images: &[&str], qcow2_bytes: Option<u64>) -> Result<Response, Failure> {
        let (site, vm_id, vm_name, consistency) = ("s".into(), "v".into(), "v".into(), "stopped".into());
        let label = Label { site, vm_id, vm_name, at_ms: 1_700_000_000_000, consistency, schedule: None };
        let (mut disks, mut sources) = (Vec::new(), Vec::new());
        for &name in images {
            let path = self.path(name);
            let size_bytes = qcow2_bytes.unwrap_or(path.metadata().unwrap().len());
            disks.push(ManifestDisk { id: name.into(), name: name.into(), size_bytes });
            sources.push(DiskInput {
                chain: vec![InputLayer { path, qcow2: qcow2_bytes.is_some() }],
                changed_layers: None,
            });
        }
        let manifest = Manifest { label, disks, definition: serde_json::json!({}) };
        self.run(Operation::Backup(Box::new(BackupOrder { manifest, sources, parent: None, recheck: None })))
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = umount2(&self.path("mnt"), MntFlags::MNT_DETACH);
    }
}

impl Worker {
    /// Waits for the result or for the mount, and closes the worker's output.
    pub(crate) fn outcome(&mut self) -> Message {
        let lines = BufReader::new(self.0.stdout.take().unwrap()).lines();
        let mut messages = lines.map(|line| serde_json::from_str(&line.unwrap()).unwrap());
        messages.find(|message| !matches!(message, Message::Progress { .. } | Message::ReadComplete)).unwrap()
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[track_caller]
pub(crate) fn assert_fails(result: Result<Response, Failure>, kind: FailureKind, text: &str) {
    assert!(result.as_ref().is_err_and(|failure| failure.kind == kind && failure.message.contains(text)), "{result:?}");
}

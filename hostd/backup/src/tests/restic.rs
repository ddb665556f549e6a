//! Runs Debian's restic on a fixture's repository.

use std::process::Command;

use backup_protocol::{Location, Stored};

use super::fixture::{Disk, Fixture, KEY};

impl Fixture {
    /// Runs a bash script in which `restic` needs no options. Returns its output.
    #[track_caller]
    pub(crate) fn shell(&self, script: &str) -> String {
        let mut command = Command::new("bash");
        command.args(["-ec", script]).current_dir(self.directory.path());
        command.env_clear().env("PATH", "/usr/bin:/bin").env("RESTIC_PASSWORD", KEY);
        // A new cache makes restic read the repository's own files.
        let cache = tempfile::tempdir().unwrap();
        command.env("RESTIC_CACHE_DIR", cache.path());
        match &self.access.location {
            Location::Directory(root) => command.env("RESTIC_REPOSITORY", root),
            Location::Nfs { export, .. } => command.env("RESTIC_REPOSITORY", export.split_once(':').unwrap().1),
            Location::S3(s3) => command
                .env("RESTIC_REPOSITORY", format!("s3:{}", s3.url))
                .env("AWS_DEFAULT_REGION", &s3.region)
                .env("AWS_ACCESS_KEY_ID", &s3.access_key_id)
                .env("AWS_SECRET_ACCESS_KEY", &s3.secret_access_key.0),
            Location::Configured(..) => unreachable!(),
        };
        let output = command.output().unwrap();
        let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.success(), "{script}\n{stdout}\n{}", String::from_utf8_lossy(&output.stderr));
        stdout
    }

    /// Runs exactly the commands of the backup's README, and compares the images with the model.
    #[track_caller]
    pub(crate) fn assert_restic_restores(&self, backup: &Stored, disks: &[&Disk]) {
        let readme = self.shell(&format!("restic --no-lock dump {} /README", backup.info.id));
        let commands: Vec<&str> = readme.lines().filter(|line| line.starts_with("    ")).collect();
        self.shell(&format!("SNAPSHOT={}\n{}", backup.info.id, commands.join("\n")));
        for disk in disks {
            let image = std::fs::read(self.directory.path().join(format!("{}.raw", disk.id))).unwrap();
            assert!(image == *disk.bytes, "restic restored disk {} differently", disk.id);
        }
    }

    #[track_caller]
    pub(crate) fn assert_restic_check_passes(&self) {
        assert!(self.shell("restic --no-lock check --read-data").contains("no errors were found"));
    }
}

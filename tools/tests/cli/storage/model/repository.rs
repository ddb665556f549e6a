//! Backups of `db` in a repository, between the other steps of the model.

use rand::RngExt;

use super::verify::assert_same;
use super::{DISKS, World};
use crate::backup::{add_repository, read_with_restic};
use crate::site::until;

impl World {
    /// Makes incremental backups with disturbed jobs between them, and restores one. The repository is then removed,
    /// because other steps move the VM to another site or lose the log.
    pub(super) fn use_repository(&mut self) {
        self.dir.sh("rm -rf vault");
        add_repository(&self.dir, &self.sites[0]);
        // A preallocated disk keeps its checkpoint only for a schedule. This one never runs during the test.
        let time = self.dir.sh("date -u -d '+12 hours' +%H:%M");
        self.sites[0].ok(&format!("backup schedule create idle --vm db --daily {} --zone UTC --keep 1", time.trim()));
        let mut backups = Vec::new();
        for _ in 0..3 {
            self.stop_guest();
            self.write_vm();
            let id = self.sites[0].json("backup create db")["stored"]["id"].as_str().unwrap().to_owned();
            backups.push((id, self.content()));
            self.wait_for_checkpoints(1);
            let steps: [fn(&mut World); 5] =
                [World::restore, World::resize, World::move_disk, World::take_snapshot, World::delete_snapshot];
            steps[self.random.random_range(0..steps.len())](self);
        }
        for (id, content) in &backups {
            for (disk, expected) in DISKS.iter().zip(content) {
                let actual = read_with_restic(&self.dir, &self.sites[0], id, disk);
                assert_same(&format!("disk {disk} of backup {id}"), &actual, expected);
            }
        }
        self.stop_guest();
        // A canceled move leaves a disk on two domains, which a restore rejects.
        DISKS.iter().for_each(|disk| drop(self.run(&format!("disk move {disk} {}", self.domain_of(disk)))));
        let (id, content) = backups.swap_remove(self.random.random_range(0..backups.len()));
        // After a failure, either all disks are restored or none.
        if self.run_job(&format!("backup restore db --backup {id} --overwrite"))
            || DISKS.map(|disk| self.read_disk(disk)) == content
        {
            self.disks.extend(DISKS.map(str::to_owned).into_iter().zip(content));
        }
        self.sites[0].ok("backup schedule delete idle");
        self.run("repository delete vault");
        self.wait_for_checkpoints(0);
    }

    fn wait_for_checkpoints(&self, count: usize) {
        until("the unused checkpoints are merged", || {
            self.sites[0].snapshots("db").iter().filter(|name| name.starts_with("backup-")).count() == count
                && self.sites[0].json("job list")["items"] == serde_json::json!([])
        });
    }
}

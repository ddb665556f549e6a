//! Steps with the snapshots of `db`.

use rand::RngExt;
use rand::seq::IteratorRandom;

use super::verify::assert_same;
use super::{Content, DISKS, Snapshot, World};

const MAX_SNAPSHOTS: usize = 3;
const BEFORE_PREVIEW: &str = "before-preview";

impl World {
    /// Takes one if there is none.
    pub(super) fn any_snapshot(&mut self) -> String {
        loop {
            match self.snapshots.keys().filter(|name| *name != BEFORE_PREVIEW).choose(&mut self.random) {
                Some(name) => return name.clone(),
                None => self.take_snapshot(),
            }
        }
    }

    fn record_snapshot(&mut self, name: &str, has_memory: bool) {
        if self.is_running {
            self.follow_guest(&self.read_snapshot(DISKS[0], name));
        }
        self.snapshots.insert(name.to_owned(), Snapshot { content: self.content(), has_memory });
    }

    fn set_content(&mut self, content: Content) {
        self.disks.extend(DISKS.map(str::to_owned).into_iter().zip(content));
    }

    pub(super) fn take_snapshot(&mut self) {
        if self.snapshots.len() > MAX_SNAPSHOTS {
            self.delete_snapshot();
        }
        self.write_vm();
        self.maybe_start_guest();
        let name = self.new_name("s");
        if self.run_job(&format!("snapshot create db {name}")) || self.has_snapshot(&name) {
            self.record_snapshot(&name, false);
        }
        self.write_vm();
    }

    pub(super) fn delete_snapshot(&mut self) {
        let name = self.any_snapshot();
        self.maybe_start_guest();
        if self.run_job(&format!("snapshot delete db {name}")) || !self.has_snapshot(&name) {
            self.snapshots.remove(&name);
        }
    }

    /// `verb` is `restore` or `preview`.
    fn revert(&mut self, verb: &str) {
        let name = self.any_snapshot();
        self.stop_guest();
        let Snapshot { content, has_memory } = &self.snapshots[&name];
        let (content, option) = (content.clone(), if *has_memory { " --without-memory" } else { "" });
        let is_done = self.run_job(&format!("snapshot {verb} db {name}{option}"));
        if verb == "preview" && (is_done || self.has_snapshot(BEFORE_PREVIEW)) {
            self.record_snapshot(BEFORE_PREVIEW, false);
        }
        // After a failure, either all disks are restored or none.
        if is_done || DISKS.map(|disk| self.read_disk(disk)) == content {
            self.set_content(content);
        }
        self.write_vm();
    }

    pub(super) fn restore(&mut self) {
        self.revert("restore");
    }

    pub(super) fn preview(&mut self) {
        if self.snapshots.contains_key(BEFORE_PREVIEW) {
            self.end_preview();
        }
        self.revert("preview");
    }

    pub(super) fn end_preview(&mut self) {
        while !self.snapshots.contains_key(BEFORE_PREVIEW) {
            self.revert("preview");
        }
        let before = self.snapshots.remove(BEFORE_PREVIEW).unwrap();
        if self.random.random() {
            self.maybe_start_guest();
            self.run("snapshot commit db");
        } else {
            self.stop_guest();
            self.run("snapshot undo db");
            self.set_content(before.content);
        }
    }

    /// A resumed guest halts unless its disk matches its memory.
    pub(super) fn resume_snapshot(&mut self) {
        self.start_guest();
        let name = self.new_name("m");
        self.run(&format!("snapshot create db {name} --memory"));
        self.record_snapshot(&name, true);
        self.stop_guest();
        self.write_vm();
        self.run(&format!("snapshot restore db {name}"));
        self.set_content(self.snapshots[&name].content.clone());
        self.start_guest();
    }

    /// Updates the backup from any snapshot to any other. Only the right base may be accepted.
    pub(super) fn back_up(&mut self) {
        for _ in 0..2 {
            let (to, mut since) = (self.any_snapshot(), self.any_snapshot());
            let mut line = format!("disk download a backup --snapshot {to}");
            if let Some((base, _)) = &self.backup {
                if self.random.random() {
                    since.clone_from(base);
                }
                line += &format!(" --since {since}");
            }
            if self.try_run(&line).is_ok() {
                self.backup = Some((to.clone(), self.snapshots[&to].content[0].clone()));
            }
            let (base, expected) = self.backup.as_ref().expect("a full backup succeeds");
            assert_same("the backup", &std::fs::read(self.dir.path("backup")).unwrap(), expected);
            if !self.snapshots.contains_key(base) {
                self.dir.sh("rm backup*");
                self.backup = None;
            }
        }
    }
}

//! Steps with single disks.

use rand::seq::IteratorRandom;
use rand::{Rng, RngExt};

use super::{DISKS, DOMAINS, GUEST, MIB, Owner, World, guest};

/// Bounds the time that a verification takes.
const MAX_OTHER_DISKS: usize = 6;

impl World {
    /// Writes a random range of each disk with qemu-io. The boot sector and the guest's counters stay intact.
    pub(super) fn write(&mut self, disks: &[&str]) {
        let mut domains = self.sites[0].names("storage");
        domains.retain(|domain| DOMAINS.contains(&domain.as_str()));
        // In maintenance no background merge can begin during the write.
        domains.iter().for_each(|domain| drop(self.run(&format!("storage maintenance {domain}"))));
        for disk in disks {
            let content = self.disks.get_mut(*disk).unwrap();
            let start = self.random.random_range(1024..content.len() - 4) | 4;
            let limit = guest::counters().find(|at| *at > start).unwrap_or(usize::MAX).min(content.len());
            let end = limit.min(start + self.random.random_range(1..600_000));
            let value = if self.random.random_ratio(1, 4) { 0 } else { self.random.random() };
            let how = if value == 0 { "-z".to_owned() } else { format!("-P {value}") };
            let command = format!("write {how} {start} {}", end - start);
            println!("qemu-io {disk}: {command}");
            self.sites[0].qemu_io(disk, &command);
            content[start..end].fill(value);
        }
        domains.iter().for_each(|domain| drop(self.run(&format!("storage activate {domain}"))));
    }

    /// Writes the disks of `db` and one other, unless the guest is running.
    pub(super) fn write_vm(&mut self) {
        if !self.is_running {
            let other = self.any_writable_disk();
            self.write(&[DISKS[0], DISKS[1], &other]);
        }
    }

    pub(super) fn resize(&mut self) {
        self.maybe_start_guest();
        let disk = self.any_writable_disk();
        let bytes = self.disks[&disk].len() + MIB;
        let is_done = self.run_job(&format!("disk resize {disk} +1MiB"));
        if is_done || self.sites[0].json(&format!("disk show {disk}"))["item"]["bytes"] == bytes {
            self.disks.get_mut(&disk).unwrap().resize(bytes, 0);
        }
    }

    /// Records that the disk `copy` has the current content of `source`.
    pub(super) fn record_copy(&mut self, source: &str, copy: &str, owner: Owner) {
        if self.is_running && source == DISKS[0] {
            self.follow_guest(&self.read_disk(copy));
        }
        self.add_disk(copy, owner, self.disks[source].clone());
    }

    pub(super) fn copy_disk(&mut self) {
        self.limit_disks();
        self.maybe_start_guest();
        let (disk, copy, domain) = (self.any_disk(), self.new_name("copy"), self.any_domain());
        let option = if self.random.random() { " --preallocated" } else { "" };
        if self.run_job(&format!("disk copy {disk} {copy} --storage {domain}{option}")) || self.has_disk(&copy) {
            self.record_copy(&disk, &copy, Owner::Itself);
        }
    }

    /// A failed live move leaves the disk split over both domains for the next steps.
    pub(super) fn move_disk(&mut self) {
        self.maybe_start_guest();
        let disk = self.any_disk();
        let target = DOMAINS[usize::from(self.domain_of(&disk) == DOMAINS[0])];
        if self.run_job(&format!("disk move {disk} {target}")) {
            assert_eq!(self.domain_of(&disk), target);
        }
    }

    /// Writes the raw file `name`, with a hole at each end.
    fn random_image(&mut self, name: &str) -> Vec<u8> {
        let mut content = vec![0; MIB];
        let start = self.random.random_range(1..MIB - 100_000);
        self.random.fill_bytes(&mut content[start..start + 100_000]);
        std::fs::write(self.dir.path(name), &content).unwrap();
        content
    }

    pub(super) fn upload(&mut self) {
        self.limit_disks();
        let (content, name, domain) = (self.random_image("image.raw"), self.new_name("upload"), self.any_domain());
        let format = ["raw", "qcow2", "qcow2 -c", "vmdk"][self.random.random_range(0..4)];
        self.dir.sh(&format!("qemu-img convert -f raw -O {format} image.raw {name}"));
        self.run(&format!("disk upload {name} --storage {domain}"));
        self.add_disk(&name, Owner::Itself, content);
    }

    /// Two VMs adopt the same file, and each then writes its own disk.
    pub(super) fn adopt(&mut self) {
        self.limit_disks();
        let file = self.new_name("images/golden");
        let (content, domain) = (self.random_image(&file), self.any_domain());
        let disks = [self.new_name("old"), self.new_name("old")].map(|vm| {
            self.run(&format!("vm create {vm} {GUEST} --disk id=root,path=~/{file}"));
            self.run(&format!("disk adopt {vm} --storage {domain}"));
            self.add_disk(&format!("{vm}-root"), Owner::Vm(vm.clone()), content.clone());
            format!("{vm}-root")
        });
        self.dir.sh(&format!("rm {file}"));
        self.stop_guest();
        self.write(&[&disks[0], &disks[1]]);
    }

    /// A disk leaves its VM by a detach or a restore, and then outlives that VM and one that borrows it.
    pub(super) fn lend_disk(&mut self) {
        self.limit_disks();
        let (owner, borrower, file) = (self.new_name("owner"), self.new_name("rescue"), self.new_name("images/data"));
        let (content, disk) = (self.random_image(&file), format!("{owner}-data"));
        for vm in [&owner, &borrower] {
            self.run(&format!("vm create {vm} {GUEST} --size 1MiB --storage one"));
        }
        self.run(&format!("snapshot create {owner} before"));
        self.run(&format!("vm hotplug {owner} --disk id=data,path=~/{file} --no-wait"));
        self.run(&format!("disk adopt {owner} --storage two"));
        self.dir.sh(&format!("rm {file}"));
        let by_detach = self.random.random();
        self.run(&if by_detach {
            format!("disk detach {disk} {owner}")
        } else {
            format!("snapshot restore {owner} before")
        });
        self.run(&format!("disk attach {disk} {borrower}"));
        for vm in [&owner, &borrower] {
            self.run(&format!("vm delete {vm}"));
        }
        self.add_disk(&disk, Owner::Itself, content);
    }

    /// Deletes a disk, a VM other than `db`, or a template, whose thin clones must stay readable.
    pub(super) fn delete_something(&mut self) {
        let Some((disk, owner)) = self.owners.iter().choose(&mut self.random) else { return };
        let (disk, owner) = (disk.clone(), owner.clone());
        self.run(&match &owner {
            Owner::Itself => format!("disk delete {disk}"),
            Owner::Vm(vm) => format!("vm delete {vm}"),
            Owner::Template(template) => format!("template delete {template}"),
        });
        self.owners.retain(|name, other| if owner == Owner::Itself { *name != disk } else { *other != owner });
        self.disks.retain(|name, _| DISKS.contains(&name.as_str()) || self.owners.contains_key(name));
    }

    pub(super) fn limit_disks(&mut self) {
        while self.owners.len() > MAX_OTHER_DISKS {
            self.delete_something();
        }
    }
}

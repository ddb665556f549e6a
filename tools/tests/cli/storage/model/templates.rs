//! Steps with templates, clones and pools.

use rand::RngExt;
use rand::seq::IteratorRandom;

use super::{DISKS, Owner, World};
use crate::site::until;

impl World {
    fn any_storage_option(&mut self) -> String {
        if self.random.random() { format!(" --storage {}", self.any_domain()) } else { String::new() }
    }

    /// Copies `db`, or one of its snapshots, into disks whose names begin with `prefix`.
    fn duplicate(&mut self, line: &str, prefix: &str, owner: &Owner) {
        self.limit_disks();
        let snapshot = self.random.random::<bool>().then(|| self.any_snapshot());
        self.maybe_start_guest();
        let source = snapshot.as_ref().map_or(String::new(), |name| format!(" --snapshot {name}"));
        let line = format!("{line}{source}{}", self.any_storage_option());
        if !self.run_job(&line) && !self.has_disk(&format!("{prefix}-{}", DISKS[0])) {
            return;
        }
        for (index, disk) in DISKS.into_iter().enumerate() {
            let copy = format!("{prefix}-{disk}");
            match &snapshot {
                Some(name) => self.add_disk(&copy, owner.clone(), self.snapshots[name].content[index].clone()),
                None => self.record_copy(disk, &copy, owner.clone()),
            }
        }
        self.write_vm();
    }

    pub(super) fn create_template(&mut self) {
        let name = self.new_name("t");
        self.duplicate(&format!("template create db {name}"), &format!("{name}.1"), &Owner::Template(name));
    }

    pub(super) fn clone_vm(&mut self) {
        let name = self.new_name("clone");
        self.duplicate(&format!("vm clone db {name}"), &name, &Owner::Vm(name.clone()));
    }

    /// Creates one if there is none.
    fn any_template(&mut self) -> String {
        self.limit_disks();
        loop {
            let owners = self.owners.values();
            let names = owners.filter_map(|owner| if let Owner::Template(name) = owner { Some(name) } else { None });
            match names.choose(&mut self.random) {
                Some(name) => return name.clone(),
                None => self.create_template(),
            }
        }
    }

    fn record_instance(&mut self, template: &str, vm: &str) -> [String; 2] {
        DISKS.map(|disk| {
            self.record_copy(&format!("{template}.1-{disk}"), &format!("{vm}-{disk}"), Owner::Vm(vm.to_owned()));
            format!("{vm}-{disk}")
        })
    }

    pub(super) fn clone_template(&mut self) {
        let (template, vm) = (self.any_template(), self.new_name("instance"));
        let full = if self.random.random_ratio(1, 3) { " --full" } else { "" };
        let line = format!("vm create {vm} --template {template}{full}{}", self.any_storage_option());
        self.run(&line);
        let disks = self.record_instance(&template, &vm);
        self.stop_guest();
        self.write(&[&disks[0], &disks[1]]);
    }

    /// A VM of a stateless pool runs and stops, and then has the content of its template again.
    pub(super) fn use_pool(&mut self) {
        let (template, pool) = (self.any_template(), self.new_name("pool"));
        self.run(&format!("pool set {pool} --template {template} --size 1 --stateless"));
        let mut vm = String::new();
        until("the pool has a VM", || self.sites[0].try_to(&format!("pool take {pool}")).map(|name| vm = name).is_ok());
        let disks = self.record_instance(&template, &vm);
        until("the guest writes", || self.read_disk(&disks[0]) != self.disks[&disks[0]]);
        self.run(&format!("vm stop {vm} --power-off --wait"));
        until("the VM is free again", || self.sites[0].json("pool list")["items"][0]["vms"][&vm] == false);
        self.run(&format!("pool delete {pool}"));
    }
}

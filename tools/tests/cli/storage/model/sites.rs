//! Steps in which domains leave a site, or a site loses its log.

use rand::RngExt;
use rand::seq::SliceRandom;

use super::{DISKS, DOMAINS, World};
use crate::site::until;

impl World {
    /// Finishes failed moves as the error of the detach advises.
    fn detach(&mut self, domain: &str) {
        while let Err(error) = self.try_run(&format!("storage detach {domain}")) {
            let advice = error.split('`').find_map(|part| part.strip_prefix("quorate disk move ")).expect(&error);
            self.run(&format!("disk move {advice}"));
        }
    }

    fn import(&mut self, domain: &str) {
        println!("{}", self.run(&format!("storage import {domain} --shared ~/{domain}")));
    }

    fn hand_over(&mut self, domains: &[&str]) {
        println!("{domains:?} go to the other site");
        for domain in domains {
            self.detach(domain);
            self.run(&format!("storage remove {domain}"));
        }
        self.sites.swap(0, 1);
        domains.iter().for_each(|domain| self.import(domain));
    }

    fn shuffled_domains(&mut self) -> [&'static str; 2] {
        let mut domains = DOMAINS;
        domains.shuffle(&mut self.random);
        domains
    }

    /// The site that the domains leave keeps its list of snapshots, which is outdated when they return.
    pub(super) fn change_site(&mut self) {
        self.stop_guest();
        let domains = self.shuffled_domains();
        self.hand_over(&domains);
    }

    /// One of the VM's domains visits the other site, which deletes a snapshot and writes a disk.
    pub(super) fn lend_domain(&mut self) {
        let snapshot = self.any_snapshot();
        self.stop_guest();
        let disk = DISKS[self.random.random_range(0..DISKS.len())];
        let domain = self.domain_of(disk);
        // A split disk would leave the domain during the detach.
        self.run(&format!("disk move {disk} {domain}"));
        self.hand_over(&[&domain]);
        self.run(&format!("snapshot delete db {snapshot}"));
        self.snapshots.remove(&snapshot);
        self.write(&[disk]);
        self.hand_over(&[&domain]);
    }

    /// An administrator moves the disks that are listed on a domain away, and replaces the domain with an empty one.
    pub(super) fn retire_domain(&mut self) {
        self.stop_guest();
        let [old, other] = self.shuffled_domains();
        for disk in self.disks.keys().filter(|disk| self.domain_of(disk) == old) {
            self.run(&format!("disk move {disk} {other}"));
        }
        self.detach(old);
        self.run(&format!("storage remove {old}"));
        self.dir.sh(&format!("rm -r {old}/quorate"));
        self.run(&format!("storage add {old} --shared ~/{old}"));
    }

    /// A recovery that loses nothing.
    pub(super) fn recover(&mut self) {
        self.stop_guest();
        self.sites[0].recover();
        DOMAINS.iter().for_each(|domain| drop(self.run(&format!("storage activate {domain}"))));
    }

    /// The site continues from an old copy of its log, with or without `site recover`, and imports its domains again.
    pub(super) fn lose_log(&mut self) {
        self.limit_disks();
        self.stop_guest();
        let copy = self.new_name("state");
        self.sites[0].save_state(&copy);
        let snapshots: Vec<_> = self.snapshots.keys().cloned().collect();
        while self.snapshots.keys().all(|name| snapshots.contains(name)) {
            self.take_snapshot();
        }
        self.clone_vm();
        self.stop_guest();
        // The detach brings the domains' metadata up to date.
        DOMAINS.iter().for_each(|domain| self.detach(domain));
        self.sites[0].restore_state(&copy);
        println!("the state directory is restored");
        if self.random.random() {
            println!("quorate site recover");
            self.sites[0].recover();
        } else {
            self.sites[0].restart();
            until("the old log is noticed", || self.sites[0].ok("status").contains("newer than this site's log"));
        }
        DOMAINS.iter().for_each(|domain| drop(self.run(&format!("storage remove {domain} --force"))));
        self.shuffled_domains().iter().for_each(|domain| self.import(domain));
    }
}

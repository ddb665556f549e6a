//! Seeded random commands against two real sites, and a model that knows the bytes of every disk, snapshot and
//! template. After each step all of them are read and compared.
//!
//! The VM `db` has the disks `a` and `b`, and is the source of all snapshots, templates and clones. qemu-io writes to
//! disks that are not in use, and the guest in `jepsen/lab/domains/writer.s` writes to `a`. Jobs are disturbed at random
//! (`jobs.rs`). `QUORATE_MODEL_SEEDS=FIRST..END` runs other seeds, with more steps each, and
//! `QUORATE_MODEL_STEPS=move_disk,restore` limits those to the named steps.

mod disks;
mod guest;
mod jobs;
mod repository;
mod sites;
mod snapshots;
mod templates;
mod verify;

use std::collections::BTreeMap;
use std::panic::catch_unwind;
use std::time::Instant;

use rand::rngs::StdRng;
use rand::seq::{IteratorRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::guests::GUEST;
use crate::site::{Host, TestDir, TestMount};

const MIB: usize = 1 << 20;
const DISKS: [&str; 2] = ["a", "b"];
const DOMAINS: [&str; 2] = ["one", "two"];
const DOMAIN_MIB: u32 = 256;

/// The content of [`DISKS`].
type Content = [Vec<u8>; 2];

struct Snapshot {
    content: Content,
    has_memory: bool,
}

/// What is deleted to delete a disk other than [`DISKS`].
#[derive(Clone, PartialEq)]
enum Owner {
    Itself,
    Vm(String),
    Template(String),
}

struct World {
    random: StdRng,
    /// The first has the domains.
    sites: [Host; 2],
    /// Every disk of the site by name, including those of templates.
    disks: BTreeMap<String, Vec<u8>>,
    owners: BTreeMap<String, Owner>,
    snapshots: BTreeMap<String, Snapshot>,
    /// The snapshot and the content of the backup of disk `a`.
    backup: Option<(String, Vec<u8>)>,
    is_running: bool,
    names_used: u32,
    /// One for each domain, in a test that may run guests and fill domains; otherwise empty.
    file_systems: Vec<TestMount>,
    dir: TestDir,
}

impl World {
    fn new(seed: u64, privileged: bool) -> World {
        let dir = TestDir::new();
        let mounted = DOMAINS.iter().filter(|_| privileged);
        let file_systems = mounted.map(|domain| TestMount::tmpfs(&dir, domain, DOMAIN_MIB)).collect();
        let sites = [dir.site("first"), dir.site("second")];
        for domain in DOMAINS {
            sites[0].ok(&format!("storage add {domain} --shared ~/{domain}"));
        }
        dir.sh("truncate -s 6M writer.raw");
        sites[0].ok("disk upload writer.raw --name a --storage one");
        sites[0].ok("disk create b --size 1MiB --storage two --preallocated");
        sites[0].ok(&format!("vm create db {GUEST} --disk id=a,path=disk:a --disk id=b,path=disk:b"));
        let content = [std::fs::read(dir.path("writer.raw")).unwrap(), vec![0; MIB]];
        World {
            random: StdRng::seed_from_u64(seed),
            sites,
            disks: DISKS.map(str::to_owned).into_iter().zip(content).collect(),
            owners: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            backup: None,
            is_running: false,
            names_used: 0,
            file_systems,
            dir,
        }
    }

    fn is_privileged(&self) -> bool {
        !self.file_systems.is_empty()
    }

    /// Names are never reused, because a site keeps the definitions of VMs and templates whose domains have left.
    fn new_name(&mut self, prefix: &str) -> String {
        self.names_used += 1;
        format!("{prefix}{}", self.names_used)
    }

    fn content(&self) -> Content {
        DISKS.map(|disk| self.disks[disk].clone())
    }

    fn add_disk(&mut self, name: &str, owner: Owner, content: Vec<u8>) {
        self.disks.insert(name.to_owned(), content);
        self.owners.insert(name.to_owned(), owner);
    }

    fn any_domain(&mut self) -> &'static str {
        DOMAINS[self.random.random_range(0..DOMAINS.len())]
    }

    /// One of [`DISKS`] at least every second time, because only they have snapshots and a guest.
    fn any_disk(&mut self) -> String {
        match self.random.random() {
            true => DISKS[self.random.random_range(0..DISKS.len())].to_owned(),
            false => self.disks.keys().choose(&mut self.random).unwrap().clone(),
        }
    }

    fn any_writable_disk(&mut self) -> String {
        let disk = self.any_disk();
        if matches!(self.owners.get(&disk), Some(Owner::Template(_))) { DISKS[0].to_owned() } else { disk }
    }

    fn domain_of(&self, disk: &str) -> String {
        self.sites[0].json(&format!("disk show {disk}"))["item"]["storage"].as_str().unwrap().to_owned()
    }
}

type ModelAction = (&'static str, fn(&mut World));

macro_rules! steps {
    ($($name:ident),* $(,)?) => { &[$((stringify!($name), World::$name)),*] };
}

/// Steps within one site. In a privileged test they also run with the guest up, and on full domains.
const JOB_STEPS: &[ModelAction] = steps![
    take_snapshot,
    take_snapshot,
    delete_snapshot,
    restore,
    preview,
    end_preview,
    resize,
    copy_disk,
    move_disk,
    move_disk,
    create_template,
    clone_template,
    clone_vm,
    delete_something,
    retire_domain,
];
const OFFLINE_STEPS: &[ModelAction] =
    steps![back_up, back_up, use_repository, upload, adopt, lend_disk, change_site, lend_domain, recover, lose_log];
const GUEST_STEPS: &[ModelAction] = steps![resume_snapshot, use_pool];

fn run_seed(seed: u64, privileged: bool, steps: &[ModelAction]) {
    let (mut world, mut steps) = (World::new(seed, privileged), steps.to_vec());
    steps.shuffle(&mut world.random);
    let began = Instant::now();
    for (name, step) in steps {
        println!("seed {seed}, after {} s: {name}", began.elapsed().as_secs());
        step(&mut world);
        world.verify();
    }
    world.stop_guest();
    world.verify();
    world.verify_no_leak();
}

/// Without `QUORATE_MODEL_SEEDS`, runs one seed with the `brief` steps.
fn run_seeds(privileged: bool, brief: &[ModelAction], all: &[ModelAction]) {
    let Ok(seeds) = std::env::var("QUORATE_MODEL_SEEDS") else { return run_seed(0, privileged, brief) };
    let (first, end) = seeds.split_once("..").expect("QUORATE_MODEL_SEEDS=FIRST..END");
    let seeds = first.parse::<u64>().unwrap()..end.parse().unwrap();
    let only = std::env::var("QUORATE_MODEL_STEPS").ok();
    let is_chosen = |(name, _): &ModelAction| only.as_ref().is_none_or(|only| only.split(',').any(|it| it == *name));
    let steps: Vec<_> = all.iter().copied().filter(is_chosen).collect();
    let steps = steps.repeat(if only.is_some() { 6 } else { 2 });
    let (minutes, began) = (std::env::var("QUORATE_MODEL_MINUTES").ok().filter(|it| !it.is_empty()), Instant::now());
    let seconds = minutes.map_or(u64::MAX, |it| 60 * it.parse::<u64>().expect("QUORATE_MODEL_MINUTES=NUMBER"));
    let seeds = seeds.take_while(|_| began.elapsed().as_secs() < seconds);
    let failed: Vec<_> = seeds.filter(|seed| catch_unwind(|| run_seed(*seed, privileged, &steps)).is_err()).collect();
    assert!(failed.is_empty(), "seeds {failed:?} failed");
}

#[test]
fn every_object_reads_what_the_model_has() {
    let brief: &[ModelAction] =
        steps![take_snapshot, delete_snapshot, end_preview, clone_template, back_up, lend_domain, lose_log];
    run_seeds(false, brief, &[JOB_STEPS, OFFLINE_STEPS].concat());
}

#[test]
fn with_kvm_with_tmpfs_every_object_reads_what_the_model_has_with_a_guest_and_full_domains() {
    let brief: &[ModelAction] = steps![take_snapshot, move_disk, resize, copy_disk, clone_vm];
    run_seeds(true, brief, &[JOB_STEPS, GUEST_STEPS, OFFLINE_STEPS].concat());
}

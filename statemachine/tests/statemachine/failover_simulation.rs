//! Three sites with the real rules share a repository. Their steps interleave at random, reads and writes of claims are
//! delayed, jobs and backups fail, and sites lose power. A disk's content is the number of the guest's last write.

use std::collections::{BTreeMap, BTreeSet};

use statemachine::backup::{self, BackupOutcome, ClaimFile, ObservedClaims, RecoveryPoint, ReplicaRole, StandbyChange};
use statemachine::command::{
    Actor, BackupCommand, BackupReport, Command, HostFacts, SavedDisk, SavedReplica, SavedVm, StandbyCommand,
    StorageCommand, StorageReport,
};
use statemachine::decide::SiteRestore;
use statemachine::ids::{BootId, HostId, SiteId, VmId};
use statemachine::state::{Desired, ExitReason, Fingerprint, GuestStatus, RunStrategy, VmSpec};
use statemachine::storage::{Allocation, Consistency, DiskId, MIB, Outcome, Source, Task, VolumeId, background_tasks};
use statemachine::{State, planner};
use uuid::Uuid;

use crate::cluster::{Cluster, boot};
use crate::escalation::site::{DEFAULT, NAS, Site, blank_disk, define};
use crate::samples::backup::{repository, stored};

const HOST: HostId = HostId(1);
const VAULT: &str = "vault";
const STEPS: u64 = 9;

struct Member {
    cluster: Cluster,
    is_on: bool,
    /// A read of the repository that the site has not acted on, with the boots before it.
    read: Option<(BTreeSet<BootId>, BTreeSet<ClaimFile>)>,
    unwritten: (Vec<ClaimFile>, Vec<ClaimFile>),
}

struct Backup {
    site: SiteId,
    point: RecoveryPoint,
    saved: SavedVm,
    content: u64,
}

struct World {
    sites: Vec<Member>,
    vm: VmId,
    disk: DiskId,
    files: BTreeSet<ClaimFile>,
    backups: Vec<Backup>,
    content: BTreeMap<VolumeId, u64>,
    /// What the guest must find on its disk.
    last_write: u64,
    clock_ms: u64,
    random: u64,
    has_faults: bool,
    last_runner: usize,
    moves: u32,
}

impl World {
    fn new(seed: u64) -> World {
        let member = |number| {
            let mut site = Site { cluster: Cluster::of(1) };
            site.cluster.fold.state.site.as_mut().unwrap().id = SiteId(Uuid::from_u128(number));
            site.set_up(BackupCommand::RepositoryAdd { name: VAULT.into(), definition: repository("/backup") }.into());
            site.add_domain(NAS, "nas");
            if number == 1 {
                site.set_up(blank_disk("db", MIB, NAS));
                site.set_up(define("db", DEFAULT, "db"));
            }
            Member { cluster: site.cluster, is_on: true, read: None, unwritten: Default::default() }
        };
        let mut sites: Vec<_> = (1..=3).map(member).collect();
        let (vm, change) =
            (sites[0].cluster.vm("db"), StandbyChange { repository: VAULT.into(), ..Default::default() });
        sites[0]
            .cluster
            .root(StandbyCommand::Enable { vms: [(vm, Default::default())].into(), change: change.clone() }.into())
            .unwrap();
        let state = sites[0].cluster.fold.state.clone();
        let vms = [(vm, ("db".to_owned(), state.replicas.get(&vm).unwrap().claim.clone()))].into();
        let add = Command::from(StandbyCommand::Add { vms, change });
        sites[1..].iter_mut().for_each(|site| assert!(site.cluster.root(add.clone()).is_ok()));
        World {
            sites,
            vm,
            disk: state.find_disk("db").unwrap(),
            files: state.claim_files(VAULT),
            backups: Vec::new(),
            content: state.volumes.iter().map(|(id, _)| (*id, 0)).collect(),
            last_write: 0,
            clock_ms: 2_000_000,
            random: seed,
            has_faults: true,
            last_runner: 0,
            moves: 0,
        }
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % limit
    }

    fn fails(&mut self) -> bool {
        self.has_faults && self.below(8) == 0
    }

    fn state(&self, site: usize) -> State {
        self.sites[site].cluster.fold.state.clone()
    }

    fn submit(&mut self, site: usize, actor: fn(HostId) -> Actor, command: impl Into<Command>) -> bool {
        self.clock_ms += 10;
        self.sites[site].cluster.clock_ms = self.clock_ms;
        self.sites[site].cluster.submit(actor(HOST), HOST, command.into()).is_ok()
    }

    fn backup(&self, id: &str) -> &Backup {
        self.backups.iter().find(|it| it.point.backup == id).unwrap()
    }

    fn top(&self, site: usize) -> VolumeId {
        self.state(site).disks.get(&self.disk).unwrap().top.unwrap()
    }

    fn role(&self, site: usize) -> ReplicaRole {
        self.sites[site].cluster.fold.state.replicas.get(&self.vm).unwrap().role
    }

    fn runners(&self) -> usize {
        let runs = |site: &&Member| site.cluster.fold.state.vms.get(&self.vm).is_some_and(|vm| vm.permit.is_some());
        self.sites.iter().filter(|site| site.is_on).filter(runs).count()
    }

    fn step(&mut self, site: usize, step: u64) {
        let (state, vm) = (self.state(site), self.vm);
        match step {
            0 => {
                let mut due = backup::due_commands(&state, self.clock_ms, &|_| None);
                due.extend(
                    planner::pending_commands(&state, HOST)
                        .into_iter()
                        .chain(background_tasks::pending_commands(&state, self.clock_ms)),
                );
                due.into_iter().for_each(|command| _ = self.submit(site, Actor::LeaderTask, command));
            }
            1 => self.run_guest(site, &state),
            2 | 3 => self.run_jobs(site, &state),
            4 => self.run_backups(site, &state),
            5 => self.sites[site].read = Some((state.host_boot_ids(), self.files.clone())),
            6 => {
                let Some((boots, files)) = self.sites[site].read.take() else { return };
                let claims = ObservedClaims::from_files(&files).remove(&vm).unwrap();
                assert!(self.submit(site, Actor::LeaderTask, StandbyCommand::Observe { vm, claims }));
                let checked = StandbyCommand::Checked { repository: VAULT.into(), boots: Some(boots), error: None };
                assert!(self.submit(site, Actor::LeaderTask, checked));
                self.sites[site].unwritten = self.state(site).claim_files_to_add_and_remove(VAULT, &files);
            }
            7 => {
                let (missing, withdrawn) = std::mem::take(&mut self.sites[site].unwritten);
                self.files.extend(missing.iter().map(|file| ClaimFile::parse(&file.to_string()).unwrap()));
                self.files.retain(|file| !withdrawn.contains(file));
            }
            _ => {
                let replica = state.replicas.get(&vm).unwrap();
                let is_wanted = |it: &&Backup| match replica.handover_to(state.site_id()) {
                    Some(handover) => it.point.backup == handover.backup,
                    None => it.site == replica.claim.site && it.site != state.site_id(),
                };
                let Some(Backup { point, saved, .. }) = self.backups.iter().rfind(is_wanted) else { return };
                let (point, saved) = (point.clone(), Box::new(saved.clone()));
                self.submit(site, Actor::LeaderTask, StandbyCommand::Update { vm, name: "db".into(), point, saved });
            }
        }
        assert!(self.runners() <= 1, "the VM runs on two sites");
    }

    fn run_guest(&mut self, site: usize, state: &State) {
        let Some((known, permit)) = state.vms.get(&self.vm).and_then(|vm| Some((vm, vm.permit?))) else { return };
        assert_eq!(self.content[&self.top(site)], self.last_write, "a write is lost");
        self.moves += u32::from(std::mem::replace(&mut self.last_runner, site) != site);
        self.clock_ms += 1;
        self.last_write = self.clock_ms;
        self.content.insert(self.top(site), self.last_write);
        if known.desired != Desired::Running {
            self.sites[site].cluster.exit("db", ExitReason::GuestPoweredOff);
        } else if known.observed.is_none() {
            let (report, vm) = (self.sites[site].cluster.report(HOST), self.vm);
            self.submit(
                site,
                Actor::Host,
                Command::ReportVmStatus { report, vm, epoch: permit.epoch, status: GuestStatus::Up },
            );
        }
    }

    fn run_jobs(&mut self, site: usize, state: &State) {
        let command = |report| StorageCommand::Report { host: HOST, report };
        for (job, _) in state.jobs.iter() {
            self.submit(site, Actor::Host, command(StorageReport::RequestAttempt { job: *job }));
        }
        for (token, attempt) in self.state(site).attempts.iter() {
            for task in &attempt.tasks {
                let (volume, content) = match task {
                    Task::Fill { volume, source: Source::Overlay(parent) } => (volume, self.content[parent]),
                    Task::Fill { volume, source: Source::Backup(it) } => (volume, self.backup(&it.backup).content),
                    Task::Fill { volume, source: Source::Changes(it) } => {
                        assert_eq!(
                            self.content[&it.backing_volume],
                            self.backup(&it.base).content,
                            "an update has a wrong base"
                        );
                        assert!(
                            self.backup(&it.base).point.claim_number <= self.backup(&it.to.backup).point.claim_number,
                            "an update goes back"
                        );
                        (volume, self.backup(&it.to.backup).content)
                    }
                    Task::Commit { child, parent } => (parent, self.content[child]),
                    _ => continue,
                };
                self.content.insert(*volume, content);
            }
            let done = Outcome::Done { sizes: [].into(), frozen: false };
            let outcome = if self.fails() { Outcome::Failed("the domain is full".into()) } else { done };
            assert!(self.submit(site, Actor::Host, command(StorageReport::Ended { attempt_id: *token, outcome })));
        }
    }

    fn run_backups(&mut self, site: usize, state: &State) {
        for (task, attempt) in state.backup_tasks.iter().filter_map(|(id, task)| Some((*id, task.attempt()?))) {
            let (checkpoint, result) =
                (state.checkpoint_of(task, self.vm).unwrap().1, stored(self.backups.len() as u64));
            let claim_number =
                state.replicas.get(&self.vm).filter(|it| !it.is_standby_side()).map_or(0, |it| it.claim.number);
            let was_running =
                checkpoint.consistency != Consistency::Stopped && !state.has_been_down_since(task, self.vm);
            self.backups.push(Backup {
                site: state.site_id(),
                point: RecoveryPoint { backup: result.id.clone(), claim_number, at_ms: checkpoint.at_ms, was_running },
                content: self.content[&checkpoint.volumes[&self.disk]],
                saved: SavedVm {
                    cluster: "Default".into(),
                    run_strategy: RunStrategy::Manual,
                    spec: VmSpec::clone(&checkpoint.spec),
                    metadata: Default::default(),
                    scheduling: Default::default(),
                    disks: [(
                        self.disk,
                        SavedDisk { bytes: MIB, allocation: Allocation::Thin, ..SavedDisk::default() },
                    )]
                    .into(),
                    replica: SavedReplica { claim: claim_number, networks: [].into() },
                },
            });
            let outcome =
                if self.fails() { BackupOutcome::Failed("timeout".into()) } else { BackupOutcome::Stored(result) };
            let (attempt_id, report) = (attempt.attempt_id, BackupReport::Ended(outcome));
            assert!(self.submit(site, Actor::Host, BackupCommand::Report { host: HOST, task, attempt_id, report }));
        }
    }

    fn power_on(&mut self, site: usize) {
        let facts = HostFacts { boot: boot(self.clock_ms.into()), ..Cluster::candidate(1).facts };
        let mut report = self.sites[site].cluster.report(HOST);
        report.boot = facts.boot;
        assert!(self.submit(site, Actor::Host, Command::ReportHost { report, facts }));
        self.sites[site].is_on = true;
    }

    /// The administrator has powered off the other sites, and leaves them off until the claim is written.
    fn force(&mut self, site: usize) {
        let replica = self.state(site).replicas.get(&self.vm).cloned().unwrap();
        let Some(promised) = replica.applied.as_ref().filter(|_| replica.is_standby_side()) else { return };
        self.sites.iter_mut().enumerate().for_each(|(index, it)| it.is_on = index == site);
        assert!(self.submit(
            site,
            Actor::Root,
            StandbyCommand::Failover { vms: [self.vm].into(), source_is_off: true }
        ));
        if self.role(site) == ReplicaRole::Primary {
            self.last_write = self.backup(&promised.backup).content;
        }
        (5..=7).for_each(|step| self.step(site, step));
    }

    fn administer(&mut self, site: usize) {
        let (vm, vms) = (self.vm, BTreeSet::from([self.vm]));
        let command = match self.below(40) {
            0 => return self.force(site),
            1 | 2 => return self.sites[site].is_on = false,
            3..=5 => StandbyCommand::Cancel { vms }.into(),
            6..=13 => StandbyCommand::Failover { vms, source_is_off: false }.into(),
            14..=20 => BackupCommand::Create { vm, repository: VAULT.into(), schedule: None }.into(),
            _ => Command::VmStart { vm, host: None },
        };
        self.submit(site, Actor::Root, command);
    }

    fn run(&mut self) {
        for _ in 0..3000 {
            let (site, step) = (self.below(3) as usize, self.below(STEPS + 1));
            match (self.sites[site].is_on, step) {
                (false, 0) => self.power_on(site),
                (false, _) => {}
                (true, STEPS) => self.administer(site),
                (true, _) => self.step(site, step),
            }
        }
    }

    /// Without faults, the site of the highest claim can run the VM.
    fn converge(&mut self) {
        self.has_faults = false;
        (0..3).for_each(|site| self.power_on(site));
        for _ in 0..40 {
            for site in 0..3 {
                (0..STEPS).for_each(|step| self.step(site, step));
                let (state, vm) = (self.state(site), self.vm);
                if state.replicas.get(&vm).unwrap().claim.site == state.site_id() {
                    self.submit(site, Actor::Root, StandbyCommand::Failover { vms: [vm].into(), source_is_off: false });
                    self.submit(site, Actor::Root, Command::VmStart { vm, host: None });
                }
            }
        }
        let roles = [0, 1, 2].map(|site| self.role(site));
        assert_eq!(
            (roles.iter().filter(|it| **it == ReplicaRole::Standby).count(), self.runners()),
            (2, 1),
            "{roles:?}"
        );
    }
}

/// `QUORATE_FAILOVER_SEEDS` sets the number of runs.
#[test]
fn a_vm_runs_on_one_site_and_loses_only_what_an_unplanned_failover_has_announced() {
    let seeds = std::env::var("QUORATE_FAILOVER_SEEDS").map_or(12, |seeds| seeds.parse().unwrap());
    let mut moves = 0;
    for seed in 0..seeds {
        println!("seed {seed}");
        let mut world = World::new(seed);
        world.run();
        world.converge();
        moves += u64::from(world.moves);
    }
    println!("{moves} failovers");
    assert!(moves >= 2 * seeds, "only {moves} failovers");
}

#[test]
fn a_planned_failover_is_declined_if_the_guest_does_not_shut_down() {
    let mut world = World::new(0);
    let vm = world.vm;
    world.has_faults = false;
    world.sites[0].cluster.start("db").unwrap();
    world.submit(0, Actor::Root, BackupCommand::Create { vm, repository: VAULT.into(), schedule: None });
    let is_handing_over = |world: &World| matches!(world.role(0), ReplicaRole::HandingOver { .. });
    for step in (0..2 * STEPS).cycle().take(1000) {
        if !is_handing_over(&world) {
            world.step((step / STEPS) as usize, step % STEPS);
            world.submit(1, Actor::Root, StandbyCommand::Failover { vms: [vm].into(), source_is_off: false });
        }
    }
    assert!(is_handing_over(&world));
    let cluster = &mut world.sites[0].cluster;
    let (report, epoch) = (cluster.report(HOST), cluster.permit("db").epoch);
    let desired_at = cluster.fold.state.vms.get(&vm).unwrap().desired_at;
    let timeout = Command::ReportVmShutdownTimeout { report, vm, epoch, desired_at, timeout_ms: 1 };
    assert!(world.submit(0, Actor::Host, timeout));
    let state = world.state(0);
    assert_eq!((world.role(0), state.vms.get(&vm).unwrap().desired), (ReplicaRole::Primary, Desired::Running));
    assert!(state.replicas.get(&vm).unwrap().error.as_ref().unwrap().contains("did not shut down"));
    world.sites[0].cluster.exit("db", ExitReason::GuestPoweredOff);
    assert!(world.state(0).vms.get(&vm).unwrap().awaits_placement(), "a guest that was only slow starts again");
}

#[test]
fn a_backup_after_a_power_off_is_crash_consistent_and_starts_no_standby() {
    for (reason, expected) in
        [(ExitReason::GuestPoweredOff, Consistency::Stopped), (ExitReason::PoweredOff, Consistency::Crash)]
    {
        let mut world = World::new(0);
        let vm = world.vm;
        world.has_faults = false;
        world.sites[0].cluster.start("db").unwrap();
        world.sites[0].cluster.exit("db", reason);
        world.submit(0, Actor::Root, BackupCommand::Create { vm, repository: VAULT.into(), schedule: None });
        (0..5 * STEPS).for_each(|step| world.step(0, step % STEPS));
        assert_eq!(world.state(0).snapshots_of(vm)[0].1.consistency, expected);
        assert!(!world.backups[0].point.was_running);
    }
}

/// The log of the first site is restored from every point of a planned failover, whose end it may lack.
#[test]
fn a_restored_site_does_not_take_back_a_vm_that_it_has_handed_over() {
    let mut world = World::new(0);
    let vm = world.vm;
    world.has_faults = false;
    world.submit(0, Actor::Root, BackupCommand::Create { vm, repository: VAULT.into(), schedule: None });
    let mut unreplicated = world.sites[0].cluster.fold.clone();
    unreplicated.state.replicas.remove(&vm);
    let mut points = vec![(unreplicated, world.state(0))];
    for _ in 0..20 {
        (0..2 * STEPS).for_each(|step| world.step((step / STEPS) as usize, step % STEPS));
        world.submit(1, Actor::Root, StandbyCommand::Failover { vms: [vm].into(), source_is_off: false });
        points.push((world.sites[0].cluster.fold.clone(), world.state(0)));
    }
    assert_eq!(world.role(1), ReplicaRole::Primary);
    for (mut fold, newest) in points {
        let (host, repository) = (Cluster::candidate(9), (VAULT.to_owned(), repository("/backup")));
        SiteRestore { newest_state: &newest, host, ca: Fingerprint([1; 32]), repository, now_ms: world.clock_ms }
            .apply(&mut fold)
            .unwrap();
        let mut restored = Cluster::of(1);
        restored.fold = fold;
        backup::due_commands(&restored.fold.state, 0, &|_| None)
            .into_iter()
            .for_each(|command| drop(restored.duty(command)));
        let claims = ObservedClaims::from_files(&world.files).remove(&vm).unwrap();
        restored.duty(StandbyCommand::Observe { vm, claims }.into()).unwrap();
        assert!(!restored.fold.state.may_run_here(vm));
        assert_eq!(restored.fold.state.claim_files_to_add_and_remove(VAULT, &world.files), Default::default());
    }
}

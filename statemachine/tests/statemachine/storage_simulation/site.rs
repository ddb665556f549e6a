//! Three simulated hosts that behave like hostd, with a directory domain and a LUN domain. The first host leads and
//! never fails.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use statemachine::command::{Actor, Command, DiskOrigin, NewDisk, StorageCommand, StorageReport};
use statemachine::fold::Decision;
use statemachine::ids::{DataCenterId, DiskId, HostId, Seq, VmId};
use statemachine::state::{GuestStatus, Permit};
use statemachine::storage::{BlockLayout, DomainId, DomainPlace, JobId, Lun, MIB, Outcome, Task, background_tasks};
use statemachine::{State, planner};
use uuid::Uuid;

use super::Checked;
use super::medium::Medium;
use super::oracle::{Oracle, disk_of};
use crate::cluster::Cluster;

pub(crate) const NAS: DomainId = DomainId(Uuid::from_u128(1));
pub(crate) const SAN: DomainId = DomainId(Uuid::from_u128(2));

pub(crate) struct Worker {
    pub host: HostId,
    /// The state at the time that the worker claimed its step.
    knows: State,
    tasks: VecDeque<Task>,
    guest: Option<(VmId, Permit)>,
}

pub(crate) struct Guest {
    pub permit: Permit,
    /// The state with which the guest opened its disk. `None` while the disk is closed.
    opened: Option<State>,
}

pub(crate) struct Site {
    pub cluster: Cluster,
    pub medium: Medium,
    pub oracle: Oracle,
    pub workers: BTreeMap<Seq, Worker>,
    pub guests: BTreeMap<VmId, Guest>,
    pub stopped: BTreeSet<HostId>,
    pub events: Vec<&'static str>,
    fault: Checked,
}

/// Adds a domain, up to but not including the import of its contents.
pub(crate) fn add_domain(cluster: &mut Cluster, domain: DomainId) {
    let luns = vec!["/dev/lun".to_owned()];
    let (name, location) = match domain {
        NAS => ("nas", DomainPlace::Shared { path: "/srv/nas".to_owned() }),
        _ => ("san", DomainPlace::Block { luns: luns.clone(), iscsi: None }),
    };
    let add = StorageCommand::DomainAdd { domain, name: name.to_owned(), location, secret: None, generation: 1 };
    cluster.root(add.into()).expect("a new place");
    if domain == SAN {
        let layout =
            BlockLayout { luns: vec![Lun { id: "a".to_owned(), start: 0, extents: 800 }], reserved: Vec::new() };
        cluster.root(StorageCommand::DomainSetLayout { domain, luns, layout }.into()).expect("a LUN");
    }
}

pub(crate) fn new_disk(name: &str, domain: DomainId, bytes: u64) -> StorageCommand {
    let disk = NewDisk {
        name: name.to_owned(),
        domain: Some(domain),
        bytes: Some(bytes),
        delete_with_vm: true,
        ..NewDisk::default()
    };
    StorageCommand::DiskCreate { disk, from: DiskOrigin::Blank }
}

fn disk_in_place(state: &State, token: Seq) -> Option<DiskId> {
    state.disk_written_in_place(state.current_attempt(token)?.1)
}

impl Site {
    /// With the VM web on the directory, and db on the LUN.
    pub(crate) fn new() -> Site {
        let (medium, oracle, workers, guests, stopped, events) = Default::default();
        let mut site =
            Site { cluster: Cluster::of(3), medium, oracle, workers, guests, stopped, events, fault: Ok(()) };
        site.leader_task(Command::SpmGrant { data_center: DataCenterId(1), host: site.cluster.host(1) });
        for index in 0..3 {
            site.report(site.cluster.host(index), StorageReport::SealingKeysStored).expect("a host of the site");
        }
        for (name, domain) in [("web", NAS), ("db", SAN)] {
            add_domain(&mut site.cluster, domain);
            site.ok(StorageCommand::DomainImportRecords { domain, items: Vec::new() });
            site.ok(new_disk(name, domain, MIB));
            site.ok(Cluster::define_on_disk(name, &format!("disk:{name}"), false));
        }
        site
    }

    pub(crate) fn state(&self) -> State {
        self.cluster.fold.state.clone()
    }

    pub(crate) fn submit(&mut self, actor: Actor, origin: HostId, command: Command) -> Checked<Seq> {
        let request = self.cluster.request(actor, origin, command);
        self.cluster.clock_ms += 1;
        match self.cluster.fold.decide(&request, self.cluster.clock_ms) {
            Decision::Rejected(why) => Err(why.to_string()),
            Decision::NoChange(response) => Ok(response.seq),
            Decision::Batch { batch, encoded, response } => {
                self.cluster.fold.apply_encoded(&encoded).expect("what was decided applies");
                let state = self.state();
                for event in &batch.events {
                    self.events.push(event.name());
                    self.fault = self
                        .fault
                        .clone()
                        .and_then(|()| self.oracle.observe(&state, &self.medium, &request.command, event));
                }
                self.guests.retain(|id, guest| state.vms.get(id).is_some_and(|vm| vm.permit == Some(guest.permit)));
                Ok(response.seq)
            }
        }
    }

    pub(crate) fn user(&mut self, command: impl Into<Command>) -> Checked<Seq> {
        self.submit(Actor::Root(HostId(1)), HostId(1), command.into())
    }

    /// Submits a command that must be accepted, and runs all resulting work.
    #[track_caller]
    pub(crate) fn ok(&mut self, command: impl Into<Command>) {
        self.user(command).and_then(|_| self.settle()).unwrap();
    }

    pub(crate) fn leader_task(&mut self, command: Command) {
        let _ = self.submit(Actor::LeaderTask(HostId(1)), HostId(1), command);
    }

    pub(crate) fn report(&mut self, host: HostId, report: StorageReport) -> Checked<Seq> {
        self.submit(Actor::Host(host), host, StorageCommand::Report { host, report }.into())
    }

    /// Runs the leader tasks, and starts the guests that have a permit.
    pub(crate) fn tick(&mut self) {
        let state = self.state();
        let due = planner::pending_commands(&state, HostId(1))
            .into_iter()
            .chain(background_tasks::pending_commands(&state, self.cluster.clock_ms));
        due.for_each(|command| self.leader_task(command));
        for (vm, permit) in state.vms.iter().filter_map(|(id, vm)| Some((*id, vm.permit?))) {
            if !self.guests.contains_key(&vm) && !self.stopped.contains(&permit.host) {
                self.guests.insert(vm, Guest { permit, opened: Some(state.clone()) });
                let (report, status) = (self.cluster.report(permit.host), GuestStatus::Up);
                let up = Command::ReportVmStatus { report, vm, epoch: permit.epoch, status };
                self.submit(Actor::Host(permit.host), permit.host, up).expect("its own guest");
            }
        }
    }

    pub(crate) fn write(&mut self, vm: VmId, block: u8, value: u64) -> Option<()> {
        let opened = self.guests.get(&vm)?.opened.as_ref()?;
        let (disk, blocks) = (disk_of(&opened.vms.get(&vm)?.spec), [(block, value)].into());
        self.oracle.wrote(disk, &blocks);
        self.medium.write(opened, opened.disks.get(&disk)?.top?, &blocks)
    }

    /// Claims the job's next step for `host`. Only one worker at a time holds a guest's disks.
    pub(crate) fn take(&mut self, host: HostId, job: JobId) -> Option<Seq> {
        let state = self.state();
        let guest = state.jobs.get(&job)?.vm.and_then(|vm| Some((vm, state.vms.get(&vm)?.permit?)));
        if self.stopped.contains(&host) || guest.is_some() && self.workers.values().any(|it| it.guest == guest) {
            return None;
        }
        let token = self.report(host, StorageReport::RequestAttempt { job }).ok()?;
        let tasks = self.state().attempts.get(&token)?.tasks.clone().into();
        self.workers.insert(token, Worker { host, knows: self.state(), tasks, guest });
        Some(token)
    }

    /// Runs the attempt's next task, or sends its final report.
    pub(crate) fn work(&mut self, token: Seq, guest_is_fast: bool) {
        let Some(worker) = self.workers.get_mut(&token).filter(|it| !self.stopped.contains(&it.host)) else { return };
        let guest = worker.guest.and_then(|(vm, permit)| self.guests.get_mut(&vm).filter(|it| it.permit == permit));
        let outcome = match (worker.tasks.pop_front(), guest) {
            (None, _) => Outcome::Done { sizes: BTreeMap::new(), frozen: false },
            (Some(Task::CheckWrittenSize(_)), _) if guest_is_fast => Outcome::TooLarge,
            (Some(Task::CloseDisks { .. }), Some(guest)) => return drop(guest.opened.take()),
            (Some(Task::CloseDisks { .. }), None) => Outcome::Interrupted,
            (Some(Task::Receive(volume)), _) if let Some(disk) = disk_in_place(&worker.knows, token) => {
                let (state, blocks) = (&self.cluster.fold.state, [((token.0 % 6) as u8, token.0)].into());
                if state.job_of_disk(disk).map(|(job, _)| job) != state.attempts.get(&token).map(|it| it.job) {
                    self.fault = Err(format!("attempt {token} writes to a disk that its job does not lock"));
                }
                self.medium.write(&worker.knows, volume, &blocks);
                return self.oracle.wrote(disk, &blocks);
            }
            (Some(task), _) if self.medium.work(&worker.knows, &task).is_some() => return,
            (Some(task), _) => Outcome::Failed(format!("a volume is missing for {task:?}")),
        };
        self.end(token, outcome);
    }

    pub(crate) fn end(&mut self, attempt_id: Seq, outcome: Outcome) {
        let worker = self.workers.remove(&attempt_id).expect("at work");
        let before = self.state();
        self.report(worker.host, StorageReport::Ended { attempt_id, outcome })
            .expect("a final report is always accepted");
        let is_draining = |job| before.jobs.get(job).is_some_and(|job| job.is_draining());
        let is_stale = before.attempts.get(&attempt_id).is_some_and(|it| it.fenced && !is_draining(&it.job));
        if is_stale && before.jobs != self.state().jobs {
            self.fault = Err(format!("the report of attempt {attempt_id}, which is fenced, has changed a job"));
        }
        let (state, Some((vm, permit))) = (self.state(), worker.guest) else { return };
        let is_half = state.jobs.values().any(|job| job.vm == Some(vm) && job.is_uncancelable());
        if let Some(guest) = self.guests.get_mut(&vm).filter(|it| it.permit == permit && !is_half) {
            guest.opened.get_or_insert(state);
        }
    }

    /// Runs leader tasks and jobs until nothing is left to do.
    pub(crate) fn settle(&mut self) -> Checked {
        for _ in 0..1000 {
            let before = self.cluster.fold.head.seq;
            self.tick();
            let state = self.state();
            for (id, job) in state.jobs.iter().filter(|(_, job)| job.attempt.is_none()) {
                state.worker_host(job).and_then(|host| self.take(host, *id));
            }
            self.workers.keys().copied().collect::<Vec<_>>().into_iter().for_each(|token| self.work(token, false));
            self.check()?;
            let are_open = self.guests.values().all(|guest| guest.opened.is_some());
            if before == self.cluster.fold.head.seq && state.jobs.is_empty() && state.attempts.is_empty() && are_open {
                return Ok(());
            }
        }
        Err(format!("the site never becomes idle: {:?}", self.state().jobs.values().collect::<Vec<_>>()))
    }

    pub(crate) fn check(&self) -> Checked {
        self.fault.clone()?;
        super::encryption::check_tasks(self)?;
        for (vm, opened) in self.guests.iter().filter_map(|(vm, guest)| Some((vm, guest.opened.as_ref()?))) {
            let vm = opened.vms.get(vm).expect("it runs");
            let read = opened.disks.get(&disk_of(&vm.spec)).and_then(|disk| self.medium.read(opened, disk.top?));
            if read.as_ref() != self.oracle.disks.get(&disk_of(&vm.spec)) {
                return Err(format!("guest {} reads {read:?} of the volumes that it has open", vm.name));
            }
        }
        self.oracle.check(&self.cluster.fold.state, &self.medium)
    }
}

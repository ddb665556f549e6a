//! The agent's loop. It wakes when the applied state, the grant or a guest changes, computes a plan, and spawns tasks
//! to execute it. The loop itself never blocks, so a grant reaches every guest even while a disk hangs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use consensus::tasks;
use futures::FutureExt;
use statemachine::command::HostFacts;
use statemachine::fold::Fold;
use statemachine::ids::{Epoch, MigrationId, VmId};
use statemachine::network::HostNetworking;
use statemachine::state::{DeviceReport, GuestStatus, Permit, ReleaseClass};
use tokio::sync::{mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::GuestView;
use super::adopt::Found;
use super::guest::{self, Attended, Seen};
use super::load::Load;
use super::plan::{self, Action, Device, Ended, Feeding, Guest, News, Order, Outgoing, Phase, StopTimers, View};
use super::reports::{self, Owed, Reports, Subject};
use super::work::{Looked, Processes, Worked};
use crate::cluster::Cluster;
use crate::lease::clock::Boottime;
use crate::lease::record::ConfirmedGrant;
use crate::migration::source::{Transfer, limits};
use crate::text;

const TICK: Duration = Duration::from_millis(500);
/// Capacity of the loop's queues for guest events and work results.
const QUEUE_CAPACITY: usize = 1024;
/// Minimum interval between progress events of a migration.
const PROGRESS_INTERVAL_MS: u64 = 5_000;
/// The inventory is refreshed because NICs and their addresses can change.
const INVENTORY_INTERVAL_MS: u64 = 3_600_000;
/// For a site with roles of subnets or an API address, which depend on the addresses in the inventory.
const INVENTORY_SHORT_INTERVAL_MS: u64 = 15_000;

pub struct Reconciler {
    pub(super) cluster: Arc<dyn Cluster>,
    pub(super) facts: watch::Receiver<HostFacts>,
    pub(super) processes: Arc<dyn Processes>,
    pub(super) stop_timers: StopTimers,
    pub(super) grant: watch::Receiver<Option<ConfirmedGrant>>,
    pub(super) publish: watch::Sender<Arc<Vec<GuestView>>>,
    pub(super) going_down: watch::Receiver<Arc<BTreeSet<VmId>>>,
    pub(super) shutdown: CancellationToken,
}

/// The handle to a guest's monitor task.
struct Monitor {
    orders: mpsc::Sender<Order>,
    seen: Option<Seen>,
    /// When migration progress was last reported.
    progress_reported_at: Option<Boottime>,
    /// Set by [`guest::GuestEvent::LeaseWatched`].
    is_lease_watched: bool,
}

struct Loop {
    own: Reconciler,
    guests: BTreeMap<VmId, Guest>,
    /// Epochs that were, or may have been, started on this host.
    marked: BTreeSet<(VmId, Epoch)>,
    /// The state files of suspended guests that exist, or may exist, on this host.
    suspended: BTreeSet<(VmId, MigrationId)>,
    monitors: BTreeMap<VmId, Monitor>,
    /// The tasks of outgoing migrations and suspends.
    transfers: BTreeMap<VmId, (MigrationId, AbortHandle)>,
    /// VMs whose files a blocking thread is working on.
    busy: BTreeSet<VmId>,
    /// VMs with orders that did not take effect, to be planned again at the next tick.
    undone: BTreeSet<VmId>,
    reports: Reports,
    load: Load,
    /// When this host's inventory was last collected.
    inventory_at: Option<Boottime>,
    /// This host's entry of `host_networks` at that time.
    inventory_network: Option<HostNetworking>,
    events: mpsc::Sender<(VmId, Epoch, guest::GuestEvent)>,
    worked: mpsc::Sender<(VmId, Worked)>,
    reported: mpsc::Sender<(Subject, reports::ReportResult)>,
}

impl Reconciler {
    /// Runs until shutdown. `discovered` is what existed on the host when the agent started.
    pub async fn run(self, discovered: Looked) {
        let (events, mut event_rx) = mpsc::channel(QUEUE_CAPACITY);
        let (worked, mut work_rx) = mpsc::channel(QUEUE_CAPACITY);
        let (reported, mut report_rx) = mpsc::channel(4);
        let boot = self.facts.borrow().boot;
        let mut state = Loop {
            reports: Reports::new(self.cluster.host(), boot),
            load: Load::default(),
            inventory_at: None,
            inventory_network: None,
            guests: BTreeMap::new(),
            marked: discovered.marked,
            suspended: discovered.suspended,
            monitors: BTreeMap::new(),
            transfers: BTreeMap::new(),
            busy: BTreeSet::new(),
            undone: BTreeSet::new(),
            events,
            worked,
            reported,
            own: self,
        };
        for (vm, found) in discovered.found {
            state.adopt(vm, found);
        }
        let mut processor = state.own.processes.processor().fuse();
        let mut fold = state.own.cluster.watch_fold();
        let mut grant = state.own.grant.clone();
        let mut facts = state.own.facts.clone();
        let mut going_down = state.own.going_down.clone();
        let shutdown = state.own.shutdown.clone();
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let applied = fold.borrow_and_update().clone();
            let confirmed = grant.borrow_and_update().clone();
            state.act(&applied, confirmed.as_ref());
            tokio::select! {
                biased;
                () = shutdown.cancelled() => return,
                changed = fold.changed() => if changed.is_err() { return },
                changed = grant.changed() => if changed.is_err() { return },
                changed = facts.changed() => if changed.is_err() { return },
                Ok(()) = going_down.changed() => {}
                known = &mut processor => state.reports.processor = known,
                Some((vm, epoch, news)) = event_rx.recv() => state.handle_event(vm, epoch, news),
                Some((vm, news)) = work_rx.recv() => state.work_done(vm, news),
                Some((subject, news)) = report_rx.recv() => state.report_done(subject, &news),
                _ = tick.tick() => {
                    state.plan_undone_again();
                    state.sample_load();
                    state.refresh_inventory();
                }
            }
        }
    }
}

impl Loop {
    fn now(&self) -> Boottime {
        Boottime::of(self.own.cluster.platform().clock.as_ref())
    }

    fn sample_load(&mut self) {
        let now = self.now();
        if let Some(times) = self.load.is_due(now).then(|| self.own.processes.cpu_times()).flatten() {
            self.reports.busy = self.load.see(now, times);
        }
    }

    fn refresh_inventory(&mut self) {
        let now = self.now();
        let fold = self.own.cluster.fold();
        let network = fold.state.host_networks.get(&self.own.cluster.host());
        let interval_ms = if fold.state.network_roles.is_empty() && fold.state.api_address().is_none() {
            INVENTORY_INTERVAL_MS
        } else {
            INVENTORY_SHORT_INTERVAL_MS
        };
        let is_due = self.inventory_at.is_none_or(|last| now.ms_since(last) >= interval_ms);
        // The interfaces of a trial may be rolled back.
        if (is_due || network != self.inventory_network.as_ref()) && network.is_none_or(|it| it.pending.is_none()) {
            (self.inventory_at, self.inventory_network) = (Some(now), network.cloned());
            self.reports.machine = self.own.processes.machine();
        }
    }

    fn act(&mut self, fold: &Arc<Fold>, grant: Option<&ConfirmedGrant>) {
        self.abort_canceled_transfers(fold);
        for (vm, guest) in &mut self.guests {
            let spec = fold.state.vms.get(vm).and_then(|known| known.granted_spec.as_ref());
            spec.into_iter().for_each(|spec| guest.want_media(spec, fold.state.plugs.get(vm)));
        }
        let now = self.now();
        let facts = self.own.facts.borrow().clone();
        let going_down = self.own.going_down.borrow().clone();
        let host = self.own.cluster.host();
        // Restoring a snapshot with memory also creates such files.
        let here = fold.state.suspensions.iter().filter(|(_, it)| it.host == host && !it.is_saving());
        self.suspended.extend(here.map(|(vm, suspension)| (*vm, suspension.id)));
        let logged = fold.state.hosts.get(&host).and_then(|host| host.facts.watchdog_timeout_ms);
        let view = View {
            host,
            boot: facts.boot,
            fold,
            grant,
            guests: &self.guests,
            marked: &self.marked,
            suspended: &self.suspended,
            going_down: &going_down,
            is_watched: facts.watchdog_timeout_ms.is_some() || logged.is_none(),
            now,
            stop: self.own.stop_timers,
        };
        let mut owed = Vec::new();
        for action in plan::plan(&view) {
            match action {
                Action::Start { vm, permit, deadline } => self.start(fold, vm, permit, deadline),
                Action::Receive { vm, migration } | Action::Resume { vm, suspension: migration } => {
                    self.receive(fold, vm, migration);
                }
                Action::Send { vm, epoch, migration, to } => {
                    let limits = fold.state.vms.get(&vm).map(|known| limits(&fold.state, known)).unwrap_or_default();
                    self.send(vm, epoch, Transfer { vm, migration, to, limits });
                }
                Action::Suspend { vm, epoch, suspension } => self.suspend(vm, epoch, suspension),
                Action::Feed { vm, suspension } => self.feed(vm, suspension),
                Action::Discard { vm, suspension } => self.discard(vm, suspension),
                Action::Plug { vm, epoch, device } => self.plug(vm, epoch, device),
                Action::Unplug { vm, epoch, device } => self.unplug(vm, epoch, device),
                Action::SetMedium { vm, epoch, drive, image } => self.set_medium(vm, epoch, drive, image),
                Action::SetLink { vm, epoch, nic, is_up } => self.set_link(vm, epoch, nic, is_up),
                Action::HandFiles { vm, epoch, disk } => self.hand_files(fold, vm, epoch, disk),
                Action::LookInto { vm, permit } => self.inspect(vm, permit),
                Action::Renounce { vm, permit } => self.renounce(vm, permit),
                Action::Order { vm, order, desired_at, .. } => self.order(vm, order, desired_at, now),
                Action::Forget { vm, .. } => self.forget(vm, fold.state.vms.contains(&vm)),
                // Do not report on a guest while its files are being worked on.
                Action::Report { vm, .. } if self.busy.contains(&vm) => {}
                // Lease expiry proves nothing about a guest that the watchdog does not know.
                Action::Report { vm, news: News::ReleaseClass(ReleaseClass::Lease), .. }
                    if !self.monitors.get(&vm).is_some_and(|monitor| monitor.is_lease_watched) => {}
                Action::Report { vm, epoch, news } => owed.push(Owed { vm, epoch, news }),
            }
        }
        if let Some((subject, request)) = self.reports.next(&facts, fold, &owed, now) {
            self.report(subject, request);
        }
        self.publish();
    }

    fn start(&mut self, fold: &Fold, vm: VmId, permit: Permit, deadline: Boottime) {
        let Some(known) = fold.state.vms.get(&vm) else { return };
        if !self.busy.insert(vm) {
            return;
        }
        tracing::info!(%vm, epoch = %permit.epoch, name = known.name, "starting the guest");
        self.marked.insert((vm, permit.epoch));
        let mut guest = Guest::launching(permit.epoch, permit.release);
        guest.confirmed = Some(deadline);
        self.guests.insert(vm, guest);
        let spec = known.granted_spec.clone().unwrap_or_else(|| known.spec.clone());
        let identity = super::guest_files::GuestIdentity {
            vm,
            name: known.name.clone(),
            epoch: permit.epoch,
            release: permit.release,
            deadline,
            incoming: None,
            goes_on: known.starts_again(),
            has_run: fold.state.has_run(vm),
        };
        self.work(vm, self.own.processes.start(identity, spec));
    }

    fn receive(&mut self, fold: &Fold, vm: VmId, migration: MigrationId) {
        let Some((known, permit)) = fold.state.vms.get(&vm).and_then(|known| Some((known, known.permit?))) else {
            return;
        };
        if !self.busy.insert(vm) {
            return;
        }
        // Either a migration or a resume from a local state file.
        tracing::info!(%vm, %migration, name = known.name, from = %permit.host, "receiving a guest");
        let guest = Guest::coming(migration, permit.release);
        let spec = known.granted_spec.clone().unwrap_or_else(|| known.spec.clone());
        let identity = super::guest_files::GuestIdentity {
            vm,
            name: known.name.clone(),
            epoch: guest.epoch,
            release: permit.release,
            deadline: self.now(),
            incoming: Some(migration),
            goes_on: true,
            has_run: true,
        };
        self.guests.insert(vm, guest);
        self.work(vm, self.own.processes.receive(identity, spec));
    }

    fn send(&mut self, vm: VmId, epoch: Epoch, transfer: Transfer) {
        let Some(guest) = self.guests.get_mut(&vm) else { return };
        let migration = transfer.migration;
        tracing::info!(%vm, %epoch, %migration, to = %transfer.to, "migrating the guest to another host");
        guest.outgoing = Some(Outgoing { migration, progress: None, saved_bytes: None, failure: None });
        let (sending, events) = (self.own.processes.send(transfer), self.events.clone());
        let task = tasks::spawn_job("vm-migrate", async move {
            if let Err(error) = sending.await {
                tracing::warn!(%vm, %epoch, %migration, "migration failed: {error}");
                let _ = events.send((vm, epoch, guest::GuestEvent::NotCarried(migration, error))).await;
            }
        });
        self.transfers.insert(vm, (migration, task.abort_handle()));
    }

    fn suspend(&mut self, vm: VmId, epoch: Epoch, suspension: MigrationId) {
        let Some(guest) = self.guests.get_mut(&vm) else { return };
        tracing::info!(%vm, %epoch, %suspension, "suspending the guest");
        guest.outgoing = Some(Outgoing { migration: suspension, progress: None, saved_bytes: None, failure: None });
        // From here on a file may exist, even if the task never reports back.
        self.suspended.insert((vm, suspension));
        let (saved, events) = (self.own.processes.save(vm, suspension), self.events.clone());
        let task = tasks::spawn_job("vm-suspend", async move {
            let _ = events.send((vm, epoch, guest::GuestEvent::Saved(suspension, saved.await))).await;
        });
        self.transfers.insert(vm, (suspension, task.abort_handle()));
    }

    fn feed(&mut self, vm: VmId, suspension: MigrationId) {
        let Some(guest) = self.guests.get_mut(&vm) else { return };
        guest.feeding = Some(Feeding::UnderWay);
        let guest_epoch = guest.epoch;
        let (fed, events) = (self.own.processes.feed(vm, suspension), self.events.clone());
        tasks::spawn_job("vm-resume", async move {
            if let Err(error) = fed.await {
                let _ = events.send((vm, guest_epoch, guest::GuestEvent::NotFed(error))).await;
            }
        });
    }

    /// Tried only once. A leftover file is found again when hostd starts.
    fn discard(&mut self, vm: VmId, suspension: MigrationId) {
        tracing::info!(%vm, %suspension, "deleting the state file of a suspended guest");
        self.suspended.remove(&(vm, suspension));
        let discarded = self.own.processes.discard(vm, suspension);
        tasks::spawn_job("vm-discard-state", async move {
            if let Err(error) = discarded.await {
                tracing::warn!(%vm, %suspension, "cannot delete the state file of a suspended guest: {error}");
            }
        });
    }

    fn plug(&mut self, vm: VmId, epoch: Epoch, device: Device) {
        let now = self.now();
        let Some(guest) = self.guests.get_mut(&vm) else { return };
        let id = device.id().to_owned();
        guest.begin_plug(&id, now);
        let (plugged, events) = (self.own.processes.plug(vm, epoch, device), self.events.clone());
        tasks::spawn_job("vm-plug", async move {
            let refusal = plugged.await.err();
            let _ = events.send((vm, epoch, guest::GuestEvent::PlugAnswered(id, refusal))).await;
        });
    }

    fn hand_files(&mut self, fold: &Fold, vm: VmId, epoch: Epoch, disk: String) {
        let now = self.now();
        let spec = fold.state.vms.get(&vm).and_then(|known| known.granted_spec.clone());
        let (Some(guest), Some(spec)) = (self.guests.get_mut(&vm), spec) else { return };
        guest.begin_handing(&disk, now);
        let guest_epoch = guest.epoch;
        let (handed, events) = (self.own.processes.hand_files(vm, epoch, disk.clone(), spec), self.events.clone());
        tasks::spawn_job("vm-open-disk", async move {
            let failure = handed.await.err();
            let _ = events.send((vm, guest_epoch, guest::GuestEvent::FilesHanded(disk, failure))).await;
        });
    }

    fn set_medium(&mut self, vm: VmId, epoch: Epoch, drive: String, image: String) {
        let now = self.now();
        let Some(guest) = self.guests.get_mut(&vm) else { return };
        guest.drives.entry(drive.clone()).or_default().begin(&image, now);
        let (changed, events) =
            (self.own.processes.set_medium(vm, epoch, drive.clone(), image.clone()), self.events.clone());
        tasks::spawn_job("vm-change-medium", async move {
            let refusal = changed.await.err();
            let _ = events.send((vm, epoch, guest::GuestEvent::MediumAnswered { drive, image, refusal })).await;
        });
    }

    fn set_link(&mut self, vm: VmId, epoch: Epoch, nic: String, is_up: bool) {
        let now = self.now();
        let Some(guest) = self.guests.get_mut(&vm) else { return };
        guest.note_link(&nic, now);
        let setting = self.own.processes.set_link(vm, epoch, nic.clone(), is_up);
        tasks::spawn_job("vm-set-link", async move {
            if let Err(error) = setting.await {
                tracing::warn!(%vm, %epoch, nic, "cannot set the link of the NIC; retrying: {error}");
            }
        });
    }

    fn unplug(&mut self, vm: VmId, epoch: Epoch, device: String) {
        let now = self.now();
        let Some(guest) = self.guests.get_mut(&vm) else { return };
        guest.note_device(&device, now);
        let (unplugging, events) = (self.own.processes.unplug(vm, epoch, device.clone()), self.events.clone());
        tasks::spawn_job("vm-unplug", async move {
            if let Err(error) = unplugging.await {
                let _ = events.send((vm, epoch, guest::GuestEvent::Device(device, error))).await;
            }
        });
    }

    /// Aborts the transfers that the log has canceled, because the target may not close the connection. The VMM then
    /// sees its stream close and stops throttling the guest.
    fn abort_canceled_transfers(&mut self, fold: &Fold) {
        self.transfers.retain(|vm, (migration, task)| {
            let is_migrating = fold.state.moving(*vm).is_some_and(|moving| moving.id == *migration);
            let suspension = fold.state.suspensions.get(vm);
            let leaves = is_migrating || suspension.is_some_and(|it| it.id == *migration && it.is_saving());
            if !leaves {
                task.abort();
            }
            leaves
        });
    }

    fn inspect(&mut self, vm: VmId, permit: Permit) {
        if self.busy.insert(vm) {
            self.work(vm, self.own.processes.look_into(vm, permit));
        }
    }

    fn renounce(&mut self, vm: VmId, permit: Permit) {
        if self.busy.insert(vm) {
            self.marked.insert((vm, permit.epoch));
            self.work(vm, self.own.processes.renounce(vm, permit));
        }
    }

    fn forget(&mut self, vm: VmId, vm_exists: bool) {
        if self.busy.insert(vm) {
            self.work(vm, self.own.processes.forget(vm, vm_exists));
        }
    }

    fn work(&self, vm: VmId, work: impl Future<Output = Worked> + Send + 'static) {
        let worked = self.worked.clone();
        tasks::spawn_job("vm-lifecycle", async move {
            // The send fails only if the loop has stopped.
            let _ = worked.send((vm, work.await)).await;
        });
    }

    fn order(&mut self, vm: VmId, order: Order, desired_at: statemachine::ids::Seq, now: Boottime) {
        let (Some(monitor), Some(guest)) = (self.monitors.get(&vm), self.guests.get_mut(&vm)) else { return };
        // A full queue means that the VMM is not responding. The order is planned again.
        if monitor.orders.try_send(order).is_ok() {
            guest.note(order, desired_at, now);
            if let Order::Run { epoch, .. } = order {
                self.marked.insert((vm, epoch));
            }
        }
    }

    fn report(&self, subject: Subject, request: statemachine::command::Request) {
        let (cluster, reported) = (self.own.cluster.clone(), self.reported.clone());
        let burning = self.own.processes.burn_before(&request);
        tasks::spawn_job("vm-report", async move {
            let result = match burning.await {
                Ok(()) => reports::propose(cluster, request).await,
                Err(error) => {
                    tracing::error!("cannot mark the epoch as used, so its exit is not reported yet: {error}");
                    reports::ReportResult::Failed(error.to_string())
                }
            };
            let _ = reported.send((subject, result)).await;
        });
    }

    fn report_done(&mut self, subject: Subject, result: &reports::ReportResult) {
        if let reports::ReportResult::Failed(why) = result {
            tracing::debug!(?subject, "report not accepted yet: {why}");
        }
        let now = self.now();
        self.reports.settle(subject, result, now);
    }

    /// Adopts a VM that was found on the host.
    fn adopt(&mut self, vm: VmId, found: Found) {
        match found {
            Found::Alive { release, incoming: Some(migration), .. } => {
                tracing::info!(%vm, %migration, "adopted an incoming guest");
                let mut guest = Guest::coming(migration, release);
                // Unknown until its VMM reports. A VMM that counts as not loaded is terminated if the migration is
                // committed.
                guest.phase = Phase::Launching;
                let epoch = guest.epoch;
                self.guests.insert(vm, guest);
                self.start_monitor(vm, epoch);
            }
            Found::Alive { epoch, release, incoming: None } => {
                tracing::info!(%vm, %epoch, "adopted a guest of an earlier hostd process");
                self.marked.insert((vm, epoch));
                self.guests.insert(vm, Guest::launching(epoch, release));
                self.start_monitor(vm, epoch);
            }
            Found::Gone { epoch, release, ended } => {
                self.marked.insert((vm, epoch));
                self.set_gone(vm, epoch, release, ended);
            }
            // Nothing ran: the epoch may still be started.
            Found::NeverRan { .. } | Found::Nothing => {}
            Found::Unclear(why) => {
                tracing::warn!(%vm, "cannot determine the state of this VM yet: {why}");
                if self.busy.insert(vm) {
                    self.work(vm, self.own.processes.look_again(vm));
                }
            }
        }
    }

    fn set_gone(&mut self, vm: VmId, epoch: Epoch, release: ReleaseClass, ended: Ended) {
        let separator = if ended.detail.is_empty() { "" } else { ": " };
        tracing::info!(%vm, %epoch, reason = ?ended.reason, "the guest has exited{separator}{}", ended.detail);
        self.monitors.remove(&vm);
        let mut guest = self.guests.remove(&vm).unwrap_or_else(|| Guest::launching(epoch, release));
        guest.epoch = epoch;
        guest.phase = Phase::Gone(ended);
        self.guests.insert(vm, guest);
    }

    fn start_monitor(&mut self, vm: VmId, epoch: Epoch) {
        let Some(guest) = self.guests.get(&vm) else { return };
        let who = Attended { vm, epoch, release: guest.release, incoming: guest.incoming };
        let (sender, orders) = mpsc::channel(guest::ORDERS_MAX);
        self.monitors
            .insert(vm, Monitor { orders: sender, seen: None, progress_reported_at: None, is_lease_watched: false });
        tasks::spawn_job("vm-monitor", self.own.processes.attend(who, orders, self.events.clone()));
    }

    fn handle_event(&mut self, vm: VmId, epoch: Epoch, news: guest::GuestEvent) {
        let now = self.now();
        let Some(guest) = self.guests.get_mut(&vm).filter(|guest| guest.epoch == epoch) else { return };
        match news {
            guest::GuestEvent::Seen(seen) => {
                let phase = match seen.loaded {
                    Some(loaded) => Phase::Incoming { loaded },
                    None => Phase::Alive { status: seen.status, quiesced: seen.quiesced },
                };
                let before = std::mem::replace(&mut guest.phase, phase);
                guest.stands_for = seen.stands_for;
                if seen.status == GuestStatus::Up {
                    guest.retry.forget(now);
                }
                if guest.fault != seen.fault {
                    if let Some(fault) = &seen.fault {
                        tracing::warn!(%vm, %epoch, disk = fault.disk, "the guest is paused by a disk error: {}", fault.what);
                    }
                    guest.fault.clone_from(&seen.fault);
                }
                if before != guest.phase && seen.loaded.is_none() {
                    tracing::info!(%vm, %epoch, status = ?seen.status, quiesced = seen.quiesced, "guest status changed");
                }
                guest.see_devices(seen.devices.clone());
                guest.see_links(&seen.links);
                guest.see_files_wanted(seen.files_wanted.clone());
                // The media of an incoming guest are known only after it has arrived.
                if seen.loaded.is_none() {
                    guest.see_media(seen.media.clone(), &seen.ejected);
                }
                let Some(monitor) = self.monitors.get_mut(&vm) else { return };
                let progress = seen.progress.filter(|_| {
                    monitor.progress_reported_at.is_none_or(|last| now.ms_since(last) >= PROGRESS_INTERVAL_MS)
                });
                if let (Some(outgoing), Some(progress)) = (guest.outgoing.as_mut(), progress)
                    && outgoing.progress != Some(progress)
                {
                    monitor.progress_reported_at = Some(now);
                    outgoing.progress = Some(progress);
                }
                monitor.seen = Some(seen);
            }
            guest::GuestEvent::RunsAs(permitted) => {
                tracing::info!(%vm, epoch = %permitted, migration = %epoch, "the incoming guest now runs on this host");
                self.marked.insert((vm, permitted));
                guest.runs_as(permitted);
            }
            guest::GuestEvent::NotCarried(migration, error) => {
                if let Some(outgoing) = guest.outgoing.as_mut().filter(|outgoing| outgoing.migration == migration) {
                    outgoing.failure = Some(text::detail(&error));
                }
            }
            guest::GuestEvent::Saved(suspension, saved) => {
                if let Some(outgoing) = guest.outgoing.as_mut().filter(|outgoing| outgoing.migration == suspension) {
                    match saved {
                        Ok(bytes) => {
                            tracing::info!(%vm, %epoch, %suspension, bytes, "saved the guest state");
                            outgoing.saved_bytes = Some(bytes);
                        }
                        Err(error) => {
                            tracing::warn!(%vm, %epoch, %suspension, "cannot save the guest state: {error}");
                            outgoing.failure = Some(text::detail(&error));
                        }
                    }
                }
            }
            guest::GuestEvent::NotFed(error) => {
                tracing::warn!(%vm, "cannot resume the guest: {error}");
                guest.feeding = Some(Feeding::Failed(text::detail(&error)));
            }
            guest::GuestEvent::Device(device, error) => {
                tracing::warn!(%vm, %epoch, device, "hot plug or unplug failed: {error}");
                guest.device_words.insert(device, text::one_line(&error, DeviceReport::MAX_WORDS));
            }
            guest::GuestEvent::PlugAnswered(device, refusal) => {
                if let Some(error) = &refusal {
                    tracing::warn!(%vm, %epoch, device, "hot plug failed: {error}");
                }
                guest.plug_answered(&device, refusal.map(|error| text::one_line(&error, DeviceReport::MAX_WORDS)));
            }
            guest::GuestEvent::FilesHanded(disk, failure) => {
                guest.handing.remove(&disk);
                if let Some(error) = failure {
                    tracing::warn!(%vm, %epoch, disk, "cannot pass the files of a disk to the VMM: {error}");
                }
            }
            guest::GuestEvent::MediumAnswered { drive, image, refusal } => {
                match &refusal {
                    None => tracing::info!(%vm, %epoch, drive, image, "changed the medium of a CD-ROM drive"),
                    Some(error) => {
                        tracing::warn!(%vm, %epoch, drive, image, "cannot change the medium of a CD-ROM drive: {error}")
                    }
                }
                let refusal = refusal.map(|error| text::one_line(&error, DeviceReport::MAX_WORDS));
                guest.drives.entry(drive).or_default().answered(image, refusal);
            }
            guest::GuestEvent::LeaseArmed => {
                tracing::info!(%vm, %epoch, "the running guest has a lease now");
                guest.release = ReleaseClass::Lease;
            }
            guest::GuestEvent::LeaseWatched => {
                if let Some(monitor) = self.monitors.get_mut(&vm) {
                    monitor.is_lease_watched = true;
                }
            }
            guest::GuestEvent::Facts(facts) => guest.facts = Some(facts),
            guest::GuestEvent::Undone(_) => {
                self.undone.insert(vm);
            }
            guest::GuestEvent::Gone { ended, marked } => {
                let release = guest.release;
                if guest.incoming.is_some() {
                    // The VMM may not have executed this hostd's `Run`, or may have executed an earlier hostd's. Only
                    // the marks show which.
                    self.marked.retain(|(other, _)| *other != vm);
                    self.marked.extend(marked.into_iter().map(|epoch| (vm, epoch)));
                }
                self.set_gone(vm, epoch, release, ended);
            }
        }
    }

    /// Makes failed confirmations and resets due again. Stops are retried by separate timers.
    fn plan_undone_again(&mut self) {
        for vm in std::mem::take(&mut self.undone) {
            if let Some(guest) = self.guests.get_mut(&vm) {
                guest.confirmed = None;
                guest.reset = None;
                guest.memory_told = None;
            }
        }
    }

    fn work_done(&mut self, vm: VmId, worked: Worked) {
        self.busy.remove(&vm);
        match worked {
            Worked::Started { epoch } => self.start_monitor(vm, epoch),
            Worked::NotStarted { epoch } => {
                self.guests.remove(&vm);
                self.marked.remove(&(vm, epoch));
            }
            Worked::Ended { epoch, release, ended } => self.set_gone(vm, epoch, release, ended),
            Worked::Found { instead_of, found } => {
                if let Some(epoch) = instead_of {
                    self.guests.remove(&vm);
                    self.marked.remove(&(vm, epoch));
                }
                self.adopt(vm, found);
            }
            Worked::Forgotten => {
                self.guests.remove(&vm);
                self.monitors.remove(&vm);
            }
            Worked::Again => {}
        }
    }

    fn publish(&self) {
        let view = |(vm, guest): (&VmId, &Guest)| {
            let monitor = self.monitors.get(vm);
            let seen = monitor.and_then(|monitor| monitor.seen.as_ref());
            GuestView {
                vm: *vm,
                epoch: guest.epoch,
                release: guest.release,
                phase: guest.phase.clone(),
                deadline: seen.and_then(|seen| seen.deadline_ns).map(Boottime::from_ns).max(guest.confirmed),
                pid: seen.and_then(|seen| seen.pid),
                overhead_bytes: seen.and_then(|seen| seen.overhead_bytes),
                incoming: guest.incoming,
            }
        };
        let views: Vec<GuestView> = self.guests.iter().map(view).collect();
        self.own.publish.send_if_modified(|published| {
            let changed = **published != views;
            if changed {
                *published = Arc::new(views);
            }
            changed
        });
    }
}

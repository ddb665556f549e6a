//! Derives table rows from the changes of each log batch. Pure: equal logs always give equal rows.

use std::collections::{BTreeMap, BTreeSet};

use hostd_api::event::EventView;
use hostd_api::snapshot::Entries;
use serde::{Deserialize, Serialize};
use statemachine::evolve::{BatchPosition, evolve};
use statemachine::state::{CpuModel, Host, NicModel, RunStrategy, Vm, common_model};
use statemachine::view::{host_status_in, vm_status};
use statemachine::{ClusterId, HostId, Seq, SiteId, State, VmId};
use thiserror::Error;

use crate::entity;
use crate::inventory::{Inventory, NicModelRow};
use crate::rows::{
    ClusterRow, CompletedPeriods, DataCenterRow, EventRow, HostNicRow, HostRow, LeaderRow, Rows, StatusRow, VmDiskRow,
    VmNicRow, VmRow,
};
use crate::tally::{StatusClass, StatusDurationTracker};

const REMOVED_STATUS: &str = "Removed";

#[derive(Debug, Error)]
pub enum ProjectionError {
    #[error("event {kind} of seq {seq} is from a newer release than this dwhd ({source}); upgrade quorate here")]
    UnknownEvent {
        kind: String,
        seq: Seq,
        #[source]
        source: serde_json::Error,
    },
    #[error("seq {got} follows seq {head}: the batches between them are missing")]
    Gap { head: Seq, got: Seq },
}

/// The site's state after the last batch.
#[derive(Debug, Clone, Default)]
pub struct Projection {
    state: State,
    head: Seq,
    leader: Option<HostId>,
    status_tally: StatusDurationTracker,
    /// No rows are produced for minutes before this time.
    pub minutes_from_ms: i64,
    /// The changes since the writer last cleared this.
    pub(crate) inventory: Inventory,
}

/// The serialized form of a history, saved between runs.
#[derive(Serialize, Deserialize)]
struct ProjectionCheckpoint {
    head: Seq,
    leader: Option<HostId>,
    tally: StatusDurationTracker,
    entries: Entries,
}

impl Projection {
    pub fn head(&self) -> Seq {
        self.head
    }

    pub fn state(&self) -> &State {
        &self.state
    }

    /// Applies a complete batch and returns its rows.
    pub fn apply_batch(&mut self, batch: &[EventView]) -> Result<Rows, ProjectionError> {
        let Some(first) = batch.first() else { return Ok(Rows::default()) };
        if first.seq != self.head.next() {
            return Err(ProjectionError::Gap { head: self.head, got: first.seq });
        }
        let at_ms = first.at.as_millisecond();
        let completed_periods = self.complete_periods(at_ms);
        let at = BatchPosition { seq: first.seq, at_ms: u64::try_from(at_ms).unwrap_or(0) };
        let before = self.state.clone();
        for view in batch {
            let unknown_event_error =
                |source| ProjectionError::UnknownEvent { kind: view.kind.clone(), seq: view.seq, source };
            evolve(&mut self.state, &view.event().map_err(unknown_event_error)?, at);
        }
        let events = batch.iter().map(EventRow::from_view).collect();
        let mut rows = Rows { events, completed_periods, ..self.diff_rows(&before, first.seq, at_ms) };
        let leader = batch.iter().find_map(leader_of);
        if let Some(host) = leader.filter(|leader| Some(*leader) != self.leader) {
            self.leader = Some(host);
            rows.leaders.push(LeaderRow { seq: saturating_i64(first.seq.0), at_ms, host: saturating_i64(host.0) });
        }
        Ok(rows)
    }

    /// Skips to a later state. The events in between are unknown, so only their net changes are returned.
    pub fn skip_to_state(&mut self, state: State, seq: Seq, at_ms: i64) -> Rows {
        let completed_periods = self.complete_periods(at_ms);
        let before = std::mem::replace(&mut self.state, state);
        Rows { completed_periods, ..self.diff_rows(&before, seq, at_ms) }
    }

    /// Advances the time without events, and returns the minutes and hours that ended.
    pub fn complete_periods(&mut self, until_ms: i64) -> CompletedPeriods {
        self.status_tally.advance_to(until_ms, self.minutes_from_ms, &self.state)
    }

    /// The rows for the differences from `before`, as of this batch.
    fn diff_rows(&mut self, before: &State, seq: Seq, at_ms: i64) -> Rows {
        self.head = seq;
        self.inventory.record(before, &self.state, saturating_i64(seq.0), at_ms);
        let site = self.state.site.as_ref().map(|site| site.id).unwrap_or_default();
        let mut changes = StateDiff {
            site,
            seq: saturating_i64(seq.0),
            at_ms,
            before,
            after: &self.state,
            tally: &mut self.status_tally,
            nic_models: &mut self.inventory.nic_models,
            rows: Rows::default(),
        };
        changes.record_clusters();
        changes.record_hosts();
        changes.record_vms();
        changes.rows
    }

    /// Serializes the history for [`Projection::from_json`].
    pub fn to_json(&self) -> serde_json::Result<String> {
        let entries = Entries::of(&self.state);
        serde_json::to_string(&ProjectionCheckpoint {
            head: self.head,
            leader: self.leader,
            tally: self.status_tally.clone(),
            entries,
        })
    }

    /// `None` if another release saved it; the caller then replays the events.
    pub fn from_json(saved: &str) -> Option<Projection> {
        let ProjectionCheckpoint { head, leader, tally: status_tally, entries } = serde_json::from_str(saved).ok()?;
        Some(Projection {
            state: entries.state().ok()?,
            head,
            leader,
            status_tally,
            minutes_from_ms: 0,
            inventory: Inventory::default(),
        })
    }
}

pub(crate) fn saturating_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// The host that issued the event, if only a leader can issue it.
fn leader_of(view: &EventView) -> Option<HostId> {
    const LEADER_EVENTS: [&str; 11] = [
        "EventsTrimmed",
        "FeatureLevelActivated",
        "HostFenced",
        "HostPowerOrdered",
        "HostRecovered",
        "HostSuspected",
        "HostUnreachable",
        "HostUpgradeBegan",
        // Since feature level 7. Before that, a leader is detected by its first leader task.
        "LeaderChanged",
        "SpmGranted",
        "VmPermitGranted",
    ];
    let host = view.actor.strip_prefix("duty@host/")?.parse().ok()?;
    LEADER_EVENTS.contains(&view.kind.as_str()).then_some(HostId(host))
}

/// Compares two states as of a batch.
struct StateDiff<'a> {
    site: SiteId,
    seq: i64,
    at_ms: i64,
    before: &'a State,
    after: &'a State,
    tally: &'a mut StatusDurationTracker,
    nic_models: &'a mut Vec<NicModelRow>,
    rows: Rows,
}

/// Adds a row for a new or changed entity, or a final row for a removed one. Both sides must be built for the same
/// batch. Returns whether a row was added.
pub(crate) fn push_if_changed<R: PartialEq>(
    rows: &mut Vec<R>,
    before: Option<R>,
    after: Option<R>,
    mark_removed: fn(&mut R),
) -> bool {
    let len_before = rows.len();
    match (before, after) {
        (old, Some(new)) if old.as_ref() != Some(&new) => rows.push(new),
        (Some(mut old), None) => {
            mark_removed(&mut old);
            rows.push(old);
        }
        _ => {}
    }
    rows.len() > len_before
}

/// Like [`differ`], for the named parts of an entity.
pub(crate) fn push_all_changed<R: PartialEq>(
    rows: &mut Vec<R>,
    before: Vec<(String, R)>,
    after: Vec<(String, R)>,
    mark_removed: fn(&mut R),
) {
    let (mut before, mut after): (BTreeMap<_, _>, BTreeMap<_, _>) =
        (before.into_iter().collect(), after.into_iter().collect());
    let names: BTreeSet<String> = before.keys().chain(after.keys()).cloned().collect();
    for name in names {
        push_if_changed(rows, before.remove(&name), after.remove(&name), mark_removed);
    }
}

impl StateDiff<'_> {
    fn record_clusters(&mut self) {
        for id in self.before.data_centers.changed(&self.after.data_centers).copied() {
            let row = |state: &State| {
                let name = state.data_centers.get(&id)?.name.clone();
                Some(DataCenterRow {
                    data_center: saturating_i64(id.0),
                    seq: self.seq,
                    at_ms: self.at_ms,
                    name,
                    removed: 0,
                })
            };
            push_if_changed(&mut self.rows.data_centers, row(self.before), row(self.after), |row| row.removed = 1);
            self.rows.entities.push(entity::data_center_row(self.site, id.0));
        }
        let changed_clusters = self.before.clusters.changed(&self.after.clusters).copied();
        // A cluster's CPU model depends on its hosts.
        let cluster_of_host = |host: &HostId| self.after.hosts.get(host).map(|host| host.cluster);
        let with_changed_cpus = self.before.processors.changed(&self.after.processors).filter_map(cluster_of_host);
        let changed_clusters =
            changed_clusters.chain(self.before.cluster_settings.changed(&self.after.cluster_settings).copied());
        let old_and_new_cluster = |host: &HostId| Some([self.before.hosts.get(host)?.cluster, cluster_of_host(host)?]);
        let moves = self
            .before
            .hosts
            .changed(&self.after.hosts)
            .filter_map(old_and_new_cluster)
            .filter(|[from, to]| from != to);
        for id in changed_clusters.chain(with_changed_cpus).chain(moves.flatten()).collect::<BTreeSet<ClusterId>>() {
            let (before, after) = (self.cluster_row(self.before, id), self.cluster_row(self.after, id));
            push_if_changed(&mut self.rows.clusters, before, after, |row| row.removed = 1);
            self.rows.entities.push(entity::cluster_row(self.site, id.0));
        }
    }

    fn cluster_row(&self, state: &State, id: ClusterId) -> Option<ClusterRow> {
        let cluster = state.clusters.get(&id)?;
        let members = state.hosts.iter().filter(|(_, host)| host.cluster == id);
        let cpus: Vec<_> = members.filter_map(|(host, _)| state.processors.get(host)).collect();
        let configured_model =
            Some(state.settings_of_cluster(id).cpu_model).filter(|model| *model != CpuModel::Cluster);
        let model = configured_model.or_else(|| common_model(cpus.iter().copied()));
        Some(ClusterRow {
            cluster: saturating_i64(id.0),
            seq: self.seq,
            at_ms: self.at_ms,
            name: cluster.name.clone(),
            data_center: saturating_i64(cluster.data_center.0),
            cpu_model: model.map(api_name).unwrap_or_default(),
            removed: 0,
        })
    }

    fn record_hosts(&mut self) {
        let changed_hosts = self.before.hosts.changed(&self.after.hosts);
        let changed_machines = self.before.host_inventories.changed(&self.after.host_inventories);
        let changed_cpus = self.before.processors.changed(&self.after.processors);
        let changed_power_saving = self.before.power_saving_hosts.changed(&self.after.power_saving_hosts);
        for id in changed_hosts
            .chain(changed_machines)
            .chain(changed_cpus)
            .chain(changed_power_saving)
            .copied()
            .collect::<BTreeSet<HostId>>()
        {
            let row = |state: &State| state.hosts.get(&id).map(|host| self.host_row(state, id, host));
            let (before, after) = (row(self.before), row(self.after));
            let status = |state: &State| state.hosts.get(&id).map(|host| host_status_in(state, id, host));
            let (old_status, new_status) = (status(self.before), status(self.after));
            if before.is_none() && after.is_some() {
                self.rows.entities.push(entity::host_row(self.site, id.0));
            }
            if old_status != new_status {
                self.tally.set_host_class(id.0, new_status.map(StatusClass::from), self.at_ms);
                self.record_status(format!("host/{id}"), new_status.map(|status| status.to_string()), None);
            }
            if push_if_changed(&mut self.rows.hosts, before, after, |row| row.removed = 1) {
                self.tally.set_host_version(id.0, self.seq);
            }
            let (before, after) = (self.host_nic_rows(self.before, id), self.host_nic_rows(self.after, id));
            let nic_entity =
                |(nic_entity, _): &(String, HostNicRow)| entity::child_row(&format!("host/{id}"), "nic", nic_entity);
            self.rows.entities.extend(after.iter().map(nic_entity));
            push_all_changed(&mut self.rows.host_nics, before, after, |row| row.removed = 1);
        }
    }

    fn record_vms(&mut self) {
        // A change in a host's liveness changes the status of its guests.
        let liveness = |state: &State, host: &HostId| state.hosts.get(host).map(|host| host.liveness);
        let hosts = self.before.hosts.changed(&self.after.hosts);
        let hosts = hosts.filter(|host| liveness(self.before, host) != liveness(self.after, host));
        let vms_on_changed_hosts = hosts.flat_map(|host| self.after.permits_on(*host)).map(|(vm, ..)| vm);
        let changed_vms =
            self.before.vms.changed(&self.after.vms).chain(self.before.migrations.changed(&self.after.migrations));
        let changed_vms = changed_vms.chain(self.before.suspensions.changed(&self.after.suspensions));
        let changed_vms = changed_vms.chain(self.before.guests.changed(&self.after.guests)).copied();
        for id in changed_vms.chain(vms_on_changed_hosts).collect::<BTreeSet<VmId>>() {
            let row = |state: &State| state.vms.get(&id).map(|vm| self.vm_row(state, id, vm));
            let (before, after) = (row(self.before), row(self.after));
            let status = |state: &State| {
                let vm = state.vms.get(&id)?;
                Some((vm_status(state, id, vm), vm.permit.map(|permit| saturating_i64(permit.host.0))))
            };
            let (old_status, new_status) = (status(self.before), status(self.after));
            if before.is_none() && after.is_some() {
                self.rows.entities.push(entity::vm_row(id.0));
            }
            if old_status != new_status {
                self.tally.set_vm_class(id.0, new_status.map(|(status, _)| status.into()), self.at_ms);
                self.record_status(
                    format!("vm/{id}"),
                    new_status.map(|(status, _)| status.to_string()),
                    new_status.and_then(|(_, host)| host),
                );
            }
            if push_if_changed(&mut self.rows.vms, before, after, |row| row.removed = 1) {
                self.tally.set_vm_version(id.0, self.seq);
            }
            let spec = |state: &State| state.vms.get(&id).map(|vm| vm.spec.clone());
            let (before, after) = (spec(self.before), spec(self.after));
            if before != after {
                let (disks, nics) = (self.disk_rows(id, before.as_deref()), self.nic_rows(id, before.as_deref()));
                let (new_disks, new_nics) = (self.disk_rows(id, after.as_deref()), self.nic_rows(id, after.as_deref()));
                let owner = format!("vm/{id}");
                let disk_entities = new_disks.iter().map(|(name, _)| entity::child_row(&owner, "disk", name));
                let nic_entities = new_nics.iter().map(|(name, _)| entity::child_row(&owner, "nic", name));
                self.rows.entities.extend(disk_entities.chain(nic_entities));
                push_all_changed(&mut self.rows.vm_disks, disks, new_disks, |row| row.removed = 1);
                let mut changed_nics = Vec::new();
                push_all_changed(&mut changed_nics, nics, new_nics, |(row, _)| row.removed = 1);
                for (row, model) in changed_nics {
                    if model != NicModel::Virtio {
                        let (vm, nic, model) = (row.vm.clone(), row.nic.clone(), api_name(model));
                        self.nic_models.push(NicModelRow { vm, nic, seq: row.seq, model });
                    }
                    self.rows.vm_nics.push(row);
                }
            }
        }
    }

    fn record_status(&mut self, entity: String, status: Option<String>, host: Option<i64>) {
        let status = status.unwrap_or_else(|| REMOVED_STATUS.to_owned());
        self.rows.statuses.push(StatusRow { entity, seq: self.seq, at_ms: self.at_ms, status, host });
    }

    fn host_row(&self, state: &State, id: HostId, host: &Host) -> HostRow {
        let machine = state.host_inventories.get(&id).cloned().unwrap_or_default();
        let cpu = state.processors.get(&id);
        HostRow {
            host: saturating_i64(id.0),
            seq: self.seq,
            at_ms: self.at_ms,
            name: host.name.clone(),
            address: host.address.clone(),
            cluster: saturating_i64(host.cluster.0),
            cpu_threads: i64::from(host.facts.capacity.cpu_threads),
            memory_mib: saturating_i64(host.facts.capacity.memory_mib),
            version: host.facts.version.clone(),
            removed: 0,
            cpu_model: cpu.map(|cpu| cpu.model_name.clone()).unwrap_or_default(),
            cpu_mhz: cpu.map_or(0, |cpu| i64::from(cpu.tsc_khz / 1000)),
            sockets: i64::from(machine.sockets),
            cores: i64::from(machine.cores),
            total_memory_mib: saturating_i64(machine.memory_mib),
            swap_mib: saturating_i64(machine.swap_mib),
            os: machine.os,
            kernel: machine.kernel,
            manufacturer: machine.manufacturer,
            product: machine.product,
            product_version: machine.product_version,
            serial: machine.serial,
        }
    }

    fn host_nic_rows(&self, state: &State, host: HostId) -> Vec<(String, HostNicRow)> {
        let nics = state.host_inventories.get(&host).into_iter().flat_map(|machine| &machine.nics);
        let row = |nic: &statemachine::state::HostNic| HostNicRow {
            host: saturating_i64(host.0),
            name: nic.name.clone(),
            seq: self.seq,
            at_ms: self.at_ms,
            mac: nic.mac.map(|mac| mac.to_string()).unwrap_or_default(),
            speed_mbps: nic.speed_mbps.map(i64::from),
            master: nic.master.clone().unwrap_or_default(),
            addresses: space_separated(nic.addresses.iter()),
            removed: 0,
        };
        nics.map(|nic| (nic.name.clone(), row(nic))).collect()
    }

    fn vm_row(&self, state: &State, id: VmId, vm: &Vm) -> VmRow {
        let run_strategy = match vm.run_strategy {
            RunStrategy::Always => "Always",
            RunStrategy::Manual => "Manual",
            RunStrategy::Halted => "Halted",
        };
        let guest = state.guests.get(&id);
        let os = guest.and_then(|guest| guest.os.as_ref()).and_then(|os| os.pretty_name.clone());
        let addresses =
            guest.into_iter().flat_map(|guest| &guest.interfaces).flat_map(|interface| &interface.addresses);
        VmRow {
            vm: id.to_string(),
            seq: self.seq,
            at_ms: self.at_ms,
            name: vm.name.clone(),
            cluster: saturating_i64(vm.cluster.0),
            vcpus: i64::from(vm.spec.vcpus),
            memory_mib: saturating_i64(vm.spec.memory_mib),
            run_strategy: run_strategy.to_owned(),
            highly_available: i64::from(vm.spec.highly_available),
            removed: 0,
            sockets: i64::from(vm.spec.topology().sockets),
            os: os.unwrap_or_default(),
            addresses: space_separated(addresses.map(|address| address.addr())),
        }
    }

    fn disk_rows(&self, vm: VmId, spec: Option<&statemachine::state::VmSpec>) -> Vec<(String, VmDiskRow)> {
        let disks = spec.into_iter().flat_map(|spec| &spec.disks).map(|disk| {
            let row = VmDiskRow {
                vm: vm.to_string(),
                disk: disk.id.clone(),
                seq: self.seq,
                at_ms: self.at_ms,
                path: disk.path.clone(),
                format: api_name(disk.format),
                read_only: i64::from(disk.read_only),
                shareable: i64::from(disk.shareable),
                removed: 0,
            };
            (disk.id.clone(), row)
        });
        disks.collect()
    }

    fn nic_rows(&self, vm: VmId, spec: Option<&statemachine::state::VmSpec>) -> Vec<(String, (VmNicRow, NicModel))> {
        let nics = spec.into_iter().flat_map(|spec| &spec.nics).map(|nic| {
            let row = VmNicRow {
                vm: vm.to_string(),
                nic: nic.id.clone(),
                seq: self.seq,
                at_ms: self.at_ms,
                mac: nic.effective_mac(vm).to_string(),
                bridge: nic.attachment().to_owned(),
                removed: 0,
            };
            (nic.id.clone(), (row, nic.model))
        });
        nics.collect()
    }
}

/// The name of an enum value as the API serializes it.
pub(crate) fn api_name(variant: impl Serialize) -> String {
    serde_json::to_value(variant).ok().and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
}

/// Joins the items with spaces.
fn space_separated(items: impl Iterator<Item = impl ToString>) -> String {
    items.map(|item| item.to_string()).collect::<Vec<_>>().join(" ")
}

impl EventRow {
    pub fn from_view(view: &EventView) -> EventRow {
        EventRow {
            seq: saturating_i64(view.seq.0),
            position: i64::from(view.position),
            at_ms: view.at.as_millisecond(),
            kind: view.kind.clone(),
            actor: view.actor.clone(),
            origin: saturating_i64(view.origin.0),
            entities: crate::entity_list::join(&view.entities),
            data: view.data.to_string(),
            address: view.address.map(|address| address.to_string()),
            request: view.request.clone(),
        }
    }

    /// The fields that identify the event at its position. No release changes their representation.
    pub fn identity(&self) -> (i64, i64, i64, String, String, i64) {
        (self.seq, self.position, self.at_ms, self.kind.clone(), self.actor.clone(), self.origin)
    }

    /// Converts the row back to a stream event, for replay.
    pub fn to_view(&self) -> Result<EventView, serde_json::Error> {
        let seq = Seq(self.seq.unsigned_abs());
        let position = u32::try_from(self.position).unwrap_or(u32::MAX);
        let site = SiteId::default();
        Ok(EventView {
            cursor: hostd_api::Cursor { site, seq, position },
            seq,
            position,
            at: hostd_api::time::of_ms(self.at_ms.unsigned_abs()),
            kind: self.kind.clone(),
            entities: crate::entity_list::split(&self.entities),
            actor: self.actor.clone(),
            origin: HostId(self.origin.unsigned_abs()),
            address: self.address.as_ref().and_then(|address| address.parse().ok()),
            request: self.request.clone(),
            data: serde_json::from_str(&self.data)?,
            description: None,
        })
    }
}

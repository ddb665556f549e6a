//! Takes the link of a NIC down for some seconds after its network or its address has changed, so that the guest
//! requests a new DHCP lease.
//!
//! A file records the attachment that each guest last had a link on, so a move is also noticed after a restart of hostd
//! and after a resume. Only the memory of this process keeps the plan from setting the link up again, so a crash
//! cannot leave it down.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use common::atomic_file::{AtomicFile, Fsync, TemporaryName};
use futures::FutureExt;
use serde::{Deserialize, Serialize};
use statemachine::state::GuestStatus;
use statemachine::{Epoch, HostId, State, VmId, codec};
use tokio::sync::watch;
use tokio::time::Instant;
use vmm_control::Call;

use super::GuestView;
use super::hotplug::{ControlConnection, PlugError};
use super::plan::Phase;
use super::run_dir::RunDir;
use crate::background::{NO_PERIOD, Pass, PassResult, Task};
use crate::cluster::Cluster;
use crate::network::{Networks, blocking};

/// NetworkManager ignores a loss of carrier of up to six seconds.
const DOWN_TIME: Duration = Duration::from_secs(7);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
const VMM_TIMEOUT: Duration = Duration::from_secs(5);

/// The network of a NIC, and its address on an overlay.
type Attachment = (String, Option<Ipv4Addr>);

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct GuestRecord {
    /// `None` while the guest is suspended, after which it continues with a new epoch.
    epoch: Option<Epoch>,
    /// By NIC id.
    nics: BTreeMap<String, Attachment>,
}

type Records = BTreeMap<VmId, GuestRecord>;

/// The records of the guests that run or are suspended on `host`. A new guest or NIC has its current attachment.
fn current_records(previous_records: &Records, state: &State, host: HostId) -> Records {
    let is_suspended = |vm: &VmId| state.suspensions.get(vm).is_some_and(|it| it.host == host && !it.is_saving());
    let suspended = previous_records.iter().filter(|(vm, _)| is_suspended(vm));
    let mut records: Records = suspended.map(|(vm, it)| (*vm, GuestRecord { epoch: None, ..it.clone() })).collect();
    for (vm, _, permit) in state.permits_on(host).filter(|(vm, ..)| !is_suspended(vm)) {
        let previous_record =
            previous_records.get(&vm).filter(|record| record.epoch.is_none_or(|epoch| epoch == permit.epoch));
        let mut nics = attachments(state, vm);
        for (id, attachment) in &mut nics {
            previous_record
                .and_then(|record| record.nics.get(id))
                .into_iter()
                .for_each(|previous_attachment| attachment.clone_from(previous_attachment));
        }
        records.extend((!nics.is_empty()).then_some((vm, GuestRecord { epoch: Some(permit.epoch), nics })));
    }
    records
}

/// By NIC id.
fn attachments(state: &State, vm: VmId) -> BTreeMap<String, Attachment> {
    let nics = state
        .vms
        .get(&vm)
        .and_then(|stored_vm| stored_vm.granted_spec.as_ref())
        .into_iter()
        .flat_map(|spec| &spec.nics);
    let nics = nics.filter(|nic| nic.is_on_network());
    nics.map(|nic| (nic.id.clone(), (nic.network.clone(), state.address_of(vm, nic).map(|it| it.ip)))).collect()
}

struct LinkResets {
    cluster: Arc<dyn Cluster>,
    networks: Networks,
    guests: watch::Receiver<Arc<Vec<GuestView>>>,
    vms_dir: PathBuf,
    file: PathBuf,
    /// `None` until the file is read.
    records: Option<Records>,
    /// The links that are down, each with the attachment that it is down for and the end of that time.
    links_down: BTreeMap<(VmId, String), (Attachment, Instant)>,
}

pub(super) fn task(
    cluster: Arc<dyn Cluster>,
    networks: Networks,
    guests: watch::Receiver<Arc<Vec<GuestView>>>,
    vms_dir: PathBuf,
    file: PathBuf,
) -> Task {
    let fold = cluster.watch_fold();
    let resets = LinkResets { cluster, networks, guests, vms_dir, file, records: None, links_down: BTreeMap::new() };
    Task::new("link-resets", NO_PERIOD, resets, |resets| resets.reconcile().boxed())
        .on_change_of(fold, |it| [it.state.vms.digest(), it.state.vm_addresses.digest(), it.state.suspensions.digest()])
        .backoff(POLL_INTERVAL, VMM_TIMEOUT)
        .without_time_scale()
}

impl LinkResets {
    async fn reconcile(&mut self) -> PassResult {
        // An older state would look like a move back.
        if !self.networks.has_caught_up() {
            return Ok(Pass::RunAgainAfter(POLL_INTERVAL));
        }
        let (fold, file) = (self.cluster.fold(), self.file.clone());
        let previous_records = match self.records.take() {
            Some(records) => records,
            None => blocking(move || codec::decode(&std::fs::read(file).ok()?).ok()).await.unwrap_or_default(),
        };
        let mut records = current_records(&previous_records, &fold.state, self.cluster.host());
        let (mut outcome, mut previously_down) = (Ok(Pass::Done), std::mem::take(&mut self.links_down));
        for (&vm, record) in &mut records {
            let Some(epoch) = record.epoch else { continue };
            for (nic, attachment) in attachments(&fold.state, vm) {
                let link_down = previously_down.remove(&(vm, nic.clone()));
                if link_down.is_none() && record.nics.get(&nic) == Some(&attachment) {
                    continue;
                }
                let down_until =
                    link_down.filter(|(target, _)| *target == attachment).map(|(_, down_until)| down_until);
                match self.try_finish_reset(&fold.state, (vm, epoch), &nic, &attachment, down_until).await {
                    Ok(true) => drop(record.nics.insert(nic, attachment)),
                    Ok(false) => outcome = outcome.and(Ok(Pass::RunAgainAfter(POLL_INTERVAL))),
                    Err(PlugError::Rejected(fault)) => {
                        tracing::warn!(%vm, nic, "cannot reset the link of the moved NIC; renew its lease: {fault}");
                        record.nics.insert(nic, attachment);
                    }
                    Err(error) => outcome = Err(format!("cannot reset the link of NIC {nic} of VM {vm}: {error}")),
                }
            }
        }
        if let Some(mut held_down) = self.networks.links_held_down() {
            held_down.retain(|nic| self.links_down.contains_key(nic));
        }
        if records != previous_records {
            self.save(&records).await;
        }
        self.records = Some(records);
        outcome
    }

    /// Takes the next step for one moved NIC, whose link is down until `end`. Returns whether the reset is complete.
    async fn try_finish_reset(
        &mut self,
        state: &State,
        (vm, epoch): (VmId, Epoch),
        nic_id: &str,
        attachment: &Attachment,
        down_until: Option<Instant>,
    ) -> Result<bool, PlugError> {
        let spec = state.vms.get(&vm).and_then(|stored_vm| stored_vm.granted_spec.as_ref());
        let Some(nic) = spec.and_then(|spec| spec.nics.iter().find(|nic| nic.id == nic_id && !nic.link_down)) else {
            return Ok(true);
        };
        // A paused guest would not notice, and devices must not change during a migration.
        let is_running = |guest: &GuestView| {
            let is_up = matches!(guest.phase, Phase::Alive { status: GuestStatus::Up | GuestStatus::PoweringUp, .. });
            (guest.vm, guest.epoch) == (vm, epoch) && is_up
        };
        if !self.guests.borrow().iter().any(is_running)
            || state.active_migration(vm).is_some()
            || state.suspensions.contains(&vm)
        {
            return Ok(false);
        }
        let down_until = match down_until {
            Some(down_until) if down_until <= Instant::now() => {
                return self.set_link(vm, epoch, nic_id, true).await.map(|()| true);
            }
            Some(down_until) => down_until,
            None if self.networks.is_tap_move_pending(nic.effective_mac(vm)).await => return Ok(false),
            None => {
                if let Some(mut held_down) = self.networks.links_held_down() {
                    held_down.insert((vm, nic_id.to_owned()));
                }
                self.set_link(vm, epoch, nic_id, false).await?;
                tracing::info!(%vm, nic = nic_id, network = nic.network, "the NIC has moved; resetting its link");
                Instant::now() + DOWN_TIME
            }
        };
        self.links_down.insert((vm, nic_id.to_owned()), (attachment.clone(), down_until));
        Ok(false)
    }

    /// The plan corrects a request that the VMM executes after the timeout.
    async fn set_link(&self, vm: VmId, epoch: Epoch, nic: &str, up: bool) -> Result<(), PlugError> {
        let (socket, call) =
            (RunDir::for_vm(&self.vms_dir, vm).control_socket(), Call::SetLink { nic: nic.into(), up });
        blocking(move || ControlConnection::with_timeout(socket, vm, epoch, Some(VMM_TIMEOUT))?.execute(call, &[]))
            .await
    }

    /// Without the file, only a move that hostd misses goes without its reset.
    async fn save(&self, records: &Records) {
        let (path, bytes) = (self.file.clone(), codec::encode(records));
        let write = move || {
            let temporary = path.with_extension("new");
            AtomicFile::new(&path, Fsync::Nothing).temporary(TemporaryName::Reused(&temporary)).write(&bytes)
        };
        if let Err(error) = blocking(write).await {
            tracing::warn!("cannot write {}: {error}", self.file.display());
        }
    }
}

//! The networks of the site on this host: the [`Overlay`], behind a lock and fed with the applied state.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use consensus::store::event_store::EventStore;
use hostd_api::network::NO_LINK;
use overlay::{Capture, DropCount, Overlay, Warning};
use pnet_base::MacAddr;
use statemachine::network::{DenyList, OverlayStatus};
use statemachine::state::Nic;
use statemachine::{BootId, Fold, HostId, Seq, VmId};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::watch;
use vmm_control::config::MAX_MTU;

use super::older_log::LogRollbackDetector;
use super::tap::Tap;
use super::{NetworkError, tasks};
use crate::background::Task;
use crate::cluster::Cluster;
use crate::config::Config;
use crate::lease::clock::Boottime;
use crate::lease::record::ConfirmedGrant;
use crate::text;

/// The default has no networks, and attaches NICs only to bridges.
#[derive(Clone, Default)]
pub struct Networks(pub(super) Option<Arc<SharedOverlay>>);

pub(super) struct SharedOverlay {
    pub(super) host: HostId,
    pub(super) fold: watch::Receiver<Arc<Fold>>,
    overlay: Mutex<(Overlay, LogRollbackDetector)>,
    events: OnceLock<Arc<EventStore>>,
    /// The seq that the log has lost, while that keeps the networks from being changed.
    lost_seq: Mutex<Option<Seq>>,
    grant: OnceLock<watch::Receiver<Option<ConfirmedGrant>>>,
    has_caught_up: AtomicBool,
    /// What this host should report. `None` until the overlay has seen a state.
    pub(super) status: watch::Sender<Option<OverlayStatus>>,
    warnings: Mutex<Vec<Warning>>,
    pub(super) drops: Mutex<BTreeMap<MacAddr, DropCount>>,
    /// The NICs whose links are being reset after a move.
    links_held_down: Mutex<BTreeSet<(VmId, String)>>,
}

impl fmt::Debug for Networks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Networks")
    }
}

impl Networks {
    pub fn new(config: &Config, host: HostId, fold: watch::Receiver<Arc<Fold>>) -> Networks {
        let netd = common::program::sibling_binary("quorate-netd");
        let overlay =
            Overlay::new(overlay::Config { host, listen: config.listen(), run_dir: config.run_dir.clone(), netd });
        Networks(Some(Arc::new(SharedOverlay {
            host,
            fold,
            overlay: Mutex::new((overlay, LogRollbackDetector::new(&config.run_dir))),
            events: OnceLock::new(),
            lost_seq: Mutex::default(),
            grant: OnceLock::new(),
            has_caught_up: AtomicBool::new(false),
            status: watch::Sender::new(None),
            warnings: Mutex::default(),
            drops: Mutex::default(),
            links_held_down: Mutex::default(),
        })))
    }

    /// Returns the tasks that maintain the networks. Stopping them leaves the networks running.
    pub fn tasks(
        &self,
        cluster: Arc<dyn Cluster>,
        grant: watch::Receiver<Option<ConfirmedGrant>>,
        boot: BootId,
    ) -> Vec<Task> {
        let Some(shared) = &self.0 else { return Vec::new() };
        if let Some(events) = cluster.events() {
            _ = shared.events.set(events);
        }
        _ = shared.grant.set(grant.clone());
        tasks::all(shared, cluster, grant, boot)
    }

    /// Creates the tap of a NIC on its bridge or network, and returns a descriptor per queue and the MTU. Blocking.
    pub(crate) fn create_tap(&self, vm: VmId, nic: &Nic, queues: u16) -> Result<(Vec<OwnedFd>, u16), NetworkError> {
        if !nic.is_on_network() {
            let (tap, mut descriptors) = Tap::attach_with_queues(&nic.bridge, nic.effective_mac(vm), queues)?;
            descriptors.insert(0, tap.descriptor);
            return Ok((descriptors, u16::try_from(tap.mtu).unwrap_or(MAX_MTU).min(MAX_MTU)));
        }
        let attached =
            self.0.as_ref().and_then(|shared| shared.with_overlay(|overlay| overlay.attach(vm, nic, queues)));
        Ok(attached.ok_or_else(|| self.not_ready_error())??)
    }

    /// Whether the applied state is at least as new as the running guests.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.0.as_ref().is_none_or(|shared| shared.has_caught_up())
    }

    /// Whether the tap of a local NIC may not have reached its network yet.
    pub(crate) async fn is_tap_move_pending(&self, mac: MacAddr) -> bool {
        let Some(shared) = &self.0 else { return false };
        shared.run(move |overlay| overlay.is_moving(mac)).await.unwrap_or(true)
    }

    /// The NICs whose links must not be set up, by VM and NIC id.
    pub(crate) fn links_held_down(&self) -> Option<MutexGuard<'_, BTreeSet<(VmId, String)>>> {
        Some(self.0.as_ref()?.links_held_down.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Connects to `address`: from the gateway of a network if the local guest `vm` has that address there, and
    /// otherwise from the host.
    pub async fn connect(&self, vm: VmId, address: SocketAddr) -> io::Result<TcpStream> {
        let on_network = self.0.as_ref().and_then(|shared| {
            let fold = shared.fold.borrow().clone();
            let (_, guest_address) =
                fold.state.current_addresses(vm).find(|(_, guest_address)| address.ip() == guest_address.ip)?;
            Some((shared, guest_address.network.clone()))
        });
        let Some((shared, network)) = on_network else { return TcpStream::connect(address).await };
        let namespace = shared.run(move |overlay| overlay.namespace(&network)).await.flatten();
        let namespace = namespace.ok_or_else(|| io::Error::other("its network is not set up on this host"))?;
        let socket = tokio::task::spawn_blocking(move || namespace.run(|| Ok(TcpSocket::new_v4()))).await?;
        socket.map_err(io::Error::other)??.connect(address).await
    }

    /// Starts to capture up to `packets` frames of a local guest's NIC.
    pub async fn capture(
        &self,
        vm: VmId,
        nic: String,
        snap_length: u32,
        packets: u64,
    ) -> Result<Capture, overlay::Error> {
        let shared = self.0.as_ref().ok_or_else(|| self.not_ready_error())?;
        shared
            .run(move |overlay| overlay.capture(vm, &nic, snap_length, packets))
            .await
            .ok_or_else(|| self.not_ready_error())?
    }

    /// The seq of an entry that this host has applied since its boot and that its log lacks, while it leaves the
    /// networks unchanged for that reason.
    pub fn lost_seq(&self) -> Option<Seq> {
        *self.0.as_ref()?.lost_seq.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn not_ready_error(&self) -> overlay::Error {
        overlay::Error::NotReady(match self.lost_seq() {
            Some(_) => "this host's log is older than its running guests; see `quorate status`".to_owned(),
            None => "this host has not caught up with the log yet; try again".to_owned(),
        })
    }

    /// Repairs the networks, and returns why some do not work with the host's interfaces, by name.
    pub(crate) async fn failing_networks(&self, cluster_address: IpAddr) -> BTreeMap<String, String> {
        let Some(shared) = &self.0 else { return BTreeMap::new() };
        let fold = shared.fold.borrow().clone();
        let check = move |overlay: &mut Overlay| {
            overlay.request_full_repair();
            overlay.repair();
            let mtu_errors = [true, false].into_iter().flat_map(|encrypted| {
                let max_mtu = overlay::largest_mtu(cluster_address, encrypted);
                let networks = fold.state.tunneled_networks(encrypted).filter(move |(_, mtu)| max_mtu < *mtu);
                networks.map(move |(name, mtu)| (name.clone(), format!("its MTU is {mtu}, but only {max_mtu} fits")))
            });
            let link_errors = overlay.networks_without_link().iter().map(|name| (name.clone(), NO_LINK.to_owned()));
            mtu_errors.chain(link_errors).chain(overlay.errors()).collect()
        };
        shared.run(check).await.unwrap_or_default()
    }

    /// What this host denies its guests. `None` until it has caught up with the log.
    pub async fn deny_list(&self) -> Option<DenyList> {
        self.0.as_ref()?.run(|overlay| overlay.deny_list()).await
    }

    /// The drop counters of the NICs with security groups, as they were last read.
    pub fn drop_counts(&self) -> BTreeMap<MacAddr, DropCount> {
        let read = |shared: &Arc<SharedOverlay>| shared.drops.lock().unwrap_or_else(PoisonError::into_inner).clone();
        self.0.as_ref().map(read).unwrap_or_default()
    }

    pub fn warnings(&self) -> Vec<Warning> {
        self.0
            .iter()
            .flat_map(|shared| shared.warnings.lock().unwrap_or_else(PoisonError::into_inner).clone())
            .collect()
    }

    /// Removes the networks if this host is no longer a member, which the stopped task may not have seen.
    pub async fn tear_down_if_removed(&self) {
        if let Some(shared) =
            self.0.as_ref().filter(|shared| shared.fold.borrow().state.removed_hosts.contains(&shared.host))
        {
            shared.run(|_| ()).await;
        }
    }
}

impl SharedOverlay {
    /// After a restart the applied state can be older than the running guests, and programming it would disconnect
    /// them. A grant proves which state is current.
    pub(super) fn has_caught_up(&self) -> bool {
        let granted_seq = self.grant.get().and_then(|grant| Some(grant.borrow().as_ref()?.applied));
        let is_current = granted_seq.is_some_and(|granted_seq| self.fold.borrow().head.seq >= granted_seq);
        self.has_caught_up.fetch_or(is_current, Ordering::Relaxed) || is_current
    }

    /// Applies the current state, then runs `work`. `None` while that state is not current. Blocking.
    fn with_overlay<T>(&self, work: impl FnOnce(&mut Overlay) -> T) -> Option<T> {
        let (overlay, last_applied) = &mut *self.overlay.lock().unwrap_or_else(PoisonError::into_inner);
        // The state is read under the lock, so that the overlay never goes back to an older one.
        let fold = self.has_caught_up().then(|| self.fold.borrow().clone())?;
        let lost_seq = last_applied.check_lost_seq(&fold, self.host, self.events.get().cloned());
        *self.lost_seq.lock().unwrap_or_else(PoisonError::into_inner) = lost_seq;
        if lost_seq.is_some() {
            return None;
        }
        if let Some(end) = self.grant.get().and_then(|grant| lease_end(grant, &fold)) {
            overlay.set_lease_expiry(end);
        }
        overlay.update(&fold.state);
        let result = work(overlay);
        *self.warnings.lock().unwrap_or_else(PoisonError::into_inner) = overlay.warnings();
        let mut errors: Vec<_> = overlay.errors().into_iter().collect();
        let has_overlay_error = errors.iter().any(|(name, _)| fold.state.tunnel_encryption(name).is_some());
        // A report has room for only some errors, and that of a required network takes the host out of service.
        errors.sort_by_key(|(name, _)| !fold.state.physical_networks.get(name).is_some_and(|network| network.required));
        let shorten =
            |(name, reason): (String, String)| (name, text::one_line(&reason, OverlayStatus::MAX_ERROR_BYTES));
        let errors = errors.into_iter().take(OverlayStatus::MAX_ERRORS).map(shorten);
        let reported = || fold.state.host_overlays.get(&self.host).map(|host_overlay| host_overlay.status.clone());
        self.status.send_if_modified(|status| {
            // The last report stands until the probes have their own results.
            let previous_status = status.clone().or_else(reported).unwrap_or_default();
            // An error can precede the adoption of a working tunnel, whose peers must not drop this host.
            let public_key = overlay.public_key().or(previous_status.public_key.filter(|_| has_overlay_error));
            let networks_without_link = overlay.networks_without_link().clone();
            let inbound = overlay.inbound_errors().into_iter().take(OverlayStatus::MAX_ERRORS);
            let inbound_errors = inbound.map(shorten).collect();
            let new_status = Some(OverlayStatus {
                public_key,
                errors: errors.collect(),
                networks_without_link,
                inbound_errors,
                ..previous_status
            });
            std::mem::replace(status, new_status) != *status
        });
        Some(result)
    }

    /// [`SharedOverlay::with_overlay`] on the blocking pool.
    pub(super) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&mut Overlay) -> T + Send + 'static,
    ) -> Option<T> {
        let shared = self.clone();
        blocking(move || shared.with_overlay(work)).await
    }
}

/// The end of this host's lease, unless `fold` is older than the grant: then it may still assign an address to this host
/// that another has taken over. Never late, because the lease clock is read last.
pub(super) fn lease_end(grant: &watch::Receiver<Option<ConfirmedGrant>>, fold: &Fold) -> Option<Instant> {
    let deadline = grant.borrow().as_ref().filter(|grant| fold.head.seq >= grant.applied)?.deadline;
    let now = Instant::now();
    Some(now + Duration::from_millis(deadline.ms_since(Boottime::now())))
}

/// A panic continues in the calling task, which ends hostd.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down.
        Err(Err(_)) => std::future::pending().await,
    }
}

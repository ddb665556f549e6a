//! Serves the SCSI commands that a VMM forwards for its passthrough disks (ADR 91).

use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use rustix::net::{AddressFamily, SocketFlags, SocketType, socketpair};
use statemachine::storage::direct_lun_wwid;
use statemachine::{Epoch, State, VmId};
use storage::passthrough::PassthroughLun;
use tokio::net::UnixDatagram;
use tokio_util::task::AbortOnDropHandle;
use vmm_control::Call;
use vmm_control::scsi::MAX_REQUEST_BYTES;

use super::run_dir::RunDir;
use super::vmm_client::raw_stream_with_fds;
use crate::cluster::Cluster;

/// The VMM also requests a sync after a conflict, but a path with a former key causes none.
const PATH_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The VMM has no such disk during a reset of the guest.
const ATTACH_RETRY_DELAY: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct PassthroughDisk {
    vm: VmId,
    epoch: Epoch,
    id: String,
    wwid: String,
}

/// The log names the LUN, so a compromised VMM cannot choose one.
fn permitted_disks(state: &State, vm: VmId, epoch: Epoch) -> Vec<PassthroughDisk> {
    let stored_vm = state.vms.get(&vm).filter(|it| it.permit.is_some_and(|permit| permit.epoch == epoch));
    let disks = stored_vm.and_then(|it| it.granted_spec.as_ref()).into_iter().flat_map(|spec| &spec.disks);
    // The spec lists a disk from the request of its hot plug on, even if this host then rejects the LUN.
    let is_plugged = |id: &String| state.hotplugs.get(&vm).is_none_or(|plugs| !plugs.plugging.contains(id));
    let luns = disks
        .filter(|disk| disk.passthrough && is_plugged(&disk.id))
        .filter_map(|disk| Some((disk, direct_lun_wwid(&disk.path)?)));
    luns.map(|(disk, wwid)| PassthroughDisk { vm, epoch, id: disk.id.clone(), wwid: wwid.to_owned() }).collect()
}

/// One task for each passthrough disk of a guest.
#[derive(Default)]
pub(super) struct PassthroughTasks(BTreeMap<PassthroughDisk, AbortOnDropHandle<()>>);

impl PassthroughTasks {
    pub(super) fn update(&mut self, cluster: &Arc<dyn Cluster>, run_dir: &RunDir, vm: VmId, epoch: Epoch) {
        let disks = permitted_disks(&cluster.fold().state, vm, epoch);
        self.0.retain(|disk, task| disks.contains(disk) && !task.is_finished());
        for disk in disks {
            // Not supervised: the task parses guest input, and a guest must not be able to end hostd.
            let start = || tokio::spawn(run(disk.clone(), Arc::clone(cluster), run_dir.clone()));
            self.0.entry(disk.clone()).or_insert_with(|| AbortOnDropHandle::new(start()));
        }
    }
}

async fn run(disk: PassthroughDisk, cluster: Arc<dyn Cluster>, run_dir: RunDir) {
    loop {
        if let Err(error) = serve(&disk, &cluster, &run_dir).await {
            tracing::debug!(vm = %disk.vm, disk = disk.id, "cannot serve the SCSI commands of the disk: {error}");
        }
        tokio::time::sleep(ATTACH_RETRY_DELAY).await;
    }
}

async fn attach(disk: &PassthroughDisk, run_dir: &RunDir) -> io::Result<UnixDatagram> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let (hostd_end, vmm_end) = socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?;
    let call = Call::AttachScsi { disk: disk.id.clone() };
    raw_stream_with_fds(&run_dir.control_socket(), call, &[vmm_end.as_fd()]).await.map_err(io::Error::other)?;
    // tokio has no type for SOCK_SEQPACKET, which uses the same calls and also reports the end of the connection.
    UnixDatagram::from_std(hostd_end.into())
}

/// Returns when the VMM closes the disk.
async fn serve(disk: &PassthroughDisk, cluster: &Arc<dyn Cluster>, run_dir: &RunDir) -> io::Result<()> {
    let socket = attach(disk, run_dir).await?;
    let (checked_disk, cluster) = (disk.clone(), Arc::clone(cluster));
    let is_permitted =
        move || permitted_disks(&cluster.fold().state, checked_disk.vm, checked_disk.epoch).contains(&checked_disk);
    let mut lun = PassthroughLun::new(&disk.wwid, run_dir.reservation_key_file(&disk.wwid), Box::new(is_permitted));
    let mut poll = tokio::time::interval(PATH_POLL_INTERVAL);
    poll.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        // A request that is too long must stay too long, so that it is rejected.
        let mut buffer = [0; MAX_REQUEST_BYTES + 1];
        let bytes = tokio::select! {
            bytes = socket.recv(&mut buffer) => Some(bytes?),
            _ = poll.tick() => None,
        };
        if bytes == Some(0) {
            return Ok(());
        }
        let vm = disk.vm;
        let work = tokio::task::spawn_blocking(move || {
            let response = bytes.map(|bytes| lun.execute(&buffer[..bytes]));
            if response.is_none() {
                lun.sync_paths();
            }
            if let Err(error) = lun.save() {
                tracing::warn!(%vm, "cannot save the guest's reservation key: {error}");
            }
            (lun, response)
        });
        let response;
        (lun, response) = work.await?;
        if let Some(response) = response {
            socket.send(&response).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use statemachine::state::{Disk, PendingHotplugs, ReleaseClass, VmSpec};

    use super::*;
    use crate::test_site::{Site, spec};

    #[test]
    fn a_disk_is_served_only_after_its_hot_plug() {
        let site = Site::with_hosts(1);
        let vm = site.define("web", spec(ReleaseClass::Operator));
        let epoch = site.start(vm, site.hosts[0]);
        let mut state = site.current_fold().state;
        let disks = vec![Disk { passthrough: true, ..Disk::raw("data", "lun:36001405aabbccdd") }];
        state.vms.update(&vm, |it| it.granted_spec = Some(Arc::new(VmSpec { disks, ..spec(ReleaseClass::Operator) })));

        state
            .hotplugs
            .insert(vm, PendingHotplugs { plugging: ["data".to_owned()].into(), ..PendingHotplugs::default() });
        assert!(permitted_disks(&state, vm, epoch).is_empty());
        state.hotplugs.remove(&vm);
        assert_eq!(permitted_disks(&state, vm, epoch).len(), 1);
    }
}

//! Reports this host's PCI and USB devices, and gives them to the guests for which the log has booked them (ADR 70).
//!
//! ```text
//! sysfs -> inventory, host_use -> a report -> the scheduler's bookings -> claims -> the VMM's configuration
//!                                                                      -> usb -> the VMM's control socket
//! ```

mod claims;
mod host_use;
mod inventory;
mod system;
#[cfg(test)]
mod tests;
mod usb;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use statemachine::command::HostDeviceCommand;
use statemachine::ids::Epoch;
use statemachine::state::{BookedDevice, DeviceSelector, GuestStatus, HostDevices, VmSpec};
use statemachine::{BootId, HostId, State, VmId};
use vmm_control::PciDeviceConfig;

use self::claims::Claims;
use self::host_use::{DevicesInUse, RequiredDevices};
use self::system::LinuxSystem;
use crate::background::{self, Pass, PassResult, Task, TaskDriver};
use crate::cluster::Cluster;
use crate::network::blocking;
use crate::reconcile::AgentHandle;
use crate::reconcile::hotplug::ControlConnection;
use crate::reconcile::plan::Phase;

/// The longest delay until a plugged device, a new mount or a new address is noticed.
const SCAN_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A VMM that hangs must not keep other guests from their devices.
const VMM_TIMEOUT: Duration = Duration::from_secs(20);
/// Creating VFs can take tens of seconds, and the unbind of a hung driver never returns.
const CLAIMS_TIMEOUT: Duration = Duration::from_secs(60);
const DISPLAY_CLASS: u32 = 0x03;
const BASE_CLASS_SHIFT: u32 = 16;

/// Starts the tasks that report the devices and follow the bookings.
pub fn start(driver: &TaskDriver, cluster: Arc<dyn Cluster>, agent: Arc<AgentHandle>, boot: BootId, run_dir: &Path) {
    let host = cluster.host();
    let inputs = move |state: &State| {
        let bookings: Vec<_> = state.device_assignments_on(host).map(|(vm, booking)| (vm, booking.clone())).collect();
        let vf_counts: Vec<_> = state.vf_counts_on(host).map(|(pf, count)| (pf.to_owned(), count)).collect();
        (accepts_report(state, host, boot), bookings, vf_counts)
    };
    let with_triggers = |task: Task| {
        task.on_change_of(cluster.watch_fold(), move |fold| inputs(&fold.state)).backoff(RETRY_DELAY, SCAN_INTERVAL)
    };
    let reporter =
        DeviceReporter { cluster: cluster.clone(), boot, run_dir: run_dir.to_owned(), last_scan: Arc::default() };
    driver.spawn(with_triggers(Task::new("host-devices", SCAN_INTERVAL, reporter, |reporter| {
        reporter.reconcile().boxed()
    })));
    let guests = agent.watch();
    let connector = UsbConnector { cluster: cluster.clone(), agent, without_devices: BTreeSet::new() };
    let task = Task::new("usb-devices", SCAN_INTERVAL, connector, |connector| connector.reconcile().boxed());
    driver.spawn(
        with_triggers(task)
            .on_change_of(guests, |guest_views| guest_views.iter().map(|it| it.phase.clone()).collect::<Vec<_>>()),
    );
}

fn accepts_report(state: &State, host: HostId, boot: BootId) -> bool {
    state.hosts.get(&host).is_some_and(|stored_host| stored_host.facts.boot == boot && !stored_host.is_witness())
}

fn pass_result(errors: Vec<String>) -> PassResult {
    if errors.is_empty() { Ok(Pass::Done) } else { Err(errors.join("; ")) }
}

/// Prepares the PCI devices, VFs and mediated devices of a guest that is about to start. Blocking.
pub(crate) fn claim(
    cluster: &dyn Cluster,
    run_dir: &Path,
    (vm, epoch): (VmId, Epoch),
    spec: &VmSpec,
) -> Result<Vec<PciDeviceConfig>, String> {
    if !cluster.fold().state.has_pci_passthrough(spec) {
        return Ok(Vec::new());
    }
    let system = LinuxSystem::new();
    let claims = Claims::lock(&system, run_dir, CLAIMS_TIMEOUT)?;
    // Read under the lock, so that nothing is released by a state that is older than a claim.
    let (host, fold) = (cluster.host(), cluster.fold());
    if fold.state.vms.get(&vm).and_then(|it| it.permit).is_none_or(|it| (it.host, it.epoch) != (host, epoch)) {
        return Err("the permit with the VM's host devices has ended; start the VM again".to_owned());
    }
    // The mediated device of a stopped guest may occupy the parent. The background task reports any errors.
    claims.release_except(&retained_claims(&fold.state, host));
    let host_use = DevicesInUse::scan(&system, &RequiredDevices::for_host(&fold.state, host));
    let mut devices = Vec::new();
    for booking in fold.state.device_assignments_of(vm) {
        let path = claims.claim(&host_use, vm, booking).map_err(|error| format!("device {}: {error}", booking.id))?;
        devices.extend(path.map(|sysfs_path| PciDeviceConfig {
            id: booking.id.clone(),
            slot: booking.slot,
            sysfs_path,
        }));
    }
    Ok(devices)
}

fn retained_claims(state: &State, host: HostId) -> BTreeSet<String> {
    let mapped = state.device_mappings.values().flat_map(|mapping| &mapping.devices).filter(|it| it.host == host);
    let selectors: Vec<&DeviceSelector> = mapped.map(|it| &it.selector).collect();
    let mut retained =
        state.host_devices.get(&host).map(|devices| retained_while_idle(devices, &selectors)).unwrap_or_default();
    retained.extend(state.device_assignments_on(host).flat_map(|(vm, booking)| claims::claim_names(vm, booking)));
    retained
}

/// Mapped storage controllers and GPUs stay with vfio-pci between guests. The host would otherwise assemble the guest's
/// RAID and LVM volumes and so use the controller, and GPU drivers often fail to rebind.
fn retained_while_idle(devices: &HostDevices, selectors: &[&DeviceSelector]) -> BTreeSet<String> {
    let (mut mapped, mut parents) = (BTreeSet::new(), BTreeSet::new());
    for selector in selectors {
        match selector {
            DeviceSelector::Pci(address) => mapped.insert(address),
            // These need the host's driver.
            DeviceSelector::Vfs(parent) | DeviceSelector::Mdev { parent, .. } => parents.insert(parent),
            DeviceSelector::UsbPort(_) | DeviceSelector::UsbId(_) => false,
        };
    }
    let functions = mapped.difference(&parents).filter_map(|address| devices.pci_at(address));
    let retained = functions.filter(|it| it.is_storage_controller() || it.class >> BASE_CLASS_SHIFT == DISPLAY_CLASS);
    retained.flat_map(|device| devices.iommu_group_members(device)).map(|member| member.address.clone()).collect()
}

#[derive(Clone)]
struct DeviceReporter {
    cluster: Arc<dyn Cluster>,
    boot: BootId,
    run_dir: PathBuf,
    last_scan: Arc<HostDevices>,
}

impl DeviceReporter {
    async fn reconcile(&mut self) -> PassResult {
        let (host, boot, reporter) = (self.cluster.host(), self.boot, self.clone());
        if !accepts_report(&self.cluster.fold().state, host, boot) {
            return Ok(Pass::Skipped);
        }
        let (mut devices, mut errors) = blocking(move || reporter.apply_and_scan()).await?;
        self.last_scan = Arc::new(devices.clone());
        if let omitted @ 1.. = inventory::truncate(&mut devices) {
            errors.push(format!("{omitted} devices exceed the size of a report and are not offered; enable fewer VFs"));
        }
        let fold = self.cluster.fold();
        if fold.state.host_devices.get(&host).map_or(devices != HostDevices::default(), |known| *known != devices) {
            let report = HostDeviceCommand::Report { host, boot, devices };
            errors.extend(background::report(&*self.cluster, "the host's devices", report.into()).await.err());
        }
        pass_result(errors)
    }

    /// Releases devices and sets the numbers of VFs. Returns the resulting devices, and the errors. Blocking.
    fn apply_and_scan(&self) -> Result<(HostDevices, Vec<String>), String> {
        let system = LinuxSystem::new();
        let claims = Claims::lock(&system, &self.run_dir, CLAIMS_TIMEOUT)?;
        let (host, fold) = (self.cluster.host(), self.cluster.fold());
        let mut errors = claims.release_except(&retained_claims(&fold.state, host));
        let host_use = DevicesInUse::scan(&system, &RequiredDevices::for_host(&fold.state, host));
        for (pf, count) in fold.state.vf_counts_on(host) {
            errors.extend(claims.set_vf_count(&host_use, pf, count).err());
        }
        Ok((inventory::scan(&system, &host_use, &claims.names(), &self.last_scan.pci), errors))
    }
}

struct UsbConnector {
    cluster: Arc<dyn Cluster>,
    agent: Arc<AgentHandle>,
    /// Guests whose VMM is known to have no device, and is not queried until one is booked.
    without_devices: BTreeSet<(VmId, Epoch)>,
}

impl UsbConnector {
    async fn reconcile(&mut self) -> PassResult {
        let (host, fold) = (self.cluster.host(), self.cluster.fold());
        let (previously_without_devices, mut errors) = (std::mem::take(&mut self.without_devices), Vec::new());
        for guest in self.agent.running().iter().filter(|guest| matches!(guest.phase, Phase::Alive { .. })) {
            let (vm, epoch) = (guest.vm, guest.epoch);
            let Some((known, socket)) = fold.state.vms.get(&vm).zip(self.agent.control_socket(vm)) else { continue };
            let has_ports = known.granted_spec.as_ref().is_some_and(|spec| spec.machine.is_version_3());
            if !has_ports || known.permit.is_none_or(|it| (it.host, it.epoch) != (host, epoch)) {
                continue;
            }
            let is_booked =
                fold.state.device_assignments_of(vm).iter().any(|it| matches!(it.device, BookedDevice::Usb { .. }));
            let fold = fold.clone();
            let reconcile = move || {
                let vmm = ControlConnection::with_timeout(socket, vm, epoch, Some(VMM_TIMEOUT));
                let (mut vmm, required_devices) =
                    (vmm.map_err(|error| error.to_string())?, RequiredDevices::for_host(&fold.state, host));
                usb::reconcile(&LinuxSystem::new(), &required_devices, &mut vmm, fold.state.device_assignments_of(vm))
            };
            let is_due = is_booked || !previously_without_devices.contains(&(vm, epoch));
            match if is_due { blocking(reconcile).await } else { Ok(true) } {
                Ok(false) if matches!(guest.phase, Phase::Alive { status: GuestStatus::Up, .. }) => {
                    errors
                        .push(format!("the VMM of VM {} has not accepted a change of its USB devices yet", known.name));
                }
                Ok(is_done) => self.without_devices.extend((is_done && !is_booked).then_some((vm, epoch))),
                Err(error) => errors.push(format!("cannot update the USB devices of VM {}: {error}", known.name)),
            }
        }
        pass_result(errors)
    }
}

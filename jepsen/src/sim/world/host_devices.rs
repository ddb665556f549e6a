//! Guests that compete for host devices. Each host has one card, whose two functions share an IOMMU group.

use statemachine::command::{Actor, Command, DeviceMappingChange, HostDeviceCommand, Request};
use statemachine::state::{
    DeviceSelector, HostDeviceRequest, HostDevices, HostPciDevice, MachineType, RunStrategy, VmSpec,
};

use super::World;
use crate::sim::faults::Fault;

const PCI_FUNCTIONS: [&str; 2] = ["0000:01:00.0", "0000:01:00.1"];
const MAPPING: &str = "gpu";
const REPORT_INTERVAL_MS: u64 = 500;

impl World {
    /// Fails a guest over to the only free device, and then defines more VMs than there are devices.
    pub(super) fn start_guests_with_devices(&mut self) {
        let guest_count = self.hosts.len() - 1;
        self.create_mapping();
        self.define_vms_with_devices(0..guest_count);
        self.step_until("the guests with devices run", |world| {
            world.running_guests() == guest_count && world.tolerates_host_loss()
        });
        let Some(host) = self.hosts.values().position(|it| !it.hardware.machine().vmms.is_empty()) else { return };
        // The fault lasts until `end_due_faults`.
        self.inject(&Fault::PowerCut { host, duration_ms: 1, seed: self.seed });
        self.step_until("a guest with a device is lost", |world| world.running_guests() < guest_count);
        self.step_until("it restarts on the device of another host", |world| world.running_guests() == guest_count);
        self.end_due_faults(true);
        self.define_vms_with_devices(guest_count..guest_count + 2);
    }

    /// Until the change to three voters is complete, each commit still needs the first one.
    fn tolerates_host_loss(&self) -> bool {
        let membership = self.leader().and_then(|id| self.hosts.get(&id)?.hostd()?.node.membership());
        membership.is_some_and(|it| it.voters.len() >= 3 && !it.is_changing && it.joint_target.is_none())
    }

    fn create_mapping(&mut self) {
        self.has_host_devices = true;
        self.step_until("all hosts report their devices", |world| {
            world.checker.fold.state.host_devices.len() == world.hosts.len()
        });
        let add =
            self.hosts.keys().flat_map(|host| PCI_FUNCTIONS.map(|it| (*host, DeviceSelector::Pci(it.to_owned()))));
        let change = DeviceMappingChange { add: add.collect(), ..Default::default() };
        self.clients.submit(HostDeviceCommand::CreateMapping { name: MAPPING.to_owned(), change }.into(), self.now_ms);
        self.step_until("the device mapping exists", |world| !world.checker.fold.state.device_mappings.is_empty());
    }

    fn define_vms_with_devices(&mut self, numbers: std::ops::Range<usize>) {
        for number in numbers {
            let spec = VmSpec {
                machine: MachineType::QBios3,
                vcpus: 1,
                memory_mib: 256,
                cdroms: vec!["/srv/live.iso".to_owned()],
                highly_available: true,
                pci_devices: vec![HostDeviceRequest {
                    id: MAPPING.to_owned(),
                    mapping: MAPPING.to_owned(),
                    slot: None,
                }],
                ..VmSpec::default()
            };
            let (name, run_strategy) = (format!("gpu{number}"), RunStrategy::Always);
            self.clients.submit(Command::VmDefine { name, cluster: None, spec, run_strategy }, self.now_ms);
        }
    }

    fn running_guests(&self) -> usize {
        self.hosts.values().filter(|host| host.is_running()).map(|host| host.hardware.machine().vmms.len()).sum()
    }

    /// Replaces the task that reads sysfs. A failed report is repeated in the next interval.
    pub(super) fn report_host_devices(&self) {
        if !self.has_host_devices || !self.now_ms.is_multiple_of(REPORT_INTERVAL_MS) {
            return;
        }
        for host in
            self.hosts.values().filter(|it| it.is_running() && !self.checker.fold.state.host_devices.contains(&it.id))
        {
            let Some(hostd) = host.hostd() else { continue };
            let function =
                |it: &str| HostPciDevice { address: it.to_owned(), iommu_group: Some(1), ..Default::default() };
            let devices = HostDevices { pci: PCI_FUNCTIONS.map(function).into(), ..Default::default() };
            let command = HostDeviceCommand::Report { host: host.id, boot: host.hardware.boot, devices }.into();
            let request = Request { actor: Actor::Host(host.id), origin: host.id, idempotency: None, command };
            host.spawn(async move {
                let _ = hostd.node.propose(request).await;
            });
        }
    }
}

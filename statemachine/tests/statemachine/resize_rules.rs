//! vCPU and memory hot plug. `storage_simulation/resize.rs` covers snapshots, clones and templates.

use statemachine::command::{
    Actor, ClusterSchedulingChange, Command, InventoryCommand, ReportId, VmChange, VmSpecChange,
};
use statemachine::ids::{ClusterId, HostId, VmId};
use statemachine::quota::Quota;
use statemachine::state::{
    Cpu, CpuPolicy, DeviceReport, Disk, ExitReason, GuestStatus, HostDeviceRequest, HotplugResources, MachineType,
    MemoryPages, RunOnce, RunStrategy, Topology, Vm, VmSpec,
};
use statemachine::{State, invariants, reasons, resize};

use crate::cluster::Cluster;

/// Two hosts with 4 threads and 2048 MiB. The guest `web` starts on the first.
struct Scenario {
    site: Cluster,
    vm: VmId,
}

fn spec() -> VmSpec {
    let disks = vec![Disk::raw("root", "/srv/web.raw")];
    VmSpec { machine: MachineType::QBios3, vcpus: 1, memory_mib: 512, disks, ..VmSpec::default() }
}

fn cpu(sockets: u32, cores: u32) -> Cpu {
    Cpu { topology: Some(Topology { sockets, cores, threads: 1 }), ..Cpu::default() }
}

pub(crate) fn size(vcpus: u32, memory_mib: u64) -> VmSpecChange {
    VmSpecChange { vcpus: Some(vcpus), memory_mib: Some(memory_mib), ..VmSpecChange::default() }
}

pub(crate) fn change(vm: VmId, spec: VmSpecChange) -> Command {
    Command::VmChange { vm, change: VmChange { spec, ..VmChange::default() } }
}

fn start(site: &mut Cluster, name: &str, spec: VmSpec, host: usize) {
    site.root(Cluster::definition(name, spec, RunStrategy::Manual)).unwrap();
    site.root(Command::VmStart { vm: site.vm(name), host: Some(site.host(host)) }).unwrap();
}

impl Scenario {
    fn new(spec: VmSpec) -> Scenario {
        let mut site = Cluster::of(2);
        start(&mut site, "web", spec, 0);
        let mut scenario = Scenario { vm: site.vm("web"), site };
        scenario.report_up();
        scenario
    }

    fn state(&self) -> &State {
        &self.site.fold.state
    }

    fn known(&self) -> &Vm {
        self.state().vms.get(&self.vm).unwrap()
    }

    fn running(&self) -> &VmSpec {
        self.state().active_or_suspended_spec(&self.vm, self.known()).unwrap()
    }

    fn usage(&self, host: usize) -> (u32, u64) {
        let usage = self.state().hosts.get(&self.site.host(host)).unwrap().usage;
        (usage.vcpus, usage.memory_mib)
    }

    /// That of the memory comes first.
    fn reasons(&self) -> Vec<String> {
        resize::pending_reasons(self.state(), self.vm, self.known()).into_values().collect()
    }

    #[track_caller]
    fn run(&mut self, command: Command) {
        let before = self.state().clone();
        self.site.root(command).unwrap();
        assert_eq!([invariants::check_step(&before, self.state()), invariants::check(self.state())].concat(), []);
    }

    #[track_caller]
    fn set(&mut self, spec: VmSpecChange, pending: &[&str]) {
        self.run(change(self.vm, spec));
        assert_eq!(self.reasons(), pending);
    }

    fn report(&mut self, host: HostId, command: impl FnOnce(ReportId, VmId) -> Command) {
        let command = command(self.site.report(host), self.vm);
        self.site.submit(Actor::Host(host), host, command).unwrap();
    }

    fn report_up(&mut self) {
        let (permit, status) = (self.site.permit("web"), GuestStatus::Up);
        self.report(permit.host, |report, vm| Command::ReportVmStatus { report, vm, epoch: permit.epoch, status });
    }

    fn report_resize(&mut self, id: &str, device_report: DeviceReport) {
        let (permit, device) = (self.site.permit("web"), id.to_owned());
        self.report(permit.host, |report, vm| Command::ReportVmDevice {
            report,
            vm,
            epoch: permit.epoch,
            device,
            device_report,
        });
    }
}

#[test]
fn an_increase_is_booked_at_once_and_complete_only_when_the_host_reports_that_size() {
    let mut web = Scenario::new(spec());
    web.run(Command::VmMemory { vm: web.vm, mib: 400 });
    web.set(size(2, 640), &[]);
    web.set(size(2, 1024), &[]);
    assert_eq!(web.usage(0), (2, 1024));
    assert_eq!(web.running().hotplugged, HotplugResources { vcpus: 1, memory_mib: 512, dimms: 2 });
    assert_eq!(web.state().memory_targets.get(&web.vm), Some(&912));
    assert!(!web.state().has_pending_changes(web.vm, web.known()));

    web.report_resize("2vCPU-640MiB", DeviceReport::Plugged);
    let rejection = web.site.root(Command::VmSuspend { vm: web.vm }).unwrap_err().to_string();
    assert!(rejection.contains("hot-plug"), "{rejection}");
    web.report_resize("2vCPU-1024MiB", DeviceReport::NotPlugged("out of memory".to_owned()));
    assert!(web.state().is_resizing(web.vm));
    web.report_resize("2vCPU-1024MiB", DeviceReport::Plugged);
    assert!(!web.state().is_resizing(web.vm));
}

#[test]
fn added_resources_survive_migration_and_suspend_and_a_reboot_starts_with_them() {
    let mut web = Scenario::new(spec());
    let (vm, target) = (web.vm, web.site.host(1));
    web.set(size(2, 640), &[]);
    web.run(Command::VmMigrate { vm, host: None });
    web.set(size(2, 768), &[reasons::RESIZE_DURING_MIGRATION]);
    assert_eq!([web.usage(0), web.usage(1)], [(2, 640); 2]);
    let migration = web.state().migrations.get(&vm).unwrap().id;
    web.report(target, |report, vm| Command::ReportMigrationLoaded { report, vm, migration });
    web.report_up();
    assert!(web.state().is_resizing(vm), "the target completes what the source has not confirmed");
    web.set(VmSpecChange { vcpus: Some(2), ..VmSpecChange::default() }, &[reasons::RESIZE_POSSIBLE]);
    web.set(size(2, 768), &[]);
    web.report_resize("2vCPU-768MiB", DeviceReport::Plugged);

    web.run(Command::VmSuspend { vm });
    let suspension = web.state().suspensions.get(&vm).unwrap().id;
    web.report(target, |report, vm| Command::ReportVmSuspended { report, vm, suspension, bytes: 1 });
    web.set(size(3, 768), &[reasons::RESIZE_SUSPENDED]);
    web.run(Command::VmStart { vm, host: None });
    web.report_up();
    assert_eq!([web.usage(0), web.usage(1)], [(0, 0), (2, 768)]);
    assert_eq!(web.running().hotplugged, HotplugResources { vcpus: 1, memory_mib: 256, dimms: 2 });

    web.run(InventoryCommand::VmReboot { vm }.into());
    web.set(size(3, 768), &[reasons::RESIZE_POWERING_DOWN]);
    web.site.exit("web", ExitReason::GuestPoweredOff);
    web.site.run_duties();
    assert_eq!((web.running().start_vcpus(), web.running().start_memory_mib()), (3, 768));
}

#[test]
fn run_once_keeps_its_settings_and_a_deferred_change_adds_nothing() {
    let mut web = Scenario::new(spec());
    web.site.exit("web", ExitReason::GuestPoweredOff);
    let settings = RunOnce { boot_order: Some(vec!["root".to_owned()]), cdroms: None };
    web.run(Command::VmRunOnce { vm: web.vm, host: None, settings, preflight_failures: Vec::new() });
    let mut deferred = size(2, 512);
    deferred.defer_resize();
    web.set(deferred, &[reasons::RESIZE_POSSIBLE]);
    web.set(size(2, 512), &[]);
    assert_eq!(web.running().boot_order, ["root"]);
    assert!(!web.state().has_pending_changes(web.vm, web.known()));
}

#[test]
fn each_resource_is_added_or_stays_pending_on_its_own() {
    let mut web = Scenario::new(VmSpec { max_vcpus: 3, max_memory_mib: 4096, ..spec() });
    web.site.grow(web.site.host(0), 8192);
    web.set(size(2, 600), &[&reasons::resize_not_dimm_multiple(&88, &128)]);
    web.report_resize("2vCPU-512MiB", DeviceReport::Plugged);
    web.set(size(1, 256), &[reasons::RESIZE_DECREASE; 2]);
    web.set(size(4, 4224), &[&reasons::resize_above_max_memory(&4096), &reasons::resize_above_max_vcpus(&3)]);
    assert_eq!((web.known().spec.max_vcpus, web.known().spec.max_memory_mib), (4, 4224));
    assert_eq!(web.usage(0), (2, 512));
    (1..=16).for_each(|dimms| web.set(size(2, 512 + 128 * dimms), &[]));
    web.set(size(3, 4096), &[&reasons::resize_no_dimm_slot(&16)]);
    assert_eq!(web.usage(0), (3, 2560));
}

#[test]
fn some_settings_of_the_running_guest_rule_out_hot_plug() {
    let (web, possible) = (Scenario::new(spec()), reasons::RESIZE_POSSIBLE);
    let gpu = HostDeviceRequest { id: "gpu".to_owned(), mapping: "gpu".to_owned(), slot: None };
    for (running, expected) in [
        (VmSpec { machine: MachineType::QBios2, ..spec() }, [reasons::RESIZE_MACHINE_TYPE; 2]),
        (VmSpec { numa_nodes: 1, ..spec() }, [reasons::RESIZE_NUMA_NODES; 2]),
        (VmSpec { secure_boot: true, ..spec() }, [possible, reasons::RESIZE_SECURE_BOOT]),
        (VmSpec { cpu_policy: CpuPolicy::Dedicated, ..spec() }, [possible, reasons::RESIZE_DEDICATED_CPUS]),
        (VmSpec { pages: MemoryPages::Mib2, ..spec() }, [reasons::RESIZE_HUGE_PAGES, possible]),
        (VmSpec { pci_devices: vec![gpu], ..spec() }, [reasons::RESIZE_PCI_DEVICES, possible]),
    ] {
        let vm = Vm {
            spec: size(2, 1024).applied_to(&spec()).into(),
            granted_spec: Some(running.into()),
            ..web.known().clone()
        };
        assert_eq!(Vec::from_iter(resize::pending_reasons(web.state(), web.vm, &vm).into_values()), expected);
    }
}

#[test]
fn a_large_guest_grows_by_the_largest_memory_block_of_linux() {
    let mut site = Cluster::of(1);
    site.grow(site.host(0), 64 << 10);
    start(&mut site, "web", VmSpec { memory_mib: 62 << 10, ..spec() }, 0);
    let mut web = Scenario { vm: site.vm("web"), site };
    web.set(size(1, 63 << 10), &[&reasons::resize_not_dimm_multiple(&1024, &2048)]);
    web.set(size(1, 64 << 10), &[]);
}

#[test]
fn an_explicit_topology_grows_by_whole_sockets() {
    let mut web = Scenario::new(VmSpec { vcpus: 2, cpu: cpu(1, 2), ..spec() });
    web.set(VmSpecChange { cpu: Some(cpu(1, 4)), ..size(4, 512) }, &[reasons::RESIZE_TOPOLOGY]);
    web.set(VmSpecChange { cpu: Some(cpu(1, 2)), ..size(2, 512) }, &[]);
    assert!(web.site.root(change(web.vm, size(3, 512))).is_err());
    web.set(size(4, 512), &[]);
    assert_eq!([web.running().cpu, web.known().spec.cpu], [cpu(2, 2); 2]);

    let mut web = Scenario::new(spec());
    for sockets in [2, 3] {
        web.set(VmSpecChange { cpu: Some(cpu(sockets, 1)), ..size(sockets, 512) }, &[]);
    }
    assert_eq!((web.running().vcpus, web.running().cpu.topology), (3, None));
}

#[test]
fn a_full_host_leaves_the_change_pending_and_a_quota_rejects_it() {
    let mut web = Scenario::new(spec());
    let full = |why: String| reasons::resize_host_full(&why);
    start(&mut web.site, "other", VmSpec { guaranteed_memory_mib: 1536, ..Cluster::spec(1, 1536) }, 0);
    let (memory, threads) = (reasons::host_lacks_mib(&1152, &512, &2048), reasons::host_lacks_threads(&5, &4));
    web.set(size(5, 1152), &[&full(memory), &full(threads)]);
    let overcommit = ClusterSchedulingChange { memory_overcommit_percent: Some(200), ..Default::default() };
    web.run(Command::ClusterSchedule { cluster: ClusterId(1), change: overcommit });
    web.set(size(1, 1152), &[&full(reasons::host_lacks_guaranteed_memory(&576, &512, &2048))]);
    web.site.exit("other", ExitReason::GuestPoweredOff);
    web.set(size(1, 1152), &[]);

    let quota = Quota { vcpus: Some(2), ..Quota::default() };
    web.run(InventoryCommand::QuotaSet { cluster: ClusterId(1), quota }.into());
    let rejection = web.site.root(change(web.vm, size(2, 1152))).unwrap_err().to_string();
    assert!(rejection.contains("quota"), "{rejection}");
    assert_eq!(web.usage(0), (1, 1152));
}

#[test]
fn no_guest_grows_at_the_expense_of_the_ha_reservation() {
    for is_ha in [false, true] {
        let mut web = Scenario::new(VmSpec { highly_available: is_ha, ..spec() });
        start(&mut web.site, "other", VmSpec { highly_available: !is_ha, ..Cluster::spec(1, 1024) }, 1);
        let change = ClusterSchedulingChange { ha_reservation: Some(true), ..Default::default() };
        web.run(Command::ClusterSchedule { cluster: ClusterId(1), change });
        web.set(size(1, 1152), &[&reasons::resize_host_full(&reasons::HOST_RESERVED_FOR_HA)]);
        web.set(size(1, 1024), &[]);
    }
}

#[test]
fn definitions_are_validated_and_never_have_hot_plugged_resources() {
    let older = || VmSpec { machine: MachineType::QBios2, ..spec() };
    let mut site = Cluster::of(1);
    for (spec, expected) in [
        (VmSpec { max_vcpus: 2, ..older() }, "upgrade with `--machine q-bios-3`"),
        (VmSpec { max_memory_mib: 1024, ..older() }, "upgrade with `--machine q-bios-3`"),
        (VmSpec { clipboard: true, ..older() }, "upgrade with `--machine q-bios-3`"),
        (VmSpec { max_vcpus: 255, ..spec() }, "use 1 to 254"),
        (VmSpec { max_memory_mib: 511, ..spec() }, "use 512 to"),
    ] {
        let rejection = site.root(Cluster::definition("web", spec, RunStrategy::Manual)).unwrap_err().to_string();
        assert!(rejection.contains(expected), "{rejection}");
    }
    assert_eq!(Scenario::new(spec().grown_to(2, 1024)).running().start_vcpus(), 2);
}

#[test]
fn a_revert_unbooks_only_what_the_host_reports_as_absent() {
    let mut web = Scenario::new(spec());
    web.set(size(2, 768), &[]);
    web.set(size(1, 512), &[reasons::RESIZE_CANCELLING; 2]);
    assert_eq!(web.usage(0), (2, 768));
    let before = web.state().clone();
    web.report_resize("1vCPU-768MiB", DeviceReport::Plugged);
    assert_eq!(invariants::check_step(&before, web.state()), []);
    assert_eq!(web.running().hotplugged, HotplugResources { vcpus: 0, memory_mib: 256, dimms: 1 });
    web.report_resize("1vCPU-768MiB", DeviceReport::Plugged);
    web.report_resize("1vCPU-512MiB", DeviceReport::Plugged);
    assert_eq!(web.usage(0), (1, 768), "a confirmed size stays booked");
    web.report_resize("2vCPU-768MiB", DeviceReport::Plugged);
    assert_eq!(web.usage(0), (2, 768), "a resize that completed late is booked again");
}

#[test]
fn a_refused_resize_allows_a_suspend_and_can_be_cancelled_after_it() {
    let mut web = Scenario::new(spec());
    let (vm, host, refusal) = (web.vm, web.site.host(0), DeviceReport::NotPlugged("no OS".to_owned()));
    web.set(size(2, 512), &[]);
    web.report_resize("2vCPU-512MiB", refusal.clone());
    web.run(Command::VmSuspend { vm });
    let suspension = web.state().suspensions.get(&vm).unwrap().id;
    web.report(host, |report, vm| Command::ReportVmSuspended { report, vm, suspension, bytes: 1 });
    web.run(Command::VmStart { vm, host: None });
    web.report_up();
    web.report_resize("2vCPU-512MiB", refusal);
    web.set(size(1, 512), &[reasons::RESIZE_CANCELLING]);
    web.report_resize("1vCPU-512MiB", DeviceReport::Plugged);
    assert_eq!((web.usage(0), web.state().hotplugs.get(&vm)), ((1, 512), None));
}

#[test]
fn a_usb_device_added_during_a_suspension_is_pending_until_the_change_is_repeated() {
    let mut web = Scenario::new(spec());
    crate::host_device_rules::add_devices(&mut web.site);
    let (vm, host, mut usb) = (web.vm, web.site.host(0), VmSpecChange::default());
    let stick = HostDeviceRequest { id: "stick".to_owned(), mapping: "usb-stick".to_owned(), slot: None };
    usb.fields.usb_devices = Some(vec![stick.clone(); 2]);
    assert!(web.site.root(change(vm, usb.clone())).unwrap_err().to_string().contains("`id=`"));
    usb.fields.usb_devices = Some(vec![stick]);
    web.run(Command::VmSuspend { vm });
    let suspension = web.state().suspensions.get(&vm).unwrap().id;
    web.report(host, |report, vm| Command::ReportVmSuspended { report, vm, suspension, bytes: 1 });
    web.set(usb.clone(), &[reasons::RESIZE_SUSPENDED]);
    web.run(Command::VmStart { vm, host: None });
    web.report_up();
    assert_eq!(web.reasons(), [reasons::RESIZE_POSSIBLE]);
    web.set(usb, &[]);
    assert_eq!(web.state().device_assignments_of(vm).len(), 1);
}

#[test]
fn a_definition_that_no_host_could_start_is_recognized() {
    let mut web = Scenario::new(spec());
    for (wanted, exceeds) in [(size(4, 2048), false), (size(5, 2048), true), (size(4, 2176), true)] {
        web.run(change(web.vm, wanted));
        assert_eq!(statemachine::scheduler::exceeds_every_host(web.state(), web.known()), exceeds);
    }
}

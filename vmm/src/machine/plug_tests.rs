//! Hot plug tests with slow storage and slow guests. They need no KVM: the test acts as the guest's hot plug driver.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use virtio_bindings::virtio_blk::{VIRTIO_BLK_T_IN, VIRTIO_BLK_T_OUT};
use vmm_control::{DeviceState, DeviceStatus, DiskConfig, DiskFault, ErrorCode, Notice};

use super::build::StartMode;
use super::device_manager::{DeviceManager, OpenFiles};
use super::inventory_tests::{config, disk};
use super::open_device::{DeviceOpener, DeviceWiring, DiskOpener};
use crate::cpu::gate::RunGate;
use crate::devices::block::disk::FileInfo;
use crate::devices::block::hung_disk_tests::{Remote, hanging};
use crate::devices::block::{Block, BlockConfig, DiskFaults};
use crate::interrupt::fake::{FakeIoEvents, FakeMsi};
use crate::lease::quiesce::DiskGate;
use crate::lease::{self, Lease, Phase};
use crate::memory::GuestMemory;
use crate::pci::slot::bits::*;
use crate::pci::topology::{FIRST_SLOT_DEVICE, MAX_SLOTS, slot_address};
use crate::pci::{PciAddress, PciBus, PciMap, Topology};
use crate::saved::header::DeviceHardware;
use crate::sync::locked;
use crate::sys::boottime_ns;
use crate::virtio::testing::{Buffer, FakeDriver, TEST_TIMEOUT, guest_memory};

const SECTOR: usize = 512;
const DISK_BYTES: u64 = 1 << 20;
/// Offset of the root ports' Slot Control register; their first capability is at 0x40.
const CONTROL: u16 = 0x58;
const STATUS: u16 = 0x5a;

struct NoFaults;

impl DiskFaults for NoFaults {
    fn report_stop(&self, fault: DiskFault) {
        panic!("unexpected disk fault: {fault:?}");
    }
}

/// A host with storage, and the machines that run on it.
struct Fixture {
    manager: Arc<DeviceManager>,
    notices: Receiver<Notice>,
    lease: Arc<Lease>,
    bus: Arc<PciBus>,
    msi: Arc<FakeMsi>,
    io_events: Arc<FakeIoEvents>,
    memory: GuestMemory,
    dir: TempDir,
}

struct Options {
    disk_gate: Arc<DiskGate>,
    disks: Option<DiskOpener>,
}

fn setting() -> Options {
    Options { disk_gate: DiskGate::new(), disks: None }
}

fn bench_with(boot: &[&str], setting: Options) -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let gate = RunGate::new();
    let Options { disk_gate, disks } = setting;
    let lease = Lease::new(41, None, Arc::clone(&gate), Arc::clone(&disk_gate), Box::new(|_| {})).unwrap();
    let (notice_tx, notices) = channel();
    let notice_tx: Mutex<Sender<Notice>> = Mutex::new(notice_tx);
    let host = DeviceOpener {
        gate,
        lease: Arc::clone(&lease),
        open_block_device: disks.unwrap_or_else(|| DeviceOpener::disk_opener(disk_gate, Arc::new(NoFaults))),
        opens_paths: true,
        variables: None,
        notify: Arc::new(move |notice| drop(locked(&notice_tx).send(notice))),
    };
    let boot: Vec<_> = boot.iter().map(|id| image(dir.path(), id)).collect();
    let manager = DeviceManager::new(&config(&boot, &[]), Vec::new(), OpenFiles::new(), host).unwrap();
    let memory = guest_memory();
    let (msi, io_events) = (FakeMsi::new(), FakeIoEvents::new());
    let bus = build(&manager, &memory, &msi, &io_events);
    Fixture { manager, notices, lease, bus, msi, io_events, memory, dir }
}

fn bench(boot: &[&str]) -> Fixture {
    bench_with(boot, setting())
}

fn connections(memory: &GuestMemory, msi: &Arc<FakeMsi>, io_events: &Arc<FakeIoEvents>) -> DeviceWiring {
    DeviceWiring { memory: memory.clone(), msi: msi.clone(), io_events: io_events.clone(), lines: None }
}

/// Builds the PCI part of a machine, which is all that these tests need.
fn build(
    manager: &Arc<DeviceManager>,
    memory: &GuestMemory,
    msi: &Arc<FakeMsi>,
    io_events: &Arc<FakeIoEvents>,
) -> Arc<PciBus> {
    let map = PciMap {
        ecam_base: 0xb000_0000,
        ecam_buses: 64,
        mmio32: 0xc000_0000..0xfc00_0000,
        mmio64: 0x40_0000_0000..0x50_0000_0000,
    };
    let connections = connections(memory, msi, io_events);
    let mut topology = Topology::new(map, msi.clone()).unwrap();
    topology.set_slot_events(manager.slot_events());
    topology.add_root_port(0).unwrap();
    for (slot, device) in manager.open_frontends(StartMode::Boot).unwrap() {
        topology.add_root_port_device(slot, device.connect(&connections, Default::default(), slot).unwrap()).unwrap();
    }
    topology.add_empty_root_ports().unwrap();
    let bus = topology.build();
    bus.program().unwrap();
    manager.attach(Arc::clone(&bus), connections);
    bus
}

/// Creates a 1 MiB image that starts with its id.
fn image(dir: &Path, id: &str) -> DiskConfig {
    let path = dir.join(id);
    let mut bytes = vec![0; DISK_BYTES as usize];
    bytes[..id.len()].copy_from_slice(id.as_bytes());
    std::fs::write(&path, bytes).unwrap();
    DiskConfig { path, ..disk(id, None) }
}

fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let until = Instant::now() + TEST_TIMEOUT;
    while !done() {
        assert!(Instant::now() < until, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Whether this process has the file open. Each test runs in a separate process.
fn is_open(path: &Path) -> bool {
    std::fs::read_dir("/proc/self/fd")
        .unwrap()
        .any(|fd| std::fs::read_link(fd.unwrap().path()).is_ok_and(|to| to == path))
}

impl Fixture {
    fn image(&self, id: &str) -> DiskConfig {
        image(self.dir.path(), id)
    }

    fn path(&self, id: &str) -> PathBuf {
        self.dir.path().join(id)
    }

    fn next_notice(&self) -> Notice {
        self.notices.recv_timeout(TEST_TIMEOUT).expect("a notice")
    }

    fn plug(&self, disk: DiskConfig) -> DeviceStatus {
        let id = disk.id.clone();
        let status = self.manager.plug_disk(disk, Vec::new()).unwrap();
        let plugged = Notice::Plugged { id, slot: status.slot, address: status.address.clone() };
        assert_eq!(self.next_notice(), plugged);
        status
    }

    fn state(&self, id: &str) -> Option<DeviceState> {
        self.manager.status().into_iter().find(|device| device.id == id).map(|device| device.state)
    }

    // -- Guest actions

    fn register(&self, slot: u8, register: u16) -> u16 {
        let mut data = [0; 2];
        self.bus.config_read(PciAddress::on_root_bus(FIRST_SLOT_DEVICE + slot), register, &mut data);
        u16::from_le_bytes(data)
    }

    fn set_register(&self, slot: u8, register: u16, value: u16) {
        self.bus.config_write(PciAddress::on_root_bus(FIRST_SLOT_DEVICE + slot), register, &value.to_le_bytes());
    }

    fn is_present(&self, slot: u8) -> bool {
        self.register(slot, STATUS) & PRESENT != 0
    }

    /// Powers a slot on, as a guest does for a new device.
    fn power_on(&self, slot: u8) {
        self.set_register(slot, STATUS, STATUS_CLEARABLE);
        self.set_register(slot, CONTROL, ATTENTION_OFF | INDICATOR_ON);
    }

    /// Waits for the slot's attention button and acknowledges it.
    fn acknowledge_button(&self, slot: u8) {
        wait_until("the button", || self.register(slot, STATUS) & BUTTON_PRESSED != 0);
        self.set_register(slot, STATUS, STATUS_CLEARABLE);
        self.set_register(slot, CONTROL, ATTENTION_OFF | INDICATOR_BLINK);
    }

    fn power_off(&self, slot: u8) {
        self.set_register(slot, CONTROL, ATTENTION_OFF | INDICATOR_BLINK | POWERED_OFF);
        self.set_register(slot, CONTROL, ATTENTION_OFF | INDICATOR_OFF | POWERED_OFF);
    }

    fn vendor(&self, slot: u8) -> u16 {
        let mut data = [0; 2];
        self.bus.config_read(slot_address(slot).unwrap(), 0, &mut data);
        u16::from_le_bytes(data)
    }

    /// Starts a driver for the disk in a slot, which must be the last one connected.
    fn driver(&self, slot: u8) -> FakeDriver {
        let ports: Vec<_> = self.bus.root_functions().filter_map(|(_, function)| function.bridge()).collect();
        let function = ports[usize::from(slot)].child().unwrap();
        let vectors = (0..).map_while(|nth| self.msi.function(nth)).last().unwrap();
        let mut driver = FakeDriver::new(function, self.memory.clone(), vectors, &[256]);
        driver.start();
        driver
    }

    /// Simulates a guest reset.
    fn reset(&mut self) {
        self.end_machine();
        (self.msi, self.io_events) = (FakeMsi::new(), FakeIoEvents::new());
        self.bus = build(&self.manager, &self.memory, &self.msi, &self.io_events);
    }

    fn end_machine(&self) {
        use crate::lease::quiesce::Quiesce;
        self.manager.detach();
        for disk in self.manager.disks() {
            disk.cancel_and_drain(Instant::now() + TEST_TIMEOUT).unwrap();
        }
        self.manager.release_handles(true);
    }
}

fn submit_request(driver: &mut FakeDriver, kind: u32, buffer: Buffer) -> u64 {
    let header = [&kind.to_le_bytes()[..], &[0; 12]].concat();
    let header = driver.buffer(&header);
    let status = driver.buffer(&[0xff]);
    driver.submit(0, &[Buffer::Out(header, 16), buffer, Buffer::In(status, 1)]);
    status
}

#[test]
fn a_disk_is_plugged_and_read() {
    let bench = bench(&["root"]);
    let requested = bench.manager.plug_disk(bench.image("data"), Vec::new()).unwrap();
    assert_eq!((requested.slot, requested.address.as_str()), (2, "03:00.0"));
    assert_eq!(bench.next_notice(), Notice::Plugged { id: "data".into(), slot: 2, address: "03:00.0".into() });
    assert_eq!(bench.state("data"), Some(DeviceState::Present));
    assert!(bench.is_present(2) && bench.vendor(2) == 0xffff, "the guest has not powered it on");
    bench.power_on(2);
    assert_eq!(bench.vendor(2), 0x1af4);
    let mut driver = bench.driver(2);
    let at = driver.buffer(&[0; SECTOR]);
    let status = submit_request(&mut driver, VIRTIO_BLK_T_IN, Buffer::In(at, SECTOR as u32));
    driver.used(0);
    assert_eq!((driver.bytes(status, 1), driver.bytes(at, 4)), (vec![0], b"data".to_vec()));
    let names: Vec<_> = bench.manager.disks().iter().map(|disk| disk.name().to_owned()).collect();
    assert_eq!(names, ["root", "data"]);

    // A repeated request is idempotent.
    let again = bench.manager.plug_disk(bench.image("data"), Vec::new()).unwrap();
    assert_eq!((again.slot, again.state), (2, DeviceState::Present));
    assert!(bench.notices.try_recv().is_err());
}

#[test]
fn failed_open_leaves_no_trace() {
    let bench = bench(&[]);
    let missing = DiskConfig { path: bench.path("missing"), ..disk("data", None) };
    bench.manager.plug_disk(missing, Vec::new()).unwrap();
    match bench.next_notice() {
        Notice::PlugFailed { id, message } => assert!(id == "data" && message.contains("/missing"), "{message}"),
        other => panic!("{other:?}"),
    }
    assert!(bench.manager.status().is_empty() && !bench.is_present(1));
    bench.plug(bench.image("data"));
}

#[test]
fn unplug_completes_when_the_guest_releases_the_disk() {
    let bench = bench(&["root"]);
    let status = bench.plug(bench.image("data"));
    bench.power_on(2);
    bench.driver(2);
    let doorbells = bench.io_events.doorbells().len();
    let vectors = (0..).map_while(|nth| bench.msi.function(nth)).last().unwrap();
    let requested = bench.manager.unplug("data", false).unwrap();
    assert_eq!((requested.slot, requested.state), (status.slot, DeviceState::Unplugging));
    bench.acknowledge_button(2);
    assert!(is_open(&bench.path("data")) && bench.vendor(2) == 0x1af4, "the guest still uses it");
    bench.power_off(2);
    assert_eq!(bench.next_notice(), Notice::Unplugged { id: "data".into() });
    assert!(!is_open(&bench.path("data")) && !bench.is_present(2));
    assert_eq!((bench.state("data"), bench.manager.disks().len()), (None, 1));
    assert!(bench.io_events.doorbells().len() <= doorbells);
    assert_eq!(Arc::strong_count(&vectors), 2, "only the fake and the test still reference the vectors");
    let gone = bench.manager.unplug("data", false).unwrap_err().fault();
    assert_eq!(gone.code, ErrorCode::NotFound);

    // The slot and the id can be reused.
    assert_eq!(bench.plug(bench.image("data")).slot, 2);
}

#[test]
fn guest_can_decline_unplug_unless_forced() {
    let bench = bench(&["root"]);
    bench.manager.unplug("root", false).unwrap();
    bench.acknowledge_button(1);
    bench.set_register(1, CONTROL, ATTENTION_OFF | INDICATOR_ON);
    assert_eq!(bench.next_notice(), Notice::UnplugRejected { id: "root".into() });
    assert_eq!(bench.state("root"), Some(DeviceState::Present));

    // An unresponsive guest: two requests, then a forced unplug.
    bench.manager.unplug("root", false).unwrap();
    bench.manager.unplug("root", false).unwrap();
    assert_eq!(bench.state("root"), Some(DeviceState::Unplugging));
    bench.manager.unplug("root", true).unwrap();
    assert_eq!(bench.next_notice(), Notice::Unplugged { id: "root".into() });
    assert!(!bench.is_present(1) && !is_open(&bench.path("root")));
}

#[test]
fn hung_open_blocks_no_other_device() {
    let (open, may_open) = channel::<()>();
    let may_open = Mutex::new(may_open);
    let usual = DeviceOpener::disk_opener(DiskGate::new(), Arc::new(NoFaults));
    let disks: DiskOpener = Box::new(move |disk, files, beginning| {
        if disk.id.starts_with("slow") {
            let _ = locked(&may_open).recv();
        }
        usual(disk, files, beginning)
    });
    let bench = bench_with(&["root"], Options { disks: Some(disks), ..setting() });
    let slow = bench.manager.plug_disk(bench.image("slow"), Vec::new()).unwrap();
    assert_eq!((slow.slot, slow.state), (2, DeviceState::Plugging));
    assert_eq!(bench.manager.plug_disk(bench.image("slow"), Vec::new()).unwrap(), slow, "same response");
    // Other devices can be plugged and unplugged meanwhile.
    assert_eq!(bench.plug(bench.image("quick")).slot, 3);
    bench.manager.unplug("quick", true).unwrap();
    assert_eq!(bench.next_notice(), Notice::Unplugged { id: "quick".into() });
    assert!(!bench.is_present(2));
    open.send(()).unwrap();
    assert!(matches!(bench.next_notice(), Notice::Plugged { id, slot: 2, .. } if id == "slow"));

    // A hot plug that is canceled before the open returns.
    bench.manager.plug_disk(bench.image("slow-too"), Vec::new()).unwrap();
    let status = bench.manager.unplug("slow-too", false).unwrap();
    assert_eq!((status.slot, bench.state("slow-too")), (3, Some(DeviceState::Unplugging)));
    assert!(bench.notices.try_recv().is_err(), "the open is still pending");
    open.send(()).unwrap();
    assert_eq!(bench.next_notice(), Notice::Unplugged { id: "slow-too".into() });
    assert!(!bench.is_present(3) && !is_open(&bench.path("slow-too")) && bench.state("slow-too").is_none());
}

/// An opener whose disk `data` completes requests only when the test allows it.
fn hanging_data() -> (DiskOpener, Remote) {
    let (backend, remote) = hanging();
    let backend = Mutex::new(Some(backend));
    let usual = DeviceOpener::disk_opener(DiskGate::new(), Arc::new(NoFaults));
    let disks: DiskOpener = Box::new(move |disk, files, beginning| {
        let Some(backend) = locked(&backend).take_if(|_| disk.id == "data") else {
            return usual(disk, files, beginning);
        };
        let facts = FileInfo::plain(DISK_BYTES);
        let (device, handle) =
            Block::with_backend(BlockConfig::from(disk), facts, DiskGate::new(), backend, Arc::new(NoFaults));
        Ok((device, handle))
    });
    (disks, remote)
}

#[test]
fn unplug_of_hung_disk_waits_for_its_last_request() {
    let (disks, remote) = hanging_data();
    let bench = bench_with(&[], Options { disks: Some(disks), ..setting() });
    bench.plug(bench.image("data"));
    bench.power_on(1);
    let mut driver = bench.driver(1);
    let at = driver.buffer(&[7; SECTOR]);
    submit_request(&mut driver, VIRTIO_BLK_T_OUT, Buffer::Out(at, SECTOR as u32));
    remote.wait_held(1);
    drop(driver);
    bench.manager.unplug("data", false).unwrap();
    bench.acknowledge_button(1);
    bench.power_off(1);
    assert!(!bench.is_present(1), "the slot is empty");
    // Another disk is plugged and unplugged while the first still has a write in flight.
    assert_eq!(bench.plug(bench.image("other")).slot, 2);
    bench.manager.unplug("other", true).unwrap();
    assert_eq!(bench.next_notice(), Notice::Unplugged { id: "other".into() });
    assert_eq!(bench.state("data"), Some(DeviceState::Unplugging));
    let again = bench.manager.plug_disk(bench.image("data"), Vec::new()).unwrap_err().fault();
    assert_eq!(again.code, ErrorCode::InvalidState);

    remote.finish();
    remote.wait_flush();
    assert!(bench.notices.try_recv().is_err(), "the write is not flushed yet");
    remote.finish();
    assert_eq!(bench.next_notice(), Notice::Unplugged { id: "data".into() });
    assert_eq!(bench.state("data"), None);
}

#[test]
fn reset_rebuilds_with_the_current_devices() {
    let mut bench = bench(&["root", "old", "busy"]);
    bench.plug(bench.image("new"));
    bench.manager.unplug("old", true).unwrap();
    assert_eq!(bench.next_notice(), Notice::Unplugged { id: "old".into() });
    // The guest has not responded to this unplug request.
    bench.manager.unplug("busy", false).unwrap();
    bench.reset();
    assert_eq!(bench.next_notice(), Notice::Unplugged { id: "busy".into() });
    let devices: Vec<_> = bench.manager.status().into_iter().map(|device| (device.id, device.slot)).collect();
    assert_eq!(devices, [("root".to_owned(), 1), ("new".to_owned(), 4)]);
    assert!(bench.is_present(1) && bench.is_present(4) && !bench.is_present(2) && !bench.is_present(3));
    assert_eq!((bench.vendor(1), bench.vendor(4)), (0x1af4, 0x1af4), "powered on, like every device at boot");
    assert!(!is_open(&bench.path("old")) && !is_open(&bench.path("busy")));
    assert_eq!(bench.manager.disks().len(), 2);
    // Hot unplug works on the new machine too.
    bench.manager.unplug("new", false).unwrap();
    bench.acknowledge_button(4);
    bench.power_off(4);
    assert_eq!(bench.next_notice(), Notice::Unplugged { id: "new".into() });
}

#[test]
fn unplug_during_build_applies_to_the_new_machine() {
    let mut bench = bench(&["root", "data"]);
    bench.end_machine();
    bench.manager.unplug("root", true).unwrap();
    bench.manager.unplug("data", false).unwrap();
    assert!(bench.notices.recv_timeout(Duration::from_millis(20)).is_err(), "no machine exists yet");
    (bench.msi, bench.io_events) = (FakeMsi::new(), FakeIoEvents::new());
    bench.bus = build(&bench.manager, &bench.memory, &bench.msi, &bench.io_events);
    assert_eq!(bench.next_notice(), Notice::Unplugged { id: "root".into() });
    bench.acknowledge_button(2);
    bench.power_off(2);
    assert_eq!(bench.next_notice(), Notice::Unplugged { id: "data".into() });
}

#[test]
fn disk_opened_during_reset_joins_the_next_machine() {
    let (open, may_open) = channel::<()>();
    let may_open = Mutex::new(may_open);
    let usual = DeviceOpener::disk_opener(DiskGate::new(), Arc::new(NoFaults));
    let disks: DiskOpener = Box::new(move |disk, files, beginning| {
        let _ = locked(&may_open).recv();
        usual(disk, files, beginning)
    });
    let mut bench = bench_with(&[], Options { disks: Some(disks), ..setting() });
    bench.manager.plug_disk(bench.image("data"), Vec::new()).unwrap();
    bench.end_machine();
    open.send(()).unwrap();
    wait_until("the disk to be open", || is_open(&bench.path("data")));
    assert!(bench.notices.try_recv().is_err(), "no machine exists yet");
    (bench.msi, bench.io_events) = (FakeMsi::new(), FakeIoEvents::new());
    bench.bus = build(&bench.manager, &bench.memory, &bench.msi, &bench.io_events);
    assert!(matches!(bench.next_notice(), Notice::Plugged { slot: 1, .. }));
    assert!(bench.is_present(1));
}

#[test]
fn events_of_an_old_machine_are_ignored() {
    let mut bench = bench(&["root"]);
    let old = Arc::clone(&bench.bus);
    bench.reset();
    old.request_removal(1).unwrap();
    let port = PciAddress::on_root_bus(FIRST_SLOT_DEVICE + 1);
    old.config_write(port, CONTROL, &(ATTENTION_OFF | INDICATOR_OFF | POWERED_OFF).to_le_bytes());
    // Any event from the old machine is handled before these.
    bench.plug(bench.image("data"));
    bench.manager.unplug("data", true).unwrap();
    assert_eq!(bench.next_notice(), Notice::Unplugged { id: "data".into() });
    assert_eq!(bench.state("root"), Some(DeviceState::Present));
}

#[test]
fn pending_unplug_survives_migration() {
    let source = bench(&["root"]);
    source.manager.unplug("root", false).unwrap();
    source.acknowledge_button(1);
    let saved = source.bus.save().unwrap();

    let mut target = bench(&["root"]);
    target.end_machine();
    let (memory, msi, io_events) = (guest_memory(), FakeMsi::new(), FakeIoEvents::new());
    let connections = connections(&memory, &msi, &io_events);
    let map = target.bus.map().clone();
    let mut topology = Topology::new(map, msi.clone()).unwrap();
    topology.set_slot_events(target.manager.slot_events());
    for (slot, device) in target.manager.open_frontends(StartMode::Boot).unwrap() {
        topology.add_root_port_device(slot, device.connect(&connections, Default::default(), slot).unwrap()).unwrap();
    }
    topology.add_empty_root_ports().unwrap();
    target.bus = topology.build();
    target.bus.restore(saved).unwrap();
    target.manager.attach(Arc::clone(&target.bus), connections);
    assert_eq!(target.state("root"), Some(DeviceState::Unplugging));
    target.power_off(1);
    assert_eq!(target.next_notice(), Notice::Unplugged { id: "root".into() });
}

#[test]
fn saved_shape_lists_the_occupied_slots() {
    let (disks, remote) = hanging_data();
    let bench = bench_with(&["root"], Options { disks: Some(disks), ..setting() });
    let slots = || bench.manager.shapes(&bench.bus).into_keys().collect::<Vec<_>>();
    assert_eq!(slots(), [1]);
    bench.plug(DiskConfig { serial: "s".into(), ..bench.image("data") });
    let DeviceHardware::Disk(data) = bench.manager.shapes(&bench.bus).remove(&2).unwrap() else {
        panic!("expected a disk");
    };
    assert_eq!((data.bytes, data.serial.as_str(), data.read_only), (DISK_BYTES, "s", false));
    bench.power_on(2);
    let mut driver = bench.driver(2);
    let at = driver.buffer(&[7; SECTOR]);
    submit_request(&mut driver, VIRTIO_BLK_T_OUT, Buffer::Out(at, SECTOR as u32));
    remote.wait_held(1);
    drop(driver);
    bench.manager.unplug("data", false).unwrap();
    bench.acknowledge_button(2);
    assert_eq!(slots(), [1, 2], "the guest still has it");
    bench.manager.check_no_plug_in_progress().unwrap();
    bench.power_off(2);
    // The guest has released the disk, but its storage does not respond.
    assert_eq!((slots(), bench.state("data")), (vec![1], Some(DeviceState::Unplugging)));
    remote.finish();
    remote.wait_flush();
    remote.finish();
    assert_eq!(bench.next_notice(), Notice::Unplugged { id: "data".into() });
    assert_eq!(slots(), [1]);
}

#[test]
fn pending_unplug_is_signaled_before_a_save() {
    let bench = bench(&["root"]);
    {
        // Hold the lock as a starting save does.
        let _held = bench.manager.lock_connections();
        bench.manager.unplug("root", false).unwrap();
        assert!(bench.bus.requested_removals().is_empty(), "the plug thread is blocked");
        bench.manager.request_pending_removals(&bench.bus).unwrap();
        assert_eq!(bench.bus.requested_removals(), [1]);
        assert_ne!(bench.register(1, STATUS) & BUTTON_PRESSED, 0);
    }
    bench.acknowledge_button(1);
    bench.power_off(1);
    assert_eq!(bench.next_notice(), Notice::Unplugged { id: "root".into() });
}

#[test]
fn a_disk_that_was_plugged_is_closed_when_the_lease_ends() {
    let bench = bench(&[]);
    lease::thread::start(Arc::clone(&bench.lease)).unwrap();
    let shared = DiskConfig { shared: true, ..bench.image("data") };
    let gone = DiskConfig { shared: true, ..bench.image("gone") };
    bench.plug(gone);
    bench.manager.unplug("gone", true).unwrap();
    assert_eq!(bench.next_notice(), Notice::Unplugged { id: "gone".into() });
    bench.plug(shared);
    assert!(is_open(&bench.path("data")));
    // The deadline is set only now, so that it cannot pass during the hot plug.
    wait_until("a deadline to be accepted", || bench.lease.arm(41, boottime_ns() + 30_000_000).is_ok());
    wait_until("lease expiry", || bench.lease.phase() == Phase::Quiesced);
    assert!(!is_open(&bench.path("data")));
    let fault = bench.manager.plug_disk(bench.image("more"), Vec::new()).unwrap_err().fault();
    assert_eq!(fault.code, ErrorCode::InvalidState);
    bench.lease.renew(41, boottime_ns() + 10_000_000_000).unwrap();
    wait_until("lease renewal", || bench.lease.phase() == Phase::Valid);
    assert!(is_open(&bench.path("data")) && !is_open(&bench.path("gone")));
    bench.lease.end();
}

#[test]
fn every_slot_of_the_guest_can_be_filled_and_emptied() {
    let bench = bench(&[]);
    let most = vmm_control::config::MAX_DISKS;
    for i in 0..most {
        let status = bench.plug(bench.image(&format!("d{i}")));
        assert_eq!(usize::from(status.slot), i + 1);
    }
    assert!(most < usize::from(MAX_SLOTS));
    let full = bench.manager.plug_disk(bench.image("more"), Vec::new()).unwrap_err().fault();
    assert_eq!(full.code, ErrorCode::InUse, "{full}");
    for i in (0..most).rev() {
        bench.manager.unplug(&format!("d{i}"), true).unwrap();
        assert_eq!(bench.next_notice(), Notice::Unplugged { id: format!("d{i}") });
    }
    assert!(bench.manager.status().is_empty() && bench.io_events.doorbells().is_empty());
}

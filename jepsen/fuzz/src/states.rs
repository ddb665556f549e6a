//! Restores and exercises saved device states as an incoming VMM does, but without KVM.
//!
//! Each function returns whether the state was accepted. An accepted state must be saved again unchanged.

use std::fmt::Debug;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pnet_base::MacAddr;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use uuid::Uuid;
use vm_memory::GuestAddress;
use vmm::agent_channel::AgentChannel;
use vmm::bus::PioDevice;
use vmm::console_hub::ConsoleHub;
use vmm::cpu::gate::RunGate;
use vmm::devices::balloon::state::SavedBalloon;
use vmm::devices::block::config::{Geometry, MAX_CHAIN_BUFFERS, QUEUE_SIZE};
use vmm::devices::block::engine::Engine;
use vmm::devices::block::request::Request;
use vmm::devices::block::state::SavedBlock;
use vmm::devices::block::{BlockConfig, BlockMetrics, BlockSize};
use vmm::devices::console::Console;
use vmm::devices::legacy::pm::PowerManagement;
use vmm::devices::legacy::pvpanic::PvPanic;
use vmm::devices::legacy::reset::ResetPort;
use vmm::devices::legacy::rtc::RealTimeClock;
use vmm::devices::legacy::serial::SerialPort;
use vmm::devices::legacy::vmgenid::VmGeneration;
use vmm::devices::legacy::{PowerControl, PowerRequest};
use vmm::devices::net::NetConfig;
use vmm::devices::net::state::SavedNet;
use vmm::devices::tpm::SavedTpm;
use vmm::devices::watchdog::timer::{SavedTimer, Timer};
use vmm::firmware::fw_cfg::FwCfg;
use vmm::firmware::variables::SavedVariables;
use vmm::incident::PanicSink;
use vmm::interrupt::fake::FakeLine;
use vmm::lease::quiesce::DiskGate;
use vmm::machine::graphics::SavedGraphics;
use vmm::machine::layout::VM_GENERATION_ID;
use vmm::machine::smm::SavedSmm;
use vmm::memory::GuestMemory;
use vmm::saved::cpu_model;
use vmm::saved::payload::PayloadKind;
use vmm::saved::vcpu::SavedVcpu;
use vmm::saved::vm::{SavedClock, SavedIrqchip, SavedPit};
use vmm::virtio::VirtioDevice;
use vmm::virtio::device::QueuePosition;
use vmm_control::{Discard, DiskBus, DiskFormat, OnError, PanicKind};

use crate::disk::{ScriptedStorage, SharedScript, memory_file};
use crate::guest::Guest;
use crate::saved::here;

const DISK_BYTES: u64 = 64 << 10;
const MEMORY_PAGES: u64 = 64;
const PORTS: u16 = 128;

struct NoopSink;

impl PowerControl for NoopSink {
    fn request(&self, _request: PowerRequest) {}
}

impl PanicSink for NoopSink {
    fn panicked(&self, _kind: PanicKind) {}
}

/// Decodes a state and checks that it round-trips.
fn decode_round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(state: &Value) -> Option<T> {
    let parsed: T = serde_json::from_value(state.clone()).ok()?;
    let encoded = serde_json::to_value(&parsed).expect("a state is JSON");
    assert_eq!(serde_json::from_value::<T>(encoded).ok().as_ref(), Some(&parsed), "a state round-trips");
    Some(parsed)
}

/// Reads every port of a device and writes the value back.
fn exercise_ports(device: &mut dyn PioDevice) {
    for port in 0..16 {
        let mut byte = [0];
        device.read(port, &mut byte);
        device.write(port, &byte);
        device.read(port, &mut [0; 4]);
    }
}

/// Restores a state that is not on the PCI bus.
pub fn payload(kind: PayloadKind, state: &Value) -> bool {
    match kind {
        PayloadKind::Vcpu => decode_round_trip::<SavedVcpu>(state).is_some_and(|vcpu| {
            let cpuid = vcpu.cpuid(0);
            let leaves = serde_json::from_value(state["cpuid"].clone()).expect("they were read before");
            // Both reject too many leaves.
            cpu_model::check(&leaves, &here().cpuid).is_ok() && cpuid.is_ok()
        }),
        PayloadKind::Irqchip => decode_round_trip::<SavedIrqchip>(state).is_some(),
        PayloadKind::Pit => decode_round_trip::<SavedPit>(state).is_some(),
        PayloadKind::Clock => decode_round_trip::<SavedClock>(state).is_some(),
        PayloadKind::PowerManagement => restore_power_management(state),
        PayloadKind::RealTimeClock => restore_rtc(state),
        PayloadKind::Serial => restore_serial(state),
        PayloadKind::ResetPort => decode_round_trip(state).is_some_and(|saved| {
            let mut port = ResetPort::new(Arc::new(NoopSink));
            port.restore(saved);
            let saved = port.save();
            port.restore(saved);
            assert_eq!(port.save(), saved);
            true
        }),
        PayloadKind::PanicPort => decode_round_trip(state).is_some_and(|saved| {
            let mut port = PvPanic::new(Arc::new(NoopSink));
            let is_restored = port.restore(&saved).is_ok();
            assert!(!is_restored || port.save() == saved);
            exercise_ports(&mut port);
            is_restored
        }),
        PayloadKind::Generation => decode_round_trip(state).is_some_and(|saved| {
            let memory = GuestMemory::from_ranges(&[(GuestAddress(0), 1 << 20)]).expect("a small memory");
            let pm = PowerManagement::new(Arc::new(FakeLine::default()), Arc::new(NoopSink));
            let generation = VmGeneration::new(memory, VM_GENERATION_ID, Arc::new(Mutex::new(pm)), Uuid::from_u128(7));
            generation.restore(saved).is_ok()
        }),
        PayloadKind::Pci => state.is_object(),
        PayloadKind::Variables => decode_round_trip::<SavedVariables>(state).is_some(),
        PayloadKind::Tpm => decode_round_trip::<SavedTpm>(state).is_some(),
        PayloadKind::Smm => decode_round_trip::<SavedSmm>(state).is_some(),
        PayloadKind::Graphics => decode_round_trip::<SavedGraphics>(state).is_some(),
        PayloadKind::FwCfg => decode_round_trip(state).is_some_and(|saved| {
            let memory = GuestMemory::from_ranges(&[(GuestAddress(0), 1 << 20)]).expect("a small memory");
            let mut device = FwCfg::new(memory, vec![(0, b"QEMU".to_vec())], Vec::new());
            device.restore(saved);
            assert_eq!(device.save(), saved);
            exercise_ports(&mut device);
            true
        }),
    }
}

fn restore_power_management(state: &Value) -> bool {
    let Some(saved) = decode_round_trip(state) else { return false };
    let mut pm = PowerManagement::new(Arc::new(FakeLine::default()), Arc::new(NoopSink));
    pm.restore(saved);
    pm.press_power_button();
    let saved = pm.save();
    let mut restored = PowerManagement::new(Arc::new(FakeLine::default()), Arc::new(NoopSink));
    restored.restore(saved.clone());
    let without_time = |saved| {
        let mut value = serde_json::to_value(saved).expect("a state is JSON");
        value["timer_ns"] = json!(0);
        value
    };
    assert_eq!(without_time(restored.save()), without_time(saved));
    for port in 0..PORTS {
        pm.read(port, &mut [0; 4]);
        pm.write(port, &[0xff]);
    }
    true
}

fn restore_rtc(state: &Value) -> bool {
    let Some(saved) = decode_round_trip(state) else { return false };
    let mut clock = RealTimeClock::default();
    if clock.restore(saved).is_err() {
        return false;
    }
    let saved = clock.save();
    let mut restored = RealTimeClock::default();
    restored.restore(saved.clone()).expect("a saved state can be restored");
    assert_eq!(restored.save(), saved);
    for index in 0..=255 {
        clock.write(0, &[index]);
        let mut byte = [0];
        clock.read(1, &mut byte);
        clock.write(1, &byte);
        clock.write(1, &[index]);
    }
    true
}

fn restore_serial(state: &Value) -> bool {
    let Some(saved) = decode_round_trip(state) else { return false };
    let hub = ConsoleHub::new();
    let device = Arc::new(hub.add_device().expect("an event descriptor"));
    let mut port = SerialPort::new(Arc::new(FakeLine::default()), device);
    if port.restore(saved).is_err() {
        return false;
    }
    let saved = port.save();
    port.restore(saved.clone()).expect("a saved state can be restored");
    assert_eq!(port.save(), saved);
    exercise_ports(&mut port);
    port.fill_rx_fifo();
    true
}

fn geometry() -> (BlockConfig, Geometry) {
    let config = BlockConfig {
        name: "vda".into(),
        path: "/disk".into(),
        read_only: false,
        serial: "disk-0001".into(),
        block_size: BlockSize::B512,
        discard: Discard::Unmap,
        format: DiskFormat::Raw,
        backing: Vec::new(),
        on_error: OnError::Report,
        rate_limit: None,
        bus: DiskBus::Virtio,
    };
    let geometry = Geometry::new(&config, DISK_BYTES);
    (config, geometry)
}

/// A disk with a request of each kind.
pub fn disk() -> Value {
    let mut state = serde_json::to_value(SavedBlock::new(&geometry().1, &[])).expect("a state is JSON");
    let request = |head: u16, operation: Value, data: Value| json!({"head": head, "operation": operation, "data": data, "status": [[0x1_0000 + u64::from(head), 1]]});
    state["pending"] = json!([
        request(0, json!({"read": {"offset": 512}}), json!([[0x1_1000, 512], [0x2_0000, 1024]])),
        request(1, json!({"write": {"offset": 0}}), json!([[0x1_2000, 4096]])),
        request(2, json!("flush"), json!([])),
        request(3, json!({"discard": {"offset": 4096, "len": 4096}}), json!([])),
        request(4, json!({"zero": {"offset": 8192, "len": 512, "unmap": true}}), json!([])),
    ]);
    state
}

pub fn restore_disk(state: &Value) -> bool {
    let Some(saved) = decode_round_trip::<SavedBlock>(state) else { return false };
    let (config, geometry) = geometry();
    if saved.check(&geometry).is_err() {
        return false;
    }
    let guest = Guest::new(&[QUEUE_SIZE], false);
    let requests = saved.clone().requests();
    let fits = |request: &Request| request.head < QUEUE_SIZE && request.is_valid_for(&geometry, &guest.memory);
    if requests.len() > usize::from(QUEUE_SIZE) || !requests.iter().all(fits) {
        return false;
    }
    let mut engine = Engine::new(&config, geometry.clone(), DiskGate::new(), Arc::new(BlockMetrics::default()));
    // The ring is empty: the pending requests were popped before the save.
    let position = QueuePosition { next_avail: 0, next_used: 0u16.wrapping_sub(requests.len() as u16) };
    engine.activate(guest.device_queue(0, position, MAX_CHAIN_BUFFERS), None, false);
    let count = requests.len();
    engine.adopt(requests);
    let snapshot = engine.queue_snapshot().expect("no I/O is in flight");
    // Empty buffers have no effect and are omitted.
    assert_eq!(SavedBlock::new(&geometry, &snapshot.pending).requests(), saved.requests());
    let storage = ScriptedStorage::new(Arc::new(memory_file(DISK_BYTES)), DISK_BYTES, SharedScript::default());
    engine.open(Box::new(storage), None);
    for _ in 0..3 {
        engine.serve(Duration::ZERO).expect("the ring is empty");
        engine.reap(Duration::ZERO).expect("the requests were checked");
    }
    let snapshot = engine.queue_snapshot().expect("all I/O has completed");
    assert!(snapshot.pending.is_empty());
    assert_eq!(snapshot.position, Some(QueuePosition::default()), "{count} requests are completed");
    true
}

fn nic_config() -> NetConfig {
    NetConfig { name: "lan".into(), mac: MacAddr::new(0x52, 0x54, 0, 1, 2, 3), mtu: 1500 }
}

pub fn nic() -> Value {
    serde_json::to_value(SavedNet::new(&nic_config(), true)).expect("a state is JSON")
}

pub fn restore_nic(state: &Value) -> bool {
    decode_round_trip::<SavedNet>(state).is_some_and(|saved| saved.check(&nic_config()).is_ok())
}

fn open_console() -> Arc<Console> {
    let hub = ConsoleHub::new();
    let device = Arc::new(hub.add_device().expect("an event descriptor"));
    let channel = AgentChannel::new().expect("an event descriptor");
    Console::without_thread(device, channel, RunGate::new()).expect("an event descriptor")
}

pub fn console() -> Value {
    let mut state = open_console().save().expect("a state is JSON");
    state["ports"][0]["unread"] = json!([1, 2, 3]);
    state["ports"][1]["control"]["ready"] = json!(true);
    state
}

pub fn restore_console(state: &Value) -> bool {
    let console = open_console();
    if console.restore(state.clone()).is_err() {
        return false;
    }
    let saved = console.save().expect("a state is JSON");
    let restored = open_console();
    restored.restore(saved.clone()).expect("a saved state can be restored");
    assert_eq!(restored.save().expect("a state is JSON"), saved);
    restored.run_pass_inline();
    true
}

pub fn watchdog_state() -> Value {
    let mut timer = Timer::new(false);
    timer.write_lock(2, Duration::ZERO);
    serde_json::to_value(timer.save(Duration::from_millis(5))).expect("a state is JSON")
}

pub fn restore_watchdog(state: &Value) -> bool {
    let Some(saved) = decode_round_trip::<SavedTimer>(state) else { return false };
    let now = Duration::from_secs(3);
    let Ok(mut timer) = Timer::restore(&saved, now) else { return false };
    assert_eq!(timer.save(now), saved, "a restored state is saved unchanged");
    while let Some(end) = timer.stage_deadline() {
        timer.advance(end);
        timer.advance(end + Duration::from_secs(1));
        if timer.timed_out() {
            break;
        }
    }
    true
}

pub fn balloon() -> Value {
    json!({"version": 1, "wanted_pages": 10, "given_pages": 5})
}

pub fn restore_balloon(state: &Value) -> bool {
    decode_round_trip::<SavedBalloon>(state).is_some_and(|saved| saved.check(MEMORY_PAGES).is_ok())
}

//! Tests the watchdog with the access sequences of Linux, and with random accesses. No KVM.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use proptest::prelude::*;

use super::timer::{RELOAD, TIMER_1, TIMER_2, Timer};
use super::{Watchdog, WatchdogHandle};
use crate::cpu::gate::{RunGate, StopReason};
use crate::incident::WatchdogSink;
use crate::interrupt::fake::FakeMsi;
use crate::pci::topology::WATCHDOG_DEVICE;
use crate::pci::{PciAddress, PciBus, PciFunction, PciMap, Topology};
use crate::virtio::testing::TEST_TIMEOUT;

const SECOND: Duration = Duration::from_secs(1);
const ON: u8 = 2;
const LOCKED: u8 = 1;
const FREE_RUNNING: u8 = 4;
const MEGAHERTZ: u16 = 4;
const OUTPUT_OFF: u16 = 32;

/// Imitates the Linux driver on the bare state machine.
struct Driver {
    timer: Timer,
    now: Duration,
}

impl Driver {
    fn new() -> Self {
        Self { timer: Timer::new(false), now: Duration::ZERO }
    }

    fn unlock(&mut self) {
        for key in [0x80u16, 0x86] {
            self.timer.write(RELOAD, &key.to_le_bytes(), self.now);
        }
    }

    fn write(&mut self, offset: u64, data: &[u8]) {
        self.unlock();
        self.timer.write(offset, data, self.now);
    }

    /// The driver's heartbeat: each timer has half of it, in units of about a millisecond.
    fn set_heartbeat(&mut self, seconds: u32) {
        for timer in [TIMER_1, TIMER_2] {
            self.write(timer, &(seconds << 9).to_le_bytes());
        }
        self.keep_alive();
    }

    fn keep_alive(&mut self) {
        self.write(RELOAD, &0x100u16.to_le_bytes());
    }

    fn start(seconds: u32) -> Self {
        let mut driver = Self::new();
        driver.timer.write_config(0x0003);
        driver.timer.write_lock(0, driver.now);
        driver.set_heartbeat(seconds);
        driver.keep_alive();
        driver.timer.write_lock(ON, driver.now);
        driver
    }

    /// Advances the time in steps. Returns how often the watchdog fired.
    fn wait(&mut self, time: Duration) -> u32 {
        let end = self.now + time;
        let mut fired = 0;
        while self.now < end {
            self.now = (self.now + Duration::from_millis(700)).min(end);
            fired += u32::from(self.timer.advance(self.now));
        }
        fired
    }

    fn timed_out(&mut self) -> bool {
        let mut status = [0; 2];
        self.timer.read(RELOAD, &mut status);
        status == 0x200u16.to_le_bytes()
    }
}

#[test]
fn a_heartbeat_of_thirty_seconds_is_about_that() {
    let mut driver = Driver::start(30);
    // 2 * 15360 * 2^15 / 33 MHz.
    let end = Duration::from_nanos(2 * 15_252_014_545);
    assert_eq!(driver.wait(end - Duration::from_millis(1)), 0);
    assert_eq!(driver.wait(Duration::from_millis(1)), 1);
    assert!(driver.timed_out());
    assert_eq!(driver.wait(1000 * SECOND), 0, "once for each hang");
    driver.keep_alive();
    assert_eq!(driver.wait(40 * SECOND), 1, "the guest came back, and hangs again");
}

#[test]
fn regular_keepalives_prevent_firing() {
    let mut driver = Driver::start(30);
    for _ in 0..100 {
        assert_eq!(driver.wait(29 * SECOND), 0);
        driver.keep_alive();
    }
    assert!(!driver.timed_out());
    driver.timer.write_lock(0, driver.now);
    assert_eq!(driver.timer.lock() & ON, 0);
    assert_eq!(driver.wait(1000 * SECOND), 0, "stopped");
}

#[test]
fn locked_on_it_stays_on() {
    let mut driver = Driver::start(30);
    driver.timer.write_lock(ON | LOCKED, driver.now);
    driver.timer.write_lock(0, driver.now);
    assert_eq!(driver.timer.lock(), ON | LOCKED);
    assert_eq!(driver.wait(31 * SECOND), 1);
    driver.timer.reset();
    assert_eq!(driver.timer.lock(), 0);
}

#[test]
fn each_write_needs_the_full_unlock_sequence() {
    let mut driver = Driver::start(30);
    let short = 1u32.to_le_bytes();
    driver.timer.write(TIMER_1, &short, driver.now);
    driver.timer.write(RELOAD, &0x86u16.to_le_bytes(), driver.now);
    driver.timer.write(TIMER_1, &short, driver.now);
    driver.timer.write(RELOAD, &0x80u16.to_le_bytes(), driver.now);
    driver.timer.write(TIMER_1, &short, driver.now);
    // A read in between locks the registers again.
    driver.unlock();
    assert!(!driver.timed_out());
    driver.timer.write(TIMER_1, &short, driver.now);
    // So does a successful write.
    driver.write(TIMER_2, &(30u32 << 9).to_le_bytes());
    driver.timer.write(TIMER_1, &short, driver.now);
    let mut preload = [0; 4];
    driver.timer.read(TIMER_1, &mut preload);
    assert_eq!(u32::from_le_bytes(preload), 30 << 9);
}

#[test]
fn the_timeout_flag_survives_a_restart_until_cleared() {
    let mut driver = Driver::start(1);
    assert_eq!(driver.wait(2 * SECOND), 1);
    driver.timer.reset();
    assert!(driver.timed_out());
    driver.write(RELOAD, &0x300u16.to_le_bytes());
    assert!(!driver.timed_out());
    assert!(Driver { timer: Timer::new(true), now: SECOND }.timed_out());
}

#[test]
fn an_output_that_is_off_does_nothing() {
    let mut driver = Driver::start(1);
    driver.timer.write_config(OUTPUT_OFF | 3);
    assert_eq!(driver.wait(10 * SECOND), 0);
    assert!(!driver.timed_out());
}

#[test]
fn free_running_has_one_stage_and_the_fast_clock_is_fast() {
    let mut driver = Driver::start(30);
    driver.timer.write_lock(0, driver.now);
    driver.timer.write_lock(ON | FREE_RUNNING, driver.now);
    assert_eq!(driver.wait(16 * SECOND), 1);
    driver.timer.write_config(MEGAHERTZ);
    driver.keep_alive();
    assert_eq!(driver.wait(Duration::from_millis(16)), 1);
}

#[test]
fn a_saved_timer_has_as_much_time_left_on_another_clock() {
    let mut driver = Driver::start(30);
    driver.wait(20 * SECOND);
    let saved = serde_json::to_value(driver.timer.save(driver.now)).unwrap();
    let saved = serde_json::from_value(saved).unwrap();
    let start = 5000 * SECOND;
    let mut restored = Driver { timer: Timer::restore(&saved, start).unwrap(), now: start };
    assert_eq!(restored.wait(10 * SECOND), 0);
    assert_eq!(restored.wait(SECOND), 1);
}

#[test]
fn an_invalid_saved_timer_is_rejected() {
    let driver = Driver::start(30);
    let good = serde_json::to_value(driver.timer.save(driver.now)).unwrap();
    let restore = |field: &str, value: serde_json::Value| {
        let mut saved = good.clone();
        saved[field] = value;
        Timer::restore(&serde_json::from_value(saved).unwrap(), SECOND)
    };
    assert!(restore("timed_out", true.into()).is_ok());
    for (field, value) in [
        ("config", serde_json::json!(0x40)),
        ("lock", serde_json::json!(8)),
        ("lock", serde_json::json!(0)),
        ("preload", serde_json::json!([1 << 20, 1])),
        ("counting", serde_json::json!({"stage": "second", "left_ns": u64::MAX})),
    ] {
        assert!(restore(field, value.clone()).is_err(), "{field} = {value}");
    }
}

#[derive(Debug, Clone)]
enum DriverAction {
    Config(u16),
    Lock(u8),
    Write(u64, Vec<u8>),
    Keys,
    Read(u64, usize),
    Pass(u64),
    Reset,
    Migrate,
}

fn step() -> impl Strategy<Value = DriverAction> {
    prop_oneof![
        any::<u16>().prop_map(DriverAction::Config),
        any::<u8>().prop_map(DriverAction::Lock),
        (prop_oneof![Just(0u64), Just(4), Just(12), 0u64..17], prop::collection::vec(any::<u8>(), 0..9))
            .prop_map(|(offset, data)| DriverAction::Write(offset, data)),
        Just(DriverAction::Keys),
        (0u64..17, 0usize..9).prop_map(|(offset, len)| DriverAction::Read(offset, len)),
        (0u64..2_000_000_000_000).prop_map(DriverAction::Pass),
        Just(DriverAction::Reset),
        Just(DriverAction::Migrate),
    ]
}

proptest! {
    /// For any driver behavior and migrations: the timer fires only while enabled and at most once per reload, a lock
    /// holds until reset, and a restore preserves the state.
    #[test]
    fn a_hostile_driver_gets_no_more_than_a_watchdog(steps in prop::collection::vec(step(), 0..80)) {
        let mut driver = Driver::new();
        let mut may_fire = false;
        for step in steps {
            let was = driver.timer.lock();
            let held = was & LOCKED != 0 && !matches!(step, DriverAction::Reset);
            match step {
                DriverAction::Config(value) => driver.timer.write_config(value),
                DriverAction::Lock(value) => {
                    driver.timer.write_lock(value, driver.now);
                    may_fire |= was & ON == 0;
                }
                DriverAction::Write(offset, data) => {
                    driver.timer.write(offset, &data, driver.now);
                    may_fire = true;
                }
                DriverAction::Keys => driver.unlock(),
                DriverAction::Read(offset, len) => driver.timer.read(offset, &mut vec![0; len]),
                DriverAction::Pass(nanos) => {
                    driver.now += Duration::from_nanos(nanos);
                    if driver.timer.advance(driver.now) {
                        prop_assert!(driver.timer.lock() & ON != 0 && may_fire);
                        may_fire = false;
                    }
                    prop_assert!(!driver.timer.advance(driver.now), "fired twice at the same time");
                }
                DriverAction::Reset => driver.timer.reset(),
                DriverAction::Migrate => {
                    let saved = driver.timer.save(driver.now);
                    let new = Timer::restore(&saved, driver.now).unwrap();
                    // A stage whose expiry has not been processed yet ends immediately.
                    if driver.timer.stage_deadline().is_none_or(|end| end >= driver.now) {
                        prop_assert_eq!(&new, &driver.timer);
                    }
                    driver.timer = new;
                }
            }
            if held {
                prop_assert_eq!(driver.timer.lock(), was);
            }
        }
    }
}

#[derive(Default)]
struct Fired(AtomicU32);

impl WatchdogSink for Fired {
    fn expired(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// The function on a bus, as firmware leaves it, with its thread.
struct Machine {
    bus: Arc<PciBus>,
    gate: Arc<RunGate>,
    fired: Arc<Fired>,
    has_fired: Arc<AtomicBool>,
    handle: Arc<WatchdogHandle>,
    bar: u64,
}

const FUNCTION: PciAddress = PciAddress::on_root_bus(WATCHDOG_DEVICE);

impl Machine {
    fn new() -> Self {
        Self::after(Arc::default())
    }

    fn after(has_fired: Arc<AtomicBool>) -> Self {
        let (gate, fired) = (RunGate::new(), Arc::new(Fired::default()));
        let (function, handle) = Watchdog::open(gate.clone(), fired.clone(), has_fired.clone()).unwrap();
        let map = PciMap {
            ecam_base: 0xb000_0000,
            ecam_buses: 64,
            mmio32: 0xc000_0000..0xfc00_0000,
            mmio64: 0x40_0000_0000..0x50_0000_0000,
        };
        let mut topology = Topology::new(map, FakeMsi::new()).unwrap();
        topology.add_fixed(WATCHDOG_DEVICE, function).unwrap();
        let bus = topology.build();
        bus.program().unwrap();
        let mut bar = [0; 4];
        bus.config_read(FUNCTION, 0x10, &mut bar);
        Self { bus, gate, fired, has_fired, handle, bar: u64::from(u32::from_le_bytes(bar)) }
    }

    fn write(&self, offset: u64, data: &[u8]) {
        for key in [0x80u16, 0x86] {
            self.bus.mmio_write(self.bar + RELOAD, &key.to_le_bytes());
        }
        self.bus.mmio_write(self.bar + offset, data);
    }

    /// Starts the watchdog with two stages of about `micros` microseconds each.
    fn start(&self, micros: u32) {
        self.bus.config_write(FUNCTION, 0x60, &MEGAHERTZ.to_le_bytes());
        self.write(TIMER_1, &micros.to_le_bytes());
        self.write(TIMER_2, &micros.to_le_bytes());
        self.bus.config_write(FUNCTION, 0x68, &[ON]);
    }

    fn fired(&self) -> u32 {
        self.fired.0.load(Ordering::SeqCst)
    }

    fn until_fired(&self, count: u32) {
        let until = std::time::Instant::now() + TEST_TIMEOUT;
        while self.fired() < count {
            assert!(std::time::Instant::now() < until, "the watchdog did not fire");
            std::thread::yield_now();
        }
    }
}

#[test]
fn a_driver_finds_it_at_its_address() {
    let machine = Machine::new();
    let mut id = [0; 4];
    machine.bus.config_read(FUNCTION, 0, &mut id);
    assert_eq!(u32::from_le_bytes(id), 0x25ab_8086);
    assert_eq!(machine.bar, 0xc000_0000 + 24 * (2 << 20), "the address is part of the guest ABI");
    machine.bus.config_write(FUNCTION, 0x60, &[0xff; 2]);
    machine.bus.config_write(FUNCTION, 0x68, &[0xff; 2]);
    let mut registers = [0; 12];
    machine.bus.config_read(FUNCTION, 0x60, &mut registers);
    assert_eq!((registers[0], registers[1], registers[8], registers[9]), (0x27, 0, 7, 0));
    machine.bus.config_write(FUNCTION, 0x68, &[0]);
    machine.bus.config_read(FUNCTION, 0x60, &mut registers);
    assert_eq!(registers[8], 7, "locked");
}

#[test]
fn the_thread_fires_and_the_next_machine_sees_the_flag() {
    let machine = Machine::new();
    machine.start(500);
    machine.until_fired(1);
    assert!(machine.has_fired.load(Ordering::SeqCst));
    machine.handle.stop();

    let next = Machine::after(machine.has_fired.clone());
    let mut status = [0; 2];
    next.bus.mmio_read(next.bar + RELOAD, &mut status);
    assert_eq!(status, 0x200u16.to_le_bytes());
    next.write(RELOAD, &0x200u16.to_le_bytes());
    assert!(!next.has_fired.load(Ordering::SeqCst));
    // The new watchdog works too.
    next.start(500);
    next.until_fired(1);
    next.write(RELOAD, &0x100u16.to_le_bytes());
    next.until_fired(2);
}

#[test]
fn the_timer_does_not_run_while_the_guest_is_paused() {
    let machine = Machine::new();
    // Two stages of 100 ms.
    machine.start(100_000);
    let timeout = Duration::from_millis(193);
    for reason in [StopReason::Requested, StopReason::Lease, StopReason::IoError, StopReason::Incident] {
        machine.gate.close(reason);
        let paused_at = machine.gate.run_time();
        // Longer than both stages together.
        std::thread::sleep(Duration::from_millis(250));
        assert_eq!(machine.gate.run_time(), paused_at, "{reason:?}");
        // The guest's time passes if this thread is preempted between two pauses.
        assert!(machine.fired() == 0 || paused_at >= timeout, "{reason:?}: fired after {paused_at:?}");
        machine.gate.open(reason);
    }
    machine.until_fired(1);
    assert!(machine.gate.run_time() >= timeout, "{:?}", machine.gate.run_time());
}

#[test]
fn a_stopped_watchdog_does_not_fire() {
    let machine = Machine::new();
    // The pause keeps the timer from expiring before the stop.
    machine.gate.close(StopReason::Requested);
    machine.start(20_000);
    machine.handle.stop();
    machine.handle.stop();
    machine.gate.open(StopReason::Requested);
    let until = machine.gate.run_time() + Duration::from_millis(60);
    while machine.gate.run_time() < until {
        std::thread::yield_now();
    }
    machine.bus.mmio_read(machine.bar, &mut [0; 4]);
    assert_eq!(machine.fired(), 0);
}

#[test]
fn a_restored_watchdog_keeps_running() {
    let old = Machine::new();
    old.start(1_000_000);
    old.gate.close(StopReason::Requested);
    let saved = old.bus.save().unwrap();
    let new = Machine::new();
    new.gate.close(StopReason::Requested);
    new.bus.restore(saved.clone()).unwrap();
    let mut lock = [0];
    new.bus.config_read(FUNCTION, 0x68, &mut lock);
    assert_eq!(lock, [ON]);
    assert_eq!(new.bus.save().unwrap(), saved);
    new.gate.open(StopReason::Requested);
    new.until_fired(1);
    assert!(old.gate.run_time() + new.gate.run_time() >= Duration::from_millis(1930));

    let (function, _handle) = Watchdog::open(RunGate::new(), old.fired.clone(), Arc::default()).unwrap();
    let mut state = saved["00:1b.0"].clone();
    state["version"] = 9.into();
    assert!(matches!(function.restore(state.clone()), Err(crate::pci::PciError::Encoding(_))));
    state["version"] = 1.into();
    state["timer"]["preload"] = serde_json::json!([u32::MAX, 0]);
    assert!(matches!(function.restore(state), Err(crate::pci::PciError::Device(_))));
}

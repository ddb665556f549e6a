use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use proptest::prelude::*;

use super::*;
use crate::interrupt::fake::FakeLine;

/// Nanoseconds.
const SECOND: i64 = 1_000_000_000;
/// 2026-11-21 09:46:59, a Saturday.
const NOW: i64 = 1_795_254_419 * SECOND;

fn clock() -> (RealTimeClock, Arc<AtomicI64>) {
    clock_ahead_by(0)
}

fn clock_ahead_by(offset_seconds: i64) -> (RealTimeClock, Arc<AtomicI64>) {
    let time = Arc::new(AtomicI64::new(NOW));
    let source = time.clone();
    let clock = RealTimeClock::with_host_time(Box::new(move || source.load(Ordering::Relaxed)), offset_seconds);
    (clock, time)
}

fn read(clock: &mut RealTimeClock, index: u8) -> u8 {
    clock.write(0, &[index]);
    let mut byte = [0];
    clock.read(1, &mut byte);
    byte[0]
}

fn write(clock: &mut RealTimeClock, index: u8, value: u8) {
    clock.write(0, &[index]);
    clock.write(1, &[value]);
}

#[test]
fn the_guest_reads_the_hosts_time_in_bcd() {
    let (mut clock, _) = clock();
    let registers = [CENTURY, YEAR, MONTH, DAY, HOURS, MINUTES, SECONDS, WEEKDAY];
    let seen = registers.map(|r| read(&mut clock, r));
    assert_eq!(seen, [0x20, 0x26, 0x11, 0x21, 0x09, 0x46, 0x59, 7]);
}

#[test]
fn hours_follow_the_mode_that_the_guest_chose() {
    let (mut clock, time) = clock();
    time.fetch_add(12 * 3600 * SECOND, Ordering::Relaxed);
    write(&mut clock, STATUS_B, B_BINARY);
    assert_eq!(read(&mut clock, HOURS), 9 | HOUR_PM_BIT);
    write(&mut clock, HOURS, 12);
    write(&mut clock, STATUS_B, B_BINARY | B_24_HOURS);
    assert_eq!(read(&mut clock, HOURS), 0);
}

#[test]
fn a_clock_that_was_set_runs_on_from_there() {
    let (mut clock, time) = clock();
    write(&mut clock, STATUS_B, B_24_HOURS | B_SET);
    for (register, value) in [(YEAR, 0x99), (MONTH, 0x12), (DAY, 0x31), (CENTURY, 0x19)] {
        write(&mut clock, register, value);
    }
    for (register, value) in [(HOURS, 0x23), (MINUTES, 0x59), (SECONDS, 0x59)] {
        write(&mut clock, register, value);
    }
    time.fetch_add(100 * SECOND, Ordering::Relaxed);
    assert_eq!(read(&mut clock, SECONDS), 0x59, "the clock is stopped while it is being set");
    write(&mut clock, STATUS_B, B_24_HOURS);
    time.fetch_add(SECOND, Ordering::Relaxed);
    let seen = [CENTURY, YEAR, MONTH, DAY, HOURS].map(|r| read(&mut clock, r));
    assert_eq!(seen, [0x20, 0x00, 0x01, 0x01, 0x00]);
}

#[test]
fn a_reset_keeps_what_the_battery_keeps() {
    let (mut clock, time) = clock();
    let write = |clock: &mut RealTimeClock, register: u8, value: u8| {
        clock.write(0, &[register]);
        clock.write(1, &[value]);
    };
    write(&mut clock, YEAR, 0x30);
    write(&mut clock, 0x40, 7);
    write(&mut clock, STATUS_B, B_BINARY | B_24_HOURS);
    clock.reset(None);
    time.fetch_add(60 * SECOND, Ordering::Relaxed);
    assert_eq!((clock.now().year, clock.now().minute), (2030, 47));
    assert_eq!((clock.read_register(0x40), clock.read_register(STATUS_B)), (7, B_24_HOURS));
}

#[test]
fn a_restored_clock_uses_the_new_hosts_time() {
    let (mut old, _) = clock();
    write(&mut old, YEAR, 0x30);
    write(&mut old, 0x40, 0xa5);
    let (mut new, time) = clock();
    time.fetch_add(60 * SECOND, Ordering::Relaxed);
    new.restore(old.save()).unwrap();
    assert_eq!([YEAR, MINUTES, 0x40].map(|r| read(&mut new, r)), [0x30, 0x47, 0xa5]);
    // The clock is stopped while it is being set.
    write(&mut old, STATUS_B, B_24_HOURS | B_SET);
    new.restore(old.save()).unwrap();
    time.fetch_add(3600 * SECOND, Ordering::Relaxed);
    assert_eq!(read(&mut new, HOURS), 0x09);
    let text = serde_json::to_string(&new.save()).unwrap();
    assert_eq!(serde_json::from_str::<SavedRealTimeClock>(&text).unwrap(), new.save());
}

#[test]
fn an_invalid_saved_clock_is_rejected() {
    let (mut clock, _) = clock();
    let good = clock.save();
    let midnight = DateTime { year: 2026, month: 1, day: 1, hour: 0, minute: 0, second: 0 };
    for bad in [
        SavedRealTimeClock { offset_seconds: i64::MIN, ..good.clone() },
        SavedRealTimeClock { offset_seconds: i64::MAX, ..good.clone() },
        SavedRealTimeClock { frozen_time: Some(DateTime { month: 13, ..midnight }), ..good.clone() },
        SavedRealTimeClock { frozen_time: Some(DateTime { year: i64::MAX, ..midnight }), ..good.clone() },
        SavedRealTimeClock { memory: vec![0; 127], ..good.clone() },
    ] {
        clock.restore(bad).unwrap_err();
    }
    assert_eq!(clock.save(), good);
}

#[test]
fn a_clock_in_local_time_is_ahead_of_utc_until_it_is_set() {
    let (mut clock, _) = clock_ahead_by(9 * 3600);
    assert_eq!([DAY, HOURS, MINUTES].map(|r| read(&mut clock, r)), [0x21, 0x18, 0x46]);
    write(&mut clock, HOURS, 0x17);
    clock.reset(None);
    assert_eq!(read(&mut clock, HOURS), 0x17);
}

/// Returns a clock with an interrupt line.
fn interrupting() -> (RealTimeClock, Arc<AtomicI64>, Arc<FakeLine>) {
    let ((mut clock, time), line) = (clock(), Arc::new(FakeLine::default()));
    clock.reset(Some(line.clone()));
    (clock, time, line)
}

#[test]
fn one_interrupt_is_raised_until_register_c_is_read() {
    let (mut clock, time, line) = interrupting();
    write(&mut clock, STATUS_B, B_24_HOURS | events::UPDATE_FLAG);
    for _ in 0..3 {
        time.fetch_add(SECOND, Ordering::Relaxed);
        clock.update_interrupt();
    }
    assert_eq!(line.pulses(), 1);
    assert_eq!([read(&mut clock, STATUS_C), read(&mut clock, STATUS_C)], [0xd0, 0], "a tick and a second, and bit 7");
    time.fetch_add(SECOND, Ordering::Relaxed);
    clock.update_interrupt();
    assert_eq!(line.pulses(), 2);
}

#[test]
fn an_alarm_is_read_in_the_form_that_the_guest_writes() {
    for (mode, [hour, minute, second]) in [
        (B_24_HOURS, [0x09, 0x47, 0x10]),
        (B_24_HOURS | B_BINARY, [9, 47, 10]),
        (0, [0x09, 0x47, 0x10]),
        (B_24_HOURS, [0xff, 0xc0, 0x10]),
    ] {
        let (mut clock, time, line) = interrupting();
        write(&mut clock, STATUS_B, mode | events::ALARM_FLAG);
        for (register, value) in [(HOURS_ALARM, hour), (MINUTES_ALARM, minute), (SECONDS_ALARM, second)] {
            write(&mut clock, register, value);
        }
        time.fetch_add(10 * SECOND, Ordering::Relaxed);
        clock.update_interrupt();
        assert_eq!(line.pulses(), 0, "{mode:#x}");
        time.fetch_add(SECOND, Ordering::Relaxed);
        clock.update_interrupt();
        assert_eq!(line.pulses(), 1, "{mode:#x}");
    }
}

#[test]
fn setting_the_clock_past_an_alarm_does_not_ring_it() {
    let (mut clock, _, line) = interrupting();
    write(&mut clock, HOURS_ALARM, 0x10);
    write(&mut clock, STATUS_B, B_24_HOURS | events::ALARM_FLAG);
    write(&mut clock, HOURS, 0x11);
    assert_eq!((line.pulses(), read(&mut clock, STATUS_C)), (0, 0));
}

#[test]
fn update_in_progress_is_set_before_the_time_changes() {
    let (mut clock, time, _) = interrupting();
    assert_eq!(read(&mut clock, STATUS_A) & A_UPDATING, 0);
    time.fetch_add(SECOND - 200_000, Ordering::Relaxed);
    assert_eq!(read(&mut clock, STATUS_A) & A_UPDATING, A_UPDATING);
    time.fetch_add(200_000, Ordering::Relaxed);
    assert_eq!(read(&mut clock, STATUS_A) & A_UPDATING, 0);
}

#[test]
fn a_pending_interrupt_migrates_with_the_guest() {
    let (mut old, time, line) = interrupting();
    assert!(!serde_json::to_string(&old.save()).unwrap().contains("happened"), "an older VMM can read the state");
    write(&mut old, STATUS_B, B_24_HOURS | events::UPDATE_FLAG);
    time.fetch_add(SECOND, Ordering::Relaxed);
    old.update_interrupt();
    assert_eq!(line.pulses(), 1);
    let (mut new, _, line) = interrupting();
    new.restore(old.save()).unwrap();
    assert_eq!((line.pulses(), new.save()), (1, old.save()));
    assert_eq!(read(&mut new, STATUS_C), 0xd0);
}

#[test]
fn a_directly_booted_kernel_gets_no_events() {
    let (mut clock, time) = clock();
    write(&mut clock, STATUS_B, B_24_HOURS | EVENT_FLAGS);
    time.fetch_add(100 * SECOND - 1, Ordering::Relaxed);
    assert_eq!((read(&mut clock, STATUS_C), read(&mut clock, STATUS_A) & A_UPDATING), (0, 0));
}

proptest! {
    #[test]
    fn no_write_breaks_it(writes in proptest::collection::vec(any::<(u8, u8, u32)>(), 0..50)) {
        let (mut clock, time, line) = interrupting();
        for (index, value, nanos) in writes {
            write(&mut clock, index, value);
            time.fetch_add(i64::from(nanos), Ordering::Relaxed);
            let before = line.pulses();
            for register in 0..128 {
                read(&mut clock, register);
            }
            clock.update_interrupt();
            // At most one interrupt that was due, and one after register C was read.
            prop_assert!(line.pulses() - before <= 2);
        }
    }
}

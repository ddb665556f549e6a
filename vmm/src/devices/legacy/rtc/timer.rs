//! The thread that waits for the clock's next interrupt. It sleeps while none is enabled or the guest is paused.

use std::io;
use std::sync::{Arc, Mutex};

use super::RealTimeClock;
use crate::cpu::gate::RunGate;
use crate::event_notifier::EventNotifier;
use crate::sandbox::ThreadRole;
use crate::sync::locked;

/// Starts the thread, which serves each successive machine of this process and exits with the process.
pub fn start(clock: &Arc<Mutex<RealTimeClock>>, gate: &Arc<RunGate>) -> io::Result<()> {
    let wake = Arc::new(EventNotifier::new()?);
    gate.notify_when_open(&wake);
    locked(clock).timer = Some(Arc::clone(&wake));
    let (clock, gate) = (Arc::clone(clock), Arc::clone(gate));
    ThreadRole::Clock.spawn("", move || run(&clock, &gate, &wake)).map(drop)
}

fn run(clock: &Mutex<RealTimeClock>, gate: &RunGate, wake: &EventNotifier) {
    loop {
        // Pausing the guest waits until this thread has left the gate.
        let next_delay = gate.try_enter().and_then(|_gate_guard| locked(clock).update_interrupt());
        wake.wait(next_delay);
    }
}

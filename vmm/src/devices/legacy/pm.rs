//! ACPI's fixed registers at PMBASE, as on the ICH9: PM1 event and control with the power button and S5, the PM timer,
//! and GPE0.
//!
//! The SCI is level-triggered: it is asserted exactly while an enabled event is pending, so a slow guest misses none.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::{PowerControl, PowerRequest};
use crate::bus::PioDevice;
use crate::interrupt::LevelLine;

const PM1_ENABLE: u16 = 0x02;
const GPE0_ENABLE: u16 = 0x28;
const PM1_CONTROL_END: u16 = 0x06;
const GPE0_END: u16 = 0x30;

/// Offsets from PMBASE, and lengths, which the FADT repeats.
pub const PM1_EVENT: u16 = 0x00;
pub const PM1_EVENT_LEN: u8 = 4;
pub const PM1_CONTROL: u16 = 0x04;
pub const PM1_CONTROL_LEN: u8 = 2;
pub const PM_TIMER: u16 = 0x08;
pub const PM_TIMER_LEN: u8 = 4;
pub const GPE0: u16 = 0x20;
pub const GPE0_LEN: u8 = 16;
/// Half of the block is status, half is enable.
const GPE0_STATUS_LEN: usize = GPE0_LEN as usize / 2;
/// The general purpose event of the VM generation ID, as on QEMU's machines; the DSDT has its method.
pub const GPE_VM_GENERATION: u8 = 5;
/// The size of the PMBASE range.
pub const PORTS: u64 = 0x80;
/// SMI_EN. If this bit is set, firmware assumes that SMM is initialized and does not wait for an SMI.
const SMI_ENABLE: u16 = 0x30;
const SMI_IS_SET_UP: u8 = 1 << 5;

/// The sleep type in _S5. It is 0, as on QEMU's Q35, because stock firmware hard-codes that value.
pub const S5_SLEEP_TYPE: u8 = 0;

const POWER_BUTTON: u16 = 1 << 8;
/// The implemented PM1 events: only the power button.
const PM1_EVENTS: u16 = POWER_BUTTON;
const SCI_ENABLED: u16 = 1 << 0;
const SLEEP_TYPE_SHIFT: u16 = 10;
const SLEEP_TYPE_MASK: u16 = 0b111 << SLEEP_TYPE_SHIFT;
const SLEEP_ENABLE: u16 = 1 << 13;
const TIMER_HZ: u128 = 3_579_545;

/// The saved state of [`PowerManagement`]. The timer does not advance while the guest is saved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedPowerManagement {
    status: u16,
    enable: u16,
    control: u16,
    gpe0: [u8; GPE0_LEN as usize],
    timer_ns: u64,
}

pub struct PowerManagement {
    /// `timer_ns` is the timer's value at `started`.
    state: SavedPowerManagement,
    started: Instant,
    sci: Arc<dyn LevelLine>,
    power: Arc<dyn PowerControl>,
    smi_enable: u8,
}

impl PowerManagement {
    /// Creates the device in the state that firmware expects.
    pub fn for_firmware(sci: Arc<dyn LevelLine>, power: Arc<dyn PowerControl>) -> Self {
        Self { smi_enable: SMI_IS_SET_UP, ..Self::new(sci, power) }
    }

    pub fn new(sci: Arc<dyn LevelLine>, power: Arc<dyn PowerControl>) -> Self {
        // There is no legacy mode to leave: ACPI is on from the start.
        let control = SCI_ENABLED;
        let state = SavedPowerManagement { status: 0, enable: 0, control, gpe0: [0; GPE0_LEN as usize], timer_ns: 0 };
        Self { state, started: Instant::now(), sci, power, smi_enable: 0 }
    }

    /// Presses the power button. The guest decides how to react.
    pub fn press_power_button(&mut self) {
        self.state.status |= POWER_BUTTON;
        self.update_sci();
    }

    /// Raises a general purpose event. If it is disabled, it stays pending until the guest enables it.
    pub fn raise_gpe(&mut self, number: u8) {
        if let Some(status) = self.state.gpe0[..GPE0_STATUS_LEN].get_mut(usize::from(number / 8)) {
            *status |= 1 << (number % 8);
        }
        self.update_sci();
    }

    pub(crate) fn is_gpe_enabled(&self, number: u8) -> bool {
        self.state
            .gpe0
            .get(GPE0_STATUS_LEN + usize::from(number / 8))
            .is_some_and(|bits| bits & (1 << (number % 8)) != 0)
    }

    fn update_sci(&self) {
        let (status, enable) = self.state.gpe0.split_at(GPE0_STATUS_LEN);
        let has_pending_gpe = status.iter().zip(enable).any(|(status, enable)| status & enable != 0);
        let asserted = has_pending_gpe || self.state.status & self.state.enable & PM1_EVENTS != 0;
        if let Err(error) = self.sci.set(asserted) {
            tracing::warn!(%error, asserted, "cannot set the SCI");
        }
    }

    fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.state.timer_ns).saturating_add(self.started.elapsed())
    }

    fn timer(&self) -> u32 {
        (self.elapsed().as_nanos() * TIMER_HZ / 1_000_000_000) as u32
    }

    pub fn save(&self) -> SavedPowerManagement {
        let timer_ns = u64::try_from(self.elapsed().as_nanos()).unwrap_or(u64::MAX);
        SavedPowerManagement { timer_ns, ..self.state.clone() }
    }

    /// Restores a saved state and reasserts the SCI if needed: KVM saves its interrupt controllers but not their input
    /// lines.
    pub fn restore(&mut self, saved: SavedPowerManagement) {
        self.state = SavedPowerManagement { control: (saved.control & !SLEEP_ENABLE) | SCI_ENABLED, ..saved };
        self.started = Instant::now();
        self.update_sci();
    }

    fn read_byte(&self, offset: u16) -> u8 {
        let byte_of = |value: u16| value.to_le_bytes()[usize::from(offset % 2)];
        match offset {
            PM1_EVENT..PM1_ENABLE => byte_of(self.state.status),
            PM1_ENABLE..PM1_CONTROL => byte_of(self.state.enable),
            PM1_CONTROL..PM1_CONTROL_END => byte_of(self.state.control),
            GPE0..GPE0_END => self.state.gpe0[usize::from(offset - GPE0)],
            SMI_ENABLE => self.smi_enable,
            _ => 0,
        }
    }

    fn write_byte(&mut self, offset: u16, value: u8) {
        let shift = 8 * (offset % 2);
        let (bits, mask) = (u16::from(value) << shift, 0xff << shift);
        match offset {
            // Status bits are cleared by writing them.
            PM1_EVENT..PM1_ENABLE => self.state.status &= !bits,
            PM1_ENABLE..PM1_CONTROL => self.state.enable = (self.state.enable & !mask) | bits,
            PM1_CONTROL..PM1_CONTROL_END => self.write_control((self.state.control & !mask) | bits),
            // GPE status (first half) clears by writing, enable (second half) is kept.
            GPE0..GPE0_ENABLE => self.state.gpe0[usize::from(offset - GPE0)] &= !value,
            GPE0_ENABLE..GPE0_END => self.state.gpe0[usize::from(offset - GPE0)] = value,
            _ => {}
        }
    }

    fn write_control(&mut self, value: u16) {
        // SLP_EN reads as 0; SCI_EN belongs to the hardware.
        self.state.control = (value & !SLEEP_ENABLE) | SCI_ENABLED;
        let sleep_type = (value & SLEEP_TYPE_MASK) >> SLEEP_TYPE_SHIFT;
        if value & SLEEP_ENABLE != 0 && sleep_type == u16::from(S5_SLEEP_TYPE) {
            self.power.request(PowerRequest::PowerOff);
        }
    }
}

impl PioDevice for PowerManagement {
    fn read(&mut self, port_offset: u16, data: &mut [u8]) {
        if port_offset == PM_TIMER && data.len() == usize::from(PM_TIMER_LEN) {
            data.copy_from_slice(&self.timer().to_le_bytes());
            return;
        }
        for (index, byte) in data.iter_mut().enumerate() {
            *byte = self.read_byte(port_offset.wrapping_add(index as u16));
        }
    }

    fn write(&mut self, port_offset: u16, data: &[u8]) {
        // A 16-bit write to the control register takes effect once, as a whole.
        if let (PM1_CONTROL, [low, high, ..]) = (port_offset, data) {
            self.write_control(u16::from_le_bytes([*low, *high]));
            return;
        }
        for (index, byte) in data.iter().enumerate() {
            self.write_byte(port_offset.wrapping_add(index as u16), *byte);
        }
        self.update_sci();
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::RecordedRequests;
    use super::*;
    use crate::interrupt::fake::FakeLine;

    fn device() -> (PowerManagement, Arc<FakeLine>, Arc<RecordedRequests>) {
        let (sci, requests) = (Arc::new(FakeLine::default()), RecordedRequests::new());
        (PowerManagement::new(sci.clone(), requests.clone()), sci, requests)
    }

    fn read_word(pm: &mut PowerManagement, offset: u16) -> u16 {
        let mut data = [0; 2];
        pm.read(offset, &mut data);
        u16::from_le_bytes(data)
    }

    #[test]
    fn the_power_button_holds_the_sci_until_the_guest_has_seen_it() {
        let (mut pm, sci, _) = device();
        pm.press_power_button();
        assert!(!sci.asserted(), "not enabled yet");
        pm.write(0x02, &POWER_BUTTON.to_le_bytes());
        assert!(sci.asserted());
        assert_eq!(read_word(&mut pm, 0x00), POWER_BUTTON);
        pm.write(0x00, &POWER_BUTTON.to_le_bytes());
        assert!(!sci.asserted());
        assert_eq!(read_word(&mut pm, 0x00), 0);
    }

    #[test]
    fn a_general_purpose_event_holds_the_sci_until_the_guest_has_seen_it() {
        let (mut pm, sci, _) = device();
        for number in [GPE_VM_GENERATION, 0, 63] {
            let (index, bit) = (GPE0 + u16::from(number / 8), [1 << (number % 8)]);
            pm.raise_gpe(number);
            assert!(!sci.asserted(), "not enabled yet");
            assert!(!pm.is_gpe_enabled(number));
            pm.write(index + 8, &bit);
            assert!(pm.is_gpe_enabled(number));
            assert!(sci.asserted());
            let mut status = [0];
            pm.read(index, &mut status);
            assert_eq!(status, bit);
            pm.write(index, &bit);
            assert!(!sci.asserted());
            pm.raise_gpe(number);
            assert!(sci.asserted());
            // The handler masks it first, as Linux does.
            pm.write(index + 8, &[0]);
            assert!(!sci.asserted());
            pm.write(index, &bit);
        }
        // A nonexistent event, and then the button together with a valid event.
        pm.raise_gpe(64);
        pm.write(GPE0 + 8, &[0xff; 8]);
        assert!(!sci.asserted());
        pm.raise_gpe(GPE_VM_GENERATION);
        pm.write(0x02, &POWER_BUTTON.to_le_bytes());
        pm.press_power_button();
        pm.write(GPE0, &[0xff]);
        assert!(sci.asserted(), "the button event is still pending");
    }

    #[test]
    fn s5_powers_off_and_other_sleep_types_do_nothing() {
        let (mut pm, _, requests) = device();
        let s3 = SLEEP_ENABLE | (1 << SLEEP_TYPE_SHIFT);
        pm.write(PM1_CONTROL, &s3.to_le_bytes());
        assert_eq!(requests.take(), []);
        pm.write(PM1_CONTROL, &SLEEP_ENABLE.to_le_bytes());
        assert_eq!(requests.take(), [PowerRequest::PowerOff]);
        assert_eq!(read_word(&mut pm, PM1_CONTROL), SCI_ENABLED);
    }

    #[test]
    fn restore_keeps_the_sci_and_the_timer() {
        let (mut old, _, _) = device();
        old.write(0x02, &POWER_BUTTON.to_le_bytes());
        old.write(GPE0 + 8, &[0x21]);
        old.press_power_button();
        old.state.timer_ns = 1_000_000_000_000;
        let saved = old.save();
        assert!(saved.timer_ns >= 1_000_000_000_000);
        let (mut new, sci, requests) = device();
        let text = serde_json::to_string(&saved).unwrap();
        new.restore(serde_json::from_str(&text).unwrap());
        assert!(sci.asserted(), "the button event is still pending");
        assert!(new.elapsed() >= Duration::from_secs(1000));
        assert_eq!(read_word(&mut new, 0x00), POWER_BUTTON);
        assert_eq!(SavedPowerManagement { timer_ns: 0, ..new.save() }, SavedPowerManagement { timer_ns: 0, ..saved });
        // An impossible state must neither power off the guest nor overflow the timer.
        new.restore(SavedPowerManagement { control: 0xffff, timer_ns: u64::MAX, ..new.save() });
        assert_eq!(read_word(&mut new, PM1_CONTROL), !SLEEP_ENABLE);
        new.save();
        assert_eq!(requests.take(), []);
    }

    #[test]
    fn the_timer_goes_forward() {
        let (mut pm, _, _) = device();
        let mut read = || {
            let mut data = [0; 4];
            pm.read(PM_TIMER, &mut data);
            u32::from_le_bytes(data)
        };
        let first = read();
        while read() == first {}
        assert!(read() > first);
    }
}

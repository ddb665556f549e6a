//! The hot plug controller of one slot, as a pure state machine (PCI Express Base 6.0, 6.7.3 and 7.5.3.9 to 7.5.3.11).
//!
//! It behaves like QEMU's root port, against which Linux (`pciehp`), Windows and OVMF are tested: attention button,
//! power controller, both indicators, presence detection, link state and command completion. It does not advertise
//! surprise removal.
//!
//! ```text
//! plug    present, button pressed  ->  guest powers the slot on     ->  link is up
//! unplug  button pressed           ->  guest blinks, waits 5 s, powers the slot off  ->  the device is ejected
//!                                  ->  guest stops blinking: it keeps the device
//! ```
//!
//! A plug also presses the button, because old drivers ignore presence changes in slots without surprise removal; new
//! drivers treat both as one event. If the guest powers a slot off without a removal request, the device stays, and the
//! guest may power it on again.

use serde::{Deserialize, Serialize};

pub mod bits {
    //! Slot capabilities, control and status.
    pub const ATTENTION_BUTTON: u32 = 1 << 0;
    pub const POWER_CONTROLLER: u32 = 1 << 1;
    pub const ATTENTION_INDICATOR: u32 = 1 << 3;
    pub const POWER_INDICATOR: u32 = 1 << 4;
    pub const HOT_PLUG: u32 = 1 << 6;
    pub const NUMBER_SHIFT: u32 = 19;

    /// Event enables, both indicators and power. There is no interlock.
    pub const CONTROL_WRITABLE: u16 = 0x17ff;
    pub const ENABLE_HOT_PLUG: u16 = 1 << 5;
    pub const ATTENTION_OFF: u16 = 0b11 << 6;
    pub const INDICATOR: u16 = 0b11 << 8;
    pub const INDICATOR_ON: u16 = 0b01 << 8;
    pub const INDICATOR_BLINK: u16 = 0b10 << 8;
    pub const INDICATOR_OFF: u16 = 0b11 << 8;
    pub const POWERED_OFF: u16 = 1 << 10;
    pub const ENABLE_LINK: u16 = 1 << 12;

    /// The event bits. Each is enabled by the control bit at the same position, except `LINK_CHANGED`.
    pub const STATUS_CLEARABLE: u16 = 0x011f;
    pub const BUTTON_PRESSED: u16 = 1 << 0;
    pub const PRESENCE_CHANGED: u16 = 1 << 3;
    pub const COMMAND_COMPLETED: u16 = 1 << 4;
    pub const PRESENT: u16 = 1 << 6;
    pub const LINK_CHANGED: u16 = 1 << 8;
    /// Events whose enable bit has the same position: button, presence and completion. Power faults and latch events
    /// never occur.
    pub const SAME_BIT_EVENTS: u16 = BUTTON_PRESSED | PRESENCE_CHANGED | COMMAND_COMPLETED;
}
use bits::*;

/// Slot control and slot status, as the guest reads them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Registers {
    pub control: u16,
    pub status: u16,
}

impl Registers {
    pub fn is_powered(self) -> bool {
        self.control & POWERED_OFF == 0
    }

    fn indicator(self) -> u16 {
        self.control & INDICATOR
    }

    /// Whether a hot plug interrupt is due. An MSI is sent each time this becomes true (6.7.3.4).
    pub fn wants_interrupt(self) -> bool {
        let enabled = self.control & self.status & SAME_BIT_EVENTS != 0
            || (self.control & ENABLE_LINK != 0 && self.status & LINK_CHANGED != 0);
        enabled && self.control & ENABLE_HOT_PLUG != 0
    }
}

/// State of a removal request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Removal {
    #[default]
    #[serde(rename = "not_asked")]
    NotRequested,
    /// The button was pressed.
    #[serde(rename = "asked")]
    Requested,
    /// The guest acknowledged the request by blinking the power indicator.
    #[serde(rename = "heard")]
    Acknowledged,
}

/// The result of a guest write or a removal request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    Nothing,
    /// The device lost its power and stays in the slot.
    PoweredOff,
    /// The device was removed from the slot.
    Ejected,
    /// The guest declined the removal request.
    RemovalDeclined,
}

/// Occupancy and removal state of a slot. The remaining state is in [`Registers`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slot {
    occupied: bool,
    removal: Removal,
}

impl Slot {
    /// The power-on state and registers. An occupied slot is powered.
    pub fn power_on(occupied: bool) -> (Self, Registers) {
        let registers = if occupied {
            Registers { control: ATTENTION_OFF | INDICATOR_ON, status: PRESENT }
        } else {
            Registers { control: ATTENTION_OFF | INDICATOR_OFF | POWERED_OFF, status: 0 }
        };
        (Self { occupied, removal: Removal::NotRequested }, registers)
    }

    /// Restores a saved slot. Presence comes from `occupied`, not from the saved registers.
    pub fn restored(occupied: bool, removal: Removal, registers: &mut Registers) -> Self {
        registers.control &= CONTROL_WRITABLE;
        registers.status &= STATUS_CLEARABLE;
        if occupied {
            registers.status |= PRESENT;
        }
        Self { occupied, removal: if occupied { removal } else { Removal::NotRequested } }
    }

    pub fn is_occupied(&self) -> bool {
        self.occupied
    }

    pub fn removal(&self) -> Removal {
        self.removal
    }

    pub fn link_is_active(&self, registers: Registers) -> bool {
        self.occupied && registers.is_powered()
    }

    /// Inserts a device. The slot must be empty.
    pub fn insert(&mut self, registers: &mut Registers) {
        self.occupied = true;
        self.removal = Removal::NotRequested;
        registers.status |= PRESENT | PRESENCE_CHANGED | BUTTON_PRESSED;
        if registers.is_powered() {
            registers.status |= LINK_CHANGED;
        }
    }

    /// Requests removal from the guest. A device in an unpowered slot is ejected immediately. A repeated request
    /// presses the button again unless the guest is already handling it, because a second press within 5 s cancels the
    /// first.
    pub fn request_removal(&mut self, registers: &mut Registers) -> Effect {
        if !self.occupied {
            return Effect::Nothing;
        }
        if !registers.is_powered() {
            self.remove_device(registers);
            return Effect::Ejected;
        }
        let in_progress = self.removal == Removal::Acknowledged && registers.indicator() == INDICATOR_BLINK;
        if !in_progress {
            self.removal = Removal::Requested;
            registers.status |= BUTTON_PRESSED;
        }
        Effect::Nothing
    }

    /// Removes the device, with or without the guest's consent.
    pub fn remove_device(&mut self, registers: &mut Registers) {
        if self.link_is_active(*registers) {
            registers.status |= LINK_CHANGED;
        }
        registers.status = registers.status & !PRESENT | PRESENCE_CHANGED;
        self.occupied = false;
        self.removal = Removal::NotRequested;
    }

    /// Handles a guest write. `before` holds the previous registers, and `command` is true if slot control was written.
    /// Such a write is a command even if it changes nothing (6.7.3.2); commands complete immediately.
    pub fn handle_write(&mut self, old_registers: Registers, registers: &mut Registers, wrote_control: bool) -> Effect {
        if wrote_control {
            registers.status |= COMMAND_COMPLETED;
        }
        if !self.occupied {
            return Effect::Nothing;
        }
        if old_registers.is_powered() && !registers.is_powered() {
            registers.status |= LINK_CHANGED;
            if self.removal == Removal::NotRequested {
                return Effect::PoweredOff;
            }
            self.remove_device(registers);
            return Effect::Ejected;
        }
        if !old_registers.is_powered() && registers.is_powered() {
            registers.status |= LINK_CHANGED;
        }
        let (old_indicator, new_indicator) = (old_registers.indicator(), registers.indicator());
        let acknowledged = registers.status & BUTTON_PRESSED == 0;
        match self.removal {
            Removal::Requested
                if acknowledged && old_indicator != INDICATOR_BLINK && new_indicator == INDICATOR_BLINK =>
            {
                self.removal = Removal::Acknowledged;
            }
            Removal::Acknowledged if old_indicator == INDICATOR_BLINK && new_indicator == INDICATOR_ON => {
                self.removal = Removal::NotRequested;
                return Effect::RemovalDeclined;
            }
            _ => {}
        }
        Effect::Nothing
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A register-level guest driver.
    struct Driver {
        slot: Slot,
        registers: Registers,
    }

    impl Driver {
        fn new(occupied: bool) -> Self {
            let (slot, registers) = Slot::power_on(occupied);
            Self { slot, registers }
        }

        fn write(&mut self, control: u16, clear: u16) -> Effect {
            let before = self.registers;
            self.registers.control = control & CONTROL_WRITABLE;
            self.registers.status &= !(clear & STATUS_CLEARABLE);
            self.slot.handle_write(before, &mut self.registers, true)
        }

        fn acknowledge(&mut self) {
            let before = self.registers;
            self.registers.status &= !STATUS_CLEARABLE;
            assert_eq!(self.slot.handle_write(before, &mut self.registers, false), Effect::Nothing);
        }

        fn indicate(&mut self, indicator: u16) -> Effect {
            self.write(self.registers.control & !INDICATOR | indicator, 0)
        }
    }

    #[test]
    fn a_device_that_the_guest_blinks_for_and_keeps_is_kept() {
        let mut driver = Driver::new(true);
        assert_eq!(driver.slot.request_removal(&mut driver.registers), Effect::Nothing);
        driver.acknowledge();
        assert_eq!(driver.indicate(INDICATOR_BLINK), Effect::Nothing);
        assert_eq!(driver.slot.removal(), Removal::Acknowledged);
        assert_eq!(driver.indicate(INDICATOR_ON), Effect::RemovalDeclined);
        // A second request succeeds.
        driver.slot.request_removal(&mut driver.registers);
        driver.acknowledge();
        driver.indicate(INDICATOR_BLINK);
        assert_eq!(driver.write(driver.registers.control | POWERED_OFF, 0), Effect::Ejected);
        assert!(!driver.slot.is_occupied());
    }

    #[test]
    fn plug_completion_does_not_decline_a_removal() {
        let mut driver = Driver::new(false);
        driver.slot.insert(&mut driver.registers);
        driver.acknowledge();
        driver.write(ATTENTION_OFF | INDICATOR_BLINK, 0);
        driver.slot.request_removal(&mut driver.registers);
        driver.acknowledge();
        // The indicator turns on because of the plug; the guest has not handled the button press yet.
        assert_eq!(driver.indicate(INDICATOR_ON), Effect::Nothing);
        assert_eq!(driver.slot.removal(), Removal::Requested);
        driver.indicate(INDICATOR_BLINK);
        assert_eq!(driver.write(driver.registers.control | POWERED_OFF, 0), Effect::Ejected);
    }

    #[test]
    fn blinking_for_a_plug_does_not_acknowledge_a_removal() {
        let mut driver = Driver::new(false);
        driver.slot.insert(&mut driver.registers);
        driver.acknowledge();
        driver.write(ATTENTION_OFF | INDICATOR_OFF, 0);
        driver.slot.request_removal(&mut driver.registers);
        driver.write(ATTENTION_OFF | INDICATOR_BLINK, 0);
        assert_eq!(driver.indicate(INDICATOR_ON), Effect::Nothing);
        assert_eq!(driver.slot.removal(), Removal::Requested);
    }

    #[test]
    fn a_press_is_not_repeated_while_the_guest_blinks() {
        let mut driver = Driver::new(true);
        driver.slot.request_removal(&mut driver.registers);
        driver.acknowledge();
        driver.indicate(INDICATOR_BLINK);
        driver.slot.request_removal(&mut driver.registers);
        assert_eq!(driver.registers.status & BUTTON_PRESSED, 0);
    }

    #[test]
    fn unacknowledged_press_is_repeated() {
        let mut driver = Driver::new(true);
        driver.slot.request_removal(&mut driver.registers);
        driver.acknowledge();
        driver.slot.request_removal(&mut driver.registers);
        assert_ne!(driver.registers.status & BUTTON_PRESSED, 0);
    }

    #[test]
    fn power_off_without_a_request_leaves_the_device_in_the_slot() {
        let mut driver = Driver::new(true);
        assert_eq!(driver.write(ATTENTION_OFF | INDICATOR_OFF | POWERED_OFF, 0), Effect::PoweredOff);
        assert!(driver.slot.is_occupied() && !driver.slot.link_is_active(driver.registers));
        // The unpowered device is ejected without the guest's involvement.
        assert_eq!(driver.slot.request_removal(&mut driver.registers), Effect::Ejected);
    }

    #[test]
    fn every_command_completes() {
        let mut driver = Driver::new(false);
        driver.write(driver.registers.control, 0);
        assert_ne!(driver.registers.status & COMMAND_COMPLETED, 0);
        let before = driver.registers;
        driver.registers.status &= !COMMAND_COMPLETED;
        driver.slot.handle_write(before, &mut driver.registers, false);
        assert_eq!(driver.registers.status & COMMAND_COMPLETED, 0, "a status write is not a command");
    }

    #[test]
    fn interrupts_need_their_enable_and_the_common_one() {
        let pending = Registers { control: 0, status: PRESENCE_CHANGED | LINK_CHANGED };
        let wants = |control| Registers { control, ..pending }.wants_interrupt();
        assert!(!wants(0) && !wants(ENABLE_HOT_PLUG) && !wants(PRESENCE_CHANGED) && !wants(ENABLE_LINK));
        assert!(wants(ENABLE_HOT_PLUG | PRESENCE_CHANGED) && wants(ENABLE_HOT_PLUG | ENABLE_LINK));
        assert!(!wants(ENABLE_HOT_PLUG | BUTTON_PRESSED));
    }

    #[derive(Debug, Clone)]
    enum SlotAction {
        Write(u16, u16),
        Insert,
        RequestRemoval,
        TakeOut,
        Restore(Removal),
    }

    fn steps() -> impl Strategy<Value = Vec<SlotAction>> {
        let removal = prop_oneof![Just(Removal::NotRequested), Just(Removal::Requested), Just(Removal::Acknowledged)];
        let step = prop_oneof![
            4 => any::<(u16, u16)>().prop_map(|(control, clear)| SlotAction::Write(control, clear)),
            1 => Just(SlotAction::Insert),
            2 => Just(SlotAction::RequestRemoval),
            1 => Just(SlotAction::TakeOut),
            1 => removal.prop_map(SlotAction::Restore),
        ];
        prop::collection::vec(step, 0..60)
    }

    proptest! {
        /// For any guest writes and hot plug operations: the presence bit is accurate, and a device is removed only
        /// once, on request or by force.
        #[test]
        fn hostile_drivers_eject_only_on_request(occupied in any::<bool>(), steps in steps()) {
            let mut driver = Driver::new(occupied);
            let mut inside = occupied;
            for step in steps {
                let was_requested = driver.slot.removal() != Removal::NotRequested;
                let effect = match step {
                    SlotAction::Write(control, clear) => {
                        let effect = driver.write(control, clear);
                        prop_assert!(effect != Effect::Ejected || was_requested);
                        prop_assert!(effect != Effect::RemovalDeclined || was_requested);
                        effect
                    }
                    SlotAction::Insert if !inside => {
                        driver.slot.insert(&mut driver.registers);
                        inside = true;
                        Effect::Nothing
                    }
                    SlotAction::Insert => Effect::Nothing,
                    SlotAction::RequestRemoval => driver.slot.request_removal(&mut driver.registers),
                    SlotAction::TakeOut => {
                        driver.slot.remove_device(&mut driver.registers);
                        inside = false;
                        Effect::Nothing
                    }
                    SlotAction::Restore(removal) => {
                        driver.registers.status ^= PRESENT;
                        driver.slot = Slot::restored(inside, removal, &mut driver.registers);
                        Effect::Nothing
                    }
                };
                if effect == Effect::Ejected {
                    prop_assert!(std::mem::take(&mut inside));
                }
                prop_assert_eq!(driver.slot.is_occupied(), inside);
                prop_assert_eq!(driver.registers.status & PRESENT != 0, inside);
                prop_assert!(inside || driver.slot.removal() == Removal::NotRequested);
                prop_assert_eq!(driver.registers.control & !CONTROL_WRITABLE, 0);
            }
        }
    }
}

//! Connects the controller to its ports and interrupts, and to the input from VNC viewers.

use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};

use super::InvalidPs2State;
use super::controller::{Controller, Effect, Source};
use super::keysym;
use crate::bus::PioDevice;
use crate::devices::legacy::{PowerControl, PowerRequest};
use crate::interrupt::IrqLine;
use crate::state::Version;
use crate::sync::locked;
use crate::vnc::input::{Input, Key, Leds, PointerEvent};

/// Keyboard and mouse of a guest.
pub struct Ps2 {
    controller: Mutex<Controller>,
    keyboard_line: Arc<dyn IrqLine>,
    mouse_line: Arc<dyn IrqLine>,
    power: Arc<dyn PowerControl>,
}

/// [`Ps2`] as it is saved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedPs2 {
    pub version: Version<1>,
    pub controller: Controller,
}

impl Ps2 {
    /// `keyboard_line` is interrupt 1, `mouse_line` 12.
    pub fn new(
        keyboard_line: Arc<dyn IrqLine>,
        mouse_line: Arc<dyn IrqLine>,
        power: Arc<dyn PowerControl>,
    ) -> Arc<Self> {
        Arc::new(Self { controller: Mutex::default(), keyboard_line, mouse_line, power })
    }

    /// The device for [`DATA_PORT`](super::DATA_PORT).
    pub fn data_port(self: &Arc<Self>) -> DataPort {
        DataPort(Arc::clone(self))
    }

    /// The device for [`COMMAND_PORT`](super::COMMAND_PORT).
    pub fn command_port(self: &Arc<Self>) -> CommandPort {
        CommandPort(Arc::clone(self))
    }

    pub fn save(&self) -> SavedPs2 {
        SavedPs2 { version: Version, controller: locked(&self.controller).clone() }
    }

    pub fn restore(&self, saved: SavedPs2) -> Result<(), InvalidPs2State> {
        let mut restored = saved.controller.validated()?;
        // Viewers do not migrate, so release their keys and buttons.
        restored.keyboard.release_all();
        restored.mouse.release_all();
        let mut controller = locked(&self.controller);
        *controller = restored;
        let effect = match controller.pending_interrupt() {
            None => controller.poll_devices(),
            interrupt => Effect { interrupt, reset: false },
        };
        self.apply_effect(effect);
        Ok(())
    }

    fn apply_effect(&self, effect: Effect) {
        let line = match effect.interrupt {
            Some(Source::Keyboard) => Some(&self.keyboard_line),
            Some(Source::Mouse) => Some(&self.mouse_line),
            None => None,
        };
        if let Some(Err(error)) = line.map(|line| line.trigger()) {
            tracing::debug!(%error, "cannot raise the keyboard or mouse interrupt");
        }
        if effect.reset {
            self.power.request(PowerRequest::Reset);
        }
    }

    fn update_controller(&self, change: impl FnOnce(&mut Controller)) {
        let mut controller = locked(&self.controller);
        change(&mut controller);
        let effect = controller.poll_devices();
        self.apply_effect(effect);
    }
}

impl Input for Ps2 {
    fn key(&self, key: Key, down: bool) {
        self.update_controller(|controller| match key {
            Key::Scancode(code) => controller.keyboard.key(code, down),
            Key::Keysym(keysym) => keysym::send_keysym(&mut controller.keyboard, keysym, down),
        });
    }

    fn pointer(&self, event: PointerEvent) {
        self.update_controller(|controller| controller.mouse.pointer(event));
    }

    fn leds(&self) -> Leds {
        locked(&self.controller).keyboard.leds()
    }
}

/// Port 0x60.
pub struct DataPort(Arc<Ps2>);

impl PioDevice for DataPort {
    fn read(&mut self, _port_offset: u16, data: &mut [u8]) {
        data.fill(0xff);
        if let [byte] = data {
            let mut controller = locked(&self.0.controller);
            let (value, effect) = controller.read();
            *byte = value;
            self.0.apply_effect(effect);
        }
    }

    fn write(&mut self, _port_offset: u16, data: &[u8]) {
        if let [byte] = data {
            let mut controller = locked(&self.0.controller);
            let effect = controller.write(*byte);
            self.0.apply_effect(effect);
        }
    }
}

/// Port 0x64.
pub struct CommandPort(Arc<Ps2>);

impl PioDevice for CommandPort {
    fn read(&mut self, _port_offset: u16, data: &mut [u8]) {
        data.fill(0xff);
        if let [byte] = data {
            *byte = locked(&self.0.controller).status();
        }
    }

    fn write(&mut self, _port_offset: u16, data: &[u8]) {
        if let [byte] = data {
            let mut controller = locked(&self.0.controller);
            let effect = controller.command(*byte);
            self.0.apply_effect(effect);
        }
    }
}

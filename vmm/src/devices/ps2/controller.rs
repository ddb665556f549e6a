//! The 8042 controller: selects the byte at port 0x60, tracks its source, and dispatches the guest's writes.

use serde::{Deserialize, Serialize};

use super::InvalidPs2State;
use super::keyboard::Keyboard;
use super::mouse::Mouse;
use super::scancode::Translator;

mod status {
    pub(crate) const FULL: u8 = 0x01;
    pub(crate) const SYSTEM: u8 = 0x04;
    /// The last write was a command.
    pub(crate) const COMMAND: u8 = 0x08;
    /// The keyboard lock is not engaged.
    pub(crate) const UNLOCKED: u8 = 0x10;
    pub(crate) const FROM_MOUSE: u8 = 0x20;
}

mod mode {
    pub(crate) const KEYBOARD_INTERRUPT: u8 = 0x01;
    pub(crate) const MOUSE_INTERRUPT: u8 = 0x02;
    /// The self-test has run. If this is clear, firmware runs it and then initializes everything.
    pub(crate) const SYSTEM: u8 = 0x04;
    pub(crate) const KEYBOARD_OFF: u8 = 0x10;
    pub(crate) const MOUSE_OFF: u8 = 0x20;
    pub(crate) const TRANSLATE: u8 = 0x40;
    /// The initial mode, usable by a kernel that boots without firmware and keeps the mode that it finds.
    pub(crate) const AT_START: u8 = TRANSLATE | MOUSE_INTERRUPT | KEYBOARD_INTERRUPT;
}

mod command {
    pub(crate) const READ_MODE: u8 = 0x20;
    pub(crate) const WRITE_MODE: u8 = 0x60;
    pub(crate) const LAST_WRITE: u8 = 0x7f;
    pub(crate) const MOUSE_OFF: u8 = 0xa7;
    pub(crate) const MOUSE_ON: u8 = 0xa8;
    pub(crate) const TEST_MOUSE: u8 = 0xa9;
    pub(crate) const TEST: u8 = 0xaa;
    pub(crate) const TEST_KEYBOARD: u8 = 0xab;
    pub(crate) const KEYBOARD_OFF: u8 = 0xad;
    pub(crate) const KEYBOARD_ON: u8 = 0xae;
    pub(crate) const READ_INPUTS: u8 = 0xc0;
    pub(crate) const READ_OUTPUTS: u8 = 0xd0;
    pub(crate) const WRITE_OUTPUTS: u8 = 0xd1;
    pub(crate) const AS_KEYBOARD: u8 = 0xd2;
    pub(crate) const AS_MOUSE: u8 = 0xd3;
    pub(crate) const TO_MOUSE: u8 = 0xd4;
    /// From this command up, each clear bit pulses an output. Bit 0 resets the machine.
    pub(crate) const PULSE: u8 = 0xf0;
    pub(crate) const PULSE_RESET: u8 = 0x01;
}

const TEST_PASSED: u8 = 0x55;
const LINE_PASSED: u8 = 0x00;
const INPUT_PORT_BITS: u8 = 0x80;
/// Reset deasserted and A20 enabled. A20 stays enabled regardless of guest writes.
const OUTPUT_PORT_BITS: u8 = 0x03;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    Keyboard,
    Mouse,
}

/// The machine's required action after an access.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Effect {
    /// The device whose interrupt must be raised.
    pub interrupt: Option<Source>,
    pub reset: bool,
}

/// The controller with both devices. This is also the saved state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Controller {
    mode: u8,
    #[serde(rename = "outputs")]
    output_port: u8,
    /// The byte at port 0x60, followed by its source while it is unread.
    data: u8,
    #[serde(rename = "waiting")]
    output_source: Option<Source>,
    /// The controller's own response, which has priority over device bytes.
    #[serde(rename = "answer")]
    pending_response: Option<(u8, Source)>,
    last_was_command: bool,
    /// The command that the next byte at port 0x60 belongs to.
    #[serde(rename = "unfinished")]
    pending_command: Option<u8>,
    translator: Translator,
    pub keyboard: Keyboard,
    pub mouse: Mouse,
}

impl Default for Controller {
    fn default() -> Self {
        Self {
            mode: mode::AT_START,
            output_port: OUTPUT_PORT_BITS,
            data: 0,
            output_source: None,
            pending_response: None,
            last_was_command: false,
            pending_command: None,
            translator: Translator::default(),
            keyboard: Keyboard::default(),
            mouse: Mouse::default(),
        }
    }
}

impl Controller {
    pub fn status(&self) -> u8 {
        let output_bits = match self.output_source {
            None => 0,
            Some(Source::Keyboard) => status::FULL,
            Some(Source::Mouse) => status::FULL | status::FROM_MOUSE,
        };
        let system_flag = if self.has_mode_bit(mode::SYSTEM) { status::SYSTEM } else { 0 };
        let command = if self.last_was_command { status::COMMAND } else { 0 };
        status::UNLOCKED | output_bits | system_flag | command
    }

    /// If no byte is pending, the last one is read again.
    pub fn read(&mut self) -> (u8, Effect) {
        let byte = self.data;
        self.output_source = None;
        (byte, self.deliver(false))
    }

    pub fn write(&mut self, byte: u8) -> Effect {
        self.last_was_command = false;
        let was_asserted = self.is_irq_asserted();
        match self.pending_command.take() {
            None => {
                self.keyboard.write(byte);
                // Writing to a device enables it, so that its response is delivered.
                self.mode &= !mode::KEYBOARD_OFF;
            }
            Some(command::WRITE_MODE) => self.mode = byte,
            Some(command::WRITE_OUTPUTS) => self.output_port = byte | OUTPUT_PORT_BITS,
            Some(command::AS_KEYBOARD) => self.pending_response = Some((byte, Source::Keyboard)),
            Some(command::AS_MOUSE) => self.pending_response = Some((byte, Source::Mouse)),
            Some(command::TO_MOUSE) => {
                self.mouse.write(byte);
                self.mode &= !mode::MOUSE_OFF;
            }
            // Writes to the controller's remaining RAM are ignored.
            Some(_) => {}
        }
        self.deliver(was_asserted)
    }

    pub fn command(&mut self, byte: u8) -> Effect {
        self.last_was_command = true;
        self.pending_command = None;
        let was_asserted = self.is_irq_asserted();
        match byte {
            command::READ_MODE => self.respond(self.mode),
            command::WRITE_MODE..=command::LAST_WRITE
            | command::WRITE_OUTPUTS
            | command::AS_KEYBOARD
            | command::AS_MOUSE
            | command::TO_MOUSE => self.pending_command = Some(byte),
            command::MOUSE_OFF => self.mode |= mode::MOUSE_OFF,
            command::MOUSE_ON => self.mode &= !mode::MOUSE_OFF,
            command::KEYBOARD_OFF => self.mode |= mode::KEYBOARD_OFF,
            command::KEYBOARD_ON => self.mode &= !mode::KEYBOARD_OFF,
            command::TEST => {
                self.mode |= mode::SYSTEM;
                self.respond(TEST_PASSED);
            }
            command::TEST_MOUSE | command::TEST_KEYBOARD => self.respond(LINE_PASSED),
            command::READ_INPUTS => self.respond(INPUT_PORT_BITS),
            command::READ_OUTPUTS => self.respond(self.output_port),
            command::PULSE.. if byte & command::PULSE_RESET == 0 => return Effect { interrupt: None, reset: true },
            _ => {}
        }
        self.deliver(was_asserted)
    }

    /// Call after a device has received host input.
    pub fn poll_devices(&mut self) -> Effect {
        let was_asserted = self.is_irq_asserted();
        self.deliver(was_asserted)
    }

    fn has_mode_bit(&self, bit: u8) -> bool {
        self.mode & bit != 0
    }

    fn respond(&mut self, byte: u8) {
        self.pending_response = Some((byte, Source::Keyboard));
    }

    /// Whether the pending byte asserts its interrupt line.
    fn is_irq_asserted(&self) -> bool {
        self.output_source.is_some_and(|source| match source {
            Source::Keyboard => self.has_mode_bit(mode::KEYBOARD_INTERRUPT),
            Source::Mouse => self.has_mode_bit(mode::MOUSE_INTERRUPT),
        })
    }

    /// Loads the next byte into the output buffer if it is empty. Each byte raises an interrupt, as does enabling
    /// interrupts while a byte is pending.
    fn deliver(&mut self, was_asserted: bool) -> Effect {
        let was_empty = self.output_source.is_none();
        if was_empty && let Some((byte, source)) = self.next_byte() {
            self.data = byte;
            self.output_source = Some(source);
        }
        let should_interrupt = self.is_irq_asserted() && (was_empty || !was_asserted);
        Effect { interrupt: self.output_source.filter(|_| should_interrupt), reset: false }
    }

    fn next_byte(&mut self) -> Option<(u8, Source)> {
        if let Some(response) = self.pending_response.take() {
            return Some(response);
        }
        while !self.has_mode_bit(mode::KEYBOARD_OFF)
            && let Some(byte) = self.keyboard.next_byte()
        {
            let byte = if self.has_mode_bit(mode::TRANSLATE) { self.translator.translate(byte) } else { Some(byte) };
            if let Some(byte) = byte {
                return Some((byte, Source::Keyboard));
            }
        }
        let byte = if self.has_mode_bit(mode::MOUSE_OFF) { None } else { self.mouse.next_byte() };
        byte.map(|byte| (byte, Source::Mouse))
    }

    /// Validates an untrusted saved state.
    pub fn validated(self) -> Result<Self, InvalidPs2State> {
        Ok(Self { keyboard: self.keyboard.validated()?, mouse: self.mouse.validated()?, ..self })
    }

    /// The interrupt to raise again after a restore, because the edge is not saved.
    pub fn pending_interrupt(&self) -> Option<Source> {
        self.output_source.filter(|_| self.is_irq_asserted())
    }
}

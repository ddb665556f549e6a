//! The subset of the Intel flash command set that UEFI firmware uses: program byte, erase block and read status. This
//! is a pure state machine: the owner of the contents applies the [`Effect`] that [`FlashCommandState::write`] returns.

use serde::{Deserialize, Serialize};

/// The "ready" bit, the only status bit that is ever set.
const READY: u8 = 0x80;

const PROGRAM_ALTERNATE: u8 = 0x10;
const BLOCK_ERASE: u8 = 0x20;
const PROGRAM: u8 = 0x40;
const CLEAR_STATUS: u8 = 0x50;
const READ_STATUS: u8 = 0x70;
const CONFIRM_ERASE: u8 = 0xd0;

/// Determines the meaning of the next write and the result of reads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Mode {
    #[default]
    #[serde(rename = "content")]
    ReadArray,
    Status,
    Program,
    Erase,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FlashCommandState {
    mode: Mode,
    status: u8,
}

/// What a write does to the content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    None,
    Program,
    /// Set all bits of the addressed block.
    Erase,
    /// Back in read mode: a sequence of changes is complete.
    SequenceEnded,
}

impl FlashCommandState {
    /// The status that reads return, or `None` if they return the contents.
    pub fn status(&self) -> Option<u8> {
        (self.mode != Mode::ReadArray).then_some(self.status)
    }

    pub fn write(&mut self, value: u8) -> Effect {
        match (self.mode, value) {
            (Mode::Program, _) => {
                *self = Self { mode: Mode::Status, status: READY };
                return Effect::Program;
            }
            (Mode::Erase, CONFIRM_ERASE) => {
                *self = Self { mode: Mode::Status, status: READY };
                return Effect::Erase;
            }
            (_, PROGRAM_ALTERNATE | PROGRAM) => self.mode = Mode::Program,
            (_, BLOCK_ERASE) => self.mode = Mode::Erase,
            (_, READ_STATUS) => self.mode = Mode::Status,
            // Clears the status.
            (_, CLEAR_STATUS) => *self = Self::default(),
            // 0xff (read array), and any unsupported command.
            _ => {
                self.mode = Mode::ReadArray;
                return Effect::SequenceEnded;
            }
        }
        Effect::None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn firmware_finds_a_flash_chip() {
        // edk2's `QemuFlashDetected` distinguishes flash from RAM, which keeps the written value, and from ROM, which
        // ignores it.
        let mut commands = FlashCommandState::default();
        assert_eq!((commands.write(0x50), commands.status()), (Effect::None, None));
        assert_eq!((commands.write(0x70), commands.status()), (Effect::None, Some(0)));
        assert_eq!((commands.write(0xff), commands.status()), (Effect::SequenceEnded, None));
    }

    #[test]
    fn what_follows_a_command_is_data() {
        let mut commands = FlashCommandState::default();
        for value in [0xff, 0x20, 0x10] {
            assert_eq!(commands.write(0x10), Effect::None);
            assert_eq!(commands.write(value), Effect::Program);
            assert_eq!(commands.status(), Some(READY));
        }
        assert_eq!((commands.write(0x20), commands.write(0xd0)), (Effect::None, Effect::Erase));
        assert_eq!(
            (commands.write(0x20), commands.write(0xff)),
            (Effect::None, Effect::SequenceEnded),
            "the erase was canceled"
        );
    }
}

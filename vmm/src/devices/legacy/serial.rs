//! COM1: a 16550 between the guest and its console.

use std::io::{self, Write};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use vm_superio::Trigger;
use vm_superio::serial::{NoEvents, Serial, SerialState};

use crate::bus::PioDevice;
use crate::console_hub::{ConsoleDevice, ConsoleSink, ConsoleSource};
use crate::interrupt::IrqLine;

/// Registers of a 16550.
pub const PORTS: u64 = 8;

/// [`SerialPort`] as it is saved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedSerial(#[serde(with = "Registers")] SerialState);

/// The serialized form of `vm_superio`'s state.
#[derive(Serialize, Deserialize)]
#[serde(remote = "SerialState", deny_unknown_fields)]
struct Registers {
    baud_divisor_low: u8,
    baud_divisor_high: u8,
    interrupt_enable: u8,
    interrupt_identification: u8,
    line_control: u8,
    line_status: u8,
    modem_control: u8,
    modem_status: u8,
    scratch: u8,
    /// Typed, and not yet read by the guest.
    #[serde(rename = "received")]
    in_buffer: Vec<u8>,
}

/// A saved serial port state that cannot be restored.
#[derive(Debug, thiserror::Error)]
#[error("invalid saved serial port state: {0}")]
pub struct InvalidSerialState(String);

/// The UART. Input waits in the console's queue and enters the FIFO as the guest reads from it.
pub struct SerialPort {
    line: Arc<dyn IrqLine>,
    uart: Serial<Line, NoEvents, Output>,
    console: Arc<ConsoleDevice>,
}

struct Line(Arc<dyn IrqLine>);

impl Trigger for Line {
    type E = io::Error;

    fn trigger(&self) -> io::Result<()> {
        self.0.trigger()
    }
}

struct Output(Arc<ConsoleDevice>);

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        ConsoleSink::write(&*self.0, bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SerialPort {
    pub fn new(line: Arc<dyn IrqLine>, console: Arc<ConsoleDevice>) -> Self {
        Self { uart: Serial::new(Line(Arc::clone(&line)), Output(Arc::clone(&console))), line, console }
    }

    pub fn save(&self) -> SavedSerial {
        SavedSerial(self.uart.state())
    }

    /// Restores a saved state. A pending interrupt is raised again, because the edge is not saved and a driver waiting
    /// to transmit would wait forever.
    pub fn restore(&mut self, SavedSerial(state): SavedSerial) -> Result<(), InvalidSerialState> {
        let (line, output) = (Line(Arc::clone(&self.line)), Output(Arc::clone(&self.console)));
        self.uart = Serial::from_state(&state, line, NoEvents, output)
            .map_err(|error| InvalidSerialState(error.to_string()))?;
        Ok(())
    }

    /// Returns the device that signals pending input. The poller clears the signal before
    /// [`fill_rx_fifo`](Self::fill_rx_fifo).
    pub fn console_device(&self) -> Arc<ConsoleDevice> {
        Arc::clone(&self.console)
    }

    /// Moves input into the FIFO. Called when the console signals input, and after each read by the guest.
    pub fn fill_rx_fifo(&mut self) {
        let mut bytes = [0; 64];
        let free = self.uart.fifo_capacity().min(bytes.len());
        let count = self.console.read(&mut bytes[..free]);
        if count > 0
            && let Err(error) = self.uart.enqueue_raw_bytes(&bytes[..count])
        {
            tracing::debug!(%error, "serial input lost");
        }
    }
}

impl PioDevice for SerialPort {
    fn read(&mut self, port_offset: u16, data: &mut [u8]) {
        data.fill(0xff);
        if let [byte] = data {
            *byte = self.uart.read(port_offset as u8);
            self.fill_rx_fifo();
        }
    }

    fn write(&mut self, port_offset: u16, data: &[u8]) {
        if let [byte] = data
            && let Err(error) = self.uart.write(port_offset as u8, *byte)
        {
            tracing::debug!(%error, "serial output lost");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::console_hub::ConsoleHub;
    use crate::interrupt::fake::FakeLine;

    const DATA: u16 = 0;
    const INTERRUPT_ENABLE: u16 = 1;
    const LINE_STATUS: u16 = 5;

    #[test]
    fn input_larger_than_the_fifo_reaches_the_guest() {
        let hub = ConsoleHub::new();
        let line = Arc::new(FakeLine::default());
        let mut com1 = SerialPort::new(line.clone(), Arc::new(hub.add_device().unwrap()));
        com1.write(INTERRUPT_ENABLE, &[1]);
        let typed: Vec<u8> = (0..200).collect();
        hub.attach().unwrap().send_input(&typed);
        com1.fill_rx_fifo();
        assert!(line.pulses() > 0);

        let mut seen = Vec::new();
        let mut byte = [0];
        loop {
            com1.read(LINE_STATUS, &mut byte);
            if byte[0] & 1 == 0 {
                break;
            }
            com1.read(DATA, &mut byte);
            seen.push(byte[0]);
        }
        assert_eq!(seen, typed);
    }

    #[test]
    fn restore_raises_a_pending_interrupt_again() {
        let hub = ConsoleHub::new();
        let line = Arc::new(FakeLine::default());
        let mut old = SerialPort::new(line.clone(), Arc::new(hub.add_device().unwrap()));
        // The driver is waiting to transmit, and input is pending.
        old.write(INTERRUPT_ENABLE, &[3]);
        old.write(DATA, b"x");
        hub.attach().unwrap().send_input(b"typed");
        old.fill_rx_fifo();
        let saved = old.save();
        let text = serde_json::to_string(&saved).unwrap();

        let line = Arc::new(FakeLine::default());
        let mut new = SerialPort::new(line.clone(), Arc::new(hub.add_device().unwrap()));
        new.restore(serde_json::from_str(&text).unwrap()).unwrap();
        assert!(line.pulses() > 0);
        assert_eq!(new.save(), saved);
        let mut byte = [0];
        new.read(DATA, &mut byte);
        assert_eq!(&byte, b"t");

        let overfull = SerialState { in_buffer: vec![0; 100_000], ..saved.0 };
        new.restore(SavedSerial(overfull)).unwrap_err();
    }

    #[test]
    fn guest_output_reaches_the_console() {
        let hub = ConsoleHub::new();
        let line = Arc::new(FakeLine::default());
        let mut com1 = SerialPort::new(line, Arc::new(hub.add_device().unwrap()));
        for byte in b"hello" {
            com1.write(DATA, &[*byte]);
        }
        // Accesses of another width are ignored.
        com1.write(DATA, b"xx");
        assert_eq!(hub.scrollback(), b"hello");
    }
}

//! Port 0x402, to which firmware and small test guests print. Lines are logged at debug level.

use crate::bus::PioDevice;

/// A read reports whether the output is logged. Otherwise SeaBIOS would write 13,000 bytes, each causing a VM exit.
const PRESENT: u8 = 0xe9;
const ABSENT: u8 = 0xff;
const MAX_LINE_BYTES: usize = 256;

#[derive(Default)]
pub struct DebugPort {
    line: Vec<u8>,
}

impl PioDevice for DebugPort {
    fn read(&mut self, _port_offset: u16, data: &mut [u8]) {
        data.fill(if tracing::enabled!(target: "guest", tracing::Level::DEBUG) { PRESENT } else { ABSENT });
    }

    fn write(&mut self, _port_offset: u16, data: &[u8]) {
        for byte in data {
            if *byte != b'\n' {
                self.line.push(*byte);
            }
            if *byte == b'\n' || self.line.len() == MAX_LINE_BYTES {
                let text = String::from_utf8_lossy(&self.line).escape_debug().to_string();
                tracing::debug!(target: "guest", "{text}");
                self.line.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn firmware_finds_the_port_only_where_its_lines_are_logged() {
        for (level, expected) in [(Level::DEBUG, 0xe9), (Level::INFO, 0xff)] {
            let subscriber = tracing_subscriber::fmt().with_max_level(level).finish();
            let mut value = [0];
            tracing::subscriber::with_default(subscriber, || DebugPort::default().read(0, &mut value));
            assert_eq!(value, [expected], "{level}");
        }
    }
}

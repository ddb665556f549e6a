//! Counts the messages of one host, without affecting the run.

use statemachine::HostId;

use super::Network;

/// The messages from and to one host. The bytes are payload, without QUIC's headers and keep-alives.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    pub messages: u64,
    pub bytes: u64,
    /// The `order` of the last packet that was considered.
    last_sequence: u64,
}

impl Network {
    /// Starts to count with the next message that is sent.
    pub(crate) fn start_counting(&self) -> Traffic {
        Traffic { last_sequence: self.state().last_sequence, ..Traffic::default() }
    }

    /// Must be called after each step, because a message stays in the queue only until its delivery.
    pub(crate) fn count(&self, host: HostId, traffic: &mut Traffic) {
        let state = self.state();
        for packet in &state.queue {
            if packet.sequence > traffic.last_sequence && (packet.from.host == host || packet.to == host) {
                traffic.messages += 1;
                let (_kind, _channel, size_bytes) = packet.payload.summary();
                traffic.bytes += size_bytes as u64;
            }
        }
        traffic.last_sequence = state.last_sequence;
    }
}

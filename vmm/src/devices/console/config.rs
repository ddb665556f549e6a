//! The console's guest-visible constants.

/// Enables both ports and the control messages that name, open and close them.
pub const MULTIPORT: u64 = 1 << 1;

/// The number of ports. Port numbers are part of the machine type: a guest finds the agent port by name and the console
/// by number.
pub const BASE_PORT_COUNT: usize = 2;
/// `hvc0`, which a driver without MULTIPORT has too.
pub const CONSOLE: usize = 0;
pub const AGENT_PORT: usize = 1;
/// The name that the QEMU guest agent expects under `/dev/virtio-ports`.
pub const AGENT_NAME: &str = "org.qemu.guest_agent.0";
/// The additional port of a guest with a shared clipboard.
pub(super) const VDAGENT_PORT: usize = BASE_PORT_COUNT;
pub(super) const VDAGENT_NAME: &str = "com.redhat.spice.0";

/// The queue for console input to the guest.
pub const RECEIVE: u16 = 0;
/// The queue for console output from the guest.
pub const TRANSMIT: u16 = 1;
/// Control messages to the driver.
pub const CONTROL_RECEIVE: u16 = 2;
/// Control messages from the driver.
pub const CONTROL_TRANSMIT: u16 = 3;
/// Queues of the agent's port (virtio 1.2, 5.3.2: port n has 2n + 2 and 2n + 3, from port 1 on).
pub const AGENT_RECEIVE: u16 = 4;
pub const AGENT_TRANSMIT: u16 = 5;
/// Part of the machine type. A control queue can hold all messages that can be pending at once.
pub const QUEUE_SIZES: &[u16] = &[128, 128, 32, 32, 128, 128];
pub(super) const QUEUE_SIZES_WITH_VDAGENT: &[u16] = &[128, 128, 32, 32, 128, 128, 128, 128];

/// Maximum buffers per chain. Linux uses one.
pub const MAX_BUFFERS: usize = 64;
/// Maximum output bytes read per chain; a chain may describe 4 GiB.
pub const MAX_CHAIN_BYTES: u64 = 1 << 20;

/// cols, rows, max_nr_ports, emerg_wr (virtio 1.2, 5.3.4).
pub const CONFIG_BYTES: usize = 12;
pub const MAX_NR_PORTS_OFFSET: usize = 4;

/// The queues of a port: to the guest, from the guest.
pub fn queue_indexes(port: usize) -> (u16, u16) {
    if port == CONSOLE { (RECEIVE, TRANSMIT) } else { (2 * port as u16 + 2, 2 * port as u16 + 3) }
}

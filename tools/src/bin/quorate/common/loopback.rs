//! Restricts loopback listeners to the current user, because every local user can connect to them.

use std::net::SocketAddr;

const LOCALHOST_HEX: &str = "0100007F";

const UID_COLUMN: usize = 7;
const ENDPOINT_COLUMNS: std::ops::Range<usize> = 1..3;

/// Whether a connection to 127.0.0.1:`port` comes from a process of the same user.
pub(crate) fn is_from_same_user(peer: SocketAddr, port: u16) -> bool {
    let connections = std::fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    let peer_uid = connection_uid(&connections, peer.port(), port);
    peer_uid == Some(rustix::process::geteuid().as_raw())
}

/// The UID that owns the loopback connection from port `from` to port `to`, according to `/proc/net/tcp` (`proc(5)`).
fn connection_uid(connections: &str, source_port: u16, destination_port: u16) -> Option<u32> {
    let endpoints = [format!("{LOCALHOST_HEX}:{source_port:04X}"), format!("{LOCALHOST_HEX}:{destination_port:04X}")];
    connections.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        (fields.get(ENDPOINT_COLUMNS)? == endpoints).then(|| fields.get(UID_COLUMN)?.parse().ok())?
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_owner_is_read_from_proc() {
        let connections = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
             0: 0100007F:170C 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 1 1 0 100 0 0 10 0\n\
             1: 0100007F:A1B2 0100007F:170C 01 00000000:00000000 00:00000000 00000000  1000        0 2 1 0 20 4 30 10 -1\n\
             2: 0100007F:170C 0100007F:A1B2 01 00000000:00000000 00:00000000 00000000     0        0 3 1 0 20 4 30 10 -1\n";
        assert_eq!(connection_uid(connections, 0xa1b2, 0x170c), Some(1000));
        assert_eq!(connection_uid(connections, 0xa1b3, 0x170c), None);
    }
}

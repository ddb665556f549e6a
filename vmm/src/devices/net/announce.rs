//! Announces a migrated guest's new location. Otherwise switches and bridges keep forwarding its frames to the old
//! port.
//!
//! Like QEMU, the VMM sends a reverse ARP request (RFC 903) for each NIC on the guest's behalf. It repeats the request
//! over about a second, because frames are lost while ports come up. Every switch on the path learns the address; no
//! response is needed.

use std::sync::Arc;
use std::time::Duration;

use pnet_base::MacAddr;

use super::header::HEADER_BYTES;
use super::tap::{KernelTap, Tap};
use crate::sandbox::ThreadRole;

/// The delay before each frame except the first, in milliseconds.
const REPEAT_DELAYS_MS: [u64; 4] = [50, 150, 250, 350];
/// The minimum Ethernet frame size, without the trailing checksum.
const FRAME_BYTES: usize = 60;

const ETHERTYPE_RARP: [u8; 2] = [0x80, 0x35];
const HARDWARE_ETHERNET: [u8; 2] = [0, 1];
const PROTOCOL_IPV4: [u8; 2] = [0x08, 0];
const REQUEST_REVERSE: [u8; 2] = [0, 3];

/// Builds the frame for `source`, preceded by the virtio header that taps require, with no offloads.
fn rarp_frame(source: MacAddr) -> [u8; HEADER_BYTES + FRAME_BYTES] {
    let mac = source.octets();
    let mut frame = [0; HEADER_BYTES + FRAME_BYTES];
    let mut offset = HEADER_BYTES;
    let mut append = |bytes: &[u8]| {
        frame[offset..offset + bytes.len()].copy_from_slice(bytes);
        offset += bytes.len();
    };
    append(&[0xff; 6]);
    append(&mac);
    append(&ETHERTYPE_RARP);
    append(&HARDWARE_ETHERNET);
    append(&PROTOCOL_IPV4);
    append(&[6, 4]);
    append(&REQUEST_REVERSE);
    // The sender and target hardware addresses are both the NIC's; the protocol addresses are unknown and zero.
    append(&mac);
    append(&[0; 4]);
    append(&mac);
    frame
}

fn send_announcements(nics: &[(MacAddr, Arc<KernelTap>)]) {
    for (mac, tap) in nics {
        let mut frame = rarp_frame(*mac);
        let buffer = libc::iovec { iov_base: frame.as_mut_ptr().cast(), iov_len: frame.len() };
        // SAFETY: the buffer is `frame`, which lives until the call has returned.
        if let Err(error) = unsafe { tap.write_frame(&[buffer]) } {
            tracing::debug!(%mac, %error, "cannot send the RARP announcement for a NIC");
        }
    }
}

/// Announces these NICs from a separate thread, which exits when done.
pub fn start(nics: Vec<(MacAddr, Arc<KernelTap>)>) {
    if nics.is_empty() {
        return;
    }
    let announce = move || {
        send_announcements(&nics);
        for delay_ms in REPEAT_DELAYS_MS {
            std::thread::sleep(Duration::from_millis(delay_ms));
            send_announcements(&nics);
        }
    };
    if let Err(error) = ThreadRole::Announce.spawn("", announce) {
        // The guest's first own frame has the same effect.
        tracing::warn!(%error, "cannot start the thread that announces the guest's NICs to the network");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_frame_is_a_broadcast_reverse_arp_request() {
        let mac = MacAddr::new(0x52, 0x54, 0, 1, 2, 3);
        let whole = rarp_frame(mac);
        let (header, frame) = whole.split_at(HEADER_BYTES);
        assert_eq!(header, [0; HEADER_BYTES]);
        assert_eq!(frame.len(), 60);
        assert_eq!(frame[..6], [0xff; 6]);
        assert_eq!(frame[6..12], mac.octets());
        // Ethernet type, then RFC 903: hardware, protocol, lengths, operation.
        assert_eq!(frame[12..22], [0x80, 0x35, 0, 1, 8, 0, 6, 4, 0, 3]);
        assert_eq!(frame[22..28], mac.octets());
        assert_eq!(frame[32..38], mac.octets());
        assert!(frame[28..32].iter().chain(&frame[38..]).all(|byte| *byte == 0));
    }
}

//! The virtio header before each frame (virtio 1.2, 5.1.6), which describes its offloads. The tap uses the same header.

use virtio_bindings::virtio_net::{
    VIRTIO_NET_HDR_F_DATA_VALID, VIRTIO_NET_HDR_F_NEEDS_CSUM, VIRTIO_NET_HDR_GSO_ECN, VIRTIO_NET_HDR_GSO_NONE,
    VIRTIO_NET_HDR_GSO_TCPV4, VIRTIO_NET_HDR_GSO_TCPV6,
};

use super::config::Offloads;

/// Bytes of the header, with the count of buffers that virtio 1.x always has.
pub const HEADER_BYTES: usize = 12;
/// The header size for a legacy driver without mergeable buffers, which has no buffer count.
pub const SHORT_HEADER_BYTES: usize = 10;

const NEEDS_CHECKSUM: u8 = VIRTIO_NET_HDR_F_NEEDS_CSUM as u8;
const DATA_VALID: u8 = VIRTIO_NET_HDR_F_DATA_VALID as u8;
const GSO_NONE: u8 = VIRTIO_NET_HDR_GSO_NONE as u8;
const GSO_TCP4: u8 = VIRTIO_NET_HDR_GSO_TCPV4 as u8;
const GSO_TCP6: u8 = VIRTIO_NET_HDR_GSO_TCPV6 as u8;
const GSO_ECN: u8 = VIRTIO_NET_HDR_GSO_ECN as u8;
const CHECKSUM_BYTES: usize = 2;

/// Why a frame is dropped. Counted but not logged, because a guest could flood the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    #[error("checksum offload was not negotiated")]
    ChecksumNotNegotiated,
    #[error("the checksum offset {offset} is outside the frame of {frame_bytes} bytes")]
    ChecksumOutOfBounds { offset: usize, frame_bytes: usize },
    #[error("segmentation offload of type {gso_type:#x} was not negotiated")]
    SegmentationNotNegotiated { gso_type: u8 },
    #[error("segmentation offload needs checksum offload and a segment size")]
    SegmentationIncomplete,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FrameHeader {
    pub flags: u8,
    pub gso_type: u8,
    /// Bytes of the headers of each segment: a hint.
    pub header_len: u16,
    pub gso_size: u16,
    pub checksum_start: u16,
    pub checksum_offset: u16,
    /// Chains that the frame fills. Meaningful to the guest only.
    pub num_buffers: u16,
}

impl FrameHeader {
    pub fn decode(bytes: &[u8; HEADER_BYTES]) -> Self {
        let u16_at = |at: usize| u16::from_le_bytes([bytes[at], bytes[at + 1]]);
        Self {
            flags: bytes[0],
            gso_type: bytes[1],
            header_len: u16_at(2),
            gso_size: u16_at(4),
            checksum_start: u16_at(6),
            checksum_offset: u16_at(8),
            num_buffers: u16_at(10),
        }
    }

    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..2].copy_from_slice(&[self.flags, self.gso_type]);
        let words = [self.header_len, self.gso_size, self.checksum_start, self.checksum_offset, self.num_buffers];
        for (word, field) in words.iter().zip(bytes[2..].as_chunks_mut::<2>().0) {
            field.copy_from_slice(&word.to_le_bytes());
        }
        bytes
    }

    /// Validates and sanitizes a guest header for the host kernel: only negotiated offloads, and no fields that the
    /// device must ignore (virtio 1.2, 5.1.6.2.2).
    pub fn validate_from_guest(self, negotiated: Offloads, frame_bytes: usize) -> Result<Self, HeaderError> {
        let flags = self.flags & NEEDS_CHECKSUM;
        self.check(flags, negotiated, frame_bytes)?;
        if self.is_segmented() && (flags == 0 || self.gso_size == 0) {
            return Err(HeaderError::SegmentationIncomplete);
        }
        if !self.is_segmented() && flags == 0 {
            return Ok(Self::default());
        }
        // The hint may be wrong, and the kernel rejects one that exceeds the frame.
        let header_len = usize::from(self.header_len).min(frame_bytes) as u16;
        Ok(Self { flags, header_len, num_buffers: 0, ..self })
    }

    /// Validates and sanitizes a host kernel header for the guest. Fails for a frame that was queued in the tap before
    /// the driver negotiated its features.
    pub fn validate_for_guest(self, negotiated: Offloads, frame_bytes: usize) -> Result<Self, HeaderError> {
        self.check(self.flags, negotiated, frame_bytes)?;
        // Without GUEST_CSUM all flags are zero (virtio 1.2, 5.1.6.4.1).
        let flags = if negotiated.checksum { self.flags & (NEEDS_CHECKSUM | DATA_VALID) } else { 0 };
        Ok(Self { flags, num_buffers: 0, ..self })
    }

    fn check(&self, flags: u8, negotiated: Offloads, frame_bytes: usize) -> Result<(), HeaderError> {
        if flags & NEEDS_CHECKSUM != 0 {
            if !negotiated.checksum {
                return Err(HeaderError::ChecksumNotNegotiated);
            }
            let checksum_offset = usize::from(self.checksum_start) + usize::from(self.checksum_offset);
            if checksum_offset + CHECKSUM_BYTES > frame_bytes {
                return Err(HeaderError::ChecksumOutOfBounds { offset: checksum_offset, frame_bytes });
            }
        }
        let ecn = self.gso_type & GSO_ECN != 0;
        let is_negotiated = match self.gso_type & !GSO_ECN {
            GSO_NONE => !ecn,
            GSO_TCP4 => negotiated.tso4 && (negotiated.ecn || !ecn),
            GSO_TCP6 => negotiated.tso6 && (negotiated.ecn || !ecn),
            _ => false,
        };
        if is_negotiated { Ok(()) } else { Err(HeaderError::SegmentationNotNegotiated { gso_type: self.gso_type }) }
    }

    /// Whether the frame represents several segments on the wire.
    pub fn is_segmented(&self) -> bool {
        self.gso_type != GSO_NONE
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ALL: Offloads = Offloads { checksum: true, tso4: true, tso6: true, ecn: true };
    const TCP: FrameHeader = FrameHeader {
        flags: NEEDS_CHECKSUM,
        gso_type: GSO_TCP4,
        header_len: 54,
        gso_size: 1460,
        checksum_start: 34,
        checksum_offset: 16,
        num_buffers: 0,
    };

    #[test]
    fn segments_of_agreed_kinds_pass() {
        for gso_type in [GSO_NONE, GSO_TCP4, GSO_TCP6, GSO_TCP4 | GSO_ECN, GSO_TCP6 | GSO_ECN] {
            let header = FrameHeader { gso_type, ..TCP };
            assert_eq!(header.validate_from_guest(ALL, 4000), Ok(header));
        }
    }

    #[test]
    fn unnegotiated_offloads_are_rejected() {
        let error_for = |header: FrameHeader, negotiated| header.validate_from_guest(negotiated, 4000).unwrap_err();
        let unagreed = |gso_type| HeaderError::SegmentationNotNegotiated { gso_type };
        assert_eq!(error_for(TCP, Offloads::NONE), HeaderError::ChecksumNotNegotiated);
        assert_eq!(error_for(TCP, Offloads { tso4: false, ..ALL }), unagreed(GSO_TCP4));
        let ecn = GSO_TCP4 | GSO_ECN;
        assert_eq!(error_for(FrameHeader { gso_type: ecn, ..TCP }, Offloads { ecn: false, ..ALL }), unagreed(ecn));
        // UFO, USO, an unknown type, and ECN without a type.
        for gso_type in [3, 5, 0x7f, GSO_ECN] {
            assert_eq!(error_for(FrameHeader { gso_type, ..TCP }, ALL), unagreed(gso_type));
        }
    }

    #[test]
    fn a_checksum_lies_in_the_frame() {
        let header = FrameHeader { gso_type: GSO_NONE, ..TCP };
        assert!(header.validate_from_guest(ALL, 52).is_ok());
        assert_eq!(
            header.validate_from_guest(ALL, 51),
            Err(HeaderError::ChecksumOutOfBounds { offset: 50, frame_bytes: 51 })
        );
        let far = FrameHeader { checksum_start: u16::MAX, checksum_offset: u16::MAX, ..header };
        assert!(far.validate_from_guest(ALL, 65554).is_err());
    }

    #[test]
    fn segments_need_a_size_and_checksums() {
        for header in [FrameHeader { gso_size: 0, ..TCP }, FrameHeader { flags: 0, ..TCP }] {
            assert_eq!(header.validate_from_guest(ALL, 4000), Err(HeaderError::SegmentationIncomplete));
        }
    }

    #[test]
    fn a_guest_without_checksums_sees_no_flags() {
        let valid = FrameHeader { flags: DATA_VALID, ..FrameHeader::default() };
        assert_eq!(valid.validate_for_guest(Offloads::NONE, 60), Ok(FrameHeader::default()));
        assert_eq!(valid.validate_for_guest(ALL, 60), Ok(valid));
        assert_eq!(TCP.validate_for_guest(Offloads::NONE, 4000), Err(HeaderError::ChecksumNotNegotiated));
    }

    proptest! {
        /// For any guest header, the result uses only negotiated offloads, stays within the frame, and has no buffer
        /// count.
        #[test]
        fn the_kernel_gets_only_negotiated_offloads(
            bytes in any::<[u8; HEADER_BYTES]>(), bits in 0u8..16, frame_bytes in 14usize..65554
        ) {
            let bit = |n: u8| bits & 1 << n != 0;
            let agreed = Offloads { checksum: bit(0), tso4: bit(1), tso6: bit(2), ecn: bit(3) };
            let header = FrameHeader::decode(&bytes);
            prop_assert_eq!(header.encode(), bytes);
            if let Ok(out) = header.validate_from_guest(agreed, frame_bytes) {
                prop_assert_eq!(out.flags & !NEEDS_CHECKSUM, 0);
                prop_assert_eq!(out.num_buffers, 0);
                prop_assert!(usize::from(out.header_len) <= frame_bytes);
                if out.flags != 0 {
                    prop_assert!(agreed.checksum);
                    prop_assert!(usize::from(out.checksum_start) + usize::from(out.checksum_offset) + 2 <= frame_bytes);
                }
                match out.gso_type & !GSO_ECN {
                    GSO_NONE => prop_assert_eq!(out.gso_type, GSO_NONE),
                    GSO_TCP4 => prop_assert!(agreed.tso4 && out.flags != 0 && out.gso_size > 0),
                    GSO_TCP6 => prop_assert!(agreed.tso6 && out.flags != 0 && out.gso_size > 0),
                    _ => prop_assert!(false),
                }
            }
        }
    }
}

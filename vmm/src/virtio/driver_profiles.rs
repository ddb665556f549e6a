//! Makes the [`FakeDriver`] negotiate, attach and size its requests as drivers that cannot be run here do.
//!
//! The facts are from virtio-win/kvm-guest-drivers-windows (fbcc19d7) and freebsd/freebsd-src (03609e08), with default
//! settings. Each profile names the functions that it follows. All drivers put every request into an indirect
//! table, and none of the limits here is derived from a constant of the VMM.

use virtio_bindings::virtio_blk::{
    VIRTIO_BLK_F_BLK_SIZE, VIRTIO_BLK_F_CONFIG_WCE, VIRTIO_BLK_F_DISCARD, VIRTIO_BLK_F_FLUSH, VIRTIO_BLK_F_GEOMETRY,
    VIRTIO_BLK_F_MQ, VIRTIO_BLK_F_RO, VIRTIO_BLK_F_SEG_MAX, VIRTIO_BLK_F_SIZE_MAX, VIRTIO_BLK_F_TOPOLOGY,
    VIRTIO_BLK_F_WRITE_ZEROES,
};
use virtio_bindings::virtio_config::VIRTIO_F_VERSION_1;
use virtio_bindings::virtio_net::{
    VIRTIO_NET_F_CSUM, VIRTIO_NET_F_CTRL_GUEST_OFFLOADS, VIRTIO_NET_F_CTRL_MAC_ADDR, VIRTIO_NET_F_CTRL_RX,
    VIRTIO_NET_F_CTRL_RX_EXTRA, VIRTIO_NET_F_CTRL_VLAN, VIRTIO_NET_F_CTRL_VQ, VIRTIO_NET_F_GUEST_ANNOUNCE,
    VIRTIO_NET_F_GUEST_CSUM, VIRTIO_NET_F_GUEST_ECN, VIRTIO_NET_F_GUEST_TSO4, VIRTIO_NET_F_GUEST_TSO6,
    VIRTIO_NET_F_HOST_ECN, VIRTIO_NET_F_HOST_TSO4, VIRTIO_NET_F_HOST_TSO6, VIRTIO_NET_F_MAC, VIRTIO_NET_F_MQ,
    VIRTIO_NET_F_MRG_RXBUF, VIRTIO_NET_F_MTU, VIRTIO_NET_F_STATUS,
};
use virtio_bindings::virtio_ring::{VIRTIO_RING_F_EVENT_IDX, VIRTIO_RING_F_INDIRECT_DESC};
use virtio_bindings::virtio_scsi::{VIRTIO_SCSI_F_CHANGE, VIRTIO_SCSI_F_HOTPLUG};

use super::testing::{Buffer, FakeDriver};

const PAGE_BYTES: usize = 4096;
/// The descriptors in an indirect table of one page.
const TABLE_PAGE_ENTRIES: usize = PAGE_BYTES / 16;
/// Offset of the device configuration in the BAR.
const DEVICE_CONFIG: u64 = 0x2000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    /// Windows, virtio-scsi.
    Vioscsi,
    /// Windows, virtio-blk.
    Viostor,
    /// Windows, virtio-net.
    NetKvm,
    /// FreeBSD, virtio-blk.
    Vtblk,
    /// FreeBSD, virtio-net.
    Vtnet,
}

/// The largest request that a driver sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LargestRequest {
    /// Data buffers, without those for a header or status.
    pub segments: usize,
    pub bytes: usize,
}

impl LargestRequest {
    /// A transfer that does not start on a page boundary needs one more segment than it has pages.
    fn of_pages(pages: usize) -> Self {
        Self { segments: pages + 1, bytes: pages * PAGE_BYTES }
    }
}

impl Profile {
    /// The features that the driver accepts, without packed rings, IOMMUs, RSS and link speed.
    pub(crate) fn features(self) -> u64 {
        let block_features = [
            VIRTIO_BLK_F_SIZE_MAX,
            VIRTIO_BLK_F_SEG_MAX,
            VIRTIO_BLK_F_GEOMETRY,
            VIRTIO_BLK_F_RO,
            VIRTIO_BLK_F_BLK_SIZE,
            VIRTIO_BLK_F_FLUSH,
            VIRTIO_BLK_F_CONFIG_WCE,
            VIRTIO_BLK_F_DISCARD,
        ];
        let net_features = [
            VIRTIO_RING_F_EVENT_IDX,
            VIRTIO_NET_F_MAC,
            VIRTIO_NET_F_MTU,
            VIRTIO_NET_F_STATUS,
            VIRTIO_NET_F_CSUM,
            VIRTIO_NET_F_HOST_TSO4,
            VIRTIO_NET_F_HOST_TSO6,
            VIRTIO_NET_F_GUEST_CSUM,
            VIRTIO_NET_F_GUEST_TSO4,
            VIRTIO_NET_F_GUEST_TSO6,
            VIRTIO_NET_F_CTRL_VQ,
            VIRTIO_NET_F_CTRL_RX,
            VIRTIO_NET_F_CTRL_VLAN,
            VIRTIO_NET_F_CTRL_MAC_ADDR,
            VIRTIO_NET_F_CTRL_GUEST_OFFLOADS,
            VIRTIO_NET_F_MQ,
        ];
        let driver_features = match self {
            // `SetGuestFeatures`
            Self::Vioscsi => vec![VIRTIO_RING_F_EVENT_IDX, VIRTIO_SCSI_F_CHANGE, VIRTIO_SCSI_F_HOTPLUG],
            // `guestFeatures` in virtio_stor.c
            Self::Viostor => {
                [&block_features[..], &[VIRTIO_RING_F_EVENT_IDX, VIRTIO_BLK_F_MQ, VIRTIO_BLK_F_WRITE_ZEROES]].concat()
            }
            // `VTBLK_MODERN_FEATURES`, which has no event index.
            Self::Vtblk => [&block_features[..], &[VIRTIO_BLK_F_TOPOLOGY]].concat(),
            // The calls of `AckFeature`. Mergeable receive buffers are off by default.
            Self::NetKvm => [&net_features[..], &[VIRTIO_NET_F_CTRL_RX_EXTRA, VIRTIO_NET_F_GUEST_ANNOUNCE]].concat(),
            // `VTNET_MODERN_FEATURES`
            Self::Vtnet => {
                [&net_features[..], &[VIRTIO_NET_F_HOST_ECN, VIRTIO_NET_F_GUEST_ECN, VIRTIO_NET_F_MRG_RXBUF]].concat()
            }
        };
        driver_features.into_iter().chain([VIRTIO_F_VERSION_1, VIRTIO_RING_F_INDIRECT_DESC]).map(|bit| 1 << bit).sum()
    }

    /// Starts the device as the driver does. The error is the reason why the driver would leave the guest without it.
    pub(crate) fn attach(self, driver: &mut FakeDriver) -> Result<LargestRequest, String> {
        let features = driver.device_features() & self.features();
        let has_feature = |bit: u32| features & 1 << bit != 0;
        assert!(has_feature(VIRTIO_RING_F_INDIRECT_DESC), "the profiles do not model a device without indirect tables");
        let read_config = |offset: u64, len| driver.read(DEVICE_CONFIG + offset, len) as usize;
        let size_max = has_feature(VIRTIO_BLK_F_SIZE_MAX).then(|| read_config(8, 4));
        let seg_max = has_feature(VIRTIO_BLK_F_SEG_MAX).then(|| read_config(12, 4));
        let largest = match self {
            Self::Vioscsi => vioscsi(read_config(8, 4), read_config(30, 2), read_config(32, 4))?,
            Self::Viostor => viostor(size_max, seg_max),
            Self::Vtblk => vtblk(size_max, seg_max)?,
            // `MAX_FRAGMENTS_IN_ONE_NB` and `virtio_get_indirect_page_capacity`. One entry holds the headers, and the
            // frame is a full IP packet.
            Self::NetKvm => LargestRequest { segments: TABLE_PAGE_ENTRIES - 1, bytes: 14 + 0xffff },
            // `VTNET_TX_SEGS_MAX` includes the header.
            Self::Vtnet => LargestRequest { segments: 64 - 1, bytes: 0xffff },
        };
        driver.start_with(features);
        if self == Self::Vioscsi {
            // `VioScsiHwInitialize` fills the event queue.
            for _ in 0..8 {
                let event = driver.buffer(&[0; 16]);
                driver.submit(1, &[Buffer::In(event, 16)]);
            }
        }
        Ok(largest)
    }
}

/// `VioScsiFindAdapter` and `VioScsiBuildIo`. The driver reads `seg_max`, but never applies it.
fn vioscsi(max_sectors: usize, max_target: usize, max_lun: usize) -> Result<LargestRequest, String> {
    const MAX_PHYS_SEGMENTS: usize = 512;
    if max_target == 0 || max_lun == 0 {
        return Err("max_target and max_lun are taken as counts, so LUN 0 of target 0 is never addressed".into());
    }
    Ok(LargestRequest::of_pages(match max_sectors {
        0 | 0xffff => MAX_PHYS_SEGMENTS,
        sectors => MAX_PHYS_SEGMENTS.min(sectors * 512 / PAGE_BYTES),
    }))
}

/// `RhelGetDiskGeometry`, and `NumberOfPhysicalBreaks` in virtio_stor.c.
fn viostor(size_max: Option<usize>, seg_max: Option<usize>) -> LargestRequest {
    LargestRequest::of_pages(match (size_max.unwrap_or(PAGE_BYTES), seg_max) {
        (size_max @ 1.., Some(seg_max @ 1..)) => seg_max * size_max / size_max.next_multiple_of(PAGE_BYTES) - 1,
        _ => 512,
    })
}

/// `vtblk_attach`, `vtblk_maximum_segments` and `vtblk_alloc_disk`.
fn vtblk(size_max: Option<usize>, seg_max: Option<usize>) -> Result<LargestRequest, String> {
    /// The default on 64-bit systems since FreeBSD 13; 128 KiB before.
    const MAXPHYS: usize = 1 << 20;
    if let Some(size_max) = size_max.filter(|size_max| *size_max < MAXPHYS) {
        return Err(format!("ENOTSUP: size_max {size_max} is below maxphys"));
    }
    match seg_max.map_or(1, |seg_max| seg_max.min(MAXPHYS / PAGE_BYTES + 1).min(TABLE_PAGE_ENTRIES - 2)) {
        0 => Err("EINVAL: seg_max is 0".into()),
        segments => Ok(LargestRequest { segments, bytes: (segments - 1).max(1) * PAGE_BYTES }),
    }
}

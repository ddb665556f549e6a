//! The disk cases. Each runs a [`load`] on one of the [`images`], through the VMM's virtio-blk device and through
//! [`qemu`]'s. [`fio`] shows what the storage can do without a virtqueue.

mod content;
mod driver;
mod fio;
mod fuse;
mod images;
mod load;
mod qemu;
pub(crate) mod slow_storage;

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use virtio_bindings::virtio_blk::VIRTIO_BLK_F_FLUSH;
use vmm::devices::block::{Block, BlockConfig, DiskFaults, DiskFiles};
use vmm::lease::quiesce::{DiskGate, Quiesce};
use vmm_control::{DiskConfig, DiskFault, OnError};

use self::images::{Image, ImageKind, Images};
use self::load::{AccessPattern, Workload};
use self::qemu::StorageDaemon;
use crate::case::{Case, Contender};
use crate::ram::Ram;
use crate::ring::Ring;
use crate::sample::{DeviceThreads, Sample};
use crate::{in_process, vhost_user};

/// With FLUSH, both devices use a write-back cache mode, as they do for Linux and Windows guests.
const FEATURES: u64 = 1 << VIRTIO_BLK_F_FLUSH;
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);

const READ: Workload = Workload {
    request_bytes: 4 << 10,
    pattern: AccessPattern::Random,
    readers: 32,
    writers: 0,
    flush_after_write: false,
};
const WRITE: Workload = Workload { readers: 0, writers: 32, ..READ };
const ALLOCATE: Workload = Workload { pattern: AccessPattern::EachClusterOnce, ..WRITE };
const READ_1M: Workload = Workload { request_bytes: 1 << 20, pattern: AccessPattern::Sequential, readers: 8, ..READ };
const ALLOCATE_1M: Workload =
    Workload { request_bytes: 1 << 20, pattern: AccessPattern::SequentialOnce, writers: 8, ..WRITE };
const DATABASE: Workload =
    Workload { request_bytes: 8 << 10, readers: 16, writers: 4, flush_after_write: true, ..READ };

const CASES: [(&str, ImageKind, Workload); 15] = [
    ("raw-read-4k", ImageKind::Raw, READ),
    ("raw-write-4k", ImageKind::Raw, WRITE),
    ("raw-read-depth-1", ImageKind::Raw, Workload { readers: 1, ..READ }),
    ("raw-read-1m", ImageKind::Raw, READ_1M),
    ("raw-database", ImageKind::Raw, DATABASE),
    ("qcow2-read-4k", ImageKind::Allocated, READ),
    ("qcow2-write-4k", ImageKind::Allocated, WRITE),
    ("qcow2-database", ImageKind::Allocated, DATABASE),
    ("qcow2-allocate-4k", ImageKind::Empty, ALLOCATE),
    ("qcow2-allocate-1m", ImageKind::Empty, ALLOCATE_1M),
    ("qcow2-chain-read", ImageKind::Chain, READ),
    ("qcow2-chain-allocate", ImageKind::Overlay, ALLOCATE),
    ("qcow2-256g-read", ImageKind::Large, READ),
    ("qcow2-slow-read", ImageKind::SlowAllocated, READ),
    ("qcow2-slow-allocate", ImageKind::SlowEmpty, ALLOCATE),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum IoEngine {
    Uring,
    /// The thread pools that both devices use on a host without io_uring.
    Threads,
}

pub(crate) fn cases(directory: &Path, raw_devices: &[PathBuf], disk_bytes: u64) -> Vec<Case> {
    let images = Rc::new(Images::new(directory, raw_devices, disk_bytes));
    let case = |(name, kind, load): (&str, ImageKind, Workload), engine: IoEngine| {
        let contender = |name, measure: fn(&Image, Workload, Duration, IoEngine) -> Result<Sample>| {
            let images = Rc::clone(&images);
            Contender::new(name, move |duration| {
                let image = images.get(kind)?;
                let sample = measure(&image, load, duration, engine)?;
                image.check_metadata()?;
                Ok(sample)
            })
        };
        let mut peers = vec![contender("qemu", measure_qemu)];
        peers.retain(|_| kind != ImageKind::Raw || raw_devices.is_empty());
        if kind == ImageKind::Raw && !load.flush_after_write && engine == IoEngine::Uring {
            peers.push(contender("fio", |image, load, duration, _| fio::measure(image, load, duration)));
        }
        let name = if engine == IoEngine::Threads { name.replacen('-', "-threads-", 1) } else { name.to_owned() };
        Case { name, vmm: contender("vmm", measure_vmm), peers }
    };
    CASES.into_iter().flat_map(|row| [case(row, IoEngine::Uring), case(row, IoEngine::Threads)]).collect()
}

/// With `OnError::Report` the guest is never paused: the driver sees each error as a status.
struct IgnoreDiskFaults;

impl DiskFaults for IgnoreDiskFaults {
    fn report_stop(&self, _: DiskFault) {}
}

fn measure_vmm(image: &Image, load: Workload, duration: Duration, engine: IoEngine) -> Result<Sample> {
    let config = DiskConfig {
        id: "bench".to_owned(),
        path: image.layers[0].path.clone(),
        format: image.layers[0].format,
        backing: image.layers[1..].to_vec(),
        on_error: OnError::Report,
        ..DiskConfig::default()
    };
    let ram = Ram::new()?;
    let ring = Ring::new(&ram)?;
    let gate = DiskGate::new();
    let open =
        || Block::open(BlockConfig::from(&config), DiskFiles::by_path(), Arc::clone(&gate), Arc::new(IgnoreDiskFaults));
    let (device, handle) = match engine {
        IoEngine::Uring => open()?,
        IoEngine::Threads => confinement::without_system_call(libc::SYS_io_uring_setup, open)??,
    };
    in_process::activate(&*device, &ram, &[&ring], FEATURES)?;
    let sample = driver::run(&ram, ring, image, load, duration, DeviceThreads::OtherThreads)?;
    gate.close();
    handle.cancel_and_drain(Instant::now() + DRAIN_TIMEOUT)?;
    handle.close();
    Ok(sample)
}

fn measure_qemu(image: &Image, load: Workload, duration: Duration, engine: IoEngine) -> Result<Sample> {
    let ram = Ram::new()?;
    let ring = Ring::new(&ram)?;
    let daemon = StorageDaemon::start(image, engine)?;
    vhost_user::activate(daemon.socket(), &ram, &ring, FEATURES)?;
    driver::run(&ram, ring, image, load, duration, DeviceThreads::Process(daemon.pid()))
}

//! One disk with its driver and its expected content, and the operations that hostd performs on a running guest.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use virtio_bindings::virtio_blk::VIRTIO_BLK_F_FLUSH;
use vmm_control::{BlockSize, Discard, DiskBus, DiskConfig, DiskFormat, OnError};

use super::TIMEOUT;
use super::content::Content;
use super::driver::{Driver, Kind, MAX_BYTES_IN_FLIGHT, Request, Response};
use super::images::Chain;
use crate::devices::block::backend::Backend;
use crate::devices::block::profile::DiskProfile;
use crate::devices::block::qcow2::chain::{CheckedChain, Layer};
use crate::devices::block::qcow2::driver::{self, IoEngine};
use crate::devices::block::tests::Faults;
use crate::devices::block::thread::Command;
use crate::devices::block::uring::Uring;
use crate::devices::block::worker::Workers;
use crate::devices::block::{Block, BlockConfig, BlockHandle, DiskFiles};
use crate::interrupt::fake::{FakeIoEvents, FakeMsi};
use crate::lease::quiesce::{DiskGate, Quiesce};
use crate::pci::PciFunction;
use crate::virtio::VirtioPci;
use crate::virtio::testing::attach;

/// The VMM probes its host for the cache mode and the I/O engine. The test imitates the hosts that it does not run on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HostIo {
    Probed,
    /// With the alignment of O_DIRECT, or through the page cache.
    Simulated {
        direct: Option<usize>,
        io_uring: bool,
    },
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Hardware {
    pub(super) bus: DiskBus,
    pub(super) block_bytes: usize,
    pub(super) discard: Discard,
    /// The driver does not negotiate VIRTIO_BLK_F_FLUSH.
    pub(super) write_through: bool,
    pub(super) host: HostIo,
    pub(super) profile: DiskProfile,
}

impl Hardware {
    fn config(self, chain: &Chain) -> DiskConfig {
        let block_size = if self.block_bytes == 4096 { BlockSize::B4096 } else { BlockSize::B512 };
        DiskConfig { bus: self.bus, block_size, discard: self.discard, on_error: OnError::Report, ..chain.config() }
    }
}

/// What has happened so far. A failing test prints it.
#[derive(Default)]
pub(super) struct Log(Vec<String>);

impl Log {
    pub(super) fn add(&mut self, line: impl Into<String>) {
        self.0.push(line.into());
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.0.join("\n"));
        }
    }
}

pub(super) struct Vm {
    pub(super) hardware: Hardware,
    pub(super) chain: Chain,
    pub(super) content: Content,
    pub(super) log: Log,
    /// qcow2 version 2 has no zero clusters, so a disk with such an image may reject zeroing and discards.
    pub(super) has_qcow2_v2_base: bool,
    /// The disk has grown since the last unit attention.
    has_grown: bool,
    /// The requests with lower numbers were submitted before the chain last changed.
    last_switch_request: usize,
    driver: Driver,
    handle: Arc<BlockHandle>,
    gate: Arc<DiskGate>,
}

impl Vm {
    pub(super) fn start(hardware: Hardware, chain: Chain, content: Content, log: Log, seed: u64) -> Self {
        let (config, gate) = (hardware.config(&chain), DiskGate::new());
        let files = DiskFiles::passed(&config, open_files(&chain), Arc::new(|_| {})).unwrap();
        let faults = Arc::new(Faults::default());
        let (_, handle) = Block::open(BlockConfig::from(&config), files, gate.clone(), faults).unwrap();
        let mut transport = attach(Block::with_profile(&handle, hardware.profile));
        transport.start_with(!(u64::from(hardware.write_through) << VIRTIO_BLK_F_FLUSH));
        let driver = Driver::new(transport, hardware.bus, hardware.block_bytes, hardware.profile.request_queues, seed);
        let vm = Self {
            hardware,
            chain,
            content,
            log,
            has_qcow2_v2_base: false,
            has_grown: false,
            last_switch_request: 0,
            driver,
            handle,
            gate,
        };
        vm.simulate_host();
        vm
    }

    /// Replaces the backend of a disk that has just been opened and has served no request.
    fn simulate_host(&self) {
        let HostIo::Simulated { direct: direct_alignment, io_uring } = self.hardware.host else { return };
        let config = self.chain.config();
        let (backend, direct_alignment): (Box<dyn Backend>, _) = if config.format == DiskFormat::Raw {
            let direct_alignment = direct_alignment.filter(|alignment| *alignment <= self.hardware.block_bytes);
            let file = open_file(&config.path, direct_alignment);
            // A kernel may lack io_uring, and then the VMM uses threads too.
            match if io_uring { Uring::new(file).map_err(|(file, _)| file) } else { Err(file) } {
                Ok(uring) => (Box::new(uring), direct_alignment),
                Err(file) => (Box::new(Workers::new(file).unwrap()), direct_alignment),
            }
        } else {
            let backing = config.backing.into_iter().map(|image| (image.path, image.format));
            let layers = [(config.path, config.format)].into_iter().chain(backing);
            let layers = layers.map(|(path, format)| {
                Layer::new(path.clone(), format, open_file(&path, direct_alignment), direct_alignment)
            });
            let chain = CheckedChain::new(layers.collect(), false).unwrap();
            (driver::open(chain, if io_uring { IoEngine::Uring } else { IoEngine::Threads }).unwrap(), direct_alignment)
        };
        let (done, opened) = std::sync::mpsc::channel();
        self.handle.link.send(Command::Open { backend, direct_alignment, done }).unwrap();
        opened.recv_timeout(TIMEOUT).unwrap();
    }

    pub(super) fn offers_discard(&self) -> bool {
        self.handle.link.geometry().discard_granularity_bytes.is_some()
    }

    /// The caller ensures that no request in flight conflicts with this one.
    pub(super) fn submit(&mut self, kind: Kind, range: std::ops::Range<usize>) {
        let request = Request { number: self.log.0.len(), kind, range };
        self.log.add(format!("  {request}"));
        self.driver.submit(request);
    }

    /// Waits for all requests in flight, and applies them to the expected content or compares them with it.
    pub(super) fn complete_all(&mut self) {
        let mut request_to_retry = None;
        while let Some((request, response)) = self.driver.complete() {
            let (offset, len) = (request.range.start, request.range.len());
            match (request.kind, response) {
                (Kind::Read, Response::Ok(data)) => {
                    self.content.check(offset, &data).unwrap_or_else(|error| panic!("{request}: {error}"))
                }
                (Kind::Write { .. }, Response::Ok(_)) => self.content.write(offset, &request.data()),
                (Kind::Zero { .. }, Response::Ok(_)) => self.content.write(offset, &vec![0; len]),
                (Kind::Discard, Response::Ok(_)) => self.content.discard(request.range),
                (Kind::Flush, Response::Ok(_)) => {}
                (Kind::Discard, Response::Unsupported) if self.has_qcow2_v2_base => {
                    // A drain may have interrupted the request on a version 3 top, which was then merged.
                    if request.number < self.last_switch_request {
                        self.content.discard(request.range);
                    }
                }
                // Drivers repeat the one command that reports a disk's growth.
                (_, Response::Failed(status)) if is_capacity_change(&status) && std::mem::take(&mut self.has_grown) => {
                    request_to_retry = Some(request)
                }
                (_, Response::Unsupported) => panic!("{request}: rejected as unsupported"),
                (_, Response::Failed(status)) => panic!("{request}: failed with the status {status:02x?}"),
            }
        }
        // The driver frees its buffers only when it is idle, and guest memory cannot hold the largest request twice.
        if let Some(request) = request_to_retry {
            self.driver.submit(request);
            return self.complete_all();
        }
        self.log.add("wait for all requests");
    }

    pub(super) fn read_all(&mut self) {
        for start in (0..self.content.len()).step_by(MAX_BYTES_IN_FLIGHT) {
            self.submit(Kind::Read, start..(start + MAX_BYTES_IN_FLIGHT).min(self.content.len()));
            self.complete_all();
        }
    }

    /// After a flush the files must hold everything, though the disk stays open.
    pub(super) fn verify(&mut self) {
        self.read_all();
        self.submit(Kind::Flush, 0..0);
        self.complete_all();
        self.log.add("qemu-img compare and check");
        self.chain.assert_content(self.content.bytes());
    }

    /// Requests in flight complete or are parked. The gate is closed.
    fn drain_and_close(&self) {
        self.driver.transport.wait("the submitters to leave the gate", |_| self.gate.submitters() == 0);
        self.handle.cancel_and_drain(Instant::now() + TIMEOUT).unwrap();
        self.handle.close();
        assert!(!self.handle.files().are_available(), "the disk did not close");
    }

    /// Closes the disk, changes its chain and opens it again, with the calls of `DeviceManager::close_disks` and
    /// `open_staged`.
    pub(super) fn switch_chain(&mut self, change: impl FnOnce(&mut Chain)) {
        self.last_switch_request = self.log.0.len();
        self.gate.begin_file_switch();
        self.drain_and_close();
        self.handle.files().revoke();
        change(&mut self.chain);
        let config = self.hardware.config(&self.chain);
        self.handle.files().replace(&config, open_files(&self.chain)).unwrap();
        self.handle.open_as(&config).unwrap();
        self.simulate_host();
        self.gate.end_file_switch();
        self.handle.kick();
    }

    /// Adds an overlay of `bytes`, which may grow the disk.
    pub(super) fn snapshot(&mut self, options: &str, bytes: usize) {
        self.log.add(format!("snapshot: {options}, {bytes:#x} bytes"));
        self.switch_chain(|chain| chain.push(options, bytes));
        self.has_grown |= bytes > self.content.len();
        self.content.grow(bytes);
    }

    /// Merges the top while the disk is closed, as hostd does.
    pub(super) fn merge_top(&mut self, stop_at: f64) {
        self.log.add(format!("merge the top, up to the progress {stop_at}"));
        self.switch_chain(|chain| match chain.begin_merge(0).try_complete(stop_at) && stop_at >= 1.0 {
            true => chain.finish_merge(0),
            false => chain.abandon_merge(0),
        });
    }

    /// Moves the device to a new instance, as a migration does. Parked requests go with it.
    pub(super) fn save_and_restore(&mut self) {
        self.log.add("save and restore");
        let (config, gate) = (self.hardware.config(&self.chain), DiskGate::new());
        gate.hold_for_save();
        let files = DiskFiles::passed(&config, open_files(&self.chain), Arc::new(|_| {})).unwrap();
        let faults = Arc::new(Faults::default());
        let (_, handle) = Block::closed(BlockConfig::from(&config), files, gate.clone(), faults).unwrap();
        let block = Block::with_profile(&handle, self.hardware.profile);
        let memory = self.driver.transport.memory.clone();
        let function = VirtioPci::new(block, memory, &*FakeMsi::new(), FakeIoEvents::new()).unwrap();
        self.gate.hold_for_save();
        self.drain_and_close();
        function.restore(self.driver.transport.function.save().unwrap()).unwrap();
        handle.request_file();
        handle.files().provide(open_files(&self.chain)).unwrap();
        handle.reopen().unwrap();
        (self.driver.transport.function, self.handle, self.gate) = (function, handle, gate);
        self.simulate_host();
        self.gate.release_save_hold();
        self.handle.kick();
    }
}

/// Lower layers are writable too, so that a stray write changes their checksum instead of failing.
fn open_file(path: &Path, direct: Option<usize>) -> File {
    let flags = if direct.is_some() { libc::O_DIRECT } else { 0 };
    File::options().read(true).write(true).custom_flags(flags).open(path).unwrap()
}

fn open_files(chain: &Chain) -> Vec<OwnedFd> {
    (0..chain.len()).map(|layer| open_file(&chain.path(layer), None).into()).collect()
}

/// Whether a virtio-scsi response has the unit attention CAPACITY DATA HAS CHANGED.
fn is_capacity_change(response: &[u8]) -> bool {
    const SENSE_OFFSET: usize = 12;
    (response.get(SENSE_OFFSET + 2), response.get(SENSE_OFFSET + 12)) == (Some(&0x06), Some(&0x2a))
}

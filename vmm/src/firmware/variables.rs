//! The flash device in which UEFI firmware stores its variables.
//!
//! The guest reads it as memory, except for the first block: KVM cannot switch a memory slot between readable and
//! trapping, and the firmware reads the chip status only in that block. Writes trap and are decoded by
//! [`FlashCommandState`]. After a sequence of changes, a thread writes the image to its file
//! ([`vmm_control::variables`]). Like a disk, that file is closed when the lease expires and reopened later. The image
//! survives a reset. The file also holds the TPM state.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize, Serialize};
use vm_memory::{MmapRegion, VolatileMemory};
use vmm_control::variables::{BLOCK_BYTES, BLOCKS, IMAGE_BYTES, VariableFile, checksum};
use vmm_control::{DiskConfig, DiskFault};

use super::FirmwareError;
use super::flash::{Effect, FlashCommandState};
use crate::bus::MmioDevice;
use crate::devices::block::{DiskFaults, DiskFiles};
use crate::lease::quiesce::{DiskGate, DrainResult, Quiesce, QuiesceError};
use crate::machine::kvm::{KvmError, KvmVm};
use crate::machine::layout::{FOUR_GIB, UEFI_BYTES};
use crate::machine::open_device::Storage;
use crate::sandbox::ThreadRole;
use crate::state::Version;
use crate::sync::locked;

/// Guest address of the flash, just below the firmware code.
pub const BASE: u64 = FOUR_GIB - UEFI_BYTES;
/// Wait times while the disk gate is closed, and after a storage error.
const GATE_POLL_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Delay between writes, so that a guest that keeps changing its variables cannot make the host write and sync
/// continuously.
const WRITE_INTERVAL: Duration = Duration::from_millis(50);

type AnyError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum FlashError {
    #[error("cannot open the UEFI variables {path}")]
    Open {
        path: String,
        #[source]
        source: AnyError,
    },
    #[error(transparent)]
    InitialImage(#[from] FirmwareError),
    #[error("cannot allocate memory for the UEFI variables")]
    Memory(#[source] vm_memory::mmap::MmapRegionError),
    #[error("cannot start the UEFI variables thread")]
    Thread(#[source] io::Error),
    #[error("the saved state of the UEFI variables is invalid: {0}")]
    InvalidSavedState(&'static str),
}

/// Saved state of [`Variables`]. Erased blocks (all bits set) are omitted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedVariables {
    version: Version<1>,
    commands: FlashCommandState,
    blocks: BTreeMap<usize, String>,
}

pub struct UefiVariableStore {
    config: DiskConfig,
    files: Arc<DiskFiles>,
    gate: Arc<DiskGate>,
    faults: Arc<dyn DiskFaults>,
    memory: Arc<MmapRegion>,
    state: Mutex<VariableStoreState>,
    changed: Condvar,
}

struct VariableStoreState {
    commands: FlashCommandState,
    /// The dirty blocks of each of the file's two images.
    dirty_blocks: [BTreeSet<usize>; 2],
    /// `is_changed`: modified since the last write started. `is_write_due`: the sequence of changes is complete.
    is_changed: bool,
    is_write_due: bool,
    tpm: TpmState,
    /// `None` while the thread writes to it, and when it is closed.
    file: Option<VariableFile>,
    is_writing: bool,
}

impl VariableStoreState {
    fn has_work(&self) -> bool {
        self.is_write_due || self.tpm.is_due()
    }
}

/// TPM state on its way to the file.
#[derive(Default)]
struct TpmState {
    /// The TPM state has been read, so the guest has a TPM.
    is_present: bool,
    newest: Arc<Vec<u8>>,
    /// Sequence numbers of the latest submitted and the latest persisted state.
    submitted_seq: u64,
    persisted_seq: u64,
}

impl TpmState {
    fn is_due(&self) -> bool {
        self.persisted_seq < self.submitted_seq
    }
}

/// One write to the file.
struct PendingWrite {
    image_index: usize,
    blocks: Vec<(usize, Vec<u8>)>,
    checksum: u64,
}

impl UefiVariableStore {
    /// Opens the variables of a guest that starts on this host. `first` supplies the initial image if the file has
    /// none.
    pub fn open(
        config: DiskConfig,
        files: Arc<DiskFiles>,
        gate: Arc<DiskGate>,
        faults: Arc<dyn DiskFaults>,
        initial_image: impl FnOnce() -> Result<Vec<u8>, FirmwareError>,
    ) -> Result<Arc<Self>, FlashError> {
        let variables = Self::new_closed(config, files, gate, faults)?;
        let (file, image) = variables.open_file().map_err(|source| variables.cannot_open(source))?;
        let image = image.map_or_else(initial_image, Ok)?;
        variables.write_image(0, &image);
        locked(&variables.state).file = Some(file);
        Ok(variables)
    }

    /// Creates the variables of an incoming guest, whose state includes them. The file is opened once the source no
    /// longer writes it.
    pub fn new_closed(
        config: DiskConfig,
        files: Arc<DiskFiles>,
        gate: Arc<DiskGate>,
        faults: Arc<dyn DiskFaults>,
    ) -> Result<Arc<Self>, FlashError> {
        let memory = Arc::new(MmapRegion::new(IMAGE_BYTES).map_err(FlashError::Memory)?);
        let all_blocks = || (0..BLOCKS).collect::<BTreeSet<_>>();
        let state = VariableStoreState {
            commands: FlashCommandState::default(),
            dirty_blocks: [all_blocks(), all_blocks()],
            is_changed: false,
            is_write_due: false,
            tpm: TpmState::default(),
            file: None,
            is_writing: false,
        };
        let variables =
            Arc::new(Self { config, files, gate, faults, memory, state: Mutex::new(state), changed: Condvar::new() });
        let worker = Arc::clone(&variables);
        ThreadRole::Variables.spawn("", move || worker.serve()).map_err(FlashError::Thread)?;
        Ok(variables)
    }

    fn open_file(&self) -> Result<(VariableFile, Option<Vec<u8>>), AnyError> {
        let file = self.files.open(0, &self.config.path, true)?;
        let file = file.ok_or("its file descriptor was not passed to the VMM")?;
        let (mut file, image) = VariableFile::open(file)?;
        if locked(&self.state).tpm.is_present {
            // Read the TPM state here, because the writer thread is not allowed to read.
            file.read_tpm()?;
        }
        Ok((file, image))
    }

    fn cannot_open(&self, source: AnyError) -> FlashError {
        FlashError::Open { path: self.config.path.display().to_string(), source }
    }

    /// Warns if the stored keys contradict the VM's Secure Boot setting. This is not an error, because a guest may
    /// delete the keys to enroll its own.
    pub(crate) fn warn_of_key_mismatch(&self, secure_boot: bool) {
        let mut image = vec![0; IMAGE_BYTES];
        self.read_image(0, &mut image);
        match (secure_boot, vmm_control::variables::enables_secure_boot(&image)) {
            (true, false) => tracing::warn!(
                "Secure Boot is not enforced, because the guest's UEFI variables have no keys or disable it; enroll \
                 keys in the firmware setup, or give the VM new variables"
            ),
            (false, true) => tracing::warn!(
                "the VM has Secure Boot disabled, but its UEFI variables have keys, which some builds of OVMF enforce"
            ),
            _ => {}
        }
    }

    /// Maps the flash into a new machine and resets the chip to its power-on state.
    pub fn map(&self, vm: &KvmVm) -> Result<(), KvmError> {
        locked(&self.state).commands = FlashCommandState::default();
        vm.map_flash(BASE + BLOCK_BYTES as u64, Arc::clone(&self.memory), BLOCK_BYTES)
    }

    // Callers have checked that the offsets are in range.

    fn write_image(&self, offset: usize, bytes: &[u8]) {
        if let Ok(slice) = self.memory.get_slice(offset, bytes.len()) {
            slice.copy_from(bytes);
        }
    }

    fn read_image(&self, offset: usize, bytes: &mut [u8]) {
        if let Ok(slice) = self.memory.get_slice(offset, bytes.len()) {
            slice.copy_to(bytes);
        }
    }

    fn block(&self, number: usize) -> Vec<u8> {
        let mut block = vec![0; BLOCK_BYTES];
        self.read_image(number * BLOCK_BYTES, &mut block);
        block
    }

    fn write_byte(&self, state: &mut VariableStoreState, offset: usize, value: u8) {
        let block = offset / BLOCK_BYTES;
        match state.commands.write(value) {
            Effect::None => return,
            Effect::Program => self.write_image(offset, &[value]),
            Effect::Erase => self.write_image(block * BLOCK_BYTES, &[0xff; BLOCK_BYTES]),
            Effect::SequenceEnded => {
                if state.is_changed && !std::mem::replace(&mut state.is_write_due, true) {
                    self.changed.notify_all();
                }
                return;
            }
        }
        state.is_changed = true;
        for image in &mut state.dirty_blocks {
            image.insert(block);
        }
    }

    // -- the thread

    fn wait<'a>(
        &self,
        state: MutexGuard<'a, VariableStoreState>,
        timeout: Option<Duration>,
    ) -> MutexGuard<'a, VariableStoreState> {
        match timeout {
            None => self.changed.wait(state).unwrap_or_else(PoisonError::into_inner),
            Some(time) => self.changed.wait_timeout(state, time).unwrap_or_else(PoisonError::into_inner).0,
        }
    }

    fn serve(&self) {
        let mut state = locked(&self.state);
        loop {
            if !state.has_work() || state.file.is_none() {
                state = self.wait(state, None);
                continue;
            }
            let Some(gate_guard) = self.gate.try_enter() else {
                state = self.wait(state, Some(GATE_POLL_INTERVAL));
                continue;
            };
            let Some(mut file) = state.file.take() else { continue };
            let pending_write = state.is_write_due.then(|| self.take_pending_write(&mut state, file.next_generation()));
            let tpm_state = state.tpm.is_due().then(|| (state.tpm.submitted_seq, Arc::clone(&state.tpm.newest)));
            state.is_writing = true;
            drop(state);
            let write_result = pending_write
                .as_ref()
                .map_or(Ok(()), |pending_write| file.write(&pending_write.blocks, pending_write.checksum));
            let persisted =
                tpm_state.map_or(Ok(0), |(submitted, tpm_state)| file.write_tpm(&tpm_state).map(|()| submitted));
            state = locked(&self.state);
            // Put the file back before releasing the gate pass, so that `close` finds it.
            (state.file, state.is_writing) = (Some(file), false);
            drop(gate_guard);
            if let (Err(_), Some(pending_write)) = (&write_result, &pending_write) {
                state.dirty_blocks[pending_write.image_index]
                    .extend(pending_write.blocks.iter().map(|(number, _)| *number));
                (state.is_changed, state.is_write_due) = (true, true);
            }
            if let Ok(persisted) = persisted {
                state.tpm.persisted_seq = state.tpm.persisted_seq.max(persisted);
            }
            if let Err(error) = write_result.and(persisted.map(drop)) {
                self.report_write_error(&error);
                state = self.wait(state, Some(RETRY_DELAY));
            }
            self.changed.notify_all();
            if state.has_work() {
                state = self.wait(state, Some(WRITE_INTERVAL));
            }
        }
    }

    fn take_pending_write(&self, state: &mut VariableStoreState, generation: u64) -> PendingWrite {
        let image_index = (generation % 2) as usize;
        let mut full_image = vec![0; IMAGE_BYTES];
        self.read_image(0, &mut full_image);
        let block_numbers = std::mem::take(&mut state.dirty_blocks[image_index]);
        let blocks = block_numbers
            .into_iter()
            .map(|number| (number, full_image[number * BLOCK_BYTES..][..BLOCK_BYTES].to_vec()));
        (state.is_changed, state.is_write_due) = (false, false);
        PendingWrite { image_index, blocks: blocks.collect(), checksum: checksum(&full_image, generation) }
    }

    /// Pauses the guest, as a disk error does.
    fn report_write_error(&self, error: &io::Error) {
        let no_space = matches!(error.raw_os_error(), Some(libc::ENOSPC | libc::EDQUOT));
        let message = format!("write of UEFI variables: {error}");
        self.faults.report_stop(DiskFault { disk: self.name().to_owned(), message, no_space });
    }

    /// Waits for pending writes of a stopped guest, while the disk gate is open.
    pub fn flush(&self, deadline: Instant) {
        let mut state = locked(&self.state);
        state.is_write_due |= state.is_changed;
        self.changed.notify_all();
        while (state.has_work() || state.is_writing) && self.gate.is_open() {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                tracing::error!("timed out writing the final UEFI variables of the stopped guest");
                return;
            }
            state = self.wait(state, Some(remaining.min(GATE_POLL_INTERVAL)));
        }
    }

    // -- TPM state

    /// Reads the TPM state from the file. Returns `None` for an incoming guest, whose file is not open yet.
    pub fn read_tpm(&self) -> Result<Option<Vec<u8>>, FlashError> {
        let mut state = locked(&self.state);
        state.tpm.is_present = true;
        while state.is_writing {
            state = self.wait(state, None);
        }
        let persisted = state.file.as_mut().map_or(Ok(None), VariableFile::read_tpm);
        persisted.map_err(|error| self.cannot_open(error.into()))
    }

    /// Queues the TPM state for writing. Returns a sequence number for [`wait_for_tpm`](Self::wait_for_tpm).
    pub fn queue_tpm_write(&self, tpm_state: Vec<u8>) -> u64 {
        let mut state = locked(&self.state);
        state.tpm.newest = Arc::new(tpm_state);
        state.tpm.submitted_seq += 1;
        self.changed.notify_all();
        state.tpm.submitted_seq
    }

    /// Blocks until that state is durable, however long the disk gate stays closed.
    pub fn wait_for_tpm(&self, submitted: u64) {
        let mut state = locked(&self.state);
        while state.tpm.persisted_seq < submitted {
            state = self.wait(state, None);
        }
    }

    // -- saving

    pub fn save(&self) -> SavedVariables {
        let commands = locked(&self.state).commands;
        let blocks = (0..BLOCKS).map(|number| (number, self.block(number)));
        let used_blocks = blocks.filter(|(_, block)| block.iter().any(|byte| *byte != 0xff));
        let blocks = used_blocks.map(|(number, block)| (number, BASE64.encode(block))).collect();
        SavedVariables { version: Version, commands, blocks }
    }

    pub fn restore(&self, saved: &SavedVariables) -> Result<(), FlashError> {
        let mut image = vec![0xff; IMAGE_BYTES];
        for (number, text) in &saved.blocks {
            let slice = image
                .chunks_mut(BLOCK_BYTES)
                .nth(*number)
                .ok_or(FlashError::InvalidSavedState("it has too many blocks"))?;
            let block = BASE64.decode(text).ok().filter(|block| block.len() == BLOCK_BYTES);
            slice.copy_from_slice(&block.ok_or(FlashError::InvalidSavedState("a block is damaged"))?);
        }
        self.write_image(0, &image);
        let mut state = locked(&self.state);
        state.commands = saved.commands;
        // The source may have had unwritten changes.
        (state.is_changed, state.is_write_due) = (true, true);
        Ok(())
    }
}

impl Storage for UefiVariableStore {
    fn name(&self) -> &str {
        &self.config.id
    }

    fn files(&self) -> &DiskFiles {
        &self.files
    }
}

impl Quiesce for UefiVariableStore {
    fn cancel_and_drain(&self, deadline: Instant) -> Result<DrainResult, QuiesceError> {
        // A write holds its gate pass until it completes.
        while self.gate.submitters() > 0 {
            if Instant::now() >= deadline {
                return Err(QuiesceError::StillInFlight { disk: self.name().to_owned(), in_flight: 1 });
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        Ok(DrainResult::default())
    }

    fn close(&self) {
        locked(&self.state).file = None;
        self.files.release();
    }

    fn has_file(&self) -> bool {
        let state = locked(&self.state);
        state.file.is_some() || state.is_writing || self.files.are_available()
    }

    fn request_file(&self) {
        self.files.request();
    }

    fn reopen(&self) -> Result<(), QuiesceError> {
        let is_open = |state: &VariableStoreState| state.file.is_some() || state.is_writing;
        if is_open(&locked(&self.state)) {
            return Ok(());
        }
        let (file, _) = self.open_file().map_err(|source| QuiesceError::Reopen {
            disk: self.name().to_owned(),
            path: self.config.path.display().to_string(),
            source: io::Error::other(source),
        })?;
        let mut state = locked(&self.state);
        state.dirty_blocks = std::array::from_fn(|_| (0..BLOCKS).collect());
        state.file = Some(file);
        self.changed.notify_all();
        Ok(())
    }
}

/// The guest's MMIO window to the flash.
pub struct WritableFlash(pub Arc<UefiVariableStore>);

impl MmioDevice for WritableFlash {
    fn read(&mut self, offset: u64, data: &mut [u8]) {
        match locked(&self.0.state).commands.status() {
            Some(status) => data.fill(status),
            None => self.0.read_image(offset as usize, data),
        }
    }

    fn write(&mut self, offset: u64, data: &[u8]) {
        let mut state = locked(&self.0.state);
        for (at, value) in (offset as usize..).zip(data) {
            self.0.write_byte(&mut state, at, *value);
        }
    }
}

/// The flash as the guest OS sees it when only firmware in system management mode may write.
pub struct ReadOnlyFlash(pub Arc<UefiVariableStore>);

impl MmioDevice for ReadOnlyFlash {
    fn read(&mut self, offset: u64, data: &mut [u8]) {
        self.0.read_image(offset as usize, data);
    }

    fn write(&mut self, _offset: u64, _data: &[u8]) {}
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    struct FaultRecorder(Mutex<Sender<DiskFault>>);

    impl DiskFaults for FaultRecorder {
        fn report_stop(&self, fault: DiskFault) {
            let _ = locked(&self.0).send(fault);
        }
    }

    struct Guest {
        dir: tempfile::TempDir,
        gate: Arc<DiskGate>,
        variables: Arc<UefiVariableStore>,
        window: WritableFlash,
    }

    const FIRST: u8 = 0xaa;
    const TIMEOUT: Duration = Duration::from_secs(10);

    fn config(dir: &tempfile::TempDir) -> DiskConfig {
        DiskConfig { id: "EFIVARS".to_owned(), path: dir.path().join("vars"), ..DiskConfig::default() }
    }

    impl Guest {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join("vars"), []).unwrap();
            Self::of(dir)
        }

        fn of(dir: tempfile::TempDir) -> Self {
            let (gate, faults) = (DiskGate::new(), Arc::new(FaultRecorder(Mutex::new(channel().0))));
            let first = || Ok(vec![FIRST; IMAGE_BYTES]);
            let variables =
                UefiVariableStore::open(config(&dir), DiskFiles::by_path(), gate.clone(), faults, first).unwrap();
            Self { dir, gate, window: WritableFlash(variables.clone()), variables }
        }

        /// Erases a block and programs some bytes, as OVMF does.
        fn write(&mut self, offset: u64, bytes: &[u8]) {
            for (offset, value) in [(offset & !0xfff, 0x20), (offset & !0xfff, 0xd0)] {
                self.window.write(offset, &[value]);
            }
            for (offset, value) in (offset..).zip(bytes) {
                self.window.write(offset, &[0x10]);
                self.window.write(offset, &[*value]);
            }
            self.window.write(offset, &[0xff]);
        }

        fn read(&mut self, offset: u64) -> u8 {
            let mut byte = [0];
            self.window.read(offset, &mut byte);
            byte[0]
        }

        /// The image that another host would read now.
        fn stored(&self) -> Option<Vec<u8>> {
            VariableFile::open(fs::File::open(self.dir.path().join("vars")).unwrap()).unwrap().1
        }

        fn end(self) -> tempfile::TempDir {
            self.variables.flush(Instant::now() + TIMEOUT);
            self.dir
        }
    }

    #[test]
    fn firmware_writes_persist_across_starts() {
        let mut guest = Guest::new();
        assert_eq!((guest.read(0x10), guest.stored()), (FIRST, None), "a guest that writes nothing leaves nothing");
        guest.write(0x5003, b"Boot0000");
        let mut guest = Guest::of(guest.end());
        guest.write(0x6000, b"Boot0001");
        guest.write(0x6010, b"BootOrder");
        let mut guest = Guest::of(guest.end());
        let found: Vec<u8> = [0x4fff, 0x5000, 0x5003, 0x500b, 0x6000, 0x6010].map(|offset| guest.read(offset)).to_vec();
        assert_eq!(found, [FIRST, 0xff, b'B', 0xff, 0xff, b'B'], "an erased block is all ones");
    }

    #[test]
    fn os_can_read_but_not_write_protected_flash() {
        let mut guest = Guest::new();
        let mut system = ReadOnlyFlash(guest.variables.clone());
        guest.write(0x10, b"db");
        // The chip waits for a byte to program.
        guest.window.write(0x10, &[0x10]);
        system.write(0x10, &[0]);
        let mut data = [0; 3];
        system.read(0x10, &mut data);
        assert_eq!(&data, b"db\xff", "the OS does not see the status either");
        guest.window.write(0x10, b"D");
        guest.window.write(0x10, &[0xff]);
        assert_eq!(guest.read(0x10), b'D');
    }

    #[test]
    fn writes_are_deferred_while_the_lease_is_expired() {
        let mut guest = Guest::new();
        guest.write(0x5000, b"before");
        guest.variables.flush(Instant::now() + TIMEOUT);
        guest.gate.close();
        guest.variables.cancel_and_drain(Instant::now() + TIMEOUT).unwrap();
        guest.variables.close();
        let before = guest.stored();
        guest.write(0x5000, b"after");
        guest.variables.flush(Instant::now() + TIMEOUT);
        assert!(guest.stored() == before && before.is_some());
        guest.variables.reopen().unwrap();
        guest.gate.open();
        guest.variables.flush(Instant::now() + TIMEOUT);
        assert_eq!(&guest.stored().unwrap()[0x5000..0x5006], b"after\xff");
    }

    #[test]
    fn acknowledged_tpm_state_is_durable() {
        let guest = Guest::new();
        assert_eq!(guest.variables.read_tpm().unwrap(), None);
        guest.variables.wait_for_tpm(guest.variables.queue_tpm_write(b"first".to_vec()));
        guest.gate.close();
        guest.variables.cancel_and_drain(Instant::now() + TIMEOUT).unwrap();
        guest.variables.close();
        let second = guest.variables.queue_tpm_write(b"second".to_vec());
        let stored = || {
            let file = fs::File::open(guest.dir.path().join("vars")).unwrap();
            VariableFile::open(file).unwrap().0.read_tpm().unwrap().unwrap()
        };
        assert_eq!(stored(), b"first", "nothing is written while the lease is expired");
        guest.variables.reopen().unwrap();
        guest.gate.open();
        guest.variables.wait_for_tpm(second);
        assert_eq!(stored(), b"second");
        let guest = Guest::of(guest.end());
        assert_eq!(guest.variables.read_tpm().unwrap().unwrap(), b"second");
    }

    #[test]
    fn incoming_variables_are_written_to_the_file() {
        let mut source = Guest::new();
        source.write(0x7000, b"SecureBoot");
        let saved = source.variables.save();
        assert_eq!(saved.blocks.len(), BLOCKS, "the template's blocks are not blank");
        let dir = source.end();
        let faults = Arc::new(FaultRecorder(Mutex::new(channel().0)));
        let target =
            UefiVariableStore::new_closed(config(&dir), DiskFiles::by_path(), DiskGate::new(), faults).unwrap();
        target.restore(&saved).unwrap();
        fs::write(dir.path().join("vars"), []).unwrap();
        target.reopen().unwrap();
        target.flush(Instant::now() + TIMEOUT);
        let stored = VariableFile::open(fs::File::open(dir.path().join("vars")).unwrap()).unwrap().1.unwrap();
        assert_eq!(&stored[0x7000..0x700a], b"SecureBoot");

        let too_many = SavedVariables { blocks: BTreeMap::from([(BLOCKS, String::new())]), ..saved.clone() };
        let damaged = SavedVariables { blocks: BTreeMap::from([(0, "AAAA".to_owned())]), ..saved };
        assert!(target.restore(&too_many).is_err() && target.restore(&damaged).is_err());
    }

    #[test]
    fn storage_error_pauses_the_guest_and_is_retried() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("vars"), []).unwrap();
        let (sender, received) = channel();
        let faults = Arc::new(FaultRecorder(Mutex::new(sender)));
        let variables = UefiVariableStore::open(config(&dir), DiskFiles::by_path(), DiskGate::new(), faults, || {
            Ok(vec![0; IMAGE_BYTES])
        });
        let variables = variables.unwrap();
        let (broken, _) = VariableFile::open(fs::File::open(dir.path().join("vars")).unwrap()).unwrap();
        let whole = locked(&variables.state).file.replace(broken);
        WritableFlash(variables.clone()).write(0, &[0x10]);
        WritableFlash(variables.clone()).write(0, &[7]);
        WritableFlash(variables.clone()).write(0, &[0xff]);
        let fault = received.recv_timeout(TIMEOUT).unwrap();
        assert!(fault.disk == "EFIVARS" && fault.message.contains("UEFI variables"), "{fault:?}");
        locked(&variables.state).file = whole;
        variables.flush(Instant::now() + TIMEOUT);
        let stored = VariableFile::open(fs::File::open(dir.path().join("vars")).unwrap()).unwrap().1.unwrap();
        assert_eq!(stored[0], 7);
    }
}

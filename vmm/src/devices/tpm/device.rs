//! A guest's TPM, which outlives its machines. A thread executes each command, persists any state change, and only then
//! delivers the response.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{fmt, io};

use serde::{Deserialize, Serialize};

use super::emulator::{Emulator, EmulatorError, RESPONSE_TIMEOUT, StateKind};
use super::registers::{Registers, TpmErrorCode};
use crate::bus::MmioDevice;
use crate::error::chain;
use crate::firmware::variables::{FlashError, UefiVariableStore};
use crate::sandbox::ThreadRole;
use crate::state::Version;
use crate::sync::locked;

/// How long a save waits for a command while the guest is paused. The caller has already waited once before the pause.
const PAUSED_SAVE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub enum TpmError {
    #[error(transparent)]
    Emulator(#[from] EmulatorError),
    #[error(transparent)]
    Storage(#[from] FlashError),
    #[error("cannot start the thread of the guest's TPM")]
    Thread(#[source] io::Error),
    #[error("the guest's TPM is busy with a long command, such as key generation; try again in a minute")]
    Busy,
    #[error("the saved state of the guest's TPM is damaged")]
    InvalidSavedState,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SavedTpm {
    version: Version<1>,
    registers: Registers,
    /// The response to an executed command that has not been delivered yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "answer")]
    response: Option<Vec<u8>>,
    /// Empty if the TPM has no permanent state yet.
    #[serde(with = "crate::state::bytes")]
    permanent: Vec<u8>,
    /// Empty if the TPM had failed. The restored guest then gets a freshly powered-on TPM.
    #[serde(with = "crate::state::bytes")]
    volatile: Vec<u8>,
}

/// Omits the guest's keys.
impl fmt::Debug for SavedTpm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SavedTpm").finish_non_exhaustive()
    }
}

pub struct Tpm {
    variable_store: Arc<UefiVariableStore>,
    state: Mutex<ChipState>,
    changed: Condvar,
    /// Held while waiting for a command; `state` never is.
    chip: Mutex<Chip>,
}

struct Chip {
    /// Dropped after a failure, because a late response would be mistaken for the next command's.
    emulator: Option<Emulator>,
    has_been_on: bool,
    /// The permanent state, as written or about to be written to the file.
    permanent_state: Option<Vec<u8>>,
}

impl Chip {
    fn with_emulator<T>(
        &mut self,
        action: impl FnOnce(&mut Emulator) -> Result<T, EmulatorError>,
    ) -> Result<T, EmulatorError> {
        let result = self.emulator.as_mut().ok_or(EmulatorError::Gone).and_then(action);
        if result.is_err() {
            self.emulator = None;
        }
        result
    }
}

#[derive(Default)]
struct ChipState {
    registers: Registers,
    /// A machine counter, used to drop responses to a previous machine's commands.
    machine_generation: u64,
    job: Option<Job>,
    is_working: bool,
    response: Option<Vec<u8>>,
    /// The number of the state write that must be durable before a response is delivered.
    write_seq: u64,
}

enum Job {
    Run(Vec<u8>),
    /// Deliver a response from before the guest was restored.
    DeliverRestoredResponse,
}

impl Tpm {
    /// Creates the TPM of a guest that starts on this host, with the permanent state from the `variables` file.
    pub fn new(emulator: Emulator, variable_store: Arc<UefiVariableStore>) -> Result<Arc<Self>, TpmError> {
        let chip = Mutex::new(Chip {
            emulator: Some(emulator),
            has_been_on: false,
            permanent_state: variable_store.read_tpm()?,
        });
        let tpm = Arc::new(Self { variable_store, state: Mutex::default(), changed: Condvar::new(), chip });
        let worker = Arc::clone(&tpm);
        ThreadRole::Tpm.spawn("", move || worker.serve()).map_err(TpmError::Thread)?;
        Ok(tpm)
    }

    /// Power-cycles the TPM for a new machine. If it has failed, the guest restarts without a TPM.
    pub fn power_on(&self) -> Result<(), TpmError> {
        let mut state = self.wait_idle(2 * RESPONSE_TIMEOUT)?;
        *state = ChipState {
            machine_generation: state.machine_generation + 1,
            write_seq: state.write_seq,
            ..ChipState::default()
        };
        drop(state);
        let mut chip = locked(&self.chip);
        // After the first power-on, swtpm's own state is authoritative.
        let permanent = chip.permanent_state.clone().filter(|_| !chip.has_been_on);
        let result = chip.with_emulator(|emulator| emulator.power_on(permanent.as_deref()));
        match result {
            Err(error) if chip.has_been_on => {
                tracing::error!("restarting the guest without its TPM: {}", chain(&error))
            }
            result => result?,
        }
        chip.has_been_on = true;
        Ok(())
    }

    /// Waits for the current command while the guest still runs, to keep that wait out of the pause.
    pub fn prepare_save(&self) {
        // A timeout is reported later, by the save of the paused guest.
        drop(self.wait_idle(RESPONSE_TIMEOUT));
    }

    /// Waits until no command is in progress.
    fn wait_idle(&self, timeout: Duration) -> Result<MutexGuard<'_, ChipState>, TpmError> {
        let deadline = Instant::now() + timeout;
        let mut state = locked(&self.state);
        while state.job.is_some() || state.is_working {
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                return Err(TpmError::Busy);
            }
            state = self.changed.wait_timeout(state, remaining).unwrap_or_else(PoisonError::into_inner).0;
        }
        Ok(state)
    }

    // -- the thread

    fn serve(&self) {
        loop {
            let mut state = locked(&self.state);
            let job = loop {
                match state.job.take() {
                    Some(job) => break job,
                    None => state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner),
                }
            };
            let machine_generation = state.machine_generation;
            state.is_working = true;
            drop(state);
            let job_result = match job {
                Job::Run(command) => Some(self.execute(&command)),
                Job::DeliverRestoredResponse => None,
            };
            let mut state = locked(&self.state);
            if let Some((response, write_seq)) = job_result {
                (state.response, state.write_seq) = (Some(response), write_seq.unwrap_or(state.write_seq));
            }
            let write_seq = state.write_seq;
            state.is_working = false;
            self.changed.notify_all();
            drop(state);
            self.variable_store.wait_for_tpm(write_seq);
            let mut state = locked(&self.state);
            if state.machine_generation == machine_generation
                && let Some(response) = state.response.take()
            {
                state.registers.set_response(&response);
            }
        }
    }

    /// Returns the response, and the number of the state write that must precede it, if any.
    fn execute(&self, command: &[u8]) -> (Vec<u8>, Option<u64>) {
        let mut chip = locked(&self.chip);
        match chip.with_emulator(|emulator| Ok((emulator.run(command)?, emulator.state(StateKind::Permanent)?))) {
            Ok((response, permanent_state)) if chip.permanent_state.as_ref() == Some(&permanent_state) => {
                (response, None)
            }
            Ok((response, permanent_state)) => (
                response,
                Some(self.variable_store.queue_tpm_write(chip.permanent_state.insert(permanent_state).clone())),
            ),
            Err(error) => {
                tracing::error!("TPM command failed; returning TPM_RC_FAILURE to the guest: {}", chain(&error));
                (TpmErrorCode::Failure.to_response(), None)
            }
        }
    }

    #[cfg(test)]
    pub fn drop_emulator(&self) {
        locked(&self.chip).emulator = None;
    }

    // -- saving

    /// The guest must be paused.
    pub fn save(&self) -> Result<SavedTpm, TpmError> {
        let state = self.wait_idle(PAUSED_SAVE_TIMEOUT)?;
        let (registers, response) = (state.registers.clone(), state.response.clone());
        drop(state);
        let mut chip = locked(&self.chip);
        let read_states =
            |emulator: &mut Emulator| Ok((emulator.state(StateKind::Permanent)?, emulator.state(StateKind::Volatile)?));
        let (permanent, volatile) = chip.with_emulator(read_states).unwrap_or_else(|error| {
            tracing::error!("saving the guest without the volatile state of its TPM: {}", chain(&error));
            (chip.permanent_state.clone().unwrap_or_default(), Vec::new())
        });
        Ok(SavedTpm { version: Version, registers, response, permanent, volatile })
    }

    pub fn restore(&self, saved: SavedTpm) -> Result<(), TpmError> {
        let SavedTpm { version: Version, registers, response, permanent, volatile } = saved;
        if !registers.is_valid() || registers.is_running() != response.is_some() {
            return Err(TpmError::InvalidSavedState);
        }
        let mut chip = locked(&self.chip);
        let permanent_state = Some(permanent).filter(|permanent| !permanent.is_empty());
        chip.with_emulator(|emulator| match &permanent_state {
            Some(permanent) if !volatile.is_empty() => emulator.resume(permanent, &volatile),
            permanent_state => emulator.power_on(permanent_state.as_deref()),
        })?;
        // The state may have changed on the source without having been written.
        let write_seq = permanent_state.clone().map_or(0, |permanent| self.variable_store.queue_tpm_write(permanent));
        (chip.permanent_state, chip.has_been_on) = (permanent_state, true);
        drop(chip);
        let mut state = locked(&self.state);
        let job = response.is_some().then_some(Job::DeliverRestoredResponse);
        *state = ChipState {
            registers,
            machine_generation: state.machine_generation + 1,
            job,
            is_working: false,
            response,
            write_seq,
        };
        self.changed.notify_all();
        Ok(())
    }
}

/// The guest's MMIO window to the TPM.
pub struct TpmMmio(pub Arc<Tpm>);

impl MmioDevice for TpmMmio {
    fn read(&mut self, offset: u64, data: &mut [u8]) {
        locked(&self.0.state).registers.read(offset, data);
    }

    fn write(&mut self, offset: u64, data: &[u8]) {
        let mut state = locked(&self.0.state);
        if let Some(command) = state.registers.write(offset, data) {
            state.job = Some(Job::Run(command));
            self.0.changed.notify_all();
        }
    }
}

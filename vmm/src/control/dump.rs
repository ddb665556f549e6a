//! Handles `dump_attach`.

use std::io;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use vmm_control::{ErrorCode, Notice, PauseReason};

use super::Control;
use crate::error::chain;
use crate::saved::dump::{DumpError, DumpSession};
use crate::saved::parts::MachineComponents;

/// An accepted dump request, which a stream thread serves.
pub(super) struct DumpStream {
    session: DumpSession,
    parts: Arc<MachineComponents>,
    control: Arc<Control>,
}

impl DumpStream {
    pub(crate) fn begin(control: &Arc<Control>) -> Result<Self, (ErrorCode, String)> {
        let invalid_state = |message: &str| (ErrorCode::InvalidState, message.to_owned());
        let running = control.running.get().ok_or_else(|| invalid_state("the VMM is still starting"))?;
        control.check_devices_mutable(running).map_err(|_| invalid_state(&DumpError::Aborted.to_string()))?;
        let was_running = running.gate.is_open();
        let session = running.saves.dumps().begin().map_err(|error| match error {
            DumpError::InProgress => (ErrorCode::InUse, error.to_string()),
            _ => invalid_state(&error.to_string()),
        })?;
        let machine = control.machine().ok_or_else(|| invalid_state("the guest is starting or shutting down"))?;
        if was_running {
            control.notify(Notice::Paused { reason: PauseReason::Requested, quiesced: false });
        }
        Ok(Self { session, parts: machine.parts, control: Arc::clone(control) })
    }

    pub(crate) fn serve(self, socket: &UnixStream) -> io::Result<String> {
        let result = self.session.run(&self.parts, socket);
        if self.control.running.get().is_some_and(|running| running.gate.is_open()) {
            self.control.notify(Notice::Resumed);
        }
        match &result {
            Ok(()) => tracing::info!("guest memory dumped"),
            Err(error) => tracing::warn!(error = chain(error), "cannot dump guest memory"),
        }
        result.map(|()| "dump sent".to_owned()).map_err(io::Error::other)
    }
}

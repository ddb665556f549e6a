//! Reads the log of the packets that the security groups of a local guest have dropped.

use overlay::DropLogEntry;
use statemachine::VmId;

use super::networks::{Networks, blocking};

impl Networks {
    pub async fn drop_log(&self, vm: VmId) -> Result<Vec<DropLogEntry>, overlay::Error> {
        let shared = self.0.as_ref().ok_or_else(|| self.not_ready_error())?;
        blocking(shared.run(move |overlay| overlay.read_drop_log(vm)).await.ok_or_else(|| self.not_ready_error())?)
            .await
    }
}

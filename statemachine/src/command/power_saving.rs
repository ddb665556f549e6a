//! Commands that power idle hosts off and on.

use serde::{Deserialize, Serialize};

use super::Command;
use crate::ids::{ClusterId, HostId, Seq};
use crate::state::{PowerAction, WakeReason};

/// Encoded by position: add variants at the end.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum PowerSavingCommand {
    /// `None` leaves a setting unchanged.
    Set {
        cluster: ClusterId,
        power_off_idle_hosts: Option<bool>,
        hosts_in_reserve: Option<u16>,
    },
    /// Puts an idle host into maintenance and powers it off.
    PowerOff {
        host: HostId,
    },
    PowerOn {
        host: HostId,
        reason: WakeReason,
    },
    /// Activates a host that responds again.
    Activate {
        host: HostId,
    },
    /// Gives up on the power action of the phase that began at `since`.
    Fail {
        host: HostId,
        since: Seq,
        action: PowerAction,
    },
}

impl From<PowerSavingCommand> for Command {
    fn from(command: PowerSavingCommand) -> Command {
        Command::PowerSaving(Box::new(command))
    }
}

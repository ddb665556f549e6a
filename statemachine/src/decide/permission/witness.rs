//! The commands that may originate on a witness (docs/adr/0062-a-witness-can-only-vote.md).

use crate::command::{Actor, Command, HostNetworkCommand, Request};

/// Denies every command that is not listed. The actor also needs the command's usual role, which limits a report to
/// the witness itself.
pub(super) fn may_submit(request: &Request) -> bool {
    match (&request.actor, &request.command) {
        // `quorate leave`. Not `HostMove`, which would get it a certificate for an address of its choice.
        (Actor::Root(_), Command::HostMaintenance { host } | Command::HostRemove { host }) => *host == request.origin,
        // No host accepts this command from a peer (`Request::may_come_from`).
        (Actor::LeaderTask(_), Command::SiteRecover { .. }) => true,
        (Actor::Host(_), Command::HostNetwork(command)) => {
            matches!(
                **command,
                HostNetworkCommand::Report { .. }
                    | HostNetworkCommand::ReportWithOptions { .. }
                    | HostNetworkCommand::ReportChecked { .. }
            )
        }
        // Not `ReportOverlay`, which would make it a WireGuard peer.
        (Actor::Host(_), command) => matches!(
            command,
            Command::HostShutDown { .. }
                | Command::ReportAudit { .. }
                | Command::ReportHost { .. }
                | Command::ReportLoad { .. }
                | Command::ReportMachine { .. }
                | Command::ReportCpu { .. }
                | Command::ReportService { .. }
                | Command::ReportUpgrade { .. }
                | Command::ReportWatchdog { .. }
        ),
        // The leader cannot verify that the witness has authenticated a token, a user or a joining machine.
        _ => false,
    }
}

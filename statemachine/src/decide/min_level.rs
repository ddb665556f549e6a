//! The gate for sites of releases 0.1 to 0.3. Their data opens at its old feature level, but the rules are written only
//! for [`MIN_FEATURE_LEVEL`] and above. Until the leader has raised the level, such a site accepts only the commands
//! that lead there. Leases are not in the log, so guests keep running meanwhile.

use super::Context;
use crate::command::Command;
use crate::rejection::Rejection;

/// The feature level of release 0.4, the oldest release whose hosts may be in a site with this build.
pub const MIN_FEATURE_LEVEL: u32 = 13;

pub(super) fn check(context: &Context<'_>) -> Result<(), Rejection> {
    let level = context.feature_level();
    if level >= MIN_FEATURE_LEVEL || is_needed_to_raise_level(&context.request.command) {
        return Ok(());
    }
    Err(Rejection::FeatureLevel { needed: MIN_FEATURE_LEVEL, level })
}

/// The rules of these commands must produce only events that the site's level has, unless they raise it.
fn is_needed_to_raise_level(command: &Command) -> bool {
    matches!(
        command,
        // A host reports the level that it supports, over a connection that needs a valid certificate.
        Command::ReportHost { .. }
            | Command::CertificateIssue { .. }
            // An unreachable host does not hold the level back.
            | Command::HostSuspect { .. }
            | Command::HostLost { .. }
            | Command::HostRecover { .. }
            | Command::FeatureLevelActivate { .. }
            | Command::SiteRecover { .. }
    )
}

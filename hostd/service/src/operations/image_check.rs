//! Checks the disks of a VM definition against their images, where this host can read them. The host that starts the VM
//! checks again.

use std::time::Duration;

use hostd_api::Problem;
use hostd_api::problem::Code;
use hostd_api::spec::DiskBody;
use statemachine::state::Disk;
use vmm_control::image::{self, ImageError};

use super::Writer;
use crate::reconcile::guest_files;
use crate::work_limit::WorkLimit;

/// Unresponsive storage must not block the definition of a VM.
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// Limits the threads that unresponsive storage can block.
static CHECKS: WorkLimit = WorkLimit::new("image checks", 16, CHECK_TIMEOUT);

/// Rejects disk definitions that can never work.
pub(crate) async fn check<'a>(writer: &Writer, disks: impl Iterator<Item = &'a DiskBody>) -> Result<(), Problem> {
    // The check reveals the contents of host files, so it runs only for site admins.
    if writer.require_site_admin().is_err() {
        return Ok(());
    }
    let disks: Vec<(Disk, bool)> = disks.map(|body| (body.clone().into(), body.format_is_said)).collect();
    let preflight = writer.host.preflight.clone();
    let find_error = move || {
        disks.iter().find_map(|(disk, is_format_explicit)| {
            // A path that is missing or disallowed here may be valid on the host that runs the VM.
            let config = guest_files::disk_config(disk, preflight.allowed_paths()).ok()?;
            let error = image::validate_images(&config, *is_format_explicit).err()?;
            // Other errors may be transient, for example while the image is being written.
            let is_format_error = matches!(
                error,
                ImageError::IsQcow2 { .. }
                    | ImageError::NotQcow2 { .. }
                    | ImageError::Unsupported { .. }
                    | ImageError::BackingName { .. }
                    | ImageError::BackingFormat { .. }
                    | ImageError::NoBacking { .. }
            );
            is_format_error.then(|| format!("disk {}: {error}", disk.id))
        })
    };
    match tokio::time::timeout(CHECK_TIMEOUT, CHECKS.run_blocking(find_error)).await {
        Ok(Ok(Some(why))) => Err(Problem::new(Code::BadRequest, why).with_field("disks")),
        _ => Ok(()),
    }
}

//! Plans medium changes, so that a running guest's CD-ROM drives hold the images in its definition.
//!
//! A change fails if the image is missing on this host or the guest has locked the drive. It is retried with backoff,
//! and immediately when the definition specifies another image. Meanwhile the cause is reported as a failed hot plug,
//! which is cleared when the change succeeds.
//!
//! A medium that the guest ejects stays out, and that is reported too. Specifying the same image again reinserts it:
//! the log then lists the drive as unplugged until the host's next report.

use statemachine::ids::{Seq, VmId};
use statemachine::state::{DeviceReport, Vm};

use super::guest::{Guest, RetryBackoff};
use super::{Action, GuestReport, PlanInput};
use crate::lease::clock::Boottime;

const EJECTED_MESSAGE: &str = "the guest has ejected it; run `quorate vm set` with the same --cdrom to reinsert it";

/// The state of a CD-ROM drive in the VMM.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Drive {
    /// The last inserted image, which the guest may have ejected since. Empty if there is none.
    medium: String,
    is_ejected: bool,
    /// The VMM's next status may predate the last change.
    status_may_be_stale: bool,
    /// The log lists the drive as unplugged, which requests a reinsertion.
    is_requested_again: bool,
    /// The pending change, after its first attempt.
    attempt: Option<MediumChange>,
}

/// An attempt to insert an image or to empty the drive.
#[derive(Debug, Clone, PartialEq, Eq)]
struct MediumChange {
    image: String,
    retry: RetryBackoff,
    /// The error of the last attempt.
    rejection: Option<String>,
}

impl Drive {
    pub fn with_medium(medium: Option<String>) -> Drive {
        Drive { medium: medium.unwrap_or_default(), ..Drive::default() }
    }

    /// Records whether the VMM reports the medium as ejected.
    pub fn observe(&mut self, is_ejected: bool) {
        if !std::mem::take(&mut self.status_may_be_stale) {
            self.is_ejected = is_ejected;
        }
    }

    /// Sets the wanted image. A different image, or the same one specified again, is tried immediately.
    pub fn set_desired(&mut self, image: &str, is_requested_again: bool) {
        let is_new_request = is_requested_again && !self.is_requested_again;
        self.is_requested_again = is_requested_again;
        if is_new_request && self.is_ejected {
            self.medium.clear();
        }
        self.attempt.take_if(|attempt| is_new_request || attempt.image != image);
    }

    /// Records that a medium change was sent to the VMM.
    pub fn begin_change(&mut self, image: &str, now: Boottime) {
        self.attempt.take_if(|attempt| attempt.image != image);
        let new_attempt = || MediumChange { image: image.to_owned(), retry: RetryBackoff::default(), rejection: None };
        self.attempt.get_or_insert_with(new_attempt).retry.record_attempt(Seq::ZERO, now);
    }

    /// Records the result of a medium change.
    pub fn finish_change(&mut self, image: String, rejection: Option<String>) {
        if let Some(attempt) = self.attempt.as_mut().filter(|attempt| attempt.image == image) {
            attempt.rejection.clone_from(&rejection);
        }
        if rejection.is_none() {
            (self.medium, self.is_ejected, self.status_may_be_stale) = (image, false, true);
        }
    }
}

/// Plans for a live guest with a current permit that is not migrating.
pub(super) fn plan_media(input: &PlanInput<'_>, vm: VmId, stored_vm: &Vm, guest: &Guest, actions: &mut Vec<Action>) {
    let epoch = guest.epoch;
    let plugs = input.fold.state.hotplugs.get(&vm);
    for (id, image) in stored_vm.granted_spec.iter().flat_map(|spec| spec.cdrom_drives()) {
        // A VMM of an older release has no drives.
        let Some(drive) = guest.drives.get(&id) else { continue };
        let attempt = drive.attempt.as_ref().filter(|attempt| attempt.image == image);
        let reported = plugs.and_then(|plugs| plugs.reported.get(&id));
        let is_settled = drive.medium == image;
        if !is_settled && attempt.is_none_or(|attempt| attempt.retry.is_due(Seq::ZERO, input.now)) {
            actions.push(Action::SetMedium { vm, epoch, drive: id.clone(), image: image.to_owned() });
        }
        let status = match reported {
            _ if !is_settled => attempt.and_then(|attempt| attempt.rejection.clone()).map(DeviceReport::NotPlugged),
            _ if drive.is_ejected => Some(DeviceReport::NotPlugged(EJECTED_MESSAGE.to_owned())),
            Some(DeviceReport::NotPlugged(_)) if image.is_empty() => Some(DeviceReport::Unplugged),
            Some(DeviceReport::NotPlugged(_) | DeviceReport::Unplugged) => Some(DeviceReport::Plugged),
            _ => None,
        };
        if let Some(status) = status.filter(|status| reported != Some(status)) {
            actions.push(Action::Report { vm, epoch, report: GuestReport::Device(id, status) });
        }
    }
}

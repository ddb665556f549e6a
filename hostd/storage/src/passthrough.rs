//! Executes the SCSI commands of a guest's passthrough disk on the paths of its LUN (ADR 91).

mod command;
mod key_file;
mod multipath;
#[cfg(test)]
mod tests;

use std::io;
use std::path::PathBuf;

use vmm_control::scsi::{SYNC_PATHS, ScsiResponse};

use self::command::Command;
use self::key_file::GuestKeys;
use self::multipath::Registration;
use crate::error::reject;
use crate::scsi::{Response, ScsiPath, Transfer};
use crate::system::{BlockDevice, System};
use crate::{Result, lun};

/// Rejects a LUN that has no SCSI commands, such as an NVMe namespace.
pub fn check_is_scsi(wwid: &str) -> Result {
    match lun::paths_with_wwid(&System::host(), wwid).iter().all(|it| it.sysfs_path("device/scsi_level").exists()) {
        true => Ok(()),
        false => reject(format!("LUN {wwid} is not a SCSI disk; attach it without `passthrough`")),
    }
}

pub struct PassthroughLun {
    wwid: String,
    registration: Registration,
    is_permitted: Box<dyn Fn() -> bool + Send>,
}

impl PassthroughLun {
    /// `is_permitted` returns whether the guest may still use the LUN.
    pub fn new(wwid: &str, file: PathBuf, is_permitted: Box<dyn Fn() -> bool + Send>) -> PassthroughLun {
        PassthroughLun { wwid: wwid.to_owned(), registration: Registration::load(file), is_permitted }
    }

    /// Takes and returns the messages of [`vmm_control::scsi`]. The request is untrusted.
    pub fn execute(&mut self, request: &[u8]) -> Vec<u8> {
        let response = self.execute_on(&self.online_paths(), request);
        ScsiResponse { status: response.status, sense: &response.sense, data: &response.data }.encode()
    }

    /// Gives the guest's key to paths that have appeared or come back.
    pub fn sync_paths(&mut self) {
        if self.registration.keys != GuestKeys::default() {
            let paths = self.online_paths();
            self.registration.sync(&guard_paths(&paths, &*self.is_permitted));
        }
    }

    /// Writes the guest's key if it has changed.
    pub fn save(&mut self) -> Result {
        self.registration.save()
    }

    fn online_paths(&self) -> Vec<BlockDevice> {
        lun::paths_with_wwid(&System::host(), &self.wwid).into_iter().filter(BlockDevice::is_online).collect()
    }

    fn execute_on(&mut self, paths: &[impl ScsiPath], request: &[u8]) -> Response {
        let paths = guard_paths(paths, &*self.is_permitted);
        if request == SYNC_PATHS {
            self.registration.sync(&paths);
            return Response::default();
        }
        let response = match Command::parse(request) {
            Err(rejection) => Some(rejection),
            Ok(Command::In(query)) => multipath::query(&paths, query).map(|it| query.hide_unsupported(it)),
            Ok(Command::Out(change)) => self.registration.execute(&paths, change),
        };
        response.unwrap_or_else(command::communication_failure)
    }
}

/// Checks the permit before each change, because the timeout of an earlier path can outlast it.
struct GuardedPath<'a> {
    path: &'a dyn ScsiPath,
    is_permitted: &'a dyn Fn() -> bool,
}

fn guard_paths<'a>(paths: &'a [impl ScsiPath], is_permitted: &'a dyn Fn() -> bool) -> Vec<GuardedPath<'a>> {
    paths.iter().map(|path| GuardedPath { path, is_permitted }).collect()
}

impl ScsiPath for GuardedPath<'_> {
    fn name(&self) -> String {
        self.path.name()
    }

    fn execute(&self, cdb: &[u8], data: Transfer<'_>) -> io::Result<Response> {
        match data {
            Transfer::Out(_) if !(self.is_permitted)() => Err(io::ErrorKind::PermissionDenied.into()),
            _ => self.path.execute(cdb, data),
        }
    }
}

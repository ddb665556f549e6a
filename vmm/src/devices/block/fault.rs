//! Applies a disk's error policy to I/O errors.

use std::io;

use vmm_control::{DiskFault, OnError};

use super::request::Operation;

/// Notified when an I/O error pauses the guest. Called on the disk thread; must not block.
pub trait DiskFaults: Send + Sync {
    fn report_stop(&self, fault: DiskFault);

    /// A driver's reset of `disk` has begun to wait for requests in flight, or no longer waits. The guest must not run
    /// in between: after at most a short timeout, drivers reuse the buffers of those requests or remove the disk.
    fn set_reset_waiting(&self, _disk: &str, _is_waiting: bool) {}
}

/// How to handle a failed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorAction {
    /// Hold the request and pause the guest until a retry is requested.
    Stop,
    Report,
    /// Complete the request as if it had succeeded.
    Ignore,
}

/// `errno` is positive.
pub fn error_action(policy: OnError, errno: i32) -> ErrorAction {
    match policy {
        // hostd handles the action after the pause.
        OnError::Stop | OnError::LeavePaused | OnError::Kill => ErrorAction::Stop,
        OnError::Report => ErrorAction::Report,
        OnError::Ignore => ErrorAction::Ignore,
        OnError::Enospc if is_no_space(errno) => ErrorAction::Stop,
        OnError::Enospc => ErrorAction::Report,
    }
}

/// Matches a full file system, an exceeded quota and a full thin pool.
fn is_no_space(errno: i32) -> bool {
    matches!(errno, libc::ENOSPC | libc::EDQUOT)
}

/// Describes a failed request for the storage administrator.
pub fn describe_fault(disk: &str, operation: Operation, len: u64, errno: i32) -> DiskFault {
    let error = io::Error::from_raw_os_error(errno);
    let description = match operation {
        Operation::Read { offset } => format!("read of {len} bytes at {offset}: {error}"),
        Operation::Write { offset, .. } => format!("write of {len} bytes at {offset}: {error}"),
        Operation::Flush => format!("flush: {error}"),
        Operation::Discard { offset, len } => format!("discard of {len} bytes at {offset}: {error}"),
        Operation::Zero { offset, len, .. } => format!("zeroing of {len} bytes at {offset}: {error}"),
    };
    DiskFault { disk: disk.to_owned(), message: description, no_space: is_no_space(errno) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lack_of_space_stops_under_enospc() {
        assert_eq!(error_action(OnError::Enospc, libc::ENOSPC), ErrorAction::Stop);
        assert_eq!(error_action(OnError::Enospc, libc::EDQUOT), ErrorAction::Stop);
        assert_eq!(error_action(OnError::Enospc, libc::EIO), ErrorAction::Report);
        for errno in [libc::EIO, libc::ENOSPC] {
            assert_eq!(error_action(OnError::Stop, errno), ErrorAction::Stop);
            assert_eq!(error_action(OnError::Report, errno), ErrorAction::Report);
            assert_eq!(error_action(OnError::Ignore, errno), ErrorAction::Ignore);
        }
    }

    #[test]
    fn a_fault_names_the_operation_and_offset() {
        let fault = describe_fault("vda", Operation::Write { offset: 8192, durable: false }, 4096, libc::ENOSPC);
        assert!(fault.no_space);
        assert!(fault.message.starts_with("write of 4096 bytes at 8192: No space left"), "{}", fault.message);
    }
}

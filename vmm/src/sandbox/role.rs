//! The roles of the VMM's threads: their names, which role spawns which, and the only way to spawn a thread.
//!
//! A thread's seccomp filter stacks on its parent's, and the kernel evaluates all of them. A role's filter must
//! therefore also allow the calls of the roles that it spawns, and the main thread's allows every listed call.

use std::cell::Cell;
use std::io;
use std::thread::{Builder, JoinHandle};

use super::filter;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ThreadRole {
    /// Builds machines, boots or restores the guest, and waits for it to stop.
    Main,
    Log,
    ConsoleLog,
    Control,
    /// Serves a control connection that was upgraded to a stream: console, guest agent or save.
    Stream,
    Throttle,
    Lease,
    Vcpu,
    /// Serves one disk's queue, and does its I/O if that uses io_uring.
    Disk,
    /// Does a disk's I/O without io_uring.
    DiskWorker,
    /// Reads CD-ROM media.
    Cdrom,
    /// Writes the UEFI variable store.
    Variables,
    /// Communicates with the guest's TPM emulator.
    Tpm,
    /// Raises the RTC interrupts.
    Clock,
    Nic,
    Announce,
    /// Console, entropy source, balloon and tablet.
    Virtio,
    Watchdog,
    Plug,
    /// Opens a hot-plugged device. For a USB device of the host, it then executes the transfers.
    PlugOpen,
    Unplug,
    /// Allocates or zeroes a part of the guest's huge pages.
    Prefault,
    /// Sends guest memory on one direct migration channel.
    Sender,
    /// Receives guest memory on one direct migration channel.
    Receiver,
}

/// Stack sizes for shallow call chains, deep ones, and library code. The default 2 MiB stack can become a transparent
/// huge page if it happens to be aligned, and is then fully resident from the first call.
const SMALL_STACK_BYTES: usize = 64 << 10;
const MEDIUM_STACK_BYTES: usize = 256 << 10;
const LARGE_STACK_BYTES: usize = 1 << 20;
/// The kernel's limit on thread names.
const MAX_NAME_BYTES: usize = 15;

thread_local! {
    /// The thread's role, for the violation message. It has no destructor, so a signal handler may read it.
    static ROLE: Cell<ThreadRole> = const { Cell::new(ThreadRole::Main) };
}

impl ThreadRole {
    pub const ALL: [Self; 24] = [
        Self::Main,
        Self::Log,
        Self::ConsoleLog,
        Self::Control,
        Self::Stream,
        Self::Throttle,
        Self::Lease,
        Self::Vcpu,
        Self::Disk,
        Self::DiskWorker,
        Self::Cdrom,
        Self::Variables,
        Self::Tpm,
        Self::Clock,
        Self::Nic,
        Self::Announce,
        Self::Virtio,
        Self::Watchdog,
        Self::Plug,
        Self::PlugOpen,
        Self::Unplug,
        Self::Prefault,
        Self::Sender,
        Self::Receiver,
    ];

    /// The thread's name, or the name prefix if the role has several threads.
    pub const fn thread_name(self) -> &'static str {
        match self {
            // The name of the binary.
            Self::Main => "vmm",
            Self::Log => "log",
            Self::ConsoleLog => "console-log",
            Self::Control => "control",
            Self::Stream => "stream",
            Self::Throttle => "throttle",
            Self::Lease => "lease",
            Self::Vcpu => "vcpu-",
            Self::Disk => "disk-",
            Self::DiskWorker => "disk-worker",
            Self::Cdrom => "cdrom",
            Self::Variables => "variables",
            Self::Tpm => "tpm",
            Self::Clock => "clock",
            Self::Nic => "nic-",
            Self::Announce => "announce",
            Self::Virtio => "virtio-",
            Self::Watchdog => "watchdog",
            Self::Plug => "plug",
            Self::PlugOpen => "plug-open",
            Self::Unplug => "unplug",
            Self::Prefault => "prefault",
            Self::Sender => "sender-",
            Self::Receiver => "receiver-",
        }
    }

    /// The roles that this role spawns.
    pub const fn spawned_roles(self) -> &'static [Self] {
        match self {
            Self::Main => &Self::ALL,
            Self::Control => &[Self::Stream, Self::PlugOpen],
            Self::Stream => &[Self::Throttle, Self::Sender],
            // Workers of reopened disks, and of a pool that grows.
            Self::Lease | Self::Disk => &[Self::DiskWorker],
            Self::Plug => &[Self::Unplug],
            Self::PlugOpen => &[Self::Disk, Self::DiskWorker, Self::Nic],
            _ => &[],
        }
    }

    const fn stack_bytes(self) -> usize {
        match self {
            Self::Throttle | Self::Announce => SMALL_STACK_BYTES,
            Self::Vcpu | Self::Stream | Self::Clock => MEDIUM_STACK_BYTES,
            _ => LARGE_STACK_BYTES,
        }
    }

    /// Spawns a thread under this role's filter. `which` is appended to the thread name.
    pub fn spawn<T: Send + 'static>(
        self,
        name_suffix: &str,
        body: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<JoinHandle<T>> {
        crate::sys::limit_allocator_arenas();
        let program = filter::program(self).map_err(io::Error::other)?;
        let mut name = format!("{}{name_suffix}", self.thread_name());
        name.truncate(name.floor_char_boundary(MAX_NAME_BYTES));
        Builder::new().name(name).stack_size(self.stack_bytes()).spawn(move || {
            ROLE.set(self);
            if let Some(program) = program {
                filter::install_or_abort(program);
            }
            body()
        })
    }

    /// The role of the calling thread.
    pub fn current() -> Self {
        ROLE.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_role_is_listed_once_in_its_order() {
        assert!(ThreadRole::ALL.is_sorted_by(|a, b| a < b));
    }

    #[test]
    fn a_thread_has_the_name_and_the_role_that_it_was_started_with() {
        let started =
            ThreadRole::Vcpu.spawn("3", || (std::thread::current().name().map(str::to_owned), ThreadRole::current()));
        assert_eq!(started.unwrap().join().unwrap(), (Some("vcpu-3".to_owned()), ThreadRole::Vcpu));
        let long =
            ThreadRole::Disk.spawn("of-a-long-näme", || std::thread::current().name().map(str::to_owned)).unwrap();
        assert_eq!(long.join().unwrap().as_deref(), Some("disk-of-a-long-"));
    }
}

//! The system calls that each role may make: tables for all threads, for groups of roles, and for single roles.

use std::collections::BTreeSet;

use super::kvm_requests::*;
use super::role::ThreadRole;
use super::rule::Rule;
use super::vfio_requests::*;
use crate::devices::usb::host::usbfs::*;

macro_rules! call {
    ($call:ident) => {
        Rule::any(libc::$call, stringify!($call))
    };
}

macro_rules! ioctl {
    ($request:ident) => {
        Rule::any(libc::SYS_ioctl, stringify!($request)).arg_equals(1, $request)
    };
    (libc $request:ident) => {
        Rule::any(libc::SYS_ioctl, stringify!($request)).arg_equals(1, libc::$request as u32)
    };
}

/// No mapping may be made executable.
const EXEC: u32 = libc::PROT_EXEC as u32;
/// `sys::kick_signal`. glibc reserves the first two real-time signals.
pub const KICK_SIGNAL: u32 = 35;
/// The `clone` flags with which glibc creates a thread.
const THREAD_CLONE_FLAGS: u32 = (libc::CLONE_VM
    | libc::CLONE_FS
    | libc::CLONE_FILES
    | libc::CLONE_SIGHAND
    | libc::CLONE_THREAD
    | libc::CLONE_SYSVSEM
    | libc::CLONE_SETTLS
    | libc::CLONE_PARENT_SETTID
    | libc::CLONE_CHILD_CLEARTID) as u32;

/// The second of the two real-time signals that glibc reserves.
const SIGSETXID: u32 = 33;
/// The scheduling policy that `sys::raise_priority` requests.
const REALTIME_POLICY: u32 = (libc::SCHED_FIFO | libc::SCHED_RESET_ON_FORK) as u32;
/// Not in the libc crate yet.
const MADV_GUARD_INSTALL: i32 = 102;

const fn advice(advice: i32) -> Rule {
    Rule::any(libc::SYS_madvise, "SYS_madvise").arg_equals(2, advice as u32)
}

const fn fcntl(command: i32) -> Rule {
    Rule::any(libc::SYS_fcntl, "SYS_fcntl").arg_equals(1, command as u32)
}

/// Calls of every thread: memory, locks, eventfds, signals and exit.
const ALL_THREADS: &[Rule] = &[
    call!(SYS_read),
    call!(SYS_write),
    call!(SYS_close),
    call!(SYS_futex),
    call!(SYS_poll),
    call!(SYS_mmap).arg_bits_clear(2, EXEC),
    call!(SYS_mprotect).arg_bits_clear(2, EXEC),
    call!(SYS_munmap),
    call!(SYS_mremap).untested("reallocation of a buffer too large for the allocator's heap"),
    call!(SYS_brk),
    advice(libc::MADV_DONTNEED),
    fcntl(libc::F_GETFD),
    fcntl(libc::F_DUPFD_CLOEXEC),
    call!(SYS_getrandom).untested("a thread's first hash table, and guest entropy, which no test guest requests"),
    call!(SYS_rt_sigprocmask),
    call!(SYS_rt_sigreturn),
    call!(SYS_sigaltstack),
    call!(SYS_gettid),
    call!(SYS_getpid),
    call!(SYS_tgkill).arg_equals(2, KICK_SIGNAL),
    call!(SYS_tgkill).arg_equals(2, libc::SIGABRT as u32).untested("abort after a double panic"),
    call!(SYS_clock_nanosleep),
    call!(SYS_clock_gettime).untested("vDSO fallback for clock sources that it cannot read"),
    call!(SYS_restart_syscall).untested("after a SIGSTOP"),
    call!(SYS_sched_yield).untested("a std channel whose other end is in the middle of an operation"),
    call!(SYS_exit),
    call!(SYS_exit_group),
];

/// Calls for spawning a thread, which starts under its parent's filters.
const SPAWNS_THREADS: &[Rule] = &[
    call!(SYS_clone).arg_equals(0, THREAD_CLONE_FLAGS),
    call!(SYS_clone3).untested("another filter returns ENOSYS, because a filter cannot inspect its flags"),
    call!(SYS_set_robust_list),
    call!(SYS_rseq),
    call!(SYS_sched_getaffinity),
    advice(MADV_GUARD_INSTALL).untested("how glibc 2.42 and later guard a stack"),
    call!(SYS_prctl).arg_equals(0, libc::PR_SET_NAME as u32),
    call!(SYS_prctl).arg_equals(0, libc::PR_SET_NO_NEW_PRIVS as u32),
    call!(SYS_seccomp).arg_equals(0, libc::SECCOMP_SET_MODE_FILTER),
];

/// Calls for probing a disk and setting up either I/O backend.
const OPENS_DISKS: &[Rule] = &[
    fcntl(libc::F_GETFL),
    fcntl(libc::F_SETFL),
    call!(SYS_statx),
    call!(SYS_fstatfs),
    call!(SYS_lseek),
    call!(SYS_pread64),
    call!(SYS_preadv),
    call!(SYS_fdatasync),
    call!(SYS_fallocate),
    call!(SYS_pwritev2).untested("the header of an image that another process left marked as in use"),
    call!(SYS_io_uring_setup),
    call!(SYS_io_uring_register),
    call!(SYS_eventfd2),
];

/// Any thread that holds a device may raise its interrupts, or drop the last reference to its doorbells and vectors.
const HOLDS_DEVICES: &[Rule] = &[
    ioctl!(KVM_IRQ_LINE),
    ioctl!(KVM_SIGNAL_MSI),
    ioctl!(KVM_IRQFD),
    ioctl!(KVM_IOEVENTFD),
    ioctl!(KVM_SET_GSI_ROUTING),
];

/// Calls for a stream socket to hostd.
const SOCKET_IO: &[Rule] = &[
    // TCP Fast Open could connect a closed migration channel to another address.
    call!(SYS_sendto).arg_bits_clear(3, libc::MSG_FASTOPEN as u32),
    call!(SYS_recvfrom),
    ioctl!(libc FIONBIO),
    call!(SYS_setsockopt).arg_equals(1, libc::SOL_SOCKET as u32),
    call!(SYS_shutdown),
];

/// Calls for rearming the lease's two kinds of timer.
const SETS_TIMERS: &[Rule] = &[call!(SYS_timerfd_settime), call!(SYS_timer_settime)];

const MAIN: &[Rule] = &[
    // The start marker, the exit report, and removal of the socket.
    call!(SYS_openat),
    call!(SYS_rename),
    call!(SYS_unlink),
    call!(SYS_fsync),
    // The control socket.
    call!(SYS_socket).arg_equals(0, libc::AF_UNIX as u32),
    call!(SYS_bind),
    call!(SYS_listen),
    call!(SYS_chmod),
    call!(SYS_signalfd4),
    call!(SYS_timerfd_create),
    call!(SYS_uname),
    // glibc installs this signal's handler when the first thread is spawned.
    call!(SYS_rt_sigaction).arg_equals(0, SIGSETXID),
    // Building a machine.
    advice(libc::MADV_DONTDUMP),
    advice(libc::MADV_HUGEPAGE),
    advice(libc::MADV_MERGEABLE).untested("guests of a cluster that uses KSM"),
    call!(SYS_mbind).arg_equals(2, libc::MPOL_PREFERRED as u32).untested("guests with NUMA nodes"),
    ioctl!(KVM_CREATE_VM),
    ioctl!(KVM_CHECK_EXTENSION),
    ioctl!(KVM_GET_VCPU_MMAP_SIZE),
    ioctl!(KVM_GET_SUPPORTED_CPUID),
    ioctl!(KVM_GET_SUPPORTED_HV_CPUID).untested("test hosts whose KVM has no Hyper-V support"),
    ioctl!(KVM_GET_MSR_INDEX_LIST),
    ioctl!(KVM_SET_IDENTITY_MAP_ADDR),
    ioctl!(KVM_SET_TSS_ADDR),
    ioctl!(KVM_CREATE_IRQCHIP),
    ioctl!(KVM_CREATE_PIT2),
    ioctl!(KVM_SET_USER_MEMORY_REGION),
    ioctl!(KVM_CREATE_VCPU),
    ioctl!(KVM_SET_CPUID2),
    ioctl!(KVM_ENABLE_CAP),
    ioctl!(KVM_GET_TSC_KHZ),
    ioctl!(KVM_SET_MSRS),
    ioctl!(KVM_GET_MSRS),
    ioctl!(KVM_GET_LAPIC),
    ioctl!(KVM_SET_LAPIC),
    ioctl!(KVM_GET_SREGS),
    ioctl!(KVM_SET_SREGS),
    ioctl!(KVM_SET_REGS),
    ioctl!(KVM_CREATE_DEVICE).for_passthrough(),
    ioctl!(KVM_SET_DEVICE_ATTR).for_passthrough(),
    call!(SYS_pwrite64).for_passthrough(),
    ioctl!(VFIO_DEVICE_SET_IRQS).for_passthrough(),
    ioctl!(VFIO_DEVICE_RESET).for_passthrough(),
    ioctl!(VFIO_IOMMU_MAP_DMA).for_passthrough(),
    ioctl!(VFIO_IOMMU_UNMAP_DMA).for_passthrough(),
    // Restoring an incoming guest.
    ioctl!(KVM_SET_CLOCK),
    ioctl!(KVM_SET_IRQCHIP),
    ioctl!(KVM_SET_PIT2),
    ioctl!(KVM_SET_MP_STATE),
    ioctl!(KVM_SET_XCRS),
    ioctl!(KVM_SET_XSAVE),
    ioctl!(KVM_SET_DEBUGREGS),
    ioctl!(KVM_SET_VCPU_EVENTS),
    ioctl!(KVM_SET_SREGS2).untested("guests that use PAE, which the flat test guests do not"),
    ioctl!(KVM_SET_ONE_REG).untested("guests with shadow stacks"),
    ioctl!(KVM_SET_TSC_KHZ).untested("guests from a host with another TSC frequency"),
];

const CONTROL: &[Rule] = &[
    call!(SYS_accept4),
    call!(SYS_recvmsg),
    call!(SYS_eventfd2),
    // Files passed by hostd.
    fcntl(libc::F_GETFL),
    // Reading the already open smaps file.
    call!(SYS_statx),
    call!(SYS_lseek),
];

const STREAM: &[Rule] = &[
    call!(SYS_uname),
    ioctl!(KVM_SET_USER_MEMORY_REGION),
    ioctl!(KVM_GET_DIRTY_LOG),
    ioctl!(KVM_CLEAR_DIRTY_LOG),
    // Reading the already open pagemap.
    call!(SYS_pread64),
    ioctl!(KVM_GET_CLOCK),
    ioctl!(KVM_GET_IRQCHIP),
    ioctl!(KVM_GET_PIT2),
];

/// A channel's socket, the dirty log and the pagemap.
const SENDER: &[Rule] = &[call!(SYS_writev), call!(SYS_recvfrom), ioctl!(KVM_CLEAR_DIRTY_LOG), call!(SYS_pread64)];

const RECEIVER: &[Rule] = &[call!(SYS_recvfrom), call!(SYS_writev)];

const VCPU: &[Rule] = &[
    // Listed first, because the filter checks the rules in this order.
    ioctl!(KVM_RUN),
    ioctl!(KVM_KVMCLOCK_CTRL),
    ioctl!(KVM_SET_USER_MEMORY_REGION).untested("a guest with firmware relocates its framebuffer"),
    call!(SYS_timer_create),
    call!(SYS_timer_delete),
    call!(SYS_pread64).for_passthrough(),
    call!(SYS_pwrite64).for_passthrough(),
    call!(SYS_eventfd2).for_passthrough(),
    ioctl!(VFIO_DEVICE_SET_IRQS).for_passthrough(),
    ioctl!(VFIO_DEVICE_RESET).for_passthrough(),
    ioctl!(VFIO_IOMMU_MAP_DMA).for_passthrough(),
    ioctl!(VFIO_IOMMU_UNMAP_DMA).for_passthrough(),
    // For a save; the first two also for fault reports.
    ioctl!(KVM_GET_REGS),
    ioctl!(KVM_GET_SREGS),
    ioctl!(KVM_GET_SREGS2),
    ioctl!(KVM_GET_MP_STATE),
    ioctl!(KVM_GET_MSRS),
    ioctl!(KVM_GET_LAPIC),
    ioctl!(KVM_GET_XSAVE),
    ioctl!(KVM_GET_XSAVE2).untested("CPUs whose XSAVE state exceeds one page"),
    ioctl!(KVM_GET_XCRS),
    ioctl!(KVM_GET_DEBUGREGS),
    ioctl!(KVM_GET_VCPU_EVENTS),
    ioctl!(KVM_GET_TSC_KHZ),
    ioctl!(KVM_GET_ONE_REG).untested("guests with shadow stacks"),
];

const DISK: &[Rule] = &[call!(SYS_io_uring_enter)];

const IMAGE_IO: &str = "hosts without io_uring";

const DISK_WORKER: &[Rule] = &[
    call!(SYS_preadv).untested(IMAGE_IO),
    call!(SYS_pwritev2).untested(IMAGE_IO),
    call!(SYS_fdatasync).untested(IMAGE_IO),
    call!(SYS_fallocate).untested(IMAGE_IO),
];

const CDROM: &[Rule] = &[call!(SYS_pread64).untested("the test guests have no drives")];

const VARIABLES: &[Rule] = &[
    call!(SYS_pwrite64).untested("the test guests have no UEFI"),
    call!(SYS_fdatasync).untested("the test guests have no UEFI"),
];

/// Calls for rotating the console log.
const CONSOLE_LOG: &[Rule] = &[
    call!(SYS_rename).untested("no test guest prints that much"),
    call!(SYS_openat).untested("no test guest prints that much"),
    call!(SYS_statx).untested("no test guest prints that much"),
];

const NIC: &[Rule] = &[
    call!(SYS_readv).untested(NO_FRAMES),
    call!(SYS_writev).untested(NO_FRAMES),
    call!(SYS_io_uring_enter).untested(NO_FRAMES),
    ioctl!(libc TUNSETOFFLOAD),
    ioctl!(libc TUNSETQUEUE).untested("the test guests' machine type has no multiqueue NICs"),
];

const NO_FRAMES: &str = "the test guests have no NIC driver; Linux guests send and receive";

const VIRTIO: &[Rule] = &[advice(libc::MADV_COLD).untested("the test guests have no balloon driver")];

const ANNOUNCE: &[Rule] = &[call!(SYS_writev)];

/// Real-time priority, so that the lease thread quiesces the disks in time, and the calls that stop DMA.
const LEASE: &[Rule] = &[
    call!(SYS_sched_setscheduler).arg_equals(1, REALTIME_POLICY),
    call!(SYS_pwrite64).for_passthrough(),
    ioctl!(VFIO_IOMMU_UNMAP_DMA).for_passthrough(),
];

const NO_USB: &str = "the test hosts have no USB devices";

const PLUG_OPEN: &[Rule] = &[
    ioctl!(libc TUNGETIFF),
    ioctl!(libc TUNSETVNETHDRSZ),
    ioctl!(libc TUNSETOFFLOAD),
    ioctl!(USBDEVFS_SUBMITURB).untested(NO_USB),
    ioctl!(USBDEVFS_REAPURBNDELAY).untested(NO_USB),
    ioctl!(USBDEVFS_DISCARDURB).untested(NO_USB),
    ioctl!(USBDEVFS_GET_SPEED).untested(NO_USB),
    ioctl!(USBDEVFS_CONTROL).untested(NO_USB),
    ioctl!(USBDEVFS_DISCONNECT_CLAIM).untested(NO_USB),
    ioctl!(USBDEVFS_RELEASEINTERFACE).untested(NO_USB),
    ioctl!(USBDEVFS_IOCTL).untested(NO_USB),
    ioctl!(USBDEVFS_SETCONFIGURATION).untested(NO_USB),
    ioctl!(USBDEVFS_SETINTERFACE).untested(NO_USB),
    ioctl!(USBDEVFS_CLEAR_HALT).untested(NO_USB),
    ioctl!(USBDEVFS_RESET).untested(NO_USB),
];

/// A list of rules. Each role uses several.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    AllThreads,
    SpawnsThreads,
    OpensDisks,
    HoldsDevices,
    SocketIo,
    SetsTimers,
    RoleSpecific(ThreadRole),
}

impl Table {
    pub fn all() -> impl Iterator<Item = Self> {
        let shared = [
            Self::AllThreads,
            Self::SpawnsThreads,
            Self::OpensDisks,
            Self::HoldsDevices,
            Self::SocketIo,
            Self::SetsTimers,
        ];
        shared.into_iter().chain(ThreadRole::ALL.into_iter().map(Self::RoleSpecific))
    }

    pub const fn rules(self) -> &'static [Rule] {
        match self {
            Self::AllThreads => ALL_THREADS,
            Self::SpawnsThreads => SPAWNS_THREADS,
            Self::OpensDisks => OPENS_DISKS,
            Self::HoldsDevices => HOLDS_DEVICES,
            Self::SocketIo => SOCKET_IO,
            Self::SetsTimers => SETS_TIMERS,
            Self::RoleSpecific(ThreadRole::Main) => MAIN,
            Self::RoleSpecific(ThreadRole::Control) => CONTROL,
            Self::RoleSpecific(ThreadRole::Stream) => STREAM,
            Self::RoleSpecific(ThreadRole::Sender) => SENDER,
            Self::RoleSpecific(ThreadRole::Receiver) => RECEIVER,
            Self::RoleSpecific(ThreadRole::Lease) => LEASE,
            Self::RoleSpecific(ThreadRole::Vcpu) => VCPU,
            Self::RoleSpecific(ThreadRole::Disk) => DISK,
            Self::RoleSpecific(ThreadRole::DiskWorker) => DISK_WORKER,
            Self::RoleSpecific(ThreadRole::Cdrom) => CDROM,
            Self::RoleSpecific(ThreadRole::Variables) => VARIABLES,
            Self::RoleSpecific(ThreadRole::Nic) => NIC,
            Self::RoleSpecific(ThreadRole::Announce) => ANNOUNCE,
            Self::RoleSpecific(ThreadRole::Virtio) => VIRTIO,
            Self::RoleSpecific(ThreadRole::ConsoleLog) => CONSOLE_LOG,
            Self::RoleSpecific(ThreadRole::PlugOpen) => PLUG_OPEN,
            Self::RoleSpecific(ThreadRole::Prefault) => &[],
            Self::RoleSpecific(
                ThreadRole::Log
                | ThreadRole::Throttle
                | ThreadRole::Tpm
                | ThreadRole::Clock
                | ThreadRole::Watchdog
                | ThreadRole::Plug
                | ThreadRole::Unplug,
            ) => &[],
        }
    }

    /// Whether threads of this role need the table directly.
    fn applies_to(self, role: ThreadRole) -> bool {
        use ThreadRole::{
            Cdrom, Control, Disk, Lease, Main, Nic, Plug, PlugOpen, Stream, Unplug, Vcpu, Virtio, Watchdog,
        };
        match self {
            Self::AllThreads => true,
            Self::SpawnsThreads => !role.spawned_roles().is_empty(),
            Self::OpensDisks => matches!(role, Main | Lease | PlugOpen),
            Self::HoldsDevices => matches!(
                role,
                Main | Control | Stream | Vcpu | Disk | Cdrom | Nic | Virtio | Watchdog | Plug | PlugOpen | Unplug
            ),
            Self::SocketIo => matches!(role, Main | Control | Stream),
            Self::SetsTimers => matches!(role, Main | Control | Lease | Vcpu),
            Self::RoleSpecific(owner) => owner == role,
        }
    }
}

/// The tables that threads of this role need directly.
pub fn tables_for(role: ThreadRole) -> impl Iterator<Item = Table> {
    Table::all().filter(move |table| table.applies_to(role))
}

/// The tables that this role's filter allows: its own and, transitively, those of the roles that it spawns.
pub fn allowed(role: ThreadRole) -> BTreeSet<Table> {
    let mut roles = vec![role];
    let mut next_index = 0;
    // Each role at most once.
    while let Some(role) = roles.get(next_index).copied() {
        next_index += 1;
        let new_roles = role.spawned_roles().iter().filter(|spawned_role| !roles.contains(spawned_role)).copied();
        roles.extend(new_roles.collect::<Vec<_>>());
    }
    roles.into_iter().flat_map(tables_for).collect()
}

/// Finds the rule in this role's direct tables that allows the call.
pub fn find(role: ThreadRole, call: libc::c_long, arguments: &[u64; 6]) -> Option<(Table, usize)> {
    tables_for(role).find_map(|table| {
        let rule_index = table.rules().iter().position(|rule| rule.allows(call, arguments))?;
        Some((table, rule_index))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_role_is_given_a_rule_twice() {
        for role in ThreadRole::ALL {
            let rules: Vec<_> = tables_for(role).flat_map(Table::rules).collect();
            for (at, rule) in rules.iter().enumerate() {
                let again = rules[at + 1..].iter().any(|other| rule.to_string() == other.to_string());
                assert!(!again, "{role:?} has {rule} twice");
            }
        }
    }

    #[test]
    fn the_signal_of_the_rules_is_that_of_the_kicks() {
        assert_eq!(KICK_SIGNAL as i32, crate::sys::kick_signal());
    }
}

//! The seccomp filter of a confined program. It is written in BPF, because seccompiler has no user notifications.

use std::io;
use std::os::fd::{FromRawFd, OwnedFd, RawFd};

use libc::{SECCOMP_RET_ALLOW, SECCOMP_RET_ERRNO, SECCOMP_RET_USER_NOTIF, c_long, c_ulong, sock_filter};

use crate::check_syscall;

// Opcodes of classic BPF.
const LOAD: u16 = 0x20;
const IF_EQUAL: u16 = 0x15;
const IF_AT_LEAST: u16 = 0x35;
const IF_ANY_BIT: u16 = 0x45;
const RETURN: u16 = 0x06;
// Offsets in `seccomp_data`.
const SYSCALL_NUMBER_OFFSET: u32 = 0;
const ARCHITECTURE_OFFSET: u32 = 4;
const FIRST_ARGUMENT_OFFSET: u32 = 16;

const AUDIT_ARCH_X86_64: u32 = 0xc000_003e;
const FIRST_X32_SYSCALL: u32 = 0x4000_0000;
/// Libraries fall back to another call after this error, as from `clone3` to `clone`.
const RETURN_ENOSYS: u32 = SECCOMP_RET_ERRNO | libc::ENOSYS as u32;
const RETURN_EPERM: u32 = SECCOMP_RET_ERRNO | libc::EPERM as u32;

const BLOCKED_SYSCALLS: [c_long; 14] = [
    // The network. io_uring can create sockets too.
    libc::SYS_socket,
    libc::SYS_socketpair,
    libc::SYS_io_uring_setup,
    // A child would survive the kill that cancels a job, and could still write.
    libc::SYS_fork,
    libc::SYS_vfork,
    libc::SYS_clone3,
    // Capabilities in a user namespace, other processes, and parts of the kernel that no parser needs.
    libc::SYS_unshare,
    libc::SYS_ptrace,
    libc::SYS_process_vm_writev,
    libc::SYS_bpf,
    libc::SYS_perf_event_open,
    libc::SYS_add_key,
    libc::SYS_request_key,
    libc::SYS_keyctl,
];

fn statement(code: u16, k: u32) -> sock_filter {
    sock_filter { code, jt: 0, jf: 0, k }
}

/// Skips `length` instructions unless the condition holds.
fn condition(code: u16, k: u32, skip_if_false: u8) -> sock_filter {
    sock_filter { code, jt: 0, jf: skip_if_false, k }
}

fn rule(call: c_long, action: u32) -> [sock_filter; 2] {
    [condition(IF_EQUAL, call as u32, 1), statement(RETURN, action)]
}

fn argument_rule(call: c_long, code: u16, value: i32, if_true: u32, if_false: u32) -> [sock_filter; 5] {
    [
        condition(IF_EQUAL, call as u32, 4),
        statement(LOAD, FIRST_ARGUMENT_OFFSET),
        condition(code, value as u32, 1),
        statement(RETURN, if_true),
        statement(RETURN, if_false),
    ]
}

pub(crate) fn compile() -> Vec<sock_filter> {
    let mut filter = vec![
        statement(LOAD, ARCHITECTURE_OFFSET),
        sock_filter { code: IF_EQUAL, jt: 1, jf: 0, k: AUDIT_ARCH_X86_64 },
        statement(RETURN, RETURN_ENOSYS),
        statement(LOAD, SYSCALL_NUMBER_OFFSET),
        condition(IF_AT_LEAST, FIRST_X32_SYSCALL, 1),
        statement(RETURN, RETURN_ENOSYS),
    ];
    filter.extend(rule(libc::SYS_openat, SECCOMP_RET_USER_NOTIF));
    filter.extend(BLOCKED_SYSCALLS.into_iter().flat_map(|call| rule(call, RETURN_ENOSYS)));
    filter.extend(argument_rule(libc::SYS_clone, IF_ANY_BIT, libc::CLONE_THREAD, SECCOMP_RET_ALLOW, RETURN_EPERM));
    filter.extend(argument_rule(libc::SYS_prctl, IF_EQUAL, libc::PR_SET_PDEATHSIG, RETURN_EPERM, SECCOMP_RET_ALLOW));
    filter.push(statement(RETURN, SECCOMP_RET_ALLOW));
    filter
}

/// Returns the descriptor that receives the notifications.
pub(crate) fn install_with_listener(filter: &[sock_filter]) -> io::Result<OwnedFd> {
    let listener = install(filter, libc::SECCOMP_FILTER_FLAG_NEW_LISTENER)?;
    // SAFETY: with this flag, the result is a new descriptor.
    Ok(unsafe { OwnedFd::from_raw_fd(listener as RawFd) })
}

fn install(filter: &[sock_filter], flags: c_ulong) -> io::Result<i64> {
    rustix::thread::set_no_new_privs(true)?;
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_ptr().cast_mut() };
    // SAFETY: the kernel only reads the program.
    check_syscall(unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &raw const program) })
}

/// Imitates a kernel that lacks `call`, for tests and benchmarks. It fails with ENOSYS in `body`, and in all threads
/// and processes that `body` starts.
pub fn without_system_call<T: Send>(call: c_long, body: impl FnOnce() -> T + Send) -> io::Result<T> {
    let [is_call, fail] = rule(call, RETURN_ENOSYS);
    let filter = [statement(LOAD, SYSCALL_NUMBER_OFFSET), is_call, fail, statement(RETURN, SECCOMP_RET_ALLOW)];
    std::thread::scope(|scope| scope.spawn(move || install(&filter, 0).map(|_| body())).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

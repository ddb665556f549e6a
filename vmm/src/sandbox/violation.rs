//! The SIGSYS handler, which logs a forbidden system call and its arguments before the process dies. hostd finds the
//! message at the end of the log of a process that left no exit report.

use std::io::{self, Cursor, Write};
use std::mem::MaybeUninit;
use std::ptr;

use super::role::ThreadRole;

const MAX_MESSAGE_BYTES: usize = 512;

/// Installs the SIGSYS handler. Call once per process.
pub(super) fn install_handler() -> io::Result<()> {
    // SAFETY: a zeroed sigaction is valid, and `on_violation` does only what a signal handler may.
    let result = unsafe {
        let mut action: libc::sigaction = MaybeUninit::zeroed().assume_init();
        action.sa_sigaction = on_violation as *const () as usize;
        action.sa_flags = libc::SA_SIGINFO;
        libc::sigemptyset(&mut action.sa_mask);
        libc::sigaction(libc::SIGSYS, &action, ptr::null_mut())
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// The kernel has restored the registers to their values at the system call.
extern "C" fn on_violation(_signal: libc::c_int, _info: *mut libc::siginfo_t, context: *mut libc::c_void) {
    // SAFETY: with SA_SIGINFO the third argument is the context of the interrupted thread.
    let registers = unsafe { (*context.cast::<libc::ucontext_t>()).uc_mcontext.gregs };
    let mut buffer = [0; MAX_MESSAGE_BYTES];
    let mut message = Cursor::new(&mut buffer[..]);
    let register = |index: libc::c_int| registers[index as usize];
    // Format into a stack buffer, without allocating; excess output is truncated.
    let _ = writeln!(
        message,
        "vmm: killed by the sandbox: a {:?} thread made system call {} ({:#x}, {:#x}, {:#x}, {:#x}), which no rule \
         allows",
        ThreadRole::current(),
        register(libc::REG_RAX),
        register(libc::REG_RDI),
        register(libc::REG_RSI),
        register(libc::REG_RDX),
        register(libc::REG_R10),
    );
    let len = message.position() as usize;
    // SAFETY: the buffer is on this stack. No rule allows reboot(2), and SIGSYS is blocked inside its handler, so this
    // second violation kills the process regardless of the handler. The arguments are not valid for a reboot.
    unsafe {
        libc::write(libc::STDERR_FILENO, buffer.as_ptr().cast(), len);
        libc::syscall(libc::SYS_reboot, 0, 0, 0, 0);
        libc::_exit(libc::SIGSYS + 128);
    }
}

//! Records every system call of a process. An outer seccomp filter forwards each call to the test, which records it and
//! lets it continue. Calls that the process's filters deny never arrive here.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::{self, MaybeUninit};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::sync::{Mutex, OnceLock};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};
use vmm::sandbox::ThreadRole;
use vmm::sandbox::tables::{self, Table};

/// The descriptor over which the child sends its seccomp listener. `sendmsg` on it is not intercepted.
const HANDOFF_FD: i32 = 1000;

/// Limit on recorded calls without a rule; enough to show what is missing.
const MAX_BORROWED: usize = 200;

/// Set by the one test in a process that records.
static RECORDER: OnceLock<Recorder> = OnceLock::new();

/// Collects the rules used by all recorded processes, as table and index.
#[derive(Default)]
pub(crate) struct Recorder {
    used: Mutex<BTreeSet<(Table, usize)>>,
    /// Calls that pass only because a thread's filter also allows the calls of the threads that it spawns.
    borrowed: Mutex<BTreeSet<String>>,
}

/// A thread of a recorded process.
struct Thread {
    role: ThreadRole,
    /// Whether the thread has installed its filter, after which its name and role are final.
    settled: bool,
}

impl Recorder {
    /// From now on every `TestVm` of this process is recorded.
    pub(crate) fn install() -> &'static Self {
        RECORDER.get_or_init(Self::default)
    }

    pub(crate) fn installed() -> Option<&'static Self> {
        RECORDER.get()
    }

    /// The unused rules that have no documented reason.
    pub(crate) fn unused(&self) -> Vec<String> {
        let used = self.used.lock().unwrap();
        let mut unused = Vec::new();
        for table in Table::all() {
            for (at, rule) in table.rules().iter().enumerate() {
                if !used.contains(&(table, at)) && rule.untested_reason().is_none() {
                    unused.push(format!("{table:?}: {rule}"));
                }
            }
        }
        unused
    }

    /// The calls that are missing from the calling role's table.
    pub(crate) fn borrowed(&self) -> Vec<String> {
        self.borrowed.lock().unwrap().iter().cloned().collect()
    }

    /// Spawns a process and records its calls until it and all its children have exited.
    pub(crate) fn spawn(&'static self, command: &mut Command) -> io::Result<Child> {
        let (near, far) = UnixStream::pair()?;
        let number = far.as_raw_fd();
        // SAFETY: `hand_out_listener` makes system calls only, on memory of its own stack.
        unsafe { command.pre_exec(move || hand_out_listener(number)) };
        std::thread::spawn(move || {
            if let Some(listener) = receive(&near) {
                self.listen(&listener);
            }
        });
        command.spawn()
    }

    fn listen(&self, listener: &OwnedFd) {
        let mut threads = BTreeMap::new();
        // Calls before the process installs its first filter are not recorded.
        let mut filtered = false;
        loop {
            let mut ready = [PollFd::new(listener.as_fd(), PollFlags::POLLIN)];
            let found = match poll(&mut ready, PollTimeout::NONE) {
                Ok(_) => ready[0].revents().unwrap_or(PollFlags::empty()),
                Err(_) => continue,
            };
            if !found.contains(PollFlags::POLLIN) {
                return;
            }
            // SAFETY: all zeros are valid, and the kernel requires a zeroed struct.
            let mut call: libc::seccomp_notif = unsafe { mem::zeroed() };
            // SAFETY: the kernel writes one notification.
            if unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_RECV, &mut call) } < 0 {
                // Its thread has ended or was interrupted meanwhile.
                continue;
            }
            let number = libc::c_long::from(call.data.nr);
            if filtered {
                self.record(&mut threads, call.pid, number, &call.data.args);
            }
            filtered |= number == libc::SYS_seccomp;
            let response = libc::seccomp_notif_resp {
                id: call.id,
                val: 0,
                error: 0,
                flags: libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32,
            };
            // SAFETY: the kernel reads one response, and rejects one that arrives too late.
            unsafe { libc::ioctl(listener.as_raw_fd(), libc::SECCOMP_IOCTL_NOTIF_SEND, &response) };
        }
    }

    fn record(&self, threads: &mut BTreeMap<u32, Thread>, thread: u32, call: libc::c_long, arguments: &[u64; 6]) {
        let known = threads.entry(thread).or_insert_with(|| Thread { role: role_of(thread), settled: false });
        match tables::find(known.role, call, arguments) {
            Some(rule) => drop(self.used.lock().unwrap().insert(rule)),
            None => {
                let mut borrowed = self.borrowed.lock().unwrap();
                if borrowed.len() < MAX_BORROWED {
                    borrowed.insert(format!("{:?}: call {call}, second argument {:#x}", known.role, arguments[1]));
                }
            }
        }
        if call == libc::SYS_seccomp && !known.settled {
            // A new thread is named by now. Until here it had the role of its parent.
            *known = Thread { role: role_of(thread), settled: true };
        }
    }
}

/// Derives the role from the thread name, which a new thread inherits from its parent.
fn role_of(thread: u32) -> ThreadRole {
    let name = std::fs::read_to_string(format!("/proc/{thread}/comm")).unwrap_or_default();
    let fits = ThreadRole::ALL.into_iter().filter(|role| name.trim_end().starts_with(role.thread_name()));
    fits.max_by_key(|role| role.thread_name().len()).unwrap_or(ThreadRole::Main)
}

/// Runs in the child: installs the filter and sends its listener to the test.
fn hand_out_listener(socket: i32) -> io::Result<()> {
    let checked = |result: i64| if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) };
    let step =
        |code: u32, k, jump_if: (u8, u8)| libc::sock_filter { code: code as u16, jt: jump_if.0, jf: jump_if.1, k };
    let (load, equal, ret) =
        (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, libc::BPF_RET);
    // Load the system call number, then the low half of the first argument.
    let mut steps = [
        step(load, 0, (0, 0)),
        step(equal, libc::SYS_sendmsg as u32, (0, 3)),
        step(load, 16, (0, 0)),
        step(equal, HANDOFF_FD as u32, (0, 1)),
        step(ret, libc::SECCOMP_RET_ALLOW, (0, 0)),
        step(ret, libc::SECCOMP_RET_USER_NOTIF, (0, 0)),
    ];
    let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    // SAFETY: system calls on a descriptor that the parent keeps open and on a program that lives to the end of this function; the new
    // descriptor has no other owner.
    let listener = unsafe {
        checked(libc::dup3(socket, HANDOFF_FD, libc::O_CLOEXEC).into())?;
        checked(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0).into())?;
        let flags = libc::SECCOMP_FILTER_FLAG_NEW_LISTENER;
        let listener = checked(libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, flags, &program))?;
        BorrowedFd::borrow_raw(listener as i32)
    };
    let descriptors = [listener];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = SendAncillaryBuffer::new(&mut space);
    if !ancillary.push(SendAncillaryMessage::ScmRights(&descriptors)) {
        return Err(io::ErrorKind::OutOfMemory.into());
    }
    // SAFETY: open since the first of the calls above.
    let handoff = unsafe { BorrowedFd::borrow_raw(HANDOFF_FD) };
    sendmsg(handoff, &[IoSlice::new(b"l")], &mut ancillary, SendFlags::NOSIGNAL)?;
    Ok(())
}

fn receive(near: &UnixStream) -> Option<OwnedFd> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut ancillary = RecvAncillaryBuffer::new(&mut space);
    let mut byte = [0];
    recvmsg(near, &mut [IoSliceMut::new(&mut byte)], &mut ancillary, RecvFlags::CMSG_CLOEXEC).ok()?;
    ancillary.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    })
}

//! A thread that opens files for a confined program, whose own user may not open them; see seccomp_unotify(2).
//!
//! The name in the program's memory only selects one of the granted paths, so changing it during the call gains
//! nothing. Any other `openat` continues in the kernel, under the program's restrictions.

use std::fs::File;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage, SendFlags,
    recvmsg, sendmsg,
};

use crate::check_syscall;

// linux/seccomp.h
const NOTIF_RECV: libc::Ioctl = 0xc050_2100;
const NOTIF_SEND: libc::Ioctl = 0xc018_2101;
const NOTIF_ADDFD: libc::Ioctl = 0x4018_2103;
/// Also the limit on the length of a path.
const PAGE_BYTES: usize = 4096;
/// The broker never creates or truncates a file.
const PASSED_FLAGS: i32 = libc::O_DIRECT | libc::O_SYNC | libc::O_NONBLOCK;

/// Serves one confined program until it is finished or dropped.
#[must_use]
pub struct FileBroker {
    /// A copy of the child's end, so that the thread keeps serving if the `Command` is dropped.
    socket: UnixStream,
    /// The result of the child's setup, and then that of serving it.
    results: Receiver<io::Result<()>>,
}

struct PathGrant {
    path: PathBuf,
    is_writable: bool,
}

/// Why the child could not confine itself.
pub(crate) struct SetupError {
    pub step: &'static str,
    pub cause: io::Error,
}

impl FileBroker {
    /// Also returns the socket for [`send_setup_result`]. The thread inherits the caller's credentials.
    pub(crate) fn start(readable_paths: &[PathBuf], writable_paths: &[PathBuf]) -> io::Result<(Self, UnixStream)> {
        let mut grants = Vec::new();
        for (paths, is_writable) in [(writable_paths, true), (readable_paths, false)] {
            grants.extend(paths.iter().map(|path| PathGrant { path: path.clone(), is_writable }));
        }
        let (broker_socket, child_socket) = UnixStream::pair()?;
        let socket = child_socket.try_clone()?;
        let (sender, results) = mpsc::channel();
        // Never joined: it can hang in `open` with its file server, and a canceled job must still end.
        std::thread::Builder::new().name("file-broker".into()).spawn(move || {
            match receive_listener(&broker_socket) {
                Ok(Some(listener)) => {
                    let _ = sender.send(Ok(()));
                    // The program fails only when the listener is closed, so the cause is sent before it exits.
                    let _ = sender.send(serve(&listener, &broker_socket, &grants));
                }
                no_listener => drop(sender.send(no_listener.map(drop))),
            }
        })?;
        Ok((Self { socket, results }, child_socket))
    }

    /// Fails if the program could not be confined, and so has not run or could not open its files.
    pub fn finish(self) -> io::Result<()> {
        self.stop().map_err(|error| {
            io::Error::other(format!(
                "cannot confine the program: {error}; run as root with all capabilities on Linux 5.9 or later, with \
                 kernel.yama.ptrace_scope below 3"
            ))
        })
    }

    fn stop(&self) -> io::Result<()> {
        self.socket.shutdown(Shutdown::Write)?;
        self.results.recv().map_err(|_| io::Error::other("the file broker panicked"))??;
        self.results.try_recv().unwrap_or(Ok(()))
    }
}

impl Drop for FileBroker {
    fn drop(&mut self) {
        let _ = self.socket.shutdown(Shutdown::Write);
    }
}

/// Sends the child's only message, without allocating: the listener, or an errno and the step that failed.
pub(crate) fn send_setup_result(socket: &UnixStream, result: Result<OwnedFd, SetupError>) -> io::Result<()> {
    match result {
        Ok(listener) => {
            let descriptors = [listener.as_fd()];
            let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut control = SendAncillaryBuffer::new(&mut space);
            control.push(SendAncillaryMessage::ScmRights(&descriptors));
            sendmsg(socket, &[IoSlice::new(&[0])], &mut control, SendFlags::NOSIGNAL)?;
            Ok(())
        }
        Err(SetupError { step, cause }) => {
            let errno = [cause.raw_os_error().unwrap_or(libc::EINVAL) as u8];
            rustix::io::writev(socket, &[IoSlice::new(&errno), IoSlice::new(step.as_bytes())])?;
            Err(cause)
        }
    }
}

/// `None` if no child was started.
fn receive_listener(socket: &UnixStream) -> io::Result<Option<OwnedFd>> {
    let mut message = [0u8; 128];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received =
        retry_on_intr(|| recvmsg(socket, &mut [IoSliceMut::new(&mut message)], &mut control, RecvFlags::CMSG_CLOEXEC))?;
    let listener = control.drain().find_map(|item| match item {
        RecvAncillaryMessage::ScmRights(mut descriptors) => descriptors.next(),
        _ => None,
    });
    match &message[..received.bytes] {
        [] => Ok(None),
        [0] => listener.map(Some).ok_or_else(|| io::Error::from_raw_os_error(libc::EMFILE)),
        [errno, step @ ..] => {
            let cause = io::Error::from_raw_os_error(i32::from(*errno));
            Err(io::Error::other(format!("{} failed: {cause}", String::from_utf8_lossy(step))))
        }
    }
}

/// Once `listener` is closed, each `openat` of the program fails with ENOSYS.
fn serve(listener: &OwnedFd, socket: &UnixStream, grants: &[PathGrant]) -> io::Result<()> {
    loop {
        let mut events = [PollFd::new(listener, PollFlags::IN), PollFd::new(socket, PollFlags::IN)];
        retry_on_intr(|| poll(&mut events, None))?;
        if !events[0].revents().contains(PollFlags::IN) || !events[1].revents().is_empty() {
            return Ok(());
        }
        // ENOENT and ESRCH: a signal has interrupted the call or killed the program.
        if let Err(error) = handle_notification(listener, grants)
            && !matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESRCH))
        {
            return Err(io::Error::other(format!("passing it a file failed: {error}")));
        }
    }
}

fn handle_notification(listener: &OwnedFd, grants: &[PathGrant]) -> io::Result<()> {
    // SAFETY: the struct holds only integers.
    let mut notification: libc::seccomp_notif = unsafe { std::mem::zeroed() };
    // SAFETY: the type is that of the request.
    unsafe { ioctl(listener, NOTIF_RECV, &mut notification) }?;
    let requested_path = read_path_argument(notification.pid, notification.data.args[1] as usize)?;
    let grant = grants.iter().find(|grant| grant.path.as_os_str().as_bytes() == requested_path.as_slice());
    let mut response = libc::seccomp_notif_resp { id: notification.id, val: 0, error: 0, flags: 0 };
    match grant.map(|grant| grant.open(notification.data.args[2] as i32)) {
        None => response.flags = libc::SECCOMP_USER_NOTIF_FLAG_CONTINUE as u32,
        Some(Err(error)) => response.error = -error.raw_os_error().unwrap_or(libc::EIO),
        Some(Ok(file)) => {
            let (srcfd, newfd_flags) = (file.as_raw_fd() as u32, libc::O_CLOEXEC as u32);
            let mut addfd_request =
                libc::seccomp_notif_addfd { id: notification.id, flags: 0, srcfd, newfd: 0, newfd_flags };
            // SAFETY: the type is that of the request.
            response.val = unsafe { ioctl(listener, NOTIF_ADDFD, &mut addfd_request) }?;
        }
    }
    // SAFETY: the type is that of the request.
    unsafe { ioctl(listener, NOTIF_SEND, &mut response) }.map(drop)
}

impl PathGrant {
    fn open(&self, flags: i32) -> io::Result<File> {
        let is_write = flags & libc::O_ACCMODE != libc::O_RDONLY;
        if is_write && !self.is_writable {
            return Err(io::Error::from_raw_os_error(libc::EACCES));
        }
        let file = File::options().read(true).write(is_write).custom_flags(flags & PASSED_FLAGS).open(&self.path)?;
        // The descriptor of a directory would lead out of the private root.
        if file.metadata()?.is_dir() { Err(io::Error::from_raw_os_error(libc::EISDIR)) } else { Ok(file) }
    }
}

/// The C string at `address` in a thread's memory. It is empty if the address is invalid.
fn read_path_argument(thread: u32, address: usize) -> io::Result<Vec<u8>> {
    let mut name = vec![0u8; PAGE_BYTES];
    let local = libc::iovec { iov_base: name.as_mut_ptr().cast(), iov_len: PAGE_BYTES };
    // The second page may be unmapped, and a partial read ends between two elements.
    let first_page_bytes = PAGE_BYTES - address % PAGE_BYTES;
    let remote = [(address, first_page_bytes), (address.wrapping_add(first_page_bytes), PAGE_BYTES - first_page_bytes)]
        .map(|(start, iov_len)| libc::iovec { iov_base: std::ptr::without_provenance_mut(start), iov_len });
    // SAFETY: the kernel writes only to `name`, and checks the remote addresses.
    let result = unsafe { libc::process_vm_readv(thread as i32, &raw const local, 1, remote.as_ptr(), 2, 0) };
    match check_syscall(result as i64) {
        Err(error) if error.raw_os_error() != Some(libc::EFAULT) => Err(error),
        _ => Ok(name.into_iter().take_while(|byte| *byte != 0).collect()),
    }
}

/// # Safety
///
/// `T` must be the argument type of `request`.
unsafe fn ioctl<T>(listener: &OwnedFd, request: libc::Ioctl, argument: &mut T) -> io::Result<i64> {
    loop {
        // SAFETY: the caller guarantees the type.
        match check_syscall(unsafe { libc::ioctl(listener.as_raw_fd(), request, &raw mut *argument) }) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}

//! Starts `swtpm`, which implements the TPM, and speaks its control channel protocol (`tpm_ioctl.h` of swtpm). All
//! numbers are big-endian.
//!
//! swtpm runs as the VMM's user, in an empty network namespace and a mount namespace with a private tmpfs on /tmp. It
//! can write no other file. Debian's AppArmor profile for swtpm allows this location. swtpm exits with this process.

use std::ffi::{CStr, OsStr};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use vmm_control::variables::MAX_TPM_BYTES;

use super::registers::{BUFFER_BYTES, HEADER_BYTES, message_length};
use crate::sandbox::{UserId, restrict_helper};

/// An emulated CPU takes half a minute to generate an RSA key.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// swtpm's private /tmp.
const STATE_DIRECTORY: &CStr = c"/tmp";

const CMD_INIT: u32 = 2;
const CMD_GET_STATEBLOB: u32 = 12;
const CMD_SET_STATEBLOB: u32 = 13;
const CMD_STOP: u32 = 14;
const CMD_SET_BUFFERSIZE: u32 = 17;
const DECRYPTED: u32 = 1;
/// The volatile state is deleted after it is loaded.
const DELETE_VOLATILE: u32 = 1;

#[derive(Debug, thiserror::Error)]
pub enum EmulatorError {
    #[error("cannot start the guest's TPM, {program}")]
    Start {
        program: String,
        #[source]
        source: io::Error,
    },
    #[error("the guest's TPM does not respond; see vmm.log for the output of swtpm")]
    NoResponse(#[source] io::Error),
    #[error("the guest's TPM failed to {operation} (error {code:#x})")]
    Rejected { operation: &'static str, code: u32 },
    #[error("the guest's TPM returned an invalid length of {0} bytes")]
    InvalidLength(u32),
    #[error("the guest's TPM has failed; stop and start the VM to restart it")]
    Gone,
}

/// The two kinds of TPM state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum StateKind {
    Permanent = 1,
    Volatile = 2,
}

/// A running swtpm process.
#[derive(Debug)]
pub struct Emulator {
    commands: File,
    control: File,
}

impl Emulator {
    /// Starts swtpm. The calling process must be single-threaded.
    pub fn start(program: &Path, user: Option<UserId>) -> Result<Self, EmulatorError> {
        let start_error = |source| EmulatorError::Start { program: program.display().to_string(), source };
        let [(commands, child_commands), (control, child_control)] =
            [UnixStream::pair().map_err(start_error)?, UnixStream::pair().map_err(start_error)?];
        for stream in [&commands, &control] {
            stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).map_err(start_error)?;
        }
        let child_fds = [child_commands.as_raw_fd(), child_control.as_raw_fd()];
        let mut command = Command::new(program);
        command
            .args(["socket", "--tpm2", "--terminate", "--tpmstate"])
            .arg(format!("dir={},mode=0600", STATE_DIRECTORY.to_string_lossy()))
            .arg(format!("--fd={}", child_fds[0]))
            .arg(format!("--ctrl=type=unixio,clientfd={}", child_fds[1]))
            .current_dir("/")
            .env_clear()
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        // SAFETY: the caller is single-threaded, so the child cannot block on a lock held at fork.
        unsafe { command.pre_exec(move || confine(child_fds, user)) };
        // The child is never waited for, because the two processes exit together.
        drop(command.spawn().map_err(start_error)?);
        let into_file = |stream: UnixStream| File::from(OwnedFd::from(stream));
        Ok(Self { commands: into_file(commands), control: into_file(control) })
    }

    /// Power-cycles the TPM. `permanent`, if given, replaces its permanent state.
    pub fn power_on(&mut self, permanent: Option<&[u8]>) -> Result<(), EmulatorError> {
        self.request(CMD_STOP, &[], "stop")?;
        if let Some(permanent) = permanent {
            self.set_state(StateKind::Permanent, permanent)?;
        }
        self.init(0)
    }

    /// Resumes from the saved state of another swtpm.
    pub fn resume(&mut self, permanent: &[u8], volatile: &[u8]) -> Result<(), EmulatorError> {
        self.request(CMD_STOP, &[], "stop")?;
        self.set_state(StateKind::Permanent, permanent)?;
        self.set_state(StateKind::Volatile, volatile)?;
        self.init(DELETE_VOLATILE)
    }

    fn init(&mut self, flags: u32) -> Result<(), EmulatorError> {
        self.request(CMD_SET_BUFFERSIZE, &[BUFFER_BYTES as u32], "set its buffer size")?;
        // The result is followed by the current, minimum and maximum size.
        self.receive::<3>()?;
        self.request(CMD_INIT, &[flags], "start")
    }

    /// Executes a TPM command.
    pub fn run(&mut self, command: &[u8]) -> Result<Vec<u8>, EmulatorError> {
        self.commands.write_all(command).map_err(EmulatorError::NoResponse)?;
        let mut response = vec![0; HEADER_BYTES];
        self.commands.read_exact(&mut response).map_err(EmulatorError::NoResponse)?;
        let claimed_length = u32::from_be_bytes([response[2], response[3], response[4], response[5]]);
        let length = message_length(&response).ok_or(EmulatorError::InvalidLength(claimed_length))?;
        response.resize(length, 0);
        self.commands.read_exact(&mut response[HEADER_BYTES..]).map_err(EmulatorError::NoResponse)?;
        Ok(response)
    }

    pub fn state(&mut self, kind: StateKind) -> Result<Vec<u8>, EmulatorError> {
        self.request(CMD_GET_STATEBLOB, &[DECRYPTED, kind as u32, 0], "return its state")?;
        // The kind of state, its total length, and the length that follows.
        let [_, _, bytes] = self.receive()?;
        if bytes as usize > MAX_TPM_BYTES {
            return Err(EmulatorError::InvalidLength(bytes));
        }
        let mut state = vec![0; bytes as usize];
        self.control.read_exact(&mut state).map_err(EmulatorError::NoResponse)?;
        Ok(state)
    }

    fn set_state(&mut self, kind: StateKind, state: &[u8]) -> Result<(), EmulatorError> {
        let words = [CMD_SET_STATEBLOB, 0, kind as u32, state.len() as u32];
        let message = [&words.map(u32::to_be_bytes).concat()[..], state].concat();
        self.control.write_all(&message).map_err(EmulatorError::NoResponse)?;
        self.read_result("load its state")
    }

    fn request(&mut self, command: u32, words: &[u32], operation: &'static str) -> Result<(), EmulatorError> {
        let message: Vec<u8> = std::iter::once(&command).chain(words).flat_map(|word| word.to_be_bytes()).collect();
        self.control.write_all(&message).map_err(EmulatorError::NoResponse)?;
        self.read_result(operation)
    }

    fn read_result(&mut self, operation: &'static str) -> Result<(), EmulatorError> {
        match self.receive()? {
            [0] => Ok(()),
            [code] => Err(EmulatorError::Rejected { operation, code }),
        }
    }

    fn receive<const WORDS: usize>(&mut self) -> Result<[u32; WORDS], EmulatorError> {
        let mut words = [0; WORDS];
        for word in &mut words {
            let mut bytes = [0; 4];
            self.control.read_exact(&mut bytes).map_err(EmulatorError::NoResponse)?;
            *word = u32::from_be_bytes(bytes);
        }
        Ok(words)
    }
}

/// Runs in the child process before it executes swtpm.
fn confine(inherited: [i32; 2], user: Option<UserId>) -> io::Result<()> {
    let check_errno = |result: i32| if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) };
    // SAFETY: plain system calls; every string is NUL-terminated, and null is passed only where it is allowed.
    unsafe {
        for descriptor in inherited {
            check_errno(libc::fcntl(descriptor, libc::F_SETFD, 0))?;
        }
        check_errno(libc::unshare(libc::CLONE_NEWNS | libc::CLONE_NEWNET))?;
        let (null_pointer, private_flags) = (std::ptr::null(), libc::MS_REC | libc::MS_PRIVATE);
        check_errno(libc::mount(null_pointer, c"/".as_ptr(), null_pointer, private_flags, null_pointer.cast()))?;
        let flags = libc::MS_NOSUID | libc::MS_NODEV | libc::MS_NOEXEC;
        let (fs_type, options) = (c"tmpfs".as_ptr(), c"size=8m,mode=1777".as_ptr());
        check_errno(libc::mount(fs_type, STATE_DIRECTORY.as_ptr(), fs_type, flags, options.cast()))?;
        restrict_helper(Path::new(OsStr::from_bytes(STATE_DIRECTORY.to_bytes())))?;
        if let Some(user) = user {
            check_errno(libc::setgroups(0, null_pointer.cast()))?;
            check_errno(libc::setresgid(user, user, user))?;
            check_errno(libc::setresuid(user, user, user))?;
        }
        check_errno(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))?;
        // swtpm would not notice the VMM's exit until a long command has finished.
        check_errno(libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL, 0, 0, 0))?;
    }
    Ok(())
}

//! The calls of libguestfs's C API that the child needs; see guestfs(3), which guarantees a stable ABI. Unlike
//! guestfish, this API passes each name as bytes that nothing parses.
//!
//! The process exits after one request, so neither the handle nor any result is freed.

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::fmt::Display;
use std::mem::ManuallyDrop;
use std::ptr;

use backup_protocol::{Failure, FailureKind};
use libloading::Library;
use nix::libc::{ENOENT, ENOTDIR, S_IFMT};

pub(super) type Result<T> = std::result::Result<T, Failure>;
type Handle = *mut c_void;
type CStrPtr = *const c_char;

// The keys of optional arguments, from guestfs.h.
const ADD_DRIVE_READONLY: c_int = 0;
const ADD_DRIVE_FORMAT: c_int = 1;
const TAR_OUT_NUMERICOWNER: c_int = 1;
const TAR_OUT_XATTRS: c_int = 3;
const TAR_OUT_ACLS: c_int = 5;
const END_OF_OPTIONS: c_int = -1;

/// `struct guestfs_statns`.
#[repr(C)]
#[derive(Clone, Copy)]
pub(super) struct Stat {
    _device_and_inode: [i64; 2],
    mode: i64,
    _links_to_rdev: [i64; 4],
    pub size: i64,
    _block_size_to_atime: [i64; 4],
    pub mtime_seconds: i64,
    pub mtime_nanoseconds: i64,
    _ctime_and_spare: [i64; 8],
}

impl Stat {
    pub(crate) fn file_type(&self) -> u32 {
        self.mode as u32 & S_IFMT
    }
}

#[repr(C)]
struct StatList {
    length: u32,
    values: *const Stat,
}

pub(super) struct Guestfs {
    library: ManuallyDrop<Library>,
    handle: Handle,
}

pub(super) fn guestfs_failure(cause: impl Display) -> Failure {
    let message = format!("libguestfs failed: {cause}; check it with libguestfs-test-tool, or restore the whole VM");
    Failure { kind: FailureKind::Other, message }
}

/// Defines methods for functions whose arguments are strings. `$convert` checks and converts the C result.
macro_rules! functions {
    ($($name:ident($($argument:ident),*) -> $result:ty = $convert:ident;)*) => {$(
        pub(crate) fn $name(&self, $($argument: &CStr),*) -> Result<$result> {
            // SAFETY: each line of the invocation states the signature that the function has in guestfs.h.
            unsafe {
                let function: unsafe extern "C" fn(Handle, $($argument: CStrPtr),*) -> _ = self.symbol(stringify!($name))?;
                self.$convert(function(self.handle, $($argument.as_ptr()),*))
            }
        }
    )*};
}

impl Guestfs {
    pub(crate) fn create() -> Result<Self> {
        // SAFETY: the library's initializers have no preconditions.
        let library = unsafe { Library::new("libguestfs.so.0") }.map_err(|error| Failure {
            kind: FailureKind::Other,
            message: format!(
                "libguestfs is not available ({error}); {} on this host",
                distro::Package::Libguestfs.install_hint()
            ),
        })?;
        let mut guestfs = Self { library: ManuallyDrop::new(library), handle: ptr::null_mut() };
        // SAFETY: the signatures are those of guestfs.h, and the handle is checked before its use.
        unsafe {
            const NO_CLOSE_ON_EXIT: u32 = 2;
            let create: unsafe extern "C" fn(u32, ...) -> Handle = guestfs.symbol("create_flags")?;
            guestfs.handle = create(NO_CLOSE_ON_EXIT);
            if guestfs.handle.is_null() {
                return Err(guestfs_failure("it could not create a handle"));
            }
            // The PID namespace replaces the process that kills QEMU after a crash.
            let set_recovery: unsafe extern "C" fn(Handle, c_int) -> c_int = guestfs.symbol("set_recovery_proc")?;
            guestfs.check_status(set_recovery(guestfs.handle, 0))?;
        }
        Ok(guestfs)
    }

    functions! {
        launch() -> () = check_status;
        list_filesystems() -> Vec<(CString, CString)> = pairs;
        inspect_os() -> Vec<CString> = strings;
        inspect_get_mountpoints(root) -> Vec<(CString, CString)> = pairs;
        mkmountpoint(path) -> () = check_status;
        mount_ro(device, mountpoint) -> () = check_status;
        umount_all() -> () = check_status;
        ln_s(target, link) -> () = check_status;
        realpath(path) -> CString = string;
        statns(path) -> Stat = stat;
        ls0(directory, local_file) -> () = check_status;
        download(path, local_file) -> () = check_status;
    }

    /// States the format, because a guest could otherwise make its disk look like an image with a backing file.
    pub(crate) fn add_read_only_raw_drive(&self, path: &CStr) -> Result<()> {
        // SAFETY: the signature and the types of the optional arguments are those of guestfs.h.
        unsafe {
            let add: unsafe extern "C" fn(Handle, CStrPtr, ...) -> c_int = self.symbol("add_drive_opts")?;
            self.check_status(add(
                self.handle,
                path.as_ptr(),
                ADD_DRIVE_READONLY,
                1,
                ADD_DRIVE_FORMAT,
                c"raw".as_ptr(),
                END_OF_OPTIONS,
            ))
        }
    }

    /// The appliance passes `directory` to a shell. Owners are numeric, because their names would be the appliance's.
    pub(crate) fn tar_out(&self, directory: &'static CStr, local_file: &CStr) -> Result<()> {
        let (from, to) = (directory.as_ptr(), local_file.as_ptr());
        // SAFETY: the signature and the types of the optional arguments are those of guestfs.h.
        unsafe {
            let tar: unsafe extern "C" fn(Handle, CStrPtr, CStrPtr, ...) -> c_int = self.symbol("tar_out_opts")?;
            self.check_status(tar(
                self.handle,
                from,
                to,
                TAR_OUT_NUMERICOWNER,
                1,
                TAR_OUT_XATTRS,
                1,
                TAR_OUT_ACLS,
                1,
                END_OF_OPTIONS,
            ))
        }
    }

    /// Returns one item for each name. That of an unreadable inode has no file type.
    pub(crate) fn lstatnslist(&self, directory: &CStr, names: &[&CStr]) -> Result<Vec<Stat>> {
        let pointers: Vec<CStrPtr> = names.iter().map(|name| name.as_ptr()).chain([ptr::null()]).collect();
        // SAFETY: the signature is that of guestfs.h, and the list has `length` values.
        unsafe {
            let lstat: unsafe extern "C" fn(Handle, CStrPtr, *const CStrPtr) -> *const StatList =
                self.symbol("lstatnslist")?;
            let list = &*self.non_null(lstat(self.handle, directory.as_ptr(), pointers.as_ptr()))?;
            if list.length as usize != names.len() {
                return Err(guestfs_failure("the appliance returned a wrong number of entries"));
            }
            Ok((0..names.len()).map(|index| *list.values.add(index)).collect())
        }
    }

    /// # Safety
    /// `F` must be the function's type.
    unsafe fn symbol<F: Copy>(&self, name: &str) -> Result<F> {
        // SAFETY: the caller guarantees the type, and the library is never unloaded.
        unsafe { self.library.get::<F>(format!("guestfs_{name}").as_bytes()) }
            .map(|symbol| *symbol)
            .map_err(guestfs_failure)
    }

    fn last_error<T>(&self) -> Result<T> {
        // SAFETY: the signatures are those of guestfs.h, and the message is null or a C string.
        let (errno, cause) = unsafe {
            let errno: unsafe extern "C" fn(Handle) -> c_int = self.symbol("last_errno")?;
            let message: unsafe extern "C" fn(Handle) -> CStrPtr = self.symbol("last_error")?;
            let message = message(self.handle);
            (errno(self.handle), if message.is_null() { c"unknown error" } else { CStr::from_ptr(message) })
        };
        let kind = if matches!(errno, ENOENT | ENOTDIR) { FailureKind::NotFound } else { FailureKind::Other };
        // Further lines are advice on debugging, or further errors.
        Err(Failure { kind, ..guestfs_failure(cause.to_string_lossy().lines().next().unwrap_or_default()) })
    }

    fn check_status(&self, status: c_int) -> Result<()> {
        if status == -1 { self.last_error() } else { Ok(()) }
    }

    fn non_null<T>(&self, result: *const T) -> Result<*const T> {
        if result.is_null() { self.last_error() } else { Ok(result) }
    }

    unsafe fn stat(&self, result: *const Stat) -> Result<Stat> {
        // SAFETY: the caller passes a result of the library, which is null or valid.
        Ok(unsafe { *self.non_null(result)? })
    }

    unsafe fn string(&self, result: CStrPtr) -> Result<CString> {
        // SAFETY: as in `stat`.
        Ok(unsafe { CStr::from_ptr(self.non_null(result)?) }.to_owned())
    }

    unsafe fn strings(&self, result: *const CStrPtr) -> Result<Vec<CString>> {
        let list = self.non_null(result)?;
        // SAFETY: as in `stat`; a list ends with a null pointer.
        unsafe {
            (0..).map(|index| *list.add(index)).take_while(|it| !it.is_null()).map(|it| self.string(it)).collect()
        }
    }

    unsafe fn pairs(&self, result: *const CStrPtr) -> Result<Vec<(CString, CString)>> {
        // SAFETY: a hash table is a list in which keys and values alternate.
        let mut strings = unsafe { self.strings(result) }?.into_iter();
        Ok(std::iter::from_fn(|| strings.next().zip(strings.next())).collect())
    }
}

//! hostd's directories and their permissions.
//!
//! hostd runs as root. Each VMM runs as a separate user ([`super::user`]) that writes below `<run_dir>/vm/<vm>` and
//! `<data_dir>/marks/<vm>`. That user may traverse the parent directories but not list them, and everything else in
//! them is accessible only to root. This holds regardless of the umask and of whether systemd, an earlier release or an
//! administrator created a directory.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::umask;

use crate::config::Config;

const PERMISSION_BITS: u32 = 0o7777;

/// All users may traverse the directory; only the owner may list it.
const TRAVERSE_MODE: u32 = 0o711;
const OTHERS_TRAVERSE: u32 = 0o011;
const OTHERS_READ_OR_WRITE: u32 = 0o066;
const OWNER_MASK: u32 = 0o700;

/// Must run before hostd creates any other file. From then on, new files are private to root by default.
pub fn prepare(config: &Config) -> io::Result<()> {
    umask(Mode::RWXG | Mode::RWXO);
    create_traversable_dir(&config.start_markers_dir())?;
    make_traversable(&config.data_dir)?;
    let vms_dir = config.vms_run_dir();
    create_dirs(&vms_dir)?;
    for entry in fs::read_dir(&vms_dir).map_err(with_context("list", &vms_dir))? {
        let path = entry.map_err(with_context("list", &vms_dir))?.path();
        if path.is_dir() {
            restrict_entries(&path)?;
        }
    }
    create_traversable_dir(&vms_dir)?;
    make_traversable(&config.run_dir)?;
    for dir in [&config.data_dir, &config.run_dir] {
        check_parents(dir);
    }
    Ok(())
}

/// Creates a hostd directory that VMMs may traverse, or corrects the mode of an existing one.
pub fn create_traversable_dir(dir: &Path) -> io::Result<()> {
    create_dirs(dir)?;
    if mode(dir)? != TRAVERSE_MODE {
        set_mode(dir, TRAVERSE_MODE)?;
    }
    Ok(())
}

/// Creates a directory and its missing parents, all traversable.
fn create_dirs(dir: &Path) -> io::Result<()> {
    if dir.is_dir() {
        return Ok(());
    }
    if let Some(parent) = dir.parent() {
        create_dirs(parent)?;
    }
    match fs::create_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && dir.is_dir() => Ok(()),
        Err(error) => Err(with_context("create", dir)(error)),
        Ok(()) => set_mode(dir, TRAVERSE_MODE),
    }
}

/// Makes a directory that an administrator chose traversable, without exposing its contents.
fn make_traversable(dir: &Path) -> io::Result<()> {
    let mode = mode(dir)?;
    if mode & OTHERS_TRAVERSE == OTHERS_TRAVERSE {
        return Ok(());
    }
    restrict_entries(dir)?;
    set_mode(dir, mode | OTHERS_TRAVERSE)
}

/// Removes group and other permissions from the entries of a directory, which would be exposed once it is traversable.
fn restrict_entries(dir: &Path) -> io::Result<()> {
    let device = fs::metadata(dir).map_err(with_context("stat", dir))?.dev();
    for entry in fs::read_dir(dir).map_err(with_context("list", dir))? {
        let path = entry.map_err(with_context("list", dir))?.path();
        let metadata = match fs::symlink_metadata(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            metadata => metadata.map_err(with_context("stat", &path))?,
        };
        let mode = metadata.permissions().mode() & PERMISSION_BITS;
        if metadata.is_symlink() || mode & OTHERS_READ_OR_WRITE == 0 {
            continue;
        }
        // Leave mount points alone, because other machines may share the file system and depend on its modes.
        if metadata.dev() != device {
            tracing::warn!(
                "other users can read the mounted file system {0} through {1}; run `chmod 700 {0}` to prevent that",
                path.display(),
                dir.display()
            );
            continue;
        }
        set_mode(&path, mode & OWNER_MASK)?;
    }
    Ok(())
}

/// Only logs an error, because hostd must not change directories above its own.
fn check_parents(dir: &Path) {
    let is_untraversable = |ancestor: &&Path| mode(ancestor).is_ok_and(|mode| mode & libc::S_IXOTH == 0);
    if rustix::process::geteuid().is_root()
        && let Some(blocking_dir) = dir.ancestors().skip(1).find(is_untraversable)
    {
        tracing::error!(
            "no guest can start on this host: the unprivileged VMM user cannot traverse {0} to reach {1}; run `chmod \
             o+x {0}`",
            blocking_dir.display(),
            dir.display()
        );
    }
}

fn mode(path: &Path) -> io::Result<u32> {
    Ok(fs::metadata(path).map_err(with_context("stat", path))?.permissions().mode() & PERMISSION_BITS)
}

fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode)).map_err(with_context("set the mode of", path))
}

fn with_context<'a>(operation: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> io::Error + 'a {
    move |error| io::Error::new(error.kind(), format!("cannot {operation} {}: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::CommandExt;
    use std::path::PathBuf;
    use std::process::Command;

    use statemachine::ids::{Epoch, VmId};

    use super::*;
    use crate::reconcile::marks::EpochMarks;
    use crate::reconcile::run_dir::RunDir;
    use crate::reconcile::user::GuestUser;

    struct Host {
        root: tempfile::TempDir,
        config: Config,
    }

    impl Host {
        fn new() -> Host {
            let root = tempfile::tempdir().unwrap();
            set_mode(root.path(), 0o755).unwrap();
            let text = format!(
                "name = \"h1\"\naddress = \"192.0.2.10:7443\"\ndata_dir = \"{0}/lib/quorate\"\nrun_dir = \"{0}/run\"\n",
                root.path().display()
            );
            let config = Config::parse(Path::new("hostd.toml"), &text).unwrap();
            Host { root, config }
        }

        /// Creates a file and its directory with the given modes.
        fn has(&self, path: &str, dir_mode: u32, file: u32) -> PathBuf {
            let path = self.root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, "secret").unwrap();
            set_mode(&path, file).unwrap();
            set_mode(path.parent().unwrap(), dir_mode).unwrap();
            path
        }

        /// Creates a guest's directories and writes its files as its user.
        fn guest_writes(&self) {
            let vm = VmId(uuid::Uuid::from_u128(7));
            let user = GuestUser::for_vm(vm);
            let run_dir = RunDir::for_vm(&self.config.vms_run_dir(), vm);
            run_dir.create().unwrap();
            run_dir.create_vmm_dir(user).unwrap();
            let marks = EpochMarks::new(self.config.start_markers_dir());
            marks.prepare_for(vm, user).unwrap();
            for file in [run_dir.control_socket(), marks.path(vm, Epoch(41))] {
                assert!(self.guest(&["touch", file.to_str().unwrap()]), "cannot create {}", file.display());
            }
        }

        /// Whether the command succeeds as the guest's user.
        fn guest(&self, command: &[&str]) -> bool {
            let mut process = Command::new(command[0]);
            if let Some(user) = GuestUser::for_vm(VmId(uuid::Uuid::from_u128(7))) {
                process.uid(user.id()).gid(user.id());
            }
            process.args(&command[1..]).output().unwrap().status.success()
        }
    }

    #[test]
    fn guests_get_to_their_files_whatever_the_umask() {
        let host = Host::new();
        umask(Mode::RWXG | Mode::RWXO);
        prepare(&host.config).unwrap();
        host.guest_writes();
        // A host that left its site has no marks any more.
        fs::remove_dir_all(host.config.start_markers_dir()).unwrap();
        host.guest_writes();
    }

    #[test]
    fn private_directories_become_traversable_without_exposing_their_contents() {
        let host = Host::new();
        let hidden = [
            host.has("lib/quorate/raft/log", 0o755, 0o644),
            host.has("lib/quorate/images/disk.raw", 0o755, 0o666),
            host.has("lib/quorate/hostd.lock", 0o700, 0o644),
            host.has("run/vm/00000000-0000-0000-0000-000000000001/seed.img", 0o711, 0o644),
        ];
        host.has("lib/quorate/marks/00000000-0000-0000-0000-000000000007/40", 0o700, 0o644);
        for closed in ["lib/quorate/marks", "lib/quorate", "run/vm", "run"] {
            set_mode(&host.root.path().join(closed), 0o700).unwrap();
        }
        prepare(&host.config).unwrap();
        host.guest_writes();
        if rustix::process::geteuid().is_root() {
            for path in hidden {
                assert!(!host.guest(&["cat", path.to_str().unwrap()]), "{} can be read", path.display());
            }
            assert!(!host.guest(&["ls", host.config.data_dir.to_str().unwrap()]));
        }
        // An older systemd unit resets the mode at each start.
        set_mode(&host.config.data_dir, 0o700).unwrap();
        prepare(&host.config).unwrap();
        host.guest_writes();
    }

    #[test]
    fn permissions_that_an_administrator_granted_are_kept() {
        let host = Host::new();
        prepare(&host.config).unwrap();
        host.has("lib/quorate/images/public.raw", 0o755, 0o644);
        set_mode(&host.config.run_dir, 0o755).unwrap();
        prepare(&host.config).unwrap();
        assert_eq!(mode(&host.config.data_dir.join("images")).unwrap(), 0o755);
        assert_eq!(mode(&host.config.run_dir).unwrap(), 0o755);
    }
}

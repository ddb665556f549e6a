//! OVA files on this host, for a site admin. `quorate` reads and writes them as the caller, so that hostd never parses
//! an archive.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hostd_api::Problem;
use hostd_api::problem::Code;
use rustix::fs::{CWD, Mode, OFlags, RenameFlags};
use rustix::io::Errno;
use vmtransfer::import::site::UNIQUE_ADVICE;

use super::{Writer, access, site_imports};
use crate::site_import::arguments::Invocation;
use crate::site_import::process;
use crate::work_limit::WorkLimit;

/// Each reads and converts whole disks.
static RUN_LIMIT: WorkLimit = WorkLimit::new("OVA exports and imports", 2, Duration::from_secs(60));
/// The name under which `quorate` sees the file. With this extension it accepts only an archive, never a loose
/// definition that names other files of the host.
const LINK_NAME: &str = "quorate-package.ova";

pub struct OvaImport {
    pub path: String,
    pub name: String,
    pub cluster: String,
    pub storage: Option<String>,
}

/// Checks all that [`export`] needs except for the VM.
pub async fn check_export(writer: &Writer, directory: &str, filename: &str) -> Result<(), Problem> {
    open_destination(writer, directory, filename).await.map(drop)
}

/// Returns the warnings of the export.
pub async fn export(writer: &Writer, vm: &str, directory: &str, filename: &str) -> Result<String, Problem> {
    let parent = open_destination(writer, directory, filename).await?;
    let (_slot, display_path) = (RUN_LIMIT.acquire().await?, Path::new(directory).join(filename));
    let (name, path) = (filename.to_owned(), display_path.clone());
    let cannot_write = move |error: io::Error| match error.kind() {
        io::ErrorKind::AlreadyExists => already_exists(&path),
        _ => conflict(format!("cannot write {}: {error}; choose another directory", path.display())),
    };
    let (pinned, private_mode) = (parent.path.clone(), fs::Permissions::from_mode(0o700));
    let create =
        move || tempfile::Builder::new().prefix(".quorate-export-").permissions(private_mode).tempdir_in(pinned);
    let staging = run_blocking(create).await?.map_err(&cannot_write)?;
    let file = staging.path().join(LINK_NAME);
    let result = run_cli(writer, ["vm", "export", "--", vm].map(OsString::from).into(), &file, &display_path).await;
    let warnings = run_blocking(move || {
        let published = result.and_then(|it| publish(&file, &parent.path, &name).map(|()| it).map_err(cannot_write));
        // Its path is valid only while the parent is open.
        drop(staging);
        drop(parent);
        published
    });
    warnings.await?
}

/// Returns the warnings of the import. The VM gets new MAC addresses only if another VM has one of its own.
pub async fn import(writer: &Writer, request: &OvaImport) -> Result<String, Problem> {
    let (source, display_path) = (open_allowed(writer, &request.path).await?, Path::new(&request.path));
    if !source.is_file {
        return Err(bad_request(format!("{} is not a regular file; specify an OVA file", request.path)));
    }
    let _slot = RUN_LIMIT.acquire().await?;
    let arguments = |unique: bool| {
        let options =
            [("name", Some(&request.name)), ("cluster", Some(&request.cluster)), ("storage", request.storage.as_ref())];
        let options = options.into_iter().filter_map(|(flag, value)| Some(format!("--{flag}={}", value?)));
        let flags = ["import", "--upload"].into_iter().chain(unique.then_some("--unique"));
        flags.map(str::to_owned).chain(options).map(OsString::from).collect()
    };
    match run_with_link(writer, arguments(false), &source.path, display_path).await {
        Err(problem) if problem.detail.contains(UNIQUE_ADVICE) => {
            let warnings = run_with_link(writer, arguments(true), &source.path, display_path).await?;
            Ok(format!("it has new MAC addresses, because those of the file are in use. {warnings}"))
        }
        result => result,
    }
}

/// A file or directory below `allowed_paths`. It is held open, so a symlink that changes later cannot redirect `path`.
struct PinnedPath {
    _file: File,
    /// Below /proc, and also valid in a child process.
    path: PathBuf,
    is_file: bool,
}

impl PinnedPath {
    fn open(path: &Path, allowed_paths: &[PathBuf]) -> Result<PinnedPath, Problem> {
        let outside_allowed_error = || {
            let roots: Vec<_> = allowed_paths.iter().map(|root| root.display().to_string()).collect();
            bad_request(format!(
                "{} is outside this host's allowed_paths ({}); use a path below them, or add its directory in hostd.toml",
                path.display(),
                roots.join(", ")
            ))
        };
        let open = || -> io::Result<(PinnedPath, PathBuf)> {
            // `O_PATH` has no effect on a device or a FIFO.
            let file = File::from(rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?);
            let pinned = fs::canonicalize("/proc/self")?.join(format!("fd/{}", file.as_raw_fd()));
            let (resolved, is_file) = (fs::read_link(&pinned)?, file.metadata()?.is_file());
            Ok((PinnedPath { _file: file, path: pinned, is_file }, resolved))
        };
        if !path.is_absolute() {
            return Err(outside_allowed_error());
        }
        match open() {
            Ok((pinned, resolved)) => {
                let mut roots = allowed_paths.iter().filter_map(|root| root.canonicalize().ok());
                roots.any(|root| resolved.starts_with(root)).then_some(pinned).ok_or_else(outside_allowed_error)
            }
            Err(error) if allowed_paths.iter().any(|root| path.starts_with(root)) => {
                Err(bad_request(format!("cannot open {}: {error}; check the path on this host", path.display())))
            }
            Err(_) => Err(outside_allowed_error()),
        }
    }
}

async fn open_allowed(writer: &Writer, path: &str) -> Result<PinnedPath, Problem> {
    writer.require_site_admin()?;
    access::deny_on_witness(&writer.host)?;
    let (preflight, path) = (writer.host.preflight.clone(), PathBuf::from(path));
    run_blocking(move || PinnedPath::open(&path, preflight.allowed_paths())).await?
}

async fn open_destination(writer: &Writer, directory: &str, filename: &str) -> Result<PinnedPath, Problem> {
    let parent = open_allowed(writer, directory).await?;
    if ["", ".", ".."].contains(&filename) || filename.contains(|it: char| it == '/' || it.is_control()) {
        return Err(bad_request(format!("{filename:?} is not a file name; specify one without a directory")));
    }
    let (target, display_path) = (parent.path.join(filename), Path::new(directory).join(filename));
    match run_blocking(move || target.symlink_metadata()).await? {
        Ok(_) => Err(already_exists(&display_path)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(parent),
        Err(error) => {
            Err(bad_request(format!("cannot write {}: {error}; choose another path", display_path.display())))
        }
    }
}

/// Never replaces a file, not even one that has appeared during the export.
fn publish(file: &Path, directory: &Path, name: &str) -> io::Result<()> {
    match rustix::fs::renameat_with(CWD, file, CWD, directory.join(name), RenameFlags::NOREPLACE) {
        // NFS lacks the flag.
        Err(Errno::INVAL) => fs::hard_link(file, directory.join(name))?,
        renamed => renamed?,
    }
    File::open(directory)?.sync_all()
}

async fn run_with_link(
    writer: &Writer,
    arguments: Vec<OsString>,
    file: &Path,
    display_path: &Path,
) -> Result<String, Problem> {
    let internal = |error| Problem::new(Code::Internal, format!("cannot prepare the import: {error}"));
    let directory = crate::site_import::arguments::private_directory(&writer.host.import_runs.directory);
    let directory = directory.map_err(internal)?;
    let link = directory.path().join(LINK_NAME);
    std::os::unix::fs::symlink(file, &link).map_err(internal)?;
    run_cli(writer, arguments, &link, display_path).await
}

/// Runs `quorate ARGUMENTS FILE`. In its messages, the file is called `shown`.
async fn run_cli(
    writer: &Writer,
    mut arguments: Vec<OsString>,
    file: &Path,
    display_path: &Path,
) -> Result<String, Problem> {
    let host = &writer.host;
    let (site, token) = site_imports::connect_as_caller(writer, "OVA export or import".to_owned()).await?;
    arguments.insert(0, "--output=json".into());
    arguments.push(file.into());
    let result = match Invocation::for_command(&host.import_runs.directory, &site, arguments) {
        Ok(it) => {
            process::run_without_output(&common::program::sibling_binary("quorate"), it, host.member.cancel_token())
                .await
        }
        Err(error) => Err(format!("cannot write to {}: {error}", host.import_runs.directory.display())),
    };
    site_imports::revoke_run_token(host, token).await;
    let with_display_path = |text: &str| text.replace(&*file.to_string_lossy(), &display_path.to_string_lossy());
    result
        .map(|warnings| with_display_path(&warnings))
        .map_err(|stderr| conflict(with_display_path(&process::extract_error(&stderr))))
}

/// The directory may be on a network file system that hangs.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Problem> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Problem::new(Code::Internal, error.to_string()))
}

fn bad_request(why: String) -> Problem {
    Problem::new(Code::BadRequest, why)
}

fn conflict(why: String) -> Problem {
    Problem { status: 409, ..bad_request(why) }
}

fn already_exists(path: &Path) -> Problem {
    conflict(format!("{} already exists; delete it, or choose another file name", path.display()))
}

//! The connections that `quorate login` saves. Each is a directory with the files `servers`, `token` and, if `--ca` was
//! given, `ca.pem`, so a context only supplies the values of `--server`, `--token-file` and `--ca`.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use common::atomic_file::{AtomicFile, Fsync};
use hostd_client::connection::Connection;
use statemachine::names;
use tempfile::TempDir;

use crate::exit::Failure;

/// The name that selects the Unix socket.
pub(crate) const LOCAL: &str = "local";
const FILE_MAX_BYTES: usize = 1 << 20;

/// The directory of the user's contexts.
pub(crate) struct Contexts {
    config_dir: PathBuf,
}

fn io_failure(operation: &str, path: &Path) -> impl Fn(io::Error) -> Failure + use<> {
    let subject = format!("cannot {operation} {}", path.display());
    move |error| Failure::Local(format!("{subject}: {error}"))
}

impl Contexts {
    /// `None` without a home directory, as in a system service.
    pub(crate) fn for_current_user() -> Option<Contexts> {
        let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let config = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")))?;
        Some(Contexts { config_dir: config.join("quorate") })
    }

    pub(crate) fn required() -> Result<Contexts, Failure> {
        let why = "cannot find the directory of the contexts; set HOME or XDG_CONFIG_HOME";
        Contexts::for_current_user().ok_or_else(|| Failure::Local(why.to_owned()))
    }

    fn directory(&self, name: &str) -> Result<PathBuf, Failure> {
        let name = names::normalize_vm(name)
            .map_err(|why| Failure::Usage(format!("the name of the context is invalid: {why}")))?;
        match name == LOCAL {
            true => Err(Failure::Usage(format!("the context `{LOCAL}` is this host's hostd; choose another name"))),
            false => Ok(self.config_dir.join("contexts").join(name)),
        }
    }

    fn existing_directory(&self, name: &str) -> Result<PathBuf, Failure> {
        Some(self.directory(name)?).filter(|directory| directory.is_dir()).ok_or_else(|| {
            Failure::NotFound(format!(
                "context {name} does not exist; see `quorate context list`, or run `quorate context use {LOCAL}`"
            ))
        })
    }

    pub(crate) fn current(&self) -> Result<String, Failure> {
        let path = self.config_dir.join("current");
        match textfile::read_text_file(&path, FILE_MAX_BYTES) {
            Ok(name) => Ok(name.trim().to_owned()),
            // A service account may have a home directory that it cannot enter.
            Err(_) if !path.exists() => Ok(LOCAL.to_owned()),
            Err(error) => Err(io_failure("read", &path)(error)),
        }
    }

    pub(crate) fn select(&self, name: &str) -> Result<(), Failure> {
        if name != LOCAL {
            self.existing_directory(name)?;
        }
        let path = self.config_dir.join("current");
        let write = || {
            self.create_directory()?;
            AtomicFile::new(&path, Fsync::File).write(format!("{name}\n").as_bytes())
        };
        write().map_err(io_failure("write", &path))
    }

    fn create_directory(&self) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(self.config_dir.join("contexts"))
    }

    pub(crate) fn names(&self) -> Result<Vec<String>, Failure> {
        let path = self.config_dir.join("contexts");
        let entries = match fs::read_dir(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.and_then(Iterator::collect::<io::Result<Vec<_>>>).map_err(io_failure("read", &path))?,
        };
        let mut names: Vec<_> = entries.iter().filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.retain(|name| self.existing_directory(name).is_ok());
        names.sort();
        Ok(names)
    }

    pub(crate) fn connection(&self, name: &str) -> Result<Connection, Failure> {
        read_connection(&self.existing_directory(name)?)
    }

    /// Writes a context that has no name yet, so that a failed login leaves the saved one unchanged.
    pub(crate) fn write_draft(
        &self,
        servers: &[String],
        ca: Option<&[u8]>,
        token: &str,
    ) -> Result<(TempDir, Connection), Failure> {
        let write = || -> io::Result<TempDir> {
            self.create_directory()?;
            let draft =
                tempfile::Builder::new().permissions(PermissionsExt::from_mode(0o700)).tempdir_in(&self.config_dir)?;
            let servers = servers.join("\n");
            let files = [("servers", servers.as_bytes()), ("token", token.as_bytes())];
            for (file, content) in files.into_iter().chain(ca.map(|ca| ("ca.pem", ca))) {
                AtomicFile::new(&draft.path().join(file), Fsync::File).write(content)?;
            }
            Ok(draft)
        };
        let draft = write().map_err(io_failure("write to", &self.config_dir))?;
        read_connection(draft.path()).map(|connection| (draft, connection))
    }

    pub(crate) fn check_name(&self, name: &str) -> Result<(), Failure> {
        self.directory(name).map(drop)
    }

    /// Saves a draft in place of any context of that name.
    pub(crate) fn save(&self, name: &str, draft: TempDir) -> Result<(), Failure> {
        let directory = self.directory(name)?;
        if directory.exists() {
            fs::remove_dir_all(&directory).map_err(io_failure("replace", &directory))?;
        }
        fs::rename(draft.path(), &directory).map_err(io_failure("create", &directory))
    }

    pub(crate) fn delete(&self, name: &str) -> Result<(), Failure> {
        let directory = self.existing_directory(name)?;
        if names::to_nfc(&self.current()?) == names::to_nfc(name) {
            self.select(LOCAL)?;
        }
        fs::remove_dir_all(&directory).map_err(io_failure("delete", &directory))
    }
}

fn read_connection(directory: &Path) -> Result<Connection, Failure> {
    let path = directory.join("servers");
    let text = textfile::read_text_file(&path, FILE_MAX_BYTES).map_err(io_failure("read", &path))?;
    let server: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
    // Without a server, commands would go to this host's own site.
    if server.is_empty() {
        return Err(Failure::Local(format!("{} names no server; run `quorate login` again", path.display())));
    }
    let (ca, token_file) = (Some(directory.join("ca.pem")).filter(|path| path.exists()), Some(directory.join("token")));
    Ok(Connection { socket: hostd_api::DEFAULT_SOCKET.into(), server, ca, token_file })
}

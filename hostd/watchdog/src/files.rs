//! JSON files in `<run_dir>/watchdog`, which outlive a restart of this process.

use std::io;
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> io::Result<Option<T>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// `None` removes the file. Not synced: the files are void after a reboot, and a slow disk must not delay a ping.
pub(crate) fn replace_json(path: &Path, content: Option<&impl Serialize>) -> io::Result<()> {
    let result = match content {
        Some(content) => {
            let temporary = path.with_extension("new");
            let written = std::fs::write(&temporary, serde_json::to_vec(content)?);
            written.and_then(|()| std::fs::rename(temporary, path))
        }
        None => std::fs::remove_file(path),
    };
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[derive(Serialize, Deserialize)]
struct BootScopedState<T> {
    boot: String,
    state: T,
}

/// State for the next process of the same boot. The boot id is stored with it, because `run_dir` need not be a tmpfs.
pub(crate) struct StateFile {
    path: PathBuf,
    boot_id: String,
    is_failing: bool,
}

impl StateFile {
    pub(crate) fn new(run_dir: &Path, name: &str) -> StateFile {
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        StateFile { path: run_dir.join("watchdog").join(name), boot_id: boot.trim().to_owned(), is_failing: false }
    }

    pub(crate) fn load<T: DeserializeOwned>(&self) -> Option<T> {
        let stamped: BootScopedState<T> = read_json(&self.path).ok()??;
        (stamped.boot == self.boot_id).then_some(stamped.state)
    }

    /// `None` removes the file. An error is only logged, because the running process does not need the file.
    pub(crate) fn store<T: Serialize>(&mut self, state: Option<T>) {
        let result =
            replace_json(&self.path, state.map(|state| BootScopedState { boot: self.boot_id.clone(), state }).as_ref());
        if let Err(error) = &result {
            // A successor would take outdated state for current.
            let _ = std::fs::remove_file(&self.path);
            if !self.is_failing {
                let path = self.path.display();
                tracing::error!("cannot write {path}: {error}; check the free space of its file system");
            }
        }
        self.is_failing = result.is_err();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suspension::Suspension;

    #[test]
    fn the_state_of_another_boot_is_ignored() {
        let run_dir = tempfile::tempdir().unwrap();
        Suspension::new(run_dir.path()).announce_support().unwrap();
        let file = || StateFile::new(run_dir.path(), "state.json");
        file().store(Some(7));
        assert_eq!(file().load(), Some(7));
        StateFile { boot_id: "earlier".to_owned(), ..file() }.store(Some(7));
        assert_eq!(file().load::<u32>(), None);
    }
}

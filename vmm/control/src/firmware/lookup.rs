//! Selects firmware: the override, or else the first usable descriptor, or else a known path.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use super::descriptor::Descriptor;
use super::validate::{self, MAX_CODE_BYTES};
use super::{FirmwareFiles, FirmwareKind, FirmwareOverrides};

/// From specific to general. The per-user directory does not apply to a system service.
const DESCRIPTOR_DIRECTORIES: [&str; 2] = ["etc/qemu/firmware", "usr/share/qemu/firmware"];
/// Distributions ship about ten descriptors of 1 KiB each.
const MAX_DESCRIPTOR_BYTES: usize = 64 << 10;
const MAX_DIRECTORY_ENTRIES: usize = 256;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot use {path}: {cause}")]
pub struct UnusableFile {
    pub path: PathBuf,
    pub cause: String,
}

fn unusable(path: &Path, cause: impl std::fmt::Display) -> UnusableFile {
    UnusableFile { path: path.to_owned(), cause: cause.to_string() }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LookupError {
    /// The preferred candidate, or `None` if none is installed.
    pub rejected: Option<UnusableFile>,
    pub is_override: bool,
    /// The next step, which names the distribution's package or the key in hostd.toml.
    pub fix: String,
}

struct InstalledDescriptor {
    path: PathBuf,
    descriptor: Descriptor,
    /// The file of the same name in a more specific directory.
    hidden_by: Option<PathBuf>,
}

/// A snapshot of the descriptors. Create one for each launch, so that a new package needs no restart of hostd.
pub struct FirmwareLookup {
    root: PathBuf,
    overrides: FirmwareOverrides,
    /// Sorted by file name.
    descriptors: Vec<InstalledDescriptor>,
    skipped: Vec<UnusableFile>,
}

impl FirmwareLookup {
    pub fn for_host(overrides: &FirmwareOverrides) -> Self {
        Self::new(Path::new("/"), overrides.clone())
    }

    /// Resolves all paths below `root`.
    pub fn new(root: &Path, overrides: FirmwareOverrides) -> Self {
        let (mut descriptors, mut skipped) = (Vec::new(), Vec::new());
        let mut by_name: BTreeMap<OsString, Vec<PathBuf>> = BTreeMap::new();
        for directory in DESCRIPTOR_DIRECTORIES.map(|directory| root.join(directory)) {
            match descriptor_names(&directory) {
                Ok(names) => {
                    for name in names {
                        let path = directory.join(&name);
                        by_name.entry(name).or_default().push(path);
                    }
                }
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => skipped.push(unusable(&directory, error)),
            }
        }
        for paths in by_name.values() {
            for path in paths {
                let hidden_by = paths.first().filter(|first| *first != path).cloned();
                match read_descriptor(path) {
                    Ok(Some(descriptor)) => {
                        descriptors.push(InstalledDescriptor { path: path.clone(), descriptor, hidden_by })
                    }
                    Err(error) if hidden_by.is_none() => skipped.push(error),
                    Ok(None) | Err(_) => {}
                }
            }
        }
        Self { root: root.to_owned(), overrides, descriptors, skipped }
    }

    /// Invalid descriptors, and the unusable files that [`find`](Self::find) has passed over for a later candidate.
    pub fn skipped(&self) -> &[UnusableFile] {
        &self.skipped
    }

    pub fn find(&mut self, kind: FirmwareKind) -> Result<FirmwareFiles, LookupError> {
        let key = kind.config_key();
        if let Some(files) = self.overrides.get(kind) {
            let files = self.resolve(&files);
            let checked = check_files(kind, &files).and_then(|()| self.check_build(kind, &files.code));
            return checked.map(|()| files).map_err(|rejected| LookupError {
                rejected: Some(rejected),
                is_override: true,
                fix: format!("correct `{key}` in hostd.toml and restart hostd"),
            });
        }
        let mut rejected = Vec::new();
        for (files, descriptor) in self.candidates(kind) {
            match check_files(kind, &files) {
                Ok(()) => {
                    self.skipped.append(&mut rejected);
                    return Ok(files);
                }
                Err(error) => rejected.push(match descriptor {
                    Some(path) => {
                        unusable(&error.path, format!("{}; its descriptor is {}", error.cause, path.display()))
                    }
                    None => error,
                }),
            }
        }
        let masking_descriptor = self.descriptors_of(kind).find_map(|it| it.hidden_by.as_deref());
        let (rejected, fix) = match (rejected.into_iter().next(), masking_descriptor) {
            (None, Some(masking_descriptor)) => (
                Some(unusable(masking_descriptor, "it hides the distribution's descriptor")),
                "remove that file".to_owned(),
            ),
            (rejected, _) => (rejected, kind.package().install_hint()),
        };
        Err(LookupError { rejected, is_override: false, fix: format!("{fix}, or set `{key}` in hostd.toml") })
    }

    fn descriptors_of(&self, kind: FirmwareKind) -> impl Iterator<Item = &InstalledDescriptor> {
        self.descriptors.iter().filter(move |it| it.descriptor.kind() == Some(kind))
    }

    fn files_of(&self, installed: &InstalledDescriptor) -> Option<FirmwareFiles> {
        installed.descriptor.files().map(|files| self.resolve(&files))
    }

    /// Returns each candidate with the path of its descriptor, if it has one.
    fn candidates(&self, kind: FirmwareKind) -> Vec<(FirmwareFiles, Option<PathBuf>)> {
        let active = self.descriptors_of(kind).filter(|it| it.hidden_by.is_none());
        let active = active.filter_map(|it| Some((self.files_of(it)?, Some(it.path.clone()))));
        // A known path must not bring back firmware that is masked, or described as another kind.
        let described_files: Vec<FirmwareFiles> = self.descriptors.iter().filter_map(|it| self.files_of(it)).collect();
        let fallback_files = kind.known_files().into_iter().map(|files| self.resolve(&files));
        let fallback_files = fallback_files.filter(|files| files.code.exists() && !described_files.contains(files));
        active.chain(fallback_files.map(|files| (files, None))).collect()
    }

    /// OVMF is compressed, so only a descriptor or a known path shows whether an override supports Secure Boot.
    fn check_build(&self, kind: FirmwareKind, code: &Path) -> Result<(), UnusableFile> {
        let (other_kind, cause) = match kind {
            FirmwareKind::Uefi => (FirmwareKind::SecureBoot, "it is a build for Secure Boot or SMM"),
            FirmwareKind::SecureBoot => (FirmwareKind::Uefi, "it is a build without Secure Boot or SMM"),
            _ => return Ok(()),
        };
        let incompatible = self.descriptors.iter().map(|it| &it.descriptor).filter(|it| !it.has_code_for(kind));
        let mut incompatible = incompatible.filter_map(Descriptor::files).chain(other_kind.known_files());
        if incompatible.any(|files| self.resolve(&files).code == code) { Err(unusable(code, cause)) } else { Ok(()) }
    }

    /// Follows the symlinks of UEFI files, which have several names. An option ROM keeps its path, because the e1000e
    /// ROM is found next to it.
    fn resolve(&self, files: &FirmwareFiles) -> FirmwareFiles {
        let resolve = |path: &Path| {
            let path = self.root.join(path.strip_prefix("/").unwrap_or(path));
            if files.variables.is_some() { path.canonicalize().unwrap_or(path) } else { path }
        };
        FirmwareFiles { code: resolve(&files.code), variables: files.variables.as_deref().map(resolve) }
    }
}

fn check_files(kind: FirmwareKind, FirmwareFiles { code, variables }: &FirmwareFiles) -> Result<(), UnusableFile> {
    validate::check_image(kind, &read(code, MAX_CODE_BYTES)?).map_err(|cause| unusable(code, cause))?;
    let Some(path) = variables else { return Ok(()) };
    validate::check_template(kind, &read(path, MAX_CODE_BYTES)?).map_err(|cause| unusable(path, cause))
}

/// Omits the backups and lock files of editors and package managers.
fn descriptor_names(directory: &Path) -> io::Result<Vec<OsString>> {
    let entries = fs::read_dir(directory)?.take(MAX_DIRECTORY_ENTRIES + 1);
    let mut names = entries.map(|entry| entry.map(|entry| entry.file_name())).collect::<io::Result<Vec<_>>>()?;
    if names.len() > MAX_DIRECTORY_ENTRIES {
        return Err(io::Error::other(format!("it has more than {MAX_DIRECTORY_ENTRIES} entries")));
    }
    names.retain(|name| name.as_encoded_bytes().ends_with(b".json") && !name.as_encoded_bytes().starts_with(b"."));
    Ok(names)
}

/// Returns `None` for a mask: an empty file, or a symlink to /dev/null.
fn read_descriptor(path: &Path) -> Result<Option<Descriptor>, UnusableFile> {
    if fs::metadata(path).is_ok_and(|metadata| !metadata.is_dir() && metadata.len() == 0) {
        return Ok(None);
    }
    Descriptor::parse(&read(path, MAX_DESCRIPTOR_BYTES)?).map(Some).map_err(|cause| unusable(path, cause))
}

fn read(path: &Path, limit: usize) -> Result<Vec<u8>, UnusableFile> {
    let read_error = |error: io::Error| unusable(path, error);
    let metadata = fs::metadata(path).map_err(read_error)?;
    // Opening a FIFO would block.
    if !metadata.is_file() {
        return Err(unusable(path, "it is not a regular file"));
    }
    if metadata.len() > limit as u64 {
        return Err(unusable(path, format!("it is larger than {} KiB", limit >> 10)));
    }
    let mut bytes = Vec::with_capacity(metadata.len() as usize);
    File::open(path).and_then(|file| file.take(metadata.len()).read_to_end(&mut bytes)).map_err(read_error)?;
    Ok(bytes)
}

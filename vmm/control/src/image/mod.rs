//! Validates a disk image before use, by comparing its header with the VM's definition.

pub mod header;

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Component, Path, PathBuf};

use self::header::{HEADER_REGION_BYTES, Header};
use crate::open::shell_quote;
use crate::{DiskConfig, DiskFormat};

/// Why an image cannot be used as a disk, and how to fix it.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    #[error("cannot read {path}")]
    Read {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("{path} is not a qcow2 image; remove `format=qcow2` to use it as a raw disk")]
    NotQcow2 { path: PathBuf },
    #[error(
        "{path} is a qcow2 image, but the disk defaults to raw; add `format=qcow2`, or `format=raw` to expose the \
         image file itself to the guest"
    )]
    IsQcow2 { path: PathBuf },
    #[error("{path} is malformed: {reason}")]
    Malformed { path: PathBuf, reason: String },
    #[error("{path} uses an unsupported feature: {reason}; convert it with {}", convert_command(.path))]
    Unsupported { path: PathBuf, reason: String },
    #[error("{path} is damaged: {reason}; repair it with `qemu-img check -r all {}`", shell_quote(.path))]
    Damaged { path: PathBuf, reason: String },
    #[error("{path} has the backing file {name:?}, but the definition lists {expected}; {advice}")]
    BackingName { path: PathBuf, name: String, expected: String, advice: String },
    #[error("{path} has no backing file, but the definition lists {extra_backing}; remove that entry")]
    NoBacking { path: PathBuf, extra_backing: PathBuf },
    #[error("{path} declares backing format {header:?}, but the definition specifies {configured:?}")]
    BackingFormat { path: PathBuf, header: String, configured: DiskFormat },
    #[error("{path} appears twice in the backing chain")]
    DuplicateImage { path: PathBuf },
    #[error("cannot open image {path}")]
    Open {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("cannot open {path}: the qcow2 library panicked")]
    Panic { path: PathBuf },
}

fn convert_command(path: &Path) -> String {
    let mut new_path = path.as_os_str().to_owned();
    new_path.push(".new");
    format!("`qemu-img convert -O qcow2 {} {}`", shell_quote(path), shell_quote(Path::new(&new_path)))
}

/// Advice for a backing file that is missing from the definition.
fn backing_advice(image: &Path, name: &str, format: Option<DiskFormat>) -> String {
    let path = resolve_backing_name(image, name);
    let format = match format {
        Some(DiskFormat::Raw) => "raw",
        Some(DiskFormat::Qcow2) => "qcow2",
        None => "raw|qcow2",
    };
    format!("add `backing={}:{format}`, or flatten the chain: {}", path.display(), convert_command(image))
}

/// Validates a disk's images before first use, without modifying them. `format_is_explicit` is true if the definition
/// specifies the format instead of using the default.
pub fn validate_images(disk: &DiskConfig, format_is_explicit: bool) -> Result<(), ImageError> {
    let layers = std::iter::once((&disk.path, disk.format)).chain(disk.backing.iter().map(|it| (&it.path, it.format)));
    let layers: Vec<_> = layers.collect();
    for (index, (path, format)) in layers.iter().enumerate() {
        let read_error = |source| ImageError::Read { path: path.to_path_buf(), source };
        let (header_region, bytes) = read_header_region(path).map_err(read_error)?;
        match format {
            DiskFormat::Raw if index == 0 && !format_is_explicit && header_region.starts_with(&header::MAGIC) => {
                return Err(ImageError::IsQcow2 { path: path.to_path_buf() });
            }
            DiskFormat::Raw => {}
            DiskFormat::Qcow2 => {
                let header = header::parse(path, &header_region, bytes)?;
                check_backing_link(
                    path,
                    &header,
                    layers.get(index + 1).map(|(path, format)| (path.as_path(), *format)),
                )?;
            }
        }
    }
    Ok(())
}

/// The beginning of a file, and its length.
fn read_header_region(path: &Path) -> io::Result<(Vec<u8>, u64)> {
    let mut file = File::open(path)?;
    // Also right for block devices, whose metadata has no length.
    let bytes = file.seek(SeekFrom::End(0))?;
    file.rewind()?;
    let mut start = Vec::new();
    file.take(HEADER_REGION_BYTES as u64).read_to_end(&mut start)?;
    Ok((start, bytes))
}

/// Checks that an image's backing file matches the definition.
pub fn check_backing_link(
    path: &Path,
    header: &Header,
    backing: Option<(&Path, DiskFormat)>,
) -> Result<(), ImageError> {
    match (&header.backing_name, backing) {
        (None, None) => Ok(()),
        (None, Some((backing, _))) => {
            Err(ImageError::NoBacking { path: path.to_owned(), extra_backing: backing.to_owned() })
        }
        (Some(name), backing) => {
            let is_listed =
                backing.is_some_and(|(backing, _)| resolve_backing_name(path, name) == normalize_lexically(backing));
            if !is_listed {
                let expected = backing.map_or("nothing".to_owned(), |(backing, _)| backing.display().to_string());
                let format = header.backing_format.as_deref().and_then(|declared| {
                    [DiskFormat::Raw, DiskFormat::Qcow2].into_iter().find(|format| format_matches(*format, declared))
                });
                let advice = backing_advice(path, name, format);
                return Err(ImageError::BackingName { path: path.to_owned(), name: name.clone(), expected, advice });
            }
            match (&header.backing_format, backing) {
                (Some(declared), Some((_, configured))) if !format_matches(configured, declared) => {
                    Err(ImageError::BackingFormat { path: path.to_owned(), header: declared.clone(), configured })
                }
                _ => Ok(()),
            }
        }
    }
}

fn format_matches(format: DiskFormat, name: &str) -> bool {
    match format {
        DiskFormat::Raw => matches!(name, "raw" | "file" | "host_device"),
        DiskFormat::Qcow2 => name == "qcow2",
    }
}

/// Resolves `name` from the header of `image`. Purely lexical: a name from an image is untrusted and never looked up in
/// the file system.
fn resolve_backing_name(image: &Path, name: &str) -> PathBuf {
    normalize_lexically(&image.parent().unwrap_or(Path::new("/")).join(name))
}

/// A path without `.` and `..`.
fn normalize_lexically(path: &Path) -> PathBuf {
    let mut normalized = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => {
                normalized.pop();
            }
            part => normalized.push(part),
        }
    }
    normalized
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_relative_to_its_image() {
        let image = Path::new("/vols/a/top.qcow2");
        for (name, path) in [
            ("base.qcow2", "/vols/a/base.qcow2"),
            ("./base.qcow2", "/vols/a/base.qcow2"),
            ("../b/base.qcow2", "/vols/b/base.qcow2"),
            ("/etc/shadow", "/etc/shadow"),
            ("../../../../../etc/shadow", "/etc/shadow"),
            ("nbd://host/export", "/vols/a/nbd:/host/export"),
            ("json:{\"driver\":\"host_device\"}", "/vols/a/json:{\"driver\":\"host_device\"}"),
        ] {
            assert_eq!(resolve_backing_name(image, name), Path::new(path), "{name}");
        }
    }
}

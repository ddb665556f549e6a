//! The files of an OVF package (DMTF DSP0243): the members of an OVA, or the files beside an .ovf.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::ops::Range;
use std::path::{Path, PathBuf};

use aws_lc_rs::digest;
use hostd_api::transfer::DEFINITION_MAX_BYTES;
use vmtransfer::import::text::DISK_IMAGE_ADVICE;

use super::ova::{checksums, find_member};
use crate::commands::{Context, job};
use crate::exit::Failure;
use crate::image::format::Container;
use crate::image::upload::{DeclaredDisk, ImageFile};
use crate::image::{self, checksum, unpack};

const TAR_MAGIC_RANGE: Range<usize> = 257..262;
const READ_BUFFER_BYTES: usize = 1 << 20;

const MANIFEST_MAX_BYTES: usize = 1 << 20;
const TAR_BLOCK_BYTES: u64 = 512;

/// A file, or a part of the archive.
struct PackageMember {
    path: PathBuf,
    range: Range<u64>,
}

impl PackageMember {
    fn whole_file(path: PathBuf) -> io::Result<PackageMember> {
        Ok(PackageMember { range: 0..path.metadata()?.len(), path })
    }

    fn reader(&self) -> io::Result<io::Take<File>> {
        let mut file = File::open(&self.path)?;
        file.seek(io::SeekFrom::Start(self.range.start))?;
        Ok(file.take(self.range.end - self.range.start))
    }
}

/// The first block of a regular file. A pipe can be read only once, so it is left alone.
fn first_block(path: &Path) -> Vec<u8> {
    let mut block = Vec::new();
    if path.is_file() {
        // The caller's next read reports any error.
        let _ = File::open(path).and_then(|file| file.take(TAR_BLOCK_BYTES).read_to_end(&mut block));
    }
    block
}

pub(crate) fn is_ova(path: &Path) -> bool {
    has_extension(path, "ova") || first_block(path).get(TAR_MAGIC_RANGE) == Some(b"ustar")
}

fn has_extension(path: &Path, expected: &str) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(expected))
}

/// The tar of macOS adds a `._NAME` file with attributes before each member.
fn is_apple_double(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"._"))
}

/// The content of a definition file, or of the first .ovf in an OVA.
pub(crate) fn read_definition(path: &Path) -> Result<Vec<u8>, String> {
    if let Ok(Container::Compressed(decompressor)) = image::format::detect(&first_block(path), &[]) {
        let program = decompressor.program;
        return Err(format!(
            "it is compressed with {program}; unpack it with `{program} -dc <FILE >NEW`, and import that"
        ));
    }
    let read = || match is_ova(path) && path.metadata()?.len() > 0 {
        true => {
            let member = find_in_archive(path, |name| has_extension(name, "ovf") && !is_apple_double(name))?;
            let member = member.ok_or_else(|| io::Error::other("the archive contains no .ovf file"))?;
            textfile::read(member.reader()?, DEFINITION_MAX_BYTES)
        }
        false => textfile::read(File::open(path)?, DEFINITION_MAX_BYTES),
    };
    read().map_err(|why| match why.kind() {
        io::ErrorKind::FileTooLarge => format!(
            "it has more than {DEFINITION_MAX_BYTES} bytes, too many for a VM's definition; {DISK_IMAGE_ADVICE}"
        ),
        _ => why.to_string(),
    })
}

/// The disk that the envelope declares, verified against the package's manifest if it has one. A `chunked` disk is
/// stored as `NAME.000000000`, `NAME.000000001` and so on.
pub(crate) fn open_image(
    context: &Context,
    envelope: &Path,
    declared: &DeclaredDisk<'_>,
    chunked: bool,
) -> Result<ImageFile, Failure> {
    let name = declared.name;
    let disk_error = |name: &str, why: String| {
        Failure::Local(format!("cannot import {}: its disk {name:?} {why}", envelope.display()))
    };
    let manifest = read_manifest(envelope)
        .map_err(|why| disk_error(name, format!("cannot be verified: the manifest is unreadable: {why}")))?;
    let is_listed = |name: &str| checksums(&manifest, name).next().is_some();
    let check = |member: &PackageMember, name: &str| {
        let verified = checksums(&manifest, name)
            .try_for_each(|(algorithm, expected)| verify_checksum(context, member, algorithm, expected));
        verified.map_err(|why| disk_error(name, why))
    };
    let mut is_verified = is_listed(name);
    let mut joined_file = None;
    let member = if chunked {
        let join_error =
            |why: io::Error| disk_error(name, format!("cannot be joined: {}", unpack::temp_file_error(why)));
        let file = joined_file.insert(tempfile::NamedTempFile::new_in(unpack::temp_directory()).map_err(join_error)?);
        let mut are_chunks_verified = true;
        for (index, chunk) in (0..u32::MAX).map(|index| (index, format!("{name}.{index:09}"))) {
            let member = match find_disk(envelope, &chunk) {
                Ok(member) => member,
                Err(why) if index == 0 || is_listed(&chunk) => return Err(disk_error(&chunk, why)),
                Err(_) => break,
            };
            check(&member, &chunk)?;
            are_chunks_verified &= is_listed(&chunk);
            member.reader().and_then(|mut reader| io::copy(&mut reader, file)).map_err(join_error)?;
        }
        is_verified |= are_chunks_verified;
        PackageMember::whole_file(file.path().to_owned()).map_err(join_error)?
    } else {
        find_disk(envelope, name).map_err(|why| disk_error(name, why))?
    };
    if !is_verified && !manifest.trim().is_empty() {
        crate::output::warn(&format!("{name:?} is not verified: the manifest has no line `SHA256({name})= CHECKSUM`"));
    }
    check(&member, name)?;
    ImageFile::open_archive_member(context, &member.path, member.range, is_verified, declared)
}

/// For a package of `vm export`, whose envelope holds the VM's whole definition.
pub(crate) fn verify_envelope(context: &Context, package: &Path) -> Result<(), String> {
    const NAME: &str = "vm.ovf";
    let member = match is_ova(package) {
        true => find_in_archive(package, |path| path.ends_with(NAME)),
        false => PackageMember::whole_file(package.to_owned()).map(Some),
    };
    let member_and_manifest =
        member.and_then(|member| Ok((member, read_manifest(package)?))).map_err(|why| why.to_string())?;
    let (Some(member), manifest) = member_and_manifest else { return Ok(()) };
    let verified = checksums(&manifest, NAME)
        .try_for_each(|(algorithm, expected)| verify_checksum(context, &member, algorithm, expected));
    verified.map_err(|why| format!("its {NAME} {why}, or unpack it and delete the .mf if you have edited it"))
}

fn find_disk(envelope: &Path, name: &str) -> Result<PackageMember, String> {
    let read_error = |error: io::Error| format!("cannot be read: {error}");
    if is_ova(envelope) {
        let member =
            find_in_archive(envelope, |path| path.ends_with(name.trim_start_matches("./"))).map_err(read_error)?;
        return member
            .ok_or_else(|| "is not a regular file in the archive; unpack the archive and import the .ovf".to_owned());
    }
    let directory = envelope.canonicalize().map_err(read_error)?.with_file_name("");
    match directory.join(name).canonicalize().map_err(read_error)? {
        path if path.starts_with(directory) => PackageMember::whole_file(path).map_err(read_error),
        _ => Err("is outside its directory".to_owned()),
    }
}

fn find_in_archive(ova: &Path, is_wanted: impl Fn(&Path) -> bool) -> io::Result<Option<PackageMember>> {
    let file = File::open(ova)?;
    let range = find_member(&file, file.metadata()?.len(), is_wanted)?;
    Ok(range.map(|range| PackageMember { path: ova.to_owned(), range }))
}

/// Empty if the package has none.
fn read_manifest(envelope: &Path) -> io::Result<String> {
    let member = match is_ova(envelope) {
        true => find_in_archive(envelope, |path| has_extension(path, "mf") && !is_apple_double(path))?,
        false => PackageMember::whole_file(envelope.with_extension("mf")).ok(),
    };
    let Some(member) = member else { return Ok(String::new()) };
    let text = textfile::read_text(member.reader()?, MANIFEST_MAX_BYTES)?;
    if text.trim().is_empty() {
        return Err(io::Error::other("it is empty; copy the package again, or import the .ovf without its .mf file"));
    }
    Ok(text)
}

fn verify_checksum(context: &Context, member: &PackageMember, algorithm: &str, expected: &str) -> Result<(), String> {
    let mut checksum = digest::Context::new(match algorithm.to_ascii_uppercase().as_str() {
        "SHA1" => &digest::SHA1_FOR_LEGACY_USE_ONLY,
        // OpenSSL 3 prints the second name.
        "SHA256" | "SHA2-256" => &digest::SHA256,
        "SHA512" | "SHA2-512" => &digest::SHA512,
        _ => {
            return Err(format!(
                "has a checksum of the unknown type {algorithm:?}; unpack the package without its .mf"
            ));
        }
    });
    let bar = job::progress_bar(context, "manifest".to_owned(), member.range.end - member.range.start);
    let mut read = || {
        let (mut reader, mut buffer) = (bar.wrap_read(member.reader()?), vec![0; READ_BUFFER_BYTES]);
        while let len @ 1.. = reader.read(&mut buffer)? {
            checksum.update(&buffer[..len]);
        }
        Ok(())
    };
    read().map_err(|error: io::Error| format!("cannot be read: {error}"))?;
    let actual = checksum::finish_hex(checksum);
    let mismatch =
        || format!("has the {algorithm} {actual}, but the manifest has {expected:?}; copy the package again");
    actual.eq_ignore_ascii_case(expected).ok_or_else(mismatch)
}

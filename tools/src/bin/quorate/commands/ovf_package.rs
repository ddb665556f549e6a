//! The files of an OVF package (DMTF DSP0243): the members of an OVA, or the files beside an .ovf.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::ops::Range;
use std::path::{Path, PathBuf};

use ring::digest;

use super::upload::ImageFile;
use super::{Context, job};
use crate::exit::Failure;

const MANIFEST_MAX_BYTES: u64 = 1 << 20;

/// A file, or a part of the archive.
struct Member {
    path: PathBuf,
    range: Range<u64>,
}

impl Member {
    fn whole(path: PathBuf) -> io::Result<Member> {
        Ok(Member { range: 0..path.metadata()?.len(), path })
    }

    fn reader(&self) -> io::Result<io::Take<File>> {
        let mut file = File::open(&self.path)?;
        file.seek(io::SeekFrom::Start(self.range.start))?;
        Ok(file.take(self.range.end - self.range.start))
    }
}

pub fn is_ova(path: &Path) -> bool {
    has_extension(path, "ova")
}

fn has_extension(path: &Path, wanted: &str) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case(wanted))
}

/// The disk that the envelope calls `name`, verified against the package's manifest if it has one.
pub fn image(context: &Context, envelope: &Path, name: &str) -> Result<ImageFile, Failure> {
    let verified = || {
        let member = disk(envelope, name)?;
        let manifest =
            manifest(envelope).map_err(|why| format!("cannot be verified: the manifest is unreadable: {why}"))?;
        let checksums: Vec<_> = checksums(&manifest, name).collect();
        if checksums.is_empty() && !manifest.trim().is_empty() {
            crate::output::warn(&format!(
                "{name:?} is not verified: the manifest has no line `SHA256({name})= CHECKSUM`"
            ));
        }
        let is_verified = !checksums.is_empty();
        checksums.into_iter().try_for_each(|(algorithm, expected)| verify(context, &member, algorithm, expected))?;
        Ok::<_, String>((member, is_verified))
    };
    let failed = |why| Failure::Local(format!("cannot import {}: its disk {name:?} {why}", envelope.display()));
    let (Member { path, range }, is_verified) = verified().map_err(failed)?;
    ImageFile::part(context, &path, range, is_verified)
}

/// For a package of `vm export`, whose envelope holds the VM's whole definition.
pub fn verify_envelope(context: &Context, package: &Path) -> Result<(), String> {
    const NAME: &str = "vm.ovf";
    let member = match is_ova(package) {
        true => in_archive(package, |path| path.ends_with(NAME)),
        false => Member::whole(package.to_owned()).map(Some),
    };
    let found = member.and_then(|member| Ok((member, manifest(package)?))).map_err(|why| why.to_string())?;
    let (Some(member), manifest) = found else { return Ok(()) };
    let verified =
        checksums(&manifest, NAME).try_for_each(|(algorithm, expected)| verify(context, &member, algorithm, expected));
    verified.map_err(|why| format!("its {NAME} {why}, or unpack it and delete the .mf if you have edited it"))
}

fn disk(envelope: &Path, name: &str) -> Result<Member, String> {
    let unreadable = |error: io::Error| format!("cannot be read: {error}");
    if is_ova(envelope) {
        let found = in_archive(envelope, |path| path.ends_with(name.trim_start_matches("./"))).map_err(unreadable)?;
        return found
            .ok_or_else(|| "is not a regular file in the archive; unpack the archive and import the .ovf".to_owned());
    }
    let directory = envelope.canonicalize().map_err(unreadable)?.with_file_name("");
    match directory.join(name).canonicalize().map_err(unreadable)? {
        path if path.starts_with(directory) => Member::whole(path).map_err(unreadable),
        _ => Err("is outside its directory".to_owned()),
    }
}

fn in_archive(ova: &Path, is_wanted: impl Fn(&Path) -> bool) -> io::Result<Option<Member>> {
    let mut archive = tar::Archive::new(File::open(ova)?);
    for entry in archive.entries_with_seek()? {
        let entry = entry?;
        if entry.header().entry_type().is_file() && entry.path().is_ok_and(|path| is_wanted(&path)) {
            let start = entry.raw_file_position();
            return Ok(Some(Member { path: ova.to_owned(), range: start..start + entry.size() }));
        }
    }
    Ok(None)
}

/// Empty if the package has none.
fn manifest(envelope: &Path) -> io::Result<String> {
    // The tar of macOS adds a `._NAME` file with attributes before each member.
    let is_attributes = |path: &Path| path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"._"));
    let member = match is_ova(envelope) {
        true => in_archive(envelope, |path| has_extension(path, "mf") && !is_attributes(path))?,
        false => Member::whole(envelope.with_extension("mf")).ok(),
    };
    let Some(member) = member else { return Ok(String::new()) };
    let mut bytes = Vec::new();
    member.reader()?.take(MANIFEST_MAX_BYTES).read_to_end(&mut bytes)?;
    textfile::decode(&bytes).map(|text| text.as_str().to_owned()).map_err(|why| io::Error::other(why.to_string()))
}

/// The algorithms and checksums of `name`. VMware writes `SHA256(NAME)= HEX`, and VirtualBox `SHA1 (NAME) = HEX`.
fn checksums<'a>(manifest: &'a str, name: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    manifest.lines().filter_map(move |line| {
        let (algorithm, rest) = line.split_once('(')?;
        let (file, checksum) = rest.rsplit_once(')')?;
        let is_named = file.trim_start_matches("./") == name.trim_start_matches("./");
        is_named.then(|| (algorithm.trim(), checksum.trim_matches([' ', '\t', '='])))
    })
}

fn verify(context: &Context, member: &Member, algorithm: &str, expected: &str) -> Result<(), String> {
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
    let bar = job::bar(context, "manifest".to_owned(), member.range.end - member.range.start);
    let mut read = || {
        let (mut reader, mut buffer) = (bar.wrap_read(member.reader()?), vec![0; 1 << 20]);
        while let len @ 1.. = reader.read(&mut buffer)? {
            checksum.update(&buffer[..len]);
        }
        Ok(())
    };
    read().map_err(|error: io::Error| format!("cannot be read: {error}"))?;
    let found = super::checksum::hex(checksum);
    let damaged = || format!("has the {algorithm} {found}, but the manifest has {expected:?}; copy the package again");
    found.eq_ignore_ascii_case(expected).then_some(()).ok_or_else(damaged)
}

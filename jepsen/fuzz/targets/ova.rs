//! Fuzzes the archive and the manifest of an OVA, and the detection of its disks' formats.
#![no_main]

// The CLI is a binary, so its modules cannot be imported.
#[path = "../../../tools/src/bin/quorate/image/format.rs"]
mod image_format;
#[path = "../../../tools/src/bin/quorate/commands/import/ova.rs"]
mod ova;

use std::io::{Cursor, Read};
use std::path::Path;

use fuzz::write_accepted_samples;
use image_format::{Container, VHD_FOOTER_BYTES};
use libfuzzer_sys::fuzz_target;
use statemachine::storage::ImageFormat;
use tar::Header;

const USTAR_MAGIC_OFFSET: usize = 257;

fuzz_target!(init: write_accepted_samples(&samples(), check), |data: &[u8]| {
    check(data);
    check(&with_correct_checksums(data));
});

fn check(archive: &[u8]) -> bool {
    let Some(disk) = member(archive, "vmdk") else { return false };
    let format = image_format::detect(disk, &disk[disk.len().saturating_sub(VHD_FOOTER_BYTES as usize)..]);
    // A text descriptor names files of the host.
    assert_eq!(format == Ok(Container::Image(ImageFormat::Vmdk)), disk.starts_with(b"KDMV"));
    image_format::internal_snapshot_count(disk);

    let Some(manifest) = member(archive, "mf") else { return false };
    let manifest = format!("{}\nSHA256(a.vmdk)= 00", String::from_utf8_lossy(manifest));
    assert_eq!(ova::checksums(&manifest, "a.vmdk").last(), Some(("SHA256", "00")), "no line hides a later checksum");
    true
}

/// Checks that the member's range has the bytes that unpacking the archive would give.
fn member<'a>(archive: &'a [u8], extension: &str) -> Option<&'a [u8]> {
    let is_wanted = |path: &Path| path.extension().is_some_and(|actual| actual == extension);
    let range = ova::find_member(Cursor::new(archive), archive.len() as u64, is_wanted).ok()??;
    let content = archive.get(range.start as usize..range.end as usize).expect("a member is inside its archive");

    let (mut stream, mut unpacked) = (tar::Archive::new(archive), Vec::new());
    let mut entries = stream.entries().expect("nothing was read yet").map_while(Result::ok);
    let entry = entries.find(|it| it.header().entry_type().is_file() && it.path().is_ok_and(|path| is_wanted(&path)));
    entry.expect("the member is a regular file").read_to_end(&mut unpacked).expect("the member is complete");
    assert_eq!(content, unpacked);
    Some(content)
}

fn with_correct_checksums(archive: &[u8]) -> Vec<u8> {
    let mut archive = archive.to_vec();
    for block in
        archive.as_chunks_mut::<512>().0.iter_mut().filter(|block| block[USTAR_MAGIC_OFFSET..].starts_with(b"ustar"))
    {
        let mut header = Header::from_byte_slice(block).clone();
        header.set_cksum();
        *block = *header.as_bytes();
    }
    archive
}

fn samples() -> Vec<Vec<u8>> {
    let archive = |mut header: Header, pax: &[(&str, &[u8])], name: &str, disk: &[u8]| -> std::io::Result<_> {
        let mut builder = tar::Builder::new(Vec::new());
        builder.append_pax_extensions(pax.iter().copied())?;
        for (name, content) in [(name, disk), ("a.mf", b"SHA256(a.vmdk)= 12\nSHA1 (./a.ovf) = 34\n")] {
            header.set_size(content.len() as u64);
            builder.append_data(&mut header, name, content)?;
        }
        builder.into_inner()
    };
    let archives = [
        archive(Header::new_ustar(), &[], "a.vmdk", b"KDMV"),
        archive(Header::new_ustar(), &[], "./a.vmdk", &[&b"conectix"[..], &[3; 504]].concat()),
        archive(Header::new_ustar(), &[("path", b"a.vmdk"), ("size", b"4")], "a", b"QFI\xfb"),
        archive(Header::new_gnu(), &[], &format!("{}.vmdk", "a".repeat(120)), b"# Disk DescriptorFile"),
    ];
    archives.map(|archive| archive.expect("an archive can be written to memory")).into()
}

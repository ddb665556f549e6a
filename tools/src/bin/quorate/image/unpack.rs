//! Turns a compressed file or a dynamic VHD into a temporary image that hosts accept.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use confinement::FileBroker;
use statemachine::storage::StoredDisk;

use super::format::Decompressor;

const GZIP_WARNING_STATUS: i32 = 2;
const SECTOR_BYTES: u64 = 512;

const BLOCK_BYTES: usize = 64 << 10;

/// Debian keeps /tmp in memory, which is too small for a disk.
pub(crate) fn temp_directory() -> PathBuf {
    std::env::var_os("TMPDIR").filter(|directory| !directory.is_empty()).map_or_else(|| "/var/tmp".into(), Into::into)
}

pub(crate) fn temp_file_error(why: io::Error) -> io::Error {
    io::Error::other(format!(
        "writing a temporary file in {} failed: {why}; set TMPDIR to another directory",
        temp_directory().display()
    ))
}

fn spawn_error(program: &str, package: distro::Package, why: &io::Error) -> io::Error {
    io::Error::other(format!("cannot run {program}: {why}; {}", package.install_hint()))
}

/// Root on a host administers the whole site, so its parsers are confined (ADR 72). A workstation or a container may
/// have no means for that.
fn confine_if_privileged(
    command: &mut Command,
    readable_paths: &[PathBuf],
    writable_paths: &[PathBuf],
) -> io::Result<Option<FileBroker>> {
    if !confinement::is_privileged() {
        return Ok(None);
    }
    // The environment may hold a token.
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    confinement::confine(command, readable_paths, writable_paths).map(Some)
}

fn check_exit_status(program: &str, output: &Output) -> io::Result<()> {
    let message = String::from_utf8_lossy(&output.stderr);
    // qemu-img quotes all its options before the cause.
    let cause = message.rsplit("}': ").next().unwrap_or_default().trim();
    let failed = || io::Error::other(format!("{program} cannot unpack it: {cause}; copy it again"));
    output.status.success().ok_or_else(failed)
}

/// gzip and bzip2 stop with only a warning at data that starts no stream. That is an appended signature, or a damaged
/// stream header, after which the rest of the disk is missing.
fn check_decompression(program: &str, output: &Output, is_verified: bool) -> io::Result<()> {
    let has_trailing_data = match program {
        "gzip" => output.status.code() == Some(GZIP_WARNING_STATUS),
        "bzip2" => output.status.success() && !output.stderr.is_empty(),
        _ => false,
    };
    match (has_trailing_data, is_verified) {
        (false, _) => check_exit_status(program, output),
        (true, true) => Ok(()),
        (true, false) => Err(io::Error::other(format!(
            "{program} found other data after a compressed stream, so the file is damaged or has a signature appended; \
             add its published --checksum, or unpack it first"
        ))),
    }
}

/// Copies `reader` into a file that has no name. Zeros become holes.
fn spool(mut reader: impl Read) -> io::Result<File> {
    let (file, zeros) = (tempfile::tempfile_in(temp_directory())?, vec![0; BLOCK_BYTES]);
    let (mut block, mut offset) = (Vec::with_capacity(BLOCK_BYTES), 0);
    while reader.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut block)? > 0 {
        if offset > StoredDisk::MAX_BYTES {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        if block != zeros {
            file.write_all_at(&block, offset)?;
        }
        offset += block.len() as u64;
        block.clear();
    }
    file.set_len(offset).map(|()| file)
}

/// `is_verified`: the compressed file matches its published checksum.
pub(crate) fn decompress(
    decompressor: Decompressor,
    chunks: impl Iterator<Item = io::Result<Vec<u8>>> + Send,
    is_verified: bool,
) -> io::Result<File> {
    let mut command = Command::new(decompressor.program);
    let broker = confine_if_privileged(&mut command, &[], &[])?;
    let file = run_decompressor(command, decompressor, chunks, is_verified);
    broker.map_or(Ok(()), FileBroker::finish).and(file)
}

fn run_decompressor(
    mut command: Command,
    Decompressor { program, package }: Decompressor,
    mut chunks: impl Iterator<Item = io::Result<Vec<u8>>> + Send,
    is_verified: bool,
) -> io::Result<File> {
    // zstd rejects a window above 128 MiB by default. It allocates only what the file needs.
    command.args((program == "zstd").then_some("--long=31"));
    command.arg("-dc").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|why| spawn_error(program, package, &why))?;
    let (mut stdin, stdout) = child.stdin.take().zip(child.stdout.take()).ok_or(io::ErrorKind::BrokenPipe)?;
    std::thread::scope(|scope| {
        let feeder = scope.spawn(move || chunks.try_for_each(|piece| stdin.write_all(&piece?)));
        // Closing stdout after an error ends the program, and that ends the feeder.
        let spooled = spool(stdout).map_err(temp_file_error);
        let output = child.wait_with_output();
        let feed_result = feeder.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        let file = spooled?;
        match feed_result {
            Err(why) if why.kind() != io::ErrorKind::BrokenPipe => Err(why),
            _ => check_decompression(program, &output?, is_verified).map(|()| file),
        }
    })
}

/// Converts the dynamic VHD of `bytes` at `offset` in `file` to qcow2. The vpc driver opens no other file.
pub(crate) fn vhd_to_qcow2(file: &File, offset: u64, bytes: u64) -> io::Result<File> {
    let path_of = |file: &File| format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
    let target = tempfile::tempfile_in(temp_directory()).map_err(temp_file_error)?;
    let file_node = serde_json::json!({ "driver": "file", "filename": path_of(file), "locking": "off" });
    let slice_node = serde_json::json!({ "driver": "raw", "offset": offset, "size": bytes - bytes % SECTOR_BYTES, "file": file_node });
    // By default the size may come from the CHS geometry, which is rounded down.
    let source = serde_json::json!({ "driver": "vpc", "force_size_calc": "current_size", "file": slice_node });
    let mut command = Command::new("qemu-img");
    command.args(["convert", "-O", "qcow2", &format!("json:{source}"), &path_of(&target)]);
    let broker = confine_if_privileged(&mut command, &[path_of(file).into()], &[path_of(&target).into()])?;
    let output = command.output();
    broker.map_or(Ok(()), FileBroker::finish)?;
    check_exit_status("qemu-img", &output.map_err(|why| spawn_error("qemu-img", distro::Package::QemuImg, &why))?)
        .map(|()| target)
}

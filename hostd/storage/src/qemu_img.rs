//! Runs qemu-img with every file and format specified explicitly. It follows no file name in an image header, and
//! is confined to those files (ADR 72), because uploaded and guest-written images are untrusted.

pub(crate) mod overlay;

use std::ffi::OsString;
use std::fs::File;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::fs::{MemfdFlags, memfd_create};
use rustix::process::{Resource, Rlimit, setrlimit};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use statemachine::state::DiskFormat;
use statemachine::storage::VolumeId;

use crate::direct::{self, DirectFile};
use crate::program::Program;
use crate::volumes::Layer;
use crate::{PathContext, Result};

const QEMU_IMG: Program = Program { name: "qemu-img", package: distro::Package::QemuImg };
const QEMU_IO: Program = Program { name: "qemu-io", package: distro::Package::QemuImg };
/// A header can declare tables of any size.
const MEMORY_BYTES_MAX: u64 = 4 << 30;
const SECTOR_BYTES: u64 = 512;
const PROGRESS_TAIL_BYTES: usize = 40;

/// Progress callback, from 0 to 1. An error aborts the operation.
pub(crate) type ProgressCallback<'a> = &'a dyn Fn(f64) -> Result;

/// An image with its backing chain.
#[derive(Debug, Clone)]
pub(crate) struct BlockNode {
    options: Value,
    files: Vec<PathBuf>,
}

pub(crate) fn driver(format: DiskFormat) -> &'static str {
    match format {
        DiskFormat::Raw => "raw",
        DiskFormat::Qcow2 => "qcow2",
    }
}

fn is_device(path: &Path) -> bool {
    path.metadata().is_ok_and(|it| it.file_type().is_block_device())
}

impl BlockNode {
    /// Disables QEMU's locks, which would block a merge into an image that a guest reads. The log decides which host
    /// writes.
    pub(crate) fn single(path: &Path, driver: &str) -> BlockNode {
        let file = json!({ "driver": if is_device(path) { "host_device" } else { "file" }, "filename": path.to_string_lossy(), "locking": "off" });
        let mut options = json!({ "driver": driver, "file": file });
        if ["qcow2", "vmdk"].contains(&driver) {
            options["backing"] = Value::Null;
        }
        BlockNode { options, files: vec![path.to_owned()] }
    }

    pub(crate) fn chain(layers: &[Layer]) -> BlockNode {
        let single = |layer: &Layer| BlockNode::single(&layer.path, driver(layer.format)).options;
        let options = layers.iter().rev().map(single).reduce(|backing, mut overlay| {
            overlay["backing"] = backing;
            overlay
        });
        BlockNode {
            options: options.unwrap_or_default(),
            files: layers.iter().map(|layer| layer.path.clone()).collect(),
        }
    }

    /// The first `bytes` of a file or device, as raw data.
    pub(crate) fn raw_prefix(path: &Path, bytes: u64) -> BlockNode {
        let mut node = BlockNode::single(path, "raw");
        node.options["size"] = bytes.next_multiple_of(SECTOR_BYTES).into();
        node
    }

    /// Sets an option of the second layer of a chain.
    pub(crate) fn set_parent_option(&mut self, name: &str, value: Value) {
        self.options["backing"][name] = value;
    }

    pub(crate) fn files(&self) -> &[PathBuf] {
        &self.files
    }

    /// The `json:` file name. Enables direct I/O where supported, even for subcommands without a cache option.
    fn json_filename(&self) -> String {
        let mut options = self.options.clone();
        options["cache"] = json!({ "direct": self.cache_mode() == "none" });
        format!("json:{options}")
    }

    fn cache_mode(&self) -> &'static str {
        let is_direct = self.files.iter().all(|file| DirectFile::open(file, false).is_ok_and(|it| it.is_direct));
        if is_direct { "none" } else { "writeback" }
    }
}

/// Runs qemu-img with access to these files only, and parses the progress lines, `(12.34/100%)`, that `-p` prints.
fn run_confined(
    command: &mut Command,
    readable_paths: &[PathBuf],
    writable_paths: &[PathBuf],
    on_progress: ProgressCallback<'_>,
) -> Result<String> {
    run_program(QEMU_IMG, command, readable_paths, writable_paths, on_progress)
}

fn run_program(
    program: Program,
    command: &mut Command,
    readable_paths: &[PathBuf],
    writable_paths: &[PathBuf],
    on_progress: ProgressCallback<'_>,
) -> Result<String> {
    let limit = Rlimit { current: Some(MEMORY_BYTES_MAX), maximum: Some(MEMORY_BYTES_MAX) };
    // SAFETY: one system call; nothing is allocated.
    unsafe { command.pre_exec(move || Ok(setrlimit(Resource::Data, limit)?)) };
    let broker = confinement::confine(command, readable_paths, writable_paths).map_err(|error| program.error(error))?;
    let on_output = |stdout: &[u8]| {
        let output_tail =
            String::from_utf8_lossy(&stdout[stdout.len().saturating_sub(PROGRESS_TAIL_BYTES)..]).into_owned();
        let percent =
            output_tail.rsplit_once("/100%").and_then(|(before, _)| before.rsplit_once('(')?.1.parse::<f64>().ok());
        on_progress(percent.unwrap_or(0.0) / 100.0)
    };
    let output = program.execute_streaming(command, &on_output);
    broker.finish().map_err(|error| program.error(error))?;
    output.map_err(|error| match error {
        crate::Error::ProgramFailed { message, .. } => program.error(without_options(&message)),
        other => other,
    })
}

/// Shortens an error message, in which qemu-img quotes all of [`BlockNode::json_filename`] before the cause.
fn without_options(message: &str) -> String {
    match message.find("json:{").zip(message.rfind('}')) {
        Some((from, to)) if from < to => format!("{}the image{}", &message[..from], &message[to + 1..]),
        _ => message.to_owned(),
    }
}

fn query<T: DeserializeOwned>(arguments: &[&str], node: &BlockNode, on_progress: ProgressCallback<'_>) -> Result<T> {
    let mut command = QEMU_IMG.command();
    command.args(arguments).args(["--output", "json", &node.json_filename()]);
    let output = run_confined(&mut command, &node.files, &[], on_progress)?;
    serde_json::from_str(&output).map_err(|error| QEMU_IMG.error(error))
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Info {
    pub virtual_size: u64,
    pub backing_filename: Option<String>,
    #[serde(default)]
    format_specific: Value,
}

impl Info {
    /// A delta VMDK need not name the file of its parent, but has that parent's content id.
    pub(crate) fn has_parent(&self) -> bool {
        let parent_id = self.format_specific["data"]["parent-cid"].as_u64();
        self.backing_filename.is_some() || parent_id.is_some_and(|id| id != 0 && id != u64::from(u32::MAX))
    }
}

pub(crate) fn info(node: &BlockNode, on_progress: ProgressCallback<'_>) -> Result<Info> {
    // `qemu-img info` opens only the top layer, and rejects options for the others.
    let mut top = node.clone();
    top.options.get_mut("backing").map(Value::take);
    query(&["info"], &top, on_progress)
}

/// The size of a qcow2 image with this content.
pub(crate) fn measure(node: &BlockNode, on_progress: ProgressCallback<'_>) -> Result<u64> {
    #[derive(Deserialize)]
    struct MeasureOutput {
        required: u64,
    }
    query::<MeasureOutput>(&["measure", "-O", "qcow2"], node, on_progress).map(|measured| measured.required)
}

/// Where the last used cluster of a qcow2 image ends. `None` if the image has any error or leak.
pub(crate) fn check_image_end(node: &BlockNode, on_progress: ProgressCallback<'_>) -> Result<Option<u64>> {
    #[derive(Deserialize)]
    #[serde(rename_all = "kebab-case")]
    struct CheckOutput {
        image_end_offset: u64,
    }
    match query::<CheckOutput>(&["check"], node, on_progress) {
        Err(crate::Error::ProgramFailed { .. }) => Ok(None),
        checked => checked.map(|checked| Some(checked.image_end_offset)),
    }
}

/// A range of guest-visible data, from `qemu-img map`.
#[derive(Debug, Clone, Copy, Deserialize)]
pub(crate) struct MappedRange {
    pub start: u64,
    pub length: u64,
    /// The index of the layer that provides the range.
    pub depth: usize,
    /// Whether any layer provides the range.
    pub present: bool,
    pub zero: bool,
    /// The range is read from the file. `zero` is also set if the file has a hole there, or ends before it.
    pub data: bool,
    /// The offset in that layer. `None` for compressed data.
    pub offset: Option<u64>,
}

pub(crate) fn map(
    node: &BlockNode,
    start: u64,
    length: u64,
    on_progress: ProgressCallback<'_>,
) -> Result<Vec<MappedRange>> {
    query(&["map", "--start-offset", &start.to_string(), "--max-length", &length.to_string()], node, on_progress)
}

fn backing_arguments((parent, format): (VolumeId, DiskFormat)) -> [String; 5] {
    ["-u", "-b", &parent.to_string(), "-F", driver(format)].map(str::to_owned)
}

/// Creates an empty qcow2 image in an existing file or device.
pub(crate) fn create(
    path: &Path,
    bytes: u64,
    parent: Option<(VolumeId, DiskFormat)>,
    on_progress: ProgressCallback<'_>,
) -> Result {
    let mut command = QEMU_IMG.command();
    command.args(["create", "-q", "-f", "qcow2"]).args(parent.into_iter().flat_map(backing_arguments));
    // qemu-img would detect a device with `stat`, but it can only open the path.
    let mut name = OsString::from(if is_device(path) { "host_device:" } else { "" });
    name.push(path);
    command.arg(name).arg(bytes.to_string());
    run_confined(&mut command, &[], &[path.to_owned()], on_progress).map(drop)
}

/// Converts into an existing image, which keeps its size.
pub(crate) fn convert(
    from: &BlockNode,
    to: &BlockNode,
    target_is_zero: bool,
    on_progress: ProgressCallback<'_>,
) -> Result {
    let raw_file = to.files.first().filter(|path| to.options["driver"] == "raw" && path.is_file());
    let raw_bytes = raw_file.map(|path| DirectFile::open(path, false)?.size_bytes()).transpose()?;
    let mut command = QEMU_IMG.command();
    command.args([
        "convert",
        "-p",
        "-n",
        "-T",
        from.cache_mode(),
        "-t",
        to.cache_mode(),
        "-O",
        to.options["driver"].as_str().unwrap_or("raw"),
    ]);
    command.args(target_is_zero.then_some("--target-is-zero")).args([from.json_filename(), to.json_filename()]);
    run_confined(&mut command, &from.files, &to.files, on_progress)?;
    // With O_DIRECT, qemu-img pads its last write to a whole block, and the length of a raw file is its disk's size.
    raw_file.zip(raw_bytes).map_or(Ok(()), |(path, bytes)| direct::truncate(path, bytes))
}

/// Extracts whole sectors of guest-visible data into a memfd.
pub(crate) fn extract(node: &BlockNode, range: Range<u64>) -> Result<File> {
    let (bytes, name) = (range.end - range.start, Path::new("a memory file"));
    let file = memfd_create("extract", MemfdFlags::CLOEXEC).map(File::from).io_context("create", name)?;
    file.set_len(bytes).io_context("create", name)?;
    let target = [descriptor_path(&file)];
    let options = json!({ "driver": "raw", "offset": range.start, "size": bytes, "file": node.options });
    let range_node = BlockNode { options, files: node.files.clone() };
    let mut command = QEMU_IMG.command();
    command.args([
        "convert",
        "-n",
        "--target-is-zero",
        "-T",
        range_node.cache_mode(),
        "-O",
        "raw",
        &range_node.json_filename(),
    ]);
    command.arg(&target[0]);
    run_confined(&mut command, &range_node.files, &target, &|_| Ok(())).map(|_| file)
}

/// The file broker resolves this path, in this process.
fn descriptor_path(file: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// New guest-visible data for a range: the content of a file, or else zeros.
pub(crate) struct RangeWrite {
    pub range: Range<u64>,
    pub data: Option<File>,
}

/// Writes to the first layer of a chain with qemu-io, as a guest would.
pub(crate) fn write_ranges(chain: &BlockNode, writes: &[RangeWrite], on_progress: ProgressCallback<'_>) -> Result {
    let (mut command, mut readable_paths) = (QEMU_IO.command(), chain.files.clone());
    command.args(["-t", chain.cache_mode()]);
    for RangeWrite { range, data } in writes {
        let path = data.as_ref().map(descriptor_path);
        let source = path.as_ref().map_or_else(|| "-z".to_owned(), |path| format!("-s {}", path.display()));
        command.arg("-c").arg(format!("write -q {source} {} {}", range.start, range.end - range.start));
        readable_paths.extend(path);
    }
    command.args(["-c", "flush", &chain.json_filename()]);
    run_program(QEMU_IO, &mut command, &readable_paths, chain.files.get(..1).unwrap_or_default(), on_progress).map(drop)
}

/// Commits the first layer into the second. The first is unchanged.
pub(crate) fn commit(chain: &BlockNode, on_progress: ProgressCallback<'_>) -> Result {
    let mut command = QEMU_IMG.command();
    command.args(["commit", "-p", "-d", "-t", chain.cache_mode(), &chain.json_filename()]);
    run_confined(&mut command, &chain.files, chain.files.get(..2).unwrap_or_default(), on_progress).map(drop)
}

/// Removes the persistent dirty bitmaps of a qcow2 image.
pub(crate) fn remove_bitmaps(path: &Path, on_progress: ProgressCallback<'_>) -> Result {
    let node = BlockNode::single(path, "qcow2");
    let details = info(&node, on_progress)?.format_specific;
    for name in details["data"]["bitmaps"].as_array().into_iter().flatten().filter_map(|it| it["name"].as_str()) {
        let mut command = QEMU_IMG.command();
        command.args(["bitmap", "--remove", "--", &node.json_filename(), name]);
        run_confined(&mut command, &[], &node.files, on_progress)?;
    }
    Ok(())
}

/// Upgrades a qcow2 image from version 2 to version 3. Its data and L2 tables stay in place.
pub(crate) fn upgrade(path: &Path, on_progress: ProgressCallback<'_>) -> Result {
    let node = BlockNode::single(path, "qcow2");
    let mut command = QEMU_IMG.command();
    command.args(["amend", "-o", "compat=1.1", "-t", node.cache_mode(), &node.json_filename()]);
    run_confined(&mut command, &[], &node.files, on_progress).map(drop)
}

/// Frees the clusters of a qcow2 image that nothing refers to.
pub(crate) fn repair_leaks(path: &Path, on_progress: ProgressCallback<'_>) -> Result {
    let node = BlockNode::single(path, "qcow2");
    let mut command = QEMU_IMG.command();
    command.args(["check", "-q", "-r", "leaks", "-T", node.cache_mode(), &node.json_filename()]);
    run_confined(&mut command, &[], &node.files, on_progress).map(drop)
}

/// Changes only the backing file in the header (unsafe rebase).
pub(crate) fn rebase(path: &Path, parent: (VolumeId, DiskFormat), on_progress: ProgressCallback<'_>) -> Result {
    let mut node = BlockNode::single(path, "qcow2");
    // `qemu-img rebase -u` opens no backing file, and rejects options for one.
    node.options.as_object_mut().map(|options| options.remove("backing"));
    let mut command = QEMU_IMG.command();
    command.args(["rebase", "-t", node.cache_mode()]).args(backing_arguments(parent)).arg(node.json_filename());
    run_confined(&mut command, &[], &node.files, on_progress).map(drop)
}

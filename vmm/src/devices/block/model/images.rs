//! The files of a disk: created and verified by QEMU's tools, merged by the code that hostd uses.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use storage::merge::Merge;
use tempfile::TempDir;
use vmm_control::{BackingImage, DiskConfig, DiskFormat};

const CLUSTER_BITS_LOW_BYTE: usize = 23;
const REFCOUNT_ORDER_LOW_BYTE: usize = 99;

/// The exit code of `qemu-img check` for leaked clusters without any error.
const EXIT_LEAKS_ONLY: i32 = 3;

pub(super) struct Layer {
    name: String,
    format: DiskFormat,
    /// The checksum of a file that must not change.
    checksum: Option<blake3::Hash>,
    /// A merge has pinned clusters in this image, or was interrupted.
    may_leak: bool,
}

impl Layer {
    fn driver(&self) -> &'static str {
        if self.format == DiskFormat::Raw { "raw" } else { "qcow2" }
    }
}

pub(super) struct Chain {
    dir: TempDir,
    /// The top comes first.
    layers: Vec<Layer>,
    overlays_created: usize,
}

impl Chain {
    /// A base image with `content`: raw, or qcow2 with these arguments of `qemu-img convert`.
    pub(super) fn new(content: &[u8], qcow2_arguments: Option<&str>) -> Self {
        // /tmp may be a tmpfs, on which O_DIRECT and holes behave differently.
        let dir = tempfile::tempdir_in("/var/tmp").unwrap();
        fs::write(dir.path().join("expected"), content).unwrap();
        let format = if qcow2_arguments.is_some() { DiskFormat::Qcow2 } else { DiskFormat::Raw };
        let base = Layer { name: "base".to_owned(), format, checksum: None, may_leak: false };
        let arguments = format!("convert -f raw -O {} {} expected base", base.driver(), qcow2_arguments.unwrap_or(""));
        let chain = Self { dir, layers: vec![base], overlays_created: 0 };
        chain.qemu_img(&arguments);
        chain
    }

    pub(super) fn len(&self) -> usize {
        self.layers.len()
    }

    pub(super) fn path(&self, layer: usize) -> PathBuf {
        self.dir.path().join(&self.layers[layer].name)
    }

    pub(super) fn config(&self) -> DiskConfig {
        let backing =
            (1..self.len()).map(|index| BackingImage { path: self.path(index), format: self.layers[index].format });
        let (path, format) = (self.path(0), self.layers[0].format);
        DiskConfig { id: "disk".to_owned(), path, format, backing: backing.collect(), ..DiskConfig::default() }
    }

    fn run<'a>(
        &self,
        program: &str,
        arguments: impl IntoIterator<Item = &'a str>,
        allowed_exit_code: Option<i32>,
    ) -> Output {
        let mut command = Command::new(program);
        let output = command.args(arguments).current_dir(self.dir.path()).output().expect("qemu-utils: `make setup`");
        let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
        let code = output.status.code();
        assert!(
            code == Some(0) || code.is_some() && code == allowed_exit_code,
            "{command:?}: {}\n{stdout}{stderr}",
            output.status
        );
        output
    }

    pub(super) fn qemu_img(&self, arguments: &str) {
        self.run("qemu-img", arguments.split_whitespace(), None);
    }

    /// Runs commands of qemu-io on the top.
    pub(super) fn qemu_io(&self, commands: &[String]) {
        let (top, commands) = (&self.layers[0], commands.iter().flat_map(|command| ["-c", command]));
        self.run("qemu-io", commands.chain(["-t", "unsafe", "-f", top.driver(), &top.name]), None);
    }

    /// Adds an empty overlay. The old top must not change from now on.
    pub(super) fn push(&mut self, options: &str, bytes: usize) {
        self.overlays_created += 1;
        let (name, parent) = (format!("overlay{}", self.overlays_created), &self.layers[0]);
        self.qemu_img(&format!(
            "create -f qcow2 -o {options} -b {} -F {} {name} {bytes}",
            parent.name,
            parent.driver()
        ));
        self.layers[0].checksum = Some(self.checksum(0));
        self.layers.insert(0, Layer { name, format: DiskFormat::Qcow2, checksum: None, may_leak: false });
    }

    fn checksum(&self, layer: usize) -> blake3::Hash {
        blake3::hash(&fs::read(self.path(layer)).unwrap())
    }

    pub(super) fn assert_lower_layers_unchanged(&self) {
        for (index, layer) in self.layers.iter().enumerate() {
            assert!(
                layer.checksum.is_none_or(|checksum| checksum == self.checksum(index)),
                "the file {} has changed",
                layer.name
            );
        }
    }

    /// An independent check: QEMU reads `expected` from the chain, and finds no error in any layer.
    pub(super) fn assert_content(&self, expected: &[u8]) {
        fs::write(self.dir.path().join("expected"), expected).unwrap();
        self.qemu_img(&format!("compare -f raw -F {} expected {}", self.layers[0].driver(), self.layers[0].name));
        for layer in self.layers.iter().filter(|layer| layer.format == DiskFormat::Qcow2) {
            self.run("qemu-img", ["check", "-f", "qcow2", &layer.name], layer.may_leak.then_some(EXIT_LEAKS_ONLY));
        }
        self.assert_lower_layers_unchanged();
    }

    /// Allows the parent of `child` to change.
    pub(super) fn begin_merge(&mut self, child: usize) -> PendingMerge {
        self.assert_lower_layers_unchanged();
        // The last byte of the header field. A raw parent is never checked for leaks.
        let cluster_bits = |index: usize| fs::read(self.path(index)).unwrap()[CLUSTER_BITS_LOW_BYTE];
        let may_pin = cluster_bits(child) < cluster_bits(child + 1).max(16);
        let parent = &mut self.layers[child + 1];
        (parent.checksum, parent.may_leak) = (None, parent.may_leak || may_pin);
        let layer = |index: usize| {
            let format = match self.layers[index].format {
                DiskFormat::Raw => statemachine::state::DiskFormat::Raw,
                DiskFormat::Qcow2 => statemachine::state::DiskFormat::Qcow2,
            };
            storage::volumes::Layer { path: self.path(index), format }
        };
        PendingMerge { chain: (child..self.len()).map(layer).collect(), is_top: child == 0 }
    }

    /// Records that the merge of `child` was interrupted.
    pub(super) fn abandon_merge(&mut self, child: usize) {
        self.layers[child + 1].may_leak = true;
        self.layers[child + 1].checksum = Some(self.checksum(child + 1));
    }

    /// Removes the merged `child` from the chain. The disk is closed.
    pub(super) fn finish_merge(&mut self, child: usize) {
        self.assert_lower_layers_unchanged();
        let (merged, parent) = (&self.layers[child], &self.layers[child + 1]);
        self.qemu_img(&format!("compare -f qcow2 -F {} {} {}", parent.driver(), merged.name, parent.name));
        fs::remove_file(self.path(child)).unwrap();
        self.layers.remove(child);
        if child > 0 {
            let (upper_layer, parent) = (&self.layers[child - 1], &self.layers[child]);
            self.qemu_img(&format!(
                "rebase -u -f qcow2 -b {} -F {} {}",
                parent.name,
                parent.driver(),
                upper_layer.name
            ));
            for index in (child - 1..=child).filter(|index| *index > 0) {
                self.layers[index].checksum = Some(self.checksum(index));
            }
        }
    }

    /// Requires that no layer has leaked clusters.
    pub(super) fn forbid_leaks(&mut self) {
        self.layers.iter_mut().for_each(|layer| layer.may_leak = false);
    }
}

/// A merge that can run on another thread.
pub(super) struct PendingMerge {
    chain: Vec<storage::volumes::Layer>,
    is_top: bool,
}

impl PendingMerge {
    /// The steps of `Work::commit`, interrupted beyond the progress `stop_at`. Returns whether the merge is complete.
    pub(super) fn try_complete(&self, stop_at: f64) -> bool {
        let on_progress = |progress| if progress > stop_at { Err(storage::Error::Interrupted) } else { Ok(()) };
        let merged = Merge::plan(&self.chain).and_then(|merge| {
            merge.run(&on_progress)?;
            if self.is_top { merge.release_pinned(&on_progress) } else { Ok(()) }
        });
        let has_narrow_refcounts = || fs::read(&self.chain[1].path).unwrap()[REFCOUNT_ORDER_LOW_BYTE] < 4;
        match merged {
            Err(storage::Error::Rejected(why)) if why.contains("too narrow") && has_narrow_refcounts() => false,
            Ok(()) => true,
            Err(storage::Error::Interrupted) => false,
            Err(error) => panic!("the merge failed: {error}"),
        }
    }
}

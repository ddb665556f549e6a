//! `lab show outside-guests`: runs test suites and operating systems that others wrote under the VMM and under QEMU on
//! one host, and fails on a difference that has no reason in `jepsen/lab/outside-guests/reasons`.

pub(crate) mod launch;
mod manifest;
mod report;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use self::manifest::Manifest;
use self::report::{Report, Transcripts};
use super::q35::{self, HOST};
use super::stage::ScenarioContext;
use crate::image;
use crate::paths::LabDir;

pub(crate) const SKIP_REASON: &str = "no guest images: pass --guests DIR or set QUORATE_OUTSIDE_GUESTS";
const REASONS_FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/outside-guests/reasons");
/// The shared disk that carries the images into the host.
const ARCHIVE_DISK: &str = "shared";
/// These guests count timer ticks, which the lab's usual limit would slow tenfold.
const MIN_TIMER_PERIOD_US: u32 = 5_000;

#[derive(Debug, clap::Args)]
pub(crate) struct CompareOptions {
    /// The directory of guest images.
    #[arg(long, env = "QUORATE_OUTSIDE_GUESTS", value_name = "DIR")]
    guests: PathBuf,
    /// The file with the reasons for the differences.
    #[arg(long, default_value = REASONS_FILE)]
    reasons: PathBuf,
}

fn results_directory(dir: &LabDir) -> PathBuf {
    dir.root().join("outside-guests")
}

pub(crate) async fn run(stage: &ScenarioContext, guests: Option<&Path>) -> Result<()> {
    let guests = guests.context(SKIP_REASON)?;
    let (manifests, results) = (Manifest::load_all(guests)?, results_directory(&stage.dir));
    q35::dump::recreate_directory(&results)?;
    install_images(stage, guests).await?;
    for name in manifests.keys() {
        let output = q35::run_in_host(stage, &format!("outside-guest -- {name}"), MIN_TIMER_PERIOD_US).await?;
        let path = results.join(format!("{name}.json"));
        std::fs::write(&path, output).with_context(|| format!("write {}", path.display()))?;
    }
    compare_saved(&stage.dir, &CompareOptions { guests: guests.to_owned(), reasons: REASONS_FILE.into() })
}

async fn install_images(stage: &ScenarioContext, guests: &Path) -> Result<()> {
    let archive = tempfile::NamedTempFile::new_in(stage.dir.root()).context("create an archive")?;
    image::run(Command::new("tar").arg("-chf").arg(archive.path()).arg("-C").arg(guests).arg("."))?;
    let capacity = stage.dir.shared_disk(ARCHIVE_DISK).metadata()?.len();
    let bytes = archive.path().metadata()?.len();
    ensure!(
        bytes <= capacity,
        "{} exceeds {} MiB: split it into several directories",
        guests.display(),
        capacity >> 20
    );
    stage.fill_shared_disk(ARCHIVE_DISK, archive.path())?;
    let mib = bytes.div_ceil(1 << 20);
    let (target, disk) = (launch::IMAGES, format!("/dev/disk/by-id/virtio-{ARCHIVE_DISK}"));
    // BusyBox's tar would read the whole disk. The images must survive the power cycle after an emulator crash.
    let unpack = format!("mkdir -p {target} && dd if={disk} bs=1M count={mib} | tar -xo -C {target} && sync");
    stage.sh(HOST, &unpack).await.map(drop)
}

/// `lab compare-outside-guests`.
pub(crate) fn compare_saved(dir: &LabDir, options: &CompareOptions) -> Result<()> {
    let (rules, results) = (q35::compare::load_rules(&options.reasons)?, results_directory(dir));
    let mut report = Report::default();
    for (name, manifest) in Manifest::load_all(&options.guests)? {
        let path = results.join(format!("{name}.json"));
        let text = std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        let transcripts: Transcripts =
            serde_json::from_str(&text).with_context(|| format!("parse {}", path.display()))?;
        report.add(&name, &manifest, &transcripts, &rules);
    }
    println!("\n{}\nconsole output and logs: {}", report.markdown(), results.display());
    report.failures.iter().for_each(|failure| println!("{failure}"));
    let count = report.failures.len();
    ensure!(count == 0, "{count} results are unexplained: fix them, or add reasons to {}", options.reasons.display());
    Ok(())
}

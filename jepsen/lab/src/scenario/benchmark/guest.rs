//! The in-guest disk and network benchmarks. This binary reaches the guest on its disk, so the guest image stays the
//! one that all scenarios use.

use std::fs::File;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rand::RngExt;
use rustix::fs::OFlags;

use super::figures::{Measure, Measurements};

/// Where on the disk this program is; the disk before it is written to.
pub(crate) const PROGRAM_OFFSET_MIB: u64 = 64;
const BLOCK_BYTES: usize = 4096;
/// The first blocks are the guest's own: it writes a stamp there every second.
const FIRST_BLOCK: u64 = 256;
const LAST_BLOCK: u64 = (PROGRAM_OFFSET_MIB << 20) / BLOCK_BYTES as u64;
const SEGMENT_BYTES: usize = 64 << 10;
/// Before the figures in what the program prints, so that they are found among a console's other lines.
pub(crate) const RESULT_PREFIX: &str = "beside-figures ";

#[derive(Debug, clap::Subcommand)]
pub(crate) enum InGuestTask {
    /// Read and write 4 KiB of a disk past the page cache, one request at a time.
    Blocks {
        #[arg(long)]
        device: PathBuf,
        /// For each of the four patterns.
        #[arg(long)]
        seconds: u64,
    },
    /// Send bytes over TCP.
    Send {
        #[arg(long)]
        to: SocketAddr,
        #[arg(long)]
        seconds: u64,
    },
}

pub(crate) fn run_task(task: &InGuestTask) -> Result<String> {
    match task {
        InGuestTask::Blocks { device, seconds } => {
            Ok(format!("{RESULT_PREFIX}{}", serde_json::to_string(&measure_block_io(device, *seconds)?)?))
        }
        InGuestTask::Send { to, seconds } => {
            send(*to, *seconds)?;
            Ok("sent".to_owned())
        }
    }
}

/// Aligned for O_DIRECT.
#[repr(align(4096))]
struct Block([u8; BLOCK_BYTES]);

fn measure_block_io(device: &Path, seconds: u64) -> Result<Measurements> {
    let mut options = File::options();
    options.read(true).write(true).custom_flags(OFlags::DIRECT.bits() as i32);
    let disk = options.open(device).with_context(|| format!("open {}", device.display()))?;
    let mut block = Box::new(Block([0x5a; BLOCK_BYTES]));
    let mut random = rand::rng();
    let mut measurements = Measurements::new();
    for (measure, write, is_random) in [
        (Measure::SequentialReads, false, false),
        (Measure::RandomReads, false, true),
        (Measure::SequentialWrites, true, false),
        (Measure::RandomWrites, true, true),
    ] {
        let started = Instant::now();
        let mut count = 0u64;
        while started.elapsed() < Duration::from_secs(seconds) {
            let block_number =
                if is_random { random.random_range(FIRST_BLOCK..LAST_BLOCK) } else { sequential_block(count) };
            let offset = block_number * BLOCK_BYTES as u64;
            match write {
                true => disk.write_all_at(&block.0, offset),
                false => disk.read_exact_at(&mut block.0, offset),
            }
            .with_context(|| format!("4 KiB at {offset} of {}", device.display()))?;
            count += 1;
        }
        measurements.insert(measure, count as f64 / started.elapsed().as_secs_f64());
    }
    Ok(measurements)
}

/// One block after the other, and from the beginning again.
fn sequential_block(count: u64) -> u64 {
    FIRST_BLOCK + count % (LAST_BLOCK - FIRST_BLOCK)
}

fn send(to: SocketAddr, seconds: u64) -> Result<()> {
    let mut stream = TcpStream::connect(to).with_context(|| format!("connect to {to}"))?;
    let segment = vec![0; SEGMENT_BYTES];
    let started = Instant::now();
    while started.elapsed() < Duration::from_secs(seconds) {
        stream.write_all(&segment).context("send")?;
    }
    Ok(())
}

/// Parses the figures from console output.
pub(crate) fn parse_measurements(output: &str) -> Result<Measurements> {
    let line =
        output.lines().find_map(|line| line.split_once(RESULT_PREFIX)).map(|(_, measurements)| measurements.trim());
    let measurements: Measurements = serde_json::from_str(line.with_context(|| format!("no figures in {output:?}"))?)?;
    ensure!(!measurements.is_empty(), "no figures in {output:?}");
    Ok(measurements)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_stay_between_the_guests_stamp_and_this_program() {
        let span = LAST_BLOCK - FIRST_BLOCK;
        assert_eq!(
            (sequential_block(0), sequential_block(span - 1), sequential_block(span)),
            (FIRST_BLOCK, LAST_BLOCK - 1, FIRST_BLOCK)
        );
        assert_eq!(LAST_BLOCK * BLOCK_BYTES as u64, PROGRAM_OFFSET_MIB << 20);
    }

    #[test]
    fn figures_are_found_among_the_lines_of_a_console() {
        let output = "counter boot=ab n=3\r\nbeside-figures {\"random_reads\":812.5}\r\nsh exit 0\r\n";
        assert_eq!(parse_measurements(output).expect("figures"), Measurements::from([(Measure::RandomReads, 812.5)]));
        parse_measurements("open /dev/vda: no such device").expect_err("an error is no figure");
    }
}

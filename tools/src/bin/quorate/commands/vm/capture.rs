//! `quorate vm capture`. Only whole pcapng blocks are written, so the file is valid however the capture ends.

use std::fs::{self, OpenOptions};
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures::{Stream, StreamExt};
use hostd_api::network::CaptureBody;
use hostd_api::routes;
use hostd_client::client::ClientError;
use indicatif::ProgressBar;

use crate::args::{Format, parse_duration};
use crate::commands::Context;
use crate::exit::Failure;
use crate::output;

const BLOCK_LENGTH_OFFSET: usize = 4;
const BLOCK_HEADER_BYTES: u32 = 8;
const OPTION_HEADER_BYTES: usize = 4;
const OPTION_ALIGNMENT_BYTES: usize = 4;
const OPTION_CODE_MASK: u32 = 0xffff;
const OPTION_LENGTH_SHIFT: u32 = 16;

#[derive(Debug, Args)]
pub(crate) struct CaptureArgs {
    pub vm: String,
    /// ID of the NIC; required if the VM has several
    #[arg(long, value_name = "ID")]
    pub nic: Option<String>,
    /// New file for the capture [default: standard output]
    #[arg(long, short, value_name = "FILE")]
    pub write: Option<PathBuf>,
    /// Stop after this time, at most 1h
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration, default_value = "1h")]
    pub for_duration: Duration,
    /// Stop after this many packets
    #[arg(long, short, value_name = "N")]
    pub count: Option<u32>,
    /// Bytes to keep of each packet, from 64 to 262144
    #[arg(long, value_name = "BYTES", default_value_t = 262_144)]
    pub snap_length: u32,
}

// The block types and options of pcapng.
const INTERFACE_STATISTICS_BLOCK: u32 = 5;
const ENHANCED_PACKET_BLOCK: u32 = 6;
const STATISTICS_OPTIONS_OFFSET: usize = 20;
const OPTION_COMMENT: u32 = 1;
const OPTION_END_TIME: u32 = 3;
const OPTION_DROPPED_BY_OS: u32 = 7;

#[derive(Default)]
struct CaptureSummary {
    packets: u64,
    dropped: u64,
    has_ended: bool,
    /// Why the host has ended the capture early.
    comment: Option<String>,
}

pub(crate) async fn run(context: &Context, args: CaptureArgs) -> Result<(), Failure> {
    let path = args.write.as_deref().filter(|path| *path != Path::new("-"));
    if path.is_none() && io::stdout().is_terminal() {
        let why = "a capture is binary; add `--write FILE.pcapng`, or pipe it to `tcpdump -nr -`";
        return Err(Failure::Usage(why.to_owned()));
    }
    let nic = match args.nic {
        Some(nic) => nic,
        None => only_nic(context, &args.vm).await?,
    };
    let seconds = args.for_duration.as_millis().div_ceil(1000).try_into().unwrap_or(u32::MAX);
    let limits = CaptureBody { seconds, packets: args.count, snap_length: args.snap_length };
    let cannot_write = |error: io::Error| match path {
        Some(path) if error.kind() == io::ErrorKind::AlreadyExists => Failure::Local(format!(
            "cannot write the capture to {}: it exists; delete it, or choose another name",
            path.display()
        )),
        Some(path) => Failure::Local(format!("cannot write the capture to {}: {error}", path.display())),
        None => Failure::Output(error),
    };
    // Frames can hold passwords, so only the owner may read the file.
    let mut file: Box<dyn Write> = match path {
        Some(path) => {
            Box::new(OpenOptions::new().write(true).create_new(true).mode(0o600).open(path).map_err(cannot_write)?)
        }
        None => Box::new(io::stdout()),
    };
    let started = context.client.capture(&args.vm, &nic, limits).await;
    let stream = started.inspect_err(|_| path.into_iter().for_each(|path| _ = fs::remove_file(path)))?;
    output::advise(context.format, &format!("capturing NIC {nic} of VM {}; Ctrl-C stops", args.vm));
    // A counter would mix with the lines of a program that reads the capture.
    let progress = if path.is_some() {
        output::progress(context.format, ProgressBar::new_spinner())
    } else {
        ProgressBar::hidden()
    };
    let mut summary = CaptureSummary::default();
    let result = copy_blocks(stream, |block| {
        summary.add(block);
        progress.set_message(output::pluralize(summary.packets, "packet"));
        file.write_all(block).and_then(|()| file.flush()).map(|()| summary.has_ended).map_err(cannot_write)
    });
    let result = result.await;
    progress.finish_and_clear();
    output::advise(context.format, &format!("{} captured", output::pluralize(summary.packets, "packet")));
    if path.is_some() && context.format != Format::Table {
        output::print_result(
            context.format,
            &serde_json::json!({"packets": summary.packets, "dropped": summary.dropped}),
            "",
        )?;
    }
    if summary.dropped > 0 {
        let dropped = summary.dropped;
        output::warn(&format!("the capture lacks {dropped} packets that came too fast; lower --snap-length"));
    }
    result.and(
        summary.comment.map_or(Ok(()), |why| Err(Failure::OperationFailed(format!("the capture ended early: {why}")))),
    )
}

async fn only_nic(context: &Context, vm: &str) -> Result<String, Failure> {
    let ids: Vec<String> =
        context.client.call(routes::vms_show(vm)).await?.item.spec.nics.iter().map(|nic| nic.id.clone()).collect();
    match &ids[..] {
        [id] => Ok(id.clone()),
        [] => Err(Failure::Usage(format!("VM {vm} has no NIC"))),
        _ => Err(Failure::Usage(format!("VM {vm} has the NICs {}; choose one with --nic", ids.join(", ")))),
    }
}

/// Passes each complete block to `write`, until that returns true or the user interrupts.
async fn copy_blocks(
    stream: impl Stream<Item = Result<Bytes, ClientError>>,
    mut write_and_check_end: impl FnMut(&[u8]) -> Result<bool, Failure>,
) -> Result<(), Failure> {
    let (mut stream, mut interrupt) = (pin!(stream), pin!(tokio::signal::ctrl_c()));
    let mut buffer = Vec::new();
    loop {
        tokio::select! {
            _ = &mut interrupt => return Ok(()),
            bytes = stream.next() => match bytes {
                Some(bytes) => buffer.extend_from_slice(&bytes?),
                None => {
                    let why = "the capture ended early, because the hostd of the VM's host has stopped, your access has ended or the output was not read";
                    return Err(Failure::OperationFailed(why.to_owned()));
                }
            },
        }
        let mut rest = &buffer[..];
        while let Some((block, remainder)) = read_le_u32(rest, BLOCK_LENGTH_OFFSET)
            .and_then(|length| rest.split_at_checked(length.max(BLOCK_HEADER_BYTES) as usize))
        {
            if write_and_check_end(block)? {
                return Ok(());
            }
            rest = remainder;
        }
        buffer = rest.to_vec();
    }
}

fn read_le_u32(bytes: &[u8], offset: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*bytes.get(offset..)?.first_chunk()?))
}

impl CaptureSummary {
    fn add(&mut self, block: &[u8]) {
        self.packets += u64::from(read_le_u32(block, 0) == Some(ENHANCED_PACKET_BLOCK));
        let mut offset =
            if read_le_u32(block, 0) == Some(INTERFACE_STATISTICS_BLOCK) { STATISTICS_OPTIONS_OFFSET } else { return };
        while let Some(header) = read_le_u32(block, offset).filter(|header| *header != 0) {
            let (code, length) = (header & OPTION_CODE_MASK, (header >> OPTION_LENGTH_SHIFT) as usize);
            let value =
                block.get(offset + OPTION_HEADER_BYTES..offset + OPTION_HEADER_BYTES + length).unwrap_or_default();
            match code {
                OPTION_COMMENT => self.comment = Some(String::from_utf8_lossy(value).into_owned()),
                OPTION_END_TIME => self.has_ended = true,
                OPTION_DROPPED_BY_OS => self.dropped = value.first_chunk().copied().map_or(0, u64::from_le_bytes),
                _ => {}
            }
            offset += OPTION_HEADER_BYTES + length.next_multiple_of(OPTION_ALIGNMENT_BYTES);
        }
    }
}

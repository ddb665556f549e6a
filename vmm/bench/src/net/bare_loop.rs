//! One `read` or `write` per frame on a single buffer, with no virtqueue and no interrupts.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use rustix::io::{read, write};
use vmm::devices::net::header::HEADER_BYTES;

use super::tap::Network;
use super::{Workload, frame};
use crate::sample::{DeviceThreads, Recorder, Sample};

/// Frames between two readings of the clock.
const FRAMES_PER_CHECK: u64 = 64;

pub(crate) fn measure(network: &Network, load: Workload, duration: Duration) -> Result<Sample> {
    let tap = network.descriptor();
    let mut buffer = vec![0; 128 << 10];
    let mut recorder = Recorder::start(DeviceThreads::OtherThreads)?;
    let started = Instant::now();
    match load {
        Workload::Transmit(bytes) => {
            let message = frame::tcp(bytes);
            let send = || -> Result<()> { Ok(write(tap, &message).map(drop)?) };
            on_device_thread(|| {
                while recorder.requests() == 0 || started.elapsed() < duration {
                    (0..FRAMES_PER_CHECK).try_for_each(|_| send().map(|()| recorder.record(None)))?;
                }
                Ok(())
            })?;
            let frames = recorder.requests();
            let sample = recorder.finish()?;
            network.verify_transmitted(frames, &message, send)?;
            return Ok(sample);
        }
        Workload::Receive(bytes) => {
            let message = frame::tcp(bytes);
            while recorder.requests() == 0 || started.elapsed() < duration {
                let frames = recorder.untimed(|| network.queue_burst(&message))?;
                on_device_thread(|| {
                    for _ in 0..frames {
                        ensure!(read(tap, &mut buffer[..])? == message.len(), "a frame has the wrong length");
                        recorder.record(None);
                    }
                    Ok(())
                })?;
                ensure!(buffer[HEADER_BYTES..message.len()] == message[HEADER_BYTES..], "a frame has the wrong data");
            }
        }
        Workload::RoundTrip => on_device_thread(|| {
            let request = frame::arp_request();
            while recorder.requests() == 0 || started.elapsed() < duration {
                let sent_at = Instant::now();
                // The host responds during the write.
                write(tap, &request)?;
                let bytes = read(tap, &mut buffer[..])?;
                recorder.record(Some(sent_at.elapsed()));
                ensure!(frame::is_arp_response(&buffer[..bytes]), "the host sent another frame than the response");
            }
            Ok(())
        })?,
    }
    recorder.finish()
}

/// Like a device, the loop runs on another thread than the one that queues the frames.
fn on_device_thread(work: impl FnOnce() -> Result<()> + Send) -> Result<()> {
    std::thread::scope(|scope| scope.spawn(work).join()).map_err(|_| anyhow!("the loop panicked"))?
}

//! A guest: a namespace whose `eth0` is a tap, and the threads that connect it to the tap on its host.

use std::fs::File;
use std::io::{Read, Write};
use std::ops::Deref;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use pnet_base::MacAddr;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::machine::Machine;

/// The size of `struct virtio_net_hdr`, which precedes each frame.
const HEADER_BYTES: usize = 10;

pub(crate) struct Guest {
    machine: Machine,
    nic: Arc<File>,
    cable: Option<Cable>,
    pub mac: MacAddr,
}

struct Cable {
    tap: Arc<File>,
    is_unplugged: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Deref for Guest {
    type Target = Machine;

    fn deref(&self) -> &Machine {
        &self.machine
    }
}

impl Guest {
    pub(crate) fn new(mac: MacAddr, mtu: u16) -> Guest {
        let machine = Machine::new();
        let (nic, _) = machine.run(|| overlay::open_tap("eth0")).unwrap();
        machine.sh(&format!("ip link set eth0 address {mac} mtu {mtu} up"));
        Guest { machine, nic: with_offloads(nic), cable: None, mac }
    }

    pub(crate) fn plug(&mut self, tap: OwnedFd) {
        let (tap, is_unplugged) = (with_offloads(tap), Arc::new(AtomicBool::new(false)));
        let threads = [(&self.nic, &tap), (&tap, &self.nic)].map(|(from, to)| {
            let (from, to, is_unplugged) = (from.clone(), to.clone(), is_unplugged.clone());
            std::thread::spawn(move || copy_frames(&from, &to, &is_unplugged))
        });
        self.cable = Some(Cable { tap, is_unplugged, threads: threads.into() });
    }

    /// Stops the traffic, as a pause does. The tap exists until the result is dropped.
    pub(crate) fn unplug(&mut self) -> Option<Arc<File>> {
        let Cable { tap, is_unplugged, threads } = self.cable.take()?;
        is_unplugged.store(true, Ordering::Relaxed);
        threads.into_iter().for_each(|thread| thread.join().unwrap());
        Some(tap)
    }

    /// Sends a frame that the guest's own stack would not.
    pub(crate) fn send_frame(&self, frame: &[u8]) {
        (&*self.cable.as_ref().unwrap().tap).write_all(&[&[0; HEADER_BYTES], frame].concat()).unwrap();
    }
}

impl Drop for Guest {
    fn drop(&mut self) {
        self.unplug();
    }
}

/// Partial checksums and 64 KiB segments, as a guest with virtio-net has them.
fn with_offloads(tap: OwnedFd) -> Arc<File> {
    // SAFETY: the request takes its argument by value.
    assert_eq!(unsafe { libc::ioctl(tap.as_raw_fd(), libc::TUNSETOFFLOAD, libc::TUN_F_CSUM | libc::TUN_F_TSO4) }, 0);
    rustix::io::ioctl_fionbio(&tap, true).unwrap();
    Arc::new(tap.into())
}

/// The next frame that the host has sent to a tap, without its header. `None` if there is none within `seconds`.
pub(crate) fn next_frame(mut tap: &File, seconds: i64) -> Option<Vec<u8>> {
    poll(&mut [PollFd::new(&tap, PollFlags::IN)], Some(&Timespec { tv_sec: seconds, tv_nsec: 0 })).unwrap();
    let mut frame = vec![0; 70_000];
    let length = tap.read(&mut frame).ok()?;
    Some(frame[HEADER_BYTES..length].to_vec())
}

fn copy_frames(mut from: &File, mut to: &File, is_unplugged: &AtomicBool) {
    let mut frame = vec![0; 70_000];
    while !is_unplugged.load(Ordering::Relaxed) {
        match from.read(&mut frame) {
            // A frame that the other end rejects is lost, as on a cable.
            Ok(length) => drop(to.write(&frame[..length])),
            Err(_) => {
                _ = poll(&mut [PollFd::new(&from, PollFlags::IN)], Some(&Timespec { tv_sec: 0, tv_nsec: 10_000_000 }))
            }
        }
    }
}

//! The NIC cases. Each passes one kind of [`frame`] over a [`tap`], through the VMM's virtio-net device and through
//! [`vhost_net`]. The [`bare_loop`] shows what the tap costs without a virtqueue.

mod bare_loop;
mod driver;
mod frame;
mod tap;
mod vhost_net;

use std::time::Duration;

use anyhow::{Result, anyhow};
use virtio_bindings::virtio_net::VIRTIO_NET_F_MRG_RXBUF;
use vmm::cpu::gate::RunGate;
use vmm::devices::net::config::FEATURES;
use vmm::devices::net::{Net, NetConfig};
use vmm::virtio::VirtioDevice;

use self::driver::Driver;
use self::frame::{GUEST_MAC, TSO_FRAME_BYTES};
use self::tap::Network;
use crate::case::{Case, Side};
use crate::in_process;
use crate::ram::Ram;
use crate::sample::{DeviceThreads, Sample};

#[derive(Clone, Copy)]
enum Load {
    /// The guest sends frames of this size, which the host drops at its IP layer.
    Transmit(usize),
    /// The guest receives bursts of frames of this size. Queuing a burst in the tap is not timed, because the sender
    /// would be the bottleneck.
    Receive(usize),
    /// The guest sends one ARP request at a time, which the host answers.
    RoundTrip,
}

const CASES: [(&str, Load); 7] = [
    ("net-transmit-64b", Load::Transmit(64)),
    ("net-transmit-1500b", Load::Transmit(1500)),
    ("net-transmit-64k", Load::Transmit(TSO_FRAME_BYTES)),
    ("net-receive-64b", Load::Receive(64)),
    ("net-receive-1500b", Load::Receive(1500)),
    ("net-receive-64k", Load::Receive(TSO_FRAME_BYTES)),
    ("net-round-trip", Load::RoundTrip),
];

pub fn cases() -> Vec<Case> {
    let case = |(name, load): (&str, Load)| {
        let side = |name, measure: fn(&Network, Load, Duration) -> Result<Sample>| {
            Side::new(name, move |duration| {
                // The network namespace ends with this thread.
                let run = std::thread::spawn(move || measure(&Network::enter()?, load, duration));
                run.join().map_err(|_| anyhow!("the driver thread panicked"))?
            })
        };
        let peers = vec![side("loop", bare_loop::measure), side("vhost-net", measure_vhost_net)];
        Case { name: name.to_owned(), vmm: side("vmm", measure_vmm), peers }
    };
    CASES.into_iter().map(case).collect()
}

fn measure_vmm(network: &Network, load: Load, duration: Duration) -> Result<Sample> {
    let ram = Ram::new()?;
    let driver = Driver::new(&ram, network)?;
    let config = NetConfig { name: "bench".to_owned(), mac: GUEST_MAC.into(), mtu: 1500 };
    let (device, handle) = Net::open(config, Box::new(network.tap.try_clone()?), RunGate::new())?;
    in_process::activate(&*device, &ram, &driver.rings(), FEATURES)?;
    // This waits for the activation, which discards the frames that are queued in the tap.
    device.positions()?;
    let sample = driver.run(load, duration, DeviceThreads::OtherThreads);
    handle.stop()?;
    sample
}

fn measure_vhost_net(network: &Network, load: Load, duration: Duration) -> Result<Sample> {
    let ram = Ram::new()?;
    let driver = Driver::new(&ram, network)?;
    // The offloads are a matter between the driver and the tap.
    let _device = vhost_net::activate(network.descriptor(), &ram, &driver.rings(), 1 << VIRTIO_NET_F_MRG_RXBUF)?;
    driver.run(load, duration, vhost_net::worker()?)
}

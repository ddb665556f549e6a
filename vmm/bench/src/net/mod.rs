//! The NIC cases. Each passes one kind of [`frame`] over a [`tap`], through the VMM's virtio-net device and through
//! [`vhost_net`]. The [`bare_loop`] shows what the tap costs without a virtqueue.

mod bare_loop;
mod driver;
mod frame;
mod tap;
mod vhost_net;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use virtio_bindings::virtio_net::{VIRTIO_NET_F_CTRL_VQ, VIRTIO_NET_F_MQ, VIRTIO_NET_F_MRG_RXBUF};
use vmm::devices::net::config::FEATURES;
use vmm::devices::net::{Net, NetConfig, NetHandle};
use vmm::virtio::VirtioDevice;

use self::driver::Driver;
use self::frame::{GUEST_MAC, TSO_FRAME_BYTES};
use self::tap::Network;
use crate::case::{Case, Contender};
use crate::in_process;
use crate::ram::Ram;
use crate::ring::Ring;
use crate::sample::{DeviceThreads, Sample};

#[derive(Clone, Copy)]
enum Workload {
    /// The guest sends frames of this size, which the host drops at its IP layer.
    Transmit(usize),
    /// The guest receives bursts of frames of this size. Queuing a burst in the tap is not timed, because the sender
    /// would be the bottleneck.
    Receive(usize),
    /// The guest sends one ARP request at a time, which the host answers.
    RoundTrip,
}

type Measure = fn(&Network, Workload, Duration) -> Result<Sample>;

/// In the `mq` cases the VMM's NIC has two active queue pairs on one tap descriptor, so it steers each frame.
/// The load uses the first pair, and the peers are the same as in the other cases.
const CASES: [(&str, Workload, Measure); 10] = [
    ("net-transmit-64b", Workload::Transmit(64), measure_vmm),
    ("net-transmit-1500b", Workload::Transmit(1500), measure_vmm),
    ("net-transmit-64k", Workload::Transmit(TSO_FRAME_BYTES), measure_vmm),
    ("net-receive-64b", Workload::Receive(64), measure_vmm),
    ("net-receive-1500b", Workload::Receive(1500), measure_vmm),
    ("net-receive-64k", Workload::Receive(TSO_FRAME_BYTES), measure_vmm),
    ("net-round-trip", Workload::RoundTrip, measure_vmm),
    ("net-mq-transmit-64b", Workload::Transmit(64), measure_multiqueue_vmm),
    ("net-mq-receive-64b", Workload::Receive(64), measure_multiqueue_vmm),
    ("net-mq-receive-64k", Workload::Receive(TSO_FRAME_BYTES), measure_multiqueue_vmm),
];

pub(crate) fn cases() -> Vec<Case> {
    let case = |(name, load, vmm): (&str, Workload, Measure)| {
        let contender = |name, measure: Measure| {
            Contender::new(name, move |duration| {
                // The network namespace ends with this thread.
                let run = std::thread::spawn(move || measure(&Network::new_in_namespace()?, load, duration));
                run.join().map_err(|_| anyhow!("the driver thread panicked"))?
            })
        };
        let peers = vec![contender("loop", bare_loop::measure), contender("vhost-net", measure_vhost_net)];
        Case { name: name.to_owned(), vmm: contender("vmm", vmm), peers }
    };
    CASES.into_iter().map(case).chain([two_pairs_case()]).collect()
}

/// Both pairs transmit, with a thread each on a multiqueue tap. The peer is the same NIC on one tap descriptor.
fn two_pairs_case() -> Case {
    let contender = |name, queues| {
        Contender::new(name, move |duration| {
            let run = std::thread::spawn(move || {
                measure_two_pairs(&Network::new_in_namespace_with_queues(queues)?, duration)
            });
            run.join().map_err(|_| anyhow!("the driver thread panicked"))?
        })
    };
    Case {
        name: "net-two-pairs-transmit-1500b".to_owned(),
        vmm: contender("vmm", 2),
        peers: vec![contender("one-thread", 1)],
    }
}

fn open_nic(network: &Network, driver: &Driver, pairs: Option<u16>) -> Result<(Arc<Net>, Arc<NetHandle>)> {
    let config = NetConfig { name: "bench".to_owned(), mac: GUEST_MAC.into(), mtu: 1500 };
    Ok(Net::open_on_tap(config, pairs, &network.tap, Arc::clone(&driver.gate))?)
}

fn measure_vmm(network: &Network, load: Workload, duration: Duration) -> Result<Sample> {
    let ram = Ram::new()?;
    let driver = Driver::new(&ram, network)?;
    let (device, handle) = open_nic(network, &driver, None)?;
    in_process::activate(&*device, &ram, &driver.rings(), FEATURES)?;
    // This waits for the activation, which discards the frames that are queued in the tap.
    device.positions()?;
    let sample = driver.run(load, duration, DeviceThreads::OtherThreads);
    handle.stop()?;
    sample
}

/// Runs `measure` with the drivers of a NIC that has two active queue pairs.
fn with_two_pairs(network: &Network, measure: impl FnOnce([Driver; 2]) -> Result<Sample>) -> Result<Sample> {
    let ram = Ram::new()?;
    let driver = Driver::new(&ram, network)?;
    let (second_pair, mut control) = (Driver::new(&ram, network)?, Ring::new(&ram)?);
    let (device, handle) = open_nic(network, &driver, Some(2))?;
    let rings = [&driver.rings()[..], &second_pair.rings(), &[&control]].concat();
    in_process::activate(&*device, &ram, &rings, FEATURES | 1 << VIRTIO_NET_F_CTRL_VQ | 1 << VIRTIO_NET_F_MQ)?;
    driver.set_active_pairs(&mut control, 2)?;
    let sample = measure([driver, second_pair]);
    handle.stop()?;
    sample.with_context(|| format!("failed after {} dropped frames", handle.metrics().rx_dropped.get()))
}

fn measure_multiqueue_vmm(network: &Network, load: Workload, duration: Duration) -> Result<Sample> {
    with_two_pairs(network, |[first, _second]| first.run(load, duration, DeviceThreads::OtherThreads))
}

fn measure_two_pairs(network: &Network, duration: Duration) -> Result<Sample> {
    let message = frame::tcp(1500);
    with_two_pairs(network, |mut pairs| Driver::transmit(&mut pairs, &message, duration, DeviceThreads::OtherThreads))
}

fn measure_vhost_net(network: &Network, load: Workload, duration: Duration) -> Result<Sample> {
    let ram = Ram::new()?;
    let driver = Driver::new(&ram, network)?;
    // The offloads are a matter between the driver and the tap.
    let _device = vhost_net::activate(network.descriptor(), &ram, &driver.rings(), 1 << VIRTIO_NET_F_MRG_RXBUF)?;
    driver.run(load, duration, vhost_net::worker()?)
}

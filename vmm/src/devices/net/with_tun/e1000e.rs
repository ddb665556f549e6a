//! Tests the e1000e NIC and its thread on kernel taps, where the host kernel judges checksums and segments frames.

use super::*;
use crate::cpu::gate::StopReason;
use crate::devices::net::e1000e::UnconnectedE1000e;
use crate::devices::net::e1000e::testing::{Driver, config, context_descriptor, data_descriptor_fields, guest_memory};
use crate::interrupt::fake::FakeMsi;

const SIOCBRADDBR: c_ulong = 0x89a0;
const SIOCBRADDIF: c_ulong = 0x89a2;

fn open(tap: OwnedFd, gate: Arc<RunGate>) -> (Driver, Arc<NetHandle>) {
    let (nic, handle) =
        UnconnectedE1000e::open(config(), Box::new(KernelTap::adopt("lan", tap).unwrap()), gate).unwrap();
    let memory = guest_memory();
    let mut driver = Driver::new(nic.connect(true, memory.clone(), &*FakeMsi::new(), None).unwrap(), memory);
    driver.open();
    (driver, handle)
}

fn wait_for<T>(what: &str, mut probe: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TEST_TIMEOUT;
    loop {
        if let Some(value) = probe() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

fn send(driver: &Driver, frame: &[u8], fields: u64) {
    let status = driver.send(frame, fields);
    wait_for("the descriptor", || (driver.get(status, 1) == [1]).then_some(()));
}

/// Returns the next frame and its stripped tag, skipping the kernel's own multicast traffic.
fn receive(driver: &mut Driver) -> (u16, Vec<u8>) {
    wait_for("a frame", || driver.receive().map(|(_, tag, frame)| (tag, frame)).filter(|(_, frame)| frame[0] & 1 == 0))
}

/// Creates two taps on a bridge in a new network namespace.
fn bridged_taps() -> [OwnedFd; 2] {
    let first = tap_in_new_namespace(TAP_MODE);
    let control = socket(libc::AF_INET, libc::SOCK_DGRAM, 0);
    let name = |text: &str| std::array::from_fn(|n| text.as_bytes().get(n).map_or(0, |byte| *byte as libc::c_char));
    let ioctl = |number: c_ulong, interface: &str, ifr_ifru| {
        let mut request = libc::ifreq { ifr_name: name(interface), ifr_ifru };
        check(unsafe { libc::ioctl(control.as_raw_fd(), number as _, &mut request) }).unwrap();
        request.ifr_ifru
    };
    type Argument = libc::__c_anonymous_ifr_ifru;
    ioctl(libc::SIOCSIFNAME as _, "lan0", Argument { ifru_newname: name("lan1") });
    let second = open_tun(TAP_MODE).unwrap();
    ioctl(SIOCBRADDBR, "br0", unsafe { zeroed() });
    for port in ["lan0", "lan1"] {
        ioctl(SIOCBRADDIF, "br0", ioctl(libc::SIOCGIFINDEX as _, port, unsafe { zeroed() }));
    }
    for interface in ["lan0", "lan1", "br0"] {
        ioctl(libc::SIOCSIFFLAGS as _, interface, Argument { ifru_flags: libc::IFF_UP as _ });
    }
    [first, second]
}

#[test]
fn the_host_accepts_inserted_checksums() {
    let (mut driver, _handle) = open(tap_in_new_namespace(TAP_MODE), RunGate::new());
    let (host, socket) = (Host::up(), host_socket());
    let port = socket.local_addr().unwrap().port();
    driver.enqueue(context_descriptor(34, 6, 2, 0));
    // The host drops the frames that lack either checksum.
    for (options, text) in [(1, b"no UDP sum"), (2, b"no IP sum."), (3, b"both sums.")] {
        let datagram = udp((9, port), pseudo_header_checksum(GUEST_IP, HOST_IP, UDP, 8 + text.len()), text);
        let mut frame = packet((host.mac, HOST_IP), (GUEST_MAC, GUEST_IP), UDP, &datagram);
        frame[24..26].fill(0);
        send(&driver, &frame, data_descriptor_fields(0, options, 0));
    }
    let mut received = [0; 16];
    let len = socket.recv(&mut received).unwrap();
    assert_eq!(&received[..len], b"both sums.");
    socket.send_to(&payload(601), (GUEST_IP, 9)).unwrap();
    let (_, frame) = receive(&mut driver);
    assert_eq!(frame[42..], payload(601));
    assert_eq!(ones_complement_sum(&frame[34..], pseudo_header_checksum(HOST_IP, GUEST_IP, UDP, 609)), 0xffff);
}

#[test]
fn the_host_segments_tso_frames_into_valid_packets() {
    let [(sender, _a), (mut receiver, _b)] = bridged_taps().map(|tap| open(tap, RunGate::new()));
    for driver in [&sender, &receiver] {
        driver.set_bits(0x0000, 1 << 30);
    }
    let macs = [GUEST_MAC.octets(), [2, 0, 0, 0, 0, 9]].concat();
    for (is_ipv4, tag) in [(true, 0), (false, 0), (true, 7), (false, 7)] {
        // As drivers do, leave the IP length and checksum zero, and omit the length from the pseudo-header checksum.
        let (ip, addresses) = match is_ipv4 {
            true => (vec![8, 0, 0x45, 0, 0, 0, 0, 1, 0x40, 0, 64, TCP, 0, 0], vec![10, 88, 0, 2, 10, 88, 0, 3]),
            false => (vec![0x86, 0xdd, 0x60, 0, 0, 0, 0, 0, TCP, 64], [[0xfd; 16], [0xfc; 16]].concat()),
        };
        let (pseudo_header_sum, tcp_start) =
            (ones_complement_sum(&addresses, TCP.into()), 12 + ip.len() + addresses.len());
        let mut segment = tcp(GUEST_IP, HOST_IP, &payload(30_001));
        segment[16..18].copy_from_slice(&pseudo_header_sum.to_be_bytes());
        sender.enqueue(context_descriptor(tcp_start as u8, 16, if is_ipv4 { 7 } else { 5 }, 1400));
        let fields = data_descriptor_fields(if tag == 0 { 4 } else { 0x44 }, 2 | u8::from(is_ipv4), tag);
        send(&sender, &[&macs[..], &ip, &addresses, &segment].concat(), fields);
        for (n, expected) in (0u32..).zip(payload(30_001).chunks(1400)) {
            let (received_tag, frame) = receive(&mut receiver);
            let (ip, tcp) = (&frame[14..tcp_start], &frame[tcp_start..]);
            assert_eq!((received_tag, &tcp[4..8], &tcp[20..]), (tag, &(n * 1400).to_be_bytes()[..], expected));
            assert_eq!(
                ones_complement_sum(tcp, ones_complement_sum(&(tcp.len() as u16).to_be_bytes(), pseudo_header_sum)),
                0xffff
            );
            if is_ipv4 {
                assert_eq!(
                    (ones_complement_sum(ip, 0), &ip[2..4]),
                    (0xffff, &(20 + tcp.len() as u16).to_be_bytes()[..])
                );
            } else {
                assert_eq!(ip[4..6], (tcp.len() as u16).to_be_bytes());
            }
        }
    }
    assert_eq!(sender.read(0x4080), 4 * 22, "GPTC counts segments");
}

#[test]
fn a_paused_guest_sees_frames_and_link_changes_only_after_it_resumes() {
    let gate = RunGate::new();
    let (mut driver, handle) = open(tap_in_new_namespace(TAP_MODE), Arc::clone(&gate));
    let host = Host::up();
    let pause = || {
        gate.close(StopReason::Requested);
        assert!(gate.wait_parked(Instant::now() + TEST_TIMEOUT));
    };
    // A save waits for the thread, so after two of them it has had the chance to run a pass.
    let settle = |driver: &Driver| [(); 2].map(|()| driver.nic.save().unwrap());
    pause();
    host_socket().send_to(&payload(100), (GUEST_IP, 9)).unwrap();
    settle(&driver);
    assert_eq!(driver.receive(), None);
    gate.open(StopReason::Requested);
    assert_eq!(receive(&mut driver).1[42..], payload(100));
    pause();
    handle.set_link(false).unwrap();
    let [_, saved] = settle(&driver);
    assert_eq!((&saved["nic"]["link_up"], driver.read(0x08) & 2), (&false.into(), 2));
    gate.open(StopReason::Requested);
    let wait_for_link = |bit| wait_for("the link", || (driver.read(0x08) & 2 == bit).then_some(()));
    wait_for_link(0);
    handle.set_link(true).unwrap();
    wait_for_link(2);
    host.delete_tap();
    wait_for_link(0);
    handle.stop().unwrap();
}

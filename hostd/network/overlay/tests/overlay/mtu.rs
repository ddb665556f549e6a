//! Guests that ignore the network's MTU, as those with a static address on an e1000e NIC do.

use std::net::TcpStream;
use std::os::fd::AsRawFd;

use statemachine::command::NetworkSettings;

use crate::guest::Guest;
use crate::machine::{receive, transfer};
use crate::site::{MTU, Site};

/// A sender, and receivers on the same and on another host. Guest N has the address 10.9.0.N, from 2 on.
fn boot_with_mtu_1500(site: &mut Site) -> [Guest; 3] {
    [("sender", 0), ("near", 0), ("far", 1)].map(|(name, host)| {
        let guest = site.boot(name, host);
        guest.sh("ip link set eth0 mtu 1500; echo 0 >/proc/sys/net/ipv4/tcp_timestamps");
        guest
    })
}

fn mss(stream: &TcpStream) -> u16 {
    let (mut value, mut length) = (0_i32, 4);
    // SAFETY: `value` has the size that `length` specifies, and both outlive the call.
    let result = unsafe {
        libc::getsockopt(
            stream.as_raw_fd(),
            libc::IPPROTO_TCP,
            libc::TCP_MAXSEG,
            (&raw mut value).cast(),
            &raw mut length,
        )
    };
    assert_eq!(result, 0);
    value.try_into().unwrap()
}

#[test]
fn the_mss_is_clamped_between_guests_and_never_raised() {
    let mut site = Site::new();
    site.change_network(NetworkSettings { ipv6: Some(true), ..NetworkSettings::default() });
    let guests = boot_with_mtu_1500(&mut site);
    for (guest, last) in guests.iter().zip(2..) {
        // Router advertisements have the MTU too.
        guest.sh(&format!(
            "cd /proc/sys/net/ipv6/conf/eth0; echo 0 >accept_ra; echo 1 >disable_ipv6; echo 0 >disable_ipv6
             echo 1500 >mtu; ip address add fe80::a:{last}/64 dev eth0 nodad"
        ));
    }
    let (sender, scope) = (&guests[0], guests[0].sh("ip -o link show eth0 | cut -d: -f1"));
    for (guest, last) in guests.iter().zip(2..).skip(1) {
        let listener = guest.listen("[::]:80");
        for (address, headers) in [(format!("10.9.0.{last}:80"), 40), (format!("[fe80::a:{last}%{scope}]:80"), 60)] {
            let (client, (server, _)) = (sender.connect(&address).unwrap(), listener.accept().unwrap());
            assert_eq!([mss(&client), mss(&server)], [MTU - headers; 2], "{address}");
            transfer(&server, &client, 1 << 20, &address);
            transfer(&client, &server, 1 << 20, &address);
        }
    }
    guests[2].sh("ip link set eth0 mtu 1280");
    let _listener = guests[2].listen("0.0.0.0:81");
    assert_eq!(mss(&sender.connect("10.9.0.4:81").unwrap()), 1240);
}

#[test]
fn an_oversized_datagram_gets_an_error_and_the_next_one_arrives_in_fragments() {
    let mut site = Site::new();
    let [sender, receivers @ ..] = &boot_with_mtu_1500(&mut site);
    let largest = "x".repeat(usize::from(MTU) - 28);
    for (guest, last) in receivers.iter().zip(3..) {
        let (socket, receiver) = (sender.udp("0.0.0.0:0"), guest.udp("0.0.0.0:9"));
        socket.connect(format!("10.9.0.{last}:9")).and_then(|()| socket.send(largest.as_bytes())).unwrap();
        assert_eq!(receive(&receiver).0, largest);
        socket.send(&[b'y'; 1400]).unwrap();
        assert_eq!(socket.recv(&mut [0]).unwrap_err().raw_os_error(), Some(libc::EMSGSIZE));
        assert!(sender.sh(&format!("ip route get 10.9.0.{last}")).contains(&format!("mtu {MTU}")));
        socket.send(&[b'z'; 1400]).unwrap();
        assert_eq!(receive(&receiver).0, "z".repeat(1400));
    }
}

//! Runs the binary as hostd does, with private network namespaces for the host, the guest network and one guest.

use std::fs::{self, File, Permissions};
use std::io::{Read, Write};
use std::net::{TcpListener, UdpSocket};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::thread;
use std::time::{Duration, Instant};

use netd::{Record, Table};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::socket::{setsockopt, sockopt};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use tempfile::TempDir;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

const GATEWAY_MAC: &str = "02:00:00:00:00:01";

pub(crate) struct Namespace(File);

impl Namespace {
    fn new() -> Self {
        let create = || {
            unshare(CloneFlags::CLONE_NEWNET).expect("a namespace; these tests need root");
            Self(File::open("/proc/thread-self/ns/net").unwrap())
        };
        let namespace = thread::spawn(create).join().unwrap();
        namespace.ip("link set lo up");
        namespace
    }

    pub(crate) fn enter<T: Send>(&self, task: impl FnOnce() -> T + Send) -> T {
        let inside = || {
            setns(&self.0, CloneFlags::CLONE_NEWNET).unwrap();
            task()
        };
        thread::scope(|scope| scope.spawn(inside).join().unwrap())
    }

    /// Returns whether the program succeeded, and its stdout followed by its stderr.
    pub(crate) fn run(&self, program: &str, arguments: &str) -> (bool, String) {
        let output = self.enter(|| Command::new(program).args(arguments.split(' ')).output().expect(program));
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    pub(crate) fn ip(&self, arguments: &str) {
        assert_eq!(self.run("ip", arguments), (true, String::new()), "ip {arguments}");
    }
}

pub(crate) struct Fixture {
    pub host: Namespace,
    pub guest: Namespace,
    pub server: Child,
    directory: TempDir,
}

pub(crate) fn table() -> Table {
    let mac = "52:54:00:00:00:02".parse().unwrap();
    Table {
        domain: "default.internal".into(),
        subnet: "10.1.16.0/20".parse().unwrap(),
        gateway: [10, 1, 16, 1].into(),
        ipv6_subnet: None,
        gateway_mac: GATEWAY_MAC.parse().unwrap(),
        mtu: 1390,
        has_nat: true,
        records: vec![Record { mac, ip: [10, 1, 16, 2].into(), name: Some("web".into()) }],
    }
}

impl Fixture {
    pub(crate) fn start() -> Self {
        let (host, network, guest) = (Namespace::new(), Namespace::new(), Namespace::new());
        let peer = format!("/proc/{}/fd/{}", std::process::id(), guest.0.as_raw_fd());
        network.ip(&format!("link add gateway type veth peer name eth0 address 52:54:00:00:00:02 netns {peer}"));
        network.ip(&format!("link set gateway address {GATEWAY_MAC}"));
        // The file is missing if the kernel has no IPv6.
        let _ = network.enter(|| fs::write("/proc/sys/net/ipv6/conf/gateway/disable_ipv6", "1"));
        guest.ip("link set eth0 up");
        network.ip("address add 10.1.16.1/20 dev gateway");
        network.ip("link set gateway up");
        network.ip("neighbour add 10.1.16.2 lladdr 52:54:00:00:00:02 dev gateway nud permanent");
        let (dhcp, dns_udp, dns_tcp) = network.enter(|| {
            (dhcp_socket(), UdpSocket::bind("10.1.16.1:53").unwrap(), TcpListener::bind("10.1.16.1:53").unwrap())
        });
        let ipv6 = network.enter(ipv6_socket);

        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        fs::set_permissions(&directory, Permissions::from_mode(0o755)).unwrap();
        replace(path("table.json"), &serde_json::to_string(&table()).unwrap());
        replace(path("resolv.conf"), "nameserver 127.0.0.2\n");
        fs::write(path("lock"), "the process id of an earlier server").unwrap();
        let lock = File::options().write(true).open(path("lock")).unwrap();
        lock.lock().unwrap();

        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-netd"));
        command.arg("--directory").arg(directory.path()).arg("--resolv-conf").arg(path("resolv.conf"));
        command.args(["--user", "65534"]).stderr(File::create(path("log")).unwrap());
        let descriptors = [dhcp.as_fd(), ipv6.as_fd(), dns_udp.as_fd(), dns_tcp.as_fd(), lock.as_fd()];
        let flags = ["--dhcp-fd", "--ipv6-fd", "--dns-udp-fd", "--dns-tcp-fd", "--lock-fd"];
        for (flag, fd) in flags.into_iter().zip(descriptors) {
            fcntl_setfd(fd, FdFlags::empty()).unwrap();
            command.arg(flag).arg(fd.as_raw_fd().to_string());
        }
        let server = host.enter(|| command.spawn()).unwrap();
        Self { host, guest, server, directory }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn set_table(&self, table: &Table) {
        replace(self.path("table.json"), &serde_json::to_string(table).unwrap());
    }

    /// Starts a resolver on the host's loopback that answers every query with `192.0.2.ID` by UDP and
    /// `198.51.100.ID` by TCP.
    pub(crate) fn start_upstream(&self, id: u8) {
        let address = format!("127.0.0.{id}:53");
        let (udp, tcp) = self.host.enter(|| (UdpSocket::bind(&address).unwrap(), TcpListener::bind(&address).unwrap()));
        let answer = |query: &[u8], address: [u8; 4]| {
            let header = [0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
            [&query[..2], &header, &query[12..], &[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4], &address].concat()
        };
        thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((length, client)) = udp.recv_from(&mut query) {
                udp.send_to(&answer(&query[..length], [192, 0, 2, id]), client).unwrap();
            }
        });
        thread::spawn(move || {
            while let Ok((mut stream, _)) = tcp.accept() {
                let response = answer(&read_message(&mut stream), [198, 51, 100, id]);
                write_message(&mut stream, &response);
            }
        });
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

fn dhcp_socket() -> UdpSocket {
    let socket = UdpSocket::bind("0.0.0.0:67").unwrap();
    socket.set_broadcast(true).unwrap();
    setsockopt(&socket, sockopt::BindToDevice, &"gateway".into()).unwrap();
    let on: libc::c_int = 1;
    // SAFETY: the pointer and the length describe `on`.
    let result =
        unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_NO_CHECK, (&raw const on).cast(), 4) };
    assert_eq!(result, 0);
    socket
}

fn ipv6_socket() -> OwnedFd {
    let socket = socket_with(AddressFamily::PACKET, SocketType::RAW, SocketFlags::CLOEXEC, None).unwrap();
    let address = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: (libc::ETH_P_IPV6 as u16).to_be(),
        sll_ifindex: nix::net::if_::if_nametoindex("gateway").unwrap() as i32,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    // SAFETY: the pointer and the length describe `address`.
    let result = unsafe { libc::bind(socket.as_raw_fd(), (&raw const address).cast(), size_of_val(&address) as u32) };
    assert_eq!(result, 0);
    socket
}

#[track_caller]
pub(crate) fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

pub(crate) fn replace(path: PathBuf, content: &str) {
    let temporary = path.with_extension("new");
    fs::write(&temporary, content).unwrap();
    fs::set_permissions(&temporary, Permissions::from_mode(0o755)).unwrap();
    fs::rename(temporary, path).unwrap();
}

pub(crate) fn read_message(stream: &mut impl Read) -> Vec<u8> {
    let mut length = [0; 2];
    stream.read_exact(&mut length).unwrap();
    let mut message = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut message).unwrap();
    message
}

pub(crate) fn write_message(stream: &mut impl Write, message: &[u8]) {
    stream.write_all(&[&(message.len() as u16).to_be_bytes(), message].concat()).unwrap();
}

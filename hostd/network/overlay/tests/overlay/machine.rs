//! A network namespace that stands for a machine.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::process::Command;
use std::time::{Duration, Instant};

use nix::sched::{CloneFlags, setns, unshare};

/// Far beyond what any step takes; a test that reaches it fails.
pub(crate) const DEADLINE: Duration = Duration::from_secs(30);

pub(crate) struct Machine(File);

impl Machine {
    pub(crate) fn new() -> Machine {
        let create = || unshare(CloneFlags::CLONE_NEWNET).map(|()| File::open("/proc/thread-self/ns/net").unwrap());
        let machine = Machine(std::thread::spawn(create).join().unwrap().expect("these tests need root"));
        machine.sh("ip link set lo up; echo 0 >/proc/sys/net/ipv4/ip_forward");
        machine
    }

    /// Another handle of the same namespace.
    pub(crate) fn duplicate(&self) -> Machine {
        Machine(self.0.try_clone().unwrap())
    }

    /// For `ip link ... netns PATH`.
    pub(crate) fn path(&self) -> String {
        format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd())
    }

    pub(crate) fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        let inside = || setns(&self.0, CloneFlags::CLONE_NEWNET).map(|()| work()).unwrap();
        std::thread::scope(|scope| scope.spawn(inside).join().unwrap())
    }

    pub(crate) fn try_sh(&self, lines: &str) -> Result<String, String> {
        let output = self.run(|| Command::new("sh").args(["-ec", lines]).output().unwrap());
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    #[track_caller]
    pub(crate) fn sh(&self, lines: &str) -> String {
        self.try_sh(lines).unwrap_or_else(|output| panic!("{lines}: {output}"))
    }

    pub(crate) fn listen(&self, address: &str) -> TcpListener {
        self.run(|| TcpListener::bind(address)).unwrap()
    }

    pub(crate) fn connect(&self, address: impl ToString) -> io::Result<TcpStream> {
        let address: SocketAddr = address.to_string().parse().unwrap();
        self.run(|| TcpStream::connect_timeout(&address, DEADLINE))
    }

    pub(crate) fn udp(&self, address: &str) -> UdpSocket {
        let socket = self.run(|| UdpSocket::bind(address)).unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        socket
    }
}

/// Sends `bytes` bytes from one end of a connection, and compares what the other receives.
#[track_caller]
pub(crate) fn transfer(mut from: &TcpStream, mut to: &TcpStream, bytes: usize, what: &str) {
    let sent: Vec<u8> = (0..bytes).map(|index| (index % 251) as u8).collect();
    let mut received = vec![0; bytes];
    from.set_write_timeout(Some(DEADLINE)).and_then(|()| to.set_read_timeout(Some(DEADLINE))).unwrap();
    let result = std::thread::scope(|scope| {
        scope.spawn(|| from.write_all(&sent));
        to.read_exact(&mut received)
    });
    assert!(result.is_ok() && sent == received, "{what}: {result:?}");
}

/// The text of the next datagram, and its sender.
#[track_caller]
pub(crate) fn receive(socket: &UdpSocket) -> (String, SocketAddr) {
    let mut buffer = [0; 2048];
    let (length, from) = socket.recv_from(&mut buffer).expect("a datagram");
    (String::from_utf8_lossy(&buffer[..length]).into_owned(), from)
}

#[track_caller]
pub(crate) fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < DEADLINE, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

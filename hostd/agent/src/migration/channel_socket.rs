//! The options that hostd sets on a direct channel's socket before it passes the socket to a VMM (ADR 47).

use std::io;
use std::net::TcpStream;
use std::os::fd::AsRawFd;
use std::time::Duration;

use libc::{BPF_ABS, BPF_B, BPF_JMP, BPF_JSET, BPF_K, BPF_LD, BPF_RET, sock_filter, sock_fprog};
use rustix::net::sockopt;

/// How long data or keepalive probes may stay unacknowledged. The guest may be paused meanwhile. The main stream has
/// the same timeout, which is reqwest's default.
const PEER_TIMEOUT_MS: u32 = 30_000;
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);

/// The filter of a TCP socket sees each segment from the start of its TCP header (RFC 9293, section 3.1).
const TCP_FLAGS_OFFSET: u32 = 13;
const TCP_SYN: u32 = 0x02;
const DROP_SYN: [sock_filter; 4] = [
    sock_filter { code: (BPF_LD | BPF_B | BPF_ABS) as u16, jt: 0, jf: 0, k: TCP_FLAGS_OFFSET },
    sock_filter { code: (BPF_JMP | BPF_JSET | BPF_K) as u16, jt: 0, jf: 1, k: TCP_SYN },
    // The result is the number of bytes to keep.
    sock_filter { code: (BPF_RET | BPF_K) as u16, jt: 0, jf: 0, k: 0 },
    sock_filter { code: (BPF_RET | BPF_K) as u16, jt: 0, jf: 0, k: u32::MAX },
];

/// Makes the socket fail if its peer vanishes, and useless for any other connection.
pub(super) fn configure(socket: TcpStream) -> io::Result<TcpStream> {
    // The receiving VMM never writes, so only keepalive probes can detect that its peer is gone.
    sockopt::set_socket_keepalive(&socket, true)?;
    sockopt::set_tcp_keepidle(&socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(&socket, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_user_timeout(&socket, PEER_TIMEOUT_MS)?;
    match deny_new_connections(&socket) {
        // Recent kernels require CAP_NET_ADMIN. Without root, VMMs share the host's network namespace anyway.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            tracing::warn!("cannot attach a filter to a migration channel: {error}; run hostd as root");
        }
        result => result?,
    }
    Ok(socket)
}

/// The socket belongs to the host's network namespace, and a compromised VMM could disconnect it through io_uring and
/// then connect or listen. No TCP handshake completes without an incoming SYN flag, and a locked filter is permanent.
fn deny_new_connections(socket: &TcpStream) -> io::Result<()> {
    let mut filter = DROP_SYN;
    set_option(socket, libc::SO_ATTACH_FILTER, &sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() })?;
    set_option(socket, libc::SO_LOCK_FILTER, &1_i32)
}

fn set_option<T>(socket: &TcpStream, option: libc::c_int, value: &T) -> io::Result<()> {
    let (value, length) = (std::ptr::from_ref(value).cast(), size_of::<T>() as libc::socklen_t);
    // SAFETY: for the options of this module, the kernel only reads the value and the filter that it points to.
    match unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, option, value, length) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::TcpListener;

    use rustix::io::Errno;
    use rustix::net::{connect, connect_unspec};

    use super::*;

    fn connect_to(listener: &TcpListener) -> TcpStream {
        TcpStream::connect(listener.local_addr().unwrap()).unwrap()
    }

    #[test]
    fn a_configured_socket_carries_data_and_probes_its_peer() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut near = configure(connect_to(&listener)).unwrap();
        let mut far = configure(listener.accept().unwrap().0).unwrap();
        assert!(sockopt::socket_keepalive(&far).unwrap());
        assert_eq!(sockopt::tcp_keepidle(&far).unwrap(), Duration::from_secs(5));
        assert_eq!(sockopt::tcp_user_timeout(&far).unwrap(), 30_000);
        near.write_all(b"memory").unwrap();
        drop(near);
        let mut received = String::new();
        far.read_to_string(&mut received).unwrap();
        assert_eq!(received, "memory");
    }

    #[test]
    fn a_configured_socket_cannot_be_connected_again() {
        let [first, second] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let reconnect = |socket: &TcpStream| {
            connect_unspec(socket).unwrap();
            sockopt::set_tcp_user_timeout(socket, 500).unwrap();
            connect(socket, &second.local_addr().unwrap())
        };
        assert_eq!(reconnect(&connect_to(&first)), Ok(()), "an ordinary socket can");
        if deny_new_connections(&connect_to(&first)).is_err() {
            assert!(!rustix::process::geteuid().is_root(), "only an unprivileged user may lack the filter");
            return;
        }
        let socket = configure(connect_to(&first)).unwrap();
        let detached = set_option(&socket, libc::SO_DETACH_FILTER, &0_i32);
        assert_eq!(detached.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
        assert_eq!(reconnect(&socket), Err(Errno::TIMEDOUT));
    }
}

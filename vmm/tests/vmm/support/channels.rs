//! Plays both hostd processes of a migration over direct channels.

use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use vmm_control::channel::{ChannelKey, Compression};
use vmm_control::{Call, IncomingState, LiveMigrationLimits};

use super::{TestVm, wait_for};

pub(crate) const MIGRATION: u64 = 9;

/// Copies of a migration's sockets, with which a test can break it.
pub(crate) struct Link {
    pub channels: Vec<TcpStream>,
    pub source_stream: UnixStream,
    pub target_stream: UnixStream,
}

fn key_of(vm: &TestVm) -> ChannelKey {
    serde_json::from_value(vm.client().request(Call::ChannelKey { migration: MIGRATION }).result.unwrap()).unwrap()
}

pub(crate) fn migrate(
    source: &TestVm,
    target: &TestVm,
    count: u16,
    compression: Compression,
    live: LiveMigrationLimits,
) -> Link {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (mut from, mut to) = (source.client(), target.client());
    let connect = |number| {
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let far = listener.accept().unwrap().0;
        // hostd's sockets are non-blocking.
        [&near, &far].into_iter().for_each(|socket| socket.set_nonblocking(true).unwrap());
        key_of(target);
        let call = Call::AddChannel { migration: MIGRATION, number, peer_key: key_of(source) };
        assert_eq!(to.request_with_fd(call, far.as_fd()).error, None);
        near
    };
    let channels: Vec<_> = (0..count).map(connect).collect();
    assert_eq!(to.request(Call::RestoreAttach).error, None);
    let call = Call::SaveOverChannels { migration: MIGRATION, live, peer_key: key_of(target), compression };
    assert_eq!(from.request_with_fds(call, &channels.iter().map(AsFd::as_fd).collect::<Vec<_>>()).error, None);
    let [source_stream, target_stream] = [&from, &to].map(|client| client.reader.get_ref().try_clone().unwrap());
    std::thread::spawn(move || {
        // An error shows in the status of the VMMs.
        let _ = std::io::copy(&mut from.reader, to.reader.get_mut());
        let _ = to.reader.get_ref().shutdown(Shutdown::Write);
    });
    Link { channels, source_stream, target_stream }
}

/// Waits until the guest is loaded, and returns the number of bytes received.
pub(crate) fn wait_loaded(target: &TestVm) -> u64 {
    let mut client = target.client();
    let loaded = || client.status().incoming.filter(|incoming| incoming.state == IncomingState::Loaded);
    wait_for("the guest to be loaded", loaded).bytes_received
}

//! The choice between direct channels and the relayed stream, with a scripted VMM and target.

use std::net::{TcpListener, TcpStream};
use std::sync::Mutex;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixListener;
use vmm_control::channel::{ChannelKey, Compression};
use vmm_control::{ErrorCode, Message, Reply, Request};

use super::*;

const SOURCE_KEY: ChannelKey = ChannelKey([1; 32]);
const TARGET_KEY: ChannelKey = ChannelKey([2; 32]);

struct Target {
    /// The direct channels that the target accepts before it rejects one.
    accepts: u16,
    listener: TcpListener,
    relayed: Mutex<Vec<Channel>>,
}

impl Dialer for Target {
    fn channels(&self) -> u16 {
        2
    }

    fn compression(&self) -> Compression {
        Compression::Zstd
    }

    fn dial(
        &self,
        _: HostId,
        _: VmId,
        _: MigrationId,
        channel: Channel,
    ) -> BoxFuture<'static, Result<Box<dyn Stream>, DialError>> {
        self.relayed.lock().unwrap().push(channel);
        async { Ok(Box::new(tokio::io::empty()) as Box<dyn Stream>) }.boxed()
    }

    fn dial_direct(
        &self,
        _: Transfer,
        number: u16,
        key: ChannelKey,
    ) -> BoxFuture<'static, Result<DirectChannel, DialError>> {
        assert_eq!(key, SOURCE_KEY);
        let socket = TcpStream::connect(self.listener.local_addr().unwrap()).unwrap();
        let channel = (number < self.accepts).then_some(DirectChannel { socket, peer_key: TARGET_KEY });
        async { channel.ok_or(DialError::Never("the API has no such path".to_owned())) }.boxed()
    }
}

/// Runs a transfer until the VMM is asked to save. Returns that request and the relayed connections, or the error.
async fn negotiate(vmm_has_channels: bool, accepts: u16) -> Result<(Call, Vec<Channel>), TransferError> {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("control");
    let control = UnixListener::bind(&socket).unwrap();
    let vmm = async {
        loop {
            let (mut client, mut line) = (BufReader::new(control.accept().await.unwrap().0), String::new());
            client.read_line(&mut line).await.unwrap();
            let Request { id, call } = Request::decode(line.as_bytes()).unwrap();
            let reply = match call {
                Call::ChannelKey { migration: 7 } if vmm_has_channels => Reply::ok(id, SOURCE_KEY),
                Call::ChannelKey { migration: 7 } => Reply::error(id, ErrorCode::BadRequest, "unknown variant"),
                call => return (call, client),
            };
            client.write_all(&Message::Reply(reply).encode()).await.unwrap();
        }
    };
    let target =
        Arc::new(Target { accepts, listener: TcpListener::bind("127.0.0.1:0").unwrap(), relayed: Mutex::default() });
    let (vm, limits) = (VmId(uuid::Uuid::nil()), LiveLimits::default());
    let transfer = Transfer { vm, migration: MigrationId(7), to: HostId(2), limits };
    tokio::select! {
        (call, _) = vmm => Ok((call, target.relayed.lock().unwrap().clone())),
        sent = send(target.clone(), &socket, transfer) => Err(sent.unwrap_err()),
    }
}

#[tokio::test]
async fn memory_uses_direct_channels_only_if_the_vmm_and_the_target_support_them() {
    let live = LiveLimits::default();
    let direct = Call::SaveOverChannels { migration: 7, live, peer_key: TARGET_KEY, compression: Compression::Zstd };
    assert_eq!(negotiate(true, 2).await.unwrap(), (direct, vec![Channel { number: 0, of: 1 }]));
    let relayed = Call::SaveAttach { migration: Some(7), live: Some(live) };
    let relayed = (relayed, vec![Channel { number: 0, of: 2 }, Channel { number: 1, of: 2 }]);
    assert_eq!(negotiate(false, 2).await.unwrap(), relayed, "an older VMM");
    assert_eq!(negotiate(true, 0).await.unwrap(), relayed, "an older target");
    assert!(matches!(negotiate(true, 1).await, Err(TransferError::NotReady(_))), "a later channel is not optional");
}

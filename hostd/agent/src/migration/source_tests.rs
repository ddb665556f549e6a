//! The start of a transfer, with a scripted VMM and target.

use std::net::{TcpListener, TcpStream};

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixListener;
use vmm_control::channel::{ChannelKey, Compression};
use vmm_control::protocol::PROTOCOL_VERSION;
use vmm_control::{ErrorCode, Hello, Message, Reply, Request};

use super::*;

const SOURCE_KEY: ChannelKey = ChannelKey([1; 32]);
const TARGET_KEY: ChannelKey = ChannelKey([2; 32]);

struct Target {
    /// The direct channels that the target accepts before it rejects one.
    accepts: u16,
    listener: TcpListener,
}

impl Dialer for Target {
    fn channels(&self) -> u16 {
        2
    }

    fn compression(&self) -> Compression {
        Compression::Zstd
    }

    fn dial_main_stream(&self, _: Transfer) -> BoxFuture<'static, Result<Box<dyn Stream>, DialError>> {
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
        async { channel.ok_or(DialError::Permanent("the migration is over".to_owned())) }.boxed()
    }
}

/// Runs a transfer until the VMM is asked to save. Returns that request, or the error.
async fn negotiate(protocol: u32, accepts: u16) -> Result<Call, TransferError> {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("control");
    let control = UnixListener::bind(&socket).unwrap();
    let vmm = async {
        loop {
            let (mut client, mut line) = (BufReader::new(control.accept().await.unwrap().0), String::new());
            client.read_line(&mut line).await.unwrap();
            let Request { id, call } = Request::decode(line.as_bytes()).unwrap();
            let reply = match call {
                Call::Hello => {
                    Reply::ok(id, Hello { protocol, vm: uuid::Uuid::nil(), name: "web".to_owned(), epoch: 1, pid: 1 })
                }
                Call::ChannelKey { migration: 7 } if protocol == PROTOCOL_VERSION => Reply::ok(id, SOURCE_KEY),
                Call::ChannelKey { migration: 7 } => Reply::error(id, ErrorCode::BadRequest, "unknown variant"),
                call => return (call, client),
            };
            client.write_all(&Message::Reply(reply).encode()).await.unwrap();
        }
    };
    let target = Arc::new(Target { accepts, listener: TcpListener::bind("127.0.0.1:0").unwrap() });
    let (vm, limits) = (VmId(uuid::Uuid::nil()), LiveMigrationLimits::default());
    let transfer = Transfer { vm, migration: MigrationId(7), target_host: HostId(2), limits };
    tokio::select! {
        (call, _) = vmm => Ok(call),
        sent = send(target, &socket, transfer) => Err(sent.unwrap_err()),
    }
}

#[tokio::test]
async fn a_transfer_needs_every_direct_channel() {
    let live = LiveMigrationLimits::default();
    let save = Call::SaveOverChannels { migration: 7, live, peer_key: TARGET_KEY, compression: Compression::Zstd };
    assert_eq!(negotiate(PROTOCOL_VERSION, 2).await.unwrap(), save);
    for accepts in [0, 1] {
        assert!(matches!(negotiate(PROTOCOL_VERSION, accepts).await, Err(TransferError::NotReady(_))), "{accepts}");
    }
}

#[tokio::test]
async fn an_unsupported_vmm_is_named_as_the_cause_and_is_not_asked_to_save() {
    let error = negotiate(7, 2).await.unwrap_err().to_string();
    assert!(error.contains("older than release 0.4") && error.contains("stop and start"), "{error}");
}

//! Packet captures of a guest's NIC, from any host. The host that receives the request has the state machine authorize
//! and record it, and the guest's host captures.

use std::io;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use hostd_api::Problem;
use hostd_api::network::CaptureBody;
use hostd_api::problem::Code;
use overlay::Capture;
use statemachine::command::TrafficCommand;
use statemachine::{HostId, VmId};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use super::Requester;
use super::access::WriteAccess;
use crate::auth::Right;

/// Each capture holds a socket buffer of several MiB.
const MAX_CAPTURES: usize = 8;
static CAPTURE_SLOTS: Semaphore = Semaphore::const_new(MAX_CAPTURES);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const SEND_TIMEOUT: Duration = Duration::from_secs(30);
/// The comment of the last block, if the capture ends before its limits.
const TAP_GONE_MESSAGE: &str =
    "the NIC has left its host, because the VM has stopped or migrated, or the NIC was unplugged";

/// A pcapng file, which grows until the capture ends.
type CaptureFile = BoxStream<'static, io::Result<Bytes>>;

/// The admission layer ends the capture when the caller loses access.
pub async fn start(
    requester: Requester,
    address: Option<IpAddr>,
    (name, nic): (&str, String),
    limits: CaptureBody,
) -> Result<CaptureFile, Problem> {
    requester.require_unless_forwarded(Right::Administer)?;
    limits.check()?;
    let member = &requester.host.member;
    let vm = requester.caller.authorized_vm(&member.current_fold().state, name)?.0;
    if !requester.is_forwarded() {
        let permit = requester.clone().authorize_write(WriteAccess::Administer)?;
        let command = TrafficCommand::Capture { vm, nic: nic.clone() };
        permit.into_writer(address, None, [0; 32], false).write(command.into()).await?;
    }
    let body = match running_host_and_name(&requester, vm).await? {
        (host, name) if host == member.local_host_id() => capture(&requester, (vm, &name), nic, limits).await?,
        (_, name) if requester.is_forwarded() => {
            return Err(
                Problem::new(Code::Retry, format!("VM {name} no longer runs on this host")).action("retry the request")
            );
        }
        (host, _) => {
            let path = format!("/v1/vms/{vm}/nics/{nic}/capture");
            // The missing trailer shows the client that the capture is incomplete. A transport error would blame this host.
            let remote = member.peers().post_streamed(&member.current_fold(), host, &path, &limits).await?;
            remote.take_while(|bytes| std::future::ready(bytes.is_ok())).boxed()
        }
    };
    Ok(body.take_until(member.cancel_token().clone().cancelled_owned()).boxed())
}

/// The guest's host, and the VM's name.
async fn running_host_and_name(requester: &Requester, vm: VmId) -> Result<(HostId, String), Problem> {
    let fold = requester.current_fold().await?;
    let running = fold.state.vms.get(&vm).and_then(|vm_record| Some((vm_record.permit?.host, vm_record.name.clone())));
    running
        .ok_or_else(|| Problem::new(Code::NotRunning, "the VM has stopped").action("start it, and retry the request"))
}

async fn capture(
    requester: &Requester,
    (vm, name): (VmId, &str),
    nic: String,
    limits: CaptureBody,
) -> Result<CaptureFile, Problem> {
    let slot = CAPTURE_SLOTS.try_acquire().map_err(|_| {
        let problem = Problem::new(Code::Retry, format!("the host of VM {name} already runs {MAX_CAPTURES} captures"));
        problem.action("wait until one has ended")
    })?;
    let packets = limits.packets.map_or(u64::MAX, u64::from);
    let opened = requester.host.networks.capture(vm, nic.clone(), limits.snap_length, packets).await;
    let capture = opened.map_err(|error| {
        let problem = Problem::new(Code::NotRunning, format!("cannot capture NIC {nic} of VM {name}: {error}"));
        problem.action(format!("check with `quorate vm show {name}` that the guest is up, and retry"))
    })?;
    let (sender, receiver) = mpsc::channel(2);
    let (header, duration) = (capture.header(&format!("{name}/{nic}")), Duration::from_secs(limits.seconds.into()));
    tokio::spawn(async move {
        // A client that has stopped reading must not keep the slot.
        let _ = tokio::time::timeout(duration + SEND_TIMEOUT, send(capture, Instant::now() + duration, sender)).await;
        drop(slot);
    });
    Ok(stream::iter([header]).chain(ReceiverStream::new(receiver)).map(|blocks| Ok(blocks.into())).boxed())
}

/// A slow client causes dropped frames, which the file records.
async fn send(mut capture: Capture, deadline: Instant, client: mpsc::Sender<Vec<u8>>) {
    while !client.is_closed() {
        let blocks = capture.read();
        let is_cut_short = blocks.is_empty() && capture.is_tap_gone();
        if is_cut_short || capture.is_complete() || deadline <= Instant::now() {
            let trailer = capture.trailer(if is_cut_short { TAP_GONE_MESSAGE } else { "" });
            return drop(client.send([blocks, trailer].concat()).await);
        }
        match blocks.is_empty() {
            true => tokio::time::sleep(POLL_INTERVAL).await,
            false => drop(client.send(blocks).await),
        }
    }
}

use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hostd_api::Problem;
use hostd_api::problem::Code;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{AccessCheck, Admission, AdmittedSocket, Connection, Listener, RequestKind, sweep};
use crate::config::Limits;

fn admission() -> Arc<Admission> {
    Admission::new(Limits { streams_per_caller: 1, ..Limits::default() }, &[], CancellationToken::new())
}

fn connect(admission: &Arc<Admission>) -> Arc<Connection> {
    Connection::remote(admission, IpAddr::from([192, 0, 2, 1]), Duration::from_secs(10))
}

fn sweep_after(admission: &Admission, seconds: u64) {
    sweep::enforce(admission, Instant::now() + Duration::from_secs(seconds));
}

fn allowed() -> AccessCheck {
    Box::new(|| Ok(()))
}

fn revoked() -> AccessCheck {
    Box::new(|| Err(Problem::new(Code::Unauthenticated, "the token was revoked")))
}

#[tokio::test(start_paused = true)]
async fn an_upgraded_socket_holds_its_quota_and_fails_after_a_revocation() {
    let (admission, (near, _far)) = (admission(), UnixStream::pair().unwrap());
    let mut socket = AdmittedSocket::new(near, connect(&admission));
    let request = socket.connection().begin_request(false, None);
    request.authenticate("ann", RequestKind::Tunnel, revoked()).unwrap();
    socket.connection().upgrade(request);
    let next = connect(&admission).begin_request(false, None);
    let problem = next.authenticate("ann", RequestKind::Tunnel, allowed()).unwrap_err();
    assert!(problem.is(Code::Busy) && problem.detail.contains("limits.streams_per_caller"), "{problem:?}");

    let reading = tokio::spawn(async move { socket.read_u8().await });
    tokio::task::yield_now().await;
    sweep_after(&admission, 1);
    sweep_after(&admission, 3);
    let read = tokio::time::timeout(Duration::from_secs(1), reading).await.unwrap().unwrap();
    assert_eq!(read.unwrap_err().kind(), ErrorKind::ConnectionAborted);
    next.authenticate("ann", RequestKind::Tunnel, allowed()).unwrap();
    drop(next);
    assert!(admission.tables().quotas.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_revocation_ends_every_body_but_lets_a_plain_write_respond() {
    for (kind, is_write, is_aborted) in
        [(RequestKind::Transfer, true, true), (RequestKind::Plain, false, true), (RequestKind::Plain, true, false)]
    {
        let (admission, abort) = (admission(), CancellationToken::new());
        let connection = connect(&admission);
        let request = connection.begin_request(is_write, Some(abort.clone()));
        request.authenticate("ann", kind, revoked()).unwrap();
        let stream = request.revocation().or_shutdown(&CancellationToken::new());
        sweep_after(&admission, 1);
        assert!(request.check_body(0).is_err() && stream.is_cancelled() && !abort.is_cancelled());
        assert_eq!(request.clone().body_deadline().await.status, 401);
        sweep_after(&admission, 3);
        assert_eq!((abort.is_cancelled(), connection.abort.is_cancelled()), (is_aborted, false));
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_stream_may_stay_unread_for_long() {
    for (kind, timeout_s) in [(RequestKind::Plain, 30), (RequestKind::Transfer, 86_400)] {
        let admission = admission();
        let connection = connect(&admission);
        let request = connection.begin_request(false, None);
        request.authenticate("ann", kind, allowed()).unwrap();
        sweep_after(&admission, 100_000);
        request.set_waiting_for_client(true);
        sweep_after(&admission, timeout_s - 1);
        assert!(!connection.abort.is_cancelled());
        sweep_after(&admission, timeout_s);
        assert!(connection.abort.is_cancelled());
    }
}

#[tokio::test(start_paused = true)]
async fn an_anonymous_client_is_bounded_in_size_and_time() {
    let admission = admission();
    let connection = connect(&admission);
    let request = connection.begin_request(true, None);
    assert_eq!(request.check_body(64 << 10), Ok(()));
    assert_eq!(request.check_body(65 << 10).unwrap_err().status, 413);
    assert_eq!(request.body_deadline().await.status, 408);
    sweep_after(&admission, 49);
    assert!(!connection.abort.is_cancelled());
    sweep_after(&admission, 50);
    assert!(connection.abort.is_cancelled());
}

#[tokio::test]
async fn a_socket_that_is_passed_to_the_vmm_survives_every_later_sweep() {
    let (admission, bound) = (admission(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let address = bound.local_addr().unwrap();
    let listener = Listener::new(bound, &admission);
    let mut source = TcpStream::connect(address).await.unwrap();
    let (socket, _) = listener.admit().await;
    // The task that served the upgrade may still hold the connection.
    let connection = socket.connection();
    let request = connection.begin_request(false, None);
    request.authenticate("h2", RequestKind::Plain, revoked()).unwrap();
    connection.upgrade(request);
    let mut vmm = TcpStream::from_std(socket.into_std().unwrap()).unwrap();
    sweep_after(&admission, 1);
    sweep_after(&admission, 100_000);
    assert!(connection.abort.is_cancelled());
    drop(connection);
    assert!(admission.tables().quotas.is_empty());

    source.write_u8(1).await.unwrap();
    assert_eq!(vmm.read_u8().await.unwrap(), 1);
    vmm.write_u8(2).await.unwrap();
    drop(vmm);
    let mut received = Vec::new();
    source.read_to_end(&mut received).await.expect("the socket is closed without a reset");
    assert_eq!(received, [2]);

    let _source = TcpStream::connect(address).await.unwrap();
    let (aborted, _) = listener.admit().await;
    sweep_after(&admission, 100_000);
    assert_eq!(aborted.into_std().unwrap_err().kind(), ErrorKind::ConnectionAborted);
}

#[tokio::test]
async fn other_tasks_run_between_the_connections_of_a_backlog() {
    let bound = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = bound.local_addr().unwrap();
    let listener = Listener::new(bound, &admission());
    let backlog = [(); 20].map(|()| std::net::TcpStream::connect(address).unwrap());
    for _ in &backlog {
        let other = tokio::spawn(async {});
        listener.admit().await;
        assert!(other.is_finished());
    }
}

#[tokio::test(start_paused = true)]
async fn the_write_rate_rejects_the_next_request_instead_of_a_later_step() {
    let connection = connect(&admission());
    let [first, next] = [(); 2].map(|()| connection.begin_request(true, None));
    for _ in 0..3100 {
        first.charge_write("ann").unwrap();
    }
    tokio::time::advance(Duration::from_secs(1)).await;
    assert!(next.charge_write("ann").unwrap_err().is(Code::Busy));
    tokio::time::advance(Duration::from_secs(1)).await;
    next.charge_write("ann").unwrap();
}

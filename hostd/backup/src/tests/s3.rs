//! S3: the round trip on SeaweedFS, and errors from small servers on the loopback interface.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use backup_protocol::*;
use rustic_core::{FileType, Id};
use rustls_pki_types::PrivatePkcs8KeyDer;
use tempfile::TempDir;

use super::fixture::*;
use super::round_trip::random_series;
use super::seaweedfs::SeaweedFs;
use crate::progress::ProgressReporter;
use crate::store::Store;
use crate::store::s3::{RequestLimits, S3Store};

pub(crate) fn location(url: String) -> S3Location {
    let secret_access_key = Secret(KEY.into());
    S3Location { url, region: "us-east-1".into(), access_key_id: "tester".into(), secret_access_key, ca: None }
}

/// One test, because the server takes seconds to start.
#[test]
fn all_operations_work_with_s3_and_with_restic() {
    let server = SeaweedFs::start(KEY);
    let run = |location, operation| request(&access(Location::S3(location)), operation);
    let vault = location(server.url("vault/site one/a"));
    assert_eq!(run(vault.clone(), Operation::Probe), Ok(Response::Probed { exists: false }));
    assert_fails(run(vault.clone(), Operation::List), FailureKind::Unreachable, "no repository");
    let fixture = Fixture::create(Location::S3(location(server.url("vault/site/a"))), TempDir::new().unwrap());
    let vault = location(server.url("vault/site/a/"));
    assert_eq!(run(vault.clone(), Operation::Probe), Ok(Response::Probed { exists: true }));
    assert_fails(run(location(server.url("vault")), Operation::Probe), FailureKind::Other, "contains \"site\"");
    assert_fails(
        run(location(server.url("absent")), Operation::Probe),
        FailureKind::Unreachable,
        "bucket does not exist",
    );
    let wrong_secret = S3Location { secret_access_key: Secret(format!("{KEY}x")), ..vault.clone() };
    for wrong in [wrong_secret, S3Location { access_key_id: "stranger".into(), ..vault }] {
        assert_fails(run(wrong, Operation::List), FailureKind::Unreachable, "rejected the credentials");
    }

    super::site::assert_round_trip(&fixture);
    let mut series = random_series(&fixture, 3, 3);
    for (backup, disk) in &series {
        fixture.without_cache().assert_restores(backup, disk);
    }
    let (last, mut disk) = series.pop().unwrap();
    for (backup, _) in &series {
        fixture.delete(&backup.info.id).unwrap();
    }
    fixture.prune_a_day_later().unwrap();
    assert!(fixture.prune_a_day_later().unwrap() > 0);
    fixture.assert_healthy();
    fixture.assert_restic_restores(&last, &[&disk]);
    fixture.assert_restic_check_passes();

    let store = &fixture.repository.store;
    let pack = fixture.live_packs().into_iter().max_by_key(|pack| pack.pack_size()).unwrap();
    for offset in [pack.pack_size() - 1, pack.pack_size() + 1] {
        assert!(store.read_range(FileType::Pack, &pack.id, offset, 100).unwrap_err().is_damage());
    }
    store.remove(FileType::Pack, &pack.id).unwrap();
    assert_eq!(fixture.verify().damaged_backups, [last.info.id.as_str()]);
    fixture.assert_restores(&fixture.backup(&mut disk, Some(&last)), &disk);
}

/// Handles each connection on its own thread. Returns the port and the number of connections.
fn serve(handle: impl Fn(usize, TcpStream) + Send + Sync + 'static) -> (u16, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (port, handle) = (listener.local_addr().unwrap().port(), Arc::new(handle));
    let connections = Arc::new(AtomicUsize::new(0));
    let counter = connections.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let (handle, number) = (handle.clone(), counter.fetch_add(1, Ordering::SeqCst));
            std::thread::spawn(move || handle(number, stream));
        }
    });
    (port, connections)
}

/// Reads the head of a request without a body, and sends a response.
fn respond(stream: &mut (impl Read + Write), status: &str, body: &str) {
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") && stream.read_exact(&mut byte).is_ok() {
        head.push(byte[0]);
    }
    let headers = "Connection: close\r\nETag: \"1\"\r\nLast-Modified: Thu, 01 Jan 2026 00:00:00 GMT";
    let _ = write!(stream, "HTTP/1.1 {status}\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
}

fn connect(location: &S3Location, inactivity_timeout: Duration) -> S3Store {
    S3Store::connect(
        location,
        RequestLimits { inactivity_timeout, retries: 1, ..RequestLimits::DEFAULT },
        None,
        Default::default(),
    )
    .unwrap()
}

fn read_config(location: &S3Location) -> Result<bytes::Bytes, Failure> {
    let store = connect(location, RequestLimits::DEFAULT.inactivity_timeout);
    store.read(FileType::Config, &Id::default()).map_err(|error| error.into_failure("test"))
}

fn local(port: u16) -> S3Location {
    location(format!("http://127.0.0.1:{port}/vault"))
}

#[test]
fn a_stalled_server_causes_a_timeout() {
    for prefix in ["", "HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\npartial body"] {
        let (port, _) = serve(move |_, mut stream| {
            let _ = stream.read(&mut [0; 4096]);
            let _ = stream.write_all(prefix.as_bytes());
            loop {
                std::thread::park();
            }
        });
        let store = connect(&local(port), Duration::from_millis(200));
        let download = store.read(FileType::Config, &Id::default()).map(drop);
        let upload = store.write(FileType::Pack, &Id::default(), vec![vec![0; 16 << 20].into()]);
        for result in [download, upload] {
            assert_fails(result.map_err(|error| error.into_failure("test")), FailureKind::Unreachable, "timeout");
        }
    }
}

#[test]
fn a_stalled_delete_is_retried() {
    let (port, _) = serve(|number, mut stream| match number {
        0 => drop(stream.read_to_end(&mut Vec::new())),
        _ => respond(&mut stream, "204 No Content", ""),
    });
    connect(&local(port), Duration::from_secs(3)).remove(FileType::Pack, &Id::default()).unwrap();
}

#[test]
fn server_errors_are_retried_a_bounded_number_of_times() {
    let (port, _) =
        serve(|number, mut stream| respond(&mut stream, if number == 0 { "503 Busy" } else { "200 OK" }, "x"));
    assert_eq!(read_config(&local(port)).unwrap(), "x");

    let (port, connections) = serve(|_, mut stream| respond(&mut stream, "500 Error", "<Code>InternalError</Code>"));
    assert_fails(read_config(&local(port)), FailureKind::Unreachable, "HTTP 500 InternalError");
    assert_eq!(connections.load(Ordering::SeqCst), 2);

    let (port, _) = serve(|_, mut stream| respond(&mut stream, "507 Full", ""));
    assert_fails(read_config(&local(port)), FailureKind::Full, "bucket is full");
}

#[test]
fn each_page_of_a_long_listing_reports_progress() {
    let host = Host::default();
    let (progress, observed) = (host.progress.clone(), host.progress.clone());
    let (port, _) = serve(move |page, mut stream| {
        assert_eq!(observed.lock().unwrap().len(), page);
        let fields = "<Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified>";
        let object = |number| format!("<Contents><Key>snapshots/{page}{number:063}</Key>{fields}</Contents>");
        let objects: String = (0..1000).map(object).collect();
        let token = if page < 2 { "<NextContinuationToken>next</NextContinuationToken>" } else { "" };
        respond(&mut stream, "200 OK", &format!("<ListBucketResult>{objects}{token}</ListBucketResult>"));
    });
    let store = Arc::new(connect(&local(port), RequestLimits::DEFAULT.inactivity_timeout));
    assert_eq!(ProgressReporter::new(Arc::new(host), store).list(FileType::Snapshot).unwrap().len(), 3000);
    assert_eq!(progress.lock().unwrap().len(), 4);
}

#[test]
fn an_archived_object_is_not_blamed_on_the_credentials() {
    let (port, _) = serve(|_, mut stream| respond(&mut stream, "403 Forbidden", "<Code>InvalidObjectState</Code>"));
    assert_fails(read_config(&local(port)), FailureKind::Unreachable, "archive storage class");
}

#[test]
fn a_redirect_is_not_followed() {
    let (target, target_connections) = serve(|_, mut stream| respond(&mut stream, "200 OK", "x"));
    let status = format!("307 Temporary Redirect\r\nLocation: http://127.0.0.1:{target}/vault/config");
    let (port, _) = serve(move |_, mut stream| respond(&mut stream, &status, ""));
    assert_fails(read_config(&local(port)), FailureKind::Unreachable, "another endpoint");
    assert_eq!(target_connections.load(Ordering::SeqCst), 0);
}

#[test]
fn only_a_trusted_certificate_is_accepted() {
    let [own, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = Arc::new(config.with_single_cert(vec![own.cert.der().clone()], key.into()).unwrap());
    let (port, _) = serve(move |_, stream| {
        let connection = rustls::ServerConnection::new(config.clone()).unwrap();
        respond(&mut rustls::StreamOwned::new(connection, stream), "200 OK", "x");
    });
    let trusting = |ca| S3Location { ca, ..location(format!("https://127.0.0.1:{port}/vault")) };
    assert_eq!(read_config(&trusting(Some(own.cert.pem()))).unwrap(), "x");
    for ca in [None, Some(other.cert.pem())] {
        assert_fails(read_config(&trusting(ca)), FailureKind::Unreachable, "certificate is not trusted");
    }
    let (plain, _) = serve(|_, mut stream| {
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").unwrap();
        let _ = stream.read_to_end(&mut Vec::new());
    });
    assert_fails(
        read_config(&location(format!("https://127.0.0.1:{plain}/vault"))),
        FailureKind::Unreachable,
        "not use TLS",
    );
    let invalid = access(Location::S3(trusting(Some("no certificate".into()))));
    assert_fails(request(&invalid, Operation::Probe), FailureKind::Other, "PEM");
}

#[test]
fn a_malformed_url_is_rejected_without_being_quoted() {
    let (port, connections) = serve(|_, _| {});
    let host = format!("127.0.0.1:{port}");
    for url in [format!("http://user:{KEY}@{host}/vault"), format!("http://{host}/"), format!("ftp://{host}/vault")] {
        assert_fails(request(&access(Location::S3(location(url))), Operation::Probe), FailureKind::Other, "S3 URL");
    }
    assert_eq!(connections.load(Ordering::SeqCst), 0);
}

#[test]
fn interactive_operations_report_a_failing_server_before_hostd_times_out() {
    let (failing, _) = serve(|_, mut stream| {
        std::thread::sleep(Duration::from_secs(2));
        respond(&mut stream, "503 Busy", "");
    });
    // A socket that is bound but does not listen refuses connections, and keeps its port reserved.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let refusing = socket.local_addr().unwrap().port();
    let (show, delete) = (Operation::Show { backup: "0".into() }, Operation::Delete { backups: vec!["0".into()] });
    let start = Instant::now();
    std::thread::scope(|scope| {
        for operation in [Operation::Probe, Operation::Create, Operation::List, Operation::SiteList, show, delete] {
            for (port, text) in [(failing, "HTTP 503"), (refusing, "Connection refused")] {
                let (access, operation) = (access(Location::S3(local(port))), operation.clone());
                scope.spawn(move || assert_fails(request(&access, operation), FailureKind::Unreachable, text));
            }
        }
    });
    assert!(start.elapsed() < Duration::from_secs(17), "{:?}", start.elapsed());
}

#[test]
fn long_operations_retry_a_slow_upload_but_fail_before_hostd_times_out() {
    let RequestLimits { retry_timeout, inactivity_timeout, .. } = RequestLimits::DEFAULT;
    assert!(retry_timeout >= Duration::from_mins(10));
    assert!(retry_timeout + inactivity_timeout < Duration::from_mins(14));
}

#[test]
fn an_upload_has_the_checksum_that_object_lock_requires() {
    let (port, _) = serve(|_, mut stream| {
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\nabc") {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            request.push(byte[0]);
        }
        let header = "x-amz-checksum-sha256: ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=";
        let status = if String::from_utf8_lossy(&request).contains(header) { "200 OK" } else { "400 Bad Request" };
        write!(stream, "HTTP/1.1 {status}\r\nETag: \"1\"\r\nContent-Length: 0\r\n\r\n").unwrap();
    });
    let store = connect(&local(port), RequestLimits::DEFAULT.inactivity_timeout);
    store.write(FileType::Pack, &Id::default(), vec!["abc".into()]).unwrap();
}

#[test]
fn requests_go_to_the_proxy_and_not_to_the_server() {
    let (server, direct_connections) = serve(|_, mut stream| respond(&mut stream, "200 OK", "x"));
    let (proxy, _) = serve(move |_, mut stream| {
        let mut start = [0; 64];
        let length = stream.peek(&mut start).unwrap();
        let is_for_server =
            start[..length].starts_with(format!("GET http://127.0.0.1:{server}/vault/config ").as_bytes());
        respond(&mut stream, if is_for_server { "200 OK" } else { "400 Bad Request" }, "x");
    });
    let settings = TransferSettings { proxy: Some(format!("http://127.0.0.1:{proxy}")), bytes_per_second: None };
    let location = Location::Configured(Box::new(Location::S3(local(server))), settings);
    assert_eq!(request(&access(location), Operation::Probe), Ok(Response::Probed { exists: true }));
    assert_eq!(direct_connections.load(Ordering::SeqCst), 0);
}

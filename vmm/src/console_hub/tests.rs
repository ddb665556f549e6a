//! Tests of console scrollback, slow clients, input focus and log rotation.

use super::*;
use crate::sync::locked;

fn read_all(client: &ConsoleClient) -> Vec<u8> {
    let mut all = Vec::new();
    let mut buffer = [0; 1000];
    while let ClientRead::Bytes(n) = client.read(&mut buffer) {
        all.extend_from_slice(&buffer[..n]);
    }
    all
}

#[test]
fn late_client_gets_scrollback_then_new_output() {
    let hub = ConsoleHub::new();
    let serial = hub.add_device().unwrap();
    for line in 0..20_000 {
        serial.write(format!("line {line}\n").as_bytes());
    }
    let client = hub.attach().unwrap();
    serial.write(b"after\n");
    let seen = read_all(&client);
    assert_eq!(seen.len(), SCROLLBACK_BYTES + b"after\n".len());
    assert!(seen.ends_with(b"line 19999\nafter\n"));
}

#[test]
fn slow_client_gets_a_drop_count_and_resumes_at_a_line_start() {
    let hub = ConsoleHub::new();
    let serial = hub.add_device().unwrap();
    let slow = hub.attach().unwrap();
    let fast = hub.attach().unwrap();
    let line = |number: usize| format!("line {number:05}\n");
    let lines = 3 * CLIENT_BUFFER_BYTES / line(0).len();
    for number in 0..lines {
        serial.write(line(number).as_bytes());
        assert_eq!(read_all(&fast), line(number).as_bytes());
    }
    let ClientRead::Dropped(missed) = slow.read(&mut [0; 10]) else { panic!("expected dropped output") };
    let remaining = read_all(&slow);
    assert_eq!(missed as usize + remaining.len(), lines * line(0).len());
    assert!(remaining.len() > SCROLLBACK_BYTES - line(0).len(), "the newest output is kept");
    assert!(remaining.starts_with(line(lines - remaining.len() / line(0).len()).as_bytes()));
    assert_eq!(hub.output_and_dropped_bytes().1, missed);

    serial.write(b"after\n");
    assert_eq!(read_all(&slow), b"after\n");
}

#[test]
fn stalled_client_recovers_under_continuous_output() {
    let hub = ConsoleHub::new();
    let serial = hub.add_device().unwrap();
    let client = hub.attach().unwrap();
    let (mut near, far) = UnixStream::pair().unwrap();
    let server = std::thread::spawn(move || serve_client(&client, far));
    // Write until the socket and the client buffer overflow.
    while hub.output_and_dropped_bytes().1 == 0 {
        serial.write(&[b'x'; 1000]);
    }
    serial.write(b"\nlogin: ");
    let mut seen = Vec::new();
    while !seen.ends_with(b"\nlogin: ") {
        let mut buffer = [0; 4096];
        let n = near.read(&mut buffer).unwrap();
        assert!(n > 0, "the console was closed");
        seen.extend_from_slice(&buffer[..n]);
    }
    let notice = format!("[{} bytes of console output left out: slow reader]", hub.output_and_dropped_bytes().1);
    assert!(seen.windows(notice.len()).any(|part| part == notice.as_bytes()), "{notice}");
    drop(near);
    server.join().unwrap().unwrap();
}

#[test]
fn input_reaches_the_device_in_focus_and_is_bounded() {
    let hub = ConsoleHub::new();
    let (serial, virtio) = (hub.add_device().unwrap(), hub.add_device().unwrap());
    let client = hub.attach().unwrap();
    let mut buffer = [0; 8];
    assert_eq!(client.send_input(b"ls\n"), 3);
    assert_eq!(serial.read(&mut buffer), 3);
    assert_eq!(&buffer[..3], b"ls\n");

    hub.route_input_to(&virtio);
    assert_eq!(client.send_input(&vec![b'y'; 2 * INPUT_QUEUE_BYTES]), INPUT_QUEUE_BYTES);
    assert_eq!(client.send_input(b"z"), 0);
    assert_eq!(serial.read(&mut buffer), 0);
    assert_eq!(virtio.read(&mut buffer), 8);
    assert!(virtio.notifier().clear());

    drop(virtio);
    assert_eq!(client.send_input(b"z"), 1);
    assert_eq!(serial.read(&mut buffer), 1);
}

#[test]
fn last_console_argument_selects_the_input_device() {
    for (cmdline, is_virtio) in [
        ("", false),
        ("quiet console=ttyS0", false),
        ("console=ttyS0,115200 console=hvc0 quiet", true),
        ("console=hvc0 console=ttyS0", false),
        ("noconsole=hvc0", false),
    ] {
        assert_eq!(is_primary_console_virtio(cmdline), is_virtio, "{cmdline}");
    }
}

#[test]
fn seventeenth_client_is_rejected_until_one_leaves() {
    let hub = ConsoleHub::new();
    let mut clients: Vec<_> = (0..MAX_CLIENTS).map(|_| hub.attach().unwrap()).collect();
    assert!(matches!(hub.attach(), Err(ConsoleError::TooManyClients)));
    clients.pop();
    hub.attach().unwrap();
}

#[test]
fn the_log_holds_everything_and_rotates() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("console.log");
    let hub = ConsoleHub::with_log(&path).unwrap();
    let serial = hub.add_device().unwrap();
    let chunk = vec![b'.'; LOG_BUFFER_BYTES / 2];
    let mut written = 0;
    while written <= LOG_ROTATE_BYTES {
        serial.write(&chunk);
        written += chunk.len() as u64;
        // The log buffer is smaller than the total written, so wait until it has drained.
        while !locked(&hub.shared.log).bytes.is_empty() {
            std::thread::yield_now();
        }
    }
    drop(hub);
    let old = std::fs::metadata(dir.path().join("console.log.1")).unwrap();
    let new = std::fs::metadata(&path).unwrap();
    assert_eq!(old.len() + new.len(), written);
    assert!(old.len() <= LOG_ROTATE_BYTES);
}

#[test]
fn flushing_waits_for_a_slow_log_and_times_out_on_a_hung_one() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("console.log");
    assert!(std::process::Command::new("mkfifo").arg(&path).status().unwrap().success());
    let mut pipe = std::fs::OpenOptions::new().read(true).write(true).open(&path).unwrap();
    let hub = ConsoleHub::with_log(&path).unwrap();
    // More than the pipe holds, so the log thread blocks until the test reads.
    let output = vec![b'.'; LOG_BUFFER_BYTES];
    hub.add_device().unwrap().write(&output);
    let flushed_while_hung = hub.flush_log(Duration::from_millis(20));
    let mut logged = vec![0; output.len()];
    pipe.read_exact(&mut logged).unwrap();
    assert!(!flushed_while_hung);
    assert!(hub.flush_log(Duration::from_secs(60)));
    assert_eq!(logged, output);
}

#[test]
fn a_socket_client_talks_both_ways_and_hangs_up() {
    let hub = ConsoleHub::new();
    let serial = hub.add_device().unwrap();
    serial.write(b"login: ");
    let client = hub.attach().unwrap();
    let (mut near, far) = UnixStream::pair().unwrap();
    let server = std::thread::spawn(move || serve_client(&client, far));

    let mut prompt = [0; 7];
    near.read_exact(&mut prompt).unwrap();
    assert_eq!(&prompt, b"login: ");
    near.write_all(b"root\n").unwrap();
    let mut typed = Vec::new();
    while typed.len() < 5 {
        serial.notifier().wait(None);
        let mut buffer = [0; 8];
        let n = serial.read(&mut buffer);
        typed.extend_from_slice(&buffer[..n]);
    }
    assert_eq!(typed, b"root\n");
    drop(near);
    server.join().unwrap().unwrap();
}

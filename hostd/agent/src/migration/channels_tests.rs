//! Tests that the output equals the input, in order, or that there is an error.

use proptest::prelude::*;
use tokio::io::{DuplexStream, duplex};

use super::*;

/// Both ends of `count` channels with small buffers, to cause backpressure.
fn channels(count: usize) -> (Vec<DuplexStream>, Vec<DuplexStream>) {
    (0..count).map(|nth| duplex(700 * (nth + 1))).unzip()
}

fn run<T>(what: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    // The clock is paused, so this timeout fires immediately on a deadlock.
    let in_time = async { tokio::time::timeout(std::time::Duration::from_secs(3600), what).await };
    runtime.block_on(in_time).expect("no deadlock")
}

fn some_bytes(length: usize) -> Vec<u8> {
    (0..length).map(|at| ((at / 7) ^ at) as u8).collect()
}

/// Encodes arbitrary records from their numbers and lengths, with an optional end marker.
fn written(records: &[(u64, usize)], end: Option<u64>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for (number, length) in records {
        bytes.extend(head(*number, *length));
        bytes.extend(vec![*number as u8; (*length).min(RECORD_BYTES)]);
    }
    bytes.extend(end.map(|records| head(records, 0)).into_iter().flatten());
    bytes
}

/// The output and result of `gather` for channels with these contents.
fn gathered(channels: Vec<Vec<u8>>) -> (Vec<u8>, Result<(), String>) {
    let mut output = Vec::new();
    let channels: Vec<_> = channels.into_iter().map(io::Cursor::new).collect();
    let result = run(gather(channels, &mut output)).map_err(|error| error.to_string());
    (output, result)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn what_goes_in_comes_out_in_its_order(length in 0usize..600_000, piece in 500usize..40_000, count in 1usize..6) {
        let sent = some_bytes(length);
        let (near, far) = channels(count);
        let mut got = Vec::new();
        run(async {
            // Small pieces produce more records than the window holds.
            let (mut give, input) = duplex(piece);
            let giving = async {
                give.write_all(&sent).await.unwrap();
                drop(give);
            };
            let (_, out, came) = tokio::join!(giving, scatter(input, near), gather(far, &mut got));
            out.unwrap();
            came.unwrap();
        });
        prop_assert!(got == sent);
    }

    /// Wherever one channel is cut, the receiver gets an error and only a prefix of the data.
    #[test]
    fn a_channel_that_is_cut_is_an_error_and_what_came_before_is_right(cut in 0u64..600_000, count in 1usize..4) {
        let sent = some_bytes(1 << 20);
        let (near, mut far) = channels(count);
        let (last, mut got) = (far.pop().unwrap(), Vec::new());
        let (result, whole) = run(async {
            let (spare, short) = duplex(1000);
            far.push(spare);
            let cutter = tokio::spawn(async move {
                let (mut last, mut short) = (last, short);
                copy(&mut (&mut last).take(cut), &mut short).await.is_ok() && last.read(&mut [0]).await.is_ok_and(|more| more == 0)
            });
            let (_, came) = tokio::join!(scatter(&sent[..], near), gather(far, &mut got));
            // A channel that carried less than `cut` bytes was not cut.
            (came, cutter.await.unwrap())
        });
        prop_assert_eq!(&got[..], &sent[..got.len()]);
        prop_assert_eq!(result.is_ok(), whole);
        prop_assert!(!whole || got == sent);
    }
}

#[test]
fn untrusted_input_is_bounded_and_validated() {
    let good = || written(&[(0, 3), (2, 1)], Some(3));
    let (output, result) = gathered(vec![good(), written(&[(1, 2)], Some(3))]);
    assert_eq!((output, result), (vec![0, 0, 0, 1, 1, 2], Ok(())));
    for (channels, why) in [
        (vec![good(), written(&[], Some(3))], "received 1 records in order"),
        (vec![good(), written(&[(1, 2)], Some(2))], "some are missing"),
        (vec![good(), written(&[(1, 2)], None)], "closed before record 2"),
        (vec![], "needs a channel"),
        (vec![good(), written(&[(1, 2), (2, 1)], Some(3))], "received record 2 twice"),
        (vec![good(), written(&[(1, 2), (0, 1)], Some(3))], "record 0 is out of order; expected at least 2"),
        (vec![written(&[(0, RECORD_BYTES + 1)], Some(1))], "the limit is"),
        (vec![written(&[(0, usize::from(u16::MAX) << 16)], Some(1))], "the limit is"),
    ] {
        let (_, result) = gathered(channels);
        let error = result.unwrap_err();
        assert!(error.contains(why), "{error}, not {why}");
    }
}

#[test]
fn a_fast_channel_is_blocked_at_the_window_until_the_others_catch_up() {
    let (mut ahead, first) = duplex(100);
    let (mut behind, second) = duplex(100);
    // Larger than a channel's buffer.
    let record = |number| written(&[(number, 1000)], None);
    let mut output = Vec::new();
    run(async {
        let sending = async {
            ahead.write_all(&record(WINDOW - 1)).await.unwrap();
            // The clock is paused: time passes when nothing else can happen.
            let early = record(WINDOW);
            let mut beyond = Box::pin(ahead.write_all(&early));
            let soon = std::time::Duration::from_secs(1);
            assert!(tokio::time::timeout(soon, &mut beyond).await.is_err(), "it is beyond the window");
            for number in 0..WINDOW - 1 {
                behind.write_all(&record(number)).await.unwrap();
            }
            beyond.await.unwrap();
            for channel in [&mut ahead, &mut behind] {
                channel.write_all(&head(WINDOW + 1, 0)).await.unwrap();
            }
        };
        tokio::join!(sending, gather(vec![first, second], &mut output)).1.unwrap();
    });
    let order: Vec<u8> = output.chunks(1000).map(|record| record[0]).collect();
    assert_eq!(order, (0..=WINDOW as u8).collect::<Vec<u8>>());
}

#[test]
fn an_early_close_ends_an_idle_stream() {
    let (near, far) = channels(2);
    let (_keeps_quiet, input) = duplex(1);
    let ended = run(async {
        let sending = scatter(input, near);
        let hang_up = async {
            tokio::task::yield_now().await;
            drop(far);
        };
        tokio::join!(sending, hang_up).0
    });
    assert!(ended.unwrap_err().to_string().contains("closed the connection"));
}

#[test]
fn a_source_error_sends_no_end_marker() {
    struct Breaks(usize);
    impl AsyncRead for Breaks {
        fn poll_read(
            mut self: std::pin::Pin<&mut Self>,
            _: &mut std::task::Context<'_>,
            buffer: &mut tokio::io::ReadBuf<'_>,
        ) -> std::task::Poll<io::Result<()>> {
            self.0 += 1;
            if self.0 > 3 {
                return std::task::Poll::Ready(Err(ErrorKind::ConnectionReset.into()));
            }
            buffer.put_slice(b"some");
            std::task::Poll::Ready(Ok(()))
        }
    }
    let (near, far) = channels(2);
    let mut output = Vec::new();
    let (sent, came) = run(async { tokio::join!(scatter(Breaks(0), near), gather(far, &mut output)) });
    assert_eq!(sent.unwrap_err().kind(), ErrorKind::ConnectionReset);
    assert_eq!(came.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    assert!(b"somesomesome".starts_with(&output[..]));
}

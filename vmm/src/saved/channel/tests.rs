use std::io::{BufRead, Write};
use std::net::{Shutdown, TcpListener};
use std::sync::Arc;
use std::thread::JoinHandle;

use rand::{Rng, SeedableRng};
use vm_memory::{Bytes, GuestAddress, GuestMemoryBackend};

use super::record::{RecordWriter, read_all};
use super::tls::TlsStream;
use super::*;
use crate::error::chain;
use crate::machine::layout::Layout;
use crate::memory::GuestMemory;
use crate::saved::dirty::PageSet;
use crate::saved::memory::ZeroPages;
use crate::saved::round::CopyRound;

const MEMORY_BYTES: usize = 16 << 20;

fn memory() -> GuestMemory {
    crate::memory::allocate(&Layout::new(MEMORY_BYTES as u64, MEMORY_BYTES as u64), None).unwrap()
}

fn contents(memory: &GuestMemory) -> Vec<u8> {
    let mut all = vec![0; MEMORY_BYTES];
    memory.read_slice(&mut all, GuestAddress(0)).unwrap();
    all
}

/// The source's and the destination's ends of `count` channels.
fn connect(count: usize) -> (Vec<Channel>, Vec<Channel>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (source, target) = (Identity::generate().unwrap(), Identity::generate().unwrap());
    let pair = |_| {
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let far = listener.accept().unwrap().0;
        (
            Channel { socket: near, identity: source.clone(), peer_key: target.public_key() },
            Channel { socket: far, identity: target.clone(), peer_key: source.public_key() },
        )
    };
    (0..count).map(pair).unzip()
}

fn start(channels: Vec<Channel>, compression: Compression, limit: Option<u64>) -> Senders {
    Senders::start(OutgoingChannels { channels, compression }, limit).unwrap()
}

fn send(senders: &mut Senders, round: CopyRound) -> Result<u64, ChannelError> {
    let mut last = 0;
    let step = |done, _| {
        last = done;
        Ok::<_, ChannelError>(())
    };
    senders.send(&Arc::new(round), step).map(|()| last)
}

/// The thread returns the number of bytes received.
fn receive_into(memory: &GuestMemory, channels: Vec<Channel>) -> JoinHandle<Result<u64, ChannelError>> {
    let memory = memory.clone();
    std::thread::spawn(move || {
        let mut last = 0;
        let step = |bytes| {
            last = bytes;
            Ok::<_, ChannelError>(())
        };
        receive(channels, &memory, step).map(|()| last)
    })
}

#[test]
fn the_last_copy_of_each_page_wins_with_any_channel_count_and_compression() {
    let mut bytes_sent = Vec::new();
    for (count, compression) in [(1, Compression::None), (3, Compression::None), (3, Compression::Zstd)] {
        let (source, target) = (memory(), memory());
        let (near, far) = connect(count);
        let receiver = receive_into(&target, far);
        let mut senders = start(near, compression, None);
        // Each run crosses the boundary between two stripes.
        let starts = [510, 1022, 2558, 3582];
        let mut random = rand::rngs::StdRng::seed_from_u64(1);
        for round in 0..3 {
            let mut set = PageSet::full(source.iter().next().unwrap());
            set.bits.fill(0);
            for (nth, page) in starts.into_iter().enumerate() {
                let mut data = vec![0; 4 << 12];
                match (round + nth) % 3 {
                    0 => random.fill_bytes(&mut data),
                    1 => data.iter_mut().zip(0..).for_each(|(byte, at)| *byte = (at % 7 + round) as u8),
                    _ => {}
                }
                source.write_slice(&data, GuestAddress(page << 12)).unwrap();
                (page..page + 4).for_each(|page| set.bits[page as usize / 64] |= 1 << (page % 64));
            }
            match round {
                0 => assert_eq!(send(&mut senders, CopyRound::all(&source)).unwrap(), 4096),
                _ => assert_eq!(send(&mut senders, CopyRound::new(&source, vec![set], ZeroPages::Send)).unwrap(), 16),
            }
        }
        senders.end(|| Ok::<_, ChannelError>(())).unwrap();
        let sent = senders.sent();
        drop(senders);
        assert_eq!((sent.pages, sent.bytes), (32, receiver.join().unwrap().unwrap()));
        assert!(contents(&target) == contents(&source), "{count} channels, {compression:?}");
        bytes_sent.push(sent.bytes);
    }
    assert!(bytes_sent[2] < bytes_sent[1] * 6 / 10, "half of the pages are compressible: {bytes_sent:?}");
}

#[test]
fn each_end_rejects_a_key_that_is_not_the_pinned_one() {
    for source_expects_another in [true, false] {
        let (mut near, mut far) = connect(1);
        let (mut source, mut target) = (near.remove(0), far.remove(0));
        let end = if source_expects_another { &mut source } else { &mut target };
        end.peer_key = Identity::generate().unwrap().public_key();
        let source = std::thread::spawn(|| {
            let mut stream = TlsStream::accept(source)?;
            stream.write_all(b"memory").and_then(|()| stream.flush())
        });
        let received = TlsStream::connect(target).and_then(|mut stream| stream.fill_buf().map(<[u8]>::to_vec));
        let errors = [source.join().unwrap().unwrap_err(), received.unwrap_err()];
        let rejection = errors[usize::from(!source_expects_another)].to_string();
        assert!(rejection.contains("invalid peer certificate"), "{errors:?}");
    }
}

#[test]
fn one_channel_without_its_end_record_fails_the_transfer() {
    let (near, far) = connect(2);
    let receiver = receive_into(&memory(), far);
    let streams: Vec<_> = near.into_iter().map(|channel| TlsStream::accept(channel).unwrap()).collect();
    for (number, stream) in streams.into_iter().enumerate() {
        let mut records = RecordWriter::new(stream, Compression::None);
        records.pages(0, &[1; 4096]).unwrap();
        if number == 0 {
            records.end().unwrap();
        }
        records.flush().unwrap();
    }
    let error = chain(&receiver.join().unwrap().unwrap_err());
    assert!(error.starts_with("migration channel 1 failed: the other host closed the connection"), "{error}");
}

#[test]
fn a_broken_channel_fails_the_round_while_another_is_blocked() {
    let (near, far) = connect(2);
    far[1].socket.shutdown(Shutdown::Both).unwrap();
    let mut senders = start(near, Compression::None, None);
    let error = chain(&send(&mut senders, CopyRound::all(&memory())).unwrap_err());
    assert!(error.starts_with("migration channel 1 failed"), "{error}");
}

#[test]
fn cancellation_ends_senders_that_wait_for_the_bandwidth_limit() {
    let source = memory();
    source.write_slice(&vec![1; 4 << 20], GuestAddress(0)).unwrap();
    let (near, far) = connect(2);
    let receiver = receive_into(&memory(), far);
    // The first record uses up the budget of three days.
    let mut senders = start(near, Compression::None, Some(1));
    let cancel =
        |_, sent: SendTotals| if sent.pages < 3 * 64 { Ok(()) } else { Err(ChannelError::Stalled { seconds: 0 }) };
    let result = senders.send(&Arc::new(CopyRound::all(&source)), cancel);
    assert!(matches!(result, Err(ChannelError::Stalled { seconds: 0 })), "{result:?}");
    assert_eq!(senders.sent().pages, 3 * 64, "one record is paid, and one of each channel is not");
    drop(senders);
    assert!(receiver.join().unwrap().is_err());
}

#[test]
fn invalid_records_are_rejected() {
    let head = |kind: u32, pages: u32, address: u64| {
        [&kind.to_le_bytes()[..], &pages.to_le_bytes(), &address.to_le_bytes()].concat()
    };
    let target = memory();
    let read = |bytes: &[u8]| read_all(&mut &[bytes, &head(4, 0, 0)].concat()[..], &target, |_| ());
    let last = MEMORY_BYTES as u64 - 4096;
    read(&head(2, 1, last)).unwrap();
    for kind in 1..=3 {
        for (pages, address) in [(0, 0), (65, 0), (u32::MAX, 0), (1, 1), (2, last), (1, u64::MAX - 4095)] {
            assert!(
                matches!(read(&head(kind, pages, address)), Err(ChannelFailure::Record { .. })),
                "{pages} {address}"
            );
        }
    }
    for bytes in [head(0, 1, 0), head(5, 1, 0), head(4, 1, 0)] {
        assert!(matches!(read(&bytes), Err(ChannelFailure::Record { .. })));
    }
    assert!(matches!(read(&head(1, 1, 0)), Err(ChannelFailure::Closed)));

    let mut compressed = Vec::new();
    RecordWriter::new(&mut compressed, Compression::Zstd).pages(0, &[7; 8192]).unwrap();
    read(&compressed).unwrap();
    // Fewer and more pages than the frame holds, a huge length, another checksum, and a damaged frame.
    for (offset, value) in [(4, 1), (4, 3), (19, 0xff), (20, !compressed[20]), (28, 0)] {
        let mut damaged = compressed.clone();
        damaged[offset] = value;
        assert!(matches!(read(&damaged), Err(ChannelFailure::Compressed { address: 0 })), "byte {offset}");
    }
}

/// The encoder and the decoder are different libraries, and hosts of release 0.3 have the same decoder.
#[test]
fn pages_of_any_length_and_redundancy_survive_compression() {
    use rand::{RngExt, SeedableRng};
    let (target, mut random) = (memory(), rand::rngs::StdRng::seed_from_u64(74));
    let mut stream = Vec::new();
    let mut writer = RecordWriter::new(&mut stream, Compression::Zstd);
    let mut written = Vec::new();
    for (pages, redundancy) in [1, 2, 31, 32, 33, 64].into_iter().flat_map(|it| [0.0, 0.5, 0.95, 1.0].map(|r| (it, r)))
    {
        let mut data = vec![random.random::<u8>()];
        while data.len() < pages * 4096 {
            let (start, length) = (random.random_range(0..data.len()), random.random_range(1..300));
            match random.random_bool(redundancy) {
                true => data.extend_from_within(start..data.len().min(start + length)),
                false => data.extend((0..length).map(|_| random.random::<u8>())),
            }
        }
        data.truncate(pages * 4096);
        let bytes = writer.pages(0, &data).unwrap() as usize;
        assert!(bytes <= data.len() + 16, "{pages} pages grew to {bytes} bytes");
        assert!(redundancy < 0.9 || bytes < data.len() / 2, "{pages} pages shrank only to {bytes} bytes");
        writer.end().unwrap();
        written.push(data);
    }
    let mut input = &stream[..];
    for data in written {
        read_all(&mut input, &target, |_| ()).unwrap();
        let mut received = vec![0; data.len()];
        target.read_slice(&mut received, GuestAddress(0)).unwrap();
        assert!(received == data, "{} bytes differ", data.len());
    }
}

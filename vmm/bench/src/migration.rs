//! The migration cases. Each copies guest memory over loopback TCP into fresh memory, and counts one request per MiB.
//! The CPU time is that of both ends.

use std::cell::RefCell;
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, ensure};
use vm_memory::{GuestMemoryBackend, GuestMemoryRegion};
use vmm::machine::layout::Layout;
use vmm::memory::{GuestMemory, GuestRegion, allocate};
use vmm::saved::channel::tls::{Identity, TlsStream};
use vmm::saved::channel::{Channel, ChannelError, OutgoingChannels, Senders, receive};
use vmm::saved::memory::{put_pages, send_all};
use vmm::saved::payload::{Payload, PayloadKind};
use vmm::saved::round::CopyRound;
use vmm::saved::stream::{Item, SaveStreamReader, SaveStreamWriter};
use vmm_control::channel::Compression;

use crate::case::{Case, Contender};
use crate::sample::{DeviceThreads, Recorder, Sample};

const HUGE_PAGE_BYTES: usize = 2 << 20;

/// A saved guest, for its header.
const SAVED_STATE_FIXTURE: &[u8] = include_bytes!("../../tests/fixtures/saved/format-2.saved");
/// The size of hostd's relay records.
const RELAY_BUFFER_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, PartialEq)]
enum Content {
    Random,
    /// Random, in one of every 16 huge pages. The others are never touched.
    Sparse,
    /// Repeated copies of this binary. An eighth of the size, because compression is slow.
    Code,
}

#[derive(Clone, Copy)]
enum Transport {
    /// The VMM's sender and receiver threads.
    Direct(usize, Compression),
    /// The VMM's main stream, with a thread in place of each hostd that copies between a Unix socket and TLS.
    Relay,
    /// All bytes of memory through one TLS stream, with the VMM's TLS settings and buffering.
    Tls,
}

/// The source memory of the running case. It is kept between runs, because filling it takes longer than a run.
type SourceCache = Rc<RefCell<Option<(Content, GuestMemory)>>>;

pub(crate) fn cases(bytes: u64) -> Vec<Case> {
    use Transport::{Direct, Relay, Tls};
    let (one_channel, two_channels) = (Direct(1, Compression::None), Direct(2, Compression::None));
    let cases = [
        ("migration-1-channel", Content::Random, one_channel, &[("tls", Tls), ("relay", Relay)][..]),
        ("migration-2-channels", Content::Random, two_channels, &[("tls", Tls)]),
        ("migration-sparse", Content::Sparse, one_channel, &[("tls", Tls)]),
        ("migration-zstd", Content::Code, Direct(1, Compression::Zstd), &[("tls", Tls)]),
    ];
    let source = SourceCache::default();
    let case = |(name, content, vmm, peers): (&str, Content, Transport, &[(&'static str, Transport)])| {
        let bytes = if content == Content::Code { bytes / 8 } else { bytes };
        let contender = |(name, transport)| {
            let source = Rc::clone(&source);
            Contender::new(name, move |_| measure(&source_memory(&source, content, bytes)?, bytes, transport))
        };
        Case {
            name: name.to_owned(),
            vmm: contender(("vmm", vmm)),
            peers: peers.iter().copied().map(contender).collect(),
        }
    };
    cases.into_iter().map(case).collect()
}

fn source_memory(source: &SourceCache, content: Content, bytes: u64) -> Result<GuestMemory> {
    let mut source = source.borrow_mut();
    let memory = match source.take().filter(|(cached_content, _)| *cached_content == content) {
        Some((_, memory)) => memory,
        None => allocate_filled(content, bytes)?,
    };
    if content == Content::Sparse {
        unmap_zero_pages(&memory)?;
    }
    Ok(source.insert((content, memory)).1.clone())
}

fn allocate_filled(content: Content, bytes: u64) -> Result<GuestMemory> {
    let memory = allocate(&Layout::new(bytes, bytes), None)?;
    let binary = std::fs::read("/proc/self/exe").context("cannot read this binary")?;
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    for region in memory.iter() {
        // SAFETY: the slice covers the region's mapping, which nothing else uses yet.
        let region_bytes = unsafe { std::slice::from_raw_parts_mut(region.as_ptr(), region.len() as usize) };
        if content == Content::Code {
            region_bytes.chunks_mut(binary.len()).for_each(|copy| copy.copy_from_slice(&binary[..copy.len()]));
            continue;
        }
        let huge_pages =
            region_bytes.chunks_mut(HUGE_PAGE_BYTES).step_by(if content == Content::Sparse { 16 } else { 1 });
        for word in huge_pages.flat_map(|huge_page| huge_page.as_chunks_mut::<8>().0) {
            // Marsaglia's xorshift64.
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            word.copy_from_slice(&state.to_le_bytes());
        }
    }
    Ok(memory)
}

fn contents(region: &GuestRegion) -> &[u8] {
    // SAFETY: the slice covers the region's mapping. Callers use it only while no thread writes to the region.
    unsafe { std::slice::from_raw_parts(region.as_ptr(), region.len() as usize) }
}

/// Returns a sparse source to its untouched state, because a run and its verification map the zero page.
fn unmap_zero_pages(memory: &GuestMemory) -> Result<()> {
    for huge_page in memory.iter().flat_map(|region| contents(region).chunks(HUGE_PAGE_BYTES)) {
        if huge_page[..8] == [0; 8] {
            let (start, advice) = (huge_page.as_ptr().cast_mut().cast(), rustix::mm::Advice::LinuxDontNeed);
            // SAFETY: xorshift never returns 0, so the huge page is all zero, and reads as zero afterwards.
            unsafe { rustix::mm::madvise(start, huge_page.len(), advice) }?;
        }
    }
    Ok(())
}

/// Touches and frees as much memory as a run needs. In a VM with free page reporting, the hypervisor would otherwise
/// have to supply a varying part of it during the run, which takes several times as long as the copy.
fn warm_free_memory(bytes: u64) -> Result<()> {
    for region in allocate(&Layout::new(bytes, bytes), None)?.iter() {
        // SAFETY: the range is the region's mapping, which nothing else uses.
        unsafe { region.as_ptr().write_bytes(1, region.len() as usize) };
    }
    Ok(())
}

fn measure(source: &GuestMemory, bytes: u64, transport: Transport) -> Result<Sample> {
    warm_free_memory(bytes)?;
    let target = allocate(&Layout::new(bytes, bytes), None)?;
    let (source_end, target_end) = connect(if let Transport::Direct(count, _) = transport { count } else { 1 })?;
    let mut recorder = Recorder::start(DeviceThreads::Process(nix::unistd::getpid()))?;
    match transport {
        Transport::Direct(_, compression) => {
            transfer_direct(source, &target, OutgoingChannels { channels: source_end, compression }, target_end)
        }
        Transport::Relay => transfer_relayed(source, &target, bytes, handshake(source_end, target_end)?),
        Transport::Tls => transfer_tls(source, &target, handshake(source_end, target_end)?),
    }?;
    (0..bytes >> 20).for_each(|_| recorder.record(None));
    let sample = recorder.finish()?;
    ensure!(source.iter().map(contents).eq(target.iter().map(contents)), "the received memory differs");
    Ok(sample)
}

fn connect(count: usize) -> Result<(Vec<Channel>, Vec<Channel>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let (source, target) = (Identity::generate()?, Identity::generate()?);
    let pair = |_| {
        let socket = TcpStream::connect(listener.local_addr()?)?;
        socket.set_nodelay(true)?;
        let source_end = Channel { socket, identity: source.clone(), peer_key: target.public_key() };
        Ok((
            source_end,
            Channel { socket: listener.accept()?.0, identity: target.clone(), peer_key: source.public_key() },
        ))
    };
    (0..count).map(pair).collect()
}

/// Runs two ends at the same time. Each must own its sockets, so that its failure ends the other.
fn run_concurrently<A: Send, B>(
    sender: impl FnOnce() -> Result<A> + Send,
    receiver: impl FnOnce() -> Result<B>,
) -> Result<(A, B)> {
    std::thread::scope(|scope| {
        let (sent, received) = (scope.spawn(sender), receiver());
        Ok((sent.join().map_err(|_| anyhow!("the sender panicked"))??, received?))
    })
}

fn handshake(mut source_end: Vec<Channel>, mut target_end: Vec<Channel>) -> Result<(TlsStream, TlsStream)> {
    run_concurrently(|| Ok(TlsStream::accept(source_end.remove(0))?), || Ok(TlsStream::connect(target_end.remove(0))?))
}

fn transfer_direct(
    source: &GuestMemory,
    target: &GuestMemory,
    outgoing: OutgoingChannels,
    target_end: Vec<Channel>,
) -> Result<()> {
    let is_compressed = outgoing.compression != Compression::None;
    let send = || {
        let mut senders = Senders::start(outgoing, None)?;
        senders.send(&Arc::new(CopyRound::all(source)), |_, _| Ok::<_, ChannelError>(()))?;
        senders.end(|| Ok::<_, ChannelError>(()))?;
        Ok(senders.sent())
    };
    let (sent, ()) = run_concurrently(send, || receive(target_end, target, |_| Ok::<_, anyhow::Error>(())))?;
    if is_compressed {
        eprintln!("compressed {} MiB of non-zero pages to {} MiB", sent.pages >> 8, sent.bytes >> 20);
    }
    Ok(())
}

fn transfer_tls(
    source: &GuestMemory,
    target: &GuestMemory,
    (mut source_end, mut target_end): (TlsStream, TlsStream),
) -> Result<()> {
    let send = move || {
        source.iter().try_for_each(|region| source_end.write_all(contents(region)))?;
        Ok(source_end.flush()?)
    };
    let receive = move || {
        for region in target.iter() {
            // SAFETY: the slice covers the region's mapping, which only this thread uses.
            target_end.read_exact(unsafe { std::slice::from_raw_parts_mut(region.as_ptr(), region.len() as usize) })?;
        }
        Ok(())
    };
    run_concurrently(send, receive).map(drop)
}

fn transfer_relayed(
    source: &GuestMemory,
    target: &GuestMemory,
    bytes: u64,
    (source_end, target_end): (TlsStream, TlsStream),
) -> Result<()> {
    let ((source_vmm, source_hostd), (target_hostd, target_vmm)) = (UnixStream::pair()?, UnixStream::pair()?);
    let save = move || {
        let out = BufWriter::with_capacity(64 << 10, source_vmm);
        let mut writer = SaveStreamWriter::start(out, &SaveStreamReader::start(SAVED_STATE_FIXTURE)?.0)?;
        send_all(source, &mut writer, |_, _| true)?;
        writer.state(&Payload::new(PayloadKind::Pit, 0, &0)?)?;
        Ok(writer.end()?)
    };
    let load = move || {
        let (_, mut reader) = SaveStreamReader::start(BufReader::new(target_vmm))?;
        reader.accept(&Layout::new(bytes, bytes));
        loop {
            match reader.next_item()? {
                Item::Pages { address, data } => put_pages(target, address, data)?,
                Item::End => return Ok(()),
                Item::Zeros { .. } | Item::State(_) => {}
            }
        }
    };
    let sending = move || {
        run_concurrently(save, move || forward(BufReader::with_capacity(RELAY_BUFFER_BYTES, source_hostd), source_end))
    };
    let receiving = move || {
        run_concurrently(move || forward(target_end, BufWriter::with_capacity(RELAY_BUFFER_BYTES, target_hostd)), load)
    };
    run_concurrently(sending, receiving).map(drop)
}

/// Copies until the input ends. `load` detects a stream that ends early.
fn forward(mut input: impl BufRead, mut output: impl Write) -> Result<()> {
    while let Ok(data @ [_, ..]) = input.fill_buf() {
        let bytes = data.len();
        output.write_all(data)?;
        input.consume(bytes);
    }
    Ok(output.flush()?)
}

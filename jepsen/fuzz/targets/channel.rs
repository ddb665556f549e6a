//! Fuzzes the records of a direct migration channel from an untrusted peer, after decryption.
//!
//! Memory outside the runs that the records name must stay unchanged, and an accepted channel must have been read up to
//! its end record.
#![no_main]

use fuzz::saved::MEMORY_BYTES;
use fuzz::{Fields, Pieces, joined, write_samples};
use libfuzzer_sys::fuzz_target;
use vm_memory::{Bytes, GuestAddress};
use vmm::memory::GuestMemory;
use vmm::saved::channel::record::read_all;

const PAGE: usize = 4096;
/// A piece's tag is the kind of its record.
const PAGES: u8 = 1;
const ZEROS: u8 = 2;
const ZSTD: u8 = 3;
const END: u8 = 4;
/// A zstd frame of one page of 7s: the magic number, a header with a 128 KiB window, and one run-length block.
const ZSTD_FRAME: [u8; 10] = [0x28, 0xb5, 0x2f, 0xfd, 0, 0x38, 0x03, 0x80, 0, 7];

fuzz::mutate_pieces!();

fuzz_target!(init: write_samples(&samples()), |data: &[u8]| {
    let (mut channel, mut named) = (Vec::new(), [false; 512]);
    for (kind, body) in Pieces(data) {
        let mut fields = Fields(body);
        let (first, pages) = (usize::from(fields.u8()), usize::from(fields.u8()));
        named[first..first + pages].fill(true);
        channel.extend([u32::from(kind), pages as u32].map(u32::to_le_bytes).concat());
        channel.extend(((first * PAGE) as u64).to_le_bytes());
        let rest = fields.rest();
        match kind {
            PAGES => channel.extend(rest.iter().chain(&[0]).cycle().take(pages * PAGE)),
            ZSTD => {
                channel.extend((rest.len() as u32).to_le_bytes());
                channel.extend(xxhash_rust::xxh64::xxh64(&vec![7; pages * PAGE], 0).to_le_bytes());
                channel.extend(rest);
            }
            _ => {}
        }
    }
    let memory = GuestMemory::from_ranges(&[(GuestAddress(0), MEMORY_BYTES as usize)]).expect("a small memory");
    let mut contents = vec![0xaa; MEMORY_BYTES as usize];
    memory.write_slice(&contents, GuestAddress(0)).expect("all of it is memory");
    let (mut unread, mut counted) = (&channel[..], 0);
    if read_all(&mut unread, &memory, |bytes| counted += bytes as usize).is_ok() {
        assert_eq!(counted, channel.len() - unread.len());
        assert_eq!(channel[counted - 16], END);
    }
    memory.read_slice(&mut contents, GuestAddress(0)).expect("all of it is memory");
    assert!(contents.chunks(PAGE).zip(named).all(|(page, is_named)| is_named || page == [0xaa; PAGE]));
});

fn samples() -> Vec<Vec<u8>> {
    let compressed = [&[5, 1][..], &ZSTD_FRAME].concat();
    vec![joined([(PAGES, &[1, 2, 9][..]), (ZEROS, &[2, 3]), (ZSTD, &compressed), (END, &[])])]
}

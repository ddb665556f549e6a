//! Streams the memory of a guest as an ELF core file, from any host. No host stores it.

use std::io;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use hostd_api::Problem;
use hostd_api::problem::Code;
use statemachine::command::GuestOperation;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_util::io::{ReaderStream, StreamReader};
use vmm_control::protocol::Call;

use super::{Requester, guests};
use crate::reconcile::vmm_client::{VmmClient, raw_stream};

const E_PHOFF: std::ops::Range<usize> = 32..40;
const E_PHENTSIZE: std::ops::Range<usize> = 54..56;
const E_PHNUM: std::ops::Range<usize> = 56..58;
const P_OFFSET: std::ops::Range<usize> = 8..16;
const P_FILESZ: std::ops::Range<usize> = 32..40;

const CHUNK_BYTES: usize = 256 << 10;
/// The VMM pauses the guest before it sends the headers.
const HEADER_TIMEOUT: Duration = Duration::from_secs(60);
/// 64 bits, little-endian.
const ELF_MAGIC: &[u8] = b"\x7fELF\x02\x01";
const ELF_HEADER_BYTES: usize = 64;
const PROGRAM_HEADER_BYTES: usize = 56;

pub struct MemoryDump {
    /// Known in advance, so that every HTTP client detects a truncated dump.
    pub size_bytes: u64,
    pub content: BoxStream<'static, io::Result<Bytes>>,
}

pub async fn start(requester: &Requester, address: Option<IpAddr>, name: &str) -> Result<MemoryDump, Problem> {
    let (vm, host) = guests::record_access(requester, address, name, GuestOperation::MemoryDump, None).await?;
    let member = &requester.host.member;
    let dump = if host == member.local_host_id() {
        from_vmm(&requester.host.agent.control_socket(vm).ok_or_else(|| guests::vmm_not_running(name))?).await
    } else {
        let remote =
            member.peers().get_streamed(&member.current_fold(), host, &format!("/v1/vms/{vm}/memory-dump")).await?;
        from_stream(StreamReader::new(remote)).await
    };
    let dump =
        dump.map_err(|error| Problem::new(Code::NotRunning, format!("cannot dump the memory of VM {name}: {error}")))?;
    Ok(MemoryDump { content: dump.content.take_until(member.cancel_token().clone().cancelled_owned()).boxed(), ..dump })
}

async fn from_vmm(socket: &Path) -> io::Result<MemoryDump> {
    let hello = VmmClient::connect(socket).await.map_err(io::Error::other)?.hello().await.map_err(io::Error::other)?;
    hello.check_protocol().map_err(io::Error::other)?;
    from_stream(raw_stream(socket, Call::DumpAttach).await.map_err(io::Error::other)?).await
}

async fn from_stream(mut source: impl AsyncRead + Unpin + Send + 'static) -> io::Result<MemoryDump> {
    let (headers, size_bytes) = tokio::time::timeout(HEADER_TIMEOUT, read_headers(&mut source)).await??;
    let rest = ReaderStream::with_capacity(source.take(size_bytes - headers.len() as u64), CHUNK_BYTES);
    Ok(MemoryDump { size_bytes, content: stream::iter([Ok(Bytes::from(headers))]).chain(rest).boxed() })
}

/// Returns the ELF header with the program headers that follow it, and the size of the whole file.
async fn read_headers(source: &mut (impl AsyncRead + Unpin)) -> io::Result<(Vec<u8>, u64)> {
    let invalid = || io::Error::other("the VMM sent an invalid ELF header");
    let read_le = |bytes: &[u8]| bytes.iter().rfold(0_u64, |value, byte| (value << 8) | u64::from(*byte));
    let mut headers = vec![0; ELF_HEADER_BYTES];
    source.read_exact(&mut headers).await?;
    let [e_phoff, e_phentsize, e_phnum] =
        [E_PHOFF, E_PHENTSIZE, E_PHNUM].map(|field| read_le(&headers[field]) as usize);
    if !headers.starts_with(ELF_MAGIC) || e_phoff != ELF_HEADER_BYTES || e_phentsize != PROGRAM_HEADER_BYTES {
        return Err(invalid());
    }
    headers.resize(e_phoff + e_phnum * e_phentsize, 0);
    source.read_exact(&mut headers[e_phoff..]).await?;
    let mut size_bytes = headers.len() as u64;
    for header in headers[e_phoff..].chunks(e_phentsize) {
        let (p_offset, p_filesz) = (read_le(&header[P_OFFSET]), read_le(&header[P_FILESZ]));
        size_bytes = size_bytes.max(p_offset.checked_add(p_filesz).ok_or_else(invalid)?);
    }
    Ok((headers, size_bytes))
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt;

    use super::*;

    /// A file of 5000 bytes whose program headers have these offsets and sizes.
    fn core_file(segments: [(u64, u64); 2]) -> Vec<u8> {
        let mut file = vec![0; 176];
        file[..6].copy_from_slice(ELF_MAGIC);
        (file[32], file[54], file[56]) = (64, 56, 2);
        for (header, (offset, size)) in file[64..].chunks_mut(56).zip(segments) {
            header[P_OFFSET].copy_from_slice(&offset.to_le_bytes());
            header[P_FILESZ].copy_from_slice(&size.to_le_bytes());
        }
        file.resize(5000, 7);
        file
    }

    #[tokio::test]
    async fn the_size_is_the_end_of_the_last_segment() {
        let file = core_file([(4096, 904), (176, 100)]);
        let dump = from_stream(io::Cursor::new(file.clone())).await.unwrap();
        assert_eq!(dump.size_bytes, 5000);
        assert_eq!(dump.content.try_collect::<Vec<_>>().await.unwrap().concat(), file);
        for invalid in [file[..100].to_vec(), file[1..].to_vec(), core_file([(u64::MAX, 1), (0, 0)])] {
            assert!(from_stream(io::Cursor::new(invalid)).await.is_err());
        }
    }
}

//! Blocking netlink requests. A socket stays in the network namespace of the thread that opened it.

use std::io;

use rtnetlink::packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkDeserializable, NetlinkMessage, NetlinkPayload, NetlinkSerializable,
};
use rtnetlink::sys::{Socket, SocketAddr};

const HEADER_BYTES: usize = 16;

pub(crate) struct Netlink {
    socket: Socket,
    /// The number of requests so far, which is also the sequence number of the last.
    pub(crate) requests: u32,
}

impl Netlink {
    pub(crate) fn open(protocol: isize) -> io::Result<Netlink> {
        let mut socket = Socket::new(protocol)?;
        socket.bind_auto()?;
        socket.connect(&SocketAddr::new(0, 0))?;
        Ok(Netlink { socket, requests: 0 })
    }

    /// Returns the responses that precede the acknowledgement.
    pub(crate) fn request<T>(&mut self, message: T, flags: u16) -> io::Result<Vec<T>>
    where
        T: NetlinkSerializable + NetlinkDeserializable,
    {
        self.exchange(message, NLM_F_ACK | flags)
    }

    pub(crate) fn dump<T: NetlinkSerializable + NetlinkDeserializable>(&mut self, message: T) -> io::Result<Vec<T>> {
        self.exchange(message, NLM_F_DUMP)
    }

    fn exchange<T>(&mut self, message: T, flags: u16) -> io::Result<Vec<T>>
    where
        T: NetlinkSerializable + NetlinkDeserializable,
    {
        self.requests = self.requests.wrapping_add(1);
        let mut request = NetlinkMessage::new(Default::default(), NetlinkPayload::InnerMessage(message));
        (request.header.flags, request.header.sequence_number) = (NLM_F_REQUEST | flags, self.requests);
        request.finalize();
        let mut bytes = vec![0; request.buffer_len()];
        request.serialize(&mut bytes);
        self.socket.send(&bytes, 0)?;
        let (mut responses, mut undecodable) = (Vec::new(), None);
        loop {
            let (datagram, _) = self.socket.recv_from_full()?;
            for bytes in messages(&datagram) {
                match NetlinkMessage::<T>::deserialize(bytes) {
                    Ok(response) if response.header.sequence_number != self.requests => {}
                    Ok(response) => match response.payload {
                        NetlinkPayload::InnerMessage(inner) => responses.push(inner),
                        NetlinkPayload::Error(error) if error.code.is_some() => return Err(error.to_io()),
                        NetlinkPayload::Done(done) if done.code < 0 => {
                            return Err(io::Error::from_raw_os_error(-done.code));
                        }
                        NetlinkPayload::Error(_) | NetlinkPayload::Done(_) => {
                            return undecodable.map_or(Ok(responses), Err);
                        }
                        _ => {}
                    },
                    // The rest of a dump must still be read, or the socket rejects the next one.
                    Err(error) => undecodable = Some(io::Error::new(io::ErrorKind::InvalidData, error.to_string())),
                }
            }
        }
    }
}

fn messages(mut datagram: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = (u32::from_ne_bytes(*datagram.first_chunk()?) as usize).max(HEADER_BYTES);
        let message = datagram.get(..length)?;
        datagram = datagram.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

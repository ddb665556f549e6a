//! Blocking netlink requests. A socket stays in the network namespace of the thread that opened it.

use std::io;

use netlink_packet_core as core_0_9;
use rtnetlink::packet_core::{
    DecodeError, EmitWriter, Emitable, EncodeError, NLM_F_ACK, NLM_F_DUMP, NLM_F_REQUEST, NetlinkDeserializable,
    NetlinkHeader, NetlinkMessage, NetlinkMessagePayload, NetlinkPayload,
};
use rtnetlink::sys::{Socket, SocketAddr};

const HEADER_BYTES: usize = 16;

pub(crate) struct Netlink {
    socket: Socket,
    /// The number of requests so far, which is also the sequence number of the last.
    pub(crate) request_count: u32,
}

impl Netlink {
    pub(crate) fn open(protocol: i32) -> io::Result<Netlink> {
        let socket = Socket::new(protocol)?;
        socket.bind_auto()?;
        socket.connect(&SocketAddr::new(0, 0))?;
        Ok(Netlink { socket, request_count: 0 })
    }

    /// Returns the responses that precede the acknowledgement.
    pub(crate) fn request<T>(&mut self, message: T, flags: u16) -> io::Result<Vec<T>>
    where
        T: NetlinkMessagePayload + NetlinkDeserializable,
    {
        self.exchange(message, NLM_F_ACK | flags)
    }

    pub(crate) fn dump<T: NetlinkMessagePayload + NetlinkDeserializable>(&mut self, message: T) -> io::Result<Vec<T>> {
        self.exchange(message, NLM_F_DUMP)
    }

    fn exchange<T>(&mut self, message: T, flags: u16) -> io::Result<Vec<T>>
    where
        T: NetlinkMessagePayload + NetlinkDeserializable,
    {
        self.request_count = self.request_count.wrapping_add(1);
        let mut request = NetlinkMessage::new(Default::default(), NetlinkPayload::InnerMessage(message));
        (request.header.flags, request.header.sequence_number) = (NLM_F_REQUEST | flags, self.request_count);
        let mut bytes = Vec::new();
        request.emit(&mut bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error.to_string()))?;
        self.socket.send(&bytes, 0)?;
        let (mut responses, mut decode_error) = (Vec::new(), None);
        loop {
            let (datagram, _) = self.socket.recv_from_full()?;
            for bytes in split_messages(&datagram) {
                match NetlinkMessage::<T>::deserialize(bytes) {
                    Ok(response) if response.header.sequence_number != self.request_count => {}
                    Ok(response) => match response.payload {
                        NetlinkPayload::InnerMessage(inner) => responses.push(inner),
                        NetlinkPayload::Error(error) if !error.is_ack() => return Err(error.to_io()),
                        NetlinkPayload::Done(done) if let Some(code @ ..0) = done.code => {
                            return Err(io::Error::from_raw_os_error(-code));
                        }
                        NetlinkPayload::Error(_) | NetlinkPayload::Done(_) => {
                            return decode_error.map_or(Ok(responses), Err);
                        }
                        _ => {}
                    },
                    // The rest of a dump must still be read, or the socket rejects the next one.
                    Err(error) => decode_error = Some(io::Error::new(io::ErrorKind::InvalidData, error.to_string())),
                }
            }
        }
    }
}

/// A message of the WireGuard or netfilter packet crates, which implement the traits of netlink-packet-core 0.9.
pub(crate) struct LegacyCodecAdapter<T>(pub(crate) T);

impl<T: core_0_9::NetlinkSerializable> Emitable for LegacyCodecAdapter<T> {
    fn emit_value(&self, out: &mut EmitWriter<'_>) -> Result<(), EncodeError> {
        let mut bytes = vec![0; self.0.buffer_len()];
        self.0.serialize(&mut bytes);
        out.append(&bytes);
        Ok(())
    }
}

impl<T: core_0_9::NetlinkSerializable> NetlinkMessagePayload for LegacyCodecAdapter<T> {
    fn message_type(&self) -> u16 {
        self.0.message_type()
    }
}

impl<T: core_0_9::NetlinkDeserializable> NetlinkDeserializable for LegacyCodecAdapter<T> {
    fn deserialize(header: &NetlinkHeader, payload: &[u8]) -> Result<Self, DecodeError> {
        // The packet crates read no other field of the header.
        let mut converted = core_0_9::NetlinkHeader::default();
        converted.message_type = header.message_type;
        T::deserialize(&converted, payload).map(LegacyCodecAdapter).map_err(|error| error.to_string().into())
    }
}

fn split_messages(mut datagram: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = (u32::from_ne_bytes(*datagram.first_chunk()?) as usize).max(HEADER_BYTES);
        let message = datagram.get(..length)?;
        datagram = datagram.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(message)
    })
}

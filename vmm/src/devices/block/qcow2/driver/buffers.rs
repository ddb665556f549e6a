//! Scatter-gather lists that can be split at cluster boundaries without copying the data.

use std::marker::PhantomData;

use crate::devices::block::disk::AlignedBuffer;

/// Memory that stays valid for `'a`. It may belong to the guest, so it is never accessed through a reference.
#[derive(Default)]
pub(super) struct Buffers<'a> {
    iovecs: Vec<libc::iovec>,
    len: u64,
    lifetime: PhantomData<&'a mut [u8]>,
}

impl<'a> Buffers<'a> {
    /// # Safety
    ///
    /// The memory must stay valid for `'a`, and be writable if it is the target of a read.
    pub(crate) unsafe fn from_raw(iovecs: Vec<libc::iovec>) -> Self {
        Self { len: iovecs.iter().map(|part| part.iov_len as u64).sum(), iovecs, lifetime: PhantomData }
    }

    pub(crate) fn from_slice(bytes: &'a mut [u8]) -> Self {
        // SAFETY: the slice is borrowed exclusively for `'a`.
        unsafe { Self::from_raw(vec![libc::iovec { iov_base: bytes.as_mut_ptr().cast(), iov_len: bytes.len() }]) }
    }

    /// `len` bytes that repeat `source`.
    ///
    /// # Safety
    ///
    /// The result must only be the source of a write.
    pub(crate) unsafe fn repeat(source: &'a AlignedBuffer, len: u64) -> Self {
        let part = |offset| libc::iovec {
            iov_base: source.bytes().as_ptr().cast_mut().cast(),
            iov_len: source.len().min((len - offset) as usize),
        };
        // SAFETY: `source` is borrowed for `'a`, and the caller does not write to it.
        unsafe { Self::from_raw((0..len).step_by(source.len()).map(part).collect()) }
    }

    /// # Safety
    ///
    /// The result must not be used after `'a`.
    pub(crate) unsafe fn extend_lifetime(self) -> Buffers<'static> {
        Buffers { iovecs: self.iovecs, len: self.len, lifetime: PhantomData }
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn iovecs(&self) -> &[libc::iovec] {
        &self.iovecs
    }

    /// Whether O_DIRECT accepts a transfer at this file offset. `alignment` is a power of two.
    pub(crate) fn is_aligned(&self, offset: u64, alignment: u64) -> bool {
        let bits = self.iovecs.iter().fold(0, |bits, part| bits | part.iov_base.addr() | part.iov_len);
        (offset | bits as u64).is_multiple_of(alignment)
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.iovecs.extend(other.iovecs);
        self.len += other.len;
    }

    /// Splits off the first `len` bytes, or everything if there are fewer.
    pub(crate) fn take_front(&mut self, len: u64) -> Self {
        if len >= self.len {
            return std::mem::take(self);
        }
        let (mut full_parts, mut remaining_bytes) = (0, len as usize);
        while self.iovecs[full_parts].iov_len <= remaining_bytes {
            remaining_bytes -= self.iovecs[full_parts].iov_len;
            full_parts += 1;
        }
        let mut iovecs: Vec<_> = self.iovecs.drain(..full_parts).collect();
        if remaining_bytes > 0 {
            let split_part = &mut self.iovecs[0];
            iovecs.push(libc::iovec { iov_base: split_part.iov_base, iov_len: remaining_bytes });
            *split_part = libc::iovec {
                iov_base: split_part.iov_base.wrapping_byte_add(remaining_bytes),
                iov_len: split_part.iov_len - remaining_bytes,
            };
        }
        self.len -= len;
        Self { iovecs, len, lifetime: PhantomData }
    }

    pub(crate) fn fill_with_zeros(self) {
        for part in self.iovecs {
            // SAFETY: the memory is valid and writable for `'a`.
            unsafe { part.iov_base.cast::<u8>().write_bytes(0, part.iov_len) };
        }
    }

    /// Fills the start of `target`, which must not be shorter than the buffers.
    pub(crate) fn copy_to(self, mut target: &mut [u8]) {
        for part in self.iovecs {
            let (bytes, rest) = target.split_at_mut(part.iov_len);
            // SAFETY: the memory is valid for `'a`, and `target` is borrowed exclusively, so it is not part of it.
            unsafe { part.iov_base.cast::<u8>().copy_to_nonoverlapping(bytes.as_mut_ptr(), bytes.len()) };
            target = rest;
        }
    }

    /// Copies the start of `source`, which must not be shorter than the buffers.
    pub(crate) fn fill_from(self, mut source: &[u8]) {
        for part in self.iovecs {
            let (bytes, rest) = source.split_at(part.iov_len);
            // SAFETY: the memory is valid and writable for `'a`, so `source` cannot be part of it.
            unsafe { part.iov_base.cast::<u8>().copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
            source = rest;
        }
    }
}

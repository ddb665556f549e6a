//! The statistics registers. They saturate, and a read clears them.

use super::registers::Registers;

const GOOD_FRAMES_RX: u32 = 0x4074;
const TOTAL_FRAMES_RX: u32 = 0x40d0;
const GOOD_OCTETS_RX: u32 = 0x4088;
const TOTAL_OCTETS_RX: u32 = 0x40c0;
const BROADCASTS_RX: u32 = 0x4078;
const MULTICASTS_RX: u32 = 0x407c;
const GOOD_FRAMES_TX: u32 = 0x4080;
const TOTAL_FRAMES_TX: u32 = 0x40d4;
const GOOD_OCTETS_TX: u32 = 0x4090;
const TOTAL_OCTETS_TX: u32 = 0x40c8;
const BROADCASTS_TX: u32 = 0x40f4;
const MULTICASTS_TX: u32 = 0x40f0;

const ROC: u32 = 0x40ac;
const TSCTC: u32 = 0x40f8;
const CRC_BYTES: usize = 4;

/// The counters of one direction. No frame is ever damaged, so the good and the total counters are equal.
pub(crate) struct CounterRegisters {
    frames: [u32; 2],
    /// Low halves of 64-bit counters.
    octets: [u32; 2],
    broadcasts: u32,
    multicasts: u32,
}

/// GPRC and TPR, GORC and TOR, BPRC, MPRC.
pub(crate) const RECEIVED: CounterRegisters = CounterRegisters {
    frames: [GOOD_FRAMES_RX, TOTAL_FRAMES_RX],
    octets: [GOOD_OCTETS_RX, TOTAL_OCTETS_RX],
    broadcasts: BROADCASTS_RX,
    multicasts: MULTICASTS_RX,
};
/// GPTC and TPT, GOTC and TOT, BPTC, MPTC.
pub(crate) const TRANSMITTED: CounterRegisters = CounterRegisters {
    frames: [GOOD_FRAMES_TX, TOTAL_FRAMES_TX],
    octets: [GOOD_OCTETS_TX, TOTAL_OCTETS_TX],
    broadcasts: BROADCASTS_TX,
    multicasts: MULTICASTS_TX,
};

impl CounterRegisters {
    /// Counts `frames` frames to the destination of `frame`, with a total of `bytes` without their CRCs.
    pub(crate) fn count(&self, registers: &mut Registers, frame: &[u8], frame_count: usize, bytes: usize) {
        for counter in self.frames {
            add(registers, counter, frame_count);
        }
        for low_register in self.octets {
            let total = registers.get_u64(low_register).saturating_add((bytes + frame_count * CRC_BYTES) as u64);
            registers.set(low_register, total as u32);
            registers.set(low_register + 4, (total >> 32) as u32);
        }
        if frame.starts_with(&[0xff; 6]) {
            add(registers, self.broadcasts, frame_count);
        } else if frame.first().is_some_and(|first| first & 1 != 0) {
            add(registers, self.multicasts, frame_count);
        }
    }
}

pub(crate) fn count_oversize(registers: &mut Registers) {
    add(registers, ROC, 1);
}

pub(crate) fn count_segmentation(registers: &mut Registers) {
    add(registers, TSCTC, 1);
}

fn add(registers: &mut Registers, counter: u32, count: usize) {
    registers.set(counter, registers.get(counter).saturating_add(count as u32));
}

/// Reads a counter. A 64-bit counter is cleared when its high half is read.
pub(crate) fn read(registers: &mut Registers, offset: u32) -> u32 {
    let is_low_half = |offset| RECEIVED.octets.contains(&offset) || TRANSMITTED.octets.contains(&offset);
    let value = registers.get(offset);
    if !is_low_half(offset) {
        registers.set(offset, 0);
    }
    if is_low_half(offset - 4) {
        registers.set(offset - 4, 0);
    }
    value
}

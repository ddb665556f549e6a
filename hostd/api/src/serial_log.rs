//! `GET /v1/vms/{vm}/serial-log`: the stored output of a VM's serial console.

use serde::{Deserialize, Serialize};
use statemachine::state::GuestFacts;
use utoipa::ToSchema;

const ESCAPE: char = '\x1b';
const CSI_PARAMETER_AND_INTERMEDIATE_CHARS: std::ops::RangeInclusive<char> = ' '..='?';
const CSI_FINAL_CHARS: std::ops::RangeInclusive<char> = '@'..='~';

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SerialLog {
    /// Oldest first. Each start, migration and resume from a suspension begins a segment.
    pub segments: Vec<SerialLogSegment>,
    /// The number of hosts whose segments are missing, because they did not return their log.
    pub unavailable_hosts: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SerialLogSegment {
    /// The seq that ordered the start, migration or suspension. 0 for a guest that an earlier release started.
    pub seq: u64,
    pub host_name: String,
    /// The end of the output, without control characters other than newline and tab.
    pub text: String,
}

impl SerialLog {
    pub const MAX_SEGMENT_BYTES: usize = 256 << 10;
    const MAX_BYTES: usize = 1 << 20;
    const MAX_SEGMENTS: usize = 32;

    /// How many of the oldest segments exceed the limits of a log. `sizes` are in bytes, oldest first.
    pub fn excess_segment_count(sizes: &[usize]) -> usize {
        let mut total_bytes = 0;
        let retained_sizes = sizes.iter().rev().take(Self::MAX_SEGMENTS).take_while(|size| {
            total_bytes += **size;
            total_bytes <= Self::MAX_BYTES
        });
        sizes.len() - retained_sizes.count()
    }

    /// Adds the segments of one host, and drops the oldest ones beyond the limits.
    pub fn merge(&mut self, segments: Vec<SerialLogSegment>) {
        self.segments.extend(segments);
        self.segments.sort_by_key(|segment| segment.seq);
        let sizes: Vec<usize> = self.segments.iter().map(|segment| segment.text.len()).collect();
        self.segments.drain(..Self::excess_segment_count(&sizes));
    }
}

/// Removes control characters and invisible ones. Color and cursor sequences are removed as a whole, for readability.
pub fn plain_text(output: &[u8]) -> String {
    let output = String::from_utf8_lossy(output);
    let (mut chars, mut text) = (output.chars().peekable(), String::new());
    while let Some(ch) = chars.next() {
        if ch == ESCAPE && chars.next_if_eq(&'[').is_some() {
            while chars.next_if(|ch| CSI_PARAMETER_AND_INTERMEDIATE_CHARS.contains(ch)).is_some() {}
            chars.next_if(|ch| CSI_FINAL_CHARS.contains(ch));
        } else if GuestFacts::is_printable(ch) || matches!(ch, '\n' | '\t') {
            text.push(ch);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_terminal_escape_survives() {
        let output = "\x1b[1;32mOK\x1b[0m\t한글\r\n\x1b]52;c;eA==\x07\u{9b}2J\u{202e}\x1b[\nend\x1b";
        assert_eq!(plain_text(output.as_bytes()), "OK\t한글\n]52;c;eA==2J\nend");
        assert_eq!(plain_text(b"\x9b2J"), "\u{fffd}2J");
    }

    #[test]
    fn the_newest_segments_of_all_hosts_are_kept_in_order() {
        let segment = |seq| SerialLogSegment { seq, host_name: String::new(), text: "x".repeat(256 << 10) };
        let mut log = SerialLog::default();
        log.merge([2, 5, 6].map(segment).into());
        log.merge([1, 3, 7].map(segment).into());
        assert_eq!(Vec::from_iter(log.segments.iter().map(|segment| segment.seq)), [3, 5, 6, 7]);
        assert_eq!(SerialLog::excess_segment_count(&[1; 40]), 8);
    }
}

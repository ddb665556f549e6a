//! Which ranges of a disk a pass transfers.

use std::ops::Range;

use crate::source::Extent;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TransferRange {
    Data(Range<u64>),
    Zeros(Range<u64>),
}

fn changed_ranges(extents: &[Extent], bounds: Range<u64>) -> impl Iterator<Item = TransferRange> {
    extents.iter().filter(|it| it.is_changed).filter_map(move |it| {
        let range = it.range.start.max(bounds.start)..it.range.end.min(bounds.end);
        (!range.is_empty()).then_some(if it.is_zero { TransferRange::Zeros(range) } else { TransferRange::Data(range) })
    })
}

/// In ascending order: the changes below `copied_bytes`, and everything from there on. A blank copy needs no zeros.
pub(crate) fn ranges_to_transfer(
    changes: &[Extent],
    content: &[Extent],
    copied_bytes: u64,
    is_blank: bool,
) -> Vec<TransferRange> {
    let uncopied =
        changed_ranges(content, copied_bytes..u64::MAX).filter(|it| !is_blank || matches!(it, TransferRange::Data(_)));
    let mut merged: Vec<TransferRange> = Vec::new();
    for piece in changed_ranges(changes, 0..copied_bytes).chain(uncopied) {
        match (merged.last_mut(), piece) {
            (Some(TransferRange::Data(last)), TransferRange::Data(next))
            | (Some(TransferRange::Zeros(last)), TransferRange::Zeros(next))
                if last.end == next.start =>
            {
                last.end = next.end;
            }
            (_, piece) => merged.push(piece),
        }
    }
    merged
}

pub(crate) fn split(range: Range<u64>, max_bytes: u64) -> impl Iterator<Item = Range<u64>> {
    range.clone().step_by(max_bytes as usize).map(move |start| start..range.end.min(start.saturating_add(max_bytes)))
}

/// The parts of `ranges` that `removed` does not cover. Both are ascending and disjoint.
pub(crate) fn subtract(ranges: &[Range<u64>], removed: &[Range<u64>]) -> Vec<Range<u64>> {
    let mut remaining = Vec::new();
    for range in ranges {
        let mut start = range.start;
        let first = removed.partition_point(|it| it.end <= range.start);
        for hole in removed[first..].iter().take_while(|it| it.start < range.end) {
            remaining.extend((start < hole.start).then_some(start..hole.start));
            start = hole.end;
        }
        remaining.extend((start < range.end).then_some(start..range.end));
    }
    remaining
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCKS: usize = 5;

    fn extents(source: &[u8], is_changed: impl Fn(usize) -> bool) -> Vec<Extent> {
        let extent = |at: usize| Extent {
            range: at as u64..at as u64 + 1,
            is_zero: source[at] == 0,
            is_changed: is_changed(at),
        };
        (0..source.len()).map(extent).collect()
    }

    #[test]
    fn a_pass_makes_every_partial_copy_equal_to_the_source() {
        let bit = |mask: u32, at: usize| mask >> at & 1 == 1;
        for (data, changed) in (0..1 << BLOCKS).flat_map(|data| (0..1 << BLOCKS).map(move |changed| (data, changed))) {
            let source: Vec<u8> = (0..BLOCKS).map(|at| u8::from(bit(data, at))).collect();
            let (changes, content) = (extents(&source, |at| bit(changed, at)), extents(&source, |_| true));
            for copied in 0..=BLOCKS {
                let is_current = |at| at < copied && !bit(changed, at);
                let mut copy: Vec<u8> = (0..BLOCKS).map(|at| if is_current(at) { source[at] } else { 9 }).collect();
                for piece in ranges_to_transfer(&changes, &content, copied as u64, false) {
                    let (TransferRange::Data(range) | TransferRange::Zeros(range)) = piece.clone();
                    for at in range.map(|at| at as usize) {
                        assert!(!is_current(at), "an unchanged block is transferred");
                        copy[at] = if matches!(piece, TransferRange::Data(_)) { source[at] } else { 0 };
                    }
                }
                assert_eq!(copy, source);
            }
        }
    }

    #[test]
    fn a_blank_copy_gets_only_the_data() {
        let content = extents(&[1, 1, 0, 1], |_| true);
        assert_eq!(ranges_to_transfer(&[], &content, 0, true), [TransferRange::Data(0..2), TransferRange::Data(3..4)]);
    }

    #[test]
    fn covered_parts_are_removed_from_ranges() {
        assert_eq!(subtract(&[0..10, 20..30, 40..50], &[2..4, 8..22, 30..60]), [0..2, 4..8, 22..30]);
    }
}

//! A mutator for text formats. Most byte mutations break the syntax, so this one changes whole words and lines.

use libfuzzer_sys::fuzzer_mutate;

const LCG_MULTIPLIER: u64 = 6_364_136_223_846_793_005;
const LCG_INCREMENT: u64 = 1_442_695_040_888_963_407;

/// Integer boundaries, characters whose length changes with their case, and characters that a shell interprets.
const EXTREMES: &str = "0 1 -1 255 256 65535 65536 2147483647 -2147483648 4294967295 4294967296 9223372036854775807 \
                        -9223372036854775808 18446744073709551615 1e308 NaN \u{130} \u{212a} \u{d55c} ../.. a;b `a`";

/// `dictionary` has words with white space between them.
pub fn mutate(data: &mut [u8], size: usize, max_size: usize, seed: u32, dictionary: &str) -> usize {
    let mut state = u64::from(seed);
    let mut random_below = |end: usize| {
        // Knuth's MMIX generator.
        state = state.wrapping_mul(LCG_MULTIPLIER).wrapping_add(LCG_INCREMENT);
        (state >> 33) as usize % end.max(1)
    };
    let (text, at) = (&data[..size], random_below(size));
    let word = span(text, at, |byte| !byte.is_ascii_alphanumeric() && !b"_-".contains(byte));
    let line = |at| {
        let line = span(text, at, |byte| *byte == b'\n');
        line.start..size.min(line.end + 1)
    };
    let pick = |words: &str, at| words.as_bytes()[span(words.as_bytes(), at, u8::is_ascii_whitespace)].to_vec();
    let (replaced, replacement) = match random_below(16) {
        0..=3 => (word, pick(dictionary, random_below(dictionary.len()))),
        4 => (word.end..word.end, pick(dictionary, random_below(dictionary.len()))),
        5 => (word, pick(EXTREMES, random_below(EXTREMES.len()))),
        6 | 7 => {
            let digit = text[at..].iter().position(u8::is_ascii_digit).map_or(at, |offset| at + offset);
            (span(text, digit, |byte| !byte.is_ascii_digit()), pick(EXTREMES, random_below(EXTREMES.len())))
        }
        8 => (word.clone(), text[word].repeat(1 << random_below(10))),
        9 => (line(at), text[line(at)].repeat(1 << random_below(8))),
        10 => (line(at), text[line(random_below(size))].to_vec()),
        11 => (line(at), Vec::new()),
        _ => return fuzzer_mutate(data, size, max_size),
    };
    let mutated = [&text[..replaced.start], &replacement, &text[replaced.end..]].concat();
    if mutated.len() > max_size {
        return fuzzer_mutate(data, size, max_size);
    }
    data[..mutated.len()].copy_from_slice(&mutated);
    mutated.len()
}

/// The bytes between the separators before and after `at`.
fn span(text: &[u8], at: usize, is_separator: fn(&u8) -> bool) -> std::ops::Range<usize> {
    let start = text[..at].iter().rposition(is_separator).map_or(0, |before| before + 1);
    start..text[at..].iter().position(is_separator).map_or(text.len(), |after| at + after)
}

/// Installs the mutator, with the file in `dictionaries/` that has the target's name.
#[macro_export]
macro_rules! mutate_text {
    () => {
        libfuzzer_sys::fuzz_mutator!(|data: &mut [u8], size: usize, max_size: usize, seed: u32| {
            let dictionary = include_str!(concat!("../dictionaries/", env!("CARGO_BIN_NAME"), ".txt"));
            $crate::text::mutate(data, size, max_size, seed, dictionary)
        });
    };
}

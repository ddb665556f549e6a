//! Natural sort order: `web2` before `web10`.

use std::cmp::Ordering;

/// Compares runs of digits by their value, and ignores case. Only identical texts are equal.
pub fn cmp(left: &str, right: &str) -> Ordering {
    tokens(left).cmp(tokens(right)).then_with(|| left.cmp(right))
}

/// A character in lower case, or `0` with the length and the digits of a number, which may exceed every integer type.
fn tokens(mut text: &str) -> impl Iterator<Item = (char, usize, &str)> {
    std::iter::from_fn(move || {
        let first = text.chars().next()?;
        if !first.is_ascii_digit() {
            text = &text[first.len_utf8()..];
            return Some((first.to_lowercase().next()?, 0, ""));
        }
        let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
        text = rest;
        let digits = digits.trim_start_matches('0');
        Some(('0', digits.len(), digits))
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn numbers_compare_by_value_and_letters_ignore_case() {
        let sorted =
            ["", "9", "10", "a", "a-2", "a02", "a2", "a2b", "A10", "a99999999999999999999999", "B", "b", "웹2", "웹10"];
        for (i, left) in sorted.iter().enumerate() {
            for (j, right) in sorted.iter().enumerate() {
                assert_eq!(super::cmp(left, right), i.cmp(&j), "{left} and {right}");
            }
        }
    }
}

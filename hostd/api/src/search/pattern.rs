//! Case-insensitive text patterns, in which `*` stands for any characters.

use statemachine::names;

/// The literal parts between the wildcards. There is at least one, which may be empty.
pub(super) struct Pattern {
    literals: Vec<String>,
}

impl Pattern {
    pub(super) fn new(text: &str) -> Pattern {
        Pattern { literals: fold_case(text.to_owned()).split('*').map(str::to_owned).collect() }
    }

    /// Each part is taken at its first occurrence, so no pattern causes backtracking.
    pub(super) fn matches(&self, text: String) -> bool {
        let text = fold_case(text);
        let [first, middle @ .., last] = self.literals.as_slice() else { return self.literals == [text] };
        let rest = text.strip_prefix(first.as_str());
        let rest =
            rest.and_then(|rest| middle.iter().try_fold(rest, |rest, part| Some(rest.split_once(part.as_str())?.1)));
        rest.is_some_and(|rest| rest.ends_with(last.as_str()))
    }
}

/// Lower case in NFC, because a Korean syllable or an umlaut may be typed as one code point or as several.
fn fold_case(mut text: String) -> String {
    if !text.is_ascii() {
        return names::to_nfc(&text.to_lowercase());
    }
    text.make_ascii_lowercase();
    text
}

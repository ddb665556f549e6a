//! Finds invisible and look-alike characters that cause parse errors.

use std::fmt;

/// The likely cause of a parse error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause {
    pub line: usize,
    kind: Kind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Fence,
    Quote(char),
    Space(char),
    Invisible(char),
    Tab,
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} ", self.line)?;
        match self.kind {
            Kind::Fence => f.write_str("is a Markdown code fence: remove the lines with ``` or ~~~"),
            Kind::Quote(ch) => {
                let straight = if "‘’‚‛".contains(ch) { '\'' } else { '"' };
                write!(f, "has the curly quotation mark {ch}: write {straight}")
            }
            Kind::Space(ch) => {
                write!(f, "has a non-ASCII space (U+{:04X}): replace it with a normal space", u32::from(ch))
            }
            Kind::Invisible(ch) => {
                write!(f, "has an invisible character (U+{:04X}): retype the line", u32::from(ch))
            }
            Kind::Tab => f.write_str("starts with a tab: indent it with spaces"),
        }
    }
}

impl Kind {
    fn of(ch: char) -> Option<Kind> {
        match ch {
            '“' | '”' | '„' | '‟' | '‘' | '’' | '‚' | '‛' | '«' | '»' | '″' => {
                Some(Kind::Quote(ch))
            }
            '\u{a0}' | '\u{2000}'..='\u{200a}' | '\u{202f}' | '\u{205f}' | '\u{3000}' => Some(Kind::Space(ch)),
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2064}' | '\u{feff}' => {
                Some(Kind::Invisible(ch))
            }
            _ => None,
        }
    }

    /// Ignores comments, from `#` on, because they cause no parse errors.
    fn in_line(line: &str) -> Option<Kind> {
        let trimmed = line.trim_start_matches([' ', '\t']);
        if trimmed.starts_with("```") || trimmed.starts_with("~~~") {
            return Some(Kind::Fence);
        }
        if trimmed.starts_with('#') {
            return None;
        }
        let content = line.split_once(" #").map_or(line, |(content, _)| content);
        let is_tabbed = !trimmed.is_empty() && line[..line.len() - trimmed.len()].contains('\t');
        content.chars().find_map(Kind::of).or(is_tabbed.then_some(Kind::Tab))
    }
}

/// Finds the first look-alike or invisible character. Call it only after a parser has rejected the text, because valid
/// text may contain such characters in its values.
pub fn cause(text: &str) -> Option<Cause> {
    (1..).zip(text.lines()).find_map(|(line, content)| Some(Cause { line, kind: Kind::in_line(content)? }))
}

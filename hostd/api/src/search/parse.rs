//! The grammar of a search. An error is the text after "search is invalid: ".
//!
//! ```text
//! any  = all {"or" all}
//! all  = term {["and"] term}
//! term = "not" term | "(" any ")" | FIELD OPERATOR VALUE | FIELD ":" VALUE | VALUE
//! ```

use std::cmp::Ordering::{self, Equal, Greater, Less};
use std::iter::Peekable;
use std::vec::IntoIter;

use super::{Condition, Field, Pattern, Schema};
use crate::find::truncate_name;
use statemachine::reasons;

const QUERY_MAX_BYTES: usize = 2048;
/// Bounds the work for each VM, and the depth of the recursion.
const TOKENS_MAX: usize = 128;

const OPERATORS: [(&str, &[Ordering]); 7] = [
    ("!=", &[Less, Greater]),
    ("<=", &[Less, Equal]),
    (">=", &[Greater, Equal]),
    ("==", &[Equal]),
    ("=", &[Equal]),
    ("<", &[Less]),
    (">", &[Greater]),
];
/// Word processors and phones replace straight quotes with typographic ones.
const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('\u{201c}', '\u{201d}'), ('\u{2018}', '\u{2019}')];

#[derive(Debug, PartialEq)]
enum Token<'a> {
    Open,
    Close,
    Operator(&'static [Ordering]),
    Word(&'a str),
    Quoted(&'a str),
}

pub(super) fn parse<T>(text: &str, schema: &'static Schema<T>) -> Result<Condition<T>, String> {
    if text.len() > QUERY_MAX_BYTES {
        return Err(reasons::search_too_long(&QUERY_MAX_BYTES));
    }
    let (text, prefix_len) = (text.trim_start(), schema.prefix.len());
    let has_prefix = text.get(..prefix_len).is_some_and(|start| start.eq_ignore_ascii_case(schema.prefix));
    let tokens = tokenize(if has_prefix { &text[prefix_len..] } else { text }, schema)?;
    if tokens.is_empty() {
        return Ok(Condition::All(Vec::new()));
    }
    if tokens.len() > TOKENS_MAX {
        return Err(reasons::search_too_many_tokens(&TOKENS_MAX));
    }
    let mut parser = Parser { tokens: tokens.into_iter().peekable(), schema };
    let condition = parser.parse_or()?;
    parser.tokens.next().map_or(Ok(condition), |_| Err(reasons::SEARCH_UNOPENED_PARENTHESIS.to_owned()))
}

fn tokenize<'a, T>(text: &'a str, schema: &'static Schema<T>) -> Result<Vec<Token<'a>>, String> {
    let (mut tokens, mut rest) = (Vec::new(), text.trim_start());
    while let Some(first_char) = rest.chars().next() {
        let after_first = &rest[first_char.len_utf8()..];
        let (token, remainder) =
            if let Some((symbol, accepted_orderings)) = OPERATORS.iter().find(|(it, _)| rest.starts_with(it)) {
                (Token::Operator(accepted_orderings), &rest[symbol.len()..])
            } else if let Some((_, closing)) = QUOTES.iter().find(|(opening, _)| *opening == first_char) {
                let (quoted, remainder) = after_first.split_once(*closing).ok_or(reasons::SEARCH_UNCLOSED_QUOTE)?;
                (Token::Quoted(quoted), remainder)
            } else if first_char == '(' || first_char == ')' {
                (if first_char == '(' { Token::Open } else { Token::Close }, after_first)
            } else if first_char == '!' {
                return Err(reasons::SEARCH_EXCLAMATION_MARK.to_owned());
            } else {
                let ends_word = |character: char| character.is_whitespace() || "()=<>!".contains(character);
                let (word, remainder) = rest.split_at(rest.find(ends_word).unwrap_or(rest.len()));
                // A colon is an operator only after a name, because IPv6 and MAC addresses have colons too.
                let is_name = |name: &str| {
                    schema.field(name).is_some() || !name.chars().all(|it| it.is_ascii_hexdigit() || it == '*')
                };
                let is_value = matches!(tokens.last(), Some(Token::Operator(_)));
                match word.split_once(':').filter(|(name, _)| !is_value && is_name(name)) {
                    Some((name, _)) => {
                        tokens.push(Token::Word(name));
                        (Token::Operator(&[Equal]), &rest[name.len() + 1..])
                    }
                    None => (Token::Word(word), remainder),
                }
            };
        tokens.push(token);
        rest = remainder.trim_start();
    }
    Ok(tokens)
}

impl<T> Schema<T> {
    fn field(&self, name: &str) -> Option<&'static Field<T>> {
        self.fields.iter().find(|(field_name, _)| field_name.eq_ignore_ascii_case(name)).map(|(_, field)| field)
    }
}

struct Parser<'a, T: 'static> {
    tokens: Peekable<IntoIter<Token<'a>>>,
    schema: &'static Schema<T>,
}

fn is_keyword(token: &Token<'_>, keyword: &str) -> bool {
    matches!(token, Token::Word(word) if word.eq_ignore_ascii_case(keyword))
}

fn is_foreign_syntax(token: &Token<'_>) -> bool {
    ["sortby", "page", "||", "|", "&&", "&", ","].iter().any(|keyword| is_keyword(token, keyword))
}

impl<T> Parser<'_, T> {
    fn consume_keyword(&mut self, keyword: &str) -> bool {
        self.tokens.next_if(|token| is_keyword(token, keyword)).is_some()
    }

    fn parse_or(&mut self) -> Result<Condition<T>, String> {
        let mut parts = vec![self.parse_and()?];
        while self.consume_keyword("or") {
            parts.push(self.parse_and()?);
        }
        Ok(Condition::Any(parts))
    }

    fn parse_and(&mut self) -> Result<Condition<T>, String> {
        let mut parts = vec![self.parse_term()?];
        while self.tokens.peek().is_some_and(|token| *token != Token::Close && !is_keyword(token, "or")) {
            self.consume_keyword("and");
            parts.push(self.parse_term()?);
        }
        Ok(Condition::All(parts))
    }

    fn parse_term(&mut self) -> Result<Condition<T>, String> {
        if self.consume_keyword("not") {
            return Ok(Condition::Not(Box::new(self.parse_term()?)));
        }
        // As text to search for, the syntax of other languages would silently match nothing.
        if let Some(Token::Word(word)) = self.tokens.next_if(is_foreign_syntax) {
            return Err(reasons::search_unsupported_word(&format!("{word:?}")));
        }
        let is_conjunction = |token: &Token<'_>| is_keyword(token, "and") || is_keyword(token, "or");
        match self.tokens.next().filter(|token| !is_conjunction(token)) {
            Some(Token::Open) => {
                let inner = self.parse_or()?;
                self.tokens.next().map(|_| inner).ok_or_else(|| reasons::SEARCH_UNCLOSED_PARENTHESIS.to_owned())
            }
            Some(Token::Word(word) | Token::Quoted(word)) => {
                match self.tokens.next_if(|token| matches!(token, Token::Operator(_))) {
                    Some(Token::Operator(accepted_orderings)) => self.parse_comparison(word, accepted_orderings),
                    _ => Ok(Condition::Matches(self.schema.any_text, Pattern::new(&format!("*{word}*")))),
                }
            }
            _ => Err(reasons::SEARCH_MISSING_CONDITION.to_owned()),
        }
    }

    fn parse_comparison(
        &mut self,
        name: &str,
        accepted_orderings: &'static [Ordering],
    ) -> Result<Condition<T>, String> {
        let Some(field) = self.schema.field(name) else {
            let names: Vec<&str> = self.schema.fields.iter().map(|(name, _)| *name).collect();
            return Err(reasons::search_unknown_field(&format!("{:?}", truncate_name(name)), &names.join(", ")));
        };
        // In `tag= and status=up`, the value is missing.
        let value = match self.tokens.next().filter(|token| !["and", "or"].iter().any(|it| is_keyword(token, it))) {
            Some(Token::Word(value) | Token::Quoted(value)) => value,
            _ => return Err(reasons::search_missing_value(&name)),
        };
        let invalid =
            |expected: &str| reasons::search_invalid_value(&format!("{:?}", truncate_name(value)), &name, &expected);
        let condition = match field {
            Field::Count(number) => {
                return Ok(Condition::Compares(
                    *number,
                    accepted_orderings,
                    value.parse().map_err(|_| invalid(reasons::EXPECTED_INTEGER))?,
                ));
            }
            Field::Mib(number) => {
                let mib = parse_mib(value).ok_or_else(|| invalid(reasons::EXPECTED_SIZE))?;
                return Ok(Condition::Compares(*number, accepted_orderings, mib));
            }
            Field::Text(texts) => Condition::Matches(*texts, Pattern::new(value)),
            Field::Choice(choices, texts) => {
                let normalized_value = value.replace(['_', '-', ' '], "");
                let choice = choices.iter().find(|choice| choice.eq_ignore_ascii_case(&normalized_value));
                let choice = choice.ok_or_else(|| invalid(&reasons::expected_choice(&choices.join(", "))))?;
                Condition::Matches(*texts, Pattern::new(choice))
            }
        };
        match accepted_orderings {
            [Equal] => Ok(condition),
            [Less, Greater] => Ok(Condition::Not(Box::new(condition))),
            _ => Err(reasons::search_field_not_numeric(&name)),
        }
    }
}

fn parse_mib(text: &str) -> Option<u64> {
    let (digits, unit) = text.split_at(text.find(|character: char| !character.is_ascii_digit())?);
    let factor = match unit.trim().to_ascii_lowercase().as_str() {
        "m" | "mb" | "mib" => 1,
        "g" | "gb" | "gib" => 1 << 10,
        "t" | "tb" | "tib" => 1 << 20,
        _ => return None,
    };
    digits.parse::<u64>().ok()?.checked_mul(factor)
}

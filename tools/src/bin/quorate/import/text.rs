//! The text that an import reads and prints.

use serde::Serialize;
use serde_norway::Value;

/// Converts XML that declares a legacy encoding to UTF-8. Valid UTF-8 stays as it is, because editors that convert a
/// file do not update its declaration.
pub fn in_declared_encoding(bytes: Vec<u8>) -> Vec<u8> {
    let declared = || {
        let rest = bytes.trim_ascii_start().strip_prefix(b"<?xml")?;
        let declaration = std::str::from_utf8(rest.split(|byte| *byte == b'>').next()?).ok()?;
        let label = declaration.split_once("encoding")?.1.split(['"', '\'']).nth(1)?;
        let encoding = encoding_rs::Encoding::for_label(label.as_bytes()).filter(|it| it.is_ascii_compatible())?;
        let text = encoding.decode_without_bom_handling_and_without_replacement(&bytes)?;
        std::str::from_utf8(&bytes).is_err().then(|| text.into_owned().into_bytes())
    };
    declared().unwrap_or(bytes)
}

/// Serializes `value`, and quotes the strings that a YAML 1.1 parser such as PyYAML would read as another type: it
/// takes `52:54:00:00:00:01` for a number in base 60, and `no` for false.
pub fn portable_yaml(value: &impl Serialize) -> serde_norway::Result<String> {
    // The serializer has no option to quote a string, so placeholders stand in for those strings.
    let (mut value, mut strings) = (serde_norway::to_value(value)?, Vec::new());
    let marker = format!("quoted{:032x}", rand::random::<u128>());
    replace_ambiguous(&mut value, &marker, &mut strings);
    let restore = |text: String, (index, string): (usize, &String)| {
        text.replace(&format!("{marker}-{index}-"), &serde_json::Value::from(string.as_str()).to_string())
    };
    Ok(strings.iter().enumerate().fold(serde_norway::to_string(&value)?, restore))
}

fn replace_ambiguous(value: &mut Value, marker: &str, strings: &mut Vec<String>) {
    let is_ambiguous = |text: &str| {
        text.starts_with(|c: char| c.is_ascii_digit() || "+-.=".contains(c))
            || ["y", "n", "yes", "no", "on", "off"].iter().any(|word| word.eq_ignore_ascii_case(text))
    };
    match value {
        Value::String(text) if is_ambiguous(text) => {
            let placeholder = format!("{marker}-{}-", strings.len());
            strings.push(std::mem::replace(text, placeholder));
        }
        Value::Sequence(items) => items.iter_mut().for_each(|item| replace_ambiguous(item, marker, strings)),
        Value::Mapping(fields) => fields.values_mut().for_each(|field| replace_ambiguous(field, marker, strings)),
        _ => {}
    }
}

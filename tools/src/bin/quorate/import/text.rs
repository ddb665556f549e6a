//! The text that an import reads.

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

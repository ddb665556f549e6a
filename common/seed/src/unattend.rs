//! The Windows counterpart of the seed: an unattend file (answer file) on a CD-ROM, which needs no virtio driver.

use thiserror::Error;

const MAX_QUOTED_CHARS: usize = 200;

/// Typical files have 5 to 20 KiB.
pub const MAX_BYTES: usize = 64 << 10;

/// Windows Setup searches the root of each CD-ROM for the first name. oVirt gives sysprepped images the second.
const FILE_NAMES: [&str; 2] = ["Autounattend.xml", "Unattend.xml"];
pub(crate) const DECLARATION: &str = r#"<?xml version="1.0" encoding="utf-8"?>"#;

#[derive(Debug, Error)]
pub enum UnattendError {
    #[error("it has {0} bytes in UTF-8, and at most {MAX_BYTES} are allowed; move long scripts to an ISO image")]
    TooLarge(usize),
    #[error("it is not well-formed XML: {0}")]
    Syntax(String),
    #[error(transparent)]
    TooDeep(#[from] textfile::XmlDepthError),
    #[error("its root element is <{0}>; a Windows answer file has the root element <unattend>")]
    Root(String),
}

/// Validates an unattend file, and returns the text to store. The CD-ROM holds UTF-8, so an XML declaration, which may
/// name the encoding that the file was saved in, is replaced.
pub fn normalized(text: &str) -> Result<String, UnattendError> {
    let text = text.trim_start_matches(['\u{feff}', ' ', '\t', '\r', '\n']);
    let check_size = |bytes: usize| if bytes > MAX_BYTES { Err(UnattendError::TooLarge(bytes)) } else { Ok(()) };
    check_size(text.len())?;
    let truncate = |text: &str| text.chars().take(MAX_QUOTED_CHARS).collect::<String>();
    let document = roxmltree::Document::parse(text).map_err(|error| UnattendError::Syntax(syntax_cause(&error)))?;
    textfile::check_xml_depth(&document)?;
    let root = document.root_element().tag_name().name();
    if root != "unattend" {
        return Err(UnattendError::Root(truncate(root)));
    }
    let after_xml_prefix = text.strip_prefix("<?xml").filter(|rest| rest.starts_with(char::is_whitespace));
    let text = match after_xml_prefix.and_then(|rest| rest.split_once("?>")) {
        Some((_, body)) => format!("{DECLARATION}{body}"),
        None => text.to_owned(),
    };
    check_size(text.len()).map(|()| text)
}

/// Most messages of the parser quote the text, which may be a password with an unescaped character.
fn syntax_cause(error: &roxmltree::Error) -> String {
    use roxmltree::Error::{DtdDetected, NoRootNode, UnclosedRootNode, UnexpectedEndOfStream};
    match error {
        DtdDetected | NoRootNode | UnclosedRootNode | UnexpectedEndOfStream => error.to_string(),
        roxmltree::Error::UnknownNamespace(_, at) => format!("undeclared namespace prefix at {at}; add its xmlns"),
        roxmltree::Error::UnexpectedCloseTag(.., at) => format!("mismatched end tag at {at}"),
        _ => format!("syntax error at {}; check the tags, and write & as &amp; and < as &lt; in values", error.pos()),
    }
}

/// Builds the CD-ROM image for a [`normalized`] file. The bytes must never change, as for a seed.
pub fn image(text: &str) -> Vec<u8> {
    crate::iso::build_image("UNATTEND", &FILE_NAMES, text.as_bytes())
}

//! Limits the nesting of XML, which roxmltree does not. serde_json has its own limit.

use roxmltree::Document;
use thiserror::Error;

pub const MAX_XML_DEPTH: usize = 128;

#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("it has more than {MAX_XML_DEPTH} levels of nested elements; remove the excess levels")]
pub struct XmlDepthError;

/// The root element is the first level.
pub fn check_xml_depth(document: &Document<'_>) -> Result<(), XmlDepthError> {
    // The ancestors begin with the element itself, and end with the document node.
    let mut elements = document.descendants().filter(|node| node.is_element());
    match elements.any(|element| element.ancestors().nth(MAX_XML_DEPTH + 1).is_some()) {
        true => Err(XmlDepthError),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_counts_nested_elements() {
        for (depth, expected) in [(MAX_XML_DEPTH, Ok(())), (MAX_XML_DEPTH + 1, Err(XmlDepthError))] {
            let text = format!("{}text{}", "<a>".repeat(depth), "</a>".repeat(depth));
            assert_eq!(check_xml_depth(&Document::parse(&text).unwrap()), expected, "{depth} levels");
        }
    }
}

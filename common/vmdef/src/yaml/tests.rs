//! Tests of the limits of the YAML reader.

use super::*;

fn errors_of_all_readers(text: &str) -> [String; 3] {
    [from_str::<Value>(text).unwrap_err(), check_syntax(text).unwrap_err(), documents(text).unwrap_err()]
        .map(|error| error.to_string())
}

#[test]
fn every_kind_of_nesting_stops_at_the_depth_limit() {
    // libyaml ends a comment at U+2028, unlike parsers of YAML 1.2.
    for level in ["[", "{a: ", "[\"]\",", "[ #]\n", "[ #]\u{2028}", "- "] {
        for error in errors_of_all_readers(&level.repeat(200_000)) {
            assert!(error.starts_with("it has more than 128 levels at line "), "{level:?}: {error}");
        }
    }
}

#[test]
fn brackets_in_strings_and_closed_collections_do_not_count() {
    let brackets = "[".repeat(2000);
    let text = format!("a: '{brackets}' # {brackets}\nb:\n{}", "- c: [{}]\n".repeat(2000));
    assert_eq!(from_str::<Value>(&text).unwrap()["a"].as_str(), Some(brackets.as_str()));
}

#[test]
fn tag_directives_are_limited_for_each_document() {
    let directives: String = (0..1000).map(|number| format!("%TAG !t{number}! tag:example.com,2000:\n")).collect();
    for error in errors_of_all_readers(&format!("{directives}---\na: 1\n")) {
        assert!(error.contains("%TAG directives"), "{error}");
    }
    assert_eq!(documents(&"%TAG !t! tag:example.com,2000:\n---\na: 1\n...\n".repeat(100)).unwrap().len(), 100);
}

#[test]
fn aliases_are_expanded_up_to_a_limit() {
    let text = |aliases: usize| format!("a: &a [{}]\nb: [{}]\n", "1,".repeat(1000), "*a,".repeat(aliases));
    let value: Value = from_str(&text(2)).unwrap();
    assert_eq!(value["b"][1], value["a"]);
    for error in [from_str::<Value>(&text(1000)).unwrap_err(), documents(&text(1000)).unwrap_err()] {
        assert!(error.to_string().contains("it expands to more than 200000 values"), "{error}");
    }
}

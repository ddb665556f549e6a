//! The parts that need no site. `tools/tests/ovirt` runs the real clients.

use serde_json::{Value, json};

use crate::collection::{COLLECTIONS, Collection};
use crate::input::Input;
use crate::search::Search;
use crate::wire::{self, Format};

/// The rows of the manual's table of routes, as cells without code quotes.
fn documented_routes() -> Vec<Vec<String>> {
    let manual =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/ovirt-api.md")).unwrap();
    let rows = manual.split_once("## Routes").unwrap().1.lines().filter(|line| line.starts_with("| `"));
    rows.map(|row| row.split('|').skip(1).map(|cell| cell.replace('`', "").trim().to_owned()).collect()).collect()
}

fn operations(it: &Collection) -> Vec<&str> {
    let methods =
        [("GET", true), ("POST", it.add.is_some()), ("PUT", it.update.is_some()), ("DELETE", it.remove.is_some())];
    let methods = methods.into_iter().filter(|(_, exists)| *exists).map(|(name, _)| name);
    methods.chain(it.actions.iter().map(|(name, _)| *name)).collect()
}

#[test]
fn the_manual_lists_exactly_the_supported_routes() {
    let mut documented = Vec::new();
    for row in documented_routes() {
        for path in row[0].split(' ') {
            let supported = Collection::find(path).map(operations).unwrap_or_default();
            assert_eq!(row[1], supported.join(" "), "{path}");
            assert!(row[2].split(' ').all(|name| !supported.contains(&name)), "{path} supports one of {}", row[2]);
            documented.push(path.to_owned());
        }
    }
    let missing: Vec<_> = COLLECTIONS.iter().map(|it| &it.path).filter(|path| !documented.contains(path)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn a_search_that_is_not_understood_is_rejected() {
    let fields = Collection::find("vms").unwrap().search_fields;
    let long = "name=a ".repeat(400);
    let searches = "name=|name= and status=up|=web|name==web|name=a and|or name=a|name=a or|nmae!=web|status!=upp|name>a|\
                    memory=much|name=\"web|name='web'|name=a and or name=c|(name=a|()|((a))|not name=a|sortby|\
                    sortby size|page 0|page x|page 1 name=a|\"\"|name:web|name=a && name=b|name=\u{201c}web\u{201d}";
    for search in searches.split('|').chain([long.as_str()]) {
        assert_eq!(Search::parse(search, fields).expect_err(search).status, 400);
    }
}

#[test]
fn a_pattern_matches_the_whole_text() {
    for (pattern, name, expected) in [
        ("web", "web1", false),
        ("w*b*1", "WEB1", true),
        ("ab*ba", "aba", false),
        ("\"\"", "a", false),
        ("u\u{308}", "\u{dc}", true),
    ] {
        let search = Search::parse(&format!("name={pattern}"), &[]).unwrap();
        assert_eq!(search.matches(&json!({"name": name}), false), expected, "{pattern} {name}");
    }
}

#[test]
fn both_formats_follow_ovirts_rules() {
    let at = wire::time("2026-11-20T10:00:00.123456789Z".parse().unwrap());
    let tree = json!({"id": "1", "cpu": {"name": "a"}, "name": "<&\"", "memory": 2, "comment": "",
                      "time": at, "_key": 1, "host": null});
    let xml = "<vm id=\"1\">\n  <comment></comment>\n  <memory>2</memory>\n  <name>&lt;&amp;&quot;</name>\n  <cpu>\n    \
               <name>a</name>\n  </cpu>\n  <time>2026-11-20T10:00:00.123Z</time>\n</vm>\n";
    assert_eq!(Format::Xml.document("vm", &tree).split_once('\n').unwrap().1, xml);
    let json = r#"{"comment":"","cpu":{"name":"a"},"id":"1","memory":"2","name":"<&\"","time":1795168800123}"#;
    assert_eq!(Format::Json.document("vm", &tree), json);
    for text in [xml, json] {
        assert_eq!(Input::new(wire::parse(text.as_bytes(), "vm").unwrap()).reject_unread(&tree), Ok(()));
    }
}

#[test]
fn input_is_bounded_and_entities_are_not_expanded() {
    let attributes: String = (0..20_000).map(|number| format!(" a{number}=''")).collect();
    for (body, expected) in [
        (r#"<!DOCTYPE vm [<!ENTITY a "aa">]><vm><name>&a;</name></vm>"#.to_owned(), "DTD"),
        (format!("<vm>{}{}</vm>", "<a>".repeat(15_000), "</a>".repeat(15_000)), "32 levels"),
        (format!("<vm{attributes}/>"), "attributes"),
        (format!("<vm>{}</vm>", "<a/>".repeat(30_000)), "too many"),
        ("{\"a\":".repeat(15_000), "recursion"),
        (" ".repeat(crate::BODY_BYTES_MAX + 1), "bytes"),
        ("<host/>".to_owned(), "expected the element <vm>"),
    ] {
        let fault = wire::parse(body.as_bytes(), "vm").unwrap_err();
        assert!(fault.detail.contains(expected), "{expected}: {fault:?}");
    }
}

#[test]
fn a_syntax_error_does_not_repeat_a_long_name() {
    let fault = wire::parse(format!("<vm><{}></vm>", "a".repeat(5000)).as_bytes(), "vm").unwrap_err();
    assert!(fault.detail.contains("expected 'aaa") && fault.detail.len() < 500, "{fault:?}");
}

#[test]
fn an_unread_element_is_named_unless_it_changes_nothing() {
    let current = json!({"usb": {"enabled": false}, "io": {"threads": 1}, "usages": {"usage": ["vm"]}});
    let unread = |body: Value| {
        Input::new(body).reject_unread(&current).err().map(|it| it.detail.split('`').nth(1).unwrap().to_owned())
    };
    assert_eq!(
        unread(json!({"usb": {"enabled": "false"}, "io": {"threads": "1"}, "lease": "", "volatile": false})),
        None
    );
    for (body, name) in [
        (json!({"usb": {"enabled": true}}), "usb/enabled"),
        (json!({"usages": {"usage": ["vm", "gluster"]}}), "usages/usage"),
        (json!({"lease": {"storage_domain": {"id": "a"}}}), "lease/storage_domain/id"),
        (json!({"?format": "true"}), "format"),
    ] {
        assert_eq!(unread(body).as_deref(), Some(name));
    }
}

use serde_json::{Value, json};

use super::Search;
use crate::collection::Collection;
use crate::wire::time;

/// A Wednesday.
const NOW: &str = "2026-12-02T10:00:00Z";

fn parse(collection: &str, text: &str) -> crate::Result<Search> {
    Search::parse_for(text, Collection::find(collection).unwrap(), NOW.parse().unwrap())
}

#[test]
fn and_binds_tighter_than_or_and_adjacency_is_weakest() {
    type Oracle = fn(bool, bool, bool) -> bool;
    let cases: [(&str, Oracle); 7] = [
        ("A or B and C", |a, b, c| a || b && c),
        ("A and B or C", |a, b, c| a && b || c),
        ("A or B C", |a, b, c| (a || b) && c),
        ("A B or C", |a, b, c| a && (b || c)),
        ("(A or B) and C", |a, b, c| (a || b) && c),
        ("A or (B C)", |a, b, c| a || b && c),
        ("Vms: A or B or C", |a, b, c| a || b || c),
    ];
    for (text, oracle) in cases {
        let search = parse("vms", &text.replace('A', "name=1").replace('B', "id=1").replace('C', "comment=1")).unwrap();
        for bits in 0..8 {
            let [a, b, c] = [bits & 1, bits >> 1 & 1, bits >> 2];
            let item = json!({"name": a.to_string(), "id": b.to_string(), "comment": c.to_string()});
            let is_found = search.matches(&item, false);
            assert_eq!(is_found, oracle(a == 1, b == 1, c == 1), "{text} {item}");
            // A list is narrowed by these, so they must hold for every result.
            assert!(
                !is_found || search.required_equalities().all(|(field, value)| item[field] == value),
                "{text} {item}"
            );
        }
    }
    assert_eq!(parse("vms", "name=a and id=b comment=c").unwrap().required_equalities().count(), 3);
}

#[test]
fn times_and_severities_have_an_order() {
    let event = |at: &str, severity| json!({"time": time(at.parse().unwrap()), "severity": severity});
    let events = [
        event("2026-11-30T23:00:00Z", "normal"),
        event("2026-12-01T08:00:00Z", "warning"),
        event("2026-12-02T09:00:00Z", "alert"),
    ];
    for (text, expected) in [
        ("time>yesterday", [false, true, true]),
        ("time=Yesterday", [false, true, false]),
        ("time<today", [true, true, false]),
        ("time=monday", [true, false, false]),
        ("time!=12/01/2026", [true, false, true]),
        ("time=12/1/26", [false, true, false]),
        ("time>\"Dec 1, 2026 9:00 AM\"", [false, false, true]),
        ("time>2026-12-01T08:30:00+01:00", [false, true, true]),
        ("time>1796112000000", [false, false, true]),
        ("severity>normal", [false, true, true]),
        ("Events: severity<=warning and time>2026-12-01", [false, true, false]),
    ] {
        let search = parse("events", text).unwrap();
        assert_eq!(events.each_ref().map(|it: &Value| search.matches(it, false)), expected, "{text}");
    }
    for text in ["time>soon", "time=2026-13-01", "severity>high", "Vms: type=1"] {
        assert_eq!(parse("events", text).expect_err(text).status, 400);
    }
}

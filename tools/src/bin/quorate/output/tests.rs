//! Tests of table and event formatting.

use hostd_api::Cursor;
use hostd_api::digest::{DigestAt, HostDigest, StateDigest};
use hostd_api::event::EventView;
use hostd_api::token::{TokenDetails, TokenState, TokenView};
use jiff::Timestamp;
use serde_json::json;
use statemachine::state::TokenPurpose;
use statemachine::{HostId, Seq, SiteId, TokenId};

use super::*;
use crate::commands::events::lines::{EntityNames, EventFormatter};
use crate::commands::site::tables::first_divergent_seq;
use crate::commands::token;

#[test]
fn columns_line_up_and_no_line_ends_in_blanks() {
    let mut table = Table::with_header(&["NAME", "STATUS", "HOST"]);
    table.row(vec!["web1".into(), "Up".into(), "n1".into()]);
    table.row(vec!["a-longer-name".into(), "WaitForLaunch".into(), "".into()]);
    let expected = "\
NAME           STATUS         HOST
web1           Up             n1
a-longer-name  WaitForLaunch
";
    assert_eq!(table.render(), expected);
}

#[test]
fn usage_error_uses_the_requested_format() {
    let line = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
    let format = |text: &str| format_from_args(&line(text), None);
    assert_eq!(format("quorate vm create x --colour blue -o json"), Format::Json);
    assert_eq!(format("quorate -o yaml vm nonsense"), Format::Yaml);
    assert_eq!(format("quorate vm start --output=json"), Format::Json);
    assert_eq!(format("quorate vm start -o xml"), Format::Table);
    assert_eq!(format("quorate guest exec --colour web1 -- sort -o json"), Format::Table);
    assert_eq!(format_from_args(&line("quorate host"), Some("json".to_owned())), Format::Json);
}

#[test]
fn a_cell_cannot_break_its_row_or_move_the_cursor() {
    let mut table = Table::without_header();
    table.field("detail", "two\nlines\x1b[2J");
    assert_eq!(table.render(), "detail:  two lines [2J\n");
}

#[test]
fn diff_has_one_line_per_field() {
    let view: hostd_api::diff::DiffView = serde_json::from_value(json!({
        "from": {"seq": 8, "time": "2026-12-01T08:30:00Z"},
        "to": {"seq": 12, "time": "2026-12-01T08:31:00Z"},
        "items": [
            {"entity": "vm/77", "name": "web1", "what": "changed", "fields": [
                {"field": "status", "before": "Up", "after": "Down"},
                {"field": "host_name", "before": "n2", "after": null},
                {"field": "spec.user_data", "before": null, "after": "ä".repeat(100)},
            ]},
            {"entity": "host/9", "name": "n3", "what": "gone", "fields": []},
        ],
    }))
    .unwrap();
    let text = view.table();
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].starts_with("from seq 8 (") && lines[0].contains(") to seq 12 ("), "{text}");
    assert!(lines[3].starts_with("vm/web1  status          Up      Down"), "{text}");
    assert!(lines[4].starts_with("vm/web1  host_name       n2      -"), "{text}");
    assert!(lines[5].ends_with(&format!("{}...", "ä".repeat(60))), "{text}");
    assert!(lines[6].starts_with("host/n3  deleted"), "{text}");
}

#[test]
fn tokens_show_who_used_them_and_how_long_they_last() {
    let now = Timestamp::from_second(1_000_000).unwrap();
    let token = |id, status, used_by, expires| TokenView {
        id: TokenId(id),
        purpose: TokenPurpose::Join,
        status,
        used_by,
        created: now,
        expires: Timestamp::from_second(expires).unwrap(),
        note: String::new(),
        user: None,
        signed_in_by: None,
    };
    let tokens =
        [token(5, TokenState::Valid, None, 1_010_800), token(9, TokenState::Used, Some(HostId(10)), 1_000_060)];
    let tokens = tokens.map(|token| TokenDetails {
        token,
        created_by: statemachine::state::Account::user("ann").ok(),
        limited: None,
    });
    let text = token::token_table(&tokens, now).render();
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[1].starts_with("5   join     valid            in 3h"), "{text}");
    assert!(lines[2].contains("used by host 10") && lines[2].contains("ann@local"), "{text}");
}

fn digest(host: u64, seq: u64, digest: &str) -> HostDigest {
    let digest = DigestAt { seq: Seq(seq), digest: digest.into(), head_hash: "cc".into(), feature_level: 1 };
    HostDigest { host: HostId(host), name: format!("n{host}"), digest: Some(digest), unreachable: None }
}

#[test]
fn digests_are_compared_at_equal_seq_only() {
    let hosts = vec![digest(1, 70, "aa"), digest(2, 70, "aa"), digest(3, 69, "bb")];
    assert_eq!(first_divergent_seq(&StateDigest { hosts }), None);
    let hosts = vec![digest(1, 70, "aa"), digest(2, 69, "bb"), digest(3, 70, "ab")];
    let differing = StateDigest { hosts };
    assert_eq!(first_divergent_seq(&differing), Some(Seq(70)));
    assert!(differing.table().contains("DIFFER at seq 70"));
}

#[test]
fn verdict_counts_unreachable_hosts() {
    let silent =
        HostDigest { host: HostId(3), name: "n3".into(), digest: None, unreachable: Some("no answer in 2 s".into()) };
    let text = StateDigest { hosts: vec![digest(1, 70, "aa"), digest(2, 70, "aa"), silent] }.table();
    assert!(text.contains("2 hosts at seq 70, digests equal; 1 host did not respond"), "{text}");
    assert!(text.contains("no answer in 2 s"), "{text}");
}

fn event(kind: &str, entity: &str, data: serde_json::Value) -> EventView {
    EventView {
        cursor: Cursor { site: SiteId::default(), seq: Seq(42), position: 0 },
        seq: Seq(42),
        position: 0,
        at: Timestamp::from_second(1_700_000_000).unwrap(),
        kind: kind.into(),
        entities: vec![entity.into()],
        actor: "root@host/1".into(),
        origin: HostId(1),
        address: None,
        request: None,
        data,
        description: None,
    }
}

#[test]
fn event_line_uses_names_from_earlier_events() {
    let mut lines = EventFormatter::new(Format::Table, EntityNames::default());
    let vm = "vm/00000000-0000-0000-0000-000000000001";
    lines.format_event(&event("VmDefined", vm, json!({"vm": &vm[3..], "name": "web1"}))).unwrap();
    let line =
        lines.format_event(&event("VmDesiredChanged", vm, json!({"vm": &vm[3..], "desired": "Running"}))).unwrap();
    assert!(line.contains(" vm/web1 ") && line.ends_with("Start of VM web1 requested\n"), "{line}");
    assert!(!line.contains(&vm[3..]), "{line}");
}

#[test]
fn a_line_names_the_actor_and_the_host() {
    let mut names = EntityNames::default();
    names.insert("host/1".into(), "n1");
    let mut lines = EventFormatter::new(Format::Table, names);
    let data = json!({"host": 1, "fingerprint": "ab".repeat(32)});
    let line = lines.format_event(&event("CertificateIssued", "host/1", data)).unwrap();
    assert!(line.ends_with("Certificate issued for host n1\n") && line.contains("root@n1"), "{line}");
}

#[test]
fn json_events_are_one_object_per_line() {
    let mut lines = EventFormatter::new(Format::Json, EntityNames::default());
    let text = lines.format_event(&event("VmDeleted", "vm/1", json!({}))).unwrap();
    assert_eq!(text.matches('\n').count(), 1);
    let value: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(value["kind"], "VmDeleted");
}

#[test]
fn a_name_that_was_typed_becomes_the_id_that_the_stream_filters_by() {
    let mut names = EntityNames::default();
    names.insert("host/7".into(), "n2");
    assert_eq!(names.resolve_name("host/n2"), "host/7");
    assert_eq!(names.resolve_name("host/7"), "host/7");
    assert_eq!(names.resolve_name("vm/n2"), "vm/n2");
}

#[test]
fn memory_is_shown_without_rounding() {
    assert_eq!(format_mib(512), "512 MiB");
    assert_eq!(format_mib(1536), "1.5 GiB");
    assert_eq!(format_mib(2048), "2 GiB");
    assert_eq!(format_mib(2049), "2049 MiB");
}

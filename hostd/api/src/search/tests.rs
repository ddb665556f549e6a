use std::sync::Arc;

use proptest::prelude::*;
use statemachine::ClusterId;
use statemachine::event::{VmDefined, VmMetadataChanged};
use statemachine::evolve::{self, evolve};
use statemachine::state::{Nic, RunStrategy, VmMetadata, VmSpec};
use statemachine::view::{HostStatus, VmStatus};
use utoipa::PartialSchema;
use uuid::Uuid;

use super::*;

fn site() -> State {
    let mut state = State::default();
    for (number, name, vcpus, memory_mib, tags, description) in [
        (1, "web1", 1, 512, "prod eu", "Shop front"),
        (2, "web2", 2, 2048, "test", ""),
        (3, "DB1", 8, 8192, "prod", "orders and stock"),
        (4, "büro", 1, 1024, "", "웹 서버"),
    ] {
        let (vm, at) = (VmId(Uuid::from_u128(number)), evolve::BatchPosition { seq: Seq(1), at_ms: 1 });
        let nics = vec![Nic { mac: format!("52:54:00:00:00:0{number}").parse().ok(), ..Nic::new("lan", "br0") }];
        let spec = Arc::new(VmSpec { vcpus, memory_mib, nics, highly_available: vcpus > 4, ..VmSpec::default() });
        let run_strategy = if number == 2 { RunStrategy::Always } else { RunStrategy::Manual };
        evolve(&mut state, &VmDefined { vm, name: name.into(), cluster: ClusterId(1), spec, run_strategy }.into(), at);
        let tags = tags.split_whitespace().map(str::to_owned).collect();
        let metadata = VmMetadata { tags, description: description.into(), ..VmMetadata::default() };
        evolve(&mut state, &VmMetadataChanged { vm, metadata }.into(), at);
    }
    state
}

fn find(state: &State, text: &str) -> Result<String, String> {
    let query = SearchQuery { search: Some(text.to_owned()), ..SearchQuery::default() };
    let search = query.parse_for_vms().map_err(|error| error.to_string())?;
    let found = state.vms.iter().filter(|(id, _)| search.matches(state, **id));
    Ok(found.map(|(_, vm)| vm.name.as_str()).collect::<Vec<_>>().join(" "))
}

#[test]
fn searches_find_the_expected_vms() {
    let state = site();
    for (text, expected) in [
        (" ", "web1 web2 DB1 büro"),
        ("name=web* and status=down and tag=prod", "web1"),
        ("NAME = WEB* AND Status:wait_for_launch", "web2"),
        (" Vms: name = web1", "web1"),
        ("fe80::1 or \"page\"", ""),
        ("name=web", ""),
        ("web", "web1 web2"),
        ("name=*1", "web1 DB1"),
        ("tag=test or tag=prod and vcpus>1", "web2 DB1"),
        ("(tag=test or tag=prod) vcpus<2", "web1"),
        ("tag!=prod", "web2 büro"),
        ("not tag=* or ha=true", "DB1 büro"),
        ("description!=*", "web2"),
        ("memory>=2GiB and memory!=8g", "web2"),
        ("memory<=512MiB", "web1"),
        ("description=\"shop FRONT\"", "web1"),
        ("description:\u{201c}orders and *\u{201d}", "DB1"),
        ("'and'", "DB1"),
        ("BU\u{308}RO", "büro"),
        ("\u{110b}\u{1170}\u{11b8}", "büro"),
        ("mac=52:54:00:00:00:03 network=br0", "DB1"),
        ("host=* or protected=true", ""),
    ] {
        assert_eq!(find(&state, text).as_deref(), Ok(expected), "{text}");
    }
}

#[test]
fn mistakes_are_errors_that_name_the_cause() {
    let state = site();
    for (text, expected) in [
        ("nmae=web1", "no field \"nmae\"; use one of name, id,"),
        ("status=runing", "use one of Down, WaitForLaunch,"),
        ("memory>512", "a size such as"),
        ("memory>99999999999999999TiB", "a size such as"),
        ("tags:prod", "no field \"tags\""),
        ("Hosts: status=up", "no field \"Hosts\""),
        ("status=down sortby name desc", "\"sortby\" is not supported"),
        ("status=down page 1", "\"page\" is not supported"),
        ("name=web1 || name=web2", "\"||\" is not supported"),
        ("vcpus=two", "a whole number"),
        ("name>a", "not a number"),
        ("tag= and ha=true", "tag has no value"),
        ("web and", "a condition is missing"),
        ("or web", "a condition is missing"),
        ("=web", "a condition is missing"),
        ("(web", "`(` is not closed"),
        ("web)", "`)` has no"),
        ("name=\"web", "quotation mark"),
        ("!web", "write `not`"),
        (&"(".repeat(129), "more than 128"),
        (&"a".repeat(2049), "longer than 2048"),
    ] {
        let error = find(&state, text).unwrap_err();
        assert!(error.starts_with("search is invalid: ") && error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn every_status_can_be_searched() {
    for (schema, choices) in [(VmStatus::schema(), fields::VM_STATUSES), (HostStatus::schema(), fields::HOST_STATUSES)]
    {
        assert_eq!(serde_json::to_value(schema).unwrap()["enum"], serde_json::json!(choices));
    }
}

/// The textbook definition of a wildcard match, with backtracking.
fn glob(pattern: &[u8], text: &[u8]) -> bool {
    match pattern.split_first() {
        None => text.is_empty(),
        Some((b'*', rest)) => (0..=text.len()).any(|skipped| glob(rest, &text[skipped..])),
        Some((first, rest)) => text.first() == Some(first) && glob(rest, &text[1..]),
    }
}

#[test]
fn patterns_match_like_the_textbook_definition() {
    let check = |(pattern, text): (String, String)| {
        prop_assert_eq!(Pattern::new(&pattern).matches(text.clone()), glob(pattern.as_bytes(), text.as_bytes()));
        Ok(())
    };
    proptest::test_runner::TestRunner::deterministic().run(&("[ab*]{0,6}", "[ab]{0,6}"), check).unwrap();
}

#[test]
fn negating_any_search_gives_the_other_vms() {
    let state = site();
    let words = "web|tag|prod|vcpus|2|=|!=|<|:|(|)|and|or|not|*|ü| | ".split('|').collect::<Vec<_>>();
    let check = |words: Vec<&str>| {
        let text = words.concat();
        if let Some(found) = find(&state, &text).ok().filter(|_| !text.trim().is_empty()) {
            let others = find(&state, &format!("not ({text})")).unwrap();
            prop_assert_eq!(found.split_whitespace().chain(others.split_whitespace()).count(), 4);
        }
        Ok(())
    };
    let strategy = prop::collection::vec(prop::sample::select(words), 1..8);
    proptest::test_runner::TestRunner::deterministic().run(&strategy, check).unwrap();
}

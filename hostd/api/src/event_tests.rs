use statemachine::batch::Head;
use statemachine::event::{EncodedEvent, TokenCreated, VmDeleted};
use statemachine::stamp::Stamp;
use statemachine::state::{Sealed, TokenPurpose};
use statemachine::{TokenId, VmId};

use super::*;

fn batch(events: Vec<Event>) -> Batch {
    Batch {
        previous: Head { seq: Seq(41), ..Head::default() },
        stamp: Stamp { at_ms: 1_700_000_000_000, wall_ms: 1_700_000_000_000 },
        actor: Actor::Root(HostId(1)),
        origin: HostId(1),
        idempotency: None,
        created: None,
        events,
    }
}

fn deleted(vm: u128) -> Event {
    Event::from(VmDeleted { vm: VmId(uuid::Uuid::from_u128(vm)) })
}

#[test]
fn each_event_has_a_cursor_that_resumes_after_it() {
    let views = EventView::of_batch(SiteId::default(), &batch(vec![deleted(1), deleted(2)]));
    assert_eq!(views.len(), 2);
    assert_eq!((views[0].seq, views[0].position, views[1].position), (Seq(42), 0, 1));
    assert!(!views[0].cursor.precedes(Seq(42), 0) && views[0].cursor.precedes(Seq(42), 1));
    assert_eq!(views[0].at.to_string(), "2023-11-14T22:13:20Z");
    assert_eq!(views[0].actor, "root@host/1");
    let json = serde_json::to_string(&views[1]).unwrap();
    assert_eq!(serde_json::from_str::<EventView>(&json).unwrap(), views[1]);
}

#[test]
fn the_stream_never_shows_the_hash_of_a_token() {
    let created = TokenCreated {
        token: TokenId(42),
        purpose: TokenPurpose::Join,
        secret_hash: [7; 32],
        expires_ms: 5,
        note: String::new(),
    };
    let views = EventView::of_batch(SiteId::default(), &batch(vec![created.into()]));
    assert_eq!(views[0].data["purpose"], "join");
    assert!(views[0].data.get("secret_hash").is_none());
}

#[test]
fn hashes_are_shown_in_hexadecimal() {
    let mut value = serde_json::json!({"ca": vec![255; 32], "list": [1, 2]});
    hashes_to_hex(&mut value);
    assert_eq!(value["ca"], "ff".repeat(32));
    assert_eq!(value["list"], serde_json::json!([1, 2]));
}

#[test]
fn an_event_must_match_every_list_of_a_filter() {
    let query = |kind: Option<&str>, entity: Option<&str>| EventsQuery {
        kind: kind.map(str::to_owned),
        entity: entity.map(str::to_owned),
        ..EventsQuery::default()
    };
    let views = EventView::of_batch(SiteId::default(), &batch(vec![deleted(1), deleted(2)]));
    let entity = views[0].entities[0].clone();

    assert!(EventFilter::from_query(&query(None, None)).unwrap().matches(&views[0]));
    let of_vm = EventFilter::from_query(&query(Some("VmDefined, VmDeleted"), Some(&entity))).unwrap();
    assert!(of_vm.matches(&views[0]) && !of_vm.matches(&views[1]));
    assert!(!EventFilter::from_query(&query(Some("VmDefined"), None)).unwrap().matches(&views[0]));
}

#[test]
fn a_filter_that_could_never_match_is_rejected() {
    let kind = EventsQuery { kind: Some("VmDelted".into()), ..Default::default() };
    assert_eq!(EventFilter::from_query(&kind), Err(FilterError::UnknownKind("VmDelted".into())));
    let entity = EventsQuery { entity: Some("web1".into()), ..Default::default() };
    assert_eq!(EventFilter::from_query(&entity), Err(FilterError::NotAnEntity("web1".into())));
    let actor = EventsQuery { actor: Some("root".into()), ..Default::default() };
    assert_eq!(EventFilter::from_query(&actor), Err(FilterError::NotAnActor("root".into())));
    let many = EventsQuery { entity: Some("vm/1,".repeat(65)), ..Default::default() };
    assert_eq!(EventFilter::from_query(&many), Err(FilterError::TooMany));
}

/// Every event kind in every stored layout, from the golden files.
fn stored() -> impl Iterator<Item = Event> {
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/../../statemachine/tests/golden");
    std::fs::read_dir(golden).unwrap().map(|file| {
        let path = file.unwrap().path();
        let (name, digits) = (path.file_name().unwrap().to_str().unwrap(), std::fs::read_to_string(&path).unwrap());
        let version = name.split(".v").nth(1).unwrap().split('.').next().unwrap().parse().unwrap();
        let digits = digits.trim().as_bytes().chunks(2);
        let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
        let payload = digits.map(byte).collect();
        Event::decode(&EncodedEvent { kind: name[..3].parse().unwrap(), version, payload }).unwrap()
    })
}

#[test]
fn a_filter_selects_by_every_kind_of_entity_that_an_event_carries() {
    let views = EventView::of_batch(SiteId::default(), &batch(stored().collect()));
    let mut carried = std::collections::BTreeSet::new();
    for entity in views.iter().flat_map(|view| &view.entities) {
        let filter =
            EventFilter::from_query(&EventsQuery { entity: Some(entity.clone()), ..Default::default() }).unwrap();
        for view in &views {
            assert_eq!(filter.matches(view), view.entities.contains(entity), "{entity} and {}", view.kind);
        }
        carried.insert(entity.split_once('/').unwrap().0);
    }
    assert_eq!(Vec::from_iter(carried), Vec::from_iter(std::collections::BTreeSet::from_iter(entity_prefixes())));
}

#[test]
fn an_event_without_entities_has_no_id_or_name_of_an_object() {
    for view in EventView::of_batch(SiteId::default(), &batch(stored().collect())) {
        let is_key = |field: &str| view.data.get(field).is_some_and(|value| !value.is_null());
        let has_key = entity_prefixes().into_iter().chain(["name", "task"]).any(is_key);
        assert!(!has_key || !view.entities.is_empty(), "{} has no entity", view.kind);
    }
}

#[test]
fn an_event_is_read_back_from_the_stream_as_the_log_has_it() {
    let mut kinds = std::collections::BTreeSet::new();
    for mut event in stored() {
        kinds.insert(event.kind());
        let views = EventView::of_batch(SiteId::default(), &batch(vec![event.clone()]));
        let json = serde_json::to_string(&views[0]).unwrap();
        match &mut event {
            Event::TokenCreated(created) => created.secret_hash = [0; 32],
            Event::SignedIn(signed_in) => signed_in.secret_hash = [0; 32],
            Event::FenceDevicesChanged(changed) => {
                let secrets = changed.devices.iter_mut().flat_map(|device| device.secrets.values_mut());
                secrets.for_each(|secret| *secret = Sealed::default());
            }
            Event::UserDefined(defined) => defined.definition.password = Some(Sealed::default()),
            Event::DirectoryDefined(defined) => Arc::make_mut(&mut defined.directory).secret = Some(Sealed::default()),
            Event::TotpEnabled(enabled) => {
                (enabled.secret, enabled.recovery_codes) = (Sealed::default(), vec![Sealed::default()])
            }
            Event::RecoveryCodesReplaced(replaced) => replaced.recovery_codes = vec![Sealed::default()],
            Event::SiteCertificateChanged(changed) => changed.certificate.key = Sealed::default(),
            Event::RepositoryDefined(defined) => defined.definition.key = Sealed::default(),
            Event::DomainKeyDefined(defined) => defined.definition.secret = Some(Sealed::default()),
            Event::WebhookDefined(defined) => defined.webhook.secret = Sealed::default(),
            Event::LunDefined(defined) => defined.definition.secret = Some(Sealed::default()),
            Event::ImageSourceDefined(defined) => {
                defined.settings.url.sealed = Sealed::default();
                defined.settings.checksum_url.iter_mut().for_each(|url| url.sealed = Sealed::default());
            }
            Event::VmImportChanged(changed) => changed.record.progress.clear(),
            Event::VmImportProgressed(progressed) => progressed.progress.clear(),
            // `redact_tests.rs` checks how their user data and unattend files are masked.
            with_spec @ (Event::VmDefined(_)
            | Event::VmSpecChanged(_)
            | Event::VmRunOnceInitialized(_)
            | Event::SnapshotDefined(_)
            | Event::TemplateDefined(_)
            | Event::ReplicaChanged(_)) => *with_spec = with_spec.clone().redacted(),
            _ => {}
        }
        assert_eq!(serde_json::from_str::<EventView>(&json).unwrap().event().unwrap(), event);
    }
    assert_eq!(kinds.len(), Event::KINDS.len());
}

#[test]
fn thirty_two_host_ids_are_not_treated_as_a_hash() {
    let hosts: std::collections::BTreeSet<HostId> = (1..=32).map(HostId).collect();
    let event = Event::from(statemachine::event::SiteUpgradeOrdered { hosts, reboot: false });
    let views = EventView::of_batch(SiteId::default(), &batch(vec![event.clone()]));
    assert_eq!(views[0].event().unwrap(), event);
}

#[test]
fn an_overlay_report_with_a_key_and_thirty_two_peers_is_read_back() {
    let status = statemachine::network::OverlayStatus {
        public_key: Some([7; 32]),
        unreachable_encrypted: (1..=32).map(HostId).collect(),
        ..Default::default()
    };
    let event = Event::from(statemachine::event::HostOverlayChanged { host: HostId(40), index: 1, status });
    let views = EventView::of_batch(SiteId::default(), &batch(vec![event.clone()]));
    assert_eq!(views[0].event().unwrap(), event);
}

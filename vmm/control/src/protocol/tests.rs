use super::*;

#[test]
fn requests_round_trip() {
    for call in [
        Call::Hello,
        Call::Status,
        Call::Confirm { epoch: 4, deadline_ns: u64::MAX },
        Call::ArmLease { epoch: 4, deadline_ns: 1 },
        Call::Reset { id: 9 },
        Call::ResumeAfterAbort { migration: 7 },
        Call::BalloonSet { bytes: 1 << 40 },
        Call::ConsoleAttach,
        Call::AgentAttach,
        Call::SaveAttach { migration: None, live: None },
        Call::SaveAttach { migration: Some(77), live: None },
        Call::SaveAttach { migration: Some(77), live: Some(LiveMigrationLimits::default()) },
        Call::SaveAttach {
            migration: None,
            live: Some(LiveMigrationLimits { downtime_ms: 20, bytes_per_second: Some(1 << 20), timeout_ms: Some(9) }),
        },
        Call::RestoreAttach,
        Call::ChannelKey { migration: 77 },
        Call::AddChannel { migration: 77, number: 15, peer_key: ChannelKey([9; 32]) },
        Call::SaveOverChannels {
            migration: 77,
            live: LiveMigrationLimits::default(),
            peer_key: ChannelKey([9; 32]),
            compression: Compression::Zstd,
        },
        Call::Run { epoch: 42, deadline_ns: None, started_marker: "/started/42".into() },
        Call::Run { epoch: 42, deadline_ns: Some(7), started_marker: "/started/42".into() },
        Call::PlugDisk { config: Box::new(DiskConfig { id: "data".into(), slot: Some(3), ..Default::default() }) },
        Call::DiskFiles { epoch: 41, disk: "data".into() },
        Call::AttachScsi { disk: "data".into() },
        Call::Unplug { id: "data".into(), force: true },
        Call::SetLink { nic: "lan".into(), up: false },
    ] {
        let request = Request { id: 3, call };
        let line = request.encode();
        assert_eq!(line.iter().filter(|b| **b == b'\n').count(), 1);
        assert_eq!(Request::decode(&line).unwrap(), request);
    }
}

#[test]
fn unplug_is_not_forced_by_default() {
    let request = Request::decode(br#"{"id":1,"method":"unplug","params":{"id":"data"}}"#).unwrap();
    assert_eq!(request.call, Call::Unplug { id: "data".into(), force: false });
}

#[test]
fn save_is_live_only_on_request() {
    let call = |params: &str| {
        let line = format!(r#"{{"id":1,"method":"save_attach","params":{params}}}"#);
        Request::decode(line.as_bytes()).map(|request| request.call)
    };
    let stopped = Call::SaveAttach { migration: Some(7), live: None };
    assert_eq!(call(r#"{"migration":7}"#).unwrap(), stopped);
    for none in ["{}", "null"] {
        assert_eq!(call(none).unwrap(), Call::SaveAttach { migration: None, live: None });
    }
    let live = Call::SaveAttach { migration: None, live: Some(LiveMigrationLimits::default()) };
    assert_eq!(call(r#"{"live":{}}"#).unwrap(), live);
    assert!(call(r#"{"live":{"downtime_ms":0}}"#).is_err());
    assert!(call(r#"{"live":{"bytes_per_second":65535}}"#).is_err());
    assert!(call(r#"{"live":{"bytes_per_second":65536}}"#).is_ok());
}

#[test]
fn empty_params_are_no_params() {
    for line in [
        r#"{"id":1,"method":"status"}"#,
        r#"{"id":1,"method":"status","params":{}}"#,
        r#"{"id":1,"method":"status","params":null}"#,
    ] {
        assert_eq!(Request::decode(line.as_bytes()).unwrap().call, Call::Status);
    }
    let save = br#"{"id":1,"method":"save_attach"}"#;
    assert_eq!(Request::decode(save).unwrap().call, Call::SaveAttach { migration: None, live: None });
}

#[test]
fn invalid_request_is_rejected_with_its_id() {
    let unknown = Request::decode(br#"{"id":5,"method":"explode"}"#).unwrap_err();
    assert!(matches!(unknown, ProtocolError::NotARequest { id: Some(5), .. }));
    for line in [
        &b"not json"[..],
        br#"{"id":-1,"method":"status"}"#,
        br#"{"id":1,"method":"status","more":1}"#,
        br#"{"id":1,"method":"confirm"}"#,
        br#"{"id":1,"method":"confirm","params":{"epoch":"x","deadline_ns":1}}"#,
        br#"{"id":1,"method":"run","params":{"epoch":0,"started_marker":"/started/0"}}"#,
        br#"{"id":1,"method":"run","params":{"epoch":42,"started_marker":"started"}}"#,
        br#"{"id":1,"method":"run","params":{"epoch":42}}"#,
    ] {
        assert!(Request::decode(line).is_err());
    }
    assert!(matches!(Request::decode(&vec![b' '; MAX_LINE_BYTES + 1]), Err(ProtocolError::TooLong)));
}

#[test]
fn replies_and_notices_are_distinguished() {
    let reply = Message::Reply(Reply::ok(1, 5));
    let notice = Message::Notice(Notice::Paused { reason: PauseReason::LeaseExpired, quiesced: true });
    for message in [reply, notice] {
        assert_eq!(Message::decode(&message.encode()).unwrap(), message);
    }
}

//! Tests of the client against a guest whose responses are late, missing, endless or invalid.

use serde_json::json;
use tokio::io::DuplexStream;

use super::AgentError;
use super::client::{GuestAgent, MAX_RESPONSE_BYTES};
use super::commands::{Command, ShutdownMode};
use super::exec::{ExecRequest, ExecStatus, MAX_OUTPUT_BYTES};
use super::fake_guest::{FakeGuest, pair};
use super::freeze::FrozenGuard;

fn agent() -> (GuestAgent<DuplexStream>, FakeGuest) {
    let (near, guest) = pair();
    (GuestAgent::new(near), guest)
}

/// Runs a client future and a guest script concurrently until both finish.
macro_rules! together {
    ($work:expr, $script:expr) => {
        tokio::join!($work, $script).0
    };
}

#[tokio::test]
async fn requests_need_only_one_sync() {
    let (mut agent, mut guest) = agent();
    let script = async {
        guest.sync_and_expect("guest-get-host-name").await;
        guest.respond(json!({"host-name": "web-1\u{1b}[2J"})).await;
        guest.expect("guest-ping").await;
        guest.respond(json!({})).await;
    };
    let work = async {
        assert_eq!(agent.host_name().await.unwrap().as_deref(), Some("web-1[2J"));
        agent.ping().await.unwrap();
    };
    together!(work, script);
}

#[tokio::test]
async fn data_before_the_sync_is_skipped() {
    let (mut agent, mut guest) = agent();
    let script = async {
        // A partial response, an error about the marker, markers among garbage, and an earlier sync's response.
        guest
            .write_raw(
                b"turn\": {\"host-name\": \"old\"}}\n{\"error\": {\"class\": \"x\", \"desc\": \"Invalid JSON\"}}\n",
            )
            .await;
        guest.write_raw(b"\xff\xff{\"return\": 1}\n\xffgarbage").await;
        guest.write_raw(&[b'x'; 10_000]).await;
        let arguments = guest.expect("guest-sync-delimited").await;
        let earlier = json!({"id": arguments["id"].as_u64().unwrap() - 1});
        guest.respond_to_sync(&earlier).await;
        guest.respond_to_sync(&arguments).await;
        guest.expect("guest-ping").await;
        guest.respond(json!({})).await;
    };
    let work = async { agent.ping().await.unwrap() };
    together!(work, script);
}

#[tokio::test(start_paused = true)]
async fn a_late_response_is_not_matched_to_the_next_request() {
    let (mut agent, mut guest) = agent();
    let script = async {
        guest.sync_and_expect("guest-get-host-name").await;
        // The client times out and resyncs before its next request.
        let arguments = guest.expect("guest-sync-delimited").await;
        guest.respond(json!({"host-name": "late"})).await;
        guest.respond_to_sync(&arguments).await;
        guest.expect("guest-get-host-name").await;
        guest.respond(json!({"host-name": "now"})).await;
    };
    let work = async {
        let timed_out = agent.host_name().await;
        assert!(matches!(timed_out, Err(AgentError::Timeout { command: Command::HostName, .. })), "{timed_out:?}");
        assert_eq!(agent.host_name().await.unwrap().as_deref(), Some("now"));
    };
    together!(work, script);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_was_cancelled_leaves_nothing_behind() {
    let (mut agent, mut guest) = agent();
    let script = async {
        guest.sync_and_expect("guest-get-host-name").await;
        guest.write_raw(b"{\"return\": {\"host-na").await;
        let arguments = guest.expect("guest-sync-delimited").await;
        guest.write_raw(b"me\": \"late\"}}\n").await;
        guest.respond_to_sync(&arguments).await;
        guest.expect("guest-ping").await;
        guest.respond(json!({})).await;
    };
    let work = async {
        let cancelled = tokio::time::timeout(std::time::Duration::from_secs(1), agent.host_name()).await;
        assert!(cancelled.is_err());
        agent.ping().await.unwrap();
    };
    together!(work, script);
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_hangs_costs_a_bounded_time() {
    let (mut agent, _guest) = agent();
    let timed_out = agent.ping().await.unwrap_err();
    assert!(matches!(timed_out, AgentError::Timeout { command: Command::Sync, .. }), "{timed_out}");
}

#[tokio::test(start_paused = true)]
async fn endless_output_times_out() {
    let (mut agent, mut guest) = agent();
    let script = async {
        let until = tokio::time::Instant::now() + std::time::Duration::from_secs(60);
        while tokio::time::Instant::now() < until {
            guest.write_raw(&[b'['; 4096]).await;
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        result = agent.ping() => assert!(matches!(result, Err(AgentError::Timeout { .. })), "{result:?}"),
        () = script => panic!("the client still waits"),
    }
}

#[tokio::test]
async fn a_fragmented_response_is_reassembled() {
    let (mut agent, mut guest) = agent();
    let script = async {
        guest.sync_and_expect("guest-get-host-name").await;
        for byte in b"\r\n{\"return\": {\"host-name\": \"web\"}}\r\n" {
            guest.write_raw(&[*byte]).await;
            tokio::task::yield_now().await;
        }
    };
    let work = async { assert_eq!(agent.host_name().await.unwrap().as_deref(), Some("web")) };
    together!(work, script);
}

#[tokio::test]
async fn an_oversized_response_is_rejected_and_skipped() {
    let (mut agent, mut guest) = agent();
    let script = async {
        guest.sync_and_expect("guest-get-host-name").await;
        let huge = vec![b'x'; MAX_RESPONSE_BYTES + 100_000];
        guest.write_raw(&huge).await;
        guest.write_raw(b"\n{\"return\": {}}\n").await;
        guest.sync_and_expect("guest-ping").await;
        guest.respond(json!({})).await;
    };
    let work = async {
        let long = agent.host_name().await.unwrap_err();
        assert!(matches!(long, AgentError::TooLong { command: Command::HostName, .. }), "{long}");
        agent.ping().await.unwrap();
    };
    together!(work, script);
}

#[tokio::test]
async fn an_invalid_response_is_an_error_and_causes_a_resync() {
    let (mut agent, mut guest) = agent();
    let deep = format!("{{\"return\": {}{}}}", "[".repeat(10_000), "]".repeat(10_000));
    let bad = ["hello", "{}", "{\"return\": {\"host-name\": 5}}", "{\"return\": null}", "[]", "\u{0}", &deep];
    let script = async {
        for line in bad {
            guest.sync_and_expect("guest-get-host-name").await;
            guest.write_raw(format!("{line}\n").as_bytes()).await;
        }
    };
    let work = async {
        for line in bad {
            let error = agent.host_name().await.unwrap_err();
            assert!(matches!(error, AgentError::InvalidResponse { .. }), "{line}: {error}");
        }
    };
    together!(work, script);
}

#[tokio::test]
async fn an_error_response_keeps_its_message_and_needs_no_resync() {
    let (mut agent, mut guest) = agent();
    let script = async {
        guest.sync_and_expect("guest-get-host-name").await;
        guest.respond_with_error(&format!("no\u{7} name {}", "x".repeat(1000))).await;
        guest.expect("guest-ping").await;
        guest.write_raw(b"{\"error\": {}}\n").await;
    };
    let work = async {
        let AgentError::Rejected { message, .. } = agent.host_name().await.unwrap_err() else {
            panic!("expected a rejection")
        };
        assert!(message.starts_with("no name xxx") && message.len() <= 256, "{message}");
        assert!(matches!(agent.ping().await, Err(AgentError::Rejected { .. })));
    };
    together!(work, script);
}

#[tokio::test]
async fn the_end_of_the_stream_closes_the_connection() {
    let (mut agent, mut guest) = agent();
    let script = async {
        guest.sync_and_expect("guest-ping").await;
        guest.write_raw(b"{\"return\"").await;
        drop(guest);
    };
    let error = together!(async { agent.ping().await.unwrap_err() }, script);
    assert!(matches!(error, AgentError::Closed) && error.needs_reconnect());
    assert!(agent.ping().await.unwrap_err().needs_reconnect());
}

#[tokio::test]
async fn only_supported_and_enabled_commands_are_sent() {
    let (mut agent, mut guest) = agent();
    let script = async {
        guest.sync_and_expect("guest-info").await;
        let commands = json!([
            {"name": "guest-ping", "enabled": true, "success-response": true},
            {"name": "guest-exec", "enabled": false},
            {"name": "guest-get-host-name"},
            {"name": "guest-unheard-of", "enabled": true},
        ]);
        guest.respond(json!({"version": "8.2.0", "supported_commands": commands})).await;
        guest.expect("guest-ping").await;
        guest.respond(json!({})).await;
    };
    let work = async {
        let info = agent.info().await.unwrap();
        assert_eq!(info.version.as_deref(), Some("8.2.0"));
        let offered = [Command::Sync, Command::Ping, Command::Info, Command::HostName];
        assert_eq!(info.supported, offered.into());
        let result = agent.exec(&ExecRequest { path: "/bin/true".into(), ..ExecRequest::default() }).await;
        assert!(matches!(result, Err(AgentError::Unsupported { command: Command::Exec })), "{result:?}");
        assert!(matches!(agent.os().await, Err(AgentError::Unsupported { .. })));
        agent.ping().await.unwrap();
    };
    together!(work, script);
}

#[tokio::test(start_paused = true)]
async fn a_successful_shutdown_has_no_response() {
    for (mode, wire_mode) in
        [(ShutdownMode::PowerOff, "powerdown"), (ShutdownMode::Reboot, "reboot"), (ShutdownMode::Halt, "halt")]
    {
        let (mut agent, mut guest) = agent();
        let script = async {
            assert_eq!(guest.sync_and_expect("guest-shutdown").await, json!({"mode": wire_mode}));
            // The second guest disconnects immediately, and the others while the client waits for an error.
            if mode == ShutdownMode::Reboot { None } else { Some(guest) }
        };
        together!(async { agent.shutdown(mode).await.unwrap() }, script);
    }
    let (mut agent, mut guest) = agent();
    let script = async {
        guest.sync_and_expect("guest-shutdown").await;
        guest.respond_with_error("not allowed").await;
    };
    let result = together!(agent.shutdown(ShutdownMode::PowerOff), script);
    assert!(matches!(result, Err(AgentError::Rejected { .. })), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_fails_if_the_sync_times_out() {
    let (mut agent, _guest) = agent();
    let timed_out = agent.shutdown(ShutdownMode::PowerOff).await;
    assert!(matches!(timed_out, Err(AgentError::Timeout { command: Command::Sync, .. })), "{timed_out:?}");
}

#[tokio::test]
async fn the_clock_is_set_in_nanoseconds() {
    let (mut agent, mut guest) = agent();
    let now = std::time::UNIX_EPOCH + std::time::Duration::new(1_700_000_000, 5);
    let script = async {
        let arguments = guest.sync_and_expect("guest-set-time").await;
        assert_eq!(arguments, json!({"time": 1_700_000_000_000_000_005u64}));
        guest.respond(json!({})).await;
    };
    together!(async { agent.set_time(now).await.unwrap() }, script);
}

#[tokio::test]
async fn a_program_runs_and_its_output_is_bounded() {
    let (mut agent, mut guest) = agent();
    use base64::Engine;
    let base64 = |bytes: &[u8]| base64::engine::general_purpose::STANDARD.encode(bytes);
    let long = vec![b'x'; MAX_OUTPUT_BYTES + 1];
    let script = async {
        let arguments = guest.sync_and_expect("guest-exec").await;
        let expected = json!({
            "path": "/bin/sh", "arg": ["-c", "cat"], "env": ["A=b"], "input-data": base64(b"in"), "capture-output": true,
        });
        assert_eq!(arguments, expected);
        guest.respond(json!({"pid": 77})).await;
        assert_eq!(guest.expect("guest-exec-status").await, json!({"pid": 77}));
        guest.respond(json!({"exited": false})).await;
        guest.expect("guest-exec-status").await;
        let output = json!({"exited": true, "exitcode": 3, "out-data": base64(&long), "err-data": base64(b"\xff\n"), "err-truncated": true});
        guest.respond(output).await;
        guest.expect("guest-exec-status").await;
        guest.respond(json!({"exited": true, "signal": 9, "out-data": "not base64!"})).await;
    };
    let work = async {
        let request = ExecRequest {
            path: "/bin/sh".into(),
            arguments: vec!["-c".into(), "cat".into()],
            environment: vec!["A=b".into()],
            input: b"in".to_vec(),
        };
        let pid = agent.exec(&request).await.unwrap();
        assert_eq!(agent.exec_status(pid).await.unwrap(), ExecStatus::Running);
        let ExecStatus::Exited(outcome) = agent.exec_status(pid).await.unwrap() else {
            panic!("the process should have exited")
        };
        assert_eq!((outcome.exit_code, outcome.signal), (Some(3), None));
        assert_eq!((outcome.stdout.bytes.len(), outcome.stdout.is_truncated), (MAX_OUTPUT_BYTES, true));
        assert_eq!((&*outcome.stderr.bytes, outcome.stderr.is_truncated), (&b"\xff\n"[..], true));
        assert!(matches!(agent.exec_status(pid).await, Err(AgentError::InvalidResponse { .. })));
    };
    together!(work, script);
}

#[tokio::test]
async fn a_command_without_bounds_never_reaches_the_guest() {
    let (mut agent, _guest) = agent();
    let path = || "/bin/true".to_owned();
    for bad in [
        ExecRequest::default(),
        ExecRequest { path: path(), arguments: vec!["x".repeat(40_000)], ..ExecRequest::default() },
        ExecRequest { path: path(), arguments: vec!["a\0b".into()], ..ExecRequest::default() },
        ExecRequest { path: path(), input: vec![0; 70_000], ..ExecRequest::default() },
    ] {
        assert!(matches!(agent.exec(&bad).await, Err(AgentError::BadArgument { .. })));
    }
}

#[tokio::test]
async fn a_guard_reports_an_early_thaw() {
    let thaw_results = [Ok(2), Ok(1), Err(AgentError::Closed)];
    let mut results = Vec::new();
    for thaw_result in thaw_results {
        let (guard, released) = FrozenGuard::new(2);
        assert_eq!(guard.filesystems(), 2);
        let task = async {
            let reply: super::freeze::ThawReply = released.await.unwrap();
            reply.send(thaw_result).unwrap();
        };
        results.push(together!(guard.thaw(), task));
    }
    assert!(matches!(results[..], [Ok(()), Err(AgentError::ThawedEarly), Err(AgentError::Closed)]), "{results:?}");
    let (guard, released) = FrozenGuard::new(2);
    drop(released);
    assert!(matches!(guard.thaw().await, Err(AgentError::ThawedEarly)), "the freeze has timed out");
}

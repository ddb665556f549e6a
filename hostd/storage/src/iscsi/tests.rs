use std::os::unix::fs::PermissionsExt;

use super::*;
use crate::system::fake::FakeHost;

const PASSWORD: &str = "s3cret = #with $igns";

/// Keeps its node records at `record`. A portal accepts the password in the file `password`, rejects connections while
/// `down-N` exists, and hangs while `hung-N` exists. N is the last number of its address.
fn host_with_iscsiadm(record: &str) -> FakeHost {
    let host = FakeHost::new(&format!("echo '{PASSWORD}' >password"));
    let script = r#"
        if [ $2 = session ]; then rm -r sys/class/iscsi_session/session$4; exit; fi
        address=${6%:*} port=${6#*:}; n=${address##*.} record=RECORD
        shift 6
        case "$*" in
        "-o new") put $record "node.name = iqn.a" ;;
        "-o update"*) shift 2; while [ $# != 0 ]; do echo "$2 = $4" >>$record; shift 4; done ;;
        --login)
            while [ -e "$PWD/hung-$n" ]; do sleep 0.05; done
            [ ! -e down-$n ] || { echo "connection timed out" >&2; exit 8; }
            grep -qxF "node.session.auth.password = $(cat password)" $record || { echo "authorization failure" >&2; exit 24; }
            session $n $address $port ;;
        esac"#;
    host.install_program("iscsiadm", &script.replace("RECORD", record));
    host
}

fn default_host() -> FakeHost {
    host_with_iscsiadm("var/lib/iscsi/nodes/iqn.a/$address,$port")
}

fn connect(host: &FakeHost, portals: &str, password: &str) -> Result<Vec<String>> {
    let target = Iscsi { portal: portals.to_owned(), target: "iqn.a".to_owned(), user: Some("lab".to_owned()) };
    Ok(log_in(&host.system, &target, &|| Ok(password.to_owned()))?.iter().map(Session::id).collect())
}

fn wait_for_logins(host: &FakeHost) {
    let is_running =
        |all: &mut Logins| all.iter().any(|(key, it)| key.0 == host.system && matches!(it, LoginState::Running));
    drop(LOGIN_ENDED.wait_while(lock_logins(), is_running));
}

fn login_attempts(host: &FakeHost, address: &str) -> usize {
    host.calls().iter().filter(|call| call.ends_with(&format!("{address}:3260 --login"))).count()
}

#[test]
fn the_password_reaches_the_node_record_and_no_command_line() {
    for record in ["var/lib/iscsi/nodes/iqn.a/192.0.2.1,3260", "etc/iscsi/nodes/iqn.a/192.0.2.1,3260,1/default"] {
        let host = host_with_iscsiadm(record);
        // Left by an upgrade that moved the database.
        host.sh("put etc/iscsi/nodes/iqn.a/192.0.2.1,3260,2/default 'node.session.auth.password = old'");
        assert_eq!(connect(&host, "192.0.2.1:3260", PASSWORD).unwrap(), ["1"]);
        assert!(!host.read("calls").contains("s3cret"), "{:?}", host.calls());
        assert_eq!(host.path(record).metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert!(host.read("etc/iscsi/nodes/iqn.a/192.0.2.1,3260,2/default").ends_with("= old\n"));
    }
}

#[test]
fn no_login_is_tried_if_the_password_cannot_be_stored() {
    let elsewhere = host_with_iscsiadm("opt/iscsi/record");
    let error = connect(&elsewhere, "192.0.2.1:3260", PASSWORD).unwrap_err().to_string();
    assert!(error.contains("neither below /var/lib/iscsi nor below /etc/iscsi"), "{error}");
    let host = default_host();
    for password in ["s3cret\nnode.startup = automatic", "s3cret ", &"s3cret".repeat(43)] {
        let error = connect(&host, "192.0.2.1:3260", password).unwrap_err().to_string();
        assert!(error.contains("cannot store the CHAP password") && !error.contains("s3cret"), "{error}");
    }
    assert_eq!(login_attempts(&elsewhere, "192.0.2.1") + login_attempts(&host, "192.0.2.1"), 0);
}

#[test]
fn a_portal_that_hangs_delays_no_probe_and_is_used_once_it_responds() {
    let (host, portals) = (default_host(), "192.0.2.1:3260,192.0.2.2:3260");
    host.sh("touch hung-1");
    for _ in 0..3 {
        assert_eq!(connect(&host, portals, PASSWORD).unwrap(), ["2"]);
    }
    host.sh("rm hung-1");
    wait_for_logins(&host);
    assert_eq!(connect(&host, portals, PASSWORD).unwrap(), ["1", "2"]);
    assert_eq!([login_attempts(&host, "192.0.2.1"), login_attempts(&host, "192.0.2.2")], [1, 1]);
}

#[test]
fn without_any_session_each_portal_is_reported_and_retried_at_once() {
    let (host, portals) = (default_host(), "192.0.2.1:3260,192.0.2.2:3260");
    host.sh("touch down-1");
    let error = connect(&host, portals, "wrong").unwrap_err().to_string();
    assert!(error.contains("192.0.2.1:3260: iscsiadm failed: connection timed out"), "{error}");
    assert!(error.contains("192.0.2.2:3260: iscsiadm failed: authorization failure"), "{error}");
    assert_eq!(connect(&host, portals, PASSWORD).unwrap(), ["2"]);
}

#[test]
fn a_lost_session_is_created_again_and_a_failed_login_is_retried_after_a_delay() {
    let (host, portals) = (default_host(), "192.0.2.1:3260,192.0.2.2:3260");
    let probe = || {
        connect(&host, portals, PASSWORD).unwrap();
        wait_for_logins(&host);
        (login_attempts(&host, "192.0.2.2"), Session::list_for_target(&host.system, "iqn.a").len())
    };
    let set_failure_time = |time: Instant| {
        let key = (host.system.clone(), "iqn.a".to_owned(), "192.0.2.2:3260".parse().unwrap());
        let Some(LoginState::Ended { error, .. }) = lock_logins().remove(&key) else { panic!("no login has ended") };
        lock_logins().insert(key, LoginState::Ended { at: time, error });
    };
    assert_eq!(probe(), (1, 2));
    host.sh("rm -r sys/class/iscsi_session/session2; touch down-2");
    assert_eq!(probe(), (2, 1));
    host.sh("rm down-2");
    set_failure_time(Instant::now() + 100 * RETRY_DELAY);
    assert_eq!(probe(), (2, 1));
    set_failure_time(Instant::now() - RETRY_DELAY);
    assert_eq!(probe(), (3, 2));
}

#[test]
fn an_existing_session_needs_no_password() {
    let host = FakeHost::new("session 1 2001:0db8:0000:0000:0000:0000:0000:0001 3260");
    let portal = "[2001:db8::1]:3260,192.0.2.2:3260".to_owned();
    let target = Iscsi { portal, target: "iqn.a".to_owned(), user: Some("lab".to_owned()) };
    let sessions = log_in(&host.system, &target, &|| reject("no leader")).unwrap();
    assert_eq!(sessions.iter().map(Session::portal).collect::<Vec<_>>(), ["[2001:db8::1]:3260".parse().ok()]);
}

#[test]
fn only_a_broken_session_with_an_old_password_is_replaced() {
    let host = default_host();
    host.sh(&format!(
        "session 1 192.0.2.1 3260; cd sys/class/iscsi_session/session1; put username lab; put password '{PASSWORD}'"
    ));
    let set_state = |state: &str| host.sh(&format!("put sys/class/iscsi_session/session1/state {state}"));
    let target =
        Iscsi { portal: "192.0.2.1:3260".to_owned(), target: "iqn.a".to_owned(), user: Some("lab".to_owned()) };
    let probe = |passwords: &[&str]| {
        end_stale_sessions(&host.system, &target, &|| Ok(passwords.iter().map(ToString::to_string).collect()));
        connect(&host, &target.portal, "changed").unwrap();
    };
    for (state, passwords) in [("FAILED", &["changed", PASSWORD][..]), ("LOGGED_IN", &["changed"])] {
        set_state(state);
        probe(passwords);
        assert_eq!(host.calls(), [""; 0]);
    }
    set_state("FAILED");
    host.sh("put password changed");
    probe(&["changed"]);
    assert!(Session::list_for_target(&host.system, "iqn.a")[0].is_logged_in(), "{:?}", host.calls());
}

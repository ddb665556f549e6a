use hostd_api::SecretText;
use serde_json::json;

use super::AgentError;
use super::accounts::AccountRequest;
use super::client::GuestAgent;
use super::fake_guest::{FakeGuest, pair};

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIEFCQ0RFRkdISUpLTE1OT1BRUlNUVVZXWFlaW1xdXl9g";
const LIST: &str = "guest-ssh-get-authorized-keys";

async fn run(request: AccountRequest, script: impl AsyncFnOnce(&mut FakeGuest)) -> Result<Vec<String>, AgentError> {
    let (stream, mut guest) = pair();
    let mut agent = GuestAgent::new(stream);
    tokio::join!(agent.execute_account_request(&request), script(&mut guest)).0
}

#[tokio::test]
async fn no_error_quotes_the_password() {
    for (message, is_shown) in [("no such user", true), ("bad line ann:hunte", false), ("bad aHVudGVyMg==", false)] {
        let request = AccountRequest::set_password("ann", &SecretText::new("hunter2")).unwrap();
        assert!(!format!("{request:?}").contains("hunter2"));
        let result = run(request, async |guest| {
            let arguments = guest.sync_and_expect("guest-set-user-password").await;
            assert_eq!(arguments, json!({"username": "ann", "password": "aHVudGVyMg==", "crypted": false}));
            guest.respond_with_error(message).await;
        });
        assert_eq!(result.await.unwrap_err().to_string().contains(message), is_shown, "{message}");
    }
}

#[test]
fn a_request_cannot_change_a_second_account() {
    let is_valid = |user: &str, password: &str| AccountRequest::set_password(user, &SecretText::new(password)).is_ok();
    assert!(is_valid("김 철수", "a:b 암호"));
    for (user, password) in [("ann", "a\nroot:b"), ("root:b", "a"), ("ann", "a\0b"), ("ann", ""), ("", "a")] {
        assert!(!is_valid(user, password), "{user:?} {password:?}");
    }
}

#[tokio::test]
async fn removal_ignores_options_and_comments_and_is_verified() {
    let line = format!("no-pty {KEY} old comment");
    for is_removed in [true, false] {
        let result = run(AccountRequest::remove_keys("ann", &[format!("{KEY} new")]).unwrap(), async |guest| {
            guest.sync_and_expect(LIST).await;
            guest.respond(json!({"keys": ["other", line]})).await;
            let arguments = guest.expect("guest-ssh-remove-authorized-keys").await;
            let sent = arguments["keys"].as_array().unwrap();
            assert!(sent.contains(&json!(line)) && sent.contains(&json!(format!("{line}\r"))));
            assert!(!sent.contains(&json!("other")));
            guest.respond(json!({})).await;
            guest.expect(LIST).await;
            let remaining = if is_removed { "other\x1b" } else { line.as_str() };
            guest.respond(json!({"keys": [remaining]})).await;
        });
        assert_eq!(result.await.ok(), is_removed.then(|| vec!["other".to_owned()]));
    }
}

#[tokio::test]
async fn a_user_without_a_key_file_has_no_key_to_remove() {
    let result = run(AccountRequest::remove_keys("ann", &[KEY.to_owned()]).unwrap(), async |guest| {
        guest.sync_and_expect(LIST).await;
        guest.respond_with_error("failed to read '/x': Failed to open file “/x”: No such file or directory").await;
    });
    assert!(matches!(result.await, Err(AgentError::UnknownSshKey { number: 1 })));
}

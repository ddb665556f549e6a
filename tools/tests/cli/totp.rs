//! `quorate login` with a password, and two-factor authentication. `oathtool` is the authenticator app.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use crate::site::{Host, TestDir};

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");
const PASSWORD: &str = "correct horse battery";

/// `quorate` without `--socket`, on a machine that trusts the CAs in `system-cas.pem`.
fn command(dir: &TestDir, line: &str) -> Command {
    let mut command = Command::new(QUORATE);
    command.args(line.split(' ')).current_dir(dir.path(""));
    command.env("XDG_CONFIG_HOME", dir.path("config")).env("SSL_CERT_FILE", dir.path("system-cas.pem"));
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Standard output on success, else standard error.
pub(crate) fn workstation(dir: &TestDir, line: &str, input: &str) -> Result<String, String> {
    let mut child = command(dir, line).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    if output.status.success() { Ok(out) } else { Err(err) }
}

#[track_caller]
fn rejects(dir: &TestDir, line: &str, expected: &str) {
    let error = workstation(dir, line, "").expect_err(line);
    assert!(error.contains(expected), "{line}: {error}");
}

fn address(host: &Host, name: &str) -> String {
    host.json(&format!("host show {name}"))["item"]["address"].as_str().unwrap().to_owned()
}

/// Creates the viewer `ann`.
fn site(dir: &TestDir) -> Host {
    let host = dir.site("n1");
    fs::write(dir.path("password"), PASSWORD).unwrap();
    host.ok("user create ann --password-file password");
    host.ok("role grant viewer --user ann");
    host
}

fn login_at(host: &Host, name: &str) -> String {
    format!("login --server https://{} --ca n1/data/identity/ca.pem --user ann", address(host, name))
}

/// Runs `user totp enable` with the current code. Returns the secret, the code and the recovery codes.
fn enable(dir: &TestDir) -> (String, String, Vec<String>) {
    let mut child = command(dir, "user totp enable --password-file password").spawn().unwrap();
    let (mut prompts, mut line) = (BufReader::new(child.stderr.take().unwrap()), String::new());
    prompts.read_line(&mut line).unwrap();
    let secret = line.split_whitespace().last().unwrap().to_owned();
    let code = dir.sh(&format!("oathtool --totp -b {secret}"));
    writeln!(child.stdin.take().unwrap(), "{code}").unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{line}{:?}", prompts.lines().collect::<Vec<_>>());
    (secret, code, String::from_utf8(output.stdout).unwrap().lines().map(str::to_owned).collect())
}

/// A code that is later than every code so far, and that hosts accept already.
fn next_code(dir: &TestDir, secret: &str) -> String {
    dir.sh(&format!("oathtool --totp -b {secret} --now '30 seconds'"))
}

#[test]
fn a_password_login_has_the_roles_of_its_user_and_ends_with_logout_or_a_new_password() {
    let dir = TestDir::new();
    let host = site(&dir);
    let login = login_at(&host, "n1");
    let error = workstation(&dir, &format!("{login} --password-file -"), "not the password").unwrap_err();
    assert!(error.contains("the name or the password is wrong") && !dir.path("config/quorate/current").exists());
    rejects(&dir, &login, "needs a terminal; use --password-file");
    let on_terminal =
        format!("echo {PASSWORD} | XDG_CONFIG_HOME=$PWD/config script -qec '{QUORATE} {login}' /dev/null");
    assert!(dir.sh(&on_terminal).contains("logged in as ann@local until"));
    workstation(&dir, "host list", "").unwrap();
    rejects(&dir, "user totp reset ann", "needs the role admin");

    let token = dir.path("config/quorate/contexts/default/token");
    fs::copy(&token, dir.path("copy")).unwrap();
    assert!(workstation(&dir, "logout", "").unwrap().contains("its session has ended") && !token.exists());
    let server = format!("--server https://{} --ca n1/data/identity/ca.pem", address(&host, "n1"));
    rejects(&dir, &format!("{server} --token-file copy host list"), "sign in again");

    workstation(&dir, &format!("{login}@local --password-file password"), "").unwrap();
    host.ok("user set ann --password-file password");
    rejects(&dir, "host list", "sign in again");
}

#[test]
fn a_code_is_required_and_valid_once_on_all_hosts_and_guesses_on_all_hosts_count_together() {
    let dir = TestDir::new();
    let (n1, n2) = (site(&dir), dir.host("n2"));
    n2.ok(&format!("join --wait {}", n1.ok("token create")));
    let logins = ["n1", "n2"].map(|name| format!("{} --password-file password", login_at(&n1, name)));
    workstation(&dir, &logins[1], "").unwrap();
    let unconfirmed = workstation(&dir, "user totp enable --password-file password", "abcdef\n").unwrap_err();
    assert!(unconfirmed.contains("the code is wrong"), "{unconfirmed}");
    let (secret, first_code, recovery_codes) = enable(&dir);
    assert!(n1.ok("user list").contains("by password and code"));

    rejects(&dir, &logins[0], "needs a code");
    rejects(&dir, &format!("{} --code {first_code}", logins[0]), "already used");
    let code = next_code(&dir, &secret);
    workstation(&dir, &format!("{} --code {code}", logins[1]), "").unwrap();
    rejects(&dir, &format!("{} --code {code}", logins[0]), "already used");

    let post = |method: &str, path: &str, body: &str| {
        dir.sh(&format!(
            "curl -sS --noproxy '*' --cacert n1/data/identity/ca.pem -X {method} --json '{body}' https://{}{path} \
             -H \"Authorization: Bearer $(cat config/quorate/contexts/default/token)\"",
            address(&n1, "n2")
        ))
    };
    let sign_in = format!(r#"{{"directory":"local","user":"ann","password":"{PASSWORD}"}}"#);
    assert!(post("POST", "/v1/session/password", &sign_in).contains("problem:code-required"));
    let change = format!(r#"{{"old":"{PASSWORD}","new":"another long password"}}"#);
    assert!(post("PUT", "/v1/session/password", &change).contains("problem:code-required"));

    let valid = dir.sh(&format!("oathtool --totp -b {secret} --now '60 seconds ago' --window 20"));
    let wrong = (100_000..).map(|code: u32| code.to_string()).find(|code| !valid.contains(code)).unwrap();
    for login in logins.iter().cycle().take(5) {
        rejects(&dir, &format!("{login} --code {wrong}"), "the code is wrong");
    }
    rejects(&dir, &format!("{} --code {}", logins[1], next_code(&dir, &secret)), "too many wrong codes");
    let by_recovery_code = format!("{} --code {}", logins[1], recovery_codes[3].to_uppercase());
    workstation(&dir, &by_recovery_code, "").unwrap();
    rejects(&dir, &by_recovery_code, "already used");
    assert!(workstation(&dir, "user totp show", "").unwrap().contains("9 recovery codes left"));

    let events = workstation(&dir, "-o json events --from oldest", "").unwrap();
    assert_eq!(events.matches("TotpCodeRejected").count(), 5);
    for secret in recovery_codes.iter().chain([&secret]) {
        assert!(!events.contains(secret));
        assert_eq!(dir.sh(&format!("grep -rliF -e {secret} n1/data n1/log n2/data n2/log || true")), "");
    }

    n1.ok("user totp reset ann");
    n2.catch_up();
    rejects(&dir, "host list", "sign in again");
    workstation(&dir, &logins[0], "").unwrap();
}

#[test]
fn codes_work_after_a_site_recovery_and_the_user_replaces_and_disables_them() {
    let dir = TestDir::new();
    let mut host = site(&dir);
    let login = format!("{} --password-file password", login_at(&host, "n1"));
    workstation(&dir, &login, "").unwrap();
    let (secret, _, old_codes) = enable(&dir);
    host.recover();
    workstation(&dir, &format!("{login} --code {}", next_code(&dir, &secret)), "").unwrap();

    let confirmed = |verb: &str, code: &str| format!("user totp {verb} --password-file password --code {code}");
    let new_codes = workstation(&dir, &confirmed("recovery-codes", &old_codes[0]), "").unwrap();
    rejects(&dir, &confirmed("disable", &old_codes[1]), "the recovery code is wrong");
    workstation(&dir, &confirmed("disable", new_codes.lines().nth(9).unwrap()), "").unwrap();
    workstation(&dir, &login, "").unwrap();
}

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::*;
use crate::api::all_routes;

fn permission_line(route: &Route) -> String {
    let access = match route.access {
        Access::Public(_) => "Public",
        Access::SignIn(_) => "SignIn",
        Access::Reauthenticate(_) => "Reauthenticate",
        Access::LocalRoot(_) => "LocalRoot",
        Access::Read(_) => "Read",
        Access::ReadOrUnjoinedRoot(_) => "ReadOrUnjoinedRoot",
        Access::FilteredRead(_) => "FilteredRead",
        Access::CheckedByOperation(_) => "CheckedByOperation",
        Access::Operate(_) => "Operate",
        Access::Administer(_) => "Administer",
        Access::Create(_) => "Create",
        Access::Take(_) => "Take",
        Access::ProjectRead(_) => "ProjectRead",
        Access::ProjectWrite(_) => "ProjectWrite",
    };
    let line = format!("{} {} {access}", route.path, route.method);
    route.permissions.iter().fold(line, |line, permission| format!("{line} {permission:?}"))
}

/// `QUORATE_WRITE_GOLDEN=1` only adds lines, so a changed permission always takes an edit of the table.
#[test]
fn every_route_has_the_permission_of_the_golden_table() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/permissions.txt");
    let actual: BTreeSet<_> = all_routes().map(permission_line).collect();
    let mut golden: BTreeSet<_> = fs::read_to_string(file).unwrap().lines().map(str::to_owned).collect();
    if std::env::var_os("QUORATE_WRITE_GOLDEN").is_some() {
        golden.extend(actual.clone());
        fs::write(file, Vec::from_iter(golden.clone()).join("\n") + "\n").unwrap();
    }
    let (changed, added) = (&golden - &actual, &actual - &golden);
    assert!(changed.is_empty(), "no route matches these lines of {file}: {changed:#?}");
    assert!(added.is_empty(), "add these lines to {file}, or set QUORATE_WRITE_GOLDEN=1: {added:#?}");
}

/// The quotas and the access recheck of a stream begin when its caller is identified.
#[test]
fn every_stream_identifies_its_caller() {
    let streams: Vec<_> = all_routes().filter(|route| route.kind() != RequestKind::Plain).collect();
    assert!(streams.len() >= 14, "consoles, transfers, captures and subscriptions are streams");
    for route in streams {
        let has_caller = matches!(
            route.access,
            Access::Read(_) | Access::ProjectRead(_) | Access::FilteredRead(_) | Access::CheckedByOperation(_)
        );
        assert!(has_caller, "{}", permission_line(route));
    }
}

#[test]
fn path_inputs_are_the_parameters_of_the_path() {
    for route in all_routes() {
        let in_path = route.path.split('/').filter_map(|part| part.strip_prefix('{')?.strip_suffix('}'));
        let inputs = route.inputs.iter().filter_map(|input| match input {
            Input::Path { name, .. } => Some(*name),
            _ => None,
        });
        let inputs: Vec<_> = inputs.collect();
        let parses_its_own_path = matches!(route.output, Output::Internal) && inputs.is_empty();
        assert!(parses_its_own_path || in_path.eq(inputs), "{} {}", route.method, route.path);
    }
}

/// The Rust code in a directory tree, without comment lines.
fn source_lines(path: &Path) -> Vec<String> {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().flat_map(|entry| source_lines(&entry.unwrap().path())).collect();
    }
    if path.extension().is_none_or(|extension| extension != "rs") {
        return Vec::new();
    }
    let source = fs::read_to_string(path).unwrap();
    source.lines().filter(|line| !line.trim_start().starts_with("//")).map(str::to_owned).collect()
}

fn route_declarations() -> String {
    source_lines(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../api/src/routes/table.rs")).join("\n")
}

/// Otherwise a client could compile a request that no host serves, or whose query or body the host does not read.
#[test]
fn every_declared_route_has_a_row_that_reads_its_query_and_body() {
    let table = route_declarations();
    let (_, table) = table.split_once("declare_routes! {").unwrap();
    for (declaration, _) in table.split(';').filter_map(|line| line.split_once("->")) {
        let name = identifiers(declaration.rsplit('"').next().unwrap()).next().unwrap();
        let inputs = all_routes().find(|route| route.operation_id == name).expect(name).inputs;
        let reads_query = inputs.iter().any(|input| matches!(input, Input::Query(_)));
        let reads_body = inputs.iter().any(|input| matches!(input, Input::Body(_) | Input::UnreadBody(_)));
        assert!(reads_query || !declaration.contains(" query("), "{name} ignores its query");
        assert!(reads_body || !declaration.contains(" body("), "{name} ignores its body");
    }
}

fn identifiers(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

/// The types that contain a secret at any depth. This reads the source, because a schema shows a secret as a string.
fn types_with_secrets(lines: &[String]) -> BTreeSet<&str> {
    let (mut uses, mut current) = (Vec::new(), None);
    for line in lines {
        if line.starts_with(|c: char| c != ' ') {
            current = identifiers(line).skip_while(|word| !["struct", "enum", "type"].contains(word)).nth(1);
        }
        if let Some(outer) = current {
            uses.extend(identifiers(line).map(|inner| (outer, inner)));
        }
    }
    // `EncryptedGuestSecrets` replaces the hash where it encrypts the secrets of these, and only if the request has
    // any.
    uses.retain(|(outer, _)| !["VmSpecBody", "VmRunOnceBody"].contains(outer));
    let mut found = BTreeSet::from(["Secret", "SecretText"]);
    while let Some(&(outer, _)) = uses.iter().find(|(outer, inner)| found.contains(inner) && !found.contains(outer)) {
        found.insert(outer);
    }
    found
}

/// The hash of any other body is stored with the idempotency key, where it allows offline guessing of the secret.
#[test]
fn every_write_with_a_secret_takes_a_secret_body() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let api_source = source_lines(&root.join("../api/src"));
    let secret_types = types_with_secrets(&api_source);
    assert!(secret_types.contains("S3Body"), "the scan misses nested secrets: {secret_types:?}");
    let table = route_declarations();
    let rows = source_lines(&root.join("src/api")).join("\n");
    for route in all_routes() {
        if !matches!(
            route.access,
            Access::Operate(_) | Access::Administer(_) | Access::Create(_) | Access::Take(_) | Access::ProjectWrite(_)
        ) {
            continue;
        }
        let name = route.operation_id;
        let (_, declaration) = table.split_once(&format!(" {name}(")).expect(name);
        let (types, _) = declaration.split_once("->").expect(name);
        let has_secret = identifiers(types).any(|word| secret_types.contains(word));
        let (_, row) = rows.split_once(&format!("\n    {name}(")).expect(name);
        let (inputs, _) = row.split_once("=>").expect(name);
        assert_eq!(inputs.contains("SecretBody("), has_secret, "{name} needs `SecretBody` exactly if it has a secret");
    }
}

/// [`types_with_secrets`] would miss such a field.
#[test]
fn no_field_that_is_named_like_a_secret_is_a_plain_string() {
    for line in source_lines(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../api/src")) {
        let field = line.trim().strip_prefix("pub ").and_then(|field| field.split_once(": "));
        let Some((name, "String," | "Option<String>,")) = field else { continue };
        let is_secret = ["password", "passphrase", "secret", "key", "token"].iter().any(|word| name.ends_with(*word));
        assert!(!is_secret, "use `SecretText` for {line}");
    }
}

#[test]
fn the_hashed_form_of_a_fence_device_omits_credentials_among_its_options() {
    let hashed = |ip: &str, password: &str| {
        let options = serde_json::json!({"ip": ip, "password": password, "community": password});
        let body = serde_json::json!({"name": "bmc", "agent": "fence_ipmilan", "options": options});
        format!("{:?}", serde_json::from_value::<hostd_api::host::FenceDeviceBody>(body).unwrap())
    };
    assert_eq!(hashed("192.0.2.1", "one"), hashed("192.0.2.1", "two"));
    assert_ne!(hashed("192.0.2.1", "one"), hashed("192.0.2.2", "one"));
}

//! Handlers parse a request, call `operations` and render the result. A rule that a handler implemented itself would be
//! missing from every other API.
//!
//! The fields of `Reader` and `Requester` are private, so the compiler keeps most handlers away from the state. This test
//! covers the paths that have to stay public: `Writer`, and the `Host` of `Api`.

use std::fs;
use std::path::Path;

/// Source text that means a command, a permission check, or direct access to the state.
const FORBIDDEN: [&str; 10] =
    ["Command", "Caller", "Right::", ".require(", ".caller", "find::", ".member", "fold()", "writer.", ".state"];

/// The middleware in `mod.rs` reports the applied seq and counts requests. `extract.rs` builds the `Writer`.
const ALLOWED: [(&str, &str); 3] = [("mod.rs", ".member"), ("mod.rs", "fold()"), ("extract.rs", "writer.")];

#[test]
fn handlers_contain_no_commands_permission_checks_or_state_access() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/api");
    let mut violations = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let file = path.file_name().unwrap().to_str().unwrap();
        if file.ends_with("tests.rs") {
            continue;
        }
        let source = fs::read_to_string(&path).unwrap();
        for (line, number) in source.lines().zip(1..).filter(|(line, _)| !line.trim_start().starts_with("//")) {
            let code = line.replace("CommandResponse", "");
            let found = FORBIDDEN.iter().filter(|text| code.contains(**text) && !ALLOWED.contains(&(file, text)));
            violations.extend(found.map(|text| format!("{file}:{number}: {text}")));
        }
    }
    assert!(violations.is_empty(), "move this code to hostd/service/src/operations:\n{}", violations.join("\n"));
}

//! The top-level modules of each hostd crate must not import each other in a cycle.
//!
//! Cargo rejects cycles between crates, but rustc accepts them between modules. The check reads the source text, and
//! relies on rustfmt's layout to skip inline test modules.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// For each top-level module, the other top-level modules that it imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

fn entries(directory: &Path) -> Vec<PathBuf> {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect()
}

/// Rust files below `path`, without tests and fixtures.
fn product_files(path: &Path) -> Vec<PathBuf> {
    let name = path.file_stem().unwrap().to_str().unwrap();
    if name == "tests" || name.ends_with("_tests") || name.starts_with("test_") || name.starts_with("fake_") {
        return Vec::new();
    }
    if path.is_dir() {
        return entries(path).iter().flat_map(|entry| product_files(entry)).collect();
    }
    path.extension().is_some_and(|extension| extension == "rs").then(|| path.to_owned()).into_iter().collect()
}

/// The source without comment lines and inline test modules.
fn product_code(source: &str) -> String {
    let (mut code, mut previous, mut in_tests) = (String::new(), "", false);
    for line in source.lines() {
        in_tests |= previous == "#[cfg(test)]" && line.starts_with("mod ") && line.ends_with('{');
        if !in_tests && !line.trim_start().starts_with("//") {
            code.extend([line, "\n"]);
        }
        in_tests &= line != "}";
        previous = line;
    }
    code
}

/// The first segment of a path, or of each path in a `{...}` group, at the start of `code`.
fn first_segments(code: &str) -> Vec<&str> {
    fn identifier(text: &str) -> &str {
        text.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap()
    }
    if !code.starts_with('{') {
        return vec![identifier(code)];
    }
    let (mut segments, mut depth) = (Vec::new(), 0);
    for (at, c) in code.char_indices() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match (depth, c) {
            (0, _) => break,
            (1, '{' | ',') => segments.push(identifier(&code[at + 1..])),
            _ => {}
        }
    }
    segments
}

/// The names that `code` takes from the crate root. `depth` is the number of `super::` that reach the root.
fn root_names(code: &str, depth: usize) -> Vec<&str> {
    let after = |prefix: &str| -> Vec<_> { code.match_indices(prefix).map(|(at, _)| at + prefix.len()).collect() };
    let starts = [after("crate::"), after(&"super::".repeat(depth))].concat();
    starts.into_iter().flat_map(|at| first_segments(&code[at..])).collect()
}

/// Items that `lib.rs` re-exports, each with the module that defines it.
fn reexports(lib: &str) -> BTreeMap<&str, &str> {
    let uses = lib.lines().filter_map(|line| line.strip_prefix("pub use ")?.split_once("::"));
    uses.flat_map(|(module, items)| first_segments(items).into_iter().map(move |item| (item, module))).collect()
}

fn imports(src: &Path) -> Imports {
    let lib = fs::read_to_string(src.join("lib.rs")).unwrap();
    let reexports = reexports(&lib);
    let mut imports = Imports::new();
    for file in product_files(src) {
        let path = file.strip_prefix(src).unwrap().with_extension("");
        let segments: Vec<_> = path.iter().map(|part| part.to_str().unwrap()).filter(|part| *part != "mod").collect();
        let code = product_code(&fs::read_to_string(&file).unwrap());
        let names = root_names(&code, segments.len()).into_iter();
        let modules = names.map(|name| reexports.get(name).copied().unwrap_or(name));
        let others = modules.filter(|module| *module != segments[0]).map(str::to_owned);
        imports.entry(segments[0].to_owned()).or_default().extend(others);
    }
    imports
}

/// The shortest cycle through `start`, as `a -> b -> a`.
fn cycle_through(imports: &Imports, start: &str) -> Option<String> {
    let (mut paths, mut visited) = (vec![vec![start]], BTreeSet::new());
    while !paths.is_empty() {
        let path = paths.remove(0);
        for next in imports.get(*path.last()?).into_iter().flatten() {
            let longer = [path.as_slice(), &[next]].concat();
            if next == start {
                return Some(longer.join(" -> "));
            }
            paths.extend(visited.insert(next).then_some(longer));
        }
    }
    None
}

fn cycles(src: &Path) -> Vec<String> {
    let imports = imports(src);
    imports.keys().filter_map(|module| cycle_through(&imports, module)).collect()
}

#[test]
fn no_hostd_crate_has_an_import_cycle() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR"));
    let crates = [".", "api", "client", "node", "agent", "service", "rest"];
    let sources = crates.map(|path| top.join(path).join("src"));
    let found: Vec<_> = sources.iter().map(|src| (src, cycles(src))).filter(|(_, cycles)| !cycles.is_empty()).collect();
    assert!(found.is_empty(), "move the shared item into the lower module: {found:#?}");
}

/// `serve` takes only admitted listeners, so a way around the admission layer needs one of these calls.
#[test]
fn only_the_admission_layer_accepts_and_serves_connections() {
    let calls: [(&str, &[&str]); 8] = [
        (".accept()", &["node/src/admission/socket.rs"]),
        ("poll_accept(", &[]),
        ("listener.incoming()", &[]),
        ("ListenerStream", &[]),
        ("axum::serve", &[]),
        ("server::conn", &["rest/src/serve/http.rs"]),
        ("Admission::new(", &["src/daemon.rs"]),
        ("Requester::authenticate(", &["src/ovirt_api/backend.rs", "rest/src/api/extract.rs"]),
    ];
    let top = Path::new(env!("CARGO_MANIFEST_DIR"));
    let directories = ["src", "node/src", "agent/src", "service/src", "rest/src", "ovirt/src"];
    for file in directories.iter().flat_map(|directory| product_files(&top.join(directory))) {
        let code = product_code(&fs::read_to_string(&file).unwrap());
        let name = file.strip_prefix(top).unwrap().to_str().unwrap();
        for (call, owners) in calls {
            assert_eq!(code.contains(call), owners.contains(&name), "{name}: `{call}` belongs in {owners:?} (ADR 61)");
        }
    }
}

#[test]
fn cycles_are_found_in_every_form_of_import_but_not_in_tests_or_comments() {
    let cases = [
        ("b.rs", "use crate::a::A;", true),
        ("b.rs", "use crate::{\n    c::{C, D},\n    a,\n};", true),
        ("b.rs", "fn f() { super::a::f() }", true),
        ("b.rs", "use crate::Reexported;", true),
        ("b/inner.rs", "use super::super::a;", true),
        ("b.rs", "#[cfg(test)]\nmod tests {\n}\nuse crate::a;", true),
        ("b/inner.rs", "use super::a;", false),
        ("b.rs", "use crate::{c::{x, a}, d};", false),
        ("b.rs", "/// See [`crate::a`].", false),
        ("b.rs", "#[cfg(test)]\nmod tests {\n    use crate::a;\n}", false),
        ("b/tests.rs", "use crate::a;", false),
    ];
    for (file, source, is_cycle) in cases {
        let directory = tempfile::tempdir().unwrap();
        let src = directory.path();
        fs::create_dir(src.join("b")).unwrap();
        for (file, source) in [("lib.rs", "pub use a::Reexported;"), ("a.rs", "use crate::b;"), (file, source)] {
            fs::write(src.join(file), source).unwrap();
        }
        let expected: &[&str] = if is_cycle { &["a -> b -> a", "b -> a -> b"] } else { &[] };
        assert_eq!(cycles(src), expected, "{file}: {source}");
    }
}

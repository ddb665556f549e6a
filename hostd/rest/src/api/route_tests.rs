use std::collections::BTreeSet;
use std::fs;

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

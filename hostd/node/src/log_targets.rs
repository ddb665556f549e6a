//! Translates log filters such as `hostd::reconcile=debug` to the tracing targets of the hostd crates.
//!
//! A tracing target is the path of the module that logs, for example `hostd_agent::reconcile`. Operators write the
//! public path, `hostd::reconcile`, which does not depend on the crate that holds the module.

/// Prefixes of public paths, each with a target prefix that it stands for. Single modules are listed if they log and
/// are re-exported below another parent. A plain `hostd` needs no entry, because filters match by prefix.
const TARGETS: [(&str, &str); 13] = [
    ("hostd::", "hostd_node::"),
    ("hostd::", "hostd_agent::"),
    ("hostd::", "hostd_service::"),
    ("hostd::", "hostd_rest::"),
    ("hostd::bootstrap::admit", "hostd_node::admit"),
    ("hostd::bootstrap::ca", "hostd_node::ca"),
    ("hostd::bootstrap::known_peers", "hostd_node::known_peers"),
    ("hostd::storage::write_ahead", "hostd_agent::reconcile::write_ahead"),
    // Former names of modules, so that existing filters keep working.
    ("hostd::agent::folders", "hostd_agent::reconcile::directories"),
    ("hostd::bootstrap::authority", "hostd_node::ca"),
    ("hostd::standing", "hostd::systemd_status"),
    ("hostd::storage::chores", "hostd_agent::storage::background_tasks"),
    ("hostd::storage::keeper", "hostd_agent::storage::metadata_owner"),
];

/// Former targets and their replacements. They apply in order, so a module comes before its parent.
const RENAMED_TARGETS: &[(&str, &str)] = &[
    ("hostd_agent::agent::group", "hostd_agent::agent::cgroup"),
    ("hostd_agent::agent::reconcile", "hostd_agent::agent::event_loop"),
    ("hostd_agent::agent::suspended", "hostd_agent::agent::suspension"),
    ("hostd_service::offsite::site_backup", "hostd_service::offsite::site"),
    ("consensus::network::reach", "consensus::network::reachability"),
    ("hostd_agent::agent", "hostd_agent::reconcile"),
    ("hostd_node::authority", "hostd_node::ca"),
    ("hostd_node::duties", "hostd_node::leader_tasks"),
    ("hostd_service::offsite", "hostd_service::backup"),
    ("hostd_service::people", "hostd_service::users"),
];

fn with_current_target(directive: &str) -> String {
    let mut directive = directive.to_owned();
    for &(former, current) in RENAMED_TARGETS {
        if directive.strip_prefix(former).is_some_and(|rest| rest.is_empty() || rest.starts_with([':', '[', '='])) {
            directive.replace_range(..former.len(), current);
        }
    }
    directive
}

/// Adds the equivalent directives for every `hostd::` directive in a comma-separated filter.
pub(crate) fn translate(filter: &str) -> String {
    let split = filter
        .split(',')
        .map(|directive| directive.trim())
        .map(|directive| directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len())));
    let mut directives: Vec<_> = split.filter(|(path, _)| path.starts_with("hostd::")).collect();
    // Of two directives for one target the later wins, so the more specific path must come last.
    directives.sort_by_key(|(path, _)| path.len());
    let mut translated = String::new();
    for (path, rest) in directives {
        for (public, target) in TARGETS {
            if let Some(below) = path.strip_prefix(public).or(public.starts_with(path).then_some("")) {
                translated.extend([target, below, rest, ","]);
            }
        }
    }
    (translated + filter).split(',').map(with_current_target).collect::<Vec<_>>().join(",")
}

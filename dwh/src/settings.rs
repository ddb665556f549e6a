//! The database that `dwhd.service` writes, so that `quorate report` reads the same one.

const ENVIRONMENT_FILE: &str = "/etc/default/dwhd";

/// `None` if the file is missing, unreadable or does not set a database.
pub(crate) fn service_database() -> Option<String> {
    database_in(&std::fs::read_to_string(ENVIRONMENT_FILE).ok()?).map(str::to_owned)
}

/// As in systemd, the last assignment wins and its value may be quoted.
fn database_in(environment: &str) -> Option<&str> {
    let value = environment.lines().rev().find_map(|line| line.trim().strip_prefix("QUORATE_DATABASE="))?;
    let unquoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.strip_suffix(quote));
    Some(unquoted.unwrap_or(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_assignment_of_the_database_is_used() {
        let file =
            "QUORATE_DATABASE=sqlite:/a\nQUORATE_DATABASE=\"postgres://db/q?a=b\"\n#QUORATE_DATABASE=sqlite:/b\n";
        assert_eq!(database_in(file), Some("postgres://db/q?a=b"));
        assert_eq!(database_in("QUORATE_KEEP_HOURS=30d\n"), None);
    }
}

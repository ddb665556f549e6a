//! Maps row structs to tables, and generates the upsert SQL for SQLite and PostgreSQL.

use sqlx::any::AnyArguments;
use sqlx::query::Query;
use sqlx::{Any, AssertSqlSafe, Transaction};

pub type Statement<'q> = Query<'q, Any, AnyArguments>;

/// SQLite allows 32766 parameters in a statement, PostgreSQL 65535.
const PARAMETERS_MAX: usize = 32_000;

/// A table row, or the subset of its columns that one writer owns.
pub trait Row: Send + Sync {
    const TABLE: &'static str;
    /// The primary key columns.
    const KEYS: &'static [&'static str];
    const VALUES: &'static [&'static str];

    fn bind<'q>(&self, statement: Statement<'q>) -> Statement<'q>;
}

/// What to do if a row with the same key exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConflictAction {
    /// Keep the existing row.
    DoNothing,
    /// Overwrite the columns of this row type, and keep the others.
    Update,
    /// Like `Update`, but only if the new row was measured for at least as long.
    UpdateUnlessShorter,
}

/// Defines a struct whose fields map to the columns of the same names. sqlx can derive this, but its macros would
/// compile sqlx twice.
macro_rules! from_columns {
    ($(#[$doc:meta])* $seen:vis struct $name:ident { $($(#[$field_doc:meta])* $field_seen:vis $field:ident: $type:ty,)* }) => {
        $(#[$doc])*
        $seen struct $name { $($(#[$field_doc])* $field_seen $field: $type,)* }

        impl sqlx::FromRow<'_, sqlx::any::AnyRow> for $name {
            fn from_row(row: &sqlx::any::AnyRow) -> sqlx::Result<Self> {
                Ok(Self { $($field: sqlx::Row::try_get(row, stringify!($field))?,)* })
            }
        }
    };
}
pub(crate) use from_columns;

macro_rules! rows {
    ($(
        $(#[$doc:meta])*
        $name:ident in $table:literal by { $($(#[$key_doc:meta])* $key:ident: $key_type:ty,)+ }
        with { $($(#[$value_doc:meta])* $value:ident: $type:ty,)* }
    )*) => {$(
        $crate::table::from_columns! {
            $(#[$doc])*
            #[derive(Debug, Clone, PartialEq, Default, serde::Serialize)]
            #[allow(unreachable_pub, reason = "only some tables are in public modules")]
            pub struct $name { $($(#[$key_doc])* pub $key: $key_type,)+ $($(#[$value_doc])* pub $value: $type,)* }
        }

        impl $crate::table::Row for $name {
            const TABLE: &'static str = $table;
            const KEYS: &'static [&'static str] = &[$(stringify!($key)),+];
            const VALUES: &'static [&'static str] = &[$(stringify!($value)),*];

            fn bind<'q>(&self, statement: $crate::table::Statement<'q>) -> $crate::table::Statement<'q> {
                statement$(.bind(self.$key.clone()))+$(.bind(self.$value.clone()))*
            }
        }
    )*};
}
pub(crate) use rows;

/// Upserts rows, whose keys must be unique.
pub async fn upsert<R: Row>(
    transaction: &mut Transaction<'_, Any>,
    rows: &[R],
    conflict_action: ConflictAction,
) -> sqlx::Result<()> {
    // SQLite searches all numbered parameters for each one, which is slow. PostgreSQL requires numbered parameters.
    let has_numbered_parameters = transaction.backend_name() != "SQLite";
    let rows_per_statement = PARAMETERS_MAX / (R::KEYS.len() + R::VALUES.len());
    for chunk in rows.chunks(rows_per_statement) {
        let statement =
            sqlx::query(AssertSqlSafe(insert_sql::<R>(chunk.len(), conflict_action, has_numbered_parameters)));
        // Each chunk length is a different statement, so cache only the two common lengths.
        let statement = statement.persistent(chunk.len() == 1 || chunk.len() == rows_per_statement);
        chunk.iter().fold(statement, |statement, row| row.bind(statement)).execute(&mut **transaction).await?;
    }
    Ok(())
}

fn insert_sql<R: Row>(row_count: usize, conflict_action: ConflictAction, has_numbered_parameters: bool) -> String {
    let columns: Vec<&str> = R::KEYS.iter().chain(R::VALUES).copied().collect();
    let row = |index: usize| {
        let placeholder = |column| match has_numbered_parameters {
            true => format!("${}", index * columns.len() + column),
            false => "?".to_owned(),
        };
        let placeholders = (1..=columns.len()).map(placeholder);
        format!("({})", placeholders.collect::<Vec<_>>().join(", "))
    };
    let rows: Vec<String> = (0..row_count).map(row).collect();
    let assignments: Vec<String> = R::VALUES.iter().map(|value| format!("{value} = excluded.{value}")).collect();
    let on_conflict = match conflict_action {
        ConflictAction::DoNothing => "NOTHING".to_owned(),
        ConflictAction::Update => format!("UPDATE SET {}", assignments.join(", ")),
        ConflictAction::UpdateUnlessShorter => {
            let table = R::TABLE;
            format!("UPDATE SET {} WHERE COALESCE({table}.ms, 0) <= excluded.ms", assignments.join(", "))
        }
    };
    let (table, columns, rows, keys) = (R::TABLE, columns.join(", "), rows.join(", "), R::KEYS.join(", "));
    format!("INSERT INTO {table} ({columns}) VALUES {rows} ON CONFLICT ({keys}) DO {on_conflict}")
}

#[cfg(test)]
mod tests {
    use super::*;

    rows! {
        Seen in "seen" by { host: i64, at_ms: i64, } with { ms: i64, cpu: Option<f64>, }
    }

    #[test]
    fn rows_are_upserted_in_one_statement() {
        assert_eq!(
            insert_sql::<Seen>(2, ConflictAction::DoNothing, true),
            "INSERT INTO seen (host, at_ms, ms, cpu) VALUES ($1, $2, $3, $4), ($5, $6, $7, $8) ON CONFLICT (host, at_ms) DO NOTHING"
        );
        let grows = insert_sql::<Seen>(1, ConflictAction::UpdateUnlessShorter, false);
        assert!(grows.contains("VALUES (?, ?, ?, ?) ON"), "{grows}");
        assert!(
            grows.ends_with(
                "DO UPDATE SET ms = excluded.ms, cpu = excluded.cpu WHERE COALESCE(seen.ms, 0) <= excluded.ms"
            )
        );
    }
}

//! Cleave's own statements on the connections of handlers and of migrations.

use cleave_protocol::builtin::settings::DatabaseSettings;
use cleave_sql_text::MIGRATIONS_TABLE;

/// Size of the pages of files that Cleave creates.
const PAGE_BYTES: u64 = 4_096;
/// Size to which the write-ahead log shrinks after a large transaction.
pub(crate) const WAL_BYTES_KEPT: u64 = 16 << 20;
/// Fails if the start of the file is damaged.
pub(crate) const READ_SCHEMA: &str = "SELECT count(*) FROM sqlite_schema";

fn settings_of_all(settings: &DatabaseSettings) -> String {
    format!(
        "PRAGMA synchronous = full; PRAGMA max_page_count = {}; PRAGMA journal_size_limit = {WAL_BYTES_KEPT};",
        settings.file_bytes_max / PAGE_BYTES
    )
}

/// Returns the settings of a handler's connection. Temporary files would be outside of every limit.
pub(super) fn handler_settings(settings: &DatabaseSettings) -> String {
    format!(
        "{} PRAGMA foreign_keys = on; PRAGMA temp_store = memory",
        settings_of_all(settings)
    )
}

/// Returns the settings for migrations. With foreign keys, rebuilding a table would delete the rows that refer to it.
pub(crate) fn migration_settings(settings: &DatabaseSettings) -> String {
    format!(
        "{} PRAGMA journal_mode = wal; PRAGMA foreign_keys = off",
        settings_of_all(settings)
    )
}

/// Returns a migration that first waits for the lock of the writer, which it could not do after a read. It fails if it
/// leaves a foreign key without its row.
pub(crate) fn complete_migration(text: &str) -> String {
    format!(
        "UPDATE {MIGRATIONS_TABLE} SET version = version WHERE false;\n{text}\n;
        PRAGMA foreign_keys = off;
        CREATE TEMP TABLE violations (count CONSTRAINT \"no row may violate a foreign key\" CHECK (count = 0));
        INSERT INTO temp.violations SELECT count(*) FROM pragma_foreign_key_check;
        DROP TABLE temp.violations"
    )
}

//! Refuses statements that need not be sent to the database. Pure.

use cleave_protocol::limits::format_size;
use cleave_sql_text::{MIGRATIONS_TABLE, STATEMENT_BYTES_MAX, Statement};

use crate::Error;

pub(crate) fn check_statement(statement: &Statement) -> Result<(), Error> {
    if statement.text.len() > STATEMENT_BYTES_MAX {
        return Err(Error::TooLarge(format!(
            "a statement is longer than {}; pass its values as parameters",
            format_size(STATEMENT_BYTES_MAX as u64)
        )));
    }
    if statement.text.contains('\0') {
        let reason = "a statement has a zero byte; pass such a value as a parameter";
        return Err(Error::Parameter(reason.to_owned()));
    }
    if statement.names_migrations {
        return Err(Error::Denied(format!(
            "the table `{MIGRATIONS_TABLE}` belongs to Cleave, and no handler can use it"
        )));
    }
    Ok(())
}

pub(crate) fn check_parameter_count(needed: usize, given: usize) -> Result<(), Error> {
    if needed == given {
        return Ok(());
    }
    Err(Error::Parameter(format!(
        "the number of parameters is {given}, but the statement needs {needed}"
    )))
}

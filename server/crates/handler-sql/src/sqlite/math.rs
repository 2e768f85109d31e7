//! SQLite's math functions, such as `sqrt`.
//!
//! SQLite has its own only with a flag of the C compiler, which `cargo install --git` does not pass. They are added to
//! every connection of the process, because an index or a constraint can need them in a migration or a backup.

use std::f64::consts::PI;
use std::ffi::{c_char, c_int};
use std::sync::Once;

use rusqlite::auto_extension::{init_auto_extension, register_auto_extension};
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Connection, ffi};

type Unary = fn(f64) -> f64;
type Binary = fn(f64, f64) -> f64;

// Rust has formulas of its own for these, which overflow and lose digits. An index needs exactly the results of SQLite,
// which calls the C library.
// SAFETY: these are the signatures of C99, and the functions accept every number.
#[expect(unsafe_code, reason = "functions of the C library")]
unsafe extern "C" {
    safe fn acosh(x: f64) -> f64;
    safe fn asinh(x: f64) -> f64;
    safe fn atanh(x: f64) -> f64;
}

/// They return an integer as it is.
const ROUNDING: [(&str, Unary); 4] = [
    ("ceil", f64::ceil),
    ("ceiling", f64::ceil),
    ("floor", f64::floor),
    ("trunc", f64::trunc),
];

const UNARY: [(&str, Unary); 20] = [
    ("acos", f64::acos),
    ("acosh", |x| acosh(x)),
    ("asin", f64::asin),
    ("asinh", |x| asinh(x)),
    ("atan", f64::atan),
    ("atanh", |x| atanh(x)),
    ("cos", f64::cos),
    ("cosh", f64::cosh),
    ("degrees", f64::to_degrees),
    ("exp", f64::exp),
    ("ln", |x| positive(x).ln()),
    ("log", |x| positive(x).log10()),
    ("log10", |x| positive(x).log10()),
    ("log2", |x| positive(x).log2()),
    ("radians", f64::to_radians),
    ("sin", f64::sin),
    ("sinh", f64::sinh),
    ("sqrt", f64::sqrt),
    ("tan", f64::tan),
    ("tanh", f64::tanh),
];

const BINARY: [(&str, Binary); 5] = [
    ("atan2", f64::atan2),
    ("log", |base, x| positive(x).ln() / positive(base.ln())),
    ("mod", |x, y| x % y),
    ("pow", f64::powf),
    ("power", f64::powf),
];

/// Adds the functions to all connections that are opened from now on.
#[expect(unsafe_code, reason = "SQLite calls an extension through its C interface")]
pub fn register_math_functions() {
    unsafe extern "C" fn extension(
        connection: *mut ffi::sqlite3,
        error: *mut *mut c_char,
        _: *const ffi::sqlite3_api_routines,
    ) -> c_int {
        // SAFETY: SQLite passes a connection that it is opening, and the place for a message.
        unsafe { init_auto_extension(connection, error, add_functions) }
    }
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // SAFETY: the extension opens and closes no connection, and registers no extension.
        unsafe { register_auto_extension(extension) }.expect("there is memory for one pointer")
    });
}

fn add_functions(connection: Connection) -> rusqlite::Result<()> {
    let flags =
        FunctionFlags::SQLITE_UTF8 | FunctionFlags::SQLITE_DETERMINISTIC | FunctionFlags::SQLITE_INNOCUOUS;
    for (name, round) in ROUNDING {
        connection.create_scalar_function(name, 1, flags, move |call| {
            Ok(integer(call).map_or_else(|| Value::Real(round(number(call, 0))), Value::Integer))
        })?;
    }
    for (name, function) in UNARY {
        connection.create_scalar_function(name, 1, flags, move |call| Ok(function(number(call, 0))))?;
    }
    for (name, function) in BINARY {
        connection.create_scalar_function(name, 2, flags, move |call| {
            let x = number(call, 0);
            let y = number(call, 1);
            // `pow` of 1 is 1, even with an exponent that is no number.
            Ok(if x.is_nan() || y.is_nan() { f64::NAN } else { function(x, y) })
        })?;
    }
    connection.create_scalar_function("pi", 0, flags, |_| Ok(PI))
}

/// Returns an argument as a number. Anything else is NaN, which SQLite turns into NULL in a result.
fn number(call: &Context<'_>, index: usize) -> f64 {
    match call.get_raw(index) {
        ValueRef::Integer(number) => number as f64,
        ValueRef::Real(number) => number,
        value => parse(value)
            .filter(|number: &f64| number.is_finite())
            .unwrap_or(f64::NAN),
    }
}

fn integer(call: &Context<'_>) -> Option<i64> {
    call.get_raw(0).as_i64().ok().or_else(|| parse(call.get_raw(0)))
}

fn parse<T: std::str::FromStr>(value: ValueRef<'_>) -> Option<T> {
    value.as_str().ok()?.trim_ascii().parse().ok()
}

fn positive(number: f64) -> f64 {
    if number > 0.0 { number } else { f64::NAN }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The results are those of SQLite's own functions.
    #[test]
    fn functions_follow_sqlite_in_types_and_outside_their_domain() {
        register_math_functions();
        let connection = Connection::open_in_memory().unwrap();
        let value = |expression: &str| -> String {
            let statement = format!("SELECT quote({expression})");
            connection.query_row(&statement, [], |row| row.get(0)).unwrap()
        };
        assert_eq!(value("sqlite_compileoption_used('ENABLE_MATH_FUNCTIONS')"), "0");
        for (expected, expressions) in [
            (
                "3.0",
                "sqrt(9); sqrt(' 9 '); log10(1000); log(1000); log2(8); log(2, 8); ceil(2.1); trunc(3.7)",
            ),
            ("3", "ceil(3); floor('3')"),
            ("-3.0", "ceiling(-3.2); trunc(-3.7); floor(-2.5)"),
            ("9007199254740993", "floor(9007199254740993)"),
            (
                "1.0",
                "mod(7, -2); cosh(0); cos(0); exp(0); ln(exp(1)); sin(pi() / 2); tanh(99)",
            ),
            (
                "0.5",
                "power(2, -1); pow(0.25, 0.5); mod(2.5, 1); asin(1) / pi(); acos(0) / radians(180)",
            ),
            (
                "709.0",
                "floor(asinh(1e308)); floor(acosh(1e308)); floor(-asinh(-1e308))",
            ),
            ("-18714.0", "trunc(1000 * atanh(-0.9999999999999999))"),
            ("180.0", "degrees(atan2(0, -1)); 4 * degrees(atan(1))"),
            (
                "NULL",
                "sqrt(-1); sqrt('9x'); sqrt(x'39'); sqrt('inf'); ceil(NULL); pow(1, NULL); mod(1, 0); acos(2)",
            ),
            (
                "NULL",
                "ln(0); log(1, 8); log(0.5, 8); log(2, 0); acosh(0.5); atanh(2)",
            ),
        ] {
            for expression in expressions.split("; ") {
                assert_eq!(value(expression), expected, "{expression}");
            }
        }
    }
}

//! SQLite's maths functions. The bundled SQLite has them only with a variable in the build's
//! environment, which `cargo install --git` and dependent crates do not set.
//!
//! Indexes and generated columns store their results, so these must equal SQLite's in every bit.
#![expect(unsafe_code, reason = "rusqlite lacks SQLite's conversion of a text to a number")]

use std::ffi::{CStr, c_int};

use rusqlite::{Connection, ffi};

/// SQLite turns a result that is NaN into NULL.
#[derive(Clone, Copy)]
enum Function {
    Constant(f64),
    /// Leaves an integer as it is.
    Rounding(fn(f64) -> f64),
    Unary(fn(f64) -> f64),
    Binary(fn(f64, f64) -> f64),
}

static FUNCTIONS: &[(&CStr, Function)] = &[
    (c"pi", Function::Constant(std::f64::consts::PI)),
    (c"ceil", Function::Rounding(f64::ceil)),
    (c"ceiling", Function::Rounding(f64::ceil)),
    (c"floor", Function::Rounding(f64::floor)),
    (c"trunc", Function::Rounding(f64::trunc)),
    (c"ln", Function::Unary(|x| positive(x).ln())),
    (c"log", Function::Unary(|x| positive(x).log10())),
    (c"log10", Function::Unary(|x| positive(x).log10())),
    (c"log2", Function::Unary(|x| positive(x).log2())),
    (c"exp", Function::Unary(f64::exp)),
    (c"sqrt", Function::Unary(f64::sqrt)),
    (c"cos", Function::Unary(f64::cos)),
    (c"sin", Function::Unary(f64::sin)),
    (c"tan", Function::Unary(f64::tan)),
    (c"acos", Function::Unary(f64::acos)),
    (c"asin", Function::Unary(f64::asin)),
    (c"atan", Function::Unary(f64::atan)),
    (c"cosh", Function::Unary(f64::cosh)),
    (c"sinh", Function::Unary(f64::sinh)),
    (c"tanh", Function::Unary(f64::tanh)),
    (c"acosh", Function::Unary(|x| acosh(x))),
    (c"asinh", Function::Unary(|x| asinh(x))),
    (c"atanh", Function::Unary(|x| atanh(x))),
    (c"radians", Function::Unary(f64::to_radians)),
    (c"degrees", Function::Unary(f64::to_degrees)),
    (c"log", Function::Binary(logarithm)),
    (c"pow", Function::Binary(f64::powf)),
    (c"power", Function::Binary(f64::powf)),
    (c"mod", Function::Binary(|x, y| x % y)),
    (c"atan2", Function::Binary(f64::atan2)),
];

// Rust computes these with its own formulas, which round differently.
// SAFETY: the signatures are those of C99, and any argument is valid.
unsafe extern "C" {
    safe fn acosh(x: f64) -> f64;
    safe fn asinh(x: f64) -> f64;
    safe fn atanh(x: f64) -> f64;
}

/// Adds the functions to a connection, which must not have read its schema yet.
pub fn add_sql_math(connection: &Connection) -> rusqlite::Result<()> {
    for (name, function) in FUNCTIONS {
        let arguments = match function {
            Function::Constant(_) => 0,
            Function::Rounding(_) | Function::Unary(_) => 1,
            Function::Binary(_) => 2,
        };
        // SAFETY: the connection is open, and no other thread can use it. The data is static, and
        // is only read.
        let code = unsafe {
            ffi::sqlite3_create_function_v2(
                connection.handle(),
                name.as_ptr(),
                arguments,
                ffi::SQLITE_UTF8 | ffi::SQLITE_DETERMINISTIC | ffi::SQLITE_INNOCUOUS,
                std::ptr::from_ref(function).cast_mut().cast(),
                Some(call),
                None,
                None,
                None,
            )
        };
        if code != ffi::SQLITE_OK {
            return Err(rusqlite::Error::SqliteFailure(ffi::Error::new(code), None));
        }
    }
    Ok(())
}

/// The result stays NULL unless all arguments are numbers, or texts that SQLite reads as such.
unsafe extern "C" fn call(
    context: *mut ffi::sqlite3_context,
    count: c_int,
    values: *mut *mut ffi::sqlite3_value,
) {
    // SAFETY: SQLite passes the data and the number of values with which the function was added.
    unsafe {
        let kind = |at: usize| ffi::sqlite3_value_numeric_type(*values.add(at));
        let number = |at: usize| ffi::sqlite3_value_double(*values.add(at));
        if !(0..count as usize)
            .all(|at| matches!(kind(at), ffi::SQLITE_INTEGER | ffi::SQLITE_FLOAT))
        {
            return;
        }
        let result = match *ffi::sqlite3_user_data(context).cast::<Function>() {
            Function::Constant(value) => value,
            Function::Rounding(_) if kind(0) == ffi::SQLITE_INTEGER => {
                return ffi::sqlite3_result_int64(context, ffi::sqlite3_value_int64(*values));
            }
            Function::Rounding(function) | Function::Unary(function) => function(number(0)),
            Function::Binary(function) => function(number(0), number(1)),
        };
        ffi::sqlite3_result_double(context, result);
    }
}

/// The logarithm of zero is NULL, and not infinite.
fn positive(x: f64) -> f64 {
    if x > 0.0 { x } else { f64::NAN }
}

fn logarithm(base: f64, x: f64) -> f64 {
    if base == 1.0 { f64::NAN } else { positive(x).ln() / positive(base).ln() }
}

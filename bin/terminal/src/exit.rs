//! How a command ends.

use std::fmt;
use std::io::{self, Write};
use std::process::ExitCode;

use trialog_base::escape;

/// The failure of a command.
#[derive(Debug)]
pub struct Failure {
    /// The process's exit code.
    pub code: u8,
    /// The problem, its cause and the next step; empty if the command has already printed them.
    pub message: String,
}

impl Failure {
    /// It failed: exit code 1.
    pub fn failed(message: impl fmt::Display) -> Failure {
        Failure {
            code: 1,
            message: message.to_string(),
        }
    }

    /// The command line is wrong: exit code 64.
    pub fn usage(message: impl fmt::Display) -> Failure {
        Failure {
            code: 64,
            message: message.to_string(),
        }
    }

    /// The configuration is wrong: exit code 78.
    pub fn config(message: impl fmt::Display) -> Failure {
        Failure {
            code: 78,
            message: message.to_string(),
        }
    }
}

/// Writes a line of text or JSON to stdout, with invisible characters escaped. A closed pipe (`| head`) ends the command silently.
///
/// # Errors
/// A failed write is never ignored: it gives exit code 1, or 141 for a closed pipe, as SIGPIPE would.
pub fn print(line: impl fmt::Display) -> Result<(), Failure> {
    writeln!(io::stdout().lock(), "{}", escape::output(&line.to_string()))
        .map_err(|error| unwritten(&error))
}

/// The failure of a command whose result cannot be written.
pub fn unwritten(error: &io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Failure {
            code: 141,
            message: String::new(),
        },
        _ => Failure::failed(format_args!("the result cannot be written: {error}")),
    }
}

/// Writes a message to stderr, with invisible characters escaped.
pub fn say(line: impl fmt::Display) {
    // The reader may be gone, or the disk full. That must not change the exit code.
    let _ = writeln!(
        io::stderr(),
        "trialog: {}",
        escape::output(&line.to_string())
    );
}

/// A panic on any thread is a broken invariant, so the process must not continue. It runs `last`, then exits with code 70.
pub fn at_panic(last: impl Fn() + Send + Sync + 'static) {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        report(panic);
        last();
        std::process::exit(70);
    }));
}

/// Prints what clap says: help is no failure.
pub fn usage(mut error: clap::Error) -> ExitCode {
    use clap::error::{ContextKind, ContextValue};
    // The value of a client property or of a store's setting may be a password.
    let flag = error.get(ContextKind::InvalidArg).map(ToString::to_string);
    let secret_flags = ["--command-property", "--s3", "--azure"];
    if flag.is_some_and(|flag| secret_flags.iter().any(|secret| flag.starts_with(secret))) {
        error.insert(
            ContextKind::InvalidValue,
            ContextValue::String("[hidden]".to_owned()),
        );
    }
    // If the output is closed, the error cannot be reported.
    let _ = error.print();
    ExitCode::from(if error.use_stderr() { 64 } else { 0 })
}

//! The I/O around a SASL login: the JAAS file, password files, the clock, and the token issuer. Nodes use it, too.

pub mod http;
mod java_options;
mod login;
mod tokens;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use trialog_base::keyring::JaasFile;
use trialog_sasl::jaas;

pub use login::Login;
pub use tokens::Tokens;

use self::java_options::JavaOptions;
use crate::properties::text;

/// The JAAS option that names a file whose content overrides the option `password`.
pub const PASSWORD_FILE: &str = "passwordFile";

/// The file that `KAFKA_OPTS` names, as for Kafka's scripts. Empty if it names none.
pub fn jaas_file() -> Result<JaasFile, String> {
    let options = JavaOptions::from_environment();
    let Some(path) = options.property("java.security.auth.login.config") else {
        return Ok(JaasFile::new());
    };
    let path = http::file_path(path).unwrap_or_else(|| path.to_owned());
    std::fs::read(&path)
        .map_err(|error| error.to_string())
        .and_then(|bytes| text::decode(&bytes).map_err(|why| why.to_string()))
        .and_then(|text| jaas::parse_file(&text))
        .map_err(|why| format!("the JAAS file {path}, named in KAFKA_OPTS: {why}"))
}

/// The one line of a file that [`PASSWORD_FILE`] names, without its line ending.
pub fn read_password_file(path: &str) -> Result<String, String> {
    let content = std::fs::read_to_string(path)
        .map_err(|error| format!("cannot read the password file {path}: {error}"))?;
    let lines: Vec<&str> = content.lines().collect();
    match lines[..] {
        [line] if !line.is_empty() => Ok(line.to_owned()),
        _ => Err(format!(
            "the password file {path} must have one line that is not empty"
        )),
    }
}

/// The wall time in milliseconds since 1970.
pub fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    i64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}

/// Locks a cache of keys or tokens. Ignores poisoning, because a panic ends the process.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

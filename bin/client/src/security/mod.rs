//! The I/O around a SASL login: the JAAS file, the clock, and the token issuer. Nodes use it, too.

pub mod http;
mod java_options;
mod login;
mod tokens;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use trialog_core::keyring::JaasFile;
use trialog_core::sasl::jaas;

pub use login::Login;
pub use tokens::Tokens;

use self::java_options::JavaOptions;
use crate::properties::text;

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

/// The wall time in milliseconds since 1970.
pub fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    i64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}

/// Locks a cache of keys or tokens. Ignores poisoning, because a panic ends the process.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

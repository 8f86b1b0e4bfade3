//! `trialog chaos --test-api`: a run for one test, which arms faults and requests the verdict over
//! HTTP. The application runs inside that test, or is the run's command.
//!
//! No request can name a command or an address: the test only starts the command of this process.
//! The process ends with its stdin, so it cannot outlive the test. Only stdout gets the token.

mod routes;
mod session;

use std::collections::BTreeMap;
use std::sync::mpsc::SyncSender;
use std::time::Duration;
use std::{io, thread};

use serde_json::json;
use trialog_chaos::Settings;
use trialog_terminal::exit;
use trialog_terminal::exit::Failure;

use super::driver::Event;
use super::instances::Access;
pub use routes::{Call, Caller};
pub use session::Session;

/// A verdict takes at most this much longer than `--recovery`, while the cluster heals.
const HEALING_TIME_MAX: Duration = Duration::from_secs(300);

/// The longest time that a request may take.
pub fn timeout(settings: &Settings) -> Duration {
    Duration::from_nanos(settings.recovery.timeout) + HEALING_TIME_MAX
}

/// Starts the HTTP interface, and prints what the test needs.
pub fn serve(
    events: &SyncSender<Event>,
    timeout: Duration,
    access: &Access,
    test_servers: &str,
) -> Result<(), Failure> {
    let interrupts = events.clone();
    thread::spawn(move || {
        // A read error also ends the input.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        drop(interrupts.send(Event::Interrupt));
    });
    let endpoint = routes::serve(events.clone(), timeout)
        .map_err(|error| Failure::failed(format_args!("cannot serve the test API: {error}")))?;
    let dependencies = access.dependencies[0].iter();
    let dependencies = dependencies.map(|service| (&service.name, &service.address));
    exit::print(json!({
        "bootstrap_servers": access.servers[0],
        "test_servers": test_servers,
        "dependencies": BTreeMap::from_iter(dependencies),
        "ca_file": access.ca_file,
        "url": endpoint.url,
        "token": endpoint.token,
    }))
}

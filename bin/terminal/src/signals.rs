//! Stop signals: SIGTERM, SIGINT, and SIGHUP unless it is ignored. The first requests a clean stop; the second ends the process.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use tokio::signal::unix::{SignalKind, signal};
use trialog_platform as platform;

use crate::exit::Failure;

/// Signals this close together count as one: `timeout` and some supervisors signal both the process and its group.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// Calls `handler` on another thread for each stop signal.
pub fn on_stop(handler: impl Fn() + Clone + Send + 'static) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(Failure::failed)?;
    runtime.block_on(async { spawn_handler(handler) })?;
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    Ok(())
}

/// Calls `handler` on the current tokio runtime for each stop signal.
pub fn spawn_handler(handler: impl Fn() + Clone + Send + 'static) -> Result<(), Failure> {
    let first = Arc::new(OnceLock::new());
    let mut kinds = vec![SignalKind::terminate(), SignalKind::interrupt()];
    if !platform::ignores_hangup() {
        kinds.push(SignalKind::hangup());
    }
    for kind in kinds {
        let mut signal = signal(kind).map_err(|error| {
            Failure::failed(format_args!(
                "cannot install signal handlers: {error}. Check `ulimit -n`."
            ))
        })?;
        let (handler, first) = (handler.clone(), Arc::clone(&first));
        tokio::spawn(async move {
            while signal.recv().await.is_some() {
                if first.set(Instant::now()).is_ok() {
                    handler();
                } else if first.get().is_some_and(|first| first.elapsed() >= DEBOUNCE) {
                    std::thread::spawn(exit_soon);
                    handler();
                }
            }
        });
    }
    Ok(())
}

/// Ends the process even if its threads are blocked, for example on a hung disk.
fn exit_soon() {
    std::thread::sleep(Duration::from_millis(500));
    std::process::exit(1);
}

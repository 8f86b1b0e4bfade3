//! Limits a panic of the store's library to its request.
//!
//! The library unwraps some values that come from servers or from the configuration. Its
//! threads hold none of the node's state, so such a panic breaks no invariant.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;
use std::thread;

use futures::FutureExt;

use crate::THREAD_NAME;
use crate::failure::Failure;

thread_local! {
    /// Where this thread last panicked. The panic's message may quote credentials.
    static LOCATION: Cell<Option<String>> = const { Cell::new(None) };
}

/// Exempts the store's threads from the current panic hook, which ends the process.
pub fn install_hook() {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            if thread::current().name() == Some(THREAD_NAME) {
                LOCATION.set(panic.location().map(ToString::to_string));
            } else {
                previous(panic);
            }
        }));
    });
}

pub async fn catch<T>(request: impl Future<Output = T>) -> Result<T, Failure> {
    AssertUnwindSafe(request).catch_unwind().await.map_err(|_| {
        let location = LOCATION.take().unwrap_or_default();
        Failure::other(format!("the store's client panicked at {location}"))
    })
}

#[cfg(all(test, not(madsim)))]
mod tests {
    use super::*;

    #[test]
    fn a_panic_becomes_a_failure_with_its_location_but_not_its_message() {
        install_hook();
        let request = || catch::<()>(async { panic!("secret") }).now_or_never();
        let thread = thread::Builder::new().name(THREAD_NAME.to_owned());
        let result = thread.spawn(request).unwrap().join().unwrap();
        let cause = result.unwrap().unwrap_err().cause;
        assert!(
            cause.contains(file!()) && !cause.contains("secret"),
            "{cause}"
        );
    }
}

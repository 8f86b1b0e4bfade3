//! A hold in a store whose writes fail.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use trialog_wire::Parts;

use super::{FOLDER, Hold, RENEWAL_INTERVAL_MS};
use crate::io::{Error, Found, Host, Mutants, Progress, Result, Store};

const WRITE_MS: i64 = 30_000;

/// A write takes effect even if it fails, unless it is denied.
#[derive(Default)]
struct Holds {
    uptime_ms: i64,
    /// Whether each of the next errors is retriable.
    errors: VecDeque<bool>,
    writes: usize,
    names: Vec<String>,
    mutants: Mutants,
}

impl Holds {
    fn take(errors: &[bool]) -> (Holds, Hold) {
        let mut store = Holds {
            errors: errors.iter().copied().collect(),
            ..Holds::default()
        };
        let hold = Hold::take(&mut store, 1, 7).unwrap();
        (store, hold)
    }

    fn writes_after(&mut self, hold: &mut Hold, pause_ms: i64) -> usize {
        self.uptime_ms += pause_ms;
        hold.renew(self);
        self.writes
    }
}

#[test]
fn a_failed_write_is_repeated_without_stalling_the_restore() {
    let (mut store, mut hold) = Holds::take(&[true]);
    assert_eq!(store.writes_after(&mut hold, 9 * WRITE_MS), 1);
    assert_eq!(store.writes_after(&mut hold, WRITE_MS), 2);
    assert_eq!(store.writes_after(&mut hold, RENEWAL_INTERVAL_MS / 2), 2);
}

#[test]
fn a_denied_write_waits_for_the_next_renewal() {
    let (mut store, mut hold) = Holds::take(&[false]);
    assert_eq!(store.writes_after(&mut hold, RENEWAL_INTERVAL_MS / 2), 1);
    assert_eq!(store.writes_after(&mut hold, RENEWAL_INTERVAL_MS / 2), 2);
}

#[test]
fn a_write_with_an_unknown_outcome_is_released() {
    let (mut store, hold) = Holds::take(&[true]);
    assert_eq!(store.names.len(), 1);
    hold.release(&mut store);
    assert!(store.names.is_empty());
}

impl Host for Holds {
    fn now_ms(&self) -> i64 {
        self.uptime_ms
    }

    fn uptime_ms(&self) -> i64 {
        self.uptime_ms
    }

    fn note(&mut self, _: &str) {}

    fn warn(&mut self, _: &str) {}

    fn progress(&mut self, _: Progress) {}

    fn mutants(&mut self) -> &mut Mutants {
        &mut self.mutants
    }
}

impl Store for Holds {
    fn list(&mut self, folder: &str) -> Result<Vec<String>> {
        let names = self.names.iter().filter(|_| folder == FOLDER);
        Ok(names.cloned().collect())
    }

    fn read(&mut self, _: &str, _: Range<u64>) -> Result<Found<Bytes>> {
        Ok(Ok(Bytes::new()))
    }

    fn try_put(&mut self, key: &str, _: Parts) -> Result<()> {
        self.uptime_ms += WRITE_MS;
        self.writes += 1;
        let error = self.errors.pop_front();
        if error != Some(false) {
            self.names.push(key[FOLDER.len() + 1..].to_owned());
        }
        error.map_or(Ok(()), |is_retriable| {
            Err(Error {
                message: "failed".to_owned(),
                is_retriable,
            })
        })
    }

    fn delete(&mut self, keys: Vec<String>) -> Result<()> {
        (self.names).retain(|name| !keys.contains(&format!("{FOLDER}/{name}")));
        Ok(())
    }

    fn exists(&mut self, _: &str) -> Result<bool> {
        unreachable!("a hold does not use it")
    }

    fn prefetch(&mut self, _: &str, _: Range<u64>) {
        unreachable!("a hold does not use it")
    }

    fn put(&mut self, _: &str, _: Parts) -> Result<()> {
        unreachable!("a hold does not use it")
    }

    fn put_new(&mut self, _: &str, _: Bytes) -> Result<Bytes> {
        unreachable!("a hold does not use it")
    }

    fn start_put(&mut self, _: String, _: Parts) -> Result<()> {
        unreachable!("a hold does not use it")
    }

    fn finish_puts(&mut self) -> Result<()> {
        unreachable!("a hold does not use it")
    }
}

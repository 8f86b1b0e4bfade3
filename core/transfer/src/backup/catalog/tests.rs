//! A search by time, after a run whose clock was wrong.

use std::ops::Range;

use bytes::Bytes;
use trialog_wire::Parts;

use super::{Doubt, clock_step, last_until};
use crate::backup::format::Document;
use crate::backup::point::Point;
use crate::io::{Found, Host, Mutants, Progress, Result, Store, Unusable};

const HOUR_MS: i64 = 3_600_000;

/// A store that has only points, long after the last was written. The tests count in hours.
#[derive(Default)]
struct Points {
    points: Vec<Point>,
    warnings: usize,
    mutants: Mutants,
}

impl Points {
    fn at(times: &[i64]) -> Points {
        let mut store = Points::default();
        let mut point = Point {
            chain: Some(Vec::new()),
            ..Point::default()
        };
        for time_ms in times.iter().map(|hours| hours * HOUR_MS) {
            point.number += 1;
            if time_ms < point.written_ms {
                let numbers = Vec::from_iter(1..point.number);
                let step = clock_step(&mut store, &numbers, &point, time_ms);
                point.clock_steps.push(step.unwrap());
            }
            point.written_ms = time_ms;
            store.points.push(point.clone());
        }
        store
    }

    fn find(&mut self, hours: i64) -> Option<u64> {
        self.find_with(hours, Doubt::Likelier)
    }

    fn find_with(&mut self, hours: i64, doubt: Doubt) -> Option<u64> {
        let numbers = Vec::from_iter(self.points.iter().map(|point| point.number));
        let point = last_until(self, &numbers, hours * HOUR_MS, doubt).unwrap();
        point.map(|point| point.number)
    }
}

#[test]
fn a_run_that_was_ahead_does_not_hide_later_points() {
    let mut store = Points::at(&[98, 99, 220, 101, 150, 230]);
    assert_eq!(
        [100, 160, 225].map(|ms| store.find(ms)),
        [2, 5, 5].map(Some)
    );
    assert_eq!(store.warnings, 1, "only the second result is in doubt");
    assert_eq!(store.find_with(160, Doubt::Earlier), Some(2));
    assert_eq!(store.find_with(225, Doubt::Earlier), Some(5));
    store.points.drain(..2);
    assert_eq!(store.find(160), Some(5), "the gap has expired");
    store.points.remove(0);
    assert_eq!(store.find(160), Some(5), "the misdated point has expired");
    assert_eq!(Points::at(&[98, 99, 5000, 220, 101]).find(160), Some(5));
}

#[test]
fn a_run_that_is_behind_does_not_replace_earlier_points() {
    let mut store = Points::at(&[100, 140, 180, 220, 110, 150]);
    assert_eq!((store.find(160), store.warnings), (Some(2), 1));
    assert_eq!(Points::at(&[100, 140, 1]).find(50), None);
}

#[test]
fn a_daily_run_that_is_36_hours_behind_was_not_preceded_by_a_jump() {
    for (times, monday) in [(&[0, 24, 48, 36][..], 2), (&[24, 48, 36], 1)] {
        let mut store = Points::at(times);
        assert_eq!((store.find(42), store.warnings), (Some(monday), 1));
    }
}

impl Host for Points {
    fn now_ms(&self) -> i64 {
        1000 * HOUR_MS
    }

    fn uptime_ms(&self) -> i64 {
        0
    }

    fn note(&mut self, _: &str) {}

    fn warn(&mut self, _: &str) {
        self.warnings += 1;
    }

    fn progress(&mut self, _: Progress) {}

    fn mutants(&mut self) -> &mut Mutants {
        &mut self.mutants
    }
}

impl Store for Points {
    fn read(&mut self, key: &str, _: Range<u64>) -> Result<Found<Bytes>> {
        let point = self
            .points
            .iter()
            .find(|point| Point::key(point.number) == key);
        Ok(point
            .map(|point| point.encode().unwrap().into())
            .ok_or(Unusable::Missing))
    }

    fn list(&mut self, _: &str) -> Result<Vec<String>> {
        unreachable!("a search only reads")
    }

    fn exists(&mut self, _: &str) -> Result<bool> {
        unreachable!("a search only reads")
    }

    fn prefetch(&mut self, _: &str, _: Range<u64>) {
        unreachable!("a search only reads")
    }

    fn put(&mut self, _: &str, _: Parts) -> Result<()> {
        unreachable!("a search only reads")
    }

    fn try_put(&mut self, _: &str, _: Parts) -> Result<()> {
        unreachable!("a search only reads")
    }

    fn put_new(&mut self, _: &str, _: Bytes) -> Result<Bytes> {
        unreachable!("a search only reads")
    }

    fn start_put(&mut self, _: String, _: Parts) -> Result<()> {
        unreachable!("a search only reads")
    }

    fn finish_puts(&mut self) -> Result<()> {
        unreachable!("a search only reads")
    }

    fn delete(&mut self, _: Vec<String>) -> Result<()> {
        unreachable!("a search only reads")
    }
}

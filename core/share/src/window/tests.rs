//! Tests of the rules for locks, without a log or a coordinator.

use std::time::Duration;

use trialog_base::config::offset_reset::OffsetReset;
use trialog_base::io::Effects;
use trialog_base::mutant::Mutants;
use trialog_base::rng::Rng;
use trialog_base::time::Now;
use trialog_wire::ErrorCode;

use super::*;

const LOCK: Duration = Duration::from_secs(30);

/// A window over a log of batches with eight records each.
struct Bench<'a> {
    cx: Cx<'a>,
    settings: ShareSettings,
    window: Window,
    log: Vec<Batch>,
}

fn with_bench(test: impl FnOnce(&mut Bench)) {
    let (mut out, rng, mut mutants) = (Effects::default(), Rng::new([0; 32]), Mutants::NONE);
    let batch = |nth: i64| Batch {
        offsets: nth * 8..nth * 8 + 8,
        bytes: 0..0,
        is_deliverable: true,
    };
    test(&mut Bench {
        cx: Cx::new(Now::default(), &mut out, &rng, &mut mutants),
        settings: ShareSettings {
            session_timeout: LOCK,
            heartbeat_interval_ms: 0,
            assignment_interval_ms: 0,
            lock_duration: LOCK,
            delivery_limit: 5,
            locks_max: 20,
            allows_renewal: true,
            is_read_committed: false,
            offset_reset: OffsetReset::Earliest,
            dead_letter_topic: Some("dlq.g".into()),
            uses_default_dead_letter_topic: false,
            copies_dead_letters: false,
        },
        window: Window::default(),
        log: (0..10).map(batch).collect(),
    });
}

impl Bench<'_> {
    fn fetch(
        &mut self,
        member: &'static str,
        records: i64,
        is_strict: bool,
    ) -> Vec<(i64, i64, i16)> {
        let demand = Demand {
            records,
            is_strict,
            batch_size: 500,
            ..Demand::default()
        };
        let acquired = self.window.acquire(
            &mut self.cx,
            &self.settings,
            &member.into(),
            demand,
            &self.log,
        );
        self.window.check();
        acquired
            .iter()
            .map(|range| (range.first_offset, range.last_offset, range.delivery_count))
            .collect()
    }

    fn acknowledge(
        &mut self,
        member: &'static str,
        batches: &[(i64, i64, i8)],
    ) -> Result<(), ErrorCode> {
        let batches = Vec::from_iter(batches.iter().map(|&(first, last, kind)| Acknowledgement {
            first,
            last,
            types: vec![kind],
        }));
        self.window
            .acknowledge(&mut self.cx, &self.settings, &member.into(), &batches)
    }

    fn pass(&mut self, time: Duration) {
        self.cx.now.mono = self.cx.now.mono + time;
        self.window.expire(&mut self.cx, &self.settings);
    }
}

#[test]
fn locks_exceed_their_limit_by_one_batch_at_most() {
    with_bench(|bench| {
        assert_eq!(bench.fetch("a", 3, true), [(0, 2, 1)]);
        assert_eq!(bench.fetch("b", 3, false), [(3, 7, 1)]);
        assert_eq!(bench.fetch("b", 500, false), [(8, 23, 1)]);
        assert_eq!(bench.fetch("b", 500, false), []);
        assert_eq!(bench.acknowledge("a", &[(1, 1, 2)]), Ok(()));
        assert_eq!(bench.fetch("b", 500, false), [(1, 1, 2)]);
    });
}

#[test]
fn a_lock_does_not_expire_under_an_accept_or_a_renewal() {
    with_bench(|bench| {
        bench.fetch("a", 8, false);
        bench.pass(LOCK / 2);
        assert_eq!(bench.acknowledge("a", &[(2, 3, 1), (4, 5, 4)]), Ok(()));
        let failed = bench.window.start_write();
        assert_eq!(
            bench.window.start_write(),
            failed,
            "a failed write is repeated"
        );
        bench.pass(LOCK / 2);
        assert_eq!(bench.fetch("b", 1, false), [(0, 1, 2), (6, 7, 2)]);
    });
}

#[test]
fn one_invalid_range_fails_all_acknowledgements() {
    with_bench(|bench| {
        bench.fetch("a", 8, false);
        bench.fetch("b", 8, false);
        let before = bench.window.clone();
        assert_eq!(
            bench.acknowledge("a", &[(0, 3, 1), (7, 8, 1)]),
            Err(ErrorCode::INVALID_RECORD_STATE)
        );
        assert_eq!(
            bench.acknowledge("a", &[(0, 3, 1), (3, 4, 2)]),
            Err(ErrorCode::INVALID_RECORD_STATE)
        );
        assert_eq!(
            bench.acknowledge("a", &[(0, 3, 1), (4, i64::MAX, 1)]),
            Err(ErrorCode::INVALID_REQUEST)
        );
        assert_eq!(bench.window, before);
    });
}

#[test]
fn a_new_leader_delivers_the_gaps_and_resumes_the_dead_letters() {
    with_bench(|bench| {
        bench.fetch("a", 8, false);
        assert_eq!(
            bench.acknowledge("a", &[(3, 4, 1), (5, 5, 2), (6, 6, 3)]),
            Ok(())
        );
        assert_eq!(
            bench.window.dead_letters().count(),
            0,
            "the reject is not committed"
        );
        let stored = bench.window.start_write().expect("changes");
        bench.window = Window::restored(&mut bench.cx, &bench.settings, stored);
        assert_eq!(
            bench.fetch("b", 5, false),
            [(0, 2, 1), (5, 5, 2), (7, 7, 1)]
        );
        assert!(bench.window.dead_letters().eq([Letter {
            offset: 6,
            delivery_count: 1,
            is_rejected: true
        }]));
    });
}

#[test]
fn a_failing_batch_is_delivered_in_ever_smaller_parts() {
    with_bench(|bench| {
        for expected in [
            (0, 7, 1),
            (0, 7, 2),
            (0, 7, 3),
            (0, 3, 4),
            (0, 0, 5),
            (1, 1, 5),
        ] {
            assert_eq!(bench.fetch("a", 8, false), [expected]);
            bench.pass(LOCK);
        }
    });
}

#[test]
fn markers_and_gaps_do_not_stall_the_start_offset() {
    with_bench(|bench| {
        bench.log[0].is_deliverable = false;
        bench.log[2].is_deliverable = false;
        assert_eq!(bench.fetch("a", 9, false), [(8, 15, 1), (24, 31, 1)]);
        assert_eq!(bench.acknowledge("a", &[(8, 15, 1)]), Ok(()));
        assert_eq!(bench.window.start(), 24);
    });
}

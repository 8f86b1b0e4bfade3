//! A fault of an instance counts only if the wire shows its effect.

use trialog_sim_base::clock::SECOND;
use trialog_wire::ids::NodeId;
use trialog_wire::wire::FetchRequest;

use super::scope::{process, send, write};
use super::{Producer, settings};
use crate::faults::{Disruption, Effect, Effects, Kind, TimedFault};

#[test]
fn a_fault_that_misses_the_application_covers_nothing() {
    for disruption in [Disruption::Kill, Disruption::Pause, Disruption::Restart] {
        for is_reached in [true, false] {
            let kind = Kind::Instance(disruption);
            let mut settings = settings(1, Kind::LostResponse);
            settings.faults.timed.push(TimedFault {
                at: Some(0),
                ..TimedFault::new(kind)
            });
            let mut producer = Producer::new(settings, -1, true);
            let conn = producer.run.on_open(NodeId(1), Some(process(0)));
            send(&mut producer.run, conn, 4, &FetchRequest::default());
            producer.run.advance(producer.run.now() + 2 * SECOND);
            if !is_reached {
                send(&mut producer.run, conn, 4, &FetchRequest::default());
            } else if disruption != Disruption::Pause {
                producer.run.on_close(conn);
            }
            producer.run.advance(producer.run.now() + SECOND);
            producer.run.on_resumed();
            send(&mut producer.run, conn, 4, &FetchRequest::default());
            producer.run.advance(producer.run.now() + SECOND);
            producer.run.take_outputs();
            write(&mut producer, 20);
            producer.run.advance(50 * SECOND);
            let report = producer.run.finish(None);
            let names_it = |lines: &[String]| lines.iter().any(|line| line.contains(kind.name()));
            assert_eq!(names_it(&report.coverage.covered), is_reached, "{kind:?}");
            assert_eq!(names_it(&report.lacking), !is_reached, "{kind:?}");
            assert_eq!(report.fault_counts().contains_key(kind.name()), is_reached);
        }
    }
}

#[test]
fn a_killed_process_may_be_slow_to_close_a_silent_connection() {
    let mut run = Producer::new(settings(1, Kind::LostResponse), -1, true).run;
    let conn = run.on_open(NodeId(1), None);
    for (request_at, expected) in [(0, Effect::Seen), (2 * SECOND, Effect::Absent)] {
        let mut effects = Effects::default();
        effects.watch(0, conn, Disruption::Kill, SECOND);
        effects.on_request(request_at, conn);
        effects.advance(15 * SECOND);
        effects.on_closed_by_application(conn);
        assert_eq!(effects.with(expected).count(), 1);
    }
}

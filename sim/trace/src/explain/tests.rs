//! Explanations of made-up events.

use trialog_base::decision as reported;
use trialog_sim_base::Subject;

use super::*;
use crate::decision::Decision;
use crate::event::{Change, Partition};

const LOG: &str = "a-0";

fn election(second: u64, from: i32, to: i32) -> Event {
    let led_by = |leader| Partition {
        leader: Some(leader),
        epoch: leader,
        partition_epoch: leader,
        isr: vec![1, 2],
        elr: Vec::new(),
        last_known_elr: Vec::new(),
        replicas: vec![1, 2],
        adding: Vec::new(),
        removing: Vec::new(),
        recovering: false,
    };
    let change = Change {
        now: led_by(to),
        before: Some(led_by(from)),
    };
    Event::new(second * SECOND, None, Kind::Partition(Box::new(change))).in_partition(LOG)
}

fn replica(node: i32, log: &str) -> Event {
    let now = Replica {
        role: Role::Follower,
        leader: Some(1),
        epoch: 0,
        isr: vec![1, 2],
        proposed_isr: None,
        start: 0,
        end: 0,
        synced: 0,
        high_watermark: 0,
        last_epoch: -1,
    };
    let change = Change { now, before: None };
    Event::new(0, Some(node), Kind::Replica(Box::new(change))).in_partition(log)
}

fn fault(second: u64, node: i32, fault: Injection) -> Event {
    Event::new(second * SECOND, Some(node), Kind::Fault(fault))
}

fn decision(second: u64, action: &'static str) -> Event {
    let decision = reported::Decision {
        subject: reported::Subject::partition("a", 0),
        action,
        reason: "it may",
        inputs: Vec::new(),
    };
    Decision::event(second * SECOND, 1, decision)
}

fn explain(events: &[Event], subject: Subject, invariant: Invariant, message: &str) -> String {
    let violation = Violation::new(invariant, 100 * SECOND, subject, message.to_owned());
    let trace = Trace::new(events.to_vec(), Some(&violation), None);
    trace.explanation().join("\n")
}

#[test]
fn the_outline_has_only_the_elections_and_faults_of_the_subject() {
    let damage = |log| Injection::Corruption {
        fault: "rot",
        path: format!("/data/0/{log}/0.log"),
        byte: None,
    };
    let events = [
        replica(1, LOG),
        replica(2, LOG),
        replica(3, "b-0"),
        fault(1, 1, Injection::SlowDisk { duration_ns: 1 }),
        fault(2, 1, Injection::Kill),
        election(3, 1, 2),
        fault(4, 3, Injection::Kill),
        fault(5, 2, damage("b-0")),
        fault(6, 2, damage(LOG)),
    ];
    let text = explain(&events, Subject::log(LOG), Invariant::Lost, "it is gone");
    assert_eq!(
        Vec::from_iter(text.lines().skip(1).take(5).map(str::trim)),
        [
            "Elections, ISR changes and faults:",
            "2.000 s  FAULT node 1: the process is killed",
            "3.000 s  METADATA: leader 1 → 2, epoch 1 → 2, ISR [1, 2]",
            "6.000 s  FAULT node 2: rot damages /data/0/a-0/0.log",
            "The steps to the violation:",
        ]
    );
    assert!(!text.contains("node 3") && !text.contains("b-0"), "{text}");
}

#[test]
fn many_elections_hide_no_earlier_crash() {
    let mut events = vec![replica(1, LOG), fault(1, 1, Injection::Kill)];
    events.extend((2..90).map(|second| election(second, 1, 2)));
    let text = explain(&events, Subject::log(LOG), Invariant::Lost, "it is gone");
    let (outline, _) = text.split_once("The steps").expect(&text);
    for expected in ["77 others omitted", "is killed", "89.000 s  METADATA"] {
        assert!(outline.contains(expected), "{expected} is not in {text}");
    }
}

#[test]
fn background_work_is_shown_only_if_the_violation_concerns_it() {
    let events = [
        decision(1, "forgets a producer"),
        decision(99, "scrubs a block"),
    ];
    let of = |invariant, message| explain(&events, Subject::log(LOG), invariant, message);
    let text = of(Invariant::Duplicate, "a batch is there twice");
    assert!(
        text.contains("forgets") && !text.contains("scrubs"),
        "{text}"
    );
    let text = of(Invariant::Progress, "a corrupt batch is never found");
    assert!(text.contains("scrubs"), "{text}");
}

#[test]
fn a_violation_of_a_node_follows_the_log_that_it_names_or_else_the_node() {
    let events = [replica(2, METADATA_LOG), replica(2, LOG)];
    for (message, subject) in [("a-0 is not synced", LOG), ("it panicked", "node 2")] {
        let text = explain(&events, Subject::Node(1), Invariant::Boundary, message);
        let heading = format!("What happened to {subject};");
        assert!(text.starts_with(&heading), "{text}");
    }
}

//! One client commits the offsets of all partitions of a topic, one request at a time.

use std::time::Instant;

use trialog_tests::client::Client;
use trialog_tests::transactional::{Transactional, call};
use trialog_tests::wait::until;

use super::table::Sample;
use super::target::Target;
use crate::meter::Usage;
use crate::round_trips::{commit, is_committed};

const RUN_SECONDS: f64 = 3.0;

pub fn run(target: &Target, topic: &str, partitions: u64) -> (Sample, Usage) {
    // This creates the topic of offsets.
    let mut coordinator = Transactional::connect(&target.bootstrap(), "unused", topic);
    coordinator.stable_offset().expect("a coordinator");
    let client = &mut Client::connect(&target.bootstrap()).expect("the node serves");
    let request = commit(topic, topic, partitions as i32);
    let mut has_committed = || is_committed(&call(client, 8, &request));
    until("the coordinator serves", &mut has_committed);
    let duration = target.settings.duration(RUN_SECONDS);
    let (meter, started, mut commits) = (target.meter(), Instant::now(), 0);
    while started.elapsed() < duration {
        assert!(has_committed(), "a commit has failed");
        commits += 1;
    }
    let ms = started.elapsed().as_secs_f64() * 1e3 / f64::from(commits);
    let usage = meter.finish_operations(commits);
    let figures = [("ms each", ms), ("CPU ms each", usage.broker_cpu)];
    (Sample::of(figures), usage)
}

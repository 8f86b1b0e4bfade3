//! Batches of inputs. An input outside [`Input::BeginBatch`] and [`Input::EndBatch`] is a batch of its own.
//!
//! Within a batch, consecutive Produce requests are queued and then started together. Any other input finds a node whose tasks have run,
//! as it would outside a batch.

use trialog_base::io::{Cx, Input};
use trialog_base::trigger::Trigger;
use trialog_partition::Partition;

use super::Node;

/// The most inputs whose tasks run together. It bounds the duration of a step.
const DEFERRED_MAX: usize = 32;
/// A request with more partitions is enough work for a step.
const PARTITIONS_MAX: usize = 16;

#[derive(Clone, Debug, Default)]
pub(super) struct Batch {
    is_open: bool,
    /// The inputs since the tasks last ran. They have raised no trigger but [`Trigger::Requests`].
    deferred: usize,
}

impl Batch {
    pub fn is_open(&self) -> bool {
        self.is_open
    }
}

impl Node {
    /// Routes `input`, and runs the tasks unless they can wait for a later input of the batch.
    pub(super) fn step_in_batch(&mut self, cx: &mut Cx, input: Input) {
        if matches!(input, Input::BeginBatch) {
            self.batch.is_open = true;
            return;
        }
        if self.batch.is_open && self.may_defer(&input) {
            self.batch.deferred += 1;
            return self.route_input(cx, input);
        }
        if std::mem::take(&mut self.batch.deferred) > 0 {
            cx.wake(Trigger::Requests);
            if !matches!(input, Input::EndBatch) {
                self.run_tasks(cx);
            }
        }
        self.batch.is_open &= !matches!(input, Input::EndBatch | Input::Wakeup);
        if self.phase != super::Phase::Halted {
            self.route_input(cx, input);
            self.run_tasks(cx);
        }
        // All appends of the batch share a journal round.
        if !self.batch.is_open && self.start_rounds(cx) {
            self.run_short_tasks(cx);
            self.start_rounds(cx);
        }
    }

    /// Starts the journal and sync rounds that are due. Returns whether followers can now read more.
    fn start_rounds(&mut self, cx: &mut Cx) -> bool {
        if self.phase == super::Phase::Halted {
            return false;
        }
        self.store.submit(cx);
        let has_followers = |log| {
            self.partitions
                .of(log)
                .is_some_and(Partition::has_followers)
        };
        self.store.report_journaled(has_followers)
    }

    fn may_defer(&self, input: &Input) -> bool {
        let Input::Produce { produce, .. } = input else {
            return false;
        };
        let topics = produce.request.topic_data.iter();
        let partitions: usize = topics.map(|topic| topic.partition_data.len()).sum();
        // Without a summary it needs jobs, whose results should still arrive within this batch.
        produce.summary.is_some()
            && partitions <= PARTITIONS_MAX
            && self.batch.deferred < DEFERRED_MAX
            && self.conns.may_queue()
    }
}

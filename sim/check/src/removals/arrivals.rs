//! Follows when each batch first reached any replica. Under `trialog.retention.from.arrival`, no
//! replica may count its retention from an earlier time.

use std::collections::BTreeMap;
use std::ops::Range;

use trialog_core::node::Node;
use trialog_sim_base::Invariant;
use trialog_sim_base::clock::{EPOCH_MS, MILLISECOND};
use trialog_sim_base::medium;
use trialog_sim_machine::node_id;
use trialog_sim_model::observation::Step;
use trialog_sim_model::{Model, NodeView};
use trialog_wire::ids::Offset;
use trialog_wire::wire::batch::BatchHeader;

use super::Key;

/// The steps of clocks that are minutes off add up to less. A clock that is days off excuses nothing.
const STEPS_MS_MAX: i64 = 6 * 3_600_000;

/// The first appends to each partition, by their end offsets.
#[derive(Clone, Debug, Default)]
pub(super) struct Arrivals(BTreeMap<Key, BTreeMap<i64, Append>>);

/// The batches of one step.
#[derive(Clone, Copy, Debug)]
struct Append {
    first: i64,
    /// The simulated time.
    at: u64,
    /// The earliest wall clock of all machines and nodes.
    wall_ms: i64,
}

impl Arrivals {
    /// A replica has appended `offsets` in this step.
    pub fn note_append(&mut self, step: &Step<'_>, key: Key, offsets: Range<i64>, model: &Model) {
        let appends = self.0.entry(key).or_default();
        let known_end = appends.last_key_value().map_or(0, |(end, _)| *end);
        let first = offsets.start.max(known_end);
        // A node may follow an outdated reading of another clock.
        let clocks = step.machines.iter().enumerate().map(|(index, machine)| {
            machine.clock.now(step.now).wall.0 + model.clocks.correction_ms(index).min(0)
        });
        if first < offsets.end
            && let Some(wall_ms) = clocks.min()
        {
            let at = step.now;
            appends.insert(offsets.end, Append { first, at, wall_ms });
        }
    }

    /// A log begins to serve. Its batches below `end` that are not known yet have no known time.
    pub fn note_end(&mut self, key: Key, end: i64) {
        let appends = self.0.entry(key).or_default();
        if appends
            .last_key_value()
            .is_none_or(|(known, _)| *known < end)
        {
            let (first, at, wall_ms) = (end, 0, 0);
            appends.insert(end, Append { first, at, wall_ms });
        }
    }

    /// The earliest time from which the retention of `segment` may count, if it is known.
    pub fn earliest_ms(&self, key: Key, segment: &[u8], model: &Model) -> Option<i64> {
        let last = last_batch(segment)?.last_offset().0;
        let (_, append) = self.0.get(&key)?.range(last + 1..).next()?;
        // A clock that steps changes all ages that were measured across the step.
        let has_stepped = model.clocks.is_corrected_since(append.at)
            || model.clocks.jumps().iter().any(|at| *at >= append.at);
        // Clocks drift by less than a thousandth, and each replica rounds its readings again.
        let error_ms =
            (model.now.saturating_sub(append.at) / MILLISECOND / 1000).cast_signed() + 20;
        let by_clocks = (!has_stepped).then_some(append.wall_ms - error_ms);
        let true_ms = EPOCH_MS + (append.at / MILLISECOND).cast_signed();
        by_clocks
            .max(Some(true_ms - STEPS_MS_MAX))
            .filter(|_| append.first <= last)
    }

    /// Checks the times of all closed segments. Few runs last until a new replica leads, and its
    /// copies expire.
    pub fn audit(&self, view: &NodeView<'_>, node: &Node, model: &mut Model) {
        if view.disk.was_faulty() {
            return;
        }
        let store = node.store();
        for (log, _) in store.extents().filter(|(_, extent)| extent.is_serving) {
            let state = store.view(log);
            let Some(state) = state.filter(|state| state.config.retention_from_arrival) else {
                continue;
            };
            let name = format!("{}-{}", state.topic, state.partition);
            let key = (state.topic_id, state.partition);
            let files = view.disk.durable_files(state.dir, &name);
            for (base, segment) in medium::segments(&files) {
                if let Some(closed) = store.closed_segment(log, Offset(base))
                    && closed.offsets.start.0 == base
                    && let Some(earliest_ms) = self.earliest_ms(key, segment, model)
                    && closed.arrival_ms < earliest_ms
                {
                    let what = format!(
                        "{name}: node {} counts the retention of segment {base} from {} ms before its last batch arrived",
                        node_id(view.machine),
                        earliest_ms - closed.arrival_ms
                    );
                    let subject = model.topics.subject_of_dir(&name, Some(base));
                    model.violate_of(subject, Invariant::Lost, what);
                }
            }
        }
    }
}

fn last_batch(mut segment: &[u8]) -> Option<BatchHeader> {
    let mut last = None;
    while let Ok(header) = BatchHeader::decode(segment) {
        segment = segment.get(header.size()..)?;
        last = Some(header);
    }
    last
}

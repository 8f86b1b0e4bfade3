//! What the metadata says of each partition, for whoever replays a seed: a line when it changes.

use std::collections::BTreeMap;

use trialog_core::metadata::Image;

use super::World;

/// By topic and partition, what was last told.
pub(super) type Told = BTreeMap<(String, i32), String>;

impl World {
    /// Some node serves from `image`, the newest one so far.
    pub(super) fn tell_leadership(&mut self, image: &Image) {
        let mut now = Told::new();
        for topic in image.topics.iter() {
            for (index, own) in &topic.partitions {
                let line = format!(
                    "leader {} in epoch {}, ISR {:?} of {:?}, ELR {:?}, last known ELR {:?}",
                    own.leader,
                    own.leader_epoch,
                    own.isr,
                    own.replicas,
                    own.elr,
                    own.last_known_elr
                );
                now.insert((topic.name.to_string(), *index), line);
            }
        }
        for (key, line) in &now {
            if self.leadership.get(key) != Some(line) {
                let (topic, index) = key;
                if let Some(trace) = &mut self.trace {
                    trace.assigned(self.now, &format!("{topic}-{index}"), line);
                }
                self.note(|| format!("METADATA {topic}-{index}: {line}"));
            }
        }
        self.leadership = now;
    }
}

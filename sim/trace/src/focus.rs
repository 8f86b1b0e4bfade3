//! The partition, group, client or node that a violation concerns.

use std::collections::BTreeSet;

use serde::Serialize;
use trialog_base::collect::set_of;
use trialog_sim_base::ids::name_of;
use trialog_sim_base::names::{group_name, topic_name};
use trialog_sim_base::{Subject, Violation};

use crate::clues::names_in;
use crate::event::{Event, Kind, METADATA_LOG, topic_of};

#[derive(Clone, Debug, Default, Serialize)]
pub struct Focus {
    /// The affected log: a partition, the offsets partition of `group`, or the metadata log.
    pub partition: String,
    /// Up to two offsets in it.
    pub offsets: Option<[i64; 2]>,
    pub group: Option<String>,
    /// The partition whose owner or committed offset in `group` is wrong.
    pub consumed: Option<String>,
    pub topic: Option<String>,
    pub client: Option<String>,
    /// The transactional id that the violation or its client names.
    pub transactional_id: Option<String>,
    /// The node, if the violation concerns its process or its disk.
    #[serde(skip)]
    pub node: Option<i32>,
    /// The name of the subject in headings.
    #[serde(skip)]
    name: String,
    /// False if the subject has no log, such as a connection. `partition` is then only the default.
    #[serde(skip)]
    pub has_log: bool,
    /// If the partition's topic has been recreated, the index of that event.
    #[serde(skip)]
    pub created: usize,
}

impl Focus {
    /// `client` is the label of the client that the violation concerns.
    pub fn of(violation: &Violation, client: Option<String>, events: &[Event]) -> Focus {
        let mut focus = Focus {
            partition: METADATA_LOG.to_owned(),
            client,
            node: violation.subject.node(),
            ..Focus::default()
        };
        let name = |tp: trialog_sim_base::ids::TopicPartition| {
            format!("{}-{}", topic_name(tp.topic), tp.index)
        };
        match &violation.subject {
            Subject::Partition(tp, offsets) => {
                focus.partition = name(*tp);
                focus.offsets = offsets.filter(|[first, _]| *first >= 0);
            }
            Subject::Log(log, offset) => {
                focus.partition.clone_from(log);
                focus.offsets = offset
                    .filter(|offset| *offset >= 0)
                    .map(|offset| [offset; 2]);
            }
            Subject::Quorum => {}
            Subject::Group(group, tp) => {
                focus.group = Some(group_name(*group));
                focus.consumed = tp.map(name);
            }
            Subject::Topic(topic) => focus.topic = Some(topic_name(*topic)),
            Subject::GroupId(id) => {
                focus.group = Some(id.clone());
                focus.follow_named_log(&violation.message, events);
            }
            // A panic, or a breach of the disk's contract, has only its text.
            Subject::Client(_) | Subject::Conn(_) | Subject::Node(_) | Subject::World => {
                let groups = events.iter().filter_map(|event| event.group.as_deref());
                focus.group = first_named(&violation.message, groups);
                focus.follow_named_log(&violation.message, events);
            }
        }
        if matches!(violation.subject, Subject::Quorum | Subject::World)
            && focus.partition == METADATA_LOG
            && focus.group.is_none()
        {
            let topics = events.iter().filter_map(|event| event.topic.as_deref());
            focus.topic = first_named(&violation.message, topics);
        }
        focus.transactional_id = first_named(
            &format!(
                "{} {}",
                violation.message,
                focus.client.as_deref().unwrap_or_default()
            ),
            events
                .iter()
                .filter_map(|event| event.transactional_id.as_deref()),
        );
        let stored = events
            .iter()
            .find(|event| matches!(event.kind, Kind::Group(_)) && event.group == focus.group);
        if let Some(partition) = stored.and_then(|event| event.partition.clone()) {
            focus.partition = partition;
        }
        if let Subject::Conn(conn) = violation.subject {
            focus
                .client
                .get_or_insert_with(|| format!("connection {}", conn.0));
        }
        let names_quorum = names_in(&violation.message)
            .any(|word| [METADATA_LOG, "metadata", "controller", "quorum"].contains(&word));
        if names_quorum && focus.partition == METADATA_LOG {
            focus.node = None;
        }
        focus.name = focus.narrowest();
        // The controller decides about topics, and about the cluster as a whole.
        focus.has_log = focus.partition != METADATA_LOG
            || focus.topic.is_some()
            || focus.name == METADATA_LOG
            || names_quorum;
        if let Subject::Partition(tp, _) = violation.subject
            && name_of(tp.topic) != tp.topic
        {
            let created = events.iter().rposition(|event| {
                focus.is_in_log(event)
                    && matches!(&event.kind, Kind::Partition(change) if change.before.is_none())
            });
            focus.created = created.unwrap_or(0);
        }
        focus
    }

    /// Whether the event concerns the affected log.
    pub fn is_in_log(&self, event: &Event) -> bool {
        self.has_log && event.concerns(&self.partition)
    }

    pub fn subject(&self) -> &str {
        &self.name
    }

    fn follow_named_log(&mut self, message: &str, events: &[Event]) {
        let logs = events.iter().filter_map(|event| event.partition.as_deref());
        if let Some(log) = first_named(message, logs) {
            self.partition = log;
        }
    }

    /// The name of the narrowest entity that it has.
    fn narrowest(&self) -> String {
        let partition = Some(&self.partition).filter(|name| *name != METADATA_LOG);
        let named = (self.group.as_ref())
            .or(self.topic.as_ref())
            .or(partition)
            .or(self.client.as_ref())
            .or(self.transactional_id.as_ref());
        let node = self.node.map(|id| format!("node {id}"));
        (named.cloned().or(node)).unwrap_or_else(|| self.partition.clone())
    }

    /// Whether the event concerns the subject itself.
    pub fn includes(&self, event: &Event) -> bool {
        if self.group.is_some() {
            let is_other = event.message().is_some()
                && self.consumed.is_some()
                && event.partition.is_some()
                && event.partition != self.consumed;
            return event.group == self.group && !is_other;
        }
        if let Some(topic) = self.topic.as_deref() {
            let is_metadata = matches!(event.kind, Kind::Partition(_) | Kind::PartitionDeleted);
            return event.topic == self.topic
                || (is_metadata && event.partition.as_deref().map(topic_of) == Some(topic));
        }
        match self.partition == METADATA_LOG {
            true if self.client.is_some() => event.client == self.client,
            true if self.transactional_id.is_some() => {
                event.transactional_id == self.transactional_id
            }
            true if self.node.is_some() => event.node == self.node,
            _ => event.group.is_none() && event.concerns(&self.partition),
        }
    }
}

/// The first word of `text` that is one of `names`.
fn first_named<'a>(text: &str, names: impl Iterator<Item = &'a str>) -> Option<String> {
    let names: BTreeSet<&str> = set_of(names.filter(|name| !name.is_empty()));
    names_in(text)
        .find(|word| names.contains(word))
        .map(str::to_owned)
}

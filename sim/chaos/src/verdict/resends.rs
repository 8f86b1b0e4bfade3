//! Recognizes a failed record that the application has sent again as a new one.
//!
//! Unlike a library's retry, that may have a new trace header or a new time in its value. It is the
//! same record if it has the same id. Many records share a key, so where the id is the key, the
//! value must be equal too. A state such as `ON` returns, so a record with the same value counts only
//! if it was stored after the failed send began.

use std::collections::{BTreeMap, BTreeSet};

use trialog_wire::ids::Uuid;

use crate::history::{Digest, History, Id, SendNo};
use crate::rule::IdField;

pub struct Resends<'a> {
    history: &'a History,
    /// For each failed send without a retry: the contents that its topic has under its identity, and
    /// when each was stored.
    stored: BTreeMap<(Uuid, Identity), BTreeSet<(u64, u64)>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Identity {
    Id(Id),
    Body(u64),
}

impl<'a> Resends<'a> {
    pub fn of(history: &'a History) -> Resends<'a> {
        let failed = history
            .sends
            .unrepeated()
            .map(|send| (key(history, send), BTreeSet::new()));
        let mut stored = BTreeMap::from_iter(failed);
        if !stored.is_empty() {
            for (partition, log) in history.logs.iter() {
                for record in log.visible() {
                    if let Some(contents) =
                        stored.get_mut(&(partition.topic, identity(history, &record.digest)))
                    {
                        contents.insert((record.digest.content, record.at));
                    }
                }
            }
        }
        Resends { history, stored }
    }

    /// Whether the log has another version of this failed record.
    pub fn has_replaced(&self, send: SendNo) -> bool {
        let content = self.history.sends.digest(send).content;
        let is_unique = self.has_id(send) && !matches!(self.history.id_field, IdField::Value);
        let sent_at = self.history.sends.attempts[send.attempt].sent_at;
        self.stored[&key(self.history, send)]
            .iter()
            .any(|(other, at)| *other != content && (is_unique || *at >= sent_at))
    }

    /// Whether the user has named the field that identifies it.
    pub fn has_id(&self, send: SendNo) -> bool {
        matches!(key(self.history, send), (_, Identity::Id(_)))
    }
}

fn key(history: &History, send: SendNo) -> (Uuid, Identity) {
    let sends = &history.sends;
    (
        sends.attempts[send.attempt].partition.topic,
        identity(history, sends.digest(send)),
    )
}

fn identity(history: &History, digest: &Digest) -> Identity {
    match (&history.id_field, digest.id) {
        (IdField::Key, _) | (_, None) => Identity::Body(digest.body),
        (IdField::Part(field, _), _) if matches!(**field, IdField::Key) => {
            Identity::Body(digest.body)
        }
        (_, Some(id)) => Identity::Id(id),
    }
}

//! Accounts for the acknowledged records that retention, compaction or a deletion removed before
//! the history could copy them.

use std::collections::BTreeMap;

use trialog_wire::ids::LeaderEpoch;

use super::{Log, Logs, Origin, Stored};
use crate::history::{Attempt, Sends};
use crate::report::counted;

impl Logs {
    /// Adds those records as their producers sent them. Where two were given the same offset, only
    /// one is added, so the other counts as lost. Call once, after the last copy.
    ///
    /// `acks=1` does not prove that a record was committed, so the result names the logs that have
    /// received such records.
    pub fn restore(&mut self, sends: &Sends) -> Vec<String> {
        let mut removed: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
        for send in sends.iter() {
            let attempt = &sends.attempts[send.attempt];
            if let Some(offset) = sends.offset(send)
                && self.logs[&attempt.partition].has_missed(offset, attempt)
            {
                let claim = (attempt.acks != 1, send);
                let claims = removed.entry(attempt.partition).or_default();
                let strongest = claims.entry(offset).or_insert(claim);
                *strongest = claim.max(*strongest);
            }
        }
        let mut unverified = Vec::new();
        for (partition, log) in &mut self.logs {
            let Some(claims) = removed.get(partition) else {
                continue;
            };
            for (&offset, &(_, send)) in claims {
                let attempt = &sends.attempts[send.attempt];
                log.end = log.end.max(offset + 1);
                log.records.push(Stored {
                    offset,
                    digest: *sends.digest(send),
                    at: attempt.ended_at,
                    label: log.labeling.of_unread_record(),
                    is_fed: false,
                    epoch: LeaderEpoch(-1),
                    origin: if attempt.is_transactional {
                        Origin::UnknownTransaction
                    } else {
                        Origin::Plain
                    },
                });
            }
            log.records.sort_by_key(|record| record.offset);
            let weak = claims
                .values()
                .filter(|(is_committed, _)| !is_committed)
                .count();
            if weak > 0 {
                unverified.push(format!(
                    "{} with acks=1 left {} too soon to be checked; delete the records later",
                    counted(weak as u64, "record"),
                    log.name
                ));
            }
        }
        unverified
    }
}

impl Log {
    fn has_missed(&self, offset: i64, attempt: &Attempt) -> bool {
        if offset < self.end {
            return self.get(offset).is_none();
        }
        let leader_lacked_it = attempt.ended_at <= self.followed_at && self.leader_end <= offset;
        self.is_deleted() && !leader_lacked_it
    }
}

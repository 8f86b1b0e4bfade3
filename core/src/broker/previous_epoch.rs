//! The previous broker epoch in a registration. It is -1 unless the broker has kept all its synced data, and the controller then treats
//! its replicas as possibly incomplete (KIP-966).
//!
//! Kafka reports an epoch only after a clean stop. Here a crash loses nothing that was synced, and each log directory lists the
//! incarnations whose records it still has.

use trialog_wire::RegisterBrokerRecord;
use trialog_wire::ids::Uuid;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreviousEpoch {
    /// The metadata is not up to date, or already shows this incarnation.
    Unknown,
    /// The logs are being recovered, or the list of incarnations is being written.
    Reading,
    Known(i64),
}

/// True if the directories `online` are those of the registration `known`, and no other incarnation has used them since. `remembers` is
/// true for an incarnation that all of them list. `clean_epoch` is from the clean shutdown marker. Corruption is checked separately.
pub fn has_kept_directories(
    known: &RegisterBrokerRecord,
    online: &[Uuid],
    remembers: impl Fn(Uuid) -> bool,
    clean_epoch: Option<i64>,
) -> bool {
    let listed = remembers(known.incarnation_id) || clean_epoch == Some(known.broker_epoch);
    listed && has_same_directories(known, online)
}

/// The previous epoch of a broker whose lists are on disk.
#[must_use]
pub fn previous_epoch(
    known: Option<&RegisterBrokerRecord>,
    online: &[Uuid],
    remembers: impl Fn(Uuid) -> bool,
) -> i64 {
    let known = known.filter(|known| has_kept_directories(known, online, remembers, None));
    known.map_or(-1, |known| known.broker_epoch)
}

/// A freshly formatted directory in the place of another one has another id. Old metadata versions name no directories.
fn has_same_directories(known: &RegisterBrokerRecord, online: &[Uuid]) -> bool {
    let before = &known.log_dirs;
    before.is_empty() || before.len() == online.len() && before.iter().all(|id| online.contains(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_listed_incarnation_with_the_same_directories_has_an_epoch() {
        let id = |number: u8| Uuid([number; 16]);
        let known = RegisterBrokerRecord {
            incarnation_id: id(1),
            broker_epoch: 7,
            log_dirs: vec![id(8), id(9)],
            ..Default::default()
        };
        let epoch = |listed: u8, online: &[Uuid]| {
            previous_epoch(Some(&known), online, |incarnation| {
                incarnation == id(listed)
            })
        };
        assert_eq!(epoch(1, &[id(9), id(8)]), 7);
        assert_eq!(
            epoch(2, &[id(8), id(9)]),
            -1,
            "another incarnation came after it"
        );
        assert_eq!(epoch(1, &[id(8)]), -1, "a directory failed");
        assert_eq!(epoch(1, &[id(8), id(5)]), -1, "a disk was replaced");
        assert_eq!(previous_epoch(None, &[], |_| true), -1);
        let clean = |epoch| has_kept_directories(&known, &[id(8), id(9)], |_| false, epoch);
        assert!(clean(Some(7)) && !clean(Some(6)) && !clean(None));
    }
}

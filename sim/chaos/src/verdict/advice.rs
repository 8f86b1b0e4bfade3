//! Removes the parts of a cause's advice that the client's requests show it to follow already.

use trialog_wire::ids::ProducerId;

use super::Cause;
use crate::history::{ClientNo, CommitKind, History};

/// Stands in if no part is left.
const FOLLOWED: &str = "Its requests show that it has the usual setting for this. Look at its output around the fault.";

/// The advice for `client`, or for all clients. Its terms have yet to be filled in.
pub fn remaining(history: &History, cause: Cause, client: Option<ClientNo>) -> String {
    // The processes of an instance have the same settings.
    let is_meant = |other: &ClientNo| {
        client.is_none_or(|client| history.clients[client].name == history.clients[*other].name)
    };
    let attempts = || {
        history
            .sends
            .attempts
            .iter()
            .filter(|attempt| is_meant(&attempt.client))
    };
    let partitions = || history.reads.partitions.values();
    let commits = || {
        partitions()
            .flat_map(|reads| reads.groups.values())
            .filter(|group| group.readers.iter().any(is_meant))
            .flat_map(|group| &group.commit_kinds)
    };
    let commits_in_transactions = always(commits().map(|kind| *kind != CommitKind::Plain));
    let has_fresh_start = partitions().any(|reads| !reads.fresh_starts.is_empty());
    let followed = [
        (
            "{acks}",
            always(attempts().map(|attempt| attempt.acks == -1)),
        ),
        (
            "{idempotence}",
            always(attempts().map(|attempt| attempt.producer != ProducerId::NONE)),
        ),
        ("{earliest}", has_fresh_start && !history.has_listed_latest),
        ("{commit}", commits().next().is_some()),
        ("{transaction}", commits_in_transactions),
        ("{late_commit}", commits_in_transactions),
        (
            "{fencing}",
            always(commits().map(|kind| *kind == CommitKind::Transactional)),
        ),
    ];
    let words = cause
        .texts()
        .advice
        .split(' ')
        .filter(|word| !followed.contains(&(word, true)));
    match &Vec::from_iter(words)[..] {
        [] => FOLLOWED.to_owned(),
        words => words.join(" "),
    }
}

/// False without any observation.
fn always(observations: impl Iterator<Item = bool>) -> bool {
    observations.min().unwrap_or(false)
}

//! Matches the logs on disk with the replicas in the metadata, and chooses the log directory of a replica that has no log. KIP-858.
//!
//! Never deletes a log: one that is not served is renamed to `-stray`, or stays offline.

use trialog_base::config::Config;
use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::event::{Event, Level};
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_log::{LogStore, LogView};
use trialog_metadata::{Image, Partition, Topic};
use trialog_wire::ids::{LeaderEpoch, LogId, NodeId, PartitionIndex, Uuid};

use super::strays::Strays;
use crate::instrumentation::Mutant;

/// Where the log of a replica comes from.
pub(super) enum Source {
    /// The log was found at startup.
    Found(LogId),
    /// A new log is needed, in this log directory or in any.
    Create(Option<usize>),
}

/// Decides whether a log that was found at startup is served, kept offline or set aside.
pub(super) fn reconcile(
    cx: &mut Cx,
    store: &mut LogStore,
    image: &Image,
    node: NodeId,
    log: LogId,
    strays: &mut Strays,
) {
    let Some(view) = store
        .view(log)
        .filter(|view| view.topic_id != Uuid::METADATA_TOPIC)
    else {
        return;
    };
    let (index, stored_id) = (view.partition, view.topic_id);
    let topic = image.topics.by_id(stored_id);
    let topic = topic.or_else(|| topic_of_damaged(image, view));
    let replica = topic.and_then(|topic| Some((topic.id, topic.partitions.get(&index.0)?)));
    let Some((topic_id, state)) = replica.filter(|(_, state)| state.replicas.contains(&node.0))
    else {
        decision!(
            cx.out,
            Subject::partition(view.topic, index),
            "finds a stray log",
            "the metadata does not assign it to this broker",
            stored_topic_id = stored_id,
            topic_id = image.topics.by_name(view.topic).map(|topic| topic.id),
            online = view.health.is_online()
        );
        mutate!(cx.mutants, Mutant::KeepUnreadableLog
            if !view.health.is_online() && store.find(stored_id, index) != Some(log)
            => return);
        if let Some((path, renamed)) = store.set_aside(cx, log) {
            strays.add(replica.is_some(), path, renamed);
        }
        return;
    };
    if let Some(other) = store.find(topic_id, index).filter(|other| *other != log) {
        let assigned = directory_among(store, node, state, [log.min(other), log.max(other)]);
        let is_assigned = |log| {
            store
                .view(log)
                .is_some_and(|view| Some(view.dir) == assigned)
        };
        let (first, second) = (log.min(other), log.max(other));
        let keeps_second = is_assigned(second);
        mutate!(cx.mutants, Mutant::ServeFirstDuplicate => let keeps_second = false);
        // Release 0.2.0 did not record the move of a single replica, so the metadata may name the older log.
        let is_current = |log, other| {
            let views = store.view(log).zip(store.view(other));
            let is_older = views.is_none_or(|(view, other)| is_behind(view, other));
            is_assigned(log) && (state.replicas.len() > 1 || !is_older)
        };
        if !is_current(first, second) && !is_current(second, first) && is_electable(state, node) {
            return store.reject_duplicates(cx, [first, second]);
        }
        let stale = if keeps_second { first } else { second };
        store.set_aside_duplicate(cx, stale);
        if stale == log {
            return;
        }
    }
    store.claim(cx, log, topic_id);
}

/// Finds the log of a replica, or the directory to create it in. The error says why the replica
/// stays offline, and has been reported.
pub(super) fn locate(
    cx: &mut Cx,
    store: &LogStore,
    node: NodeId,
    topic: &Topic,
    index: PartitionIndex,
    state: &Partition,
) -> Result<Source, String> {
    let assigned = state.directory(node).filter(Uuid::names_directory);
    let dir = assigned.and_then(|id| store.directory_of(id));
    let is_electable = is_electable(state, node);
    let may_have_failed = match dir {
        Some(dir) => !store.directory_online(dir),
        None => store.has_failed_directory(),
    };
    let failed =
        "may be in a log directory that has failed. Repair that directory and restart the node";
    let reason = match (store.find(topic.id, index), assigned) {
        (Some(log), _) => {
            // The log that was found may be an outdated duplicate of one in the failed directory.
            let is_elsewhere =
                assigned.is_some() && store.view(log).is_some_and(|view| view.health.is_online());
            if !(is_elsewhere && is_electable && may_have_failed) {
                return Ok(Source::Found(log));
            }
            failed.to_owned()
        }
        (None, Some(Uuid::LOST)) if let Some(dir) = store.repair_directory(topic.id, index) => {
            return Ok(Source::Create(Some(dir)));
        }
        (None, Some(_))
            if is_electable
                && let Some(future) = (store.idle_futures(&topic.name, index).iter())
                    .find(|future| Some(future.dir) == dir && future.is_of(topic.id)) =>
        {
            mutate!(cx.mutants, Mutant::ReplaceLogOfFuture => return Ok(Source::Create(dir)));
            format!(
                "was being moved from a log directory that has failed or is missing. Bring that directory back and restart the node. If it is lost, rename {} to {}-{index} and restart: that copy may lack the newest records",
                future.name(),
                topic.name
            )
        }
        (None, Some(_)) if dir.is_some() => return Ok(Source::Create(dir)),
        (None, _) if may_have_failed && (is_electable || store.has_unidentified_directory()) => {
            failed.to_owned()
        }
        (None, Some(id)) if is_electable => format!(
            "belongs in log directory {id}, which this node does not have. Bring the directory back and restart the node, or give up its records with an unclean leader election"
        ),
        (None, _) => return Ok(Source::Create(None)),
    };
    let log = format!("{}-{index}", topic.name);
    let message = format!("{log} {reason}");
    cx.out.event(Event::PartitionOffline {
        log,
        message: message.clone(),
    });
    Err(message)
}

/// The directory in which a new log is created. An electable replica starts in the `assigned` one and moves to the `preferred` one, so that
/// the metadata never names a directory that lacks its records.
pub(super) fn first_directory(
    state: &Partition,
    node: NodeId,
    assigned: Option<usize>,
    preferred: Option<usize>,
) -> Option<usize> {
    match is_electable(state, node) {
        true => assigned.or(preferred),
        false => preferred.or(assigned),
    }
}

/// The online log directory with the fewest logs among those that are not cordoned.
pub(super) fn uncordoned_directory(store: &LogStore, config: &Config) -> Option<usize> {
    let dirs = 0..config.data_dirs().len();
    let open = dirs.filter(|dir| store.directory_online(*dir) && !config.is_cordoned(*dir));
    open.min_by_key(|dir| store.log_count(*dir))
}

/// Removes the future directories of replicas that this broker no longer has.
pub(super) fn remove_stray_futures(cx: &mut Cx, store: &mut LogStore, image: &Image, node: NodeId) {
    store.retain_idle_futures(cx, |name, index, future| {
        let topic = image
            .topics
            .by_name(name)
            .filter(|topic| future.is_of(topic.id));
        let state = topic.and_then(|topic| topic.partitions.get(&index.0));
        state.is_some_and(|state| state.replicas.contains(&node.0))
    });
}

/// Warns if the broker creates an empty log for a partition that has been led before and has no other replica.
pub(super) fn warn_if_records_lost(
    cx: &mut Cx,
    topic: &Topic,
    index: PartitionIndex,
    state: &Partition,
) {
    if state.replicas.len() == 1 && state.leader_epoch.0 > 0 {
        let message = format!(
            "{}-{index} has no log on this broker and no other replica, so it starts empty. Any records that it had are lost. Use a replication factor above 1 to survive the loss of a disk",
            topic.name
        );
        let level = Level::Warn;
        cx.out.event(Event::Note { level, message });
    }
}

/// The log directory whose duplicate of a replica is valid.
///
/// The report that a replica is lost erases its directory from the metadata. A broker sends one for
/// a relaxed replica after a power loss, which may have interrupted a move. Outside the ISR and the
/// ELR the replica need not be complete, so the longer log is the best that it has.
fn directory_among(
    store: &LogStore,
    node: NodeId,
    state: &Partition,
    logs: [LogId; 2],
) -> Option<usize> {
    let assigned = state.directory(node)?;
    if assigned != Uuid::LOST || state.isr.contains(&node.0) || state.elr.contains(&node.0) {
        return store.directory_of(assigned);
    }
    let [first, second] = logs.map(|log| store.view(log).filter(|view| view.health.is_online()));
    let (first, second) = first.zip(second)?;
    let longer = if is_behind(first, second) {
        second
    } else {
        first
    };
    Some(longer.dir)
}

/// Does `log` end before `other`? A log whose records are all deleted has no leader epoch, so then only the offsets count.
fn is_behind(log: LogView<'_>, other: LogView<'_>) -> bool {
    match [log.last_epoch, other.last_epoch].contains(&LeaderEpoch::NONE) {
        true => log.end < other.end,
        false => (log.last_epoch, log.end) < (other.last_epoch, other.end),
    }
}

/// Can the replica of `node` become the leader without first catching up with another one?
pub(super) fn is_electable(state: &Partition, node: NodeId) -> bool {
    let candidates = [&state.isr, &state.elr, &state.last_known_elr];
    candidates.iter().any(|set| set.contains(&node.0))
}

/// The topic with the log's name, if the log's topic id is unknown or differs from that topic's in one character. Two random ids are never
/// that similar, so `partition.metadata` is corrupt.
fn topic_of_damaged<'a>(image: &'a Image, view: LogView<'_>) -> Option<&'a Topic> {
    let topic = image.topics.by_name(view.topic)?;
    let (stored, expected) = (view.topic_id.to_string(), topic.id.to_string());
    let differences = stored.chars().zip(expected.chars()).filter(|(a, b)| a != b);
    let is_damaged = view.topic_id == Uuid::ZERO || differences.count() == 1;
    is_damaged.then_some(topic)
}

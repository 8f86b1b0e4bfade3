//! The state of the mirrored topics, from both clusters. It needs no running mirror.

use std::collections::BTreeSet;

use serde::Serialize;
use trialog_client::offsets::{EARLIEST, LATEST};
use trialog_client::{Client, Offsets, Result, TopicPartition};
use trialog_transfer_core::Stop;
use trialog_transfer_core::import::Import;
use trialog_transfer_core::topic::{Listing, Topic};

use super::{
    BLOCKED, SOURCE_PREFIX, blocked, doubt, explain_stop, require_distinct, saved_stop,
    source_topic,
};
use crate::report::total_lag;
use crate::target::imports;
use crate::{Selection, arrival, fetch, now_ms, topics};

/// A running mirror reports at least every ten minutes.
const REPORT_AGE_MAX_MS: i64 = 25 * 60_000;

/// The mirrored topics of a cluster.
#[derive(Debug, Serialize)]
pub struct Status {
    /// Why the offsets of the source are unknown.
    pub source_error: Option<String>,
    /// Sorted by name.
    pub topics: Vec<TopicStatus>,
    /// The patterns of other topics that their mirrors select, but may not describe.
    pub hidden: Vec<String>,
    /// The patterns of groups that the mirrors select, but may not describe.
    pub hidden_groups: Vec<String>,
}

/// One mirrored topic.
#[derive(Debug, Serialize)]
pub struct TopicStatus {
    /// Its name.
    pub topic: String,
    /// Why it cannot continue, and what to do.
    pub stopped: Option<String>,
    /// What the mirror cannot determine about the topic.
    pub doubt: Option<String>,
    /// The sum of the lags of the topic's partitions, if all are available.
    pub lag: Option<i64>,
    /// The lag that a mirror has last saved. A running mirror saves it at least every ten minutes.
    pub reported_lag: i64,
    /// The time of that report in ms since the epoch, or 0.
    pub reported_ms: i64,
    /// Its partitions.
    pub partitions: Vec<PartitionStatus>,
}

/// One partition. An offset is `None` if its leader is unavailable.
#[derive(Debug, Serialize)]
pub struct PartitionStatus {
    /// Its index.
    pub partition: i32,
    /// The source's log start offset.
    pub source_start: Option<i64>,
    /// The source's high watermark.
    pub source_end: Option<i64>,
    /// The high watermark in this cluster.
    pub end: Option<i64>,
    /// The offsets that remain to be copied.
    pub lag: Option<i64>,
    /// The least time until `retention.ms` lets the source delete the next record to copy.
    pub expires_in_ms: Option<i64>,
}

struct Source {
    client: Client,
    listing: Listing,
    starts: Offsets,
    ends: Offsets,
    counts_from_arrival: bool,
}

/// Without a connection to the `source`, it reports what the target knows.
pub fn status(source: Result<Client>, mut target: Client, selection: &Selection) -> Result<Status> {
    let mut imports = imports::read(&mut target)?;
    imports.retain(|name, import| selection.has(name) && import.source.starts_with(SOURCE_PREFIX));
    let mut blocked = blocked(&mut target)?;
    blocked.retain(|name| selection.has(name) && !imports.contains_key(name));
    let is_mirrored = |name: &str| imports.contains_key(name);
    let existing = topics::read(&mut target, &is_mirrored)?;
    topics::require_visible(&mut target, imports.keys(), &existing)?;
    // The source is read later, so its ends cannot be lower unless it was truncated.
    let ends = topics::available(&mut target, &existing.partitions(), LATEST);
    let mut source = source.and_then(|mut client| {
        let mut listing = topics::read_each(&mut client, &is_mirrored)?;
        let missing = imports.keys().filter(|name| {
            !listing.topics.contains_key(*name) && !listing.problems.contains_key(*name)
        });
        let missing = Vec::from_iter(missing.map(|name| name.clone().into()));
        topics::add_hidden(&mut client, &missing, &mut listing)?;
        require_distinct(&listing, &existing)?;
        let starts = topics::available(&mut client, &listing.partitions(), EARLIEST);
        let ends = topics::available(&mut client, &listing.partitions(), LATEST);
        Ok(Source {
            counts_from_arrival: arrival::is_counted(&mut client),
            client,
            listing,
            starts,
            ends,
        })
    });
    let topics = imports.iter().map(|(name, import)| {
        describe(
            name,
            import,
            existing.topics.get(name),
            &ends,
            source.as_mut().ok(),
        )
    });
    let mut topics = Vec::from_iter(topics);
    let ordinary = topics::read(&mut target, &|name| {
        blocked.iter().any(|other| other == name)
    })?;
    topics.extend(ordinary.topics.into_keys().map(|topic| TopicStatus {
        topic,
        stopped: Some(BLOCKED.to_owned()),
        doubt: None,
        lag: None,
        reported_lag: 0,
        reported_ms: 0,
        partitions: Vec::new(),
    }));
    topics.sort_by(|a, b| a.topic.cmp(&b.topic));
    let patterns = |of: fn(&Import) -> &Vec<String>| {
        Vec::from_iter(BTreeSet::from_iter(imports.values().flat_map(of).cloned()))
    };
    Ok(Status {
        topics,
        hidden: patterns(|import| &import.hidden),
        hidden_groups: patterns(|import| &import.hidden_groups),
        source_error: source.err().map(|error| error.message),
    })
}

fn describe(
    name: &str,
    import: &Import,
    existing: Option<&Topic>,
    ends: &Offsets,
    source: Option<&mut Source>,
) -> TopicStatus {
    let followed = source
        .as_ref()
        .map(|source| source_topic(&source.listing, name, import).cloned());
    let (followed, problem) = match followed.transpose() {
        Ok(followed) => (followed, None),
        Err(problem) => (None, Some(problem)),
    };
    let mut source = source.zip(followed.as_ref());
    let partitions = followed
        .as_ref()
        .or(existing)
        .into_iter()
        .flat_map(|topic| topic.partitions(name));
    let partitions = Vec::from_iter(partitions.map(|partition| {
        let mut status = PartitionStatus {
            partition: partition.index,
            source_start: None,
            source_end: None,
            end: ends.get(&partition).copied(),
            lag: None,
            expires_in_ms: None,
        };
        if let Some((source, topic)) = &mut source {
            source.complete(&mut status, &partition, topic, import);
        }
        status
    }));
    let stop = partitions.iter().find_map(|status| status.stop(import));
    let lag = total_lag(partitions.iter().map(|status| status.lag)).filter(|_| existing.is_some());
    let is_abandoned =
        lag > Some(0) && now_ms() - import.lag_ms.max(import.started_ms) > REPORT_AGE_MAX_MS;
    let is_missing = || {
        existing
            .is_none()
            .then(|| "it does not exist here yet. The mirror's log has any error".to_owned())
    };
    TopicStatus {
        topic: name.to_owned(),
        doubt: doubt(name, import),
        stopped: problem
            .or_else(|| saved_stop(name, import))
            .or(stop.map(|stop| explain_stop(name, stop)))
            .or_else(is_missing)
            .or_else(|| {
                is_abandoned.then(|| {
                    "no mirror has reported on it for 25 minutes. Start `trialog mirror run`"
                        .to_owned()
                })
            }),
        lag,
        reported_lag: import.lag,
        reported_ms: import.lag_ms,
        partitions,
    }
}

impl Source {
    fn complete(
        &mut self,
        status: &mut PartitionStatus,
        partition: &TopicPartition,
        topic: &Topic,
        import: &Import,
    ) {
        status.source_start = self.starts.get(partition).copied();
        status.source_end = self.ends.get(partition).copied();
        let (Some(start), Some(end), Some(copied)) =
            (status.source_start, status.source_end, status.end)
        else {
            return;
        };
        let next = copied.max(start);
        status.lag = Some(end.saturating_sub(next).max(0));
        if let Some(retention_ms) = topic.limit("retention.ms") {
            let timestamp = fetch::first_timestamp(&mut self.client, partition, next..end)
                .ok()
                .flatten();
            // A record that is not copied has arrived after the time that the mirror covers.
            let arrival = import.covers_ms.filter(|_| self.counts_from_arrival);
            let left_ms = timestamp.map(|ms| {
                let since_ms = arrival.map_or(ms, |arrival| arrival.max(ms));
                since_ms
                    .saturating_add(retention_ms)
                    .saturating_sub(now_ms())
            });
            // Before a first copy is complete, an old timestamp may belong to a fresh backfill.
            let is_dated = !self.counts_from_arrival || arrival.is_some();
            status.expires_in_ms = left_ms.filter(|ms| is_dated || *ms > 0).map(|ms| ms.max(0));
        }
    }
}

impl PartitionStatus {
    /// The stop that the offsets show, although no mirror has reported it.
    fn stop(&self, import: &Import) -> Option<(i32, Stop)> {
        let (start, end, copied) = (self.source_start?, self.source_end?, self.end?);
        let is_overtaken = start > copied && import.covers_ms.is_some() && !import.accepts_gaps;
        let overtaken = is_overtaken.then_some(Stop::Overtaken {
            from: copied,
            to: start,
        });
        let truncated = (end < copied).then_some(Stop::Truncated { offset: end });
        Some((self.partition, truncated.or(overtaken)?))
    }
}

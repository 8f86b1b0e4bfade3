//! Follows topics of another cluster until they are promoted. The source is only read.

mod copier;
mod group_follower;
mod offsets;
mod promote;
mod records;
mod review;
mod run;
mod status;
mod verify;

use trialog_client::Error;
use trialog_extension::ClusterEntry;
use trialog_transfer_core::Stop;
use trialog_transfer_core::import::Import;
use trialog_transfer_core::topic::{Listing, Topic};

pub use promote::{ForcedPromotion, PromoteOptions, Promotion, promote};
pub use run::{RunOptions, run};
pub use status::{PartitionStatus, Status, TopicStatus, status};
pub use verify::{PartitionVerdict, verify};

const SOURCE_PREFIX: &str = "mirror:";
const BLOCKED: &str = "it is not mirrored, because an ordinary topic of that name existed here. Delete that topic, and the mirror copies it";

/// The beginning of the source name of each topic of this cluster.
fn cluster_prefix(source: &Listing) -> String {
    format!("{SOURCE_PREFIX}{}:", source.cluster_id.replace(' ', "_"))
}

fn source_name(source: &Listing, topic: &Topic) -> String {
    cluster_prefix(source) + &topic.id
}

/// The topic that an import follows, or why the source does not have it.
fn source_topic<'a>(source: &'a Listing, name: &str, import: &Import) -> Result<&'a Topic, String> {
    if !import.source.starts_with(&cluster_prefix(source)) {
        return Err(format!(
            "it is being imported from another source, {}. Check --from",
            import.source
        ));
    }
    if let Some(error) = source.problems.get(name) {
        return Err(format!("at the source, {}", error.message));
    }
    let is_older = epochs(source, name)
        .zip(import.epochs)
        .is_some_and(|(now, saved)| now < saved);
    match source.topics.get(name) {
        Some(topic) if source_name(source, topic) == import.source && !is_older => Ok(topic),
        Some(_) => Err(format!(
            "it was deleted and created again at the source. {}",
            choices(name)
        )),
        None => Err(format!(
            "it was deleted at the source, or an ACL hides it: check that first. {}",
            choices(name)
        )),
    }
}

/// The sum of the leader epochs of a topic without an id, if all are known.
fn epochs(source: &Listing, name: &str) -> Option<i64> {
    source
        .topics
        .get(name)
        .filter(|topic| topic.uuid() == trialog_wire::ids::Uuid::ZERO)?;
    source
        .epochs
        .get(name)?
        .iter()
        .map(|epoch| (*epoch >= 0).then_some(i64::from(*epoch)))
        .sum()
}

/// Why the saved state says that a topic is stopped.
fn saved_stop(name: &str, import: &Import) -> Option<String> {
    import
        .stop
        .map(|stop| explain_stop(name, stop))
        .or_else(|| import.problem.clone())
}

/// What a mirror cannot tell about a topic.
fn doubt(name: &str, import: &Import) -> Option<String> {
    import.unverified.map(|index| format!(
        "the source has no topic ids, and has compacted partition {index} during a pause of the mirror. So the mirror cannot tell whether topic {name} was created again: check with `trialog mirror verify`"
    ))
}

/// The topics that a mirror has noted as blocked.
fn blocked(target: &mut trialog_client::Client) -> Result<Vec<String>, Error> {
    let notes = crate::target::notes::read(target)?;
    Ok(notes
        .iter()
        .filter_map(|name| match ClusterEntry::parse(name)? {
            ClusterEntry::MirrorBlocked(topic) => Some(topic.to_owned()),
            _ => None,
        })
        .collect())
}

/// Two clusters often share the cluster id of an example, but never a topic id.
fn require_distinct(source: &Listing, target: &Listing) -> Result<(), Error> {
    let mut topics = source.topics.iter();
    if topics.any(|(name, topic)| {
        target
            .topics
            .get(name)
            .is_some_and(|other| other.id == topic.id)
    }) {
        return Err(Error::fatal(
            "the source and the target are the same cluster",
        ));
    }
    Ok(())
}

/// The reason for a stop, and what the operator can do.
fn explain_stop(name: &str, (index, stop): (i32, Stop)) -> String {
    let advice = match stop {
        Stop::Truncated { .. } | Stop::Unverified { .. } => choices(name),
        Stop::Overtaken { .. } | Stop::Compacted { .. } => format!(
            "To continue without them, restart the mirror with --accept-gaps {name}. To copy it again, delete the topic here"
        ),
        Stop::OldFormat { .. } | Stop::Corrupt { .. } | Stop::ProducerId { .. } => {
            "Restart the mirror when the source no longer has that batch".to_owned()
        }
    };
    format!("in partition {index}, {stop}. {advice}")
}

fn choices(name: &str) -> String {
    format!(
        "To keep this copy, run `trialog mirror promote --force {name}`. To copy it again, delete the topic here"
    )
}

/// Says which of the two clusters an error comes from.
fn at_source(error: Error) -> Error {
    error.of("at the source,")
}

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
use trialog_cursor::Stop;

pub use promote::{PromoteOptions, Promotion, force_promote, promote};
pub use run::{RunOptions, run};
pub use status::{PartitionStatus, Status, TopicStatus, status};
pub use verify::{PartitionVerdict, verify};

use crate::target::imports::Import;
use crate::topics::{Listing, Topic};

const SOURCE_PREFIX: &str = "mirror:";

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
    match source.topics.get(name) {
        Some(topic) if source_name(source, topic) == import.source => Ok(topic),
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
        Stop::Truncated { .. } => choices(name),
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

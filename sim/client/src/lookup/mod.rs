//! How clients find partition leaders and coordinators: Metadata and FindCoordinator in every
//! version.
//!
//! A client that batches requests for many partitions visits their [`Leaders`] in rotation. A
//! client that needs one broker for its next request has a [`Link`] take it there.

mod leaders;
mod link;

use trialog_sim_base::ids::TopicNo;
use trialog_sim_base::message;
use trialog_sim_base::names::topic_name;
use trialog_wire::wire::{
    ApiKey, ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse, MetadataRequest, Str,
};

use crate::session::Session;
pub use leaders::Leaders;
pub use link::{Link, Partition, Reply, Routing};

/// Identifies a coordinator by what it coordinates.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Coordinator {
    Group(Str),
    Transaction(Str),
    /// The state of a share group in one partition.
    Share(Str, Partition),
}

impl Coordinator {
    /// The request that finds it. KIP-699: keys are batched from version 4.
    pub fn request(self, version: i16) -> FindCoordinatorRequest {
        let (key_type, key) = match self {
            Coordinator::Group(group) => (0, group),
            Coordinator::Transaction(id) => (1, id),
            Coordinator::Share(group, (topic, index)) => {
                (2, format!("{group}:{topic}:{index}").into())
            }
        };
        if version < 4 {
            message!(FindCoordinatorRequest { key_type, key })
        } else {
            message!(FindCoordinatorRequest {
                key_type,
                coordinator_keys: vec![key]
            })
        }
    }
}

/// The node id in the response to a [`Coordinator::request`].
pub fn coordinator_node(response: &FindCoordinatorResponse) -> Result<i32, ErrorCode> {
    let (error, node) = match response.coordinators.first() {
        Some(first) => (first.error_code, first.node_id),
        None => (response.error_code, response.node_id),
    };
    if error == ErrorCode::NONE {
        Ok(node)
    } else {
        Err(error)
    }
}

/// A Metadata request for topics of the plan, in the version that `session` has negotiated.
pub fn metadata_of<T>(
    session: &Session<T>,
    topics: impl IntoIterator<Item = TopicNo>,
) -> MetadataRequest {
    let names = topics.into_iter().map(|topic| topic_name(topic).into());
    metadata_request(session.version(ApiKey::Metadata), Some(names.collect()))
}

/// The same for all topics.
pub fn metadata_of_all<T>(session: &Session<T>) -> MetadataRequest {
    metadata_request(session.version(ApiKey::Metadata), None)
}

fn metadata_request(version: Option<i16>, names: Option<Vec<Str>>) -> MetadataRequest {
    let topic = |name| message!(metadata_request::MetadataRequestTopic { name: Some(name) });
    message!(MetadataRequest {
        topics: names.map(|names| names.into_iter().map(topic).collect()),
        // Older versions can encode only this default.
        allow_auto_topic_creation: version.is_some_and(|version| version < 4)
    })
}

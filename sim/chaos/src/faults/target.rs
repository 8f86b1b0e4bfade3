//! The nodes that a plan names for a fault. Unlike in a simulation, a partition can belong to any topic.

use std::fmt;

use trialog_sim_env::plan::NodeTarget;
use trialog_sim_hosted::View;
use trialog_wire::ids::NodeId;

/// One or several nodes. Roles are resolved at the time of injection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// An id, or a role in the cluster.
    Node(NodeTarget),
    /// The leader of this topic and partition.
    Leader(String, i32),
    /// Its first replica that is not the leader.
    Follower(String, i32),
    /// The nodes of the rack with this number, among so many racks.
    Rack(usize, usize),
}

impl Target {
    pub(crate) fn parse(text: &str, racks: &[String]) -> Result<Target, String> {
        let partition = |name: &str| {
            let parsed = name
                .trim()
                .rsplit_once('-')
                .and_then(|(topic, index)| Some((topic.to_owned(), index.parse().ok()?)));
            parsed.ok_or_else(|| {
                format!("invalid partition {name:?}, expected one such as \"orders-0\"")
            })
        };
        match text.split_once(':') {
            Some(("leader", name)) => {
                partition(name).map(|(topic, index)| Target::Leader(topic, index))
            }
            Some(("follower", name)) => {
                partition(name).map(|(topic, index)| Target::Follower(topic, index))
            }
            Some(("rack", name)) => match racks.iter().position(|rack| rack == name.trim()) {
                Some(rack) => Ok(Target::Rack(rack, racks.len())),
                None => Err(format!(
                    "unknown rack {name:?}, expected one of cluster.racks: {racks:?}"
                )),
            },
            _ => text.parse().map(Target::Node),
        }
    }

    pub(super) fn resolve(&self, view: View<'_>) -> Vec<NodeId> {
        match self {
            Target::Node(target) => view.resolve(*target),
            Target::Leader(topic, index) => Vec::from_iter(view.leader(topic, *index)),
            Target::Follower(topic, index) => {
                let state = view
                    .image()
                    .and_then(|image| image.topics.by_name(topic)?.partitions.get(index));
                Vec::from_iter(state.and_then(|state| {
                    state
                        .replicas
                        .iter()
                        .copied()
                        .map(NodeId)
                        .find(|id| *id != state.leader)
                }))
            }
            Target::Rack(rack, racks) => view
                .resolve(NodeTarget::All)
                .into_iter()
                .skip(*rack)
                .step_by(*racks)
                .collect(),
        }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Node(target) => target.fmt(f),
            Target::Leader(topic, index) => write!(f, "leader:{topic}-{index}"),
            Target::Follower(topic, index) => write!(f, "follower:{topic}-{index}"),
            Target::Rack(rack, _) => write!(f, "rack:rack-{rack}"),
        }
    }
}

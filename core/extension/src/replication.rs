//! The values of the [hidden properties](crate::entry::StateKey) with which the controller applies
//! the defaults of replication.

use std::collections::BTreeSet;

/// The factor of a `pending` without a number, which is the only form that release 0.8.0 reads.
const IMPLIED_FACTOR: usize = 3;

/// A stored exception to the rule that only internal topics grow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// The topic gets up to so many replicas from the brokers that register during its wait.
    /// Its factor was derived from too few brokers, or it has lost unstarted replicas.
    Pending(usize),
    /// An operator has chosen the topic's factor.
    Forbidden,
}

impl Growth {
    /// The value of the property.
    #[must_use]
    pub fn encode(self) -> String {
        match self {
            Growth::Pending(IMPLIED_FACTOR) => "pending".to_owned(),
            Growth::Pending(factor) => format!("pending:{factor}"),
            Growth::Forbidden => "forbidden".to_owned(),
        }
    }

    /// `None` for a value of a later release.
    #[must_use]
    pub fn decode(text: &str) -> Option<Growth> {
        match text {
            "pending" => Some(Growth::Pending(IMPLIED_FACTOR)),
            "forbidden" => Some(Growth::Forbidden),
            _ => text
                .strip_prefix("pending:")?
                .parse()
                .ok()
                .map(Growth::Pending),
        }
    }
}

/// The origin of the cluster's `min.insync.replicas`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The first controller, whose file had none.
    Default,
    /// The files of the controllers.
    File,
    /// A client's request.
    Operator,
}

impl Origin {
    /// The value of the property. It names the `minimum`, because a controller of Kafka would
    /// change that alone.
    #[must_use]
    pub fn encode(self, minimum: i64) -> String {
        match self {
            Origin::Default => format!("default:{minimum}"),
            Origin::File => format!("file:{minimum}"),
            Origin::Operator => "operator".to_owned(),
        }
    }

    /// The origin of the stored `minimum`. If `text` names another minimum, an operator has changed
    /// the property.
    #[must_use]
    pub fn decode(text: &str, minimum: i64) -> Origin {
        let mut origins = [Origin::Default, Origin::File].into_iter();
        let origin = origins.find(|origin| origin.encode(minimum) == text);
        origin.unwrap_or(Origin::Operator)
    }
}

/// The list of a topic's unstarted brokers. `None` deletes the property.
#[must_use]
pub fn encode_unstarted(brokers: &BTreeSet<i32>) -> Option<String> {
    let ids = Vec::from_iter(brokers.iter().map(i32::to_string));
    (!ids.is_empty()).then(|| ids.join(","))
}

/// The inverse of [`encode_unstarted`].
#[must_use]
pub fn decode_unstarted(text: Option<&str>) -> BTreeSet<i32> {
    let ids = text.into_iter().flat_map(|text| text.split(','));
    ids.filter_map(|id| id.parse().ok()).collect()
}

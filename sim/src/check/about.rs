//! What a broken promise is about: whoever tells its story follows that.

use trialog_core::ids::ConnId;

use super::{Checker, GroupNo, Invariant, TopicNo, Tp, Violation};
use crate::client::number_in;
use crate::net::ClientId;

/// Whose story it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum About {
    /// The node as a whole.
    #[default]
    Node,
    /// One client.
    Client(ClientId),
    /// Whoever is on one connection.
    Conn(ConnId),
    /// A topic.
    Topic(TopicNo),
    /// A partition, and the offsets that matter most, if it is about some.
    Partition(Tp, Option<[i64; 2]>),
    /// A group, and the partition in which its members differ.
    Group(GroupNo, Option<Tp>),
}

impl From<Tp> for About {
    fn from(tp: Tp) -> About {
        About::Partition(tp, None)
    }
}

impl Tp {
    /// One offset of it.
    #[must_use]
    pub fn at(self, offset: i64) -> About {
        About::Partition(self, Some([offset; 2]))
    }

    /// Two offsets of it, or the first and the last of some.
    #[must_use]
    pub fn at_both(self, one: i64, other: i64) -> About {
        About::Partition(self, Some([one, other]))
    }
}

impl Checker {
    /// A promise about something is broken; the first one counts.
    pub fn violate_of(&mut self, about: impl Into<About>, invariant: Invariant, message: String) {
        let about = about.into();
        if self.violation.is_none() && !self.rollbacks.exempt(about, invariant) {
            self.violation = Some(Violation {
                invariant,
                at: self.now,
                message,
                about,
            });
        }
    }

    /// The promise that was broken just now is about this, unless it is known to be about something.
    pub fn is_about(&mut self, about: About) {
        if let Some(violation) = &mut self.violation
            && violation.about == About::Node
        {
            violation.about = about;
        }
    }

    /// The partition whose log has a directory of this name, and an offset of it; the node, if it is none of the run.
    pub(crate) fn about_dir(&self, dir: &str, offset: Option<i64>) -> About {
        let tp = dir.rsplit_once('-').and_then(|(name, index)| {
            let topic = self.newest_of_name(number_in(name)?)?;
            let index = index.parse().ok()?;
            Some(Tp { topic, index })
        });
        tp.map_or(About::Node, |tp| {
            About::Partition(tp, offset.map(|offset| [offset; 2]))
        })
    }
}

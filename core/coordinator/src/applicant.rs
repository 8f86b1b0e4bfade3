//! Identifies the application and the host that a request beyond a limit is charged to.
//!
//! An application is a user, with the stem of its client id and that of the id which it names. For
//! example, the groups `test-17` and `test-18` belong to one application, and `orders` to another.
//! The host catches a client whose ids have no common stem.

use trialog_base::event::Requester;

use super::ledger::hash;
use super::stem::stem;

/// The sender of a request that adds state.
#[derive(Clone, Copy, Debug)]
pub struct Applicant<'a> {
    /// `None` if a broker makes the request on behalf of a client.
    pub client: Option<&'a Requester>,
    /// The group id or transactional id. For a producer without one, its topic.
    pub name: &'a str,
}

/// A hash that identifies an application, or one user on one host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner(u64);

impl Applicant<'_> {
    /// Its application, on any host.
    #[must_use]
    pub fn application(self) -> Owner {
        let (user, client_id) = self.client.map_or(("", ""), |client| {
            (client.user.as_str(), client.client_id.as_str())
        });
        // Java's default client ids contain the group id or the transactional id.
        let client_id = (client_id.split_once(self.name)).map_or(client_id, |(before, _)| before);
        Owner::of(&[user, stem(client_id), stem(self.name)])
    }

    /// All applications of its user on its host.
    #[must_use]
    pub fn host(self) -> Option<Owner> {
        let client = self.client?;
        Some(Owner::of(&[&client.user, &client.address]))
    }
}

impl Owner {
    fn of(texts: &[&str]) -> Owner {
        Owner(texts.iter().fold(0, |sum, text| {
            let words = [sum, hash(text.as_bytes())].map(u64::to_le_bytes);
            hash(words.as_flattened())
        }))
    }
}

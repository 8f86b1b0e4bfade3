//! Reads everything of the source but its records.

use trialog_client::{Client, Error, Result};

use super::RunOptions;
use super::access::Access;
use super::goals::Goal;
use crate::groups::{self, Pending};
use crate::now_ms;
use crate::target::imports::{self, RESTORE_PREFIX};
use crate::topics::{self, Listing};

pub struct Survey {
    pub listing: Listing,
    /// An error here prevents a complete point, but not the copying of records.
    pub rest: Result<(Access, Goal)>,
}

impl Survey {
    pub fn read(client: &mut Client, options: &RunOptions) -> Result<Survey> {
        let time_ms = now_ms();
        let is_selected = |name: &str| options.topics.has(name);
        // The offsets come first: every output of the records below them is then below the ends.
        let groups = groups::read_all(client, &options.groups, &is_selected, Pending::Ignore);
        let listing = read_topics(client, &is_selected)?;
        let partitions = listing.partitions();
        let rest = groups.and_then(|groups| {
            let starts = topics::starts(client, &partitions)?;
            let ends = topics::ends(client, &partitions)?;
            let access = options
                .with_access
                .then(|| Access::read(client))
                .transpose()
                .map_err(|error| Error {
                    message: format!(
                        "{}. --no-access leaves out ACLs, quotas and user names",
                        error.message
                    ),
                    ..error
                })?;
            Ok((
                access.unwrap_or_default(),
                Goal {
                    time_ms,
                    groups,
                    starts,
                    ends,
                },
            ))
        });
        Ok(Survey { listing, rest })
    }
}

/// Leaves out the topics that are half restored, and gives mirrored ones their final retention.
fn read_topics(client: &mut Client, is_selected: &dyn Fn(&str) -> bool) -> Result<Listing> {
    let mut listing = Listing::read(client, is_selected)?;
    // Managed clusters do not show their properties, and have no imports.
    for (name, import) in imports::read(client).unwrap_or_default() {
        if import.source.starts_with(RESTORE_PREFIX) {
            listing.topics.remove(&name);
        } else if let Some(topic) = listing.topics.get_mut(&name) {
            topic.overrides.extend(import.retention);
        }
    }
    Ok(listing)
}

//! Reads everything of the source but its records.

use trialog_client::offsets::EARLIEST;
use trialog_client::{Client, Error, Offsets, Result};

use super::RunOptions;
use super::access::Access;
use super::goals::Goal;
use crate::groups::{self, Pending};
use crate::topics::{self, Listing};
use crate::{Selection, now_ms};

pub struct Survey {
    /// Everything was read after this time.
    pub time_ms: i64,
    pub listing: Listing,
    /// The log starts of the available partitions.
    pub starts: Offsets,
    /// An error here prevents a complete point, but not the copying of records.
    pub rest: Result<(Access, Goal)>,
}

impl Survey {
    pub fn read(client: &mut Client, options: &RunOptions) -> Result<Survey> {
        let time_ms = now_ms();
        let is_selected = |name: &str| options.topics.has(name);
        // The offsets come first: every output of the records below them is then below the ends.
        let groups = groups::read_all(client, &Selection::default(), &is_selected, Pending::Ignore);
        let listing = Listing::read(client, &is_selected)?;
        let partitions = listing.partitions();
        let starts = topics::available(client, &partitions, EARLIEST);
        let rest = groups.and_then(|groups| {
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
                    ends,
                    groups,
                },
            ))
        });
        Ok(Survey {
            time_ms,
            listing,
            starts,
            rest,
        })
    }
}

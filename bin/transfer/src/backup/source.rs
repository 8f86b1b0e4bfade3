//! The requests with which a backup surveys its source, and repairs itself from there.

use std::collections::{BTreeMap, BTreeSet};

use trialog_client::offsets::{self, EARLIEST, LATEST};
use trialog_client::{Client, TopicPartition, view};
use trialog_extension::Report;
use trialog_extension::report::founding::FoundingReport;
use trialog_transfer_core::backup::{self, Access, Bound, Repairer};
use trialog_transfer_core::groups::Groups;
use trialog_transfer_core::import::RESTORE_PREFIX;
use trialog_transfer_core::io::{self, Error, Response, Result};
use trialog_transfer_core::topic::Listing;
use trialog_wire::ids::Uuid;

use super::{RunOptions, Store, access};
use crate::groups::{self, Denied, Pending};
use crate::report::{Reporter, Reporting};
use crate::target::imports;
use crate::{core_error, hidden, reader, topics};

pub struct Source {
    client: Client,
    options: RunOptions,
    reporter: Reporter,
    /// The topics that are half restored. They are left out.
    restoring: BTreeSet<String>,
}

pub struct Repairs {
    pub source: Client,
    pub store: Store,
}

impl Source {
    pub fn new(client: &Client, options: &RunOptions, reporter: &Reporter) -> Source {
        Source {
            client: client.duplicate(),
            options: options.clone(),
            reporter: reporter.clone(),
            restoring: BTreeSet::new(),
        }
    }
}

impl Reporting for Source {
    fn reporter(&mut self) -> &mut Reporter {
        &mut self.reporter
    }
}

crate::report::impl_host!(Source);

impl backup::Source for Source {
    fn listing(&mut self, known: &BTreeSet<String>) -> Result<Listing> {
        let is_selected = |name: &str| self.options.topics.has(name);
        let mut listing = topics::read_each(&mut self.client, &is_selected).map_err(core_error)?;
        let vanished = known.iter().filter(|name| {
            is_selected(name)
                && !listing.topics.contains_key(*name)
                && !listing.problems.contains_key(*name)
        });
        let vanished = Vec::from_iter(vanished.map(|name| name.clone().into()));
        topics::add_hidden(&mut self.client, &vanished, &mut listing).map_err(core_error)?;
        listing.counts_from_arrival = crate::arrival::is_counted(&mut self.client);
        self.restoring.clear();
        // Managed clusters do not show their properties, and have no imports.
        for (name, import) in imports::read(&mut self.client).unwrap_or_default() {
            if import.source.starts_with(RESTORE_PREFIX) {
                listing.topics.remove(&name);
                listing.problems.remove(&name);
                self.restoring.insert(name);
            } else if let Some(topic) = listing.topics.get_mut(&name) {
                topic.overrides.extend(import.retention);
            }
        }
        Ok(listing)
    }

    fn hidden(&mut self, listing: &Listing) -> Result<Vec<String>> {
        let is_known =
            |name: &str| listing.topics.contains_key(name) || listing.problems.contains_key(name);
        let found = view::hidden_topics(&mut self.client, &self.options.topics, &is_known)
            .map_err(core_error)?;
        if !found.is_empty() {
            self.reporter.warn(&hidden::explain_topics(&found));
        }
        Ok(found)
    }

    fn hidden_groups(&mut self) -> Result<Vec<String>> {
        let found =
            view::hidden_groups(&mut self.client, &self.options.groups).map_err(core_error)?;
        if !found.is_empty() {
            self.reporter.warn(&hidden::explain_groups(&found));
        }
        Ok(found)
    }

    fn shapes(&mut self) -> Result<BTreeMap<String, (String, i32)>> {
        let is_selected =
            |name: &str| self.options.topics.has(name) && !self.restoring.contains(name);
        let listing = self
            .client
            .retry(|client| topics::read_shapes(client, &is_selected));
        let topics = listing.map_err(core_error)?.topics.into_iter();
        Ok(topics
            .map(|(name, topic)| (name, (topic.id, topic.partitions)))
            .collect())
    }

    fn groups(&mut self, known: &BTreeSet<String>) -> Result<Groups> {
        let RunOptions { topics, groups, .. } = &self.options;
        let has_topic = |name: &str| topics.has(name);
        groups::read_all(
            &mut self.client,
            groups,
            known,
            &has_topic,
            Pending::Ignore,
            Denied::Fail,
        )
        .map_err(core_error)
    }

    fn access(&mut self) -> Result<Access> {
        let access = self
            .options
            .with_access
            .then(|| access::read(&mut self.client));
        access
            .unwrap_or_else(|| Ok(Access::default()))
            .map_err(|error| {
                Error::fatal(format_args!(
                    "{}. --no-access leaves out ACLs, quotas and user names",
                    error.message
                ))
            })
    }

    fn founding_id(&mut self) -> Result<Option<String>> {
        let brokers = self.client.retry(Client::brokers).map_err(core_error)?;
        // All brokers have the same metadata, so the first response decides.
        let mut result = Ok(None);
        for (id, address) in brokers {
            let response = self.client.call(&address, &FoundingReport::request(id));
            result = response
                .map(|response| Some(FoundingReport::read(&response)?.0.unwrap_or_default()));
            if result.is_ok() {
                break;
            }
        }
        result.map_err(core_error)
    }

    fn offsets(&mut self, partitions: &[TopicPartition], bound: Bound) -> Vec<Result<i64>> {
        let timestamp = if bound == Bound::Start {
            EARLIEST
        } else {
            LATEST
        };
        let offsets = offsets::list_each(&mut self.client, partitions, timestamp);
        offsets
            .into_iter()
            .map(|offset| offset.map_err(core_error))
            .collect()
    }
}

impl Repairer for Repairs {
    fn store(&mut self) -> &mut dyn io::Store {
        &mut self.store
    }

    fn fetch(
        &mut self,
        partition: &TopicPartition,
        topic_id: Uuid,
        offset: i64,
    ) -> Result<Response> {
        reader::fetch_one(&mut self.source, partition, topic_id, offset).map_err(core_error)
    }
}

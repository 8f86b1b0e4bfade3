//! The requests with which a restore imports records.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use trialog_client::{Client, Error, TopicPartition};
use trialog_transfer_core::io::{self, Result};
use trialog_transfer_core::{Abort, restore};

use crate::backup::Store;
use crate::core_error;
use crate::lanes::Lanes;
use crate::report::Outage;
use crate::target::writer::{self, Writer};

const RETRY_DELAY: Duration = Duration::from_millis(100);

pub struct Target<'a> {
    store: &'a mut Store,
    client: Client,
    lanes: Lanes<Writer, (Vec<TopicPartition>, trialog_client::Result<()>)>,
    outage: Outage,
}

impl<'a> Target<'a> {
    pub fn new(store: &'a mut Store, client: &Client) -> Target<'a> {
        Target {
            store,
            client: client.duplicate(),
            lanes: Lanes::new(),
            outage: Outage::new(Some(client.timeout())),
        }
    }
}

impl restore::Target for Target<'_> {
    fn store(&mut self) -> &mut dyn io::Store {
        self.store
    }

    fn open(
        &mut self,
        mut partitions: Vec<TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, (i64, Bytes)>> {
        let (mut writer, mut opened) = (Writer::new(&self.client), BTreeMap::new());
        let result = self.client.retry(|_| {
            opened.extend(writer.open(&partitions));
            partitions.retain(|partition| !opened.contains_key(partition));
            writer.take_error()?;
            partitions
                .first()
                .map_or(Ok(()), |partition| Err(Error::omitted(partition)))
        });
        result.map(|()| opened).map_err(core_error)
    }

    fn open_transactions(&mut self, partition: &TopicPartition) -> Result<Vec<Abort>> {
        self.client
            .retry(|client| writer::aborts(client, partition))
            .map_err(core_error)
    }

    fn import(
        &mut self,
        mut blocks: BTreeMap<TopicPartition, Vec<Bytes>>,
    ) -> Result<Vec<TopicPartition>> {
        let mut failed = blocks.clone();
        let routes = self
            .client
            .retry(|client| client.route(blocks.keys().cloned().collect()));
        let routes = routes.map_err(core_error)?;
        for (leader, partitions) in routes.by_leader {
            let own = BTreeMap::from_iter(
                partitions
                    .iter()
                    .filter_map(|partition| blocks.remove_entry(partition)),
            );
            let new = || Writer::new(&self.client);
            self.lanes.start(&leader, new, move |writer| {
                (writer.write(&own), writer.take_error())
            });
        }
        let (mut errors, count) = (Vec::from_iter(routes.error), failed.len());
        for (committed, result) in self.lanes.finish() {
            failed.retain(|partition, _| committed.binary_search(partition).is_err());
            errors.extend(result.err());
        }
        // A cluster that is slow, as under a quota, has no outage.
        if failed.len() < count {
            self.outage = Outage::new(Some(self.client.timeout()));
        }
        if !failed.is_empty() {
            errors.push(Error::retriable(
                "the cluster does not acknowledge an import",
            ));
            self.outage
                .note(Error::most_severe(errors), &self.store.reporter)
                .map_err(core_error)?;
            self.client.reset_routes();
            std::thread::sleep(RETRY_DELAY);
        }
        Ok(failed.into_keys().collect())
    }
}

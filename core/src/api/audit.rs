//! Reports the administrative changes of the metadata log when they are committed.
//!
//! A change is described from its committed records, so a request that is rejected, only validates
//! or changes nothing is never reported. Only the controller that has appended a batch knows its
//! client. It still reports the batch if its successor commits it.

use std::collections::{BTreeMap, VecDeque};

use trialog_base::event::{AdminChange, Requester};
use trialog_base::io::Cx;
use trialog_extension::ClusterEntry;
use trialog_metadata::{Delta, Image, Resource, Topic, quotas};
use trialog_quorum::{AppendedChange, Quorum};
use trialog_sasl::Mechanism;
use trialog_sasl::scram::Hash;
use trialog_wire::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex};
use trialog_wire::{ApiKey, ConfigRecord, MetadataRecord, PartitionChangeRecord, Str};

use super::context::RequestContext;

/// The changes that this node has appended for clients, and that are not committed yet.
#[derive(Clone, Debug, Default)]
pub struct UncommittedChanges {
    /// In the order of their epochs and offsets.
    batches: VecDeque<AdminBatch>,
    /// Changes of the quorum. Their control records never reach the image.
    controls: Vec<(AppendedChange, Requester, AdminChange)>,
}

/// The batch of metadata records that completes a request.
#[derive(Clone, Debug)]
pub struct AdminBatch {
    epoch: LeaderEpoch,
    last: Offset,
    api: ApiKey,
    by: Requester,
    changes: Vec<AdminChange>,
}

impl UncommittedChanges {
    /// The batch that ends at `last` is the last one of the request.
    pub fn on_batch_appended(&mut self, ctx: &RequestContext, epoch: LeaderEpoch, last: Offset) {
        self.batches.push_back(AdminBatch {
            epoch,
            last,
            api: ctx.api,
            by: ctx.client.requester(),
            changes: Vec::new(),
        });
    }

    pub fn on_control_appended(
        &mut self,
        ctx: &RequestContext,
        appended: AppendedChange,
        change: AdminChange,
    ) {
        self.controls
            .push((appended, ctx.client.requester(), change));
    }

    /// Takes a committed batch that `image` does not have yet. Returns it if it is a client's.
    pub fn on_batch_committed(
        &mut self,
        image: &Image,
        (epoch, last): (LeaderEpoch, Offset),
        records: &[MetadataRecord],
    ) -> Option<AdminBatch> {
        let position = |batch: &AdminBatch| (batch.epoch, batch.last);
        // The log has passed these, so they are lost or in a snapshot.
        let passed = self
            .batches
            .partition_point(|batch| position(batch) < (epoch, last));
        self.batches.drain(..passed);
        let mut batch = self
            .batches
            .pop_front_if(|batch| position(batch) == (epoch, last))?;
        let changes = records.iter();
        let changes = changes.filter_map(|record| describe(image, batch.api, record));
        batch.changes = changes.collect();
        Some(batch)
    }

    /// Reports the committed changes of the quorum, and forgets those of an ended epoch.
    pub fn report_controls(&mut self, cx: &mut Cx, quorum: &Quorum) {
        let decided = self.controls.extract_if(.., |(appended, ..)| {
            appended.is_committed(quorum) || appended.epoch != quorum.epoch()
        });
        for (appended, by, change) in decided {
            if appended.is_committed(quorum) {
                cx.out.audit(|| by, [change]);
            }
        }
    }
}

impl AdminBatch {
    /// `image` has applied the batch, which gave `delta`. A large creation appears only now,
    /// because its earlier batches were in a metadata transaction.
    pub fn report(mut self, cx: &mut Cx, image: &Image, delta: &Delta) {
        if self.api == ApiKey::CreateTopics {
            let topics = delta.topics_created.iter();
            let topics = topics.filter_map(|id| image.topics.by_id(*id));
            let mut topics = Vec::from_iter(topics);
            topics.sort_unstable_by_key(|topic| &topic.name);
            let created = topics.into_iter().map(|topic| topic_created(image, topic));
            self.changes.extend(created);
        } else if self.api == ApiKey::CreatePartitions {
            self.changes.extend(partitions_added(image, delta));
        }
        cx.out.audit(|| self.by, self.changes);
    }
}

pub fn topic_created(image: &Image, topic: &Topic) -> AdminChange {
    let first = topic.partitions.values().next();
    let configs = image.config(&Resource::topic(topic.name.clone()));
    AdminChange::TopicCreated {
        topic: topic.name.clone(),
        id: topic.id,
        partitions: topic.partitions.len(),
        replication_factor: first.map_or(0, |partition| partition.replicas.len()),
        configs: configs.clone().into_iter().collect(),
    }
}

fn partitions_added(image: &Image, delta: &Delta) -> impl Iterator<Item = AdminChange> {
    let single = delta.partitions_created.iter().map(|(id, _)| (*id, 1));
    let in_runs = delta.runs.iter().map(|(id, run)| (*id, run.len()));
    let mut added = BTreeMap::new();
    for (id, count) in single.chain(in_runs) {
        *added.entry(id).or_insert(0) += count;
    }
    added.into_iter().filter_map(|(id, count)| {
        let topic = image.topics.by_id(id)?;
        Some(AdminChange::PartitionsAdded {
            topic: topic.name.clone(),
            partitions: topic.partitions.len(),
            previous: topic.partitions.len().saturating_sub(count),
        })
    })
}

/// What `record` changes in `image`, unless it is only a consequence of the request.
fn describe(image: &Image, api: ApiKey, record: &MetadataRecord) -> Option<AdminChange> {
    let scram = |code| Hash::from_code(code).map(Mechanism::Scram);
    Some(match record {
        MetadataRecord::AccessControlEntry(acl) => AdminChange::AclCreated(acl.clone()),
        MetadataRecord::RemoveAccessControlEntry(record) => {
            AdminChange::AclDeleted(image.acls.get(record.id)?.clone())
        }
        MetadataRecord::Config(record)
            if matches!(api, ApiKey::AlterConfigs | ApiKey::IncrementalAlterConfigs) =>
        {
            describe_config(image, record)?
        }
        MetadataRecord::UserScramCredential(record) => AdminChange::CredentialSet {
            name: record.name.clone(),
            mechanism: scram(record.mechanism)?,
            is_replacement: (image.scram).contains_key(&(record.name.clone(), record.mechanism)),
        },
        MetadataRecord::RemoveUserScramCredential(record) => AdminChange::CredentialDeleted {
            name: record.name.clone(),
            mechanism: scram(record.mechanism)?,
        },
        MetadataRecord::ClientQuota(record) => {
            let parts = record.entity.iter();
            let entity = quotas::entity(parts.map(|part| (&part.entity_type, &part.entity_name)));
            let previous = image.quotas.get(&(entity.clone(), record.key.clone()));
            AdminChange::Quota {
                entity,
                key: record.key.clone(),
                value: (!record.remove).then_some(record.value),
                previous: previous.copied(),
            }
        }
        MetadataRecord::RemoveTopic(record) => AdminChange::TopicDeleted {
            topic: image.topics.by_id(record.topic_id)?.name.clone(),
            id: record.topic_id,
        },
        MetadataRecord::PartitionChange(record) => describe_partition(image, api, record)?,
        MetadataRecord::FeatureLevel(record) => {
            let previous = image.features.get(&record.name).copied().unwrap_or(0);
            (previous != record.feature_level).then(|| AdminChange::Feature {
                name: record.name.clone(),
                level: record.feature_level,
                previous,
            })?
        }
        MetadataRecord::UnregisterBroker(record) => {
            AdminChange::BrokerUnregistered(NodeId(record.broker_id))
        }
        MetadataRecord::UnregisterController(record) => {
            AdminChange::ControllerUnregistered(NodeId(record.controller_id))
        }
        _ => return None,
    })
}

/// The controller writes a broker's property even if it has that value already.
fn describe_config(image: &Image, record: &ConfigRecord) -> Option<AdminChange> {
    let resource = Resource {
        kind: record.resource_type,
        name: record.resource_name.clone(),
    };
    let previous = image.config(&resource).get(record.name.as_str());
    let previous = previous.cloned().map(Str::from);
    let is_hidden = matches!(
        ClusterEntry::parse(&record.name),
        Some(ClusterEntry::Hidden(_))
    );
    let is_changed = previous != record.value && !is_hidden;
    is_changed.then(|| AdminChange::Config {
        kind: resource.kind_name(),
        resource: resource.name,
        property: record.name.clone(),
        value: record.value.clone(),
        previous,
    })
}

fn describe_partition(
    image: &Image,
    api: ApiKey,
    record: &PartitionChangeRecord,
) -> Option<AdminChange> {
    let topic = image.topics.by_id(record.topic_id)?;
    let before = topic.partitions.get(&record.partition_id)?;
    let (topic, partition) = (topic.name.clone(), PartitionIndex(record.partition_id));
    let target = |replicas: &[i32], removing: &[i32]| {
        Vec::from_iter(replicas.iter().copied().filter(|id| !removing.contains(id)))
    };
    match api {
        ApiKey::ElectLeaders => Some(AdminChange::Election {
            topic,
            partition,
            leader: NodeId(record.leader),
            previous: before.leader,
            is_unclean: !before.isr.contains(&record.leader)
                && !before.elr.contains(&record.leader),
        }),
        ApiKey::AlterPartitionReassignments => {
            let replicas = target(
                record.replicas.as_ref().unwrap_or(&before.replicas),
                (record.removing_replicas.as_ref()).unwrap_or(&before.removing_replicas),
            );
            let previous = target(&before.replicas, &before.removing_replicas);
            (replicas != previous).then_some(AdminChange::Reassignment {
                topic,
                partition,
                replicas,
                previous,
            })
        }
        _ => None,
    }
}

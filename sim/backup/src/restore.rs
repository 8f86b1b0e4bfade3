//! Runs a restore into a model of the target, and reads the result as a consumer does.

use std::collections::BTreeMap;

use bytes::Bytes;
use trialog_base::work::decoded;
use trialog_sim_base::Invariant;
use trialog_sim_harness::{Checked, require};
use trialog_transfer_core::backup::{self, Choice, Hold};
use trialog_transfer_core::import::Imports;
use trialog_transfer_core::io::{Host, Result, Store, TopicPartition};
use trialog_transfer_core::restore::{self, GroupOffsets, Options, Plan, Restored, Scope, Target};
use trialog_transfer_core::topic::{Listing, Topic};
use trialog_transfer_core::{Abort, Placement, Selection};
use trialog_wire::wire::batch::{self, BatchView};

use crate::actions::{Action, failed, survived};
use crate::source::{NAMES, Record};
use crate::world::World;

/// A log of the target.
#[derive(Default)]
pub struct Copy(Vec<BatchView>);

/// What a consumer finds in a [`Copy`].
#[derive(Default)]
pub struct Contents {
    /// Each record, and whether `read_committed` shows it.
    pub records: BTreeMap<i64, (Record, bool)>,
    /// Whether each marker commits.
    pub markers: BTreeMap<i64, bool>,
    /// The offsets of the open transactions, by producer id.
    open: BTreeMap<i64, Vec<i64>>,
}

impl Copy {
    pub fn end(&self) -> i64 {
        self.0
            .last()
            .map_or(0, |batch| batch.header.next_offset().0)
    }

    pub fn append(&mut self, block: &Bytes) {
        for batch in batch::batches(block) {
            let batch = batch.expect("an import has complete batches");
            assert!(
                batch.crc_holds() && batch.header.base_offset.0 == self.end(),
                "an import continues its log"
            );
            self.0.push(batch);
        }
    }

    pub fn contents(&self) -> Contents {
        let mut contents = Contents::default();
        for batch in self.0.iter().filter(|batch| batch.header.count > 0) {
            let (header, opened) = (
                &batch.header,
                decoded::Batch::open(batch).expect("it is intact"),
            );
            for record in opened.records().map(|record| record.expect("it is intact")) {
                let key = *record
                    .key
                    .and_then(<[u8]>::last)
                    .expect("each record has a key");
                if header.is_control() {
                    contents.markers.insert(record.offset, key == 1);
                    for offset in contents
                        .open
                        .remove(&header.producer_id.0)
                        .unwrap_or_default()
                    {
                        contents
                            .records
                            .entry(offset)
                            .and_modify(|(_, is_visible)| *is_visible = key == 1);
                    }
                    continue;
                }
                let value = record
                    .value
                    .and_then(|value| value.try_into().ok())
                    .map(u64::from_be_bytes);
                contents
                    .records
                    .insert(record.offset, ((key, value), !header.is_transactional()));
                if header.is_transactional() {
                    contents
                        .open
                        .entry(header.producer_id.0)
                        .or_default()
                        .push(record.offset);
                }
            }
        }
        contents
    }
}

impl World {
    /// Verifies a point, restores it, and checks the result.
    pub fn restore(&mut self, point: u64) -> Checked {
        let verdict = backup::verify(self, Choice::Number(point)).map_err(failed)?;
        let is_intact = verdict.damage.is_empty();
        require!(
            is_intact || self.objects.was_damaged,
            Lost,
            "no object was damaged, but in point {point}, {}",
            verdict.damage[0]
        );
        let mut options = Options {
            choice: Choice::Number(point),
            at: None,
            scope: Scope::Cluster,
            groups: Selection::default(),
            group_offsets: GroupOffsets::Safe,
            is_offsets_only: false,
            placement: Placement::default(),
            skip_existing: false,
            with_access: true,
            apply_retention: false,
            accept_gaps: !is_intact,
            allow_incomplete: false,
        };
        self.target.clear();
        self.restores += 1;
        let (mut cluster, mut plans) = (Listing::default(), Vec::new());
        // It restores all topics, all but one, or that one and then the others.
        let single = self.draws.pick(&NAMES[1..]);
        let scope = |is_single: bool| {
            let names = verdict
                .point
                .topics
                .keys()
                .filter(|name| (*name == single) == is_single);
            Scope::Topics(names.map(|name| (name.clone(), name.clone())).collect())
        };
        let is_divisible =
            verdict.point.topics.len() > 1 && verdict.point.topics.contains_key(single);
        match self.draws.below(3) {
            0 if is_divisible => options.scope = scope(false),
            1 if is_divisible => {
                let first = Options {
                    scope: scope(true),
                    ..options.clone()
                };
                plans.push(self.complete_restore(first, &mut cluster, is_intact)?);
                options.skip_existing = true;
            }
            _ => {}
        }
        plans.push(self.complete_restore(options, &mut cluster, is_intact)?);
        // An interrupted run has reported the offsets that its abort markers took.
        self.check_restore(&plans, &verdict.damage)
            .map_err(|(invariant, what)| (invariant, format!("in point {point}, {what}")))
    }

    /// Repeats a restore until it is not killed. A repetition relies on the state in the cluster.
    fn complete_restore(
        &mut self,
        mut options: Options,
        cluster: &mut Listing,
        is_intact: bool,
    ) -> Checked<Plan> {
        let (choice, mut imports) = (options.choice, Imports::new());
        loop {
            let result = Plan::new(self, &imports, cluster, options.clone()).and_then(|plan| {
                for name in plan.topics.keys() {
                    imports.insert(name.clone(), plan.import(name, self.time_ms));
                    cluster.topics.insert(name.clone(), Topic::default());
                }
                Ok((self.run_restore(&plan)?, plan))
            });
            self.objects.is_held = false;
            let result = survived(result).map_err(|(_, why)| {
                (
                    Invariant::Lost,
                    format!("in the restore of {}, {why}", describe(choice)),
                )
            })?;
            let Some((restored, plan)) = result else {
                options.choice = Choice::Newest;
                options.accept_gaps = false;
                continue;
            };
            let point = plan.summary.point;
            require!(
                choice == Choice::Number(point),
                InconsistentOffset,
                "the restore of {} continues with point {point}",
                describe(choice)
            );
            require!(
                !is_intact || restored.damage.is_empty(),
                Lost,
                "`verify` accepts point {point}, but {}",
                restored.damage[0]
            );
            return Ok(plan);
        }
    }

    fn run_restore(&mut self, plan: &Plan) -> Result<Restored> {
        let mut hold = Hold::take(self, plan.summary.point, 0)?;
        let mut restored = Restored::default();
        self.objects.is_held = true;
        restore::import_records(self, plan, &mut hold, &mut restored)?;
        self.objects.is_held = false;
        hold.release(self);
        self.note(&format!(
            "point {} is restored into {:?}, with {} gaps",
            plan.summary.point,
            plan.topics.keys(),
            restored.damage.len()
        ));
        Ok(restored)
    }
}

impl Target for World {
    fn store(&mut self) -> &mut dyn Store {
        self
    }

    fn open(
        &mut self,
        partitions: Vec<TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, (i64, Bytes)>> {
        let opened = partitions.into_iter().map(|partition| {
            let copy = self.target.entry(partition.clone()).or_default();
            (
                partition,
                (
                    copy.end(),
                    copy.0
                        .last()
                        .map(|batch| batch.bytes.clone())
                        .unwrap_or_default(),
                ),
            )
        });
        Ok(opened.collect())
    }

    fn open_transactions(&mut self, partition: &TopicPartition) -> Result<Vec<Abort>> {
        let open = self.target[partition].contents().open.into_keys();
        Ok(open
            .map(|producer_id| Abort {
                producer_id,
                producer_epoch: 0,
                coordinator_epoch: 0,
            })
            .collect())
    }

    fn import(
        &mut self,
        blocks: BTreeMap<TopicPartition, Vec<Bytes>>,
    ) -> Result<Vec<TopicPartition>> {
        let mut failed = Vec::new();
        for (partition, blocks) in blocks {
            let (is_failing, copy) = (
                self.suffers(Action::Kill, 10),
                self.target.entry(partition.clone()).or_default(),
            );
            let count = copy.0.len();
            blocks.iter().for_each(|block| copy.append(block));
            if is_failing {
                copy.0
                    .truncate(self.draws.between(count as u64, copy.0.len() as u64) as usize);
                failed.push(partition);
            }
        }
        self.survive().map(|()| failed)
    }
}

fn describe(choice: Choice) -> String {
    match choice {
        Choice::Newest => "the newest point".to_owned(),
        Choice::Number(point) => format!("point {point}"),
        Choice::At(time_ms) => format!("the point for the time {time_ms}"),
    }
}

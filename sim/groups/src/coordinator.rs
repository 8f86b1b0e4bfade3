//! Drives the state machine as the coordinator runtime does, and passes its trace to the model.
//! Responses do not wait for a commit, so members also act on decisions that a failover undoes.

use std::collections::BTreeSet;

use trialog_core::config::Config;
use trialog_core::coordinator::{Cause, Machine, Record, TraceEvent, Waiter};
use trialog_core::group::{CoordinatorContext, Groups, Request, RequestContext, Response};
use trialog_core::ids::{LeaderEpoch, LogId, PartitionIndex, ProducerId, RequestId};
use trialog_core::metadata::{Delta, Image};
use trialog_core::time::Instant;
use trialog_core::wire::{MetadataRecord, Str};
use trialog_sim_check_coordinator::groups::Standalone;
use trialog_sim_harness::{Checked, Report, Runtime, require};

use crate::brief::Brief;
use crate::log::{Batch, Log};

const PARTITION: PartitionIndex = PartitionIndex(0);

#[derive(Debug)]
pub struct Coordinator {
    pub runtime: Runtime,
    pub log: Log,
    config: Config,
    image: Image,
    groups: Groups,
    /// The replay of the log, which serves reads.
    committed: Groups,
    epoch: LeaderEpoch,
    model: Standalone,
    /// The events that the model has not seen yet.
    events: Vec<TraceEvent<Groups>>,
    responses: Vec<(Waiter, Response)>,
    ids_generated: u64,
    requests: u64,
    appends: u64,
}

impl Coordinator {
    /// It serves after its first [`Coordinator::fail_over`].
    pub fn new(runtime: Runtime, config: Config) -> Coordinator {
        Coordinator {
            runtime,
            log: Log::default(),
            config,
            image: Image::default(),
            groups: Groups::default(),
            committed: Groups::default(),
            epoch: LeaderEpoch(0),
            model: Standalone::default(),
            events: Vec::new(),
            responses: Vec::new(),
            ids_generated: 0,
            requests: 0,
            appends: 0,
        }
    }

    pub fn finish(self, outcome: Checked) -> (Report, Vec<String>) {
        let counts = [("requests", self.requests), ("loads", self.epoch.0 as u64)];
        self.runtime.finish(outcome, self.appends, &counts)
    }

    pub fn image(&self) -> &Image {
        &self.image
    }

    /// The responses since the last call, each with the number of its client.
    pub fn take_responses(&mut self) -> Vec<(usize, Response)> {
        Vec::from_iter(
            self.responses
                .drain(..)
                .map(|(waiter, response)| (waiter.part as usize, response)),
        )
    }

    pub fn send(&mut self, client: usize, version: i16, request: Request) -> Checked {
        self.runtime.note(format_args!(
            "c{client} sends v{version} of {}",
            Brief(&request)
        ));
        self.requests += 1;
        let context = RequestContext {
            waiter: Waiter {
                request: RequestId(self.requests),
                part: client as u32,
            },
            version,
            client_id: format!("c{client}").into(),
            client_host: "/127.0.0.1".into(),
            user: "ANONYMOUS".into(),
        };
        self.events.push(TraceEvent::Request {
            partition: PARTITION,
            high_watermark: self.log.end().1,
            context: context.clone(),
            request: request.clone(),
        });
        self.decide(Cause::Request, |groups, committed, ctx| {
            if <Groups as Machine>::is_read(&request) {
                Machine::read(committed, groups, ctx, context, request);
            } else {
                groups.handle(ctx, context, request);
            }
        })
    }

    /// Fires each timer up to `end` at its deadline.
    pub fn run_until(&mut self, end: Instant) -> Checked {
        loop {
            let next = self.groups.next_timer().unwrap_or(Instant(u64::MAX));
            require!(
                self.model
                    .next_deadline()
                    .is_none_or(|due| next <= due.max(self.runtime.now())),
                Late,
                "the coordinator has no timer for the next deadline of a group"
            );
            self.runtime.advance(next.min(end));
            if next > end {
                return Ok(());
            }
            self.runtime.note_io(format_args!("a timer expires"));
            self.decide(Cause::Timer, |groups, _, ctx| while groups.on_timer(ctx) {})?;
        }
    }

    /// Applies metadata records. `topic` is the one that they create, grow or delete.
    pub fn change_metadata(&mut self, topic: Option<Str>, records: Vec<MetadataRecord>) -> Checked {
        for record in records {
            self.image
                .apply(record, &mut Delta::default())
                .expect("a valid record");
            self.image.offset.0 += 1;
        }
        self.events
            .push(TraceEvent::Metadata(Box::new(self.image.clone())));
        let (changed, removed): (Vec<Str>, Vec<Str>) = topic
            .into_iter()
            .partition(|name| self.image.topics.id(name).is_some());
        self.decide(Cause::Topics, |groups, _, ctx| {
            groups.on_topics(ctx, &changed, &removed)
        })
    }

    pub fn end_transaction(&mut self, producer: ProducerId, commit: bool) -> Checked {
        let (marker, (previous_epoch, _)) = (Batch::Marker { producer, commit }, self.log.end());
        self.runtime.call(|_| {
            marker.replay(&mut self.groups);
            marker.replay(&mut self.committed);
        })?;
        let end = self.log.append(marker, self.epoch);
        self.events.push(TraceEvent::Marker {
            partition: PARTITION,
            previous_epoch,
            epoch: self.epoch,
            end,
            producer,
            commit,
        });
        Ok(())
    }

    /// Another coordinator loads the log, without up to `lost` last batches.
    pub fn fail_over(&mut self, lost: usize) -> Checked {
        require!(
            persistent_state(&self.groups) == persistent_state(&self.committed),
            Replay,
            "the state of the coordinator differs from the replay of its records"
        );
        let (_, old_end) = self.log.end();
        self.log.lose_tail(lost);
        let (partition, (last_epoch, end)) = (PARTITION, self.log.end());
        self.runtime.note(format_args!(
            "a new coordinator loads the log up to {end} of {old_end}"
        ));
        self.epoch.0 += 1;
        self.groups = self.runtime.call(|_| self.log.load())?.0;
        self.committed = self.groups.clone();
        self.events.extend([
            TraceEvent::Resigned { partition },
            TraceEvent::Elected {
                partition,
                log: LogId(0),
                epoch: self.epoch,
            },
            TraceEvent::Loaded {
                partition,
                last_epoch,
                end,
            },
        ]);
        self.decide(Cause::Loaded, |groups, _, ctx| groups.resume(ctx))
    }

    /// One call of the state machine. `call` gets the latest and the committed state.
    fn decide(
        &mut self,
        cause: Cause,
        call: impl FnOnce(&mut Groups, &Groups, &mut CoordinatorContext),
    ) -> Checked {
        let ((now, batch, responses), _) = self.runtime.call(|cx| {
            let mut ctx = CoordinatorContext::new(
                cx.now,
                &self.image,
                &self.config,
                cx.mutants,
                cx.out,
                cx.rng,
                &mut self.ids_generated,
            );
            call(&mut self.groups, &self.committed, &mut ctx);
            if !ctx.mutants.is_any_enabled() {
                Machine::check(&self.groups);
            }
            let request = match self.events.last() {
                Some(TraceEvent::Request { request, .. }) => Some(request),
                _ => None,
            };
            let state = Machine::inspect(&self.groups, &ctx, request);
            self.events.push(TraceEvent::Decided {
                partition: PARTITION,
                cause,
                records: ctx.records.clone(),
                responses: ctx.replies.clone(),
                state,
            });
            let batch = Batch::Records(ctx.records, ctx.producer.map(|(id, _)| id));
            batch.replay(&mut self.committed);
            (ctx.now, batch, ctx.replies)
        })?;
        if let Batch::Records(records, _) = &batch
            && !records.is_empty()
        {
            for record in records {
                self.runtime
                    .hash_output(record.value.as_ref().unwrap_or(&record.key));
            }
            let end = self.log.append(batch, self.epoch);
            self.appends += 1;
            self.runtime.note(format_args!("  the log grows to {end}"));
            self.events.push(TraceEvent::Appended {
                partition: PARTITION,
                end,
            });
        }
        for (waiter, response) in responses {
            self.runtime
                .note(format_args!("  c{} gets {}", waiter.part, Brief(&response)));
            self.events
                .push(TraceEvent::Response(waiter, response.clone()));
            self.responses.push((waiter, response));
        }
        self.model
            .check(now, &self.config, std::mem::take(&mut self.events))
    }
}

fn persistent_state(groups: &Groups) -> BTreeSet<Record> {
    let all = std::iter::successors(groups.records_after(None), |(name, _)| {
        groups.records_after(Some(name))
    });
    all.flat_map(|(_, records)| records).collect()
}

//! Drives a coordinator's state machine as the runtime does, and passes its trace to a model.
//! Responses do not wait for a commit, so clients also act on decisions that a failover undoes.

mod brief;
mod log;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use trialog_base::config::Config;
use trialog_base::time::{Instant, Now};
use trialog_coordinator::{
    Cause, ContextOf, CoordinatorContext, LogStart, LogStarts, Machine, Record, TraceEvent, Waiter,
};
use trialog_metadata::{Delta, Image};
use trialog_sim_base::choice::Draws;
use trialog_sim_base::message;
use trialog_wire::ids::{LeaderEpoch, LogId, Offset, PartitionIndex, ProducerId, RequestId, Uuid};
use trialog_wire::wire::{MetadataRecord, Str};

use crate::{Checked, Report, Runtime, require, suspect_unless};
pub use brief::Brief;
use log::{Batch, Log};

const PARTITION: PartitionIndex = PartitionIndex(0);

/// The reference model of the state machine `M`.
pub trait Checker<M: Machine>: Default {
    /// Checks the events up to the end of one call of the machine, and the actions of that call.
    fn check(
        &mut self,
        now: Now,
        config: &Config,
        events: Vec<TraceEvent<M>>,
        actions: &[M::Action],
    ) -> Checked;

    /// The time by which the machine must act without a request.
    fn next_deadline(&self) -> Option<Instant>;

    /// Compares the state with the replay of its records, unless [`Checker::check`] does that.
    fn check_replay(_latest: &M, _replayed: &M) -> Checked {
        Ok(())
    }
}

/// The coordinator of one partition, and its successors.
#[derive(Debug)]
pub struct Coordinator<M: Machine, C> {
    /// Its clock, draws and trace.
    pub runtime: Runtime,
    log: Log,
    config: Config,
    image: Image,
    machine: M,
    /// The replay of the log, which serves reads.
    committed: M,
    epoch: LeaderEpoch,
    model: C,
    /// The events that the model has not seen yet.
    events: Vec<TraceEvent<M>>,
    responses: Vec<(Waiter, M::Response)>,
    /// The actions of the current coordinator that have not ended.
    actions: Vec<M::Action>,
    log_starts: LogStarts,
    requested_log_starts: BTreeSet<(Uuid, i32)>,
    ids_generated: u64,
    requests: u64,
    /// Under a trace, the index of each request's note, by the request's number.
    request_notes: BTreeMap<u64, usize>,
    appends: u64,
}

impl<M: Machine, C: Checker<M>> Coordinator<M, C> {
    /// It serves after its first [`Coordinator::fail_over`].
    pub fn new(mut runtime: Runtime, properties: &[(&str, &str)]) -> Self {
        let settings = Vec::from_iter(
            properties
                .iter()
                .map(|(name, value)| format!("{name}={value}")),
        );
        runtime.note(format_args!("{}", settings.join(" ")));
        let config = Config::single(1, &["/d0"], properties).expect("valid properties");
        Coordinator {
            runtime,
            log: Log::default(),
            config,
            image: Image::default(),
            machine: M::default(),
            committed: M::default(),
            epoch: LeaderEpoch(0),
            model: C::default(),
            events: Vec::new(),
            responses: Vec::new(),
            actions: Vec::new(),
            log_starts: LogStarts::new(),
            requested_log_starts: BTreeSet::new(),
            ids_generated: 0,
            requests: 0,
            request_notes: BTreeMap::new(),
            appends: 0,
        }
    }

    /// See [`Runtime::finish`].
    pub fn finish(self, outcome: Checked) -> (Report, Vec<String>) {
        let counts = [("requests", self.requests), ("loads", self.epoch.0 as u64)];
        self.runtime.finish(outcome, self.appends, &counts)
    }

    /// The metadata.
    pub fn image(&self) -> &Image {
        &self.image
    }

    /// Most responses since the last call, each with the number of its client. The others are lost.
    pub fn take_responses(&mut self) -> Vec<(usize, M::Response)> {
        let mut delivered = Vec::new();
        for (
            Waiter {
                request,
                part: client,
            },
            response,
        ) in self.responses.drain(..)
        {
            if self.runtime.draws.one_in(12) {
                let note = self.request_notes.get(&request.0).copied();
                self.runtime
                    .note_result(note, format_args!("  the response to c{client} is lost"));
            } else {
                delivered.push((client as usize, response));
            }
        }
        delivered
    }

    /// Handles a request of the client with this number. The latest note must describe it.
    pub fn send(
        &mut self,
        client: usize,
        request: M::Request,
        context: impl FnOnce(Waiter) -> M::RequestContext,
    ) -> Checked {
        self.requests += 1;
        if let Some(note) = self.runtime.last_note() {
            self.request_notes.insert(self.requests, note);
        }
        let context = context(Waiter {
            request: RequestId(self.requests),
            part: client as u32,
        });
        while (self.machine).must_evict_for(&self.config, &self.image, &context, &request) {
            self.decide(Cause::Eviction, |machine, _, ctx| machine.evict_oldest(ctx))?;
        }
        self.events.push(TraceEvent::Request {
            partition: PARTITION,
            high_watermark: self.log.end().1,
            context: context.clone(),
            request: request.clone(),
            has_reserve: false,
        });
        let bytes = |machine: &M| machine.id_bytes() + machine.pending_bytes();
        let bytes_before = bytes(&self.machine);
        let mut estimate = 0;
        self.decide(Cause::Request, |machine, committed, ctx| {
            if M::is_read(&request) {
                committed.read(machine, ctx, context, request);
            } else {
                if let Some((_, growth)) = machine.growth(ctx.image, &context, &request) {
                    estimate = growth.added.state_bytes + growth.added.id_bytes;
                }
                machine.handle(ctx, context, request);
            }
        })?;
        // A coordinator at its memory limit admits every request whose estimate is zero.
        suspect_unless!(
            self.runtime,
            estimate > 0 || bytes(&self.machine) <= bytes_before,
            Memory,
            "the request has added an id or an offset, but its estimated growth is zero"
        );
        Ok(())
    }

    /// Ends a random action, if there is one. `report` passes its result to the machine.
    pub fn end_action(
        &mut self,
        report: impl FnOnce(&mut M, &mut ContextOf<M>, M::Action),
    ) -> Checked {
        if self.actions.is_empty() {
            return Ok(());
        }
        let action = self
            .actions
            .remove(self.runtime.draws.index(self.actions.len()));
        self.runtime
            .note(format_args!("the node has carried out {}", Brief(&action)));
        self.decide(Cause::Action, |machine, _, ctx| {
            report(machine, ctx, action)
        })
    }

    /// Lets a random time pass, and fires each timer at its deadline.
    pub fn pass_time(&mut self, max_ms: u64) -> Checked {
        let time = Duration::from_micros(self.runtime.draws.between(1, max_ms * 1_000));
        let end = self.runtime.now() + time;
        loop {
            let next = self.machine.next_timer().unwrap_or(Instant(u64::MAX));
            suspect_unless!(
                self.runtime,
                self.model
                    .next_deadline()
                    .is_none_or(|due| next <= due.max(self.runtime.now())),
                Late,
                "the coordinator has no timer for its next deadline"
            );
            self.runtime.advance(next.min(end));
            if next > end {
                return Ok(());
            }
            self.runtime.note_io(format_args!("a timer expires"));
            self.decide(
                Cause::Timer,
                |machine, _, ctx| while machine.on_timer(ctx) {},
            )?;
            let now = self.runtime.now();
            require!(
                self.machine.next_timer().is_none_or(|due| due > now),
                Progress,
                "the coordinator has an expired timer that it does not fire, so its node would spin"
            );
        }
    }

    /// The topic id and index of each partition whose log start the machine has requested since
    /// the last call.
    pub fn take_requested_log_starts(&mut self) -> BTreeSet<(Uuid, i32)> {
        std::mem::take(&mut self.requested_log_starts)
    }

    /// The leader of `partition` reports its log start.
    pub fn report_log_start(&mut self, partition: (Uuid, i32), start: LogStart) {
        self.log_starts.insert(partition, start);
        self.events.push(TraceEvent::LogStart(partition, start));
    }

    /// Sets the level of a feature.
    pub fn set_feature(&mut self, name: &'static str, feature_level: i16) -> Checked {
        self.runtime.note(format_args!("{name} is {feature_level}"));
        let record = message!(FeatureLevelRecord {
            name: name.into(),
            feature_level
        });
        self.change_metadata(None, vec![record.into()])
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
        self.decide(Cause::Topics, |machine, _, ctx| {
            machine.on_topics(ctx, &changed, &removed)
        })
    }

    /// Appends a transaction marker.
    pub fn end_transaction(&mut self, producer: ProducerId, commit: bool) -> Checked {
        let (marker, (previous_epoch, _)) = (Batch::Marker { producer, commit }, self.log.end());
        self.runtime.call(|_| {
            marker.replay(&mut self.machine);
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

    /// Compacts the log, apart from a random tail.
    pub fn compact(&mut self) -> Checked {
        let tail = self.runtime.draws.index(6);
        self.runtime.note(format_args!(
            "the log is compacted, but for its last {tail} batches"
        ));
        self.log.compact(tail);
        Ok(())
    }

    /// Another coordinator loads the log, without up to `lost` last batches.
    pub fn fail_over(&mut self, lost: usize) -> Checked {
        self.fail_over_with(lost, |log| log.load())
    }

    /// Another coordinator loads the log, which is compacted between two of its reads.
    pub fn fail_over_during_compaction(&mut self) -> Checked {
        let mut draws = Draws::new(self.runtime.draws.word(), "compaction", 0);
        self.runtime
            .note(format_args!("the log is compacted during the next load"));
        self.fail_over_with(0, |log| log.load_during_compaction(&mut draws))
    }

    /// Appends the `records` of coordinators from before the run. `declare` passes them to the model,
    /// with the epoch and end of their batch. Call it before the first [`Coordinator::fail_over`].
    pub fn inherit(
        &mut self,
        records: Vec<Record>,
        declare: impl FnOnce(&mut C, LeaderEpoch, Offset),
    ) {
        let end = self.log.append(Batch::Records(records, None), self.epoch);
        declare(&mut self.model, self.epoch, end);
    }

    fn fail_over_with(&mut self, lost: usize, load: impl FnOnce(&mut Log) -> M) -> Checked {
        C::check_replay(&self.machine, &self.committed)?;
        self.actions.clear();
        let (_, old_end) = self.log.end();
        self.log.lose_tail(lost);
        let (partition, (last_epoch, end)) = (PARTITION, self.log.end());
        self.runtime.note(format_args!(
            "a new coordinator loads the log up to {end} of {old_end}"
        ));
        self.epoch.0 += 1;
        self.machine = self.runtime.call(|_| load(&mut self.log))?.0;
        self.committed = self.machine.clone();
        self.events.extend([
            TraceEvent::Resigned { partition },
            TraceEvent::Elected {
                partition,
                log: LogId(0),
                epoch: self.epoch,
                is_read_only: false,
            },
            TraceEvent::Loaded {
                partition,
                last_epoch,
                end,
            },
        ]);
        self.decide(Cause::Loaded, |machine, _, ctx| machine.resume(ctx))
    }

    /// One call of the state machine. `call` gets the latest and the committed state.
    fn decide(
        &mut self,
        cause: Cause,
        call: impl FnOnce(&mut M, &M, &mut ContextOf<M>),
    ) -> Checked {
        let is_noted = matches!(cause, Cause::Request | Cause::Action);
        let origin = self.runtime.last_note().filter(|_| is_noted);
        let ((now, batch, responses, actions), _) = self.runtime.call(|cx| {
            let mut ctx = CoordinatorContext::new(
                cx.now,
                &self.image,
                &self.config,
                cx.mutants,
                cx.out,
                cx.rng,
                &mut self.ids_generated,
            );
            ctx.chunks = cx.chunks;
            ctx.log_starts = &self.log_starts;
            call(&mut self.machine, &self.committed, &mut ctx);
            (self.requested_log_starts).extend(ctx.requested_log_starts.drain(..));
            if !ctx.mutants.is_any_enabled() {
                self.machine.check();
            }
            let request = match self.events.last() {
                Some(TraceEvent::Request { request, .. }) => Some(request),
                _ => None,
            };
            let state = self.machine.inspect(&ctx, request);
            self.events.push(TraceEvent::Decided {
                partition: PARTITION,
                cause,
                records: ctx.records.clone(),
                responses: ctx.replies.clone(),
                state,
            });
            let batch = Batch::Records(ctx.records, ctx.producer.map(|(id, _)| id));
            batch.replay(&mut self.committed);
            (ctx.now, batch, ctx.replies, ctx.actions)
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
            self.runtime
                .note_result(origin, format_args!("  the log grows to {end}"));
            self.events.push(TraceEvent::Appended {
                partition: PARTITION,
                end,
            });
        }
        for (waiter, response) in responses {
            let note = self.request_notes.get(&waiter.request.0).copied();
            self.runtime.note_result(
                note,
                format_args!("  c{} gets {}", waiter.part, Brief(&response)),
            );
            self.events
                .push(TraceEvent::Response(waiter, response.clone()));
            self.responses.push((waiter, response));
        }
        self.model.check(
            now,
            &self.config,
            std::mem::take(&mut self.events),
            &actions,
        )?;
        self.actions.extend(actions);
        Ok(())
    }
}

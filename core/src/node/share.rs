//! Routes between the share partitions, the share coordinator, the group coordinator and the requests that wait for them.

use trialog_base::io::{Cx, Wake};
use trialog_base::trigger::Trigger;
use trialog_group::share::StateChange;
use trialog_metadata::SHARE_STATE_TOPIC;
use trialog_share::ShareKey;
use trialog_share::client::{Caller, Query, Reply};
use trialog_share::state::Operation;

use super::Node;
use super::scheduler::Timer;
use crate::api::controller::auto_creation;
use crate::api::coordinator_request;
use crate::api::share::{describe_offsets, fetch, state};

/// The most woken requests that one run checks.
const REQUESTS_PER_RUN: usize = 64;

impl Node {
    /// Does a bounded part of the work for share groups. Whatever is left raises the trigger again.
    pub(super) fn advance_shares(&mut self, cx: &mut Cx) {
        self.take_share_coordinator_output(cx);
        while let Some((caller, key, reply)) = self.api.share.client.next_reply() {
            self.on_share_reply(cx, caller, key, reply);
        }
        let (share, logs) = (&mut self.api.share, &mut logs!(self));
        share
            .leaders
            .advance(cx, logs, &mut share.client, &mut self.producer);
        share.client.poll(cx, logs, &mut self.coordinators.shares);
        let creation = &mut self.api.auto_creation;
        if share.client.take_missing_topic() {
            creation.request(
                cx,
                &self.config,
                &self.image,
                vec![SHARE_STATE_TOPIC.into()],
            );
        }
        while let Some(name) = share.leaders.next_missing_topic() {
            creation.request_topics(cx, vec![auto_creation::dead_letter_topic(name)], None);
        }
        for _ in 0..cx.chunks.items(REQUESTS_PER_RUN) {
            let Some(id) = self.api.share.leaders.next_woken() else {
                return;
            };
            fetch::resume(cx, &mut handler_env!(self), &mut self.delayed, id);
        }
        cx.wake(Trigger::Share);
    }

    /// Starts the calls that the group coordinator has committed to.
    pub(super) fn take_group_actions(&mut self, cx: &mut Cx) {
        while let Some(((index, _), call)) = self.coordinators.groups.next_action() {
            let operation = match call.change {
                StateChange::Initialize { state_epoch, start } => {
                    Operation::Initialize { state_epoch, start }
                }
                StateChange::Delete => Operation::Delete,
            };
            let key = ShareKey::new(&call.group, call.partition);
            self.api.share.client.call(
                cx,
                Caller::Group(index, call.id),
                key,
                Query::State(operation),
            );
        }
    }

    pub(super) fn share_timer(&self) -> Timer {
        let share = &self.api.share;
        let locks = share.leaders.next_deadline().map(|at| (at, Wake::Groups));
        [
            locks,
            share.client.next_wakeup(),
            self.coordinators.shares.next_wakeup(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    pub(super) fn on_share_timer(&mut self, cx: &mut Cx) {
        let share = &mut self.api.share;
        share.leaders.on_wakeup(cx);
        share
            .leaders
            .find_dead_letters(cx, &logs!(self), &mut share.client);
        share.client.on_wakeup(cx);
        self.coordinators.shares.on_wakeup(cx, &mut logs!(self));
    }

    fn take_share_coordinator_output(&mut self, cx: &mut Cx) {
        let env = &mut handler_env!(self);
        while let Some((waiter, outcome)) = env.coordinators.shares.next_response() {
            if let Some(outcome) = env
                .handlers
                .share
                .client
                .on_local_response(cx, waiter, outcome)
            {
                coordinator_request::on_response::<state::Shape>(
                    cx,
                    env,
                    &mut self.delayed,
                    waiter,
                    outcome,
                );
            }
        }
        while let Some(((index, epoch), needed)) = env.coordinators.shares.next_action() {
            if let Ok(log) = env.logs.log_of(&SHARE_STATE_TOPIC.into(), index)
                && env
                    .logs
                    .partitions
                    .of(log)
                    .is_some_and(|replica| replica.usable(Some(epoch)).is_ok())
                && env.logs.view(log).is_ok_and(|view| view.start < needed)
            {
                // After an error, the next scan tries again.
                _ = env.logs.store.delete_records(cx, log, needed);
            }
        }
    }

    fn on_share_reply(&mut self, cx: &mut Cx, caller: Caller, key: ShareKey, reply: Reply) {
        match (caller, reply) {
            (Caller::Request(id), reply) => describe_offsets::on_reply(
                cx,
                &mut handler_env!(self),
                &mut self.delayed,
                id,
                key,
                reply,
            ),
            (Caller::Leader(id), Reply::State(outcome)) => {
                self.api.share.leaders.on_state(cx, id, outcome)
            }
            (Caller::Recovery, Reply::State(outcome)) => {
                let leaders = &mut self.api.share.leaders;
                leaders.on_recovery_read(cx, &logs!(self), &key, outcome);
            }
            (Caller::Group(index, id), Reply::State(outcome)) => {
                self.coordinators
                    .groups
                    .act(cx, &mut logs!(self), index, |groups, ctx| {
                        groups.on_share_state(
                            ctx,
                            &key.group,
                            id,
                            (key.topic, key.partition),
                            outcome.map(drop),
                        );
                    })
            }
            (Caller::Leader(_) | Caller::Recovery | Caller::Group(..), Reply::EndOffset(_)) => {
                unreachable!("only a request needs an end offset")
            }
        }
    }
}

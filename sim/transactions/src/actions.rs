//! The properties that a seed draws, and the actions of producers, admins and faults.

use trialog_metadata::features::TRANSACTION_VERSION;
use trialog_sim_base::choice::Draws;
use trialog_sim_harness::coordinator::{Brief, Coordinator};
use trialog_sim_harness::{Checked, Runtime};
use trialog_txn::{Producer, Request, Sender, Transactions};

use crate::checker::TransactionChecker;
use crate::client::Client;

/// It gets the number of a client.
type Action = fn(&mut World, usize) -> Checked;

/// See [`trialog_sim_harness::enabled_actions`].
pub const TABLE: &[(Action, usize, u64)] = &[
    (World::write, 20, 1),
    (World::commit_markers, 5, 1),
    // Fast markers.
    (World::commit_markers, 15, 2),
    (World::read, 4, 1),
    (World::sleep, 2, 1),
    (World::restart, 2, 2),
    (World::repeat_old_request, 5, 2),
    (World::use_wrong_epoch, 3, 2),
    (World::fail_over, 3, 2),
    (|world, _| world.change_version(), 1, 2),
    (|world, _| world.coordinator.compact(), 1, 2),
    (
        |world, _| world.coordinator.fail_over_during_compaction(),
        1,
        2,
    ),
];

const PROPERTIES: [(&str, &[&str]); 5] = [
    (
        "add.partitions.to.txn.retry.backoff.max.ms",
        &["0", "100", "100", "2000"],
    ),
    (
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        &["1", "100", "3000"],
    ),
    (
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        &["1", "1000"],
    ),
    ("transactional.id.expiration.ms", &["500", "5000", "600000"]),
    ("trialog.max.transactional.ids", &["1", "2", "100", "100"]),
];

pub const IDS: &[&str] = &["x", "y", "z"];

/// The epochs at which a new transactional id starts. Most are soon exhausted.
const FIRST_EPOCHS: [i16; 4] = [0, i16::MAX - 5, i16::MAX - 2, i16::MAX - 1];

#[derive(Debug)]
pub struct World {
    pub coordinator: Coordinator<Transactions, TransactionChecker>,
    clients: Vec<Client>,
    ids: &'static [&'static str],
    /// The requests so far, each with its client.
    sent: Vec<(usize, Request)>,
    last_producer_id: i64,
}

impl World {
    /// The producer ids of the run follow `last_producer_id`.
    pub fn new(mut runtime: Runtime, last_producer_id: i64) -> World {
        let draws = &mut runtime.draws;
        let properties = PROPERTIES.map(|(name, values)| (name, draws.pick(values)));
        let ids = &IDS[..=draws.index(IDS.len())];
        World {
            clients: Vec::from_iter((0..draws.between(2, 4)).map(|_| Client::draw(draws, ids))),
            coordinator: Coordinator::new(runtime, &properties),
            ids,
            sent: Vec::new(),
            last_producer_id,
        }
    }

    pub fn start(&mut self) -> Checked {
        self.coordinator.fail_over(0)?;
        self.change_version()
    }

    /// Takes one of `actions`, lets a moment pass, and delivers most responses.
    pub fn act(&mut self, actions: &[Action]) -> Checked {
        let draws = &mut self.coordinator.runtime.draws;
        let (action, client) = (draws.pick(actions), draws.index(self.clients.len()));
        action(self, client)?;
        self.coordinator.pass_time(40)?;
        for (client, response) in self.coordinator.take_responses() {
            self.clients[client].receive(&mut self.coordinator.runtime.draws, &response);
        }
        Ok(())
    }

    fn draws(&mut self) -> &mut Draws {
        &mut self.coordinator.runtime.draws
    }

    /// Now and then, the broker has run out of producer ids.
    fn send(&mut self, client: usize, request: Request) -> Checked {
        let runtime = &mut self.coordinator.runtime;
        runtime.note(format_args!("c{client} sends {}", Brief(&request)));
        let spare = (request.may_need_producer_id() && !runtime.draws.one_in(10)).then(|| {
            self.last_producer_id += 1;
            Producer::new(self.last_producer_id, runtime.draws.pick(&FIRST_EPOCHS))
        });
        self.sent.push((client, request.clone()));
        self.coordinator
            .send(client, request, |waiter| Sender { waiter, spare })
    }

    fn write(&mut self, client: usize) -> Checked {
        let request = self.clients[client].write(&mut self.coordinator.runtime.draws);
        self.send(client, request)
    }

    fn read(&mut self, client: usize) -> Checked {
        let request = self.clients[client].read(&mut self.coordinator.runtime.draws);
        self.send(client, request)
    }

    fn commit_markers(&mut self, _: usize) -> Checked {
        self.coordinator.end_action(|machine, ctx, ending| {
            machine.complete(ctx, &ending.transactional_id, ending.marker);
        })
    }

    fn sleep(&mut self, _: usize) -> Checked {
        let max_ms = self.draws().pick(&[300, 2_000, 15_000]);
        self.coordinator.pass_time(max_ms)
    }

    fn restart(&mut self, client: usize) -> Checked {
        self.clients[client] = Client::draw(&mut self.coordinator.runtime.draws, self.ids);
        self.write(client)
    }

    /// A retry, or a request that arrives late on a connection that its client has abandoned.
    fn repeat_old_request(&mut self, _: usize) -> Checked {
        let draws = &mut self.coordinator.runtime.draws;
        let recent = self.sent.iter().rev().take(draws.pick(&[2, 20]));
        match draws.choose(recent).cloned() {
            Some((client, request)) => self.send(client, request),
            None => Ok(()),
        }
    }

    fn use_wrong_epoch(&mut self, client: usize) -> Checked {
        let draws = &mut self.coordinator.runtime.draws;
        let request = self.clients[client].with_wrong_epoch(draws).write(draws);
        self.send(client, request)
    }

    fn fail_over(&mut self, _: usize) -> Checked {
        let lost = self.draws().pick(&[0, 0, 1, 3]);
        self.coordinator.fail_over(lost)
    }

    fn change_version(&mut self) -> Checked {
        let level = self.draws().pick(&[0, 1, 2, 2]);
        self.coordinator.set_feature(TRANSACTION_VERSION, level)
    }
}

//! The interface between the environment and its actors.
//!
//! An actor is out of the list while one of its methods runs, so it gets no signal then. To observe the steps that it causes itself, it
//! uses [`Env::step_for`] or [`Env::lend`].

use std::any::{Any, TypeId};
use std::fmt::Debug;
use std::mem;

use trialog_base::event::Event as NodeEvent;
use trialog_base::io::{DiskOp, Effect, Input, Parts};
use trialog_sim_base::disk::OpSubject;
use trialog_sim_base::net::MachineId;
use trialog_wire::ids::ConnId;

use crate::{Env, Event, Host};

/// A part of a world that has private state, and acts on timers and on the signals of nodes.
pub trait Actor<H: Host>: Any + Debug + Send + CloneActor<H> {
    /// Takes its settings from the plan, and sets its first timer. A scenario has no plan, and does not call this.
    fn start(&mut self, _env: &mut Env<H>, _plan: &H::Plan) {}

    /// The signals that it observes. Only [`Actor::start`] may change them.
    fn hooks(&self) -> &'static [Hook] {
        &[]
    }

    /// A timer from [`Env::set_timer`] has expired.
    fn on_timer(&mut self, _env: &mut Env<H>) {}

    /// Reacts to a signal of one of its hooks.
    fn observe(&mut self, _env: &mut Env<H>, _machine: MachineId, _signal: &mut Signal<'_>) {}

    /// The run has had its last event.
    fn finish(&mut self, _env: &mut Env<H>) {}
}

/// Clones an actor of any type.
pub trait CloneActor<H: Host> {
    fn clone_actor(&self) -> Box<dyn Actor<H>>;
}

impl<H: Host, A: Actor<H> + Clone> CloneActor<H> for A {
    fn clone_actor(&self) -> Box<dyn Actor<H>> {
        Box::new(self.clone())
    }
}

impl<H: Host> Clone for Box<dyn Actor<H>> {
    fn clone(&self) -> Self {
        (**self).clone_actor()
    }
}

/// An event on a node.
#[expect(missing_docs, reason = "each variant describes its fields")]
pub enum Signal<'a> {
    /// The process is about to start. Setting `is_held` delays that by a second.
    Starting { is_held: &'a mut bool },
    /// It begins to serve.
    Ready,
    /// It has completed a clean shutdown, and its process is about to end.
    Stopping,
    /// Its process has ended after a clean shutdown.
    Stopped,
    /// It exits with a fatal error. Setting `is_expected` prevents the violation.
    Exiting {
        message: &'a str,
        is_expected: &'a mut bool,
    },
    /// It has accepted a connection from the network.
    Accepted(ConnId),
    /// It is about to receive an input.
    Input(&'a Input),
    /// It has handled an input. The effects are not carried out yet.
    Handled,
    /// It reports an event.
    Event(&'a NodeEvent),
    /// An effect is about to be carried out.
    Effect(&'a Effect),
    /// It has made a step, whose effects are carried out.
    Stepped,
    /// It receives an admin request that a broker has forwarded.
    ForwardedRequest,
    /// It sends a request to another node.
    PeerRequest(ConnId, &'a Parts),
    /// It sends a response to another node.
    PeerResponse(&'a mut Parts),
    /// It issues a disk operation.
    DiskRequest(&'a DiskOp),
    /// The disk has that operation, and a fault can still make it fail.
    DiskSubmitted(&'a OpSubject),
    /// The disk has accepted an operation, which takes `delay` nanoseconds. `key` is a hash of its kind and of the kind of file.
    DiskOperation {
        subject: &'a OpSubject,
        key: u64,
        delay: u64,
        fails: bool,
    },
}

/// A group of signals that an actor subscribes to, so that a step calls only the actors that need it.
#[derive(Clone, Copy, Debug)]
#[expect(missing_docs, reason = "`Signal::hook` assigns the signals")]
pub enum Hook {
    Process,
    Input,
    Handled,
    Event,
    Effect,
    Stepped,
    Network,
    Disk,
}

const HOOKS: usize = Hook::Disk as usize + 1;

impl Signal<'_> {
    fn hook(&self) -> Hook {
        match self {
            Signal::Starting { .. }
            | Signal::Ready
            | Signal::Stopping
            | Signal::Stopped
            | Signal::Exiting { .. } => Hook::Process,
            Signal::Input(_) => Hook::Input,
            Signal::Handled => Hook::Handled,
            Signal::Event(_) => Hook::Event,
            Signal::Effect(_) => Hook::Effect,
            Signal::Stepped => Hook::Stepped,
            Signal::Accepted(_)
            | Signal::ForwardedRequest
            | Signal::PeerRequest(..)
            | Signal::PeerResponse(_) => Hook::Network,
            Signal::DiskRequest(_) | Signal::DiskSubmitted(_) | Signal::DiskOperation { .. } => {
                Hook::Disk
            }
        }
    }
}

/// The actors of a world, one of each type.
#[derive(Clone, Debug)]
pub struct Actors<H: Host> {
    types: Vec<TypeId>,
    /// `None` while the actor runs.
    slots: Vec<Option<Box<dyn Actor<H>>>>,
    /// The indexes of the actors that observe each hook.
    subscribers: [Vec<usize>; HOOKS],
}

const RUNNING: &str = "a running actor must lend itself before it is called";

impl<H: Host> Actors<H> {
    pub fn new(list: Vec<Box<dyn Actor<H>>>) -> Self {
        let mut actors = Actors {
            types: list
                .iter()
                .map(|actor| (actor.as_ref() as &dyn Any).type_id())
                .collect(),
            slots: list.into_iter().map(Some).collect(),
            subscribers: Default::default(),
        };
        actors.subscribe();
        actors
    }

    fn subscribe(&mut self) {
        self.subscribers = Default::default();
        for (index, actor) in self.slots.iter().enumerate() {
            for hook in actor.as_ref().expect(RUNNING).hooks() {
                self.subscribers[*hook as usize].push(index);
            }
        }
    }

    fn index<A: Actor<H>>(&self) -> usize {
        let index = self.types.iter().position(|id| *id == TypeId::of::<A>());
        index.expect("the actor is in the list")
    }
}

impl<H: Host> Env<H> {
    /// Calls [`Actor::on_timer`] of `A` at the time `at`. Timers cannot be cancelled.
    pub fn set_timer<A: Actor<H>>(&mut self, at: u64) {
        self.schedule(at, Event::Timer(self.actors.index::<A>()));
    }

    /// Whether `event` is a timer of `A`.
    pub fn is_timer_of<A: Actor<H>>(&self, event: &Event) -> bool {
        matches!(event, Event::Timer(actor) if *actor == self.actors.index::<A>())
    }

    /// Another actor.
    pub fn actor<A: Actor<H>>(&self) -> &A {
        let actor: &dyn Any = self.actors.slots[self.actors.index::<A>()]
            .as_deref()
            .expect(RUNNING);
        actor.downcast_ref().expect("the index is that of the type")
    }

    /// Runs a method of another actor.
    pub fn with<A: Actor<H>, T>(&mut self, act: impl FnOnce(&mut A, &mut Env<H>) -> T) -> T {
        self.run_actor(self.actors.index::<A>(), |actor, env| {
            let actor: &mut dyn Any = actor;
            act(
                actor.downcast_mut().expect("the index is that of the type"),
                env,
            )
        })
    }

    /// Returns the running actor to the list during `act`, so that it gets signals and can be called.
    pub fn lend<A: Actor<H> + Default>(&mut self, actor: &mut A, act: impl FnOnce(&mut Env<H>)) {
        let index = self.actors.index::<A>();
        self.actors.slots[index] = Some(Box::new(mem::take(actor)));
        act(self);
        let lent: Box<dyn Any> = self.actors.slots[index].take().expect(RUNNING);
        *actor = *lent.downcast().expect("the index is that of the type");
    }

    /// Steps a node for the running actor, which observes the step like the others.
    pub fn step_for<A: Actor<H> + Default>(
        &mut self,
        actor: &mut A,
        machine: MachineId,
        input: Input,
    ) {
        self.lend(actor, |env| env.step_node(machine, input));
    }

    /// Starts all actors, and subscribes them to their hooks.
    pub fn start_actors(&mut self, plan: &H::Plan) {
        for index in 0..self.actors.slots.len() {
            self.run_actor(index, |actor, env| actor.start(env, plan));
        }
        self.actors.subscribe();
    }

    /// Notifies all actors that the run has had its last event.
    pub fn finish_actors(&mut self) {
        for index in 0..self.actors.slots.len() {
            self.run_actor(index, |actor, env| actor.finish(env));
        }
    }

    pub(crate) fn run_timer(&mut self, index: usize) {
        self.run_actor(index, |actor, env| actor.on_timer(env));
    }

    /// Shows a signal to its subscribers, in the order of the list.
    pub fn signal(&mut self, machine: MachineId, mut signal: Signal<'_>) {
        let hook = signal.hook() as usize;
        for nth in 0..self.actors.subscribers[hook].len() {
            let index = self.actors.subscribers[hook][nth];
            if let Some(mut actor) = self.actors.slots[index].take() {
                actor.observe(self, machine, &mut signal);
                self.actors.slots[index] = Some(actor);
            }
        }
    }

    fn run_actor<T>(
        &mut self,
        index: usize,
        act: impl FnOnce(&mut dyn Actor<H>, &mut Env<H>) -> T,
    ) -> T {
        let mut actor = self.actors.slots[index].take().expect(RUNNING);
        let result = act(actor.as_mut(), self);
        self.actors.slots[index] = Some(actor);
        result
    }
}

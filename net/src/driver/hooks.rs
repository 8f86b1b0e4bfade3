//! The state machine that the driver steps, and the components that watch it.

use std::collections::HashMap;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use trialog_base::event::Event;
use trialog_base::io::{DiskOp, DiskPriority, Effect, Effects, Input, Token, Wake};
use trialog_base::time::{self, Now};
use trialog_core::node::Node;

use crate::events::ConnectionWarning;

/// The state machine that the loop steps: [`Node`], or a scripted stand-in in tests.
pub trait Machine {
    /// See [`Node::step`].
    fn step(&mut self, now: Now, input: Input, out: &mut Effects);
    /// See [`Node::next_wakeup`].
    fn next_wakeup(&self) -> Option<(time::Instant, Wake)>;
    /// See [`Node::accepts_large_produce`].
    fn accepts_large_produce(&self) -> bool {
        true
    }
}

impl Machine for Node {
    fn step(&mut self, now: Now, input: Input, out: &mut Effects) {
        Node::step(self, now, input, out);
    }
    fn next_wakeup(&self) -> Option<(time::Instant, Wake)> {
        Node::next_wakeup(self)
    }
    fn accepts_large_produce(&self) -> bool {
        Node::accepts_large_produce(self)
    }
}

/// Sees every step: the recorder.
pub trait Witness: Send {
    /// Before a step.
    fn input(&mut self, now: Now, input: &Input);
    /// After it.
    fn effects(&mut self, now: Now, effects: &[Effect]);
    /// Between two steps, when there was nothing to do for a moment.
    fn idle(&mut self);
    /// After the last step.
    fn end(&mut self);
}

/// Collects metrics on the stepping thread. It must not block.
pub trait Observer: Send {
    /// The machine emitted `event`.
    fn event(&mut self, event: &Event);
    /// A socket task reported a problem.
    fn warned(&mut self, kind: ConnectionWarning);
    /// A [`DiskOp::Sync`] or [`DiskOp::WriteSynced`] completed, `elapsed` after the machine issued it.
    fn synced(&mut self, elapsed: Duration);
}

/// Reads the machine between two steps. It delays every request, so it must be short. The
/// machine gets the returned input, if any, before the next inspection.
pub type Inspection<M> = Box<dyn FnOnce(&M) -> Option<Input> + Send>;

/// The optional watchers of a machine.
pub struct Hooks<M> {
    /// Sees every step.
    pub witness: Option<Box<dyn Witness>>,
    /// Notified when the node starts to serve clients.
    pub ready: Option<oneshot::Sender<()>>,
    /// Sees every event and sync.
    pub observer: Option<Box<dyn Observer>>,
    /// The driver runs one of these at a time, and serves its sockets in between.
    pub inspections: Option<mpsc::Receiver<Inspection<M>>>,
    /// Brings [`Input::DiskUsage`].
    pub disk_usage: Option<mpsc::Receiver<Input>>,
}

impl<M> Default for Hooks<M> {
    fn default() -> Hooks<M> {
        Hooks {
            witness: None,
            ready: None,
            observer: None,
            inspections: None,
            disk_usage: None,
        }
    }
}

/// When each sync in flight was issued. It stays empty without an observer.
pub(super) type SyncStarts = HashMap<Token, time::Instant>;

impl<M> Hooks<M> {
    pub(super) fn before_step(&mut self, now: Now, input: &Input, syncs: &mut SyncStarts) {
        if let Some(witness) = &mut self.witness {
            witness.input(now, input);
        }
        if let (Some(observer), Input::Disk { token, result }) = (&mut self.observer, input)
            && matches!(result, Ok(trialog_base::io::DiskDone::Synced) | Err(_))
            && let Some(issued) = syncs.remove(token)
        {
            observer.synced(Duration::from_nanos(now.mono.0 - issued.0));
        }
    }

    pub(super) fn after_step(&mut self, now: Now, out: &Effects, syncs: &mut SyncStarts) {
        if let Some(witness) = &mut self.witness {
            witness.effects(now, &out.effects);
        }
        if let Some(observer) = &mut self.observer {
            out.events.iter().for_each(|event| observer.event(event));
            for effect in &out.effects {
                if let Effect::Disk {
                    token,
                    op: DiskOp::Sync { .. } | DiskOp::WriteSynced { .. },
                    priority: DiskPriority::Metadata | DiskPriority::Commit,
                } = effect
                {
                    syncs.insert(*token, now.mono);
                }
            }
        }
        let is_ready = |event: &Event| matches!(event, Event::Ready { .. });
        if let Some(ready) = self.ready.take_if(|_| out.events.iter().any(is_ready)) {
            // The receiver may be gone.
            let _ = ready.send(());
        }
    }
}

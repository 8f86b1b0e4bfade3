//! Runs the steps of SASL exchanges on worker threads, so that password hashing and signature checks delay no request.
//!
//! This node's own logins have a separate thread: they may wait for a token endpoint, and must not queue behind a flood of clients.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use trialog_base::io::SaslRole;
use trialog_sasl::{Outcome, Step};
use trialog_wire::ids::ConnId;

use crate::pool::{Pool, Queue, Worker};

/// Runs one step. It may block.
pub type Authenticator = Arc<dyn Fn(SaslRole, &Step) -> Outcome + Send + Sync>;
type Task = (ConnId, SaslRole, Box<Step>);

/// The threads for SASL. The default has none, for a node without SASL.
#[derive(Default)]
pub struct SaslThreads(Option<Pools>);

struct Pools {
    outcomes: UnboundedReceiver<(ConnId, Outcome)>,
    server: Pool<Task>,
    client: Pool<Task>,
}

#[derive(Clone)]
struct SaslWorker(Authenticator, UnboundedSender<(ConnId, Outcome)>);

impl SaslThreads {
    /// # Errors
    /// If a thread cannot start.
    pub fn start(authenticator: Authenticator) -> io::Result<SaslThreads> {
        let (sender, outcomes) = unbounded_channel();
        let worker = SaslWorker(authenticator, sender);
        let pool = |name| {
            let worker = worker.clone();
            Pool::start(name, 1, move || worker.clone())
        };
        Ok(SaslThreads(Some(Pools {
            outcomes,
            server: pool("trialog-sasl")?,
            client: pool("trialog-login")?,
        })))
    }

    /// A connection has one step in flight.
    pub(crate) fn submit(&self, conn: ConnId, role: SaslRole, step: Box<Step>) {
        let pools = self.0.as_ref().expect("a node with SASL has its threads");
        let pool = match role {
            SaslRole::Server(..) => &pools.server,
            SaslRole::Client(_) => &pools.client,
        };
        pool.queue.push([(conn, role, step)]);
    }

    /// Appends the finished steps to `done`, or wakes `cx` when there are some.
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        done: &mut Vec<(ConnId, Outcome)>,
    ) -> Poll<()> {
        match &mut self.0 {
            Some(pools) => pools.outcomes.poll_recv_many(cx, done, 64).map(drop),
            None => Poll::Pending,
        }
    }
}

impl Worker<Task> for SaslWorker {
    fn batch_size(&self, _queued: &VecDeque<Task>) -> usize {
        1
    }

    fn run(&mut self, tasks: Vec<Task>, _queue: &Arc<Queue<Task>>) {
        for (conn, role, step) in tasks {
            // The driver may have ended.
            let _ = self.1.send((conn, (self.0)(role, &step)));
        }
    }
}

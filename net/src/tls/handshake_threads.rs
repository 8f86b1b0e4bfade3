//! The threads that process received handshake messages.
//!
//! A signature takes about a millisecond, which is several times the latency of a request. So a client's message goes to a thread that
//! runs only on an idle core. If the machine has no idle time, a thread that cannot starve takes the messages that are still
//! queued. A message that an idle thread has begun stays with it, which can take a second.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use trialog_platform::Priority;
use trialog_tls::Failure;

use super::stream::Established;
use crate::pool::{Pool, Queue, Worker, lock};

/// A message waits this long for the idle threads.
const IDLE_TIMEOUT: Duration = Duration::from_millis(10);
/// After that timeout, no message goes to them for this long.
const IDLE_BACKOFF: Duration = Duration::from_secs(1);

pub(super) type Processed = (Box<Established>, Result<(), Failure>);
/// It may be in both queues. The first thread takes it.
type Task = Arc<Mutex<Option<(Box<Established>, oneshot::Sender<Processed>)>>>;

pub(super) struct HandshakeThreads {
    idle: Option<IdleThreads>,
    regular: Pool<Task>,
}

struct IdleThreads {
    pool: Pool<Task>,
    backoff_end: Mutex<Instant>,
}

impl HandshakeThreads {
    pub(super) fn for_nodes() -> io::Result<HandshakeThreads> {
        Ok(HandshakeThreads {
            idle: None,
            regular: start_pool(1, Priority::Normal)?,
        })
    }

    pub(super) fn for_clients(threads_max: usize) -> io::Result<HandshakeThreads> {
        Ok(HandshakeThreads {
            idle: Some(IdleThreads {
                pool: start_pool(threads_max, Priority::Idle)?,
                backoff_end: Mutex::new(Instant::now()),
            }),
            regular: start_pool(threads_max, Priority::Low)?,
        })
    }

    pub(super) async fn process(&self, state: Box<Established>) -> io::Result<Processed> {
        let (sender, mut processed) = oneshot::channel();
        let task = Arc::new(Mutex::new(Some((state, sender))));
        if let Some(idle) = &self.idle
            && *lock(&idle.backoff_end) <= Instant::now()
            && idle.pool.queue.try_push(Arc::clone(&task))
        {
            match timeout(IDLE_TIMEOUT, &mut processed).await {
                Ok(processed) => return processed.map_err(io::Error::other),
                Err(_) => *lock(&idle.backoff_end) = Instant::now() + IDLE_BACKOFF,
            }
        }
        self.regular.queue.push([task]);
        processed.await.map_err(io::Error::other)
    }
}

fn start_pool(threads_max: usize, priority: Priority) -> io::Result<Pool<Task>> {
    Pool::start(
        "trialog-handshake",
        threads_max,
        priority.apply(|| HandshakeWorker),
    )
}

struct HandshakeWorker;

impl Worker<Task> for HandshakeWorker {
    fn batch_size(&self, _queued: &VecDeque<Task>) -> usize {
        1
    }

    fn run(&mut self, tasks: Vec<Task>, _queue: &Arc<Queue<Task>>) {
        let tasks = tasks.iter().filter_map(|task| task.try_lock().ok()?.take());
        // A connection may time out or close while its task is queued.
        for (mut state, sender) in tasks.filter(|(_, sender)| !sender.is_closed()) {
            let mut rest = &state.ciphertext[..];
            let result = state.session.receive(&mut rest);
            state.ciphertext = rest.to_vec();
            state.principal = state.session.principal();
            let _ = sender.send((state, result));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use trialog_tls::Context;

    use super::*;

    #[tokio::test]
    async fn a_regular_thread_takes_the_queue_of_a_starved_one() {
        let resume = Arc::new(Barrier::new(2));
        let barrier = Arc::clone(&resume);
        let starved = move || {
            barrier.wait();
            HandshakeWorker
        };
        let threads = HandshakeThreads {
            idle: Some(IdleThreads {
                pool: Pool::start("starved", 1, starved).unwrap(),
                backoff_end: Mutex::new(Instant::now()),
            }),
            regular: start_pool(1, Priority::Normal).unwrap(),
        };
        let authority = include_str!("../../tls/fixtures/ca.pem");
        let context = Context::client(&|name| match name {
            "ssl.truststore.type" => Some("PEM".to_owned()),
            "ssl.truststore.certificates" => Some(authority.to_owned()),
            _ => None,
        });
        let state = Box::new(Established {
            session: context.unwrap().connect("localhost").unwrap(),
            ciphertext: b"plaintext".to_vec(),
            principal: None,
        });
        let processed = threads.process(state).await;
        let queued = threads.idle.as_ref().unwrap().pool.queue.len();
        resume.wait();
        assert!(processed.unwrap().1.is_err(), "the input was processed");
        assert_eq!(queued, 1);
    }
}

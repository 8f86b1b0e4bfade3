//! `trialog dev -n 3`: a cluster on this machine, each node a process that can be killed, paused and started again.
//!
//! Owns the processes: starts and stops them, executes the commands from other terminals, and reports how they exit. A node that has exited
//! stays down until the user restarts it.

use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, Sender};
use std::{io, thread};

use rustix::process::Signal;
use trialog_cluster::dev_control::{self, Order, Outcome, Responder};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::quoted;
use trialog_terminal::signals;

use super::Args;
use super::node::Node;
use super::plan::{NODES_MAX, Plan};

enum Event {
    /// A process has exited.
    Ended(u32),
    /// A process serves clients, or has not done so in time.
    Serves(u32, bool),
    Request(Order, Responder),
    /// The operator has sent a stop signal.
    Stop,
    /// With `--until-stdin-closes`: the caller has finished with the cluster, or has died.
    StdinClosed,
}

struct Cluster<'a> {
    plan: Plan<'a>,
    /// In the order of their ids.
    nodes: Vec<Node>,
    program: PathBuf,
    /// Describes where the data is, and whether it is kept.
    data: String,
    events: Sender<Event>,
    /// The number of nodes that the greeting still waits for.
    starting: usize,
    is_greeted: bool,
    is_stopping: bool,
    /// Set if a node did not stop gracefully.
    fault: Option<Failure>,
    /// The `trialog dev stop` commands that wait for a node, or for the cluster (`None`).
    stop_requests: Vec<(Option<u16>, Responder)>,
}

/// Runs `count` nodes until they are stopped.
pub fn run(args: &Args, count: u16) -> Result<(), Failure> {
    let (events, inbox) = mpsc::channel();
    let request_sender = events.clone();
    dev_control::listen(move |order, responder| {
        drop(request_sender.send(Event::Request(order, responder)))
    })?;
    let stops = events.clone();
    signals::on_stop(move || drop(stops.send(Event::Stop)))?;
    if args.until_stdin_closes {
        watch_stdin(events.clone());
    }
    let mut plan = Plan::of(args, count)?;
    let mut cluster = Cluster {
        nodes: plan.nodes()?,
        program: std::env::current_exe().map_err(Failure::failed)?,
        data: super::data(&plan.base.display().to_string(), plan.temporary.as_ref()),
        plan,
        events,
        starting: 0,
        is_greeted: false,
        is_stopping: false,
        fault: None,
        stop_requests: Vec::new(),
    };
    let ended = cluster.run(&inbox);
    // In every case: leave no process behind, and none that writes into the directory being removed.
    for node in &mut cluster.nodes {
        let _ = node.signal(Signal::KILL);
        let _ = node.reap();
    }
    super::remove(cluster.plan.temporary);
    let requests = cluster
        .stop_requests
        .into_iter()
        .map(|(_, responder)| responder);
    super::stop::respond(requests, "cluster", &cluster.data, &ended);
    ended
}

impl Cluster<'_> {
    /// Runs the nodes until the operator stops them.
    fn run(&mut self, inbox: &Receiver<Event>) -> Result<(), Failure> {
        for at in 0..self.nodes.len() {
            self.start(at)?;
        }
        while !(self.is_stopping && self.nodes.iter().all(|node| node.process.is_none())) {
            // This struct holds a sender, so the channel never disconnects.
            match inbox.recv().map_err(Failure::failed)? {
                Event::Ended(process) => self.ended(process)?,
                Event::Serves(process, in_time) => self.serves(process, in_time),
                Event::Request(order, responder) => self.handle_order(order, responder),
                Event::Stop => self.stop(),
                Event::StdinClosed => break,
            }
        }
        self.fault.take().map_or(Ok(()), Err)
    }

    fn start(&mut self, at: usize) -> Result<(), Failure> {
        let events = self.events.clone();
        let on_exit = move |process| drop(events.send(Event::Ended(process)));
        let process = self.nodes[at].start(&self.program, &self.plan.cluster_id, on_exit)?;
        // At first, each node must list all brokers, so that the cluster is complete when the greeting appears.
        let awaited = if self.is_greeted {
            &self.nodes[at..=at]
        } else {
            &self.nodes[..]
        };
        let brokers = Vec::from_iter(awaited.iter().map(|node| i32::from(node.id)));
        self.starting += usize::from(!self.is_greeted);
        let events = self.events.clone();
        let probe = self.nodes[at].probe(brokers);
        thread::spawn(move || {
            let in_time = probe.wait();
            drop(events.send(Event::Serves(process, in_time)));
        });
        Ok(())
    }

    fn serves(&mut self, process: u32, in_time: bool) {
        let mut nodes = self.nodes.iter_mut();
        // Ignore a process that is about to exit for a restart.
        if let Some(node) = nodes.find(|node| node.is(process) && !node.restarts) {
            let id = node.id;
            let outcome = match in_time {
                true => format!("node {id} serves clients at {}.", node.address),
                false => format!(
                    "node {id} is running, but does not serve clients yet. Check that a majority of the nodes is running, and see its log."
                ),
            };
            match node.responder.take() {
                Some(responder) => responder.respond(&Ok(outcome)),
                None if !in_time => exit::say(outcome),
                None => {}
            }
        }
        if !self.is_greeted {
            self.starting -= 1;
            self.is_greeted = self.starting == 0;
            if self.is_greeted {
                self.greet();
            }
        }
    }

    fn greet(&self) {
        let me = me();
        let urls: Vec<String> = self
            .plan
            .metrics
            .iter()
            .map(|endpoint| format!("http://{endpoint}/metrics"))
            .collect();
        let metrics = match urls.is_empty() {
            true => String::new(),
            false => format!("Metrics: {}\n", urls.join(" ")),
        };
        super::greet(
            &self.addresses(),
            &self.data,
            &format!(
                "{metrics}In another terminal, in the same directory:\n  {me} status\n  {me} dev kill 2\n  {me} dev restart 2\n"
            ),
        );
    }

    fn addresses(&self) -> String {
        let all = self.nodes.iter().map(|node| node.address.as_str());
        all.collect::<Vec<_>>().join(",")
    }

    /// Handles the exit of a process. One that `dev kill` ended was already reaped.
    fn ended(&mut self, process: u32) -> Result<(), Failure> {
        let Some(at) = self.nodes.iter().position(|node| node.is(process)) else {
            return Ok(());
        };
        let node = &mut self.nodes[at];
        let (id, status) = (node.id, node.reap().map_err(Failure::failed)?);
        let how = status.map(|status| status.to_string()).unwrap_or_default();
        let stopped = match status.is_some_and(|status| status.success()) {
            true => Ok(format!(
                "node {id} is stopped, and stays down until `{} dev restart {id}`.",
                me()
            )),
            false => Err(format!(
                "node {id} did not stop gracefully ({how}): its next start recovers the logs."
            )),
        };
        let was_requested = self.respond_to_stops(id, &stopped);
        if self.is_stopping {
            if let Err(why) = stopped {
                self.fault = Some(Failure::failed(why));
            }
            return Ok(());
        }
        let node = &mut self.nodes[at];
        if std::mem::take(&mut node.restarts) {
            self.start_requested(at);
            return Ok(());
        }
        if was_requested {
            exit::say(stopped.unwrap_or_else(|why| why));
            return Ok(());
        }
        let ended = format!("node {id} exited ({how}): see its last log lines.");
        if !self.is_greeted {
            return Err(Failure::failed(ended));
        }
        exit::say(format_args!(
            "{ended} `{} dev restart {id}` starts it again.",
            me()
        ));
        if let Some(responder) = node.responder.take() {
            responder.respond(&Err(ended));
        }
        Ok(())
    }

    /// Responds to the commands that wait for a node to stop. Returns false if there are none.
    fn respond_to_stops(&mut self, id: u16, outcome: &Outcome) -> bool {
        let requests = self
            .stop_requests
            .extract_if(.., |(node, _)| *node == Some(id));
        let requests = Vec::from_iter(requests);
        let has_requests = !requests.is_empty();
        for (_, responder) in requests {
            responder.respond(outcome);
        }
        has_requests
    }

    /// Starts a node for a waiting command, which receives the error if the start fails.
    /// Without a quorum the command returns at once, because its caller may start the next node.
    fn start_requested(&mut self, at: usize) {
        let outcome = match self.start(at) {
            Ok(()) if self.has_majority() => return,
            Ok(()) => Ok(format!(
                "node {} is running, and serves clients once a majority of the nodes is.",
                self.nodes[at].id
            )),
            Err(why) => Err(why.message),
        };
        if let Some(responder) = self.nodes[at].responder.take() {
            responder.respond(&outcome);
        }
    }

    /// Whether most controllers have a process.
    fn has_majority(&self) -> bool {
        let controllers = &self.nodes[..usize::from(self.plan.controllers)];
        let running = controllers.iter().filter(|node| node.process.is_some());
        2 * running.count() > controllers.len()
    }

    fn handle_order(&mut self, order: Order, responder: Responder) {
        let outcome = match order {
            Order::Addresses => Ok(self.addresses()),
            Order::Stop { node: None, .. } => {
                if !self.is_stopping {
                    self.stop();
                }
                return self.stop_requests.push((None, responder));
            }
            _ if self.is_stopping => Err("the cluster is being stopped.".to_owned()),
            Order::Add => match self.add() {
                Ok(at) => return self.respond_when_serving(at, responder),
                Err(why) => Err(why),
            },
            Order::Restart { node } => match self.restart(node) {
                Ok(at) => return self.respond_when_serving(at, responder),
                Err(why) => Err(why),
            },
            Order::Stop { node: Some(id), .. } => match self.stop_node(id) {
                Ok(()) => return self.stop_requests.push((Some(id), responder)),
                Err(why) => Err(why),
            },
            Order::Kill { node } => self.kill(node),
            Order::Pause { node } => self.pause(node),
            Order::Resume { node } => self.resume(node),
        };
        if let (Ok(done), false) = (&outcome, matches!(order, Order::Addresses)) {
            // Also show it among the nodes' log lines.
            exit::say(done);
        }
        responder.respond(&outcome);
    }

    /// Starts a node, unless its previous process has yet to exit, and responds once it serves clients.
    fn respond_when_serving(&mut self, at: usize, responder: Responder) {
        let node = &mut self.nodes[at];
        node.responder = Some(responder);
        if !node.restarts {
            self.start_requested(at);
        }
    }

    /// Prepares a broker with the next id, and returns its index.
    fn add(&mut self) -> Result<usize, String> {
        let id = self.nodes.last().map_or(1, |last| last.id + 1);
        if id > NODES_MAX {
            return Err(format!(
                "a development cluster has at most {NODES_MAX} nodes."
            ));
        }
        let node = self.plan.node(id).map_err(|failure| failure.message)?;
        self.nodes.push(node);
        Ok(self.nodes.len() - 1)
    }

    fn find(&self, id: u16) -> Result<usize, String> {
        let at = self.nodes.iter().position(|node| node.id == id);
        at.ok_or_else(|| {
            format!(
                "there is no node {id}: the node ids are 1 to {}.",
                self.nodes.last().map_or(0, |last| last.id)
            )
        })
    }

    /// The node, if it runs.
    fn running(&mut self, id: u16) -> Result<&mut Node, String> {
        let at = self.find(id)?;
        let node = &mut self.nodes[at];
        match node.process {
            Some(_) => Ok(node),
            None => Err(format!(
                "node {id} is down. `{} dev restart {id}` starts it.",
                me()
            )),
        }
    }

    /// Begins the controlled shutdown of a node.
    fn stop_node(&mut self, id: u16) -> Result<(), String> {
        self.require_not_stopping(id)?;
        let node = self.running(id)?;
        if node.responder.is_some() {
            return Err(format!("node {id} is being restarted."));
        }
        node.stop()
            .map_err(|error| format!("node {id} cannot be stopped: {error}."))
    }

    /// A second signal would interrupt the node's controlled shutdown.
    fn require_not_stopping(&self, id: u16) -> Result<(), String> {
        match self.stop_requests.iter().any(|(node, _)| *node == Some(id)) {
            true => Err(format!("node {id} is being stopped.")),
            false => Ok(()),
        }
    }

    fn kill(&mut self, id: u16) -> Outcome {
        let node = self.running(id)?;
        let killed = node.signal(Signal::KILL).and_then(|()| node.reap());
        killed.map_err(|error| format!("node {id} cannot be killed: {error}."))?;
        node.restarts = false;
        if let Some(responder) = node.responder.take() {
            responder.respond(&Err(format!("node {id} was killed meanwhile.")));
        }
        self.respond_to_stops(id, &Err(format!("node {id} was killed meanwhile.")));
        Ok(format!(
            "node {id} is killed, and stays down until `{} dev restart {id}`.",
            me()
        ))
    }

    fn pause(&mut self, id: u16) -> Outcome {
        let node = self.running(id)?;
        let paused = node.signal(Signal::STOP);
        paused.map_err(|error| format!("node {id} cannot be paused: {error}."))?;
        Ok(format!(
            "node {id} is paused until `{} dev resume {id}`.",
            me()
        ))
    }

    fn resume(&mut self, id: u16) -> Outcome {
        let node = self.running(id)?;
        let resumed = node.signal(Signal::CONT);
        resumed.map_err(|error| format!("node {id} cannot be resumed: {error}."))?;
        Ok(format!("node {id} is resumed."))
    }

    /// Stops a node that runs, so that it can start again.
    fn restart(&mut self, id: u16) -> Result<usize, String> {
        self.require_not_stopping(id)?;
        let at = self.find(id)?;
        let node = &mut self.nodes[at];
        if node.responder.is_some() {
            return Err(format!("node {id} is being restarted already."));
        }
        if node.process.is_some() {
            node.stop()
                .map_err(|error| format!("node {id} cannot be stopped: {error}."))?;
            node.restarts = true;
        }
        Ok(at)
    }

    /// The first stop signal stops the nodes gracefully; the second kills them.
    fn stop(&mut self) {
        for node in &mut self.nodes {
            let signalled = match self.is_stopping {
                true => node.signal(Signal::KILL),
                false => node.stop(),
            };
            if let Err(error) = signalled {
                exit::say(format_args!("node {} cannot be stopped: {error}.", node.id));
            }
        }
        self.is_stopping = true;
    }
}

/// Reports the end of stdin. The parent-death signal is no substitute: it fires as soon as the
/// caller's spawning thread ends.
fn watch_stdin(events: Sender<Event>) {
    thread::spawn(move || {
        // A read error also ends the input.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        drop(events.send(Event::StdinClosed));
    });
}

/// The name by which the user ran this program, so that suggested commands work.
pub fn me() -> String {
    let name = std::env::args_os().next().unwrap_or_default();
    quoted(&name.to_string_lossy())
}

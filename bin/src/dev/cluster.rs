//! `trialog dev -n 3`: a cluster on this machine, each node a process that can be killed, paused and started again.
//!
//! Owns the processes: starts and stops them, carries out the orders that come from other terminals, and tells how they end. A node that has
//! ended stays down until somebody restarts it.

use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::Args;
use super::control::{self, Asker, Order, Outcome};
use super::node::Node;
use super::plan::{NODES_MAX, Plan};
use crate::client::Connection;
use crate::exit::{self, Failure};
use crate::{format, signals};

/// A node that serves nobody after this time has not enough others, or is too slow to wait for.
const SERVES_WITHIN: Duration = Duration::from_secs(30);

enum Event {
    /// A process is over.
    Ended(u32),
    /// A process serves clients, or has not done so in time.
    Serves(u32, bool),
    Asked(Order, Asker),
    /// The operator asks for the end.
    Stop,
}

struct Cluster<'a> {
    plan: Plan<'a>,
    /// In the order of their ids.
    nodes: Vec<Node>,
    program: PathBuf,
    /// Where the data is, and what becomes of it.
    data: String,
    events: Sender<Event>,
    /// Before people are greeted: so many nodes do not serve yet.
    starting: usize,
    is_greeted: bool,
    is_stopping: bool,
    /// A node that did not end well when it was stopped.
    fault: Option<Failure>,
    /// The `trialog dev stop` commands that wait for a node, or for the cluster (`None`).
    stop_requests: Vec<(Option<u16>, Asker)>,
}

/// Runs `count` nodes until they are stopped.
pub fn run(args: &Args, count: u16) -> Result<(), Failure> {
    let (events, happens) = mpsc::channel();
    let hear = events.clone();
    control::listen(move |order, asker| drop(hear.send(Event::Asked(order, asker))))?;
    let stops = events.clone();
    signals::on_stop(move || drop(stops.send(Event::Stop)))?;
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
    let ended = cluster.run(&happens);
    // Whatever happened: no process is left behind, and none writes into what is removed.
    for node in &mut cluster.nodes {
        let _ = node.signal(Signal::KILL);
        let _ = node.reap();
    }
    super::remove(cluster.plan.temporary);
    let requests = cluster.stop_requests.into_iter().map(|(_, asker)| asker);
    super::stop::respond(requests, "cluster", &cluster.data, &ended);
    ended
}

impl Cluster<'_> {
    /// Runs the nodes until the operator stops them.
    fn run(&mut self, happens: &Receiver<Event>) -> Result<(), Failure> {
        for at in 0..self.nodes.len() {
            self.start(at)?;
        }
        while !(self.is_stopping && self.nodes.iter().all(|node| node.process.is_none())) {
            // This struct has a sender: somebody always speaks.
            match happens.recv().map_err(Failure::failed)? {
                Event::Ended(process) => self.ended(process)?,
                Event::Serves(process, in_time) => self.serves(process, in_time),
                Event::Asked(order, asker) => self.asked(order, asker),
                Event::Stop => self.stop(),
            }
        }
        self.fault.take().map_or(Ok(()), Err)
    }

    fn start(&mut self, at: usize) -> Result<(), Failure> {
        let events = self.events.clone();
        let tell = move |process| drop(events.send(Event::Ended(process)));
        let process = self.nodes[at].start(&self.program, &self.plan.cluster_id, tell)?;
        // The first time all wait for all, so that whoever is greeted finds a whole cluster.
        let awaited = if self.is_greeted {
            &self.nodes[at..=at]
        } else {
            &self.nodes[..]
        };
        let brokers = Vec::from_iter(awaited.iter().map(|node| i32::from(node.id)));
        self.starting += usize::from(!self.is_greeted);
        let (events, address) = (self.events.clone(), self.nodes[at].address.clone());
        thread::spawn(move || {
            let in_time = serves(&address, &brokers);
            drop(events.send(Event::Serves(process, in_time)));
        });
        Ok(())
    }

    fn serves(&mut self, process: u32, in_time: bool) {
        let mut nodes = self.nodes.iter_mut();
        // Of one that is about to end, nobody wants to know.
        if let Some(node) = nodes.find(|node| node.is(process) && !node.restarts) {
            let id = node.id;
            let outcome = match in_time {
                true => format!("node {id} serves clients at {}.", node.address),
                false => format!(
                    "node {id} is running, but does not serve clients yet. Check that a majority of the nodes is running, and see its log."
                ),
            };
            match node.asker.take() {
                Some(asker) => asker.tell(&Ok(outcome)),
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

    /// A process is over. One that was killed by an order was buried then.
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
            self.start_as_asked(at);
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
        if let Some(asker) = node.asker.take() {
            asker.tell(&Err(ended));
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
        for (_, asker) in requests {
            asker.tell(outcome);
        }
        has_requests
    }

    /// Starts a node that somebody waits for.
    fn start_as_asked(&mut self, at: usize) {
        if let Err(why) = self.start(at)
            && let Some(asker) = self.nodes[at].asker.take()
        {
            asker.tell(&Err(why.message));
        }
    }

    fn asked(&mut self, order: Order, asker: Asker) {
        let outcome = match order {
            Order::Addresses => Ok(self.addresses()),
            Order::Stop { node: None, .. } => {
                if !self.is_stopping {
                    self.stop();
                }
                return self.stop_requests.push((None, asker));
            }
            _ if self.is_stopping => Err("the cluster is being stopped.".to_owned()),
            Order::Add => match self.add() {
                Ok(at) => return self.respond_when_serving(at, asker),
                Err(why) => Err(why),
            },
            Order::Restart { node } => match self.restart(node) {
                Ok(at) => return self.respond_when_serving(at, asker),
                Err(why) => Err(why),
            },
            Order::Stop { node: Some(id), .. } => match self.stop_node(id) {
                Ok(()) => return self.stop_requests.push((Some(id), asker)),
                Err(why) => Err(why),
            },
            Order::Kill { node } => self.kill(node),
            Order::Pause { node } => self.pause(node),
            Order::Resume { node } => self.resume(node),
        };
        if let (Ok(done), false) = (&outcome, matches!(order, Order::Addresses)) {
            // Beside what the nodes say of it.
            exit::say(done);
        }
        asker.tell(&outcome);
    }

    /// Starts a node, unless its previous process has yet to exit, and responds once it serves clients.
    fn respond_when_serving(&mut self, at: usize, asker: Asker) {
        let node = &mut self.nodes[at];
        node.asker = Some(asker);
        if !node.restarts {
            self.start_as_asked(at);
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
        if node.asker.is_some() {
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
        if let Some(asker) = node.asker.take() {
            asker.tell(&Err(format!("node {id} was killed meanwhile.")));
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
        if node.asker.is_some() {
            return Err(format!("node {id} is being restarted already."));
        }
        if node.process.is_some() {
            node.stop()
                .map_err(|error| format!("node {id} cannot be stopped: {error}."))?;
            node.restarts = true;
        }
        Ok(at)
    }

    /// The operator asks once for a graceful stop, and twice for an end.
    fn stop(&mut self) {
        for node in &mut self.nodes {
            let told = match self.is_stopping {
                true => node.signal(Signal::KILL),
                false => node.stop(),
            };
            if let Err(error) = told {
                exit::say(format_args!("node {} cannot be stopped: {error}.", node.id));
            }
        }
        self.is_stopping = true;
    }
}

/// Waits until a node serves clients and lists all of `brokers` as live. Returns false after a timeout.
fn serves(address: &str, brokers: &[i32]) -> bool {
    let has_all = |live: Vec<i32>| brokers.iter().all(|id| live.contains(id));
    let until = Instant::now() + SERVES_WITHIN;
    loop {
        let client = Connection::open(address, &Default::default(), Duration::from_secs(1));
        if client.is_ok_and(|mut client| client.brokers().is_ok_and(has_all)) {
            return true;
        }
        if Instant::now() > until {
            return false;
        }
        thread::sleep(Duration::from_millis(20));
    }
}

/// This program as people called it, so that what they are shown works for them.
pub fn me() -> String {
    let name = std::env::args_os().next().unwrap_or_default();
    format::quoted(&name.to_string_lossy())
}

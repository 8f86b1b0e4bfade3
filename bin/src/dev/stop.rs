//! `trialog dev stop`: stops the `trialog dev` that was started in this directory, as Ctrl-C does, and waits until it has exited.

use std::sync::mpsc::Sender;

use rustix::process::{Signal, getpid, kill_process};
use trialog_cluster::dev_control::{self, Order, Peer, Responder};
use trialog_platform as platform;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::joined;

/// Stops the node or cluster of this directory. If there are several, `all` must be set.
pub fn run(all: bool) -> Result<(), Failure> {
    let peers = dev_control::connect_all();
    if peers.is_empty() {
        return Err(Failure::failed(format_args!(
            "no `trialog dev` is running in {}. Change to the directory where yours was started.",
            std::env::current_dir().unwrap_or_default().display()
        )));
    }
    if peers.len() > 1 && !all {
        let pids = Vec::from_iter(peers.iter().map(|peer| peer.pid.as_raw_nonzero()));
        return Err(Failure::failed(format_args!(
            "`trialog dev` is running {} times in this directory, as the processes {}. Pass --all, or stop one with `kill PID`.",
            pids.len(),
            joined(&pids)
        )));
    }
    // In parallel, because a process closes a control connection that stays idle.
    let stops = Vec::from_iter(
        peers
            .into_iter()
            .map(|peer| std::thread::spawn(move || stop(peer))),
    );
    let mut failures = Vec::new();
    for stop in stops {
        match stop.join().expect("the thread does not panic") {
            Ok(message) => exit::print(message)?,
            Err(message) => failures.push(message),
        }
    }
    match failures.is_empty() {
        true => Ok(()),
        false => Err(Failure::failed(failures.join(" "))),
    }
}

/// Lets `trialog dev stop` stop this process, which runs a single node. The requests go to `requests`, for [`respond`].
pub fn listen(requests: Sender<Responder>) {
    let signal = std::sync::Once::new();
    let listening = dev_control::listen_as_single_node(move |order, responder| {
        if matches!(order, Order::Stop { node: None, .. }) && requests.send(responder).is_ok() {
            // A second signal would interrupt the shutdown. A process may always signal itself.
            signal.call_once(|| {
                let _ = kill_process(getpid(), Signal::TERM);
            });
        }
    });
    if let Err(error) = listening {
        tracing::warn!("`trialog dev stop` cannot reach this node: {error}.");
    }
}

/// Reports the `result` of a node or cluster to the `trialog dev stop` commands that wait for it. `data` describes its directory.
pub fn respond(
    requests: impl IntoIterator<Item = Responder>,
    subject: &str,
    data: &str,
    result: &Result<(), Failure>,
) {
    let outcome = match result {
        Ok(()) => Ok(format!("Stopped the {subject}. Data: {data}.")),
        Err(failure) => Err(failure.message.clone()),
    };
    requests
        .into_iter()
        .for_each(|responder| responder.respond(&outcome));
}

fn stop(mut peer: Peer) -> dev_control::Outcome {
    let wait_for_exit = platform::current().watch_exit(peer.pid);
    let outcome = peer.request(Order::Stop { node: None, all: false }).map_err(|_| {
        format!(
            "process {} closed the connection without a response. If it still runs, stop it with `kill`.",
            peer.pid.as_raw_nonzero()
        )
    })?;
    // The locks on its directories and its control socket end with the process.
    wait_for_exit();
    outcome
}

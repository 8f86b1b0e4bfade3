//! `trialog chaos --test-api`: a cluster for one test, which arms faults and requests the verdict
//! over HTTP. The application runs inside that test.
//!
//! The process ends with its stdin, so it cannot outlive the test. Only stdout gets the token.

mod routes;
mod session;

use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};
use std::{io, thread};

use serde_json::json;
use tokio::sync::oneshot;
use trialog_chaos::Settings;
use trialog_chaos::plan::Plan;
use trialog_runs::saved_run::RunRecorder;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::signals;

use super::args::Args;
use super::instances::Owners;
use super::load::Load;
use super::relay::Relay;
use super::security::Security;
use super::sockets::{Change, Peer, SocketEvent};
use super::{save_authority, start_cluster};
use routes::{Call, Reply};
use session::Session;

const SUPERVISION_INTERVAL: Duration = Duration::from_millis(50);
/// A verdict takes at most this much longer than `--recovery`, while the cluster heals.
const HEALING_TIME_MAX: Duration = Duration::from_secs(300);

enum Event {
    Socket(SocketEvent),
    Call(Call, oneshot::Sender<Reply>),
    Stop,
}

impl From<SocketEvent> for Event {
    fn from(event: SocketEvent) -> Event {
        Event::Socket(event)
    }
}

/// Serves the test. The exit code is that of its verdict, or 2 if it has requested none.
pub fn run(args: &Args, plan: &Plan, settings: Settings) -> Result<(), Failure> {
    // The bound makes the application wait if the cluster falls behind.
    let (sender, events) = mpsc::sync_channel(64);
    let stops = sender.clone();
    let stop = move || drop(stops.send(Event::Stop));
    signals::on_stop(stop.clone())?;
    thread::spawn(move || {
        // A read error also ends the input.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        stop();
    });
    let security = Security::new(args)?;
    let seed = settings.seed;
    let timeout = Duration::from_nanos(settings.recovery.timeout) + HEALING_TIME_MAX;
    let (mut run, listeners, servers) = start_cluster(args, settings, 1)?;
    run.host_test();
    let endpoint = routes::serve(sender.clone(), timeout)
        .map_err(|error| Failure::failed(format_args!("cannot serve the test API: {error}")))?;
    let recorder = RunRecorder::create(&args.out, seed, args.record_payloads)?;
    let ca_file = security
        .authority()
        .map(|pem| save_authority(recorder.directory(), pem))
        .transpose()?;
    let load = Load::new(args);
    listeners.serve(&sender, &Owners::default(), load.link());
    let mut session = Session::new(args, plan, run, recorder);
    let greeting = json!({
        "bootstrap_servers": servers[0],
        "test_servers": servers[1],
        "ca_file": ca_file,
        "url": endpoint.url,
        "token": endpoint.token,
    });
    let served = exit::print(greeting)
        .and_then(|()| serve(&mut session, Relay::new(&security, load), &events));
    let verdict = session.end();
    served.and_then(|()| trialog_seeds::exit_with(verdict))
}

fn serve(
    session: &mut Session<'_>,
    mut relay: Relay<'_>,
    events: &Receiver<Event>,
) -> Result<(), Failure> {
    let mut supervised = Instant::now();
    loop {
        match relay.next_event(&mut session.run, events) {
            Some(Event::Socket(mut event)) => {
                // The test may still read its topics, and its clients must be able to close.
                if let Change::Opened { peer, .. } = &mut event.1
                    && session.has_verdict()
                {
                    *peer = Peer::Check;
                }
                relay.on_socket(&mut session.run, event)?;
            }
            Some(Event::Call(call, reply)) => session.on_call(call, reply),
            Some(Event::Stop) => return Ok(()),
            None => {}
        }
        if supervised.elapsed() >= SUPERVISION_INTERVAL {
            supervised = Instant::now();
            session.supervise(&mut relay);
        }
        relay.carry_out(&mut session.run, |_, _, _| {
            unreachable!("a test has no instances")
        });
    }
}

//! `trialog chaos`: runs the user's application against a simulated cluster with faults.
//!
//! Owns the sockets, processes, files and wall time of a run. The faults and the verdict come from `trialog_chaos`.

mod args;
mod driver;
mod instances;
mod processed;
mod procfs;
mod results;
mod settings;
mod sockets;

use std::sync::mpsc;
use std::time::{Instant, SystemTime};

use trialog_chaos::Run;
use trialog_net::platform;

use crate::exit::{self, Failure};
use crate::signals;
use crate::sim::saved_run::RunRecorder;
pub use args::Args;
use driver::{Driver, Event};
use instances::Instances;
use processed::ProcessedFile;
use sockets::Listeners;

/// Runs the command. The exit code is 1 for a finding, else 2 if the run was inconclusive.
pub fn run(args: &Args) -> Result<(), Failure> {
    if args.instances > 1 && platform::current().procfs().is_none() {
        return Err(Failure::usage(
            "--instances needs Linux's /proc to find the instance of each connection. Run one instance.",
        ));
    }
    let started = Instant::now();
    let settings = settings::of(args)?;
    let seed = settings.seed;
    let listeners = Listeners::bind(args.bind, args.port, settings.layout.brokers())?;
    let host = args.advertised_host();
    let addresses = Vec::from_iter(listeners.ports().map(|port| (host.clone(), port)));
    let wall_ms = SystemTime::UNIX_EPOCH
        .elapsed()
        .map_or(0, |elapsed| elapsed.as_millis() as i64);
    let mut run = Run::start(settings, &addresses, wall_ms).map_err(Failure::config)?;

    let host = if host.contains(':') {
        format!("[{host}]")
    } else {
        host
    };
    let servers = Vec::from_iter(listeners.ports().map(|port| format!("{host}:{port}"))).join(",");
    let processed = args
        .processed
        .as_deref()
        .map(ProcessedFile::open)
        .transpose()?;
    // The bound makes the application wait if the cluster falls behind.
    let (sender, events) = mpsc::sync_channel(64);
    let mut instances = Instances::new(args, &servers);
    listeners.serve(&sender, &instances.owners());
    signals::on_stop(move || drop(sender.send(Event::Interrupt)))?;
    instances.start_due()?;
    let mut recorder = RunRecorder::create(&args.out, seed, args.record_payloads)?;
    exit::say(format_args!(
        "seed {seed}, KAFKA_BOOTSTRAP_SERVERS={servers}"
    ));
    if args.command.is_empty() {
        exit::say("the faults begin with the first write or fetch; press Ctrl-C for the verdict");
    }

    let failure =
        Driver::new(args, &mut run, &mut recorder, instances, processed).drive(&events)?;
    let report = run.finish(failure);
    run.take_steps(|incarnation| recorder.record(incarnation));
    results::publish(&report, recorder, started.elapsed(), args.json)
}

//! `trialog chaos`: runs the user's application against a simulated cluster with faults.
//!
//! Owns the sockets, processes, files and wall time of a run. The faults and the verdict come from `trialog_chaos`.
#![forbid(unsafe_code)]

mod args;
mod capture;
mod check;
mod control;
mod cpu_meter;
mod dependencies;
mod driver;
mod feed;
mod feed_line;
mod instances;
mod junit;
mod link;
mod load;
mod outcome;
mod process_tree;
mod processed;
mod procfs;
mod query;
mod reaper;
mod relay;
mod replay;
mod results;
mod security;
mod seeds;
mod settings;
mod sharing;
mod shell;
mod shrink;
mod sockets;
mod test_api;
mod worker;
mod working_folder;

use std::collections::BTreeSet;
use std::path::{self, Path};
use std::sync::mpsc;
use std::time::{Duration, Instant, SystemTime};

use trialog_chaos::plan::Plan;
use trialog_chaos::{Run, Settings};
use trialog_platform as platform;
use trialog_runs::saved_run::RunRecorder;
use trialog_runs::source::unwritable;
use trialog_sim::Verdict;
use trialog_terminal::exit::Failure;
use trialog_terminal::{exit, signals};

pub use args::Args;
use check::Check;
use dependencies::Ports;
use driver::{Driver, Event};
use instances::{Access, Instances};
use load::Load;
use outcome::Outcome;
use processed::ProcessedFile;
use query::Query;
use relay::Relay;
use security::Security;
use seeds::Batch;
use sharing::Decoy;
use sockets::Listeners;
use worker::Workers;

/// Runs the command. The exit code is 1 for a finding, else 2 if the run was inconclusive.
pub fn run(args: &Args) -> Result<(), Failure> {
    if let Some(reach) = args.reaper {
        return reaper::run(reach, &args.command).map_err(Failure::failed);
    }
    let mut args = args.clone();
    if let Some(start) = &args.commands.start_command {
        args.command = ["sh", "-c", start].map(str::to_owned).into();
    } else if args.instances > 1 && platform::current().procfs().is_none() {
        return Err(Failure::usage(
            "--instances needs Linux's /proc to find the instance of each connection. Run one instance.",
        ));
    }
    // This finds a wrong path early, and leaves no earlier result behind.
    if let Some(path) = args.junit.as_ref().filter(|_| args.worker.is_none()) {
        junit::write_unfinished(path)?;
    }
    if args.test_api {
        // A test gets no random faults, and the same details of its own faults each time.
        args.seed.get_or_insert(1);
        let plan = Plan {
            kinds: Some(BTreeSet::new()),
            ..Plan::default()
        };
        return run_seed(&args, &plan, settings::of(&args, &plan)?);
    }
    if let Some(seed) = args.worker {
        return run_worker(args, seed);
    }
    let plan = settings::plan(&args)?;
    match Batch::of(&args, &plan) {
        Some(batch) => run_workers(&args, &batch),
        None => run_alone(args, &plan),
    }
}

fn run_alone(mut args: Args, plan: &Plan) -> Result<(), Failure> {
    let settings = settings::of(&args, plan)?;
    // An application that the user starts keeps its own folder.
    let _folder = if plan.is_isolated && !args.command.is_empty() {
        working_folder::validate(&args)?;
        exit::say("the plan is `isolated`, so the run has a temporary working folder");
        Some(working_folder::enter(&mut args)?)
    } else {
        None
    };
    run_seed(&args, plan, settings)
}

/// The first run of `--shrink` is a worker too, so that it leaves no state for the later ones.
fn run_workers(args: &Args, batch: &Batch) -> Result<(), Failure> {
    working_folder::validate(args)?;
    if args.shrink {
        shrink::validate(args)?;
    }
    let workers = Workers::new()?;
    let results = seeds::run(args, &workers, batch)?;
    let verdict = seeds::summarize(&results.outcomes, args, batch);
    if args.shrink && !results.is_interrupted {
        shrink::run(args, &workers, &results.outcomes)?;
    }
    verdict
}

fn run_worker(mut args: Args, seed: u64) -> Result<(), Failure> {
    worker::exit_with_parent();
    if let Some(folder) = args.trial.clone() {
        args.plan = Some(folder.join(replay::PLAN));
        args.out = folder;
    }
    args.seed = Some(seed);
    args.json = true;
    args.junit = None;
    args.memory = Some(load::memory(&args) / args.overlap.unwrap_or(1).max(1));
    let plan = settings::plan(&args)?;
    let settings = settings::of(&args, &plan)?;
    let _folder = working_folder::enter(&mut args)?;
    run_seed(&args, &plan, settings)
}

fn run_seed(args: &Args, plan: &Plan, settings: Settings) -> Result<(), Failure> {
    let started = Instant::now();
    // The bound makes the application wait if the cluster falls behind.
    let (sender, events) = mpsc::sync_channel(64);
    let interrupts = sender.clone();
    signals::on_stop(move || drop(interrupts.send(Event::Interrupt)))?;
    let security = Security::new(args)?;
    // Only its ports identify an instance that is no child process.
    let sets = if args.commands.start_command.is_some() {
        args.instances.into()
    } else {
        1
    };
    let (seed, request_timeout) = (settings.seed, test_api::timeout(&settings));
    let (mut run, listeners, mut servers) = start_cluster(args, settings, sets)?;
    let check_servers = servers.split_off(sets);
    // The user's commands reach each service itself, so their calls get no faults.
    let services = &args.dependencies.dependency;
    let mut environment = dependencies::environment(services);
    environment.push(("TRIALOG_SEED", seed.to_string()));
    let decoy = Decoy::around_reset(args, seed, || reset(args, &environment))?;
    let ports = Ports::bind(args)?;
    let processed = args
        .processed
        .as_deref()
        .map(ProcessedFile::open)
        .transpose()?;
    let queries = Query::all(args, &environment)?;
    let mut recorder = RunRecorder::create(&args.out, seed, args.record_payloads)?;
    let access = Access {
        seed,
        servers,
        ca_file: security
            .authority()
            .map(|pem| save_authority(recorder.directory(), pem))
            .transpose()?,
        dependencies: ports.addresses.clone(),
    };
    let check_access = args.check_command.as_ref().map(|_| Access {
        seed,
        servers: check_servers.clone(),
        ca_file: access.ca_file.clone(),
        dependencies: vec![services.clone()],
    });
    let check_environment =
        check_access.map_or(environment.clone(), |access| access.environment(1));
    let check = args.check_command.as_deref();
    let decoy = decoy.map(|decoy| decoy.with_environment(check_environment.clone()));
    let check = check.map(|text| Check::new(text, check_environment, args.record_payloads));
    let load = Load::new(args);
    let mut instances = Instances::new(args, &access);
    let capture = instances.capture.clone();
    listeners.serve(&sender, &instances.owners(), load.link());
    let proxy = ports.serve(&sender, &instances.owners())?;
    capture.observe(dependencies::mark_reporter(
        args,
        &sender,
        &instances.owners(),
    ));
    let begun = if args.test_api {
        run.host_test();
        test_api::serve(&sender, request_timeout, &access, &check_servers[0])
    } else {
        instances.start().map(|()| announce(args, &access))
    };
    let relay = Relay::new(&security, load).with_proxy(proxy);
    let mut driver = Driver::new(args, &mut run, instances, processed, queries, check, relay);
    // Without a verdict, the recordings have no index, and so no use.
    let discard = |recorder: &RunRecorder| _ = std::fs::remove_dir_all(recorder.directory());
    begun.inspect_err(|_| discard(&recorder))?;
    let Some(mut report) = driver.drive(&events, &mut recorder, decoy)? else {
        discard(&recorder);
        return trialog_seeds::exit_with(Verdict::Inconclusive);
    };
    report.command = capture::command_name(&args.command);
    report.transcript = args.record_payloads.then(|| capture.finish());
    if !args.test_api {
        return results::publish(&report, plan, recorder, started.elapsed(), args);
    }
    let (result, saved) = results::save(&report, plan, recorder, started.elapsed(), args);
    if let Err(failure) = saved {
        trialog_seeds::warn(failure.message);
    }
    Outcome::of(&result)
        .lines()
        .iter()
        .for_each(trialog_seeds::warn);
    driver.serve_test(&events, &result)?;
    trialog_seeds::exit_with(report.verdict())
}

fn announce(args: &Args, access: &Access) {
    exit::say(format_args!(
        "seed {}, KAFKA_BOOTSTRAP_SERVERS={}",
        access.seed, access.servers[0]
    ));
    if let Some(path) = &access.ca_file {
        exit::say(format_args!("TRIALOG_CA_FILE={path}"));
    }
    if args.command.is_empty() {
        for (variable, address) in dependencies::environment(&access.dependencies[0]) {
            exit::say(format_args!("{variable}={address}"));
        }
        exit::say("the faults begin with the first write or fetch; press Ctrl-C for the verdict");
    }
}

/// Binds so many sets of ports for the application, and one more for a check or a test. Also
/// returns the bootstrap servers of each set.
fn start_cluster(
    args: &Args,
    settings: Settings,
    sets: usize,
) -> Result<(Run, Listeners, Vec<String>), Failure> {
    let brokers = settings.layout.brokers();
    let has_check = settings.check.is_some() || args.test_api;
    let listeners = Listeners::bind(args.bind, args.port, brokers, sets, has_check)?;
    let host = args.advertised_host();
    let addresses = Vec::from_iter(
        listeners.ports()[0]
            .iter()
            .map(|port| (host.clone(), *port)),
    );
    let wall_ms = SystemTime::UNIX_EPOCH
        .elapsed()
        .map_or(0, |elapsed| elapsed.as_millis() as i64);
    let run = Run::start(settings, &addresses, wall_ms).map_err(Failure::config)?;

    let host = if host.contains(':') {
        format!("[{host}]")
    } else {
        host
    };
    let servers = listeners
        .ports()
        .iter()
        .map(|ports| Vec::from_iter(ports.iter().map(|port| format!("{host}:{port}"))).join(","));
    let servers = Vec::from_iter(servers);
    Ok((run, listeners, servers))
}

/// Runs `--reset-command` to its end.
fn reset(args: &Args, environment: &shell::Environment) -> Result<(), Failure> {
    let Some(text) = &args.reset_command else {
        return Ok(());
    };
    let mut command = shell::command(text, environment);
    let timeout = Duration::from_nanos(args.startup.nanos());
    let job = shell::Job::start("--reset-command", &mut command, usize::MAX, timeout);
    job.and_then(shell::Job::wait)
        .map(drop)
        .map_err(Failure::config)
}

/// Returns the absolute path, which a container can mount.
fn save_authority(directory: &Path, pem: &str) -> Result<String, Failure> {
    let file = directory.join("ca.pem");
    let saved = std::fs::write(&file, pem).and_then(|()| path::absolute(&file));
    Ok(saved
        .map_err(|error| unwritable(&file, &error))?
        .display()
        .to_string())
}

//! `trialog perf`: measures any cluster that speaks Kafka's protocol, with idempotent producers and a consumer group.
//!
//! It deletes only the topic and the group that it has created, under a random name.

mod args;
mod cpu;
mod feed;
mod fetcher;
mod histogram;
mod load;
mod payload;
mod phase;
mod producer;
mod report;

use std::sync::atomic::{AtomicBool, Ordering};

use trialog_client::member::Member;
use trialog_client::{Client, Error, admin, groups, partitions_of};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::plain;
use trialog_terminal::{profile, signals};
use trialog_wire::wire::create_topics_request::CreatableTopic;
use trialog_wire::wire::{ErrorCode, Str};

pub use self::args::Args;
use self::load::Load;
use self::phase::Extent;
use self::report::Report;

/// A controller writes at most 10,000 records for one request.
const PARTITIONS_PER_REQUEST: i32 = 5_000;

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Runs the measurement, and prints its results.
pub fn run(args: &Args) -> Result<(), Failure> {
    args.validate()?;
    let mut client = args.options.connect()?;
    signals::on_stop(|| INTERRUPTED.store(true, Ordering::Relaxed))?;
    let name = Str::from(format!("trialog-perf-{:016x}", rand::random::<u64>()));
    if let Some(topic) = &args.existing_topic {
        return measure_in_group(&mut client, args, topic, &name);
    }
    create_topic(&mut client, args, &name)?;
    let result = grow_topic(&mut client, args, &name)
        .and_then(|()| measure_in_group(&mut client, args, &name, &name));
    if !args.keep_topic
        && let Err(error) = admin::delete_topic(&mut client, &name)
    {
        report_leftover("topic", &name, &error);
    }
    result
}

fn check_interrupt() -> Result<(), Error> {
    match INTERRUPTED.load(Ordering::Relaxed) {
        true => Err(Error::fatal("interrupted")),
        false => Ok(()),
    }
}

fn create_topic(client: &mut Client, args: &Args, name: &Str) -> Result<(), Error> {
    exit::say(format_args!("creating topic {name}"));
    let topic = CreatableTopic {
        name: name.clone(),
        num_partitions: args.partitions.min(PARTITIONS_PER_REQUEST),
        replication_factor: args.replication_factor.unwrap_or(-1),
        ..Default::default()
    };
    match admin::create_topic(client, topic)? {
        true => Ok(()),
        false => Err(Error::fatal(format_args!("topic {name} already exists"))),
    }
}

fn grow_topic(client: &mut Client, args: &Args, name: &Str) -> Result<(), Failure> {
    let mut count = args.partitions.min(PARTITIONS_PER_REQUEST);
    loop {
        // A broker that is creating thousands of logs shows the change late.
        client.retry(|client| {
            check_interrupt()?;
            match client.find_topic(name)? {
                Some(topic) if topic.partitions.len() >= count as usize => Ok(()),
                _ => Err(Error::retriable(format_args!("topic {name} is incomplete"))),
            }
        })?;
        if count == args.partitions {
            return Ok(());
        }
        count = args
            .partitions
            .min(count.saturating_add(PARTITIONS_PER_REQUEST));
        admin::add_partitions(client, name, count)?;
    }
}

fn measure_in_group(
    client: &mut Client,
    args: &Args,
    topic: &Str,
    group: &Str,
) -> Result<(), Failure> {
    let metadata = client.topic(topic)?;
    if metadata.is_internal {
        return Err(Failure::failed(format_args!(
            "topic {} is internal. Choose another one.",
            plain(topic)
        )));
    }
    let first = metadata
        .partitions
        .first()
        .ok_or_else(|| Error::omitted("the topic's partitions"))?;
    let partitions = partitions_of(&metadata);
    if let Some(warning) = profile::warning() {
        exit::say(format_args!("this command is {warning}."));
    }
    let mut load = Load::connect(client, args, &partitions)?;
    let mut measure = |mut member: Option<&mut Member>| {
        if !args.read_only {
            // The first write to a partition is slower than the others, and may wait for its followers to start.
            load.run(Extent::OneBatchEach, None)?;
            if !args.warm_up.is_zero() {
                exit::say("warming up");
                load.run(args.extent(args.warm_up, None), member.as_deref_mut())?;
            }
        }
        exit::say("measuring");
        let outcome = load.run(args.extent(args.duration, args.size), member)?;
        let report = Report::new(
            topic,
            partitions.len(),
            first.replica_nodes.len(),
            args.rate,
            &outcome,
        );
        args.options.print(&report, Report::text)
    };
    if args.fetchers == 0 {
        return measure(None);
    }
    let mut member = Member::new(client.duplicate(), group, vec![topic.clone()]);
    let result = match member.join(&INTERRUPTED) {
        Ok(_) => measure(Some(&mut member)),
        Err(error) => Err(error.into()),
    };
    load.close();
    member.leave();
    match groups::delete(client, group) {
        Err(error) if error.code != ErrorCode::GROUP_ID_NOT_FOUND => {
            report_leftover("group", group, &error)
        }
        _ => {}
    }
    result
}

fn report_leftover(kind: &str, name: &Str, error: &Error) {
    exit::say(format_args!(
        "{}. Remove it with `trialog {kind} delete {name}`.",
        plain(&error.message)
    ));
}

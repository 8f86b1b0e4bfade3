//! `trialog consume --share`: prints records as a member of a share group. A record is accepted after it has been written to stdout.

use std::io::{self, BufWriter, Write};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use trialog_client::Client;
use trialog_client::share_member::{Delivery, ShareMember};
use trialog_wire::wire::{Str, batch};

use trialog_base::work::decoded::Batch;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::{joined, plain};
use trialog_terminal::signals;

use super::committed::Outcomes;
use super::{Args, STOP, check_stdout, is_due};

const RECORDS_PER_FETCH: u64 = 500;
/// How often the locks are renewed during a wait for a transaction. The shortest lock lasts a second.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(400);

/// Consumes until `--count` or a signal.
pub fn run(args: &Args, group: &Str) -> Result<(), Failure> {
    let mut client = args.options.connect()?;
    // A group would wait for a misspelled topic for ever.
    client.partitions(&args.topics, &[])?;
    signals::on_stop(|| STOP.store(true, Ordering::Relaxed))?;
    let mut member = ShareMember::new(client.duplicate(), group, args.topics.clone());
    let result = consume(args, &mut client, &mut member);
    member.leave();
    result
}

fn consume(args: &Args, client: &mut Client, member: &mut ShareMember) -> Result<(), Failure> {
    let mut out = BufWriter::with_capacity(64 << 10, io::stdout().lock());
    let (mut remaining, mut assignment) = (args.count.unwrap_or(u64::MAX), Vec::new());
    while remaining > 0 && !STOP.load(Ordering::Relaxed) {
        check_stdout()?;
        let mut deliveries = member.fetch(remaining.min(RECORDS_PER_FETCH) as i32)?;
        if assignment != member.assignment() {
            assignment = member.assignment().to_vec();
            exit::say(format_args!(
                "assigned partitions: {}",
                plain(&joined(&assignment))
            ));
        }
        let outcomes =
            (!args.read_uncommitted).then(|| await_outcomes(client, member, &deliveries));
        let outcomes = outcomes.transpose()?;
        // After a signal, some outcomes can be unknown. All records are then released.
        if outcomes.as_ref().and_then(Outcomes::awaited).is_none() {
            for delivery in &mut deliveries {
                delivery.processed_below =
                    print(args, &mut out, delivery, outcomes.as_ref(), &mut remaining)?;
            }
        }
        out.flush().map_err(|error| exit::unwritten(&error))?;
        if !deliveries.is_empty()
            && let Err(error) = member.acknowledge(&deliveries)
        {
            exit::say(format_args!(
                "some records may be delivered again: {}",
                plain(&error.message)
            ));
        }
    }
    Ok(())
}

/// Waits until the transactions of `deliveries` have ended, or until a signal. The member keeps its
/// locks meanwhile, because each release would use up one of a record's delivery attempts.
fn await_outcomes(
    client: &mut Client,
    member: &mut ShareMember,
    deliveries: &[Delivery],
) -> Result<Outcomes, Failure> {
    let mut outcomes = Outcomes::of(deliveries);
    let (mut renewed_at, mut is_reported) = (Instant::now(), false);
    while let Some(partition) = outcomes.awaited().filter(|_| !STOP.load(Ordering::Relaxed)) {
        if is_due(&mut renewed_at, RENEWAL_INTERVAL) {
            if !std::mem::replace(&mut is_reported, true) {
                exit::say(plain(&format!(
                    "waiting for an open transaction in {partition}."
                )));
            }
            // If the locks are lost, the acknowledgement fails too, and that is reported.
            let _ = member.renew(deliveries);
        }
        check_stdout()?;
        outcomes.poll(client)?;
    }
    Ok(outcomes)
}

/// Prints up to `remaining` acquired records, and returns the first offset that it has not reached.
/// With `outcomes`, it skips the records of aborted transactions.
fn print(
    args: &Args,
    out: &mut impl Write,
    delivery: &Delivery,
    outcomes: Option<&Outcomes>,
    remaining: &mut u64,
) -> Result<i64, Failure> {
    let corrupt = |cause: String| {
        Failure::failed(plain(&format!(
            "cannot read a batch of {}: {cause}.",
            delivery.partition
        )))
    };
    for view in batch::batches(&delivery.batches) {
        let view = view.map_err(|error| corrupt(format!("{error:?}")))?;
        let is_visible = outcomes.map_or(!view.header.is_control(), |outcomes| {
            outcomes.is_visible(&delivery.partition, &view)
        });
        for record in Batch::open(&view)
            .map_err(corrupt)?
            .records()
            .take_while(|_| is_visible)
        {
            let record = record.map_err(corrupt)?;
            if *remaining == 0 {
                return Ok(record.offset);
            }
            if delivery
                .acquired
                .iter()
                .any(|range| (range.first_offset..=range.last_offset).contains(&record.offset))
            {
                args.write(out, &delivery.partition, &record)?;
                *remaining -= 1;
            }
        }
    }
    Ok(i64::MAX)
}

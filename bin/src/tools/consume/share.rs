//! `trialog consume --share`: prints records as a member of a share group. A record is accepted after it has been written to stdout.

use std::io::{self, BufWriter, Write};
use std::sync::atomic::Ordering;

use trialog_client::share_member::{Delivery, ShareMember};
use trialog_core::wire::{Str, batch};

use trialog_core::work::decoded::Batch;

use super::{Args, STOP, check_stdout};
use crate::exit::{self, Failure};
use crate::output::{joined, plain};
use crate::signals;

const RECORDS_PER_FETCH: u64 = 500;

/// Consumes until `--count` or a signal.
pub fn run(args: &Args, group: &Str) -> Result<(), Failure> {
    let mut client = args.options.connect()?;
    // A group would wait for a misspelled topic for ever.
    client.partitions(&args.topics, &[])?;
    signals::on_stop(|| STOP.store(true, Ordering::Relaxed))?;
    let mut member = ShareMember::new(client, group, args.topics.clone());
    let result = consume(args, &mut member);
    member.leave();
    result
}

fn consume(args: &Args, member: &mut ShareMember) -> Result<(), Failure> {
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
        for delivery in &mut deliveries {
            delivery.processed_below = print(args, &mut out, delivery, &mut remaining)?;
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

/// Prints up to `remaining` acquired records, and returns the first offset that it has not reached.
fn print(
    args: &Args,
    out: &mut impl Write,
    delivery: &Delivery,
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
        for record in Batch::open(&view)
            .map_err(corrupt)?
            .records()
            .filter(|_| !view.header.is_control())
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

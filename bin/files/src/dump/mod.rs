//! `trialog dump`: prints and verifies the files of a stopped node, whether Trialog or Apache Kafka wrote them.
//!
//! Never writes or locks a file. All bytes are untrusted, and segments are streamed.

mod decode;
pub(crate) mod evidence;
mod fields;
pub(crate) mod files;
mod indexes;
pub(crate) mod journal;
pub(crate) mod log_dir;
pub(crate) mod node;
mod print;
pub(crate) mod segment;
mod value;
pub(crate) mod verify;

use std::path::{Path, PathBuf};

use trialog_terminal::exit::{self, Failure};

use decode::Decoder;
use value::Output;

/// The arguments of `trialog dump`.
#[derive(clap::Args)]
pub struct Args {
    /// A log directory, a partition directory, or a .log, .checkpoint, .index, .timeindex, .txnindex or .snapshot file.
    #[arg(required = true, value_name = "PATH")]
    paths: Vec<PathBuf>,
    /// Check the checksums, offsets, epochs, indexes and checkpoints of a log directory or partition, and print each fault.
    #[arg(long, conflicts_with_all = ["batches", "from", "to", "decoder"])]
    verify: bool,
    /// Print the headers of batches, without their records.
    #[arg(long)]
    batches: bool,
    /// Skip the records before this offset.
    #[arg(long, value_name = "OFFSET")]
    from: Option<i64>,
    /// Skip the records after this offset.
    #[arg(long, value_name = "OFFSET")]
    to: Option<i64>,
    /// Decode the records of a segment that was copied out of its directory. Default: by the name of the directory.
    #[arg(long)]
    decoder: Option<Decoder>,
    /// Where the node's `trialog.journal.dir` is now, as in a mounted snapshot. Default: where it was at the last start.
    #[arg(long, value_name = "DIR")]
    journal_dir: Option<PathBuf>,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

/// Prints or verifies the files.
pub fn run(args: &Args) -> Result<(), Failure> {
    for path in &args.paths {
        let real = path
            .canonicalize()
            .map_err(|error| files::unreadable(path, &error))?;
        let Some(dir) = log_dir::running_node(&real) else {
            continue;
        };
        let message = format!("a running node holds the lock of {}", dir.display());
        if args.verify {
            let message = format!("{message}, so its files are incomplete. Stop it first.");
            return Err(Failure { code: 2, message });
        }
        exit::say(format_args!("{message}. The last batch may be incomplete."));
    }
    let mut output = Output::new(args.json);
    let result = match args.verify {
        true => verify::run(&args.paths, args.journal_dir.as_deref(), &mut output),
        false => print::run(args, &mut output),
    };
    output.flush().and(result)
}

fn not_a_log(path: &Path) -> Failure {
    Failure::usage(format_args!(
        "{path:?} is not a log directory or a partition directory. Name one of `log.dirs`, or a directory in it."
    ))
}

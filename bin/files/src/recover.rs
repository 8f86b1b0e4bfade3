//! `trialog recover`: gives a cluster that has lost its metadata quorum a new one, whose only voter is this stopped node.
//!
//! It changes only `__cluster_metadata-0`, in one rename, and deletes nothing. `--join` prepares the other nodes for the new quorum.
//! `--partitions` instead recovers the node's damaged partitions.

pub mod corrupt_metadata;
pub(crate) mod files;
pub mod lost_metadata;
mod partitions;
mod plan;

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use trialog_base::config::Config;
use trialog_client::properties::Override;
use trialog_terminal::exit::{self, Failure};
use trialog_wire::ids::Uuid;

use crate::meta_properties;
use crate::meta_properties::META_PROPERTIES;
use crate::metadata_log::{self, METADATA_LOG};
use crate::properties::Properties;

/// The arguments of `trialog recover`.
#[derive(clap::Args)]
pub struct Args {
    /// The node's configuration file, in the format of Kafka's server.properties. Optional if KAFKA_* variables configure the node.
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Take the metadata from another stopped node, such as a broker. DIR has a copy of its meta.properties and __cluster_metadata-0.
    /// With --partitions: also read the journal of DIR, a former log directory of this node, or another broker's __remote_log_metadata in it.
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    /// Prepare this node to rejoin a quorum that was recovered on another node: set its metadata log aside. Its partitions stay.
    #[arg(long, conflicts_with_all = ["from", "ignore_running"])]
    join: bool,
    /// Recover this node's damaged partitions instead of the quorum: keep their remaining records, and list the lost offsets.
    #[arg(long, conflicts_with = "join")]
    partitions: bool,
    /// With --partitions: also recover this partition (such as orders-0) or topic, whose other replicas are lost for good. Repeatable.
    #[arg(long, value_name = "NAME", requires = "partitions")]
    last_replica: Vec<String>,
    /// Show what would happen, and change nothing. For the quorum, also show how new this copy of the metadata is.
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(short, long)]
    yes: bool,
    /// Continue although another node's address accepts connections, because a proxy or another program listens there.
    #[arg(long)]
    ignore_running: bool,
    /// Override a property of the file or the environment. Repeatable.
    #[arg(short = 'X', long = "override", value_name = "NAME=VALUE")]
    overrides: Vec<Override>,
}

/// Runs `trialog recover`.
pub fn run(args: &Args) -> Result<(), Failure> {
    let config = Properties::gather(args.config.as_deref(), &args.overrides)?.check()?;
    let dir = Path::new(&config.log_dirs()[config.metadata_log_dir()]);
    if !meta_properties::is_formatted(dir) {
        return Err(Failure::config(format_args!(
            "{} is not formatted. Recover on a node that kept its disk. A new disk needs `trialog format` with the cluster's id first.",
            dir.display()
        )));
    }
    let formatted = config
        .log_dirs()
        .iter()
        .map(Path::new)
        .filter(|dir| meta_properties::is_formatted(dir));
    let _locks = formatted.map(files::lock).collect::<Result<Vec<_>, _>>()?;
    let journal_dir = config.journal_dir().map(Path::new);
    let _journal_lock = journal_dir.map(files::lock_for_reading).transpose()?;
    let id = config.node_id();
    if let Some(owner) =
        meta_properties::meta_property(dir, "node.id").filter(|owner| *owner != id.to_string())
    {
        return Err(Failure::config(format_args!(
            "{} belongs to node {owner}, but this is node {id}. Correct node.id or log.dirs.",
            dir.display()
        )));
    }
    if args.partitions {
        partitions::run(args, &config, dir)
    } else if args.join {
        join(args, &config, dir)
    } else {
        recover(args, &config, dir)
    }
}

/// Makes this node the only voter. `dir` is the log directory of its metadata log.
fn recover(args: &Args, config: &Config, dir: &Path) -> Result<(), Failure> {
    let source = args.from.as_deref().unwrap_or(dir);
    let _lock = args
        .from
        .as_deref()
        .map(|from| open_source(from, dir))
        .transpose()?;
    let (copy, warnings) = metadata_log::read(source).map_err(|why| {
        Failure::failed(format_args!(
            "cannot recover from {}: {why}. Recover on another node, or pass another node's copy with --from.",
            source.join(METADATA_LOG).display()
        ))
    })?;
    exit::print(plan::describe_copy(source, &copy, &warnings))?;
    if !config.roles().controller {
        let advice = format!(
            "A broker cannot vote. To recover from its metadata, copy {META_PROPERTIES} and {METADATA_LOG} into a new directory on a formatted controller, and run `trialog recover --from DIR` there."
        );
        return match args.dry_run {
            true => exit::print(format_args!("\n{advice}")),
            false => Err(Failure::failed(format_args!(
                "nothing was changed. {advice}"
            ))),
        };
    }
    let now_ms = now_ms();
    let backup = files::backup_path(dir, now_ms);
    exit::print(plan::describe_recovery(config, &copy, &backup))?;
    if args.dry_run {
        return Ok(());
    }
    if !args.ignore_running {
        plan::require_stopped_nodes(config, &copy)?;
    }
    let next_steps = plan::next_steps(config, &copy);
    let new_files = copy
        .into_files(
            config,
            directory_id(dir)?,
            metadata_log::greatest_position(dir),
            now_ms,
        )
        .map_err(|why| Failure::failed(format_args!("cannot recover: {why}.")))?;
    confirm(args)?;
    files::install(dir, &new_files, &backup)?;
    exit::print(next_steps)
}

/// Checks that `from` is a log directory of the same cluster as `dir`, and locks it.
fn open_source(from: &Path, dir: &Path) -> Result<Option<std::fs::File>, Failure> {
    let Some(cluster) = meta_properties::cluster_of(from) else {
        return Err(Failure::usage(format_args!(
            "--from needs a directory with the {META_PROPERTIES} and {METADATA_LOG} of another node, but {} has no {META_PROPERTIES} with a cluster id.",
            from.display()
        )));
    };
    if meta_properties::cluster_of(dir).as_ref() != Some(&cluster) {
        return Err(Failure::failed(format_args!(
            "{} belongs to cluster {cluster}, but this node does not. Format an empty log directory with `-t {cluster}` first.",
            from.display()
        )));
    }
    files::lock_for_reading(from)
}

/// Sets this node's metadata log aside, so that it fetches that of the recovered quorum.
fn join(args: &Args, config: &Config, dir: &Path) -> Result<(), Failure> {
    let id = config.node_id();
    if matches!(config.voters(), [only] if only.id == id) {
        return Err(Failure::config(format_args!(
            "controller.quorum.voters names only node {id}, so it has no other quorum to join. List the recovered controller there."
        )));
    }
    if !dir.join(METADATA_LOG).exists() {
        return exit::print(format_args!(
            "Node {id} has no metadata log, so it can join. Start it."
        ));
    }
    match metadata_log::read(dir) {
        Ok((copy, warnings)) => exit::print(plan::describe_copy(dir, &copy, &warnings))?,
        Err(why) => exit::print(format_args!(
            "The metadata log of node {id} is unusable: {why}."
        ))?,
    }
    let backup = files::backup_path(dir, now_ms());
    exit::print(plan::describe_join(id, &backup))?;
    if args.dry_run {
        return Ok(());
    }
    confirm(args)?;
    files::set_aside(dir, &backup)?;
    let voter = match config.roles().controller {
        true => format!(" Then run `trialog cluster add-controller {id}` to make it a voter."),
        false => String::new(),
    };
    exit::print(format_args!("\nNode {id} can join. Start it.{voter}"))
}

fn directory_id(dir: &Path) -> Result<Uuid, Failure> {
    let id = meta_properties::meta_property(dir, "directory.id").and_then(|id| id.parse().ok());
    id.ok_or_else(|| {
        Failure::config(format_args!(
            "{} has no valid directory.id. Add one from `trialog random-uuid`.",
            dir.join(META_PROPERTIES).display()
        ))
    })
}

fn confirm(args: &Args) -> Result<(), Failure> {
    if args.yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        return Err(Failure::usage(
            "nothing was changed. Pass --yes to continue without a terminal.",
        ));
    }
    let mut reply = String::new();
    let prompted = io::stderr().write_all(b"\nContinue? [y/N] ");
    prompted
        .and_then(|()| io::stdin().read_line(&mut reply))
        .map_err(Failure::failed)?;
    match reply.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::failed("nothing was changed.")),
    }
}

fn now_ms() -> i64 {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}

//! `trialog recover --partitions`: accepts that a stopped node's last replicas have lost records.
//!
//! A partition is damaged if `trialog dump --verify` finds a fault in it. `salvage` plans its new
//! segments, and `replace` exchanges its directory in one rename. The next start rebuilds the
//! indexes and the producer state. Journal files and other partitions are never changed, so an
//! interruption leaves each partition either recovered or offline as before.

mod journals;
mod peers;
mod remote;
mod replace;
mod report;
mod salvage;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use trialog_base::config::{Config, LogConfig, tiering};
use trialog_client::address;
use trialog_format::recovery::MetadataCopy;
use trialog_log::format::LogKey;
use trialog_log::format::names::{parse_log_name, parse_topic_marker};
use trialog_metadata::Resource;
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::counted;
use trialog_wire::ids::Uuid;

use super::files;
use super::{Args, confirm, directory_id, lost_metadata, now_ms, open_source, plan};
use crate::dump::files::{Listing, topic_id, unreadable};
use crate::dump::log_dir::LogDir;
use crate::dump::node;
use crate::dump::verify::{self, Kind};
use crate::meta_properties;
use crate::metadata_log::{self, METADATA_LOG};
use journals::Journals;
use remote::{Listings, Remote};
pub use replace::prepare;
use salvage::Salvage;

/// A partition that the node would not open, or not serve completely.
struct Damaged {
    /// Its directory, which may be missing.
    path: PathBuf,
    name: String,
    key: LogKey,
    /// The first fault.
    cause: String,
    replicas: Replicas,
    /// The partition of the remote metadata that the plan needs, but that the node lacks.
    missing_listing: Option<String>,
    salvage: Salvage,
}

/// The other replicas of a partition, by the node's copy of the metadata.
enum Replicas {
    None,
    Others {
        all: Vec<i32>,
        in_sync: Vec<i32>,
    },
    /// That copy is damaged, or lacks the partition.
    Unknown,
}

/// The files of the stopped node.
struct Survey<'a> {
    config: &'a Config,
    /// The configured log directories.
    dirs: Vec<LogDir>,
    /// Those and the directory of `--from`.
    sources: Vec<LogDir>,
    metadata: Option<MetadataCopy>,
    /// The first corruption in the metadata log. `metadata` is then outdated.
    metadata_fault: Option<String>,
    is_single_node: bool,
}

/// `metadata_dir` is the log directory of the metadata log. The caller holds all locks.
pub fn run(args: &Args, config: &Config, metadata_dir: &Path) -> Result<(), Failure> {
    let from = args.from.as_deref();
    let _lock = from
        .map(|from| open_source(from, metadata_dir))
        .transpose()?;
    lost_metadata::check(config)?;
    let survey = Survey::read(config, metadata_dir, from)?;
    if !args.dry_run {
        survey
            .dirs
            .iter()
            .try_for_each(replace::finish_interrupted)?;
    }
    let metadata_fault = survey.metadata_fault.clone();
    let rebuilds_metadata = metadata_fault.is_some() && survey.is_single_node;
    let damaged = survey.damaged()?;
    let (accepted, left): (Vec<_>, Vec<_>) = damaged.iter().partition(|log| log.is_accepted(args));
    if let Some(cause) = &metadata_fault {
        exit::print(report::metadata(cause, rebuilds_metadata))?;
    } else if damaged.is_empty() {
        return exit::print("No partition is damaged. Nothing was changed.");
    }
    exit::print(report::plan(&accepted, &left, survey.is_single_node))?;
    if args.dry_run {
        return Ok(());
    }
    if !accepted.is_empty() || rebuilds_metadata {
        if !args.ignore_running {
            survey.require_stopped_replicas(&accepted)?;
        }
        confirm(args)?;
        let now_ms = now_ms();
        survey.dirs.iter().try_for_each(replace::prepare)?;
        for log in &accepted {
            replace::replace(log, &report::partition(log), now_ms)?;
        }
        if let Some(copy) = survey.metadata.filter(|_| rebuilds_metadata) {
            rebuild_metadata(config, metadata_dir, copy, now_ms)?;
        }
        exit::print(report::next_steps(&accepted, now_ms))?;
    }
    match left.len() + usize::from(metadata_fault.is_some() && !rebuilds_metadata) {
        0 => Ok(()),
        count => Err(Failure::failed(format_args!(
            "{} not recovered, because other nodes may have the records.",
            counted(count, "log") + if count == 1 { " was" } else { " were" }
        ))),
    }
}

/// As in the recovery of a quorum, the offsets, epochs and producer ids jump past the lost ones.
fn rebuild_metadata(
    config: &Config,
    dir: &Path,
    copy: MetadataCopy,
    now_ms: i64,
) -> Result<(), Failure> {
    let used = metadata_log::greatest_position(dir);
    let new_files = copy
        .into_files(config, directory_id(dir)?, used, now_ms)
        .map_err(|why| Failure::failed(format_args!("cannot recover the metadata: {why}.")))?;
    files::install(dir, &new_files, &files::backup_path(dir, now_ms))
}

impl Damaged {
    /// A replica with filled holes would pass for complete, and could later lead in the place of one
    /// that has those records. So only the last replica may lose any. Filled holes would also hide
    /// remote records.
    fn is_accepted(&self, args: &Args) -> bool {
        let topic = self.name.rsplit_once('-').map_or("", |(topic, _)| topic);
        (matches!(self.replicas, Replicas::None) && self.missing_listing.is_none())
            || self.salvage.is_lossless()
            || (args.last_replica.iter()).any(|name| *name == self.name || name == topic)
    }
}

impl<'a> Survey<'a> {
    fn read(
        config: &'a Config,
        metadata_dir: &Path,
        from: Option<&Path>,
    ) -> Result<Survey<'a>, Failure> {
        let read = |path: &Path, journal_dir| match Listing::read(path) {
            Ok(listing) => Ok(LogDir::read(listing, journal_dir)),
            Err(error) => Err(unreadable(path, &error)),
        };
        let paths = config.log_dirs().iter().map(Path::new);
        // Its partitions and its journal would count as lost.
        if let Some(missing) = paths
            .clone()
            .find(|path| !meta_properties::is_formatted(path))
        {
            return Err(Failure::config(format_args!(
                "the log directory {} is missing or not formatted. Mount its disk. If it is lost, remove it from log.dirs.",
                missing.display()
            )));
        }
        let journal_dir = config.journal_dir().map(Path::new);
        let dirs = paths
            .map(|path| read(path, journal_dir))
            .collect::<Result<Vec<_>, _>>()?;
        let mut sources = dirs.clone();
        sources.extend(from.map(|path| read(path, None)).transpose()?);
        let mut journals = sources.iter().flat_map(|dir| {
            let defects = dir.journal.unreadable.iter();
            defects.map(|defect| format!("{}/{defect}", dir.listing.path.display()))
        });
        if let Some(defect) = journals.next() {
            return Err(cannot_read(&defect));
        }
        let metadata = metadata_log::read(metadata_dir).ok().map(|(copy, _)| copy);
        let is_single_node = (metadata.as_ref())
            .is_some_and(|copy| peers::is_single_node(config, metadata_dir, copy));
        Ok(Survey {
            config,
            metadata_fault: metadata_fault(metadata_dir, &dirs),
            dirs,
            sources,
            metadata,
            is_single_node,
        })
    }

    fn damaged(&self) -> Result<Vec<Damaged>, Failure> {
        let mut found = Vec::new();
        for dir in &self.dirs {
            for name in dir.directories().filter(|name| *name != METADATA_LOG) {
                if parse_log_name(name).is_some() {
                    let path = dir.listing.path.join(name);
                    let log = Listing::read(&path).map_err(|error| unreadable(&path, &error))?;
                    found.extend(self.check(&log, dir)?.map(|fault| (log, dir, fault)));
                }
            }
            let image = self.metadata.as_ref().map(|copy| &copy.image);
            for node::Vanished { path, key } in node::vanished(dir, &self.dirs, image) {
                if found.iter().any(|(log, ..)| log.path == path) {
                    continue;
                }
                let names = BTreeSet::new();
                let cause = "its directory is missing".to_owned();
                found.push((Listing { path, names }, dir, (key, cause)));
            }
        }
        let keys = found.iter().map(|(.., (key, _))| *key).collect();
        let journals = Journals::read(&self.sources, &keys)?;
        let mut listings = Listings::default();
        let damaged = found.into_iter().map(|(log, dir, (key, cause))| {
            let is_tiered = self.topic_has(key.0, |topic| tiering::is_enabled(self.config, topic));
            let remote = match self.metadata.as_ref().filter(|_| is_tiered) {
                Some(copy) => listings.of(key, &copy.image, &self.sources)?,
                None => Remote::None,
            };
            let (listing, missing_listing) = match remote {
                Remote::None => (None, None),
                Remote::Listed(listing) => (Some(listing), None),
                Remote::Elsewhere(name) => (None, Some(name)),
            };
            let input = salvage::Input {
                key,
                log: &log,
                dir,
                journaled: journals.of(key),
                has_lost_journal: node::lost_journal(&log, dir, &self.sources).is_some(),
                is_compacted: self.is_compacted(key.0),
                remote: listing,
            };
            Ok(Damaged {
                salvage: Salvage::plan(&input).map_err(|error| unreadable(&log.path, &error))?,
                name: crate::dump::files::name(&log.path).to_owned(),
                replicas: self.replicas(key),
                missing_listing,
                path: log.path,
                key,
                cause,
            })
        });
        damaged.collect()
    }

    /// The identity of a log and its first fault, if it is damaged.
    fn check(&self, log: &Listing, dir: &LogDir) -> Result<Option<(LogKey, String)>, Failure> {
        let mut faults = verify::faults(log, dir, &self.dirs);
        if let Some(cause) = faults.get(&Kind::Unreadable) {
            return Err(cannot_read(cause));
        }
        // Without any topic id, the node sets the directory aside.
        let Some(key) = self.identify(log) else {
            return Ok(None);
        };
        if self.is_compacted(key.0) {
            faults.remove(&Kind::Damage);
        }
        let kinds = [Kind::Corruption, Kind::Damage, Kind::Index];
        let cause = kinds.iter().find_map(|kind| faults.remove(kind));
        Ok(cause.map(|cause| (key, cause)))
    }

    fn identify(&self, log: &Listing) -> Option<LogKey> {
        let (topic, index) = parse_log_name(crate::dump::files::name(&log.path))?;
        let marked = log.names.iter().find_map(|name| parse_topic_marker(name));
        let named = || self.metadata.as_ref()?.image.topics.id(&topic);
        Some((
            marked.or_else(|| topic_id(&log.path)).or_else(named)?,
            index,
        ))
    }

    fn is_compacted(&self, topic_id: Uuid) -> bool {
        self.topic_has(topic_id, |topic| {
            LogConfig::resolve(self.config, topic).compact
        })
    }

    /// Whether the metadata knows the topic, and its configuration has the `setting`.
    fn topic_has(
        &self,
        topic_id: Uuid,
        setting: impl Fn(&BTreeMap<String, String>) -> bool,
    ) -> bool {
        let Some(image) = self.metadata.as_ref().map(|copy| &copy.image) else {
            return false;
        };
        let topic = image.topics.by_id(topic_id);
        topic.is_some_and(|topic| setting(image.config(&Resource::topic(topic.name.clone()))))
    }

    fn replicas(&self, (topic_id, index): LogKey) -> Replicas {
        let id = self.config.node_id();
        let metadata = self.metadata.as_ref();
        match metadata.and_then(|copy| copy.image.topics.partition(topic_id, index.0)) {
            _ if self.is_single_node => Replicas::None,
            // The lost metadata may have added replicas.
            Some(state) if state.replicas == [id] && self.metadata_fault.is_some() => {
                Replicas::Unknown
            }
            Some(state) if state.replicas == [id] => Replicas::None,
            Some(state) => {
                let all = Vec::from_iter(state.replicas.iter().copied().filter(|at| *at != id));
                let mut in_sync = all.clone();
                in_sync.retain(|other| state.isr.contains(other) || state.elr.contains(other));
                Replicas::Others { all, in_sync }
            }
            None => Replicas::Unknown,
        }
    }

    /// Fails if a broker runs that has another replica of a partition in `--last-replica`.
    fn require_stopped_replicas(&self, accepted: &[&Damaged]) -> Result<(), Failure> {
        let lossy = accepted.iter().filter(|log| !log.salvage.is_lossless());
        let brokers = self
            .metadata
            .iter()
            .flat_map(|copy| copy.image.brokers.keys());
        let brokers = Vec::from_iter(brokers.copied().filter(|id| *id != self.config.node_id()));
        let others = lossy.flat_map(|log| match &log.replicas {
            Replicas::Others { all, .. } => all.as_slice(),
            Replicas::Unknown => &brokers,
            Replicas::None => &[],
        });
        let running = BTreeSet::from_iter(others).into_iter().find(|id| {
            let broker = (self.metadata.as_ref()).and_then(|copy| copy.image.brokers.get(id));
            let endpoint = broker.and_then(|broker| broker.end_points.first());
            endpoint.is_some_and(|at| plan::accepts_connections(&address(&at.host, at.port)))
        });
        running.map_or(Ok(()), |id| {
            Err(Failure::failed(format_args!(
                "nothing was changed, because broker {id} is running, and has a replica that may hold the lost records. Start this node to replicate them. If that replica is useless too, stop its broker and move its directory away first. If the address belongs to a proxy or another program, pass --ignore-running."
            )))
        })
    }
}

fn metadata_fault(metadata_dir: &Path, dirs: &[LogDir]) -> Option<String> {
    let dir = dirs.iter().find(|dir| dir.listing.path == metadata_dir)?;
    let log = Listing::read(&metadata_dir.join(METADATA_LOG)).ok()?;
    verify::faults(&log, dir, dirs).remove(&Kind::Corruption)
}

fn cannot_read(cause: &str) -> Failure {
    Failure::failed(format_args!(
        "nothing was changed, because a file cannot be read: {cause}. Check the permissions and the release. Copy the files of a failing disk to a good one first."
    ))
}

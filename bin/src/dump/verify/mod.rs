//! `trialog dump --verify`: checks a log directory or a partition, and reports every fault.

mod evidence;
mod indexes;
mod partition;
mod report;
mod sequence;
mod snapshot;

use std::path::PathBuf;

use trialog_core::log::format::checkpoint::{META_PROPERTIES, decode_meta_properties};
use trialog_core::log::format::names::parse_log_name;
use trialog_core::quorum::checkpoint::BOOTSTRAP_FILE_NAME;

use super::files::{self, Listing, unreadable};
use super::log_dir::LogDir;
use super::not_a_log;
use super::value::Output;
use crate::exit::Failure;
use report::{Kind, Report};

pub fn run(paths: &[PathBuf], output: &mut Output) -> Result<(), Failure> {
    let mut report = Report::new(output);
    for path in paths {
        if !path.is_dir() {
            return Err(not_a_log(path));
        }
        let listing = Listing::read(path).map_err(|error| unreadable(path, &error))?;
        if LogDir::exists_at(path) {
            log_directory(&LogDir::read(listing), &mut report);
        } else if listing.is_partition() {
            let parent = LogDir::of_partition(path);
            parent.iter().for_each(|dir| shared_files(dir, &mut report));
            partition::verify(&listing, parent.as_ref(), &mut report);
        } else {
            return Err(not_a_log(path));
        }
    }
    report.finish()
}

fn log_directory(dir: &LogDir, report: &mut Report<'_>) {
    let meta = dir.listing.path.join(META_PROPERTIES);
    match files::read(&meta).map(|content| decode_meta_properties(&content)) {
        Ok(Ok(_)) => {}
        Ok(Err(cause)) => report.fault(Kind::Corruption, &meta, 0, &cause),
        Err(error) => report.unreadable(&meta, 0, &error),
    }
    shared_files(dir, report);
    if dir.listing.names.contains(BOOTSTRAP_FILE_NAME) {
        snapshot::verify(&dir.listing.path.join(BOOTSTRAP_FILE_NAME), report);
    }
    for name in dir.directories() {
        let path = dir.listing.path.join(name);
        if parse_log_name(name).is_none() {
            report.note(&path, "skipped, because the node does not serve it");
            continue;
        }
        match Listing::read(&path) {
            Ok(listing) => partition::verify(&listing, Some(dir), report),
            Err(error) => report.unreadable(&path, 0, &error),
        }
    }
}

fn shared_files(dir: &LogDir, report: &mut Report<'_>) {
    for defect in &dir.journal.defects {
        report.fault(Kind::Corruption, &dir.listing.path, 0, defect);
    }
    for (name, position, cause) in &dir.defects {
        report.fault(
            Kind::Checkpoint,
            &dir.listing.path.join(name),
            *position,
            cause,
        );
    }
}

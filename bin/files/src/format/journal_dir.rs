//! Checks and creates `trialog.journal.dir`. The node itself creates its folders there.

use std::path::{Path, PathBuf};

use trialog_base::config::Config;
use trialog_terminal::exit::Failure;

use super::make_directory;

/// The directory for a start. That never creates it, because its volume may not be mounted.
pub fn require(config: &Config) -> Result<Option<&Path>, Failure> {
    let dir = configured(config)?;
    if let Some(dir) = dir
        && let Err(error) = dir.read_dir()
    {
        return Err(Failure::failed(format_args!(
            "cannot open trialog.journal.dir={}: {error}. Mount its volume. On a new volume, create the directory for the node's user.",
            dir.display()
        )));
    }
    Ok(dir)
}

pub(super) fn create(config: &Config) -> Result<(), Failure> {
    let Some(dir) = configured(config)? else {
        return Ok(());
    };
    make_directory(dir).map_err(|error| {
        Failure::failed(format_args!(
            "cannot create trialog.journal.dir={}: {error}. Check the permissions, then format again.",
            dir.display()
        ))
    })
}

/// Apache Kafka rejects a log directory with a folder that is no partition.
fn configured(config: &Config) -> Result<Option<&Path>, Failure> {
    let Some(dir) = config.journal_dir().map(Path::new) else {
        return Ok(None);
    };
    let is_above = |data: &&String| resolve(dir).starts_with(resolve(Path::new(data)));
    match config.log_dirs().iter().find(is_above) {
        Some(data) => Err(Failure::config(format_args!(
            "trialog.journal.dir={} is within the log directory {data}. Name a directory on another volume, or remove the property.",
            dir.display()
        ))),
        None => Ok(Some(dir)),
    }
}

fn resolve(path: &Path) -> PathBuf {
    let resolved = path.canonicalize().or_else(|_| std::path::absolute(path));
    resolved.unwrap_or_else(|_| path.to_owned())
}

//! A temporary working folder for one of several runs, or for the replay of its plan.
//!
//! It mirrors the current folder, so that relative paths still work: files are copied, and folders
//! are linked. It is not beside the report, because CI jobs upload that.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{self, Component, Path};
use std::{env, io};

use tempfile::TempDir;
use trialog_terminal::exit::Failure;

use super::args::Args;

/// A larger file is linked.
const COPIED_BYTES_MAX: u64 = 16 << 20;

/// Seeds that shared a file of ids would hide each other's losses.
pub fn validate(args: &Args) -> Result<(), Failure> {
    let Some(path) = &args.processed else {
        return Ok(());
    };
    match Vec::from_iter(path.components().filter(|part| *part != Component::CurDir))[..] {
        [Component::Normal(_)] => Ok(()),
        _ => Err(Failure::usage(
            "with --seeds, --shrink, --repeat or an `isolated` plan, --processed must be a file name without a folder, so that each run has its own",
        )),
    }
}

/// Makes a new folder the current one, and adapts the paths that point outside it. Dropping the
/// result removes the folder.
pub fn enter(args: &mut Args) -> Result<TempDir, Failure> {
    mirror(args)
        .map_err(|error| Failure::failed(format_args!("cannot create a working folder: {error}")))
}

/// A new folder that only its owner can read.
pub fn private(prefix: &str, parent: &Path) -> io::Result<TempDir> {
    tempfile::Builder::new()
        .prefix(prefix)
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent)
}

/// A copy of the current working folder, which [`enter`] has made.
pub fn snapshot(args: &Args) -> Result<TempDir, Failure> {
    let copied =
        create(args).and_then(|folder| copy(Path::new("."), folder.path()).map(|()| folder));
    copied.map_err(|error| Failure::failed(format_args!("cannot copy the working folder: {error}")))
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (kind, target) = (entry.file_type()?, to.join(entry.file_name()));
        if kind.is_symlink() {
            symlink(fs::read_link(entry.path())?, target)?;
        } else if kind.is_dir() {
            fs::create_dir(&target)?;
            copy(&entry.path(), &target)?;
        } else if kind.is_file() {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

fn create(args: &Args) -> io::Result<TempDir> {
    // A cancelled trial may not get to remove it, but the search removes the trial's folder.
    let parent = args.trial.clone().unwrap_or_else(env::temp_dir);
    private("trialog-chaos-", &parent)
}

fn mirror(args: &mut Args) -> io::Result<TempDir> {
    let folder = create(args)?;
    args.out = path::absolute(&args.out)?;
    args.junit = args.junit.as_deref().map(path::absolute).transpose()?;
    if let Some(file) = args.expected.as_mut().filter(|file| file.starts_with("..")) {
        *file = path::absolute(&file)?;
    }
    for argument in &mut args.command {
        if argument.starts_with("../") && Path::new(argument).exists() {
            *argument = path::absolute(&argument)?.display().to_string();
        }
    }
    let processed = args.processed.as_deref().and_then(Path::file_name);
    for entry in fs::read_dir(env::current_dir()?)? {
        let entry = entry?;
        if Some(entry.file_name().as_os_str()) == processed {
            continue;
        }
        let mirror = folder.path().join(entry.file_name());
        let is_small = entry
            .metadata()
            .is_ok_and(|file| file.is_file() && file.len() <= COPIED_BYTES_MAX);
        // A file that cannot be read matters only if the application needs it.
        if !is_small || fs::copy(entry.path(), &mirror).is_err() {
            symlink(entry.path(), mirror)?;
        }
    }
    env::set_current_dir(&folder)?;
    Ok(folder)
}

//! Records one run of a node for replay: configuration, seed, `Boot`, every input with its time, and the outlines of each step's effects.
//!
//! Record contents and secrets are redacted, and only the owner may read the file. A recording survives a killed process up to its last
//! complete chunk, and a panic up to the step that panicked.

pub mod codec;
mod digest;
mod fragments;
pub mod outline;
mod redact;
pub mod replay;
mod steps;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::{DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use trialog_base::io::{Boot, Effect, Input};
use trialog_base::time::{Instant, Now};
use trialog_sasl::url::HIDDEN;

use crate::background_writer::BackgroundWriter;
use crate::driver::Witness;
use codec::{Item, Writer};
use fragments::Fragments;
use outline::Outline;
use redact::Redactor;
pub(crate) use redact::has_secret;
use steps::Moment;

/// The first bytes of a recording, with the version of its format.
pub const MAGIC: &[u8; 8] = b"TRIALOG2";
/// A chunk waits for the rest of a fragmented file until it has this size or this age.
const HELD_CHUNK_LIMITS: (usize, Duration) = (256 << 20, Duration::from_secs(60));
/// A chunk is written when it is so large,
const CHUNK_BYTES: usize = 256 * 1024;
/// or so old.
const CHUNK_AGE: Duration = Duration::from_millis(200);
/// Ends the name of a recording.
pub const EXTENSION: &str = "recording";

/// The data from which a replay builds the same node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    /// The release that recorded: another one may decide differently.
    pub version: String,
    /// Are clients' records in it?
    pub payloads: bool,
    /// The properties, as they were given. The recording omits the values of secret ones.
    pub properties: BTreeMap<String, String>,
    /// Of every random choice.
    pub seed: [u8; 32],
    /// The node's boot parameters.
    pub boot: Boot,
}

/// Writes one run of a node to a file.
pub struct Recorder {
    pages: Arc<Mutex<Pages>>,
    path: PathBuf,
    moment: Moment,
    redactor: Redactor,
}

/// The file, and what is not in it yet.
struct Pages {
    file: File,
    /// Writes to `file`, if set.
    background: Option<Arc<BackgroundWriter>>,
    path: PathBuf,
    chunk: Writer,
    fragments: Fragments,
    since: Option<Instant>,
    /// Set after a failed write: the recording ends, and the node keeps running.
    ended: bool,
}

/// The end of a recording, for a process that is about to end by a panic.
#[derive(Clone)]
pub struct LastPage(Arc<Mutex<Pages>>);

impl Recorder {
    /// Starts a new recording in `dir`, which is made if it is missing.
    ///
    /// # Errors
    /// If the directory or the file cannot be made.
    pub fn create(dir: &Path, origin: &Origin) -> io::Result<Recorder> {
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let existing = recordings(dir)?;
        let (mut file, path) = fresh_file(dir, existing.len() + 1)?;
        file.write_all(MAGIC)?;
        let mut pages = Pages {
            file,
            background: None,
            path: path.clone(),
            chunk: Writer::default(),
            fragments: Fragments::default(),
            since: None,
            ended: false,
        };
        let mut origin = origin.clone();
        for (name, value) in &mut origin.properties {
            if has_secret(name, value) && !value.trim_ascii().is_empty() {
                HIDDEN.clone_into(value);
            }
        }
        origin.put(&mut pages.chunk);
        pages.flush();
        Ok(Recorder {
            pages: Arc::new(Mutex::new(pages)),
            path,
            moment: Moment::default(),
            redactor: Redactor::new(origin.payloads),
        })
    }

    /// Moves the writes to a thread. The recording ends if its disk falls too far behind.
    ///
    /// # Errors
    /// If the thread cannot start.
    pub fn in_background(self) -> io::Result<Recorder> {
        let file = Pages::of(&self.pages).file.try_clone()?;
        Pages::of(&self.pages).background =
            Some(BackgroundWriter::start("recording", 512 << 20, file)?);
        Ok(self)
    }

    /// Where it records.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The part of the recording that a panic hook can still write.
    #[must_use]
    pub fn last_page(&self) -> LastPage {
        LastPage(Arc::clone(&self.pages))
    }
}

impl LastPage {
    /// Writes the buffered data, including the step in progress, which ends the recording.
    pub fn write(&self) {
        // Not for ever: the thread that panicked may be the one that records.
        for _ in 0..20 {
            if let Ok(mut pages) = self.0.try_lock() {
                pages.finish();
                pages.ended = true;
                return;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Pages {
    fn of(shared: &Mutex<Pages>) -> MutexGuard<'_, Pages> {
        // A panic ends the process.
        shared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn finish(&mut self) {
        self.flush();
        if let Some(writer) = &self.background {
            writer.drain(Duration::from_secs(10));
        }
    }

    fn flush(&mut self) {
        self.since = None;
        self.fragments.release(&mut self.chunk);
        if self.ended || self.chunk.is_empty() {
            return;
        }
        let chunk = self.chunk.take_chunk();
        let written = match self.background.as_deref() {
            Some(mut writer) => writer.write_all(&chunk),
            None => self.file.write_all(&chunk),
        };
        if let Err(error) = written {
            self.ended = true;
            tracing::error!(
                "Cannot write the recording {}: {error}. The node keeps running without it. Fix the disk and restart the node to record again.",
                self.path.display()
            );
        }
    }
}

impl Witness for Recorder {
    fn input(&mut self, now: Now, input: &Input) {
        let pages = &mut *Pages::of(&self.pages);
        if pages.ended {
            return;
        }
        pages.since.get_or_insert(now.mono);
        let (input, fragment) = self.redactor.input(input);
        self.moment.put(now, &mut pages.chunk);
        match fragment {
            Some(fragment) => pages.fragments.add(input, fragment, &mut pages.chunk),
            None => input.put(&mut pages.chunk),
        }
    }

    fn effects(&mut self, now: Now, effects: &[Effect]) {
        let mut pages = Pages::of(&self.pages);
        if pages.ended {
            return;
        }
        let outlines: Vec<Outline> = effects
            .iter()
            .map(|effect| Outline::of(effect, &mut self.redactor))
            .collect();
        outlines.put(&mut pages.chunk);
        let (bytes_max, age_max) = match pages.fragments.is_holding() {
            true => HELD_CHUNK_LIMITS,
            false => (CHUNK_BYTES, CHUNK_AGE),
        };
        let is_old = pages.since.is_some_and(|since| now.mono - since >= age_max);
        if is_old || pages.chunk.len() >= bytes_max {
            pages.flush();
        }
    }

    fn idle(&mut self) {
        let mut pages = Pages::of(&self.pages);
        if !pages.fragments.is_holding() {
            pages.flush();
        }
    }

    fn end(&mut self) {
        Pages::of(&self.pages).finish();
    }
}

/// The recordings in a directory, oldest first.
///
/// # Errors
/// If it cannot be read.
pub fn recordings(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|end| end == EXTENSION) {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

fn fresh_file(dir: &Path, mut nth: usize) -> io::Result<(File, PathBuf)> {
    loop {
        let path = dir.join(format!("{nth:06}.{EXTENSION}"));
        match File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&path)
        {
            Ok(file) => return Ok((file, path)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => nth += 1,
            Err(error) => return Err(error),
        }
    }
}

//! Drives the writer of a backup. Its surveys and scrubs run on threads of their own.

use std::convert::Infallible;
use std::time::Duration;

use trialog_client::{Client, Result};
use trialog_transfer_core::backup::{Findings, Role, Settings, Sizes, Summary, Survey, Writer};
use trialog_transfer_core::io::{self, Host};

use super::source::{Repairs, Source};
use super::store::Store;
use crate::lanes::Lanes;
use crate::reader::{POLL_INTERVAL, Reader};
use crate::{Selection, client_error, millis, now_ms};

const LANE: &str = "";

/// The settings of a backup.
#[derive(Clone, Debug)]
pub struct RunOptions {
    /// The topics to back up, also those that are created later.
    pub topics: Selection,
    /// The groups whose offsets in those topics are saved.
    pub groups: Selection,
    /// Whether points have ACLs, quotas and user names.
    pub with_access: bool,
    /// The time between two points.
    pub interval: Duration,
    /// The least time between two full copies of a compacted partition.
    pub recopy_interval: Duration,
    /// The time in which the backup reads all its objects, to find damage.
    pub scrub_interval: Duration,
}

/// Continues the backup until it has everything that the source has now, except for the topics that
/// keep failing. Returns that point.
pub fn run_once(source: Client, store: Store, options: &RunOptions) -> Result<Summary> {
    let timeout = source.timeout();
    let run = || {
        let mut backup = Backup::start(source, store, options, Some(timeout))?;
        loop {
            if let Some(summary) = backup.round()? {
                return Ok(summary);
            }
        }
    };
    run().map_err(client_error)
}

/// Continues the backup until the process ends. After its start, it retries all errors of requests.
pub fn run(source: Client, store: Store, options: &RunOptions) -> Result<Infallible> {
    let mut backup = Backup::start(source, store, options, None).map_err(client_error)?;
    loop {
        backup.round().map_err(client_error)?;
    }
}

struct Backup<'a> {
    options: &'a RunOptions,
    is_once: bool,
    source: Client,
    store: Store,
    writer: Writer,
    readers: [(Role, Reader); 2],
    surveys: Lanes<Source, io::Result<Survey>>,
    scrubs: Lanes<Repairs, io::Result<Findings>>,
    has_surveyed: bool,
}

impl<'a> Backup<'a> {
    fn start(
        source: Client,
        mut store: Store,
        options: &'a RunOptions,
        timeout: Option<Duration>,
    ) -> io::Result<Backup<'a>> {
        let settings = Settings {
            interval_ms: millis(options.interval),
            recopy_interval_ms: millis(options.recopy_interval),
            scrub_interval_ms: millis(options.scrub_interval),
            once_timeout_ms: timeout.map(millis),
            sizes: Sizes::default(),
        };
        let writer = Writer::start(&mut store, settings, rand::random())?;
        if timeout.is_none() {
            store.retry_for_ever();
        }
        Ok(Backup {
            options,
            is_once: timeout.is_some(),
            readers: [Role::Current, Role::Successor].map(|role| (role, Reader::new(&source))),
            source,
            store,
            writer,
            surveys: Lanes::new(),
            scrubs: Lanes::new(),
            has_surveyed: false,
        })
    }

    /// Returns the point with a new cut that it has written, if any.
    fn round(&mut self) -> io::Result<Option<Summary>> {
        self.survey()?;
        self.scrub();
        for (role, reader) in &mut self.readers {
            for fetched in reader.receive() {
                self.writer.on_fetched(&mut self.store, *role, &fetched)?;
            }
            for failed in reader.send(self.writer.fetches(*role, now_ms())) {
                self.writer.on_fetched(&mut self.store, *role, &failed)?;
            }
        }
        let summary = if self.has_surveyed {
            self.writer.review(&mut self.store)?
        } else {
            None
        };
        if self.has_surveyed && (summary.is_some() || self.store.reporter.is_progress_due()) {
            self.store.progress(self.writer.progress());
        }
        if summary.is_none() {
            std::thread::park_timeout(POLL_INTERVAL);
        }
        Ok(summary)
    }

    fn survey(&mut self) -> io::Result<()> {
        for survey in self.surveys.finished() {
            let is_fatal = self.is_once || (!self.has_surveyed && survey.is_err());
            match self.writer.on_survey(&mut self.store, survey) {
                Err(error) if is_fatal || !error.is_retriable => return Err(error),
                Err(error) => self.store.warn(&format!("{}. Retrying", error.message)),
                Ok(()) => {}
            }
            self.has_surveyed = true;
        }
        if let Some(request) = self.writer.next_survey(&self.store) {
            let new = || Source::new(&self.source, self.options, &self.store.reporter);
            self.surveys.start(LANE, new, |source| request.run(source));
        }
        Ok(())
    }

    fn scrub(&mut self) {
        if let Some(scrub) = self.writer.next_scrub(&self.store) {
            let new = || Repairs {
                source: self.source.duplicate(),
                store: self.store.duplicate(),
            };
            self.scrubs.start(LANE, new, |repairs| scrub.run(repairs));
        }
        // A single point must not build on damage.
        let results = if self.is_once {
            self.scrubs.finish()
        } else {
            self.scrubs.finished()
        };
        for findings in results {
            self.writer.on_scrub(&mut self.store, findings);
        }
    }
}

//! Prints a log directory, a partition or one file.

use std::fs;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;

use trialog_log::decode_producer_snapshot;
use trialog_log::format::checkpoint::{CheckpointKind, META_PROPERTIES, decode_meta_properties};
use trialog_log::format::names::{
    LEFTOVER_SUFFIXES, LOG, OFFSET_INDEX, PRODUCER_SNAPSHOT, TIME_INDEX, TRANSACTION_INDEX,
    parse_file_name, parse_log_name,
};
use trialog_log::format::transaction_index::Aborted;
use trialog_partition::follower::TAIL_FILE_PREFIX;
use trialog_terminal::exit::Failure;
use trialog_wire::ids::Offset;
use trialog_wire::wire::batch::{BatchView, PREFIX_LEN};

use super::Args;
use super::decode::{self, Decoder};
use super::files::{self, Listing, unreadable};
use super::indexes::{Entry, Index, OffsetEntry, TimeEntry};
use super::log_dir::LogDir;
use super::segment::{Item, Segment, each_record};
use super::value::{Fields, Output, Value, fields};

const METADATA_SNAPSHOT: &str = ".checkpoint";

pub fn run(args: &Args, output: &mut Output) -> Result<(), Failure> {
    let mut printer = Printer {
        args,
        output,
        offsets: args.from.unwrap_or(i64::MIN)..=args.to.unwrap_or(i64::MAX),
        has_damage: false,
    };
    for path in &args.paths {
        match path.is_dir() {
            true => printer.directory(path)?,
            false => printer.file(path)?,
        }
    }
    match printer.has_damage {
        true => Err(Failure::failed(
            "some bytes could not be decoded: see the `damage` lines. Run `trialog dump --verify` on the directory to classify them.",
        )),
        false => Ok(()),
    }
}

struct Printer<'a> {
    args: &'a Args,
    output: &'a mut Output,
    offsets: RangeInclusive<i64>,
    has_damage: bool,
}

impl Printer<'_> {
    fn directory(&mut self, path: &Path) -> Result<(), Failure> {
        let listing = Listing::read(path).map_err(|error| unreadable(path, &error))?;
        if LogDir::exists_at(path) {
            return self.log_directory(&LogDir::read(listing, self.args.journal_dir.as_deref()));
        }
        if !listing.is_partition() {
            return Err(super::not_a_log(path));
        }
        // The offsets in a snapshot are unrelated to those of the log.
        if let (Some(newest), None, None) =
            (listing.snapshots().last(), self.args.from, self.args.to)
        {
            self.file(&path.join(newest.file_name()))?;
        }
        let decoder = self.args.decoder;
        let decoder = decoder.unwrap_or_else(|| Decoder::of_directory(path));
        let bases = listing.offsets(LOG);
        let dir = LogDir::of_partition(path, self.args.journal_dir.as_deref());
        for defect in dir.iter().flat_map(|dir| &dir.journal.unreadable) {
            trialog_terminal::exit::say(format_args!(
                "the newest records may be missing: {defect}."
            ));
        }
        let journaled = dir.and_then(|dir| dir.journaled(path)).unwrap_or_default();
        for (index, base) in bases.iter().enumerate() {
            let next = bases.get(index + 1);
            if base.0 <= *self.offsets.end()
                && next.is_none_or(|next| next.0 > *self.offsets.start())
            {
                let path = listing.file(*base, LOG);
                let segment = Segment::open(&path).map_err(|error| unreadable(&path, &error))?;
                self.batches(&path, segment.with_journal(&journaled, *base), decoder)?;
            }
        }
        Ok(())
    }

    /// Prints one line for each partition, without reading its segments.
    fn log_directory(&mut self, dir: &LogDir) -> Result<(), Failure> {
        let path = dir.listing.path.as_path();
        let meta = files::read(&path.join(META_PROPERTIES)).ok();
        let meta = meta.and_then(|content| decode_meta_properties(&content).ok());
        let meta = meta.unwrap_or_default();
        let line = fields![
            path: path,
            cluster_id: meta.cluster_id,
            node_id: meta.node_id,
            directory_id: meta.directory_id,
            clean_shutdown: dir.is_clean,
        ];
        self.output.line("directory", line)?;
        for name in dir.directories() {
            let path = path.join(name);
            if files::partition_of(&path).is_none() {
                continue;
            }
            let listing = Listing::read(&path).map_err(|error| unreadable(&path, &error))?;
            let bases = listing.offsets(LOG);
            let size = |base: &Offset| Some(fs::metadata(listing.file(*base, LOG)).ok()?.len());
            let checkpoint = |kind| dir.checkpoint(kind, &parse_log_name(name)?);
            let line = fields![
                name: name,
                topic_id: files::topic_id(&path),
                segments: bases.len(),
                size: bases.iter().filter_map(size).fold(0, u64::saturating_add),
                log_start_offset: checkpoint(CheckpointKind::StartOffsets).max(bases.first().copied()),
                recovery_point: checkpoint(CheckpointKind::RecoveryPoints),
                high_watermark: checkpoint(CheckpointKind::HighWatermarks),
            ];
            self.output.line("partition", line)?;
        }
        Ok(())
    }

    fn file(&mut self, path: &Path) -> Result<(), Failure> {
        let name = files::name(path);
        let mut leftovers = LEFTOVER_SUFFIXES.iter();
        let name = leftovers
            .find_map(|suffix| name.strip_suffix(suffix))
            .unwrap_or(name);
        let base = parse_file_name(name).map_or(Offset(0), |(base, _)| base);
        let suffix = match name.rfind('.') {
            None if name.starts_with(TAIL_FILE_PREFIX) => LOG,
            dot => dot.map_or("", |dot| &name[dot..]),
        };
        match suffix {
            LOG => {
                let real = path.canonicalize().map_err(|error| unreadable(path, &error))?;
                let of_directory = || Decoder::of_directory(real.parent().unwrap_or(&real));
                self.segment(path, self.args.decoder.unwrap_or_else(of_directory))
            }
            METADATA_SNAPSHOT => self.segment(path, Decoder::Metadata),
            OFFSET_INDEX => self.index(path, base, |entry: OffsetEntry| {
                fields![offset: entry.offset, position: entry.position]
            }),
            TIME_INDEX => self.index(path, base, |entry: TimeEntry| {
                fields![timestamp: entry.timestamp, offset: entry.offset]
            }),
            TRANSACTION_INDEX => self.index(path, base, |entry: Aborted| {
                fields![producer_id: entry.producer.0, first_offset: entry.first, last_offset: entry.last, last_stable_offset: entry.stable]
            }),
            PRODUCER_SNAPSHOT => self.producer_snapshot(path),
            _ => Err(Failure::usage(format_args!(
                "{path:?} is not a .log, .checkpoint, .index, .timeindex, .txnindex or .snapshot file."
            ))),
        }
    }

    fn segment(&mut self, path: &Path, decoder: Decoder) -> Result<(), Failure> {
        let segment = Segment::open(path).map_err(|error| unreadable(path, &error))?;
        self.batches(path, segment, decoder)
    }

    fn batches(
        &mut self,
        path: &Path,
        mut segment: Segment,
        decoder: Decoder,
    ) -> Result<(), Failure> {
        let failure = |error: io::Error| unreadable(path, &error);
        self.output.line("file", fields![path: path])?;
        while let Some(item) = segment.next_item().map_err(failure)? {
            match item {
                Item::Batch(position, batch) => self.batch(position, &batch, decoder)?,
                Item::Damage(damage) => {
                    self.damage(damage.position, Some(damage.length), &damage.cause)?;
                }
            }
        }
        Ok(())
    }

    fn batch(&mut self, position: u64, batch: &BatchView, decoder: Decoder) -> Result<(), Failure> {
        let header = &batch.header;
        // The header of a compressed v0 or v1 message has only its last offset.
        let is_after = header.base_offset.0 > *self.offsets.end() && !batch.is_message();
        if is_after || header.last_offset().0 < *self.offsets.start() {
            return Ok(());
        }
        self.output.line("batch", batch_fields(position, batch))?;
        if self.args.batches {
            return Ok(());
        }
        let mut controls = header
            .is_control()
            .then(|| decode::controls(batch).into_iter());
        let mut printed = Ok(());
        let decoded = each_record(batch, |record| {
            let control = controls.as_mut().map(Iterator::next);
            if printed.is_err() || !self.offsets.contains(&record.offset) {
                return;
            }
            let mut line = fields![offset: record.offset, timestamp: record.timestamp];
            line.extend(match control {
                Some(control) => control.unwrap_or_else(|| decode::plain(&record)),
                None => decoder.record(&record),
            });
            printed = self.output.line("record", line);
        });
        printed?;
        decoded.or_else(|cause| self.damage(position, Some(batch.bytes.len() as u64), &cause))
    }

    fn index<E: Entry>(
        &mut self,
        path: &Path,
        base: Offset,
        describe: impl Fn(E) -> Fields,
    ) -> Result<(), Failure> {
        let mut index = Index::<E>::open(path, base).map_err(|error| unreadable(path, &error))?;
        self.output.line("file", fields![path: path])?;
        loop {
            match index.next_entry() {
                Ok(Some(entry)) => self.output.line("entry", describe(entry))?,
                Ok(None) => return Ok(()),
                Err(cause) => return self.damage(index.position, None, &cause),
            }
        }
    }

    fn producer_snapshot(&mut self, path: &Path) -> Result<(), Failure> {
        let content = files::read(path).map_err(|error| unreadable(path, &error))?;
        self.output.line("file", fields![path: path])?;
        let Some(producers) = decode_producer_snapshot(content) else {
            return self.damage(0, None, "the checksum or the version is wrong");
        };
        producers.iter().try_for_each(|producer| {
            let line = fields![
                producer_id: producer.id.0,
                producer_epoch: producer.epoch,
                last_sequence: producer.last_sequence,
                last_timestamp: producer.last_timestamp,
                coordinator_epoch: producer.coordinator_epoch,
                transaction_first_offset: producer.transaction,
            ];
            self.output.line("producer", line)
        })
    }

    fn damage(&mut self, position: u64, size: Option<u64>, cause: &str) -> Result<(), Failure> {
        self.has_damage = true;
        let line = fields![position: position, size: size, cause: cause];
        self.output.line("damage", line)
    }
}

fn batch_fields(position: u64, batch: &BatchView) -> Fields {
    let header = &batch.header;
    let compression = header.compression();
    let compression = compression.map(|codec| Value::Word(format!("{codec:?}").to_lowercase()));
    let timestamp_type = match header.is_log_append_time() {
        true => "LogAppendTime",
        false => "CreateTime",
    };
    fields![
        base_offset: header.base_offset,
        last_offset: header.last_offset(),
        count: header.count,
        position: position,
        size: header.size(),
        leader_epoch: header.leader_epoch.0,
        producer_id: header.producer_id.0,
        producer_epoch: header.producer_epoch,
        base_sequence: header.base_sequence,
        transactional: header.is_transactional(),
        control: header.is_control(),
        compression: compression,
        timestamp_type: Value::word(timestamp_type),
        max_timestamp: header.max_timestamp,
        delete_horizon: header.delete_horizon(),
        magic: batch.bytes[PREFIX_LEN].cast_signed(),
        crc: header.crc,
    ]
}

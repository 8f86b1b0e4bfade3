//! `trialog produce`: writes each line of stdin as a record.

mod json;

use std::io::{self, BufRead, BufReader, IsTerminal, Read};
use std::sync::mpsc::{self, Receiver};
use std::time::SystemTime;

use bytes::Bytes;
use serde_json::json;
use trialog_client::producer::{Producer, size_estimate};
use trialog_client::{admin, offsets};
use trialog_terminal::exit::{self, Failure};
use trialog_terminal::output::{counted, plain};
use trialog_wire::wire::Str;
use trialog_wire::wire::batch::{Compression, RecordToWrite};

use crate::options::{Options, name};

/// Fits in a request of the default `socket.request.max.bytes`.
const LINE_BYTES_MAX: usize = 64 << 20;
const CHUNK_BYTES: usize = 64 << 10;
/// How many chunks are read ahead while a request is in flight.
const CHUNKS_AHEAD: usize = 16;
/// Records are sent when this much is buffered, or when the input pauses.
const BUFFER_BYTES: usize = 2 << 20;

/// The arguments of `trialog produce`.
#[derive(clap::Args)]
pub struct Args {
    /// The topic. It is created if it is missing and the cluster has auto.create.topics.enable.
    #[arg(value_parser = name)]
    topic: Str,
    /// Give every record this key.
    #[arg(short, long, conflicts_with = "key_separator")]
    key: Option<String>,
    /// Split each line into key and value at the first SEPARATOR. \t is a tab.
    #[arg(short = 'K', long, value_name = "SEPARATOR", value_parser = separator)]
    key_separator: Option<String>,
    /// Add a header to every record. Repeatable.
    #[arg(short = 'H', long, value_name = "NAME=VALUE", value_parser = header)]
    header: Vec<(String, Option<Bytes>)>,
    /// Write to this partition. Default: by the key's hash, as in the Java producer.
    #[arg(short, long)]
    partition: Option<i32>,
    /// Compress batches: none, gzip, snappy, lz4 or zstd.
    #[arg(short = 'z', long, value_name = "CODEC", default_value = "none", value_parser = compression)]
    compression: Compression,
    /// Send empty values as null, which deletes their keys from a compacted topic.
    #[arg(short = 'Z', long)]
    tombstones: bool,
    /// Read each line as a record in the JSON of `trialog consume --json`, with its key, headers and timestamp.
    #[arg(short = 'J', long, conflicts_with_all = ["key", "key_separator"])]
    from_json: bool,
    /// With --from-json: write each record to the partition that its line names.
    #[arg(long, requires = "from_json", conflicts_with_all = ["partition", "key", "key_separator"])]
    keep_partitions: bool,
    #[command(flatten)]
    options: Options,
}

/// Produces until stdin ends. Succeeds only if every record was acknowledged.
pub fn run(args: &Args) -> Result<(), Failure> {
    let mut client = args.options.connect()?;
    if admin::auto_create_topic(&mut client, &args.topic)? {
        let (topic, suggestion) = (&args.topic, client.suggest_topic(&args.topic));
        exit::say(plain(&format!(
            "topic {topic} did not exist, so the cluster created it (auto.create.topics.enable).{suggestion} If that was a mistake, run `trialog topic delete {topic}`."
        )));
    }
    let partitions =
        client.partitions(std::slice::from_ref(&args.topic), args.partition.as_slice())?;
    let mut producer = Producer::new(client, partitions, args.compression)?;
    if io::stdin().is_terminal() {
        exit::say("type one record per line, and end with Ctrl-D.");
    }
    let result = produce(args, &mut producer, &read_stdin());
    let partitions = producer.acknowledged();
    let records = partitions.iter().map(|partition| partition.records).sum();
    let count = counted(records, "record");
    result.map_err(|failure| {
        Failure::failed(format_args!(
            "{} The cluster acknowledged {count}.",
            failure.message
        ))
    })?;
    let summary =
        json!({"topic": args.topic.as_str(), "records": records, "partitions": partitions});
    args.options.print(&summary, |_| {
        format!("Produced {count} to {}.", plain(&args.topic))
    })
}

fn produce(
    args: &Args,
    producer: &mut Producer,
    chunks: &Receiver<io::Result<Bytes>>,
) -> Result<(), Failure> {
    let key = args.key.clone().map(Bytes::from);
    let mut line_number = 0_u64;
    while let Ok(first) = chunks.recv() {
        let timestamp = offsets::epoch_ms(SystemTime::now());
        let mut buffered = 0;
        for chunk in std::iter::once(first).chain(chunks.try_iter().take(CHUNKS_AHEAD)) {
            let chunk = chunk
                .or_else(|error| reject_input(producer, format!("cannot read stdin: {error}.")))?;
            for line in chunk
                .strip_suffix(b"\n")
                .unwrap_or(&chunk)
                .split(|byte| *byte == b'\n')
            {
                line_number += 1;
                let line = chunk.slice_ref(line);
                if args.from_json && line.trim_ascii().is_empty() {
                    continue;
                }
                if line_number == 1 {
                    suggest_json_flag(args, &line);
                }
                buffered += parse_line(args, key.as_ref(), line, timestamp)
                    .and_then(|(record, partition)| push(args, producer, record, partition))
                    .or_else(|why| {
                        reject_input(producer, plain(&format!("line {line_number} {why}.")))
                    })?;
                if buffered >= BUFFER_BYTES {
                    producer.flush()?;
                    buffered = 0;
                }
            }
        }
        producer.flush()?;
    }
    Ok(())
}

/// The record of a line, and the partition that the line names. The error continues the sentence "line 7 …".
fn parse_line(
    args: &Args,
    key: Option<&Bytes>,
    line: Bytes,
    timestamp: i64,
) -> Result<(RecordToWrite, Option<i32>), String> {
    let (mut record, partition) = if args.from_json {
        json::parse(&line, timestamp).map_err(|why| format!("is not a valid record: {why}"))?
    } else {
        let (key, value) = match &args.key_separator {
            Some(separator) => {
                let (key, value) = split(&line, separator).ok_or("has no key separator")?;
                (Some(key), value)
            }
            None => (key.cloned(), line),
        };
        let record = RecordToWrite {
            timestamp,
            key,
            value: Some(value),
            headers: Vec::new(),
        };
        (record, None)
    };
    record
        .value
        .take_if(|value| args.tombstones && value.is_empty());
    record.headers.extend_from_slice(&args.header);
    Ok((record, partition))
}

/// Buffers a record, and returns its size. The error continues the sentence "line 7 …".
fn push(
    args: &Args,
    producer: &mut Producer,
    record: RecordToWrite,
    partition: Option<i32>,
) -> Result<usize, String> {
    let size = size_estimate(&record);
    if !args.keep_partitions {
        producer.push(record);
        return Ok(size);
    }
    let partition = partition.ok_or("names no partition, which --keep-partitions needs")?;
    match producer.push_to(partition, record) {
        true => Ok(size),
        false => Err(format!(
            "names partition {partition}, which topic {} does not have. Add partitions, or leave out --keep-partitions",
            args.topic
        )),
    }
}

/// `consume --json | produce --json` looks like a copy, but stores each line as a value.
fn suggest_json_flag(args: &Args, line: &[u8]) {
    if args.options.json && !args.from_json && matches!(json::parse(line, 0), Ok((_, Some(_)))) {
        exit::say(
            "--json only formats the summary, so each line becomes a value. To read the records of `consume --json`, pass --from-json.",
        );
    }
}

/// Fails after it has sent the records before the invalid input.
fn reject_input<T>(producer: &mut Producer, message: String) -> Result<T, Failure> {
    producer.flush()?;
    Err(Failure::failed(message))
}

fn split(line: &Bytes, separator: &str) -> Option<(Bytes, Bytes)> {
    let position = line
        .windows(separator.len())
        .position(|window| window == separator.as_bytes())?;
    Some((
        line.slice(..position),
        line.slice(position + separator.len()..),
    ))
}

/// Reads stdin on another thread, in chunks of complete lines.
fn read_stdin() -> Receiver<io::Result<Bytes>> {
    let (sender, chunks) = mpsc::sync_channel(CHUNKS_AHEAD);
    std::thread::spawn(move || {
        let mut input = BufReader::with_capacity(CHUNK_BYTES, io::stdin());
        while let Some(chunk) = read_chunk(&mut input).transpose() {
            let failed = chunk.is_err();
            if sender.send(chunk).is_err() || failed {
                return;
            }
        }
    });
    chunks
}

/// Waits for one line, and adds the complete lines that arrived with it.
fn read_chunk(input: &mut BufReader<impl Read>) -> io::Result<Option<Bytes>> {
    let mut chunk = Vec::new();
    if input
        .take(LINE_BYTES_MAX as u64 + 1)
        .read_until(b'\n', &mut chunk)?
        > LINE_BYTES_MAX
    {
        return Err(io::Error::other(format!(
            "a line is longer than {} MiB",
            LINE_BYTES_MAX >> 20
        )));
    }
    if let Some(last) = input.buffer().iter().rposition(|byte| *byte == b'\n') {
        chunk.extend_from_slice(&input.buffer()[..=last]);
        input.consume(last + 1);
    }
    Ok((!chunk.is_empty()).then(|| chunk.into()))
}

fn separator(text: &str) -> Result<String, &'static str> {
    match text {
        "" => Err("the separator must not be empty"),
        _ => Ok(text.replace("\\t", "\t")),
    }
}

fn header(text: &str) -> Result<(String, Option<Bytes>), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), Some(value.to_owned().into())))
}

pub(crate) fn compression(text: &str) -> Result<Compression, &'static str> {
    match text {
        "none" => Ok(Compression::None),
        "gzip" => Ok(Compression::Gzip),
        "snappy" => Ok(Compression::Snappy),
        "lz4" => Ok(Compression::Lz4),
        "zstd" => Ok(Compression::Zstd),
        _ => Err("expected none, gzip, snappy, lz4 or zstd"),
    }
}

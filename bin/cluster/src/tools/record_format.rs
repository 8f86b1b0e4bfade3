//! How `trialog consume` prints a record: by a format string, or as JSON.

use std::borrow::Cow;
use std::io::{self, Write};
use std::time::{Duration, UNIX_EPOCH};

use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};
use trialog_base::escape;
use trialog_base::work::decoded::Record;
use trialog_client::TopicPartition;

/// RFC 3339 cannot express the year 10000.
const YEAR_10000_MS: i64 = 253_402_300_800_000;

/// A parsed format string.
#[derive(Clone)]
pub struct Format(Vec<Field>);

#[derive(Clone)]
enum Field {
    Literal(char),
    Topic,
    Partition,
    Offset,
    Key,
    Value,
    Headers,
    Timestamp,
    Date,
}

impl std::str::FromStr for Format {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Format, Self::Err> {
        let (mut characters, mut fields) = (text.chars(), Vec::new());
        while let Some(character) = characters.next() {
            fields.push(match character {
                '%' => match characters.next() {
                    Some('t') => Field::Topic,
                    Some('p') => Field::Partition,
                    Some('o') => Field::Offset,
                    Some('k') => Field::Key,
                    // kcat's name for the value is %s.
                    Some('v' | 's') => Field::Value,
                    Some('h') => Field::Headers,
                    Some('T') => Field::Timestamp,
                    Some('d') => Field::Date,
                    Some('%') => Field::Literal('%'),
                    _ => {
                        return Err(
                            "the fields are %t %p %o %k %v %h %T %d, and %% for a percent sign",
                        );
                    }
                },
                '\\' => Field::Literal(match characters.next() {
                    Some('n') => '\n',
                    Some('r') => '\r',
                    Some('t') => '\t',
                    Some('0') => '\0',
                    Some('\\') => '\\',
                    _ => return Err(r"the escapes are \n \r \t \0 and \\"),
                }),
                literal => Field::Literal(literal),
            });
        }
        Ok(Format(fields))
    }
}

impl Format {
    /// Writes one record. Keys, values and headers are written byte for byte. `null` stands for a null key or value.
    pub fn write(
        &self,
        out: &mut impl Write,
        partition: &TopicPartition,
        record: &Record,
        null: &str,
    ) -> io::Result<()> {
        self.0.iter().try_for_each(|field| match field {
            Field::Literal(literal) => out.write_all(literal.encode_utf8(&mut [0; 4]).as_bytes()),
            Field::Topic => out.write_all(partition.topic.as_bytes()),
            Field::Partition => write!(out, "{}", partition.index),
            Field::Offset => write!(out, "{}", record.offset),
            Field::Key => out.write_all(record.key.unwrap_or(null.as_bytes())),
            Field::Value => out.write_all(record.value.unwrap_or(null.as_bytes())),
            Field::Headers => {
                record
                    .headers
                    .iter()
                    .enumerate()
                    .try_for_each(|(index, (name, value))| {
                        let comma: &[u8] = if index == 0 { b"" } else { b"," };
                        [comma, name, b"=", value.unwrap_or_default()]
                            .iter()
                            .try_for_each(|bytes| out.write_all(bytes))
                    })
            }
            Field::Date if (0..YEAR_10000_MS).contains(&record.timestamp) => {
                let time = UNIX_EPOCH + Duration::from_millis(record.timestamp.unsigned_abs());
                write!(out, "{}", humantime::format_rfc3339_millis(time))
            }
            Field::Timestamp | Field::Date => write!(out, "{}", record.timestamp),
        })
    }
}

#[derive(Serialize)]
struct JsonRecord<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    timestamp: i64,
    key: Option<Payload<'a>>,
    value: Option<Payload<'a>>,
    headers: Vec<JsonHeader<'a>>,
}

#[derive(Serialize)]
struct JsonHeader<'a> {
    key: Cow<'a, str>,
    value: Option<Payload<'a>>,
}

/// A string if the bytes are UTF-8, else `{"hex": "…"}`.
#[derive(Serialize)]
#[serde(untagged)]
enum Payload<'a> {
    Text(&'a str),
    Binary { hex: String },
}

fn payload(bytes: &[u8]) -> Payload<'_> {
    str::from_utf8(bytes)
        .map(Payload::Text)
        .unwrap_or_else(|_| {
            let nibbles = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
            Payload::Binary {
                hex: nibbles
                    .filter_map(|nibble| char::from_digit(nibble.into(), 16))
                    .collect(),
            }
        })
}

/// Compact JSON that also escapes the invisible characters which JSON allows in strings.
struct EscapingFormatter;

impl Formatter for EscapingFormatter {
    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        out: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        out.write_all(escape::output(fragment).as_bytes())
    }
}

/// Writes one record as a line of JSON.
pub fn write_json(
    out: &mut impl Write,
    partition: &TopicPartition,
    record: &Record,
) -> io::Result<()> {
    let headers = record.headers.iter().map(|(key, value)| JsonHeader {
        key: String::from_utf8_lossy(key),
        value: value.map(payload),
    });
    let record = JsonRecord {
        topic: &partition.topic,
        partition: partition.index,
        offset: record.offset,
        timestamp: record.timestamp,
        key: record.key.map(payload),
        value: record.value.map(payload),
        headers: headers.collect(),
    };
    record.serialize(&mut Serializer::with_formatter(
        &mut *out,
        EscapingFormatter,
    ))?;
    out.write_all(b"\n")
}

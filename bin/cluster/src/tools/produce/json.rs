//! Parses the records that `trialog consume --json` prints.

use bytes::Bytes;
use serde::Deserialize;
use serde::de::IgnoredAny;
use trialog_wire::wire::batch::RecordToWrite;

/// Parses one line into a record and its partition. A record without a timestamp gets `now_ms`.
pub fn parse(line: &[u8], now_ms: i64) -> Result<(RecordToWrite, Option<i32>), String> {
    // Serde would also take an array for the fields in order.
    if !line.trim_ascii_start().starts_with(b"{") {
        return Err("expected a JSON object".to_owned());
    }
    let record: Record = serde_json::from_slice(line)
        .map_err(|error| error.to_string().replace(" at line 1 column", " at column"))?;
    let headers = record.headers.into_iter().flatten();
    let headers = headers.map(|header| Ok((header.key, decode(header.value)?)));
    let parsed = RecordToWrite {
        timestamp: record.timestamp.unwrap_or(now_ms),
        key: decode(record.key)?,
        value: decode(record.value)?,
        headers: headers.collect::<Result<_, String>>()?,
    };
    Ok((parsed, record.partition))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    #[serde(rename = "topic")]
    _topic: Option<IgnoredAny>,
    #[serde(rename = "offset")]
    _offset: Option<IgnoredAny>,
    partition: Option<i32>,
    timestamp: Option<i64>,
    key: Option<Payload>,
    /// Required, because a null value deletes its key from a compacted topic.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<Payload>,
    headers: Option<Vec<Header>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    key: String,
    value: Option<Payload>,
}

#[derive(Deserialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "a key or value must be a string, null, or an object with the field `hex`"
)]
enum Payload {
    Text(String),
    Binary { hex: String },
}

fn decode(payload: Option<Payload>) -> Result<Option<Bytes>, String> {
    match payload {
        None => Ok(None),
        Some(Payload::Text(text)) => Ok(Some(text.into())),
        Some(Payload::Binary { hex }) => match decode_hex(&hex) {
            Some(bytes) => Ok(Some(bytes.into())),
            None => Err("`hex` must have two hexadecimal digits for each byte".to_owned()),
        },
    }
}

fn decode_hex(hex: &str) -> Option<Vec<u8>> {
    let (pairs, []) = hex.as_bytes().as_chunks::<2>() else {
        return None;
    };
    let digit = |byte: u8| char::from(byte).to_digit(16);
    pairs
        .iter()
        .map(|[high, low]| u8::try_from(digit(*high)? * 16 + digit(*low)?).ok())
        .collect()
}

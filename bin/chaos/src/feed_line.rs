//! Parses one line of a feed: written by hand, by `trialog consume --json`, or by `kcat -J`.
//!
//! It works on the line's bytes. kcat prints binary data that is not UTF-8, and a JSON value must
//! keep the order of its fields and the digits of its numbers.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Deserializer as _;
use serde::de::{IgnoredAny, Visitor};
use serde_json::Deserializer;
use trialog_wire::wire::batch::RecordToWrite;

use super::processed::BYTE_ORDER_MARK;

/// The fields of an export that describe where and when the record was stored.
const IGNORED: [&str; 8] = [
    "partition",
    "offset",
    "timestamp",
    "tstype",
    "ts",
    "broker",
    "key_schema_id",
    "value_schema_id",
];

/// Turns a JSON value into the bytes of a key, a value or a header.
type Decode = fn(&[u8]) -> Result<Option<Bytes>, String>;

/// The topic that the line names, if any, and its record.
pub fn parse(line: &[u8]) -> Result<(Option<Bytes>, RecordToWrite), String> {
    let line = line.strip_prefix(BYTE_ORDER_MARK).unwrap_or(line);
    serde_json::from_slice::<IgnoredAny>(line).map_err(describe)?;
    let fields = members(line.trim_ascii())?;
    let has = |field| fields.iter().any(|(name, _)| name == field);
    let decode: Decode = if has("offset") && has("timestamp") {
        exported
    } else {
        literal
    };
    let mut topic = None;
    let mut record = RecordToWrite::default();
    for (name, json) in &fields {
        let (part, field, bytes) = match name.as_str() {
            "topic" => ("topic", &mut topic, literal(json)?),
            "key" => ("key", &mut record.key, decode(json)?),
            "key_base64" => ("key", &mut record.key, base64(name, json)?),
            "value" | "payload" => ("value", &mut record.value, decode(json)?),
            "value_base64" => ("value", &mut record.value, base64(name, json)?),
            "headers" => {
                record.headers = headers(json, decode)?;
                continue;
            }
            name if IGNORED.contains(&name) => continue,
            name => return Err(format!("unknown field `{name}`")),
        };
        if bytes.is_some_and(|bytes| field.replace(bytes).is_some()) {
            return Err(format!("it has more than one {part}"));
        }
    }
    Ok((topic, record))
}

/// An object, a list of objects with `key` and `value`, or kcat's list of names and values in turn.
fn headers(json: &[u8], decode: Decode) -> Result<Vec<(String, Option<Bytes>)>, String> {
    let entries = match json {
        b"null" => Vec::new(),
        [b'[', rest @ ..] if rest.trim_ascii().starts_with(b"{") => items(json)
            .into_iter()
            .map(header)
            .collect::<Result<_, _>>()?,
        [b'[' | b'{', ..] => pairs(json)?,
        _ => return Err("headers must be an object or a list".to_owned()),
    };
    entries
        .into_iter()
        .map(|(name, value)| Ok((name, decode(value)?)))
        .collect()
}

fn header(json: &[u8]) -> Result<(String, &[u8]), String> {
    let mut fields = members(json)?;
    fields.sort();
    match &fields[..] {
        [(first, name), (second, value)] if first == "key" && second == "value" => {
            Ok((text(name)?, *value))
        }
        _ => Err("a header in a list needs a key and a value".to_owned()),
    }
}

/// A string stands for its content, and any other value for its JSON text.
fn literal(json: &[u8]) -> Result<Option<Bytes>, String> {
    match json {
        b"null" => Ok(None),
        [b'"', ..] => Deserializer::from_slice(json)
            .deserialize_bytes(Content)
            .map(Some)
            .map_err(describe),
        _ => Ok(Some(Bytes::copy_from_slice(json))),
    }
}

/// `trialog consume --json` prints bytes that are not UTF-8 as `{"hex": "…"}`.
fn exported(json: &[u8]) -> Result<Option<Bytes>, String> {
    let digits = match members(json).as_deref() {
        Ok([(name, digits)]) if name == "hex" => text(digits)?,
        _ => return literal(json),
    };
    let bytes = digits.as_bytes().chunks(2).map(|pair| {
        let nibble = |index: usize| char::from(*pair.get(index)?).to_digit(16);
        Some((nibble(0)? * 16 + nibble(1)?) as u8)
    });
    let bytes: Option<Bytes> = bytes.collect();
    Ok(Some(bytes.ok_or("hex must have two digits for each byte")?))
}

fn base64(name: &str, json: &[u8]) -> Result<Option<Bytes>, String> {
    let decoded = literal(json)?.map(|encoded| STANDARD.decode(encoded).map(Bytes::from));
    decoded
        .transpose()
        .map_err(|_| format!("{name} is not padded Base64"))
}

fn members(json: &[u8]) -> Result<Vec<(String, &[u8])>, String> {
    if !json.starts_with(b"{") {
        return Err("expected a JSON object".to_owned());
    }
    pairs(json)
}

fn pairs(json: &[u8]) -> Result<Vec<(String, &[u8])>, String> {
    items(json)
        .chunks(2)
        .map(|pair| match *pair {
            [name, value] => Ok((text(name)?, value)),
            _ => Err("a header has no value".to_owned()),
        })
        .collect()
}

/// The elements of a valid list, or the names and values of a valid object in turn.
fn items(mut json: &[u8]) -> Vec<&[u8]> {
    let mut items = Vec::new();
    // One byte comes before each item: a bracket, a comma or a colon.
    while let [_, rest @ ..] = json.trim_ascii_start() {
        let mut values = Deserializer::from_slice(rest).into_iter::<IgnoredAny>();
        let Some(Ok(_)) = values.next() else { break };
        items.push(rest[..values.byte_offset()].trim_ascii());
        json = &rest[values.byte_offset()..];
    }
    items
}

fn text(json: &[u8]) -> Result<String, String> {
    serde_json::from_slice(json)
        .map_err(|_| format!("expected a string, found {}", json.escape_ascii()))
}

fn describe(error: impl fmt::Display) -> String {
    error.to_string().replace(" at line 1 ", " at ")
}

/// Reads a string that need not be UTF-8.
struct Content;

impl Visitor<'_> for Content {
    type Value = Bytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Bytes, E> {
        Ok(Bytes::copy_from_slice(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_gives_the_same_record() {
        let lines: [&[u8]; 3] = [
            br#" {"key": 7, "value_base64": "AP8=", "headers": {"b": "1", "a": null}} "#,
            br#"{"topic":"t","partition":0,"offset":0,"timestamp":1,"key":"7","value":{"hex":"00ff"},"headers":[{"key":"b","value":"1"},{"key":"a","value":null}]}"#,
            b"{\"topic\":\"t\",\"partition\":0,\"offset\":0,\"tstype\":\"create\",\"ts\":1,\"broker\":1,\"headers\":[\"b\",\"1\",\"a\",null],\"key\":\"7\",\"payload\":\"\\u0000\xff\"}\r",
        ];
        for line in lines {
            let (_, record) = parse(line).unwrap();
            assert_eq!(record.key.unwrap(), "7");
            assert_eq!(record.value.unwrap(), [0, 255][..]);
            assert_eq!(
                record.headers,
                [("b".to_owned(), Some("1".into())), ("a".to_owned(), None)]
            );
        }
    }

    #[test]
    fn a_json_value_keeps_its_text() {
        for value in [
            r#"{"z": 1.10, "a": ["}", 123456789012345678901]}"#,
            r#"{"hex": "ff"}"#,
            "[]",
            "true",
        ] {
            let line = format!("\u{feff}{{\"headers\": [], \"value\": {value}}}");
            assert_eq!(parse(line.as_bytes()).unwrap().1.value.unwrap(), value);
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (line, why) in [
            (r#"{"order": 1}"#, "unknown field `order`"),
            (r#"{"value": "a", "payload": "b"}"#, "more than one value"),
            (r#"{"headers": ["a"]}"#, "no value"),
            (
                r#"{"offset": 0, "timestamp": 0, "key": {"hex": "f"}}"#,
                "two digits",
            ),
            (r#"{"key": "a""#, "column 11"),
            ("[]", "a JSON object"),
        ] {
            assert!(parse(line.as_bytes()).unwrap_err().contains(why), "{line}");
        }
    }
}

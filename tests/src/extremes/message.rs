//! Writes any message from its schema and a few named values, and finds the numbers in any message.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::LazyLock;

use bytes::Bytes;
use trialog_wire::ids::Uuid;
use trialog_wire::wire::ApiKey;
use trialog_wire::wire::batch::{self, HEADER_LEN};

use crate::codec::model::{Field, Kind, Message, Type};

static SCHEMAS: LazyLock<Vec<Message>> = LazyLock::new(crate::codec::schemas);

/// The fields of a batch header but its CRC, with their positions and widths.
pub const BATCH_HEADER: [(&str, usize, usize); 12] = [
    ("base_offset", 0, 8),
    ("length", 8, 4),
    ("leader_epoch", 12, 4),
    ("magic", 16, 1),
    ("attributes", 21, 2),
    ("last_offset_delta", 23, 4),
    ("base_timestamp", 27, 8),
    ("max_timestamp", 35, 8),
    ("producer_id", 43, 8),
    ("producer_epoch", 51, 2),
    ("base_sequence", 53, 4),
    ("count", 57, 4),
];

pub fn schema(kind: Kind, id: i16) -> Option<&'static Message> {
    let mut schemas = SCHEMAS.iter();
    schemas.find(|schema| schema.kind == kind && schema.id == Some(id))
}

pub fn named(name: &str) -> &'static Message {
    let schema = SCHEMAS.iter().find(|schema| schema.name == name);
    schema.expect("a schema")
}

/// The values of fields, by `field` or `Struct.field`. `null` and `[]` are what they look like,
/// commas separate elements, and bytes are hexadecimal. An array of structs has one element.
#[derive(Clone, Default)]
pub struct Values(BTreeMap<String, String>);

impl Values {
    /// Adds words of the form `name=value`.
    pub fn with(&self, words: &str) -> Values {
        let mut values = self.clone();
        for word in words.split_whitespace() {
            let (name, value) = word.split_once('=').expect("name=value");
            values.0.insert(name.to_owned(), value.to_owned());
        }
        values
    }

    fn of(&self, owner: &str, field: &Field) -> Option<&str> {
        let qualified = self.0.get(&format!("{owner}.{}", field.name));
        let value = qualified.or_else(|| self.0.get(&field.name));
        value.map(String::as_str)
    }
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A request with its header, without the length of the frame.
pub fn request(api: ApiKey, version: i16, values: &Values) -> Bytes {
    let schema = schema(Kind::Request, api.code()).expect("a schema");
    let mut out = [api.code().to_be_bytes(), version.to_be_bytes()].concat();
    out.extend(b"\0\0\0\x01\0\x04test");
    out.extend(api.is_flexible(version).then_some(0));
    let encoder = Encoder {
        schema,
        version,
        values,
    };
    encoder.structure(&schema.name, &mut out);
    out.into()
}

struct Encoder<'a> {
    schema: &'a Message,
    version: i16,
    values: &'a Values,
}

impl Encoder<'_> {
    fn structure(&self, name: &str, out: &mut Vec<u8>) {
        let fields = self.schema.find(name).fields.iter();
        let (mut tagged, plain): (Vec<_>, Vec<_>) = fields
            .filter(|field| field.versions.contains(self.version))
            .partition(|field| field.tag.is_some());
        for field in plain {
            self.field(name, field, out);
        }
        if self.schema.is_flexible(self.version) {
            tagged.sort_by_key(|field| field.tag);
            put_uvarint(out, tagged.len());
            for field in tagged {
                let mut value = Vec::new();
                self.field(name, field, &mut value);
                put_uvarint(out, field.tag.unwrap_or_default() as usize);
                put_uvarint(out, value.len());
                out.extend(value);
            }
        }
    }

    fn field(&self, owner: &str, field: &Field, out: &mut Vec<u8>) {
        let is_compact = self.schema.is_flexible(self.version) && !field.never_compact;
        let is_nullable = field.nullable.is_some_and(|it| it.contains(self.version));
        let value = self.values.of(owner, field).or(field.default.as_deref());
        let is_null = is_nullable && value == Some("null");
        let value = value.filter(|value| *value != "null").unwrap_or_default();
        match &field.ty {
            Type::Struct(_) if is_null => out.push(if field.tag.is_some() { 0 } else { 0xff }),
            ty if is_null => put_length(out, ty, is_compact, -1),
            Type::Array(element) => {
                let items = Vec::from_iter(value.split(',').filter(|item| *item != "[]"));
                put_length(out, &field.ty, is_compact, items.len() as i64);
                for item in items {
                    self.value(element, is_compact, item, out);
                }
            }
            ty => {
                out.extend((is_nullable && matches!(ty, Type::Struct(_))).then_some(1));
                self.value(ty, is_compact, value, out);
            }
        }
    }

    fn value(&self, ty: &Type, is_compact: bool, value: &str, out: &mut Vec<u8>) {
        match ty {
            Type::Struct(name) => self.structure(name, out),
            Type::String => {
                put_length(out, ty, is_compact, value.len() as i64);
                out.extend(value.as_bytes());
            }
            Type::Bytes | Type::Records | Type::Parts => {
                put_length(out, ty, is_compact, value.len() as i64 / 2);
                let byte = |at| u8::from_str_radix(&value[at..at + 2], 16).expect("hexadecimal");
                out.extend((0..value.len()).step_by(2).map(byte));
            }
            Type::Bool => out.push(u8::from(value == "true")),
            Type::Uuid => out.extend(value.parse().unwrap_or(Uuid::ZERO).0),
            Type::Float64 => out.extend(value.parse().unwrap_or(0_f64).to_be_bytes()),
            integer => {
                let width = self.schema.min_size(integer, false, false, self.version);
                out.extend(&value.parse().unwrap_or(0_i64).to_be_bytes()[8 - width..]);
            }
        }
    }
}

fn length_width(ty: &Type) -> usize {
    if *ty == Type::String { 2 } else { 4 }
}

fn put_length(out: &mut Vec<u8>, ty: &Type, is_compact: bool, len: i64) {
    if is_compact {
        put_uvarint(out, (len + 1) as usize);
    } else {
        out.extend(&len.to_be_bytes()[8 - length_width(ty)..]);
    }
}

fn put_uvarint(out: &mut Vec<u8>, mut value: usize) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// Where a number of fixed width is.
#[derive(Clone, Debug)]
pub struct Number {
    pub name: String,
    pub at: usize,
    pub width: usize,
    /// The batch whose CRC covers it.
    pub batch: Option<Range<usize>>,
}

impl Number {
    pub fn read(&self, bytes: &[u8]) -> i64 {
        signed(&bytes[self.at..self.at + self.width])
    }

    pub fn write(&self, bytes: &mut [u8], value: i64) {
        bytes[self.at..self.at + self.width]
            .copy_from_slice(&value.to_be_bytes()[8 - self.width..]);
        if let Some(range) = self.batch.clone() {
            let crc = batch::checksum(&bytes[range.clone()]);
            bytes[range][17..21].copy_from_slice(&crc.to_be_bytes());
        }
    }
}

fn signed(bytes: &[u8]) -> i64 {
    let first = i64::from(bytes[0].cast_signed());
    let rest = bytes[1..].iter();
    rest.fold(first, |value, byte| value << 8 | i64::from(*byte))
}

/// Lists the numbers and texts of valid messages, batches and records.
pub struct Parser<'a> {
    bytes: &'a [u8],
    at: usize,
    /// The family of the records in batches, such as `metadata` or `group`.
    family: Option<&'a str>,
    batch: Option<Range<usize>>,
    pub numbers: Vec<Number>,
    pub texts: Vec<(String, String)>,
}

impl<'a> Parser<'a> {
    pub fn new(bytes: &'a [u8], family: Option<&'a str>) -> Parser<'a> {
        Parser {
            bytes,
            at: 0,
            family,
            batch: None,
            numbers: Vec::new(),
            texts: Vec::new(),
        }
    }

    pub fn skip(mut self, bytes: usize) -> Parser<'a> {
        self.at += bytes;
        self
    }

    /// Reads a request or a response with its header.
    pub fn frame(mut self, kind: Kind, api: ApiKey, version: i16) -> Parser<'a> {
        self.at = 4;
        if kind == Kind::Request {
            self.at = 8;
            self.at += self.integer(2).max(0) as usize;
        }
        let is_old_header = kind == Kind::Response && api == ApiKey::ApiVersions;
        self.at += usize::from(api.is_flexible(version) && !is_old_header);
        self.message(schema(kind, api.code()).expect("a schema"), version);
        self
    }

    pub fn message(&mut self, schema: &Message, version: i16) {
        self.structure(schema, &schema.name, version);
    }

    fn structure(&mut self, schema: &Message, name: &str, version: i16) {
        let fields = &schema.find(name).fields;
        for field in fields {
            if field.tag.is_none() && field.versions.contains(version) {
                self.field(schema, name, field, version);
            }
        }
        if schema.is_flexible(version) {
            for _ in 0..self.uvarint() {
                let (tag, len) = (self.uvarint(), self.uvarint());
                let end = self.at + len;
                if let Some(field) = fields.iter().find(|field| field.tag == Some(tag as u32)) {
                    self.field(schema, name, field, version);
                }
                self.at = end;
            }
        }
    }

    fn field(&mut self, schema: &Message, owner: &str, field: &Field, version: i16) {
        let is_compact = schema.is_flexible(version) && !field.never_compact;
        let name = format!("{owner}.{}", field.name);
        let (ty, count) = match &field.ty {
            Type::Array(element) => (&**element, self.length(&field.ty, is_compact)),
            Type::Struct(_) if field.nullable.is_some() => {
                (&field.ty, usize::from(self.integer(1) == 1))
            }
            ty => (ty, 1),
        };
        for _ in 0..count {
            match ty {
                Type::Struct(name) => self.structure(schema, name, version),
                Type::String | Type::Bytes | Type::Records | Type::Parts => {
                    let end = self.length(ty, is_compact) + self.at;
                    if *ty == Type::String {
                        let text = String::from_utf8_lossy(&self.bytes[self.at..end]);
                        self.texts.push((name.clone(), text.into_owned()));
                    } else if *ty != Type::Bytes {
                        self.batches(end);
                    }
                    self.at = end;
                }
                Type::Bool => self.at += 1,
                Type::Uuid => self.at += 16,
                number => {
                    let width = schema.min_size(number, false, false, version);
                    self.number(name.clone(), self.at, width);
                    self.at += width;
                }
            }
        }
    }

    /// Reads the complete batches up to `end`.
    pub fn batches(&mut self, end: usize) {
        while let Ok(header) = batch::BatchHeader::decode(&self.bytes[self.at..end])
            && self.at + header.size() <= end
        {
            let range = self.at..self.at + header.size();
            self.batch = Some(range.clone());
            let kind = if header.is_control() { "Control" } else { "" };
            for (name, at, width) in BATCH_HEADER {
                self.number(format!("{kind}Batch.{name}"), range.start + at, width);
            }
            self.at += HEADER_LEN;
            if header.compression() == Some(batch::Compression::None) {
                (0..header.count).for_each(|_| self.record(header.is_control()));
            }
            self.at = range.end;
        }
        self.batch = None;
    }

    fn record(&mut self, is_control: bool) {
        let end = self.varlong() as usize + self.at;
        self.at += 1;
        let _deltas = (self.varlong(), self.varlong());
        let key_len = self.varlong().max(0) as usize;
        let key = self.at;
        self.at += key_len;
        if self.varlong() > 0 {
            self.record_value(key, is_control);
        }
        self.at = end;
    }

    fn record_value(&mut self, key: usize, is_control: bool) {
        let of_family = |suffix: &str, id: i64| {
            let family = format!("{}-{suffix}", self.family?);
            SCHEMAS.iter().find(|schema| {
                matches!(schema.kind, Kind::Record(name) if name == family)
                    && schema.id == Some(id as i16)
            })
        };
        let short = |at: usize| self.bytes.get(at..at + 2).map_or(-1, signed);
        if is_control {
            let name = match short(key + 2) {
                0 | 1 => return self.number("EndTxnMarker.epoch".into(), self.at + 2, 4),
                2 => "LeaderChangeMessage",
                3 => "SnapshotHeaderRecord",
                4 => "SnapshotFooterRecord",
                5 => "KRaftVersionRecord",
                _ => "VotersRecord",
            };
            self.message(named(name), short(self.at) as i16);
        } else if let Some(schema) = of_family("record", short(self.at) & 0xff) {
            self.at += 2;
            let version = self.integer(1) as i16;
            self.message(schema, version);
        } else if let Some(schema) = of_family("value", short(key)) {
            let key_schema = of_family("key", short(key)).expect("a key for each value");
            let version = self.integer(2) as i16;
            self.message(schema, version);
            self.at = key + 2;
            self.message(key_schema, 0);
        }
    }

    fn number(&mut self, name: String, at: usize, width: usize) {
        self.numbers.push(Number {
            name,
            at,
            width,
            batch: self.batch.clone(),
        });
    }

    fn integer(&mut self, width: usize) -> i64 {
        self.at += width;
        signed(&self.bytes[self.at - width..self.at])
    }

    fn length(&mut self, ty: &Type, is_compact: bool) -> usize {
        if is_compact {
            self.uvarint().saturating_sub(1)
        } else {
            self.integer(length_width(ty)).max(0) as usize
        }
    }

    fn varlong(&mut self) -> i64 {
        let (value, len) = batch::varlong(&self.bytes[self.at..]).expect("a varint");
        self.at += len;
        value
    }

    fn uvarint(&mut self) -> usize {
        let zigzag = self.varlong();
        ((zigzag << 1) ^ (zigzag >> 63)) as usize
    }
}

/// The last number of each name. Later records replace earlier ones, so it has the most effect.
pub fn distinct(numbers: Vec<Number>) -> Vec<Number> {
    let by_name = numbers.into_iter().map(|it| (it.name.clone(), it));
    BTreeMap::from_iter(by_name).into_values().collect()
}

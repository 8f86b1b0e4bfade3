//! Requests and responses of any API as trees of values, written and read by walking the schemas. It shares no code with the node's codec.

use std::fmt;
use std::sync::LazyLock;

use bytes::{BufMut, Bytes};
use trialog_wire::ids::Uuid;
use trialog_wire::wire::{ApiKey, ErrorCode, Str};

#[allow(dead_code, reason = "the build script uses the rest")]
#[path = "../../../core/wire/build/model.rs"]
#[allow(missing_docs, reason = "its types mirror the schema files")]
pub mod model;
#[allow(dead_code, reason = "the build script uses the rest")]
#[path = "../../../core/wire/build/parse.rs"]
mod parse;

use model::{Field, Kind, Message, Type};

macro_rules! schema_files {
    ($($name:literal)*) => {
        [$(($name, include_str!(concat!("../../../core/wire/schema/messages/", $name, ".txt")))),*]
    };
}

static MESSAGES: LazyLock<Vec<Message>> = LazyLock::new(|| {
    let files = schema_files!("configs" "controller" "groups" "log" "metadata" "quorum" "security" "share_groups" "streams_groups" "topics" "transactions");
    let parsed = files.map(|(name, text)| parse::messages(name.as_ref(), text));
    parsed.into_iter().flatten().collect()
});

/// A message, or one of its fields.
#[derive(Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants are the types of the protocol")]
pub enum Value {
    Null,
    /// An integer, a boolean, or the bits of a double.
    Int(i64),
    Error(ErrorCode),
    Text(Str),
    Bytes(Bytes),
    Id(Uuid),
    List(Vec<Value>),
    /// The fields that the version has. A tagged field may be absent.
    Struct(Vec<(&'static str, Value)>),
}

impl Value {
    /// A field of a struct; null if it is absent.
    pub fn get(&self, name: &str) -> &Value {
        let field = self.fields().iter().find(|(field, _)| *field == name);
        field.map_or(&Value::Null, |(_, value)| value)
    }

    /// The fields of a structure, with their names.
    pub fn fields(&self) -> &[(&'static str, Value)] {
        match self {
            Value::Struct(fields) => fields,
            _ => &[],
        }
    }

    /// The elements of a list.
    pub fn items(&self) -> &[Value] {
        match self {
            Value::List(items) => items,
            _ => &[],
        }
    }

    /// The fields of a struct, or the items of a list.
    pub fn children(&self) -> impl Iterator<Item = &Value> {
        let fields = self.fields().iter().map(|(_, value)| value);
        fields.chain(self.items())
    }

    /// Whether `test` holds for this value or for any value in it.
    pub fn any(&self, test: &impl Fn(&Value) -> bool) -> bool {
        test(self) || self.children().any(|child| child.any(test))
    }

    /// The values at a path of field names, which may lead through lists.
    pub fn select(&self, path: &[&str]) -> Vec<&Value> {
        match (self, path) {
            (Value::Null, _) => Vec::new(),
            (Value::List(items), _) => items.iter().flat_map(|item| item.select(path)).collect(),
            (_, []) => vec![self],
            (_, [name, rest @ ..]) => self.get(name).select(rest),
        }
    }

    /// The value, if it is an integer.
    pub fn int(&self) -> Option<i64> {
        match self {
            Value::Int(number) => Some(*number),
            _ => None,
        }
    }

    /// The value, if it is a string.
    pub fn text(&self) -> Option<&str> {
        match self {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The id, or zero.
    pub fn id(&self) -> Uuid {
        match self {
            Value::Id(id) => *id,
            _ => Uuid::ZERO,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Null => f.write_str("null"),
            Value::Int(number) => write!(f, "{number}"),
            Value::Error(code) => write!(f, "{code}"),
            Value::Text(text) => write!(f, "\"{:.40}\"", text.as_str()),
            Value::Bytes(bytes) => write!(f, "{} bytes", bytes.len()),
            Value::Id(id) => write!(f, "{id}"),
            Value::List(items) => {
                let items = Vec::from_iter(items.iter().map(Value::to_string));
                write!(f, "[{}]", items.join(", "))
            }
            Value::Struct(fields) => {
                let fields = fields.iter().map(|(name, value)| format!("{name}={value}"));
                write!(f, "({})", Vec::from_iter(fields).join(" "))
            }
        }
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// One version of a request or response.
#[derive(Clone, Copy)]
pub struct Schema {
    message: &'static Message,
    /// The message's API.
    pub api: ApiKey,
    /// The message's version.
    pub version: i16,
}

impl Schema {
    /// The schema of a request.
    pub fn request(api: ApiKey, version: i16) -> Schema {
        Schema::find(Kind::Request, api, version)
    }

    /// The schema of a response.
    pub fn response(api: ApiKey, version: i16) -> Schema {
        Schema::find(Kind::Response, api, version)
    }

    fn find(kind: Kind, api: ApiKey, version: i16) -> Schema {
        let mut messages = MESSAGES.iter();
        let message =
            messages.find(|message| message.id == Some(api.code()) && message.kind == kind);
        Schema {
            message: message.expect("MESSAGES has the schema file of every served API"),
            api,
            version,
        }
    }

    /// The name of the outermost struct.
    pub fn root(self) -> &'static str {
        &self.message.name
    }

    /// The fields that a struct has in this version.
    pub fn fields(self, name: &str) -> impl Iterator<Item = &'static Field> + use<> {
        let fields = self.message.find(name).fields.iter();
        fields.filter(move |field| field.versions.contains(self.version))
    }

    /// Whether the field may be null in this version.
    pub fn is_nullable(self, field: &Field) -> bool {
        field
            .nullable
            .is_some_and(|versions| versions.contains(self.version))
    }

    fn is_flexible(self) -> bool {
        self.message.is_flexible(self.version)
    }

    /// A request with its header, and without the length prefix.
    pub fn encode(self, request: &Value) -> Bytes {
        let mut out = Vec::with_capacity(256);
        out.put_i16(self.api.code());
        out.put_i16(self.version);
        out.put_slice(b"\0\0\0\x01\0\x05guest");
        if self.is_flexible() {
            out.put_u8(0);
        }
        self.write_struct(&mut out, self.root(), request);
        out.into()
    }

    fn write_struct(self, out: &mut Vec<u8>, name: &str, value: &Value) {
        let mut tagged = Vec::new();
        for field in self.fields(name) {
            let (value, is_nullable) = (value.get(&field.name), self.is_nullable(field));
            match field.tag {
                None => self.write(out, &field.ty, is_nullable, value),
                Some(_) if *value == Value::Null => {}
                Some(tag) => {
                    let mut bytes = Vec::new();
                    self.write(&mut bytes, &field.ty, is_nullable, value);
                    tagged.push((tag, bytes));
                }
            }
        }
        if self.is_flexible() {
            tagged.sort();
            write_varint(out, tagged.len());
            for (tag, bytes) in tagged {
                write_varint(out, tag as usize);
                write_varint(out, bytes.len());
                out.put_slice(&bytes);
            }
        }
    }

    fn write(self, out: &mut Vec<u8>, ty: &Type, is_nullable: bool, value: &Value) {
        let write_length = |out: &mut Vec<u8>, len: Option<usize>| match self.is_flexible() {
            true => write_varint(out, len.map_or(0, |len| len + 1)),
            false => out.put_int(len.map_or(-1, |len| len as i64), width(ty)),
        };
        match (ty, value) {
            (Type::Struct(_), Value::Null) => out.put_i8(-1),
            (Type::Struct(name), _) => {
                out.extend(is_nullable.then_some(1));
                self.write_struct(out, name, value);
            }
            (Type::Array(element), Value::List(items)) => {
                write_length(out, Some(items.len()));
                for item in items {
                    self.write(out, element, false, item);
                }
            }
            (_, Value::Null) => write_length(out, None),
            (_, Value::Int(number)) => out.put_int(*number, width(ty)),
            (_, Value::Error(code)) => out.put_i16(code.0),
            (_, Value::Id(id)) => out.put_slice(&id.0),
            (_, Value::Text(text)) => {
                write_length(out, Some(text.len()));
                out.put_slice(text.as_bytes());
            }
            (_, Value::Bytes(bytes)) => {
                write_length(out, Some(bytes.len()));
                out.put_slice(bytes);
            }
            (_, Value::List(_) | Value::Struct(_)) => panic!("{value:?} is no {ty:?}"),
        }
    }

    /// Reads a response without its length prefix; `None` if it is malformed.
    pub fn decode(self, mut frame: Bytes) -> Option<Value> {
        let correlation_id = read_int(&mut frame, 4)?;
        // A client must be able to read an ApiVersions response before it knows the versions (KIP-511).
        if self.is_flexible() && self.api != ApiKey::ApiVersions && read_varint(&mut frame)? != 0 {
            return None;
        }
        let response = self.read_struct(&mut frame, self.root())?;
        (correlation_id == 1 && frame.is_empty()).then_some(response)
    }

    fn read_struct(self, rest: &mut Bytes, name: &str) -> Option<Value> {
        let mut fields = Vec::new();
        for field in self.fields(name).filter(|field| field.tag.is_none()) {
            let value = self.read(rest, &field.ty, self.is_nullable(field))?;
            fields.push((field.name.as_str(), value));
        }
        let tags = if self.is_flexible() {
            read_varint(rest)?
        } else {
            0
        };
        for _ in 0..tags {
            let (tag, len) = (u32::try_from(read_varint(rest)?).ok()?, read_varint(rest)?);
            let field = self.fields(name).find(|field| field.tag == Some(tag))?;
            let value = self.read(&mut take(rest, len)?, &field.ty, self.is_nullable(field))?;
            fields.push((field.name.as_str(), value));
        }
        Some(Value::Struct(fields))
    }

    fn read(self, rest: &mut Bytes, ty: &Type, is_nullable: bool) -> Option<Value> {
        Some(match ty {
            Type::Struct(_) if is_nullable && read_int(rest, 1)? <= 0 => Value::Null,
            Type::Struct(name) => self.read_struct(rest, name)?,
            Type::Uuid => Value::Id(Uuid(*take(rest, 16)?.first_chunk()?)),
            Type::Error => Value::Error(ErrorCode(read_int(rest, 2)? as i16)),
            Type::String | Type::Bytes | Type::Records | Type::Parts | Type::Array(_) => {
                let len = match self.is_flexible() {
                    true => read_varint(rest)? as i64 - 1,
                    false => read_int(rest, width(ty))?,
                };
                match (usize::try_from(len), ty) {
                    (Err(_), _) => (is_nullable && len == -1).then_some(Value::Null)?,
                    (Ok(len), Type::Array(element)) => {
                        let items = (0..len).map(|_| self.read(rest, element, false));
                        Value::List(items.collect::<Option<_>>()?)
                    }
                    (Ok(len), Type::String) => Value::Text(Str::from_utf8(take(rest, len)?).ok()?),
                    (Ok(len), _) => Value::Bytes(take(rest, len)?),
                }
            }
            _ => Value::Int(read_int(rest, width(ty))?),
        })
    }
}

/// The size in bytes of a number, or of the length of any other type in a version that is not flexible.
pub fn width(ty: &Type) -> usize {
    match ty {
        Type::Int8 | Type::Bool => 1,
        Type::Int16 | Type::Uint16 | Type::Error | Type::String => 2,
        Type::Int64 | Type::Float64 => 8,
        _ => 4,
    }
}

fn write_varint(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.put_u8(number as u8 | 0x80);
        number >>= 7;
    }
    out.put_u8(number as u8);
}

fn read_varint(rest: &mut Bytes) -> Option<usize> {
    let len = rest.iter().take(5).position(|byte| *byte < 0x80)? + 1;
    let groups = rest.split_to(len).into_iter().enumerate();
    Some(groups.fold(0, |number, (nth, byte)| {
        number | usize::from(byte & 0x7f) << (7 * nth)
    }))
}

fn read_int(rest: &mut Bytes, width: usize) -> Option<i64> {
    bytes::Buf::try_get_int(rest, width).ok().map(|number| {
        let unused_bits = 64 - 8 * width;
        number << unused_bits >> unused_bits
    })
}

fn take(rest: &mut Bytes, len: usize) -> Option<Bytes> {
    (len <= rest.len()).then(|| rest.split_to(len))
}

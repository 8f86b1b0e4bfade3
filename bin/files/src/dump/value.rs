//! The lines that `trialog dump` prints, as text or as JSON. All escaping happens here.

use std::fmt::{self, Write as _};
use std::io::{self, BufWriter, StdoutLock, Write};
use std::path::Path;

use bytes::Bytes;
use serde::{Serialize, Serializer};
use trialog_base::escape;
use trialog_terminal::exit::{self, Failure};
use trialog_wire::ids::{Offset, Uuid};
use trialog_wire::wire::{F64Bits, Str, TaggedFields};

pub type Fields = Vec<(&'static str, Value)>;

/// Builds [`Fields`].
macro_rules! fields {
    ($($name:ident: $value:expr),* $(,)?) => {
        vec![$((stringify!($name), $crate::dump::value::ToValue::to_value(&$value))),*]
    };
}
pub(super) use fields;

/// Like a JSON value, but objects keep the order of their fields.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Null,
    Bool(bool),
    Integer(i64),
    Float(f64),
    /// An id or a name that this program formats. It needs no quotes.
    Word(String),
    /// Text from a file.
    Text(String),
    /// Bytes that are not UTF-8.
    Hex(String),
    List(Vec<Value>),
    Object(Fields),
}

impl Value {
    pub fn word(word: impl ToString) -> Value {
        Value::Word(word.to_string())
    }

    pub fn field_mut(&mut self, name: &str) -> Option<&mut Value> {
        let Value::Object(fields) = self else {
            return None;
        };
        let field = fields.iter_mut().find(|field| field.0 == name)?;
        Some(&mut field.1)
    }

    /// Replaces a field of an object, if it exists.
    pub fn set(&mut self, name: &str, value: Value) {
        if let Some(field) = self.field_mut(name) {
            *field = value;
        }
    }
}

/// Buffered stdout.
pub struct Output {
    stdout: BufWriter<StdoutLock<'static>>,
    pub is_json: bool,
}

impl Output {
    pub fn new(is_json: bool) -> Output {
        let stdout = BufWriter::new(io::stdout().lock());
        Output { stdout, is_json }
    }

    /// Prints `kind name=value ...`, or a JSON object whose `type` is `kind`.
    pub fn line(&mut self, kind: &str, mut fields: Fields) -> Result<(), Failure> {
        if self.is_json {
            fields.insert(0, ("type", Value::word(kind)));
            let json = serde_json::to_string(&Value::Object(fields)).map_err(Failure::failed)?;
            return self.write(&escape::output(&json));
        }
        let indent = if kind == "record" { "  " } else { "" };
        self.sentence(&format!("{indent}{kind} {}", Pairs(&fields)))
    }

    /// Prints one line of text.
    pub fn sentence(&mut self, text: &str) -> Result<(), Failure> {
        self.write(&escape::line(text))
    }

    pub fn flush(&mut self) -> Result<(), Failure> {
        self.stdout.flush().map_err(|error| exit::unwritten(&error))
    }

    fn write(&mut self, line: &str) -> Result<(), Failure> {
        writeln!(self.stdout, "{line}").map_err(|error| exit::unwritten(&error))
    }
}

struct Pairs<'a>(&'a Fields);

impl fmt::Display for Pairs<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (name, value)) in self.0.iter().enumerate() {
            write!(f, "{}{name}={value}", if index == 0 { "" } else { " " })?;
        }
        Ok(())
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Null => f.write_str("null"),
            Value::Bool(value) => write!(f, "{value}"),
            Value::Integer(value) => write!(f, "{value}"),
            Value::Float(value) => write!(f, "{value}"),
            Value::Word(word) => f.write_str(word),
            Value::Text(text) => write!(f, "{text:?}"),
            Value::Hex(digits) => write!(f, "0x{digits}"),
            Value::List(values) => {
                f.write_char('[')?;
                for (index, value) in values.iter().enumerate() {
                    write!(f, "{}{value}", if index == 0 { "" } else { "," })?;
                }
                f.write_char(']')
            }
            Value::Object(fields) => write!(f, "{{{}}}", Pairs(fields)),
        }
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Value::Null => serializer.serialize_none(),
            Value::Bool(value) => serializer.serialize_bool(*value),
            Value::Integer(value) => serializer.serialize_i64(*value),
            Value::Float(value) => serializer.serialize_f64(*value),
            Value::Word(text) | Value::Text(text) => serializer.serialize_str(text),
            // The same form as in `trialog consume --json`.
            Value::Hex(digits) => serializer.collect_map([("hex", digits)]),
            Value::List(values) => serializer.collect_seq(values),
            Value::Object(fields) => {
                serializer.collect_map(fields.iter().map(|(name, value)| (name, value)))
            }
        }
    }
}

pub trait ToValue {
    fn to_value(&self) -> Value;
}

macro_rules! conversions {
    ($($source:ty => |$value:ident| $convert:expr;)*) => {$(
        impl ToValue for $source {
            fn to_value(&self) -> Value {
                let $value = self;
                $convert
            }
        }
    )*};
}

conversions! {
    Value => |value| value.clone();
    bool => |value| Value::Bool(*value);
    i8 => |value| Value::Integer((*value).into());
    i16 => |value| Value::Integer((*value).into());
    u16 => |value| Value::Integer((*value).into());
    i32 => |value| Value::Integer((*value).into());
    u32 => |value| Value::Integer((*value).into());
    i64 => |value| Value::Integer(*value);
    u64 => |value| Value::Integer((*value).try_into().unwrap_or(i64::MAX));
    usize => |value| (*value as u64).to_value();
    F64Bits => |bits| Value::Float(f64::from_bits(bits.0));
    Offset => |offset| Value::Integer(offset.0);
    Uuid => |id| Value::word(id);
    str => |text| Value::Text(text.to_owned());
    String => |text| Value::Text(text.clone());
    Str => |text| text.as_str().to_value();
    Path => |path| Value::Text(path.display().to_string());
    Bytes => |bytes| bytes[..].to_value();
    [u8] => |bytes| str::from_utf8(bytes).map_or_else(|_| hex(bytes), str::to_value);
    // Only the tags: an unknown field may be a secret.
    TaggedFields => |tagged| Value::List(tagged.as_slice().iter().map(|field| field.0.to_value()).collect());
}

impl<T: ToValue + ?Sized> ToValue for &T {
    fn to_value(&self) -> Value {
        T::to_value(self)
    }
}

impl<T: ToValue> ToValue for Option<T> {
    fn to_value(&self) -> Value {
        self.as_ref().map_or(Value::Null, T::to_value)
    }
}

impl<T: ToValue> ToValue for Vec<T> {
    fn to_value(&self) -> Value {
        Value::List(self.iter().map(T::to_value).collect())
    }
}

fn hex(bytes: &[u8]) -> Value {
    let nibbles = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    let digits = nibbles.filter_map(|nibble| char::from_digit(nibble.into(), 16));
    Value::Hex(digits.collect())
}

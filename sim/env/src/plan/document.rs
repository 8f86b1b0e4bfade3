//! The text of a plan: JSON with optional comments and trailing commas. Written fields replace drawn ones, and errors name their field.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;

use jsonc_parser::common::Ranged;
use jsonc_parser::{CollectOptions, ParseOptions, ast, parse_to_ast};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use trialog_base::escape;
use trialog_sim_base::text::printable;

/// The longest list of topics or clients.
const COUNT_MAX: u64 = 99;

/// Anything looser could misread a typo, such as a missing comma.
const SYNTAX: ParseOptions = ParseOptions {
    allow_comments: true,
    allow_trailing_commas: true,
    allow_loose_object_property_names: false,
    allow_missing_commas: false,
    allow_single_quoted_strings: false,
    allow_hexadecimal_numbers: false,
    allow_unary_plus_numbers: false,
    allow_bare_decimal_point_numbers: false,
    allow_non_finite_numbers: false,
    allow_extended_string_escapes: false,
};

/// An error in a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlanError {
    /// The path of the field, such as `faults[2].node`; empty for the whole plan.
    pub field: String,
    /// The problem, and the allowed values.
    pub problem: String,
}

impl PlanError {
    /// An error in the field with this path.
    pub fn new(field: impl fmt::Display, problem: impl fmt::Display) -> PlanError {
        PlanError {
            field: field.to_string(),
            problem: problem.to_string(),
        }
    }
}

impl fmt::Display for PlanError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.field.is_empty() { "" } else { ": " };
        // Both parts may quote the plan.
        f.write_str(&printable(format!(
            "{}{separator}{}",
            self.field, self.problem
        )))
    }
}

/// A parsed plan file, which may leave out any field.
#[derive(Clone, Debug, Default)]
pub struct Document(Option<Value>);

impl std::str::FromStr for Document {
    type Err = PlanError;
    fn from_str(text: &str) -> Result<Document, PlanError> {
        let mut object = parse_object(text)?;
        super::names::resolve(&mut object)?;
        Ok(Document::of(object))
    }
}

/// The JSON object in the text of a plan.
///
/// # Errors
/// The text is not such an object.
pub fn parse_object(text: &str) -> Result<Value, PlanError> {
    let parsed = parse_to_ast(text, &CollectOptions::default(), &SYNTAX)
        .map_err(|error| PlanError::new("", format!("invalid JSON: {error}")))?;
    let Some(object @ ast::Value::Object(_)) = parsed.value else {
        return Err(PlanError::new(
            "",
            "expected a JSON object, such as {\"nodes\": 3}",
        ));
    };
    if let Some(field) = repeated_field(&object) {
        let name = field.name.as_str();
        let line = text[..=field.name.start()].lines().count();
        let problem = format!("the field {name:?} is repeated at line {line}");
        return Err(PlanError::new("", problem));
    }
    Ok(object.into())
}

impl Document {
    /// A document whose names are already resolved.
    pub fn of(object: Value) -> Document {
        Document(Some(object))
    }

    /// The position of the top-level object.
    pub fn root(&self) -> Field<'_> {
        Field {
            value: self.0.as_ref(),
            path: String::new(),
        }
    }
}

/// A position in a plan, and the value that is written there.
#[derive(Clone, Debug, Default)]
pub struct Field<'a> {
    /// `None` if the plan omits the field.
    pub value: Option<&'a Value>,
    path: String,
}

impl<'a> Field<'a> {
    /// Whether the plan has the field.
    pub fn is_written(&self) -> bool {
        self.value.is_some()
    }

    /// A field of this object.
    pub fn get(&self, name: &str) -> Field<'a> {
        let separator = if self.path.is_empty() { "" } else { "." };
        Field {
            value: self
                .value
                .and_then(|value| value.get(name))
                .filter(|value| !value.is_null()),
            path: format!("{}{separator}{name}", self.path),
        }
    }

    /// An element of this list.
    pub fn at(&self, index: usize) -> Field<'a> {
        Field {
            value: self.value.and_then(|value| value.get(index)),
            path: format!("{}[{index}]", self.path),
        }
    }

    /// The elements of a list, or `default` unwritten ones. A number stands for that many unwritten elements.
    pub fn items(&self, default: usize) -> Result<Vec<Field<'a>>, PlanError> {
        let count = match self.value {
            None => default,
            Some(Value::Array(items)) => items.len(),
            Some(other) => {
                let count = other.as_u64().filter(|count| *count <= COUNT_MAX);
                count.ok_or_else(|| {
                    self.error(format!("expected a list, or a count from 0 to {COUNT_MAX}"))
                })? as usize
            }
        };
        Ok((0..count).map(|index| self.at(index)).collect())
    }

    /// Decodes the value, if it is written.
    pub fn read<T: DeserializeOwned>(&self) -> Result<Option<T>, PlanError> {
        self.value.map(|value| self.decode(value)).transpose()
    }

    /// Reads the value with the `deserialize` function of a `#[serde(with)]` module.
    pub fn read_with<T>(
        &self,
        read: fn(&'a Value) -> serde_json::Result<T>,
    ) -> Result<Option<T>, PlanError> {
        self.value
            .map(read)
            .transpose()
            .map_err(|error| self.error(error))
    }

    /// Replaces the fields of `drawn` with the written ones, except those that the caller has `resolved`.
    pub fn over<T: Serialize + DeserializeOwned>(
        &self,
        drawn: T,
        resolved: &[&str],
    ) -> Result<T, PlanError> {
        let Some(mut written) = self.object()?.cloned() else {
            return Ok(drawn);
        };
        written.retain(|name, _| !resolved.contains(&name.as_str()));
        let mut merged = serde_json::json!(drawn);
        merge(&mut merged, Value::Object(written));
        self.decode(&merged)
    }

    /// Rejects an object with other fields than `names`.
    pub fn allow_only(&self, names: &[&str]) -> Result<(), PlanError> {
        match self
            .object()?
            .and_then(|object| object.keys().find(|name| !names.contains(&name.as_str())))
        {
            Some(name) => Err(self.get(name).error(format!(
                "unknown field, expected one of {}",
                names.join(", ")
            ))),
            None => Ok(()),
        }
    }

    /// An error in this field.
    pub fn error(&self, problem: impl fmt::Display) -> PlanError {
        PlanError::new(&self.path, problem)
    }

    /// Reports `problem` for the field `name` unless `holds`.
    pub fn require(
        &self,
        name: &str,
        holds: bool,
        problem: impl fmt::Display,
    ) -> Result<(), PlanError> {
        holds
            .then_some(())
            .ok_or_else(|| self.get(name).error(problem))
    }

    /// Reports an error for the field `name` unless `value` is in `range`.
    pub fn within<T: PartialOrd + fmt::Display>(
        &self,
        name: &str,
        value: T,
        range: RangeInclusive<T>,
    ) -> Result<(), PlanError> {
        let (low, high) = (range.start(), range.end());
        self.require(
            name,
            range.contains(&value),
            format_args!("{value} is out of range, expected {low} to {high}"),
        )
    }

    fn object(&self) -> Result<Option<&'a serde_json::Map<String, Value>>, PlanError> {
        self.value
            .map(|value| {
                value
                    .as_object()
                    .ok_or_else(|| self.error("expected an object"))
            })
            .transpose()
    }

    fn decode<T: DeserializeOwned>(&self, value: &Value) -> Result<T, PlanError> {
        serde_path_to_error::deserialize(value).map_err(|error| {
            let mut problem = error.inner().to_string();
            for rust_type in ["usize", "u64", "u32", "i64", "i32", "i16"] {
                problem = problem.replace(
                    &format!("expected {rust_type}"),
                    "expected a whole number in the field's range",
                );
            }
            match error.path().to_string().as_str() {
                "." => self.error(problem),
                path if path.starts_with('[') => {
                    PlanError::new(format!("{}{path}", self.path), problem)
                }
                path => self.get(path).error(problem),
            }
        })
    }
}

fn merge(base: &mut Value, written: Value) {
    match (base, written) {
        (Value::Object(base), Value::Object(written)) => {
            for (name, value) in written {
                merge(base.entry(name).or_insert(Value::Null), value);
            }
        }
        (_, Value::Null) => {}
        (base, written) => *base = written,
    }
}

/// A field that would silently replace an earlier one of its object.
fn repeated_field<'a>(value: &'a ast::Value<'a>) -> Option<&'a ast::ObjectProp<'a>> {
    if let ast::Value::Array(array) = value {
        return array.elements.iter().find_map(repeated_field);
    }
    let mut names = BTreeSet::new();
    value.as_object()?.properties.iter().find_map(|field| {
        if names.insert(field.name.as_str()) {
            repeated_field(&field.value)
        } else {
            Some(field)
        }
    })
}

/// Indented JSON with each object of a list on one line.
pub fn format(value: &impl Serialize) -> String {
    let pretty = serde_json::to_string_pretty(value).expect("plans have only string keys");
    let (mut text, mut element_indent) = (String::new(), None);
    for line in escape::output(&pretty).lines() {
        let content = line.trim_start();
        let indent = line.len() - content.len();
        text += if element_indent.is_some() {
            content
        } else {
            line
        };
        element_indent = match element_indent {
            None => (content == "{" && indent > 0).then_some(indent),
            Some(start) => (indent > start).then_some(start),
        };
        text.push(if element_indent.is_some() { ' ' } else { '\n' });
    }
    text
}

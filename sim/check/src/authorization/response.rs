//! Compares a response of any API with the verdicts of its row in the table.

use trialog_wire::ids::Uuid;
use trialog_wire::wire::ErrorCode;

use crate::message::Value;

const DENIALS: [ErrorCode; 4] = [
    ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode::GROUP_AUTHORIZATION_FAILED,
    ErrorCode::TOPIC_AUTHORIZATION_FAILED,
    ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
];
/// The fields that name the resource of an entry, in requests and responses.
const NAME_FIELDS: [&str; 7] = [
    "topic_name",
    "name",
    "topic",
    "group_id",
    "key",
    "transactional_id",
    "resource_name",
];

/// The result of authorization for a request, or for one resource in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It gets no authorization error.
    Allowed,
    /// It gets this error, and no data.
    Denied(ErrorCode),
    /// It gets no data, but validation may precede authorization and give another error.
    Fails,
    Unchecked,
}

/// The verdicts for a request or an entry of it, and for the entries in it.
#[derive(Debug)]
pub(super) struct Expected<'a> {
    /// The request, or the entry.
    pub subject: &'a Value,
    pub verdict: Verdict,
    /// The field of the response that has the results of `parts`.
    pub list: &'static str,
    pub parts: Vec<Expected<'a>>,
    /// A name that a denial may reveal.
    pub visible_name: Option<&'a str>,
    /// The response may leave it out, even if it is denied.
    pub is_optional: bool,
}

impl Verdict {
    /// The first verdict that is not `Allowed`.
    pub fn and(self, next: Verdict) -> Verdict {
        if self == Verdict::Allowed { next } else { self }
    }

    /// Lets an invalid entry fail with any error in place of its denial.
    pub fn unless_invalid(self, is_invalid: bool) -> Verdict {
        match self {
            Verdict::Denied(_) if is_invalid => Verdict::Fails,
            _ => self,
        }
    }
}

impl<'a> Expected<'a> {
    pub fn new(subject: &'a Value, verdict: Verdict) -> Expected<'a> {
        Expected {
            subject,
            verdict,
            list: "",
            parts: Vec::new(),
            visible_name: None,
            // Results are per partition.
            is_optional: subject
                .fields()
                .iter()
                .any(|(name, value)| name.starts_with("partition") && value.items().is_empty()),
        }
    }

    /// Adds a verdict for each entry in the subject's list `from`. The response has their results in its list `to`.
    pub fn each(
        self,
        from: &str,
        to: &'static str,
        verdict: impl Fn(&'a Value) -> Verdict,
    ) -> Expected<'a> {
        self.nested(from, to, |entry| Expected::new(entry, verdict(entry)))
    }

    /// As [`Expected::each`], for entries that need more than a verdict.
    pub fn nested(
        mut self,
        from: &str,
        to: &'static str,
        part: impl Fn(&'a Value) -> Expected<'a>,
    ) -> Expected<'a> {
        self.list = to;
        self.parts
            .extend(self.subject.get(from).items().iter().map(part));
        self
    }

    /// `is_exact` is false below an error, which may replace the denials.
    pub fn check(&self, request: &Value, result: &Value, is_exact: bool) -> Result<(), String> {
        let subject = || match name_of(self.subject).filter(|_| self.subject != request) {
            Some(name) => format!("{name:?}"),
            None if self.subject == request => "a request".to_owned(),
            None => format!("the topic {}", self.subject.get("topic_id").id()),
        };
        match self.verdict.unless_invalid(!is_exact) {
            Verdict::Unchecked => Ok(()),
            Verdict::Allowed => match self.has_denial(result) {
                true => Err(format!("denied {}, which its ACLs allow", subject())),
                false => self.check_parts(request, result),
            },
            verdict => {
                let is_right = |code: &ErrorCode| match verdict {
                    Verdict::Denied(denial) => *code == denial,
                    _ => *code != ErrorCode::NONE,
                };
                if let Some(code) = errors(result).iter().find(|code| !is_right(code)) {
                    return Err(format!(
                        "returned {code} for {}, which its ACLs forbid",
                        subject()
                    ));
                }
                match self.revealed(request, result) {
                    Some(value) => Err(format!("revealed {value} when it rejected {}", subject())),
                    None => Ok(()),
                }
            }
        }
    }

    /// Whether the result has a denial outside the results of the parts. That of a new topic's properties is checked separately.
    fn has_denial(&self, result: &Value) -> bool {
        let mut fields = result.fields().iter();
        fields.any(|(name, value)| {
            *name != self.list && *name != "topic_config_error_code" && value.any(&is_denial)
        })
    }

    fn check_parts(&self, request: &Value, result: &Value) -> Result<(), String> {
        let (entries, is_exact) = (result.get(self.list).items(), succeeded(result));
        for entry in entries {
            // A request may name a resource twice, and in two ways.
            let parts = self.parts.iter().filter(|part| part.is_subject_of(entry));
            let checked = parts.map(|part| part.check(request, entry, is_exact));
            match checked.reduce(Result::or) {
                Some(checked) => checked?,
                None if entry.any(&is_denial) => {
                    return Err(format!("denied {entry}, which was not requested"));
                }
                None => {}
            }
        }
        let is_missing = |part: &&Expected| {
            matches!(part.verdict, Verdict::Denied(_))
                && !part.is_optional
                && !entries.iter().any(|entry| part.is_subject_of(entry))
        };
        match self.parts.iter().find(is_missing).filter(|_| is_exact) {
            Some(part) => Err(format!("returned no denial for {}", part.subject)),
            None => Ok(()),
        }
    }

    fn is_subject_of(&self, entry: &Value) -> bool {
        match (self.subject.get("topic_id").id(), name_of(self.subject)) {
            (Uuid::ZERO, Some(name)) => {
                name_of(entry) == Some(name)
                    && self.subject.get("resource_type") == entry.get("resource_type")
            }
            (id, _) => id == entry.get("topic_id").id(),
        }
    }

    /// A value in the result that is neither a placeholder nor repeated from the request.
    fn revealed<'r>(&self, request: &Value, result: &'r Value) -> Option<&'r Value> {
        let is_placeholder = match result {
            Value::Struct(fields) => {
                let mut fields = fields
                    .iter()
                    .filter(|(name, _)| !["error_message", "throttle_time_ms"].contains(name));
                return fields.find_map(|(_, value)| self.revealed(request, value));
            }
            Value::List(items) => {
                return items.iter().find_map(|item| self.revealed(request, item));
            }
            Value::Null | Value::Error(_) => true,
            Value::Int(number) => [-1, 0, 1, i32::MIN.into()].contains(number),
            Value::Text(text) => text.is_empty() || self.visible_name == Some(text.as_str()),
            Value::Bytes(bytes) => bytes.is_empty(),
            Value::Id(id) => *id == Uuid::ZERO,
        };
        (!is_placeholder && !request.any(&|value| value == result)).then_some(result)
    }
}

/// The name of the resource in an entry.
pub(super) fn name_of(entry: &Value) -> Option<&str> {
    entry
        .text()
        .or_else(|| NAME_FIELDS.iter().find_map(|field| entry.get(field).text()))
}

/// Whether a struct has no error of its own.
pub(super) fn succeeded(result: &Value) -> bool {
    own_error(result).is_none_or(|code| code == ErrorCode::NONE)
}

/// The error of a struct if it has one, and otherwise the codes of the results in it.
pub(super) fn errors(result: &Value) -> Vec<ErrorCode> {
    let mut codes = Vec::new();
    if succeeded(result) {
        codes.extend(result.children().flat_map(errors));
    }
    if codes.is_empty() {
        codes.extend(own_error(result));
    }
    codes
}

fn own_error(result: &Value) -> Option<ErrorCode> {
    // A ShareFetch that fetches nothing has only the result of its acknowledgements.
    if let (Value::Error(ErrorCode::NONE), Value::Error(code)) = (
        result.get("error_code"),
        result.get("acknowledge_error_code"),
    ) {
        return Some(*code);
    }
    result.fields().iter().find_map(|(_, value)| match value {
        Value::Error(code) => Some(*code),
        _ => None,
    })
}

fn is_denial(value: &Value) -> bool {
    matches!(value, Value::Error(code) if DENIALS.contains(code))
}

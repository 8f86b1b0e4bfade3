//! Phrases that the descriptions of several kinds of event share.

use serde_json::Value;
use trialog_sim_base::members::short_id;

pub fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    format!("[{}]", items.join(", "))
}

pub fn offsets(first: i64, last: i64) -> String {
    match first == last {
        true => format!("offset {first}"),
        false => format!("offsets {first} to {last}"),
    }
}

/// A field of a message or an input of a decision, as `name=value`.
pub fn field(name: &str, value: &Value) -> String {
    let value = plain(value);
    let value = if name == "member" {
        short_id(&value)
    } else {
        &value
    };
    format!("{name}={value}")
}

fn plain(value: &Value) -> String {
    match value {
        Value::String(text) if !text.is_empty() => text.clone(),
        Value::Array(items) => list(items.iter().map(plain)),
        Value::Null => "none".to_owned(),
        other => other.to_string(),
    }
}

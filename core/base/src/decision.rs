//! Why a node commits, rejects, deletes, truncates, skips or elects: what explains a failure.
//!
//! Code that takes such a decision calls [`decision!`](crate::decision!) with the values that the
//! rule depends on. Decisions are not events, so logs, metrics and recordings never see them. Only
//! a tracer enables them; otherwise each costs one branch. On the path of every Produce or Fetch
//! even that counts, so report the rejection there, and not the acceptance.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::ops::Range;
use std::time::Duration;

use trialog_wire::ids::{ConnId, LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerId, Uuid};
use trialog_wire::{ErrorCode, Str};

/// Adds a [`Decision`](crate::decision::Decision) to the field `decisions` of the first argument.
///
/// The subject, the action and the reason follow, and then the inputs, as `name = value` or the
/// name of a variable. They are evaluated only under a tracer, and in a `Fn` closure: they can
/// change no state, and cannot use `mutate!`. Report settings as they are configured, and no
/// record keys or values.
///
/// An explanation prefers decisions whose offsets the violation names, whose input `epoch`,
/// `producer` or `error` it names, whose action shares its words, and actions that warn in capitals.
/// It keeps decisions with different values of `follower` apart.
#[macro_export]
macro_rules! decision {
    (@value $name:ident) => { $name };
    (@value $name:ident $value:expr) => { $value };
    ($out:expr, $subject:expr, $action:expr, $reason:expr
        $(, $name:ident $(= $value:expr)?)* $(,)?) => {
        if $out.decisions.is_enabled() {
            let decision = $crate::decision::build(&|| $crate::decision::Decision {
                subject: $subject,
                action: $action,
                reason: $reason,
                inputs: vec![$((
                    stringify!($name),
                    $crate::decision::ToValue::to_value(&$crate::decision!(@value $name $($value)?)),
                )),*],
            });
            $out.decisions.push(decision);
        }
    };
}

/// One decision. It reads as "node 1 `action`, because `reason`".
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// What it affects.
    pub subject: Subject,
    /// Such as `deletes a segment`. An explanation keeps the last decisions of each action.
    pub action: &'static str,
    /// Such as `it is below the log start`.
    pub reason: &'static str,
    /// The values that the rule depends on, by name.
    pub inputs: Vec<(&'static str, Value)>,
}

/// What a decision affects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// A partition as `topic-index`, and the offsets if only some are affected.
    Partition(String, Option<Range<Offset>>),
    /// The metadata log or its quorum.
    Quorum,
    /// A group, by its id.
    Group(Str),
    /// A transactional id.
    Transaction(Str),
    /// A broker, with all its replicas.
    Broker(NodeId),
    /// A connection of the deciding node.
    Connection(ConnId),
}

impl Subject {
    /// An entire partition.
    pub fn partition(topic: &str, index: impl Display) -> Subject {
        Subject::Partition(format!("{topic}-{index}"), None)
    }

    /// Some offsets of a partition.
    pub fn records(topic: &str, index: impl Display, offsets: Range<Offset>) -> Subject {
        Subject::Partition(format!("{topic}-{index}"), Some(offsets))
    }
}

/// The decisions of a step. The default collects none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decisions(Option<Vec<Decision>>);

impl Decisions {
    /// Collects decisions until the next [`Decisions::take`].
    pub fn enable(&mut self) {
        self.0.get_or_insert_default();
    }

    /// Whether decisions are collected.
    #[inline]
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Adds a decision, if they are collected.
    pub fn push(&mut self, decision: Decision) {
        if let Some(decisions) = &mut self.0 {
            decisions.push(decision);
        }
    }

    /// Stops collecting, and returns the decisions.
    pub fn take(&mut self) -> Vec<Decision> {
        self.0.take().unwrap_or_default()
    }
}

/// An input of a decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// Unknown, or not set.
    Absent,
    /// A condition.
    Flag(bool),
    /// An offset, id, size or count, or a duration in milliseconds.
    Number(i64),
    /// A name. Clients may choose it, so escape it before printing.
    Text(String),
    /// Several values.
    List(Vec<Value>),
}

/// A type that can be an input. Structs cannot: name the fields that matter.
pub trait ToValue {
    /// The input's value.
    fn to_value(&self) -> Value;
}

macro_rules! to_value {
    ($($type:ty),+ => |$this:ident| $value:expr) => {$(
        impl ToValue for $type {
            fn to_value(&self) -> Value {
                let $this = self;
                $value
            }
        }
    )+};
}

to_value!(bool => |flag| Value::Flag(*flag));
to_value!(i64 => |number| Value::Number(*number));
to_value!(i8, u8, i16, u16, i32, u32 => |number| Value::Number(i64::from(*number)));
to_value!(u64, u128, usize => |number| Value::Number(i64::try_from(*number).unwrap_or(i64::MAX)));
to_value!(LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerId => |id| id.0.to_value());
to_value!(Duration => |duration| duration.as_millis().to_value());
to_value!(str, String, Str, Uuid => |text| Value::Text(text.to_string()));
to_value!(ErrorCode => |code| (*code != ErrorCode::NONE).then(|| code.to_string()).to_value());

impl<T: ToValue + ?Sized> ToValue for &T {
    fn to_value(&self) -> Value {
        T::to_value(self)
    }
}

impl<T: ToValue> ToValue for Option<T> {
    fn to_value(&self) -> Value {
        self.as_ref().map_or(Value::Absent, T::to_value)
    }
}

impl<T: ToValue> ToValue for [T] {
    fn to_value(&self) -> Value {
        Value::List(self.iter().map(T::to_value).collect())
    }
}

impl<T: ToValue> ToValue for Vec<T> {
    fn to_value(&self) -> Value {
        self.as_slice().to_value()
    }
}

impl<T: ToValue> ToValue for BTreeSet<T> {
    fn to_value(&self) -> Value {
        Value::List(self.iter().map(T::to_value).collect())
    }
}

/// For [`decision!`](crate::decision!): keeps the code that builds a decision out of its caller.
#[cold]
#[inline(never)]
pub fn build(decision: &dyn Fn() -> Decision) -> Decision {
    decision()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::Effects;

    #[test]
    fn inputs_are_evaluated_only_while_decisions_are_collected() {
        let mut out = Effects::default();
        let decide = |out: &mut Effects, votes: &[i32]| {
            decision!(out, Subject::Quorum, "leads", "it won", first = votes[0]);
        };
        decide(&mut out, &[]);
        out.decisions.enable();
        decide(&mut out, &[7]);
        assert_eq!(
            out.decisions.take()[0].inputs,
            [("first", Value::Number(7))]
        );
        decide(&mut out, &[]);
        assert_eq!(out, Effects::default());
    }
}

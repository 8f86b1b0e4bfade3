//! Describes outcomes in violation messages: field by field, and only the fields that differ.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use trialog_sim_base::difference::first_difference;
use trialog_sim_base::members::{assigned_partitions, short_id};
use trialog_wire::wire::{ErrorCode, Str};

use super::outcome::{MemberDescription, Outcome, Partitions};

/// With topic ids, which the checker replaces by names when it reports.
pub(super) fn partitions(partitions: &Partitions) -> String {
    list(
        partitions
            .iter()
            .map(|(topic, index)| format!("{topic}-{index}")),
    )
}

fn list(items: impl IntoIterator<Item = String>) -> String {
    format!("[{}]", items.into_iter().collect::<Vec<_>>().join(", "))
}

fn members<'a>(ids: impl Iterator<Item = &'a Str>) -> String {
    list(ids.map(|id| short_id(id).to_owned()))
}

fn assignment(bytes: &Bytes) -> String {
    assigned_partitions(bytes)
        .map_or_else(|| format!("the bytes \"{}\"", bytes.escape_ascii()), list)
}

fn result(code: ErrorCode) -> String {
    if code == ErrorCode::NONE {
        "success".to_owned()
    } else {
        code.to_string()
    }
}

impl Outcome {
    /// Says how `actual` differs from this expected outcome.
    pub(super) fn difference(&self, actual: &Outcome) -> Option<String> {
        if self == actual {
            return None;
        }
        if std::mem::discriminant(self) != std::mem::discriminant(actual) {
            return Some(format!("expected {self}, found {actual}"));
        }
        let sides = [self.fields(), actual.fields()];
        let mut seen = BTreeSet::new();
        let names = sides
            .iter()
            .flatten()
            .map(|(name, _)| name)
            .filter(|name| seen.insert(*name));
        let differences = names.filter_map(|name| {
            let [expected, found] = sides.each_ref().map(|fields| {
                fields
                    .iter()
                    .find(|(field, _)| field == name)
                    .map_or("absent", |(_, value)| value)
            });
            (expected != found).then(|| format!("{name} should be {expected} but is {found}"))
        });
        let differences: Vec<String> = differences.collect();
        Some(match differences.is_empty() {
            // The difference is in a detail that `fields` leaves out.
            true => first_difference(self, actual),
            false => differences.join("; "),
        })
    }

    fn fields(&self) -> Vec<(String, String)> {
        let mut fields = Vec::new();
        let mut add = |name: &str, value: String| fields.push((name.to_owned(), value));
        match self {
            Outcome::Code(code) => add("result", result(*code)),
            Outcome::MemberIdRequired(id) => add("required member id", id.to_string()),
            Outcome::Joined(joined) => {
                add("member id", short_id(&joined.member).to_owned());
                add("generation", joined.generation.to_string());
                add("leader", short_id(&joined.leader).to_owned());
                add("protocol", joined.protocol.to_string());
                add("member list", members(joined.members.keys()));
            }
            Outcome::Synced(bytes, _) => add("assignment", assignment(bytes)),
            Outcome::Left(codes) => {
                add("result", list(codes.iter().map(|(.., code)| result(*code))))
            }
            Outcome::Heartbeat {
                epoch,
                interval_ms,
                assignment,
                ..
            } => {
                add("member epoch", epoch.to_string());
                add("heartbeat interval", format!("{interval_ms} ms"));
                add(
                    "assignment",
                    assignment
                        .as_ref()
                        .map_or("unchanged".to_owned(), partitions),
                );
            }
            Outcome::StreamsHeartbeat(reply) => {
                for (name, value) in reply.fields() {
                    add(name, value);
                }
            }
            Outcome::PartitionCodes(codes) => {
                for ((topic, index), code) in codes {
                    add(&format!("result for {topic}-{index}"), result(*code));
                }
            }
            Outcome::Offsets(offsets) => {
                for ((topic, index), fetched) in offsets {
                    let value = match fetched {
                        Ok((offset, epoch, _)) => format!("{offset} (leader epoch {epoch})"),
                        Err(code) => result(*code),
                    };
                    add(&format!("committed offset of {topic}-{index}"), value);
                }
            }
            Outcome::Described(group) => {
                add("group state", group.state.to_string());
                if let Some((group_epoch, assignment_epoch)) = group.epochs {
                    add("group epoch", group_epoch.to_string());
                    add("assignment epoch", assignment_epoch.to_string());
                }
                for (id, member) in &group.members {
                    let value = match member {
                        MemberDescription::Streams(member) => member.to_string(),
                        MemberDescription::Classic {
                            assignment: bytes, ..
                        } => format!("a member with {}", assignment(bytes)),
                        MemberDescription::Consumer {
                            epoch,
                            owned,
                            target,
                            ..
                        } => {
                            format!(
                                "a member in epoch {epoch} with {} and target {}",
                                partitions(owned),
                                partitions(target)
                            )
                        }
                    };
                    add(short_id(id), value);
                }
            }
            Outcome::Listed(groups) => {
                for [name, kind, _, state] in groups {
                    add(name, format!("a {state} {kind} group"));
                }
            }
        }
        fields
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Outcome::Code(code) = self {
            return f.write_str(&result(*code));
        }
        let fields: Vec<String> = self
            .fields()
            .iter()
            .map(|(name, value)| format!("{name}: {value}"))
            .collect();
        write!(f, "({})", fields.join(", "))
    }
}

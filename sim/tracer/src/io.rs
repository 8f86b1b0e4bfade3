//! Describes the raw inputs, effects and events of a node, without payload bytes.

use trialog_base::event::{BalanceEvent, CleanerEvent, Event as NodeEvent, GroupEvent, Level};
use trialog_base::io::{DiskDone, DiskOp, Effect, Input, Token};
use trialog_sim_base::members::short_id;

use trialog_sim_trace::Cleaning;
use trialog_sim_trace::{Event, Kind, Status};

fn name(token: Token) -> String {
    format!("{:?} {}.{}", token.component, token.slot, token.generation)
}

pub fn input(input: &Input) -> String {
    match input {
        Input::Frame { conn, frame } => format!("{conn:?} frame of {} bytes", frame.len()),
        Input::Produce { conn, produce } => {
            format!("{conn:?} frame of {} bytes", produce.frame.len())
        }
        Input::Disk { token, result } => match result {
            Ok(DiskDone::Read(bytes)) => format!("{} read {} bytes", name(*token), bytes.len()),
            Ok(done) => format!("{} {done:?}", name(*token)),
            Err(error) => format!("{} {error:?}", name(*token)),
        },
        Input::Worked { token, .. } => format!("{} job done", name(*token)),
        Input::Start
        | Input::Opened { .. }
        | Input::Certified { .. }
        | Input::Sasl { .. }
        | Input::Connected { .. }
        | Input::ConnectFailed { .. }
        | Input::Sent { .. }
        | Input::HalfClosed { .. }
        | Input::Closed { .. }
        | Input::DiskUsage { .. }
        | Input::DriverMemory { .. }
        | Input::OffsetQueries { .. }
        | Input::Object { .. }
        | Input::BeginBatch
        | Input::EndBatch
        | Input::Wakeup
        | Input::Shutdown => format!("{input:?}"),
    }
}

pub fn effect(effect: &Effect) -> String {
    match effect {
        Effect::Send { conn, parts } => format!("{conn:?} send {} bytes", parts.len()),
        Effect::Disk { token, op, .. } => format!("{} {}", name(*token), disk_op(op)),
        Effect::Work { token, .. } => format!("{} work", name(*token)),
        Effect::Connect { .. }
        | Effect::Object { .. }
        | Effect::Sasl { .. }
        | Effect::Pause { .. }
        | Effect::Resume { .. }
        | Effect::Spill { .. }
        | Effect::Close { .. }
        | Effect::FrameLimit { .. }
        | Effect::Halt { .. } => format!("{effect:?}"),
    }
}

/// The trace event for what a node reports, unless its state or its messages already show it.
pub fn reported(at: u64, node: i32, event: &NodeEvent) -> Option<Event> {
    let log_line = |message| Event::new(at, Some(node), Kind::Log { message });
    Some(match event {
        NodeEvent::Ready { .. } => Event::new(at, Some(node), Kind::Process { status: Status::Up }),
        NodeEvent::TailTruncated { log, end, bytes } => {
            log_line(format!("truncates {bytes} damaged bytes: end {end}")).in_partition(log)
        }
        NodeEvent::Cleaner(CleanerEvent::Cleaned {
            log,
            end,
            bytes_before,
            bytes_after,
            ..
        }) => {
            let step = Cleaning::PassCompleted {
                end: end.0,
                bytes_before: *bytes_before,
                bytes_after: *bytes_after,
            };
            Event::new(at, Some(node), Kind::Cleaning(step)).in_partition(log)
        }
        NodeEvent::Cleaner(CleanerEvent::Failed { log, message, .. }) => {
            let step = Cleaning::PassFailed {
                message: message.clone(),
            };
            Event::new(at, Some(node), Kind::Cleaning(step)).in_partition(log)
        }
        NodeEvent::Balance(decision) => match &**decision {
            BalanceEvent::Move { topic, step, stage } => {
                let (reason, from, to) = (step.reason.name(), &step.from, &step.to);
                let log = format!("{topic}-{}", step.index);
                log_line(format!("moves {from:?} to {to:?} for {reason}: {stage:?}"))
                    .in_partition(&log)
            }
            BalanceEvent::Waiting { group, .. } => log_line(format!(
                "delays the moves for {}: {}",
                group.reason.name(),
                group.obstacle.explanation()
            )),
        },
        NodeEvent::Storage(change) => log_line(change.to_string()).in_partition(change.log()),
        NodeEvent::PartitionOffline { log, message } => log_line(message.clone()).in_partition(log),
        NodeEvent::DirectoryFailed { message, .. } => log_line(message.clone()),
        NodeEvent::DirectoryStalled {
            path,
            operation,
            duration_ms,
        } => log_line(format!(
            "{path} has completed no {operation} for {duration_ms} ms"
        )),
        NodeEvent::DirectoryResumed { path } => log_line(format!("{path} completes writes again")),
        NodeEvent::Note { level, message } if *level >= Level::Warn => log_line(message.clone()),
        NodeEvent::Group(group, change) => Event {
            group: Some(group.to_string()),
            ..log_line(match change {
                GroupEvent::RebalanceStarted { reason, .. } => {
                    format!("starts a rebalance: {}", reason.name())
                }
                GroupEvent::RebalanceCompleted {
                    generation,
                    members,
                } => {
                    format!("completes the rebalance: generation={generation} members={members}")
                }
                GroupEvent::MemberEvicted { member, reason } => {
                    format!("evicts {}: {}", short_id(member), reason.name())
                }
            })
        },
        _ => return None,
    })
}

/// One line about an operation, without payload bytes.
fn disk_op(op: &DiskOp) -> String {
    match op {
        DiskOp::Write { file, at, data } => {
            format!("Write {{ file: {file}, at: {at}, len: {} }}", data.len())
        }
        DiskOp::WriteSynced { file, at, data } => {
            format!(
                "WriteSynced {{ file: {file}, at: {at}, len: {} }}",
                data.len()
            )
        }
        DiskOp::MakeDir { .. }
        | DiskOp::OpenDir { .. }
        | DiskOp::CloseDir { .. }
        | DiskOp::RemoveDir { .. }
        | DiskOp::List { .. }
        | DiskOp::Create { .. }
        | DiskOp::Open { .. }
        | DiskOp::Close { .. }
        | DiskOp::Rename { .. }
        | DiskOp::Unlink { .. }
        | DiskOp::SyncDir { .. }
        | DiskOp::SyncFileSystem { .. }
        | DiskOp::Read { .. }
        | DiskOp::Truncate { .. }
        | DiskOp::Allocate { .. }
        | DiskOp::SetModified { .. }
        | DiskOp::Sync { .. } => format!("{op:?}"),
    }
}

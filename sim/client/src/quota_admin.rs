//! Sets, changes and removes quotas of the other clients while faults are injected, and removes all of them afterwards.
//!
//! The other clients ignore throttle times, so the nodes have to hold them back.

use serde::{Deserialize, Serialize};
use trialog_core::wire::{
    AlterClientQuotasRequest, DescribeClientQuotasRequest, ErrorCode, F64Bits,
    alter_client_quotas_request as alter,
};
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::net::{ClientId, ToClient};
use trialog_sim_base::text::Nanos;
use trialog_sim_base::{Invariant, message};

use crate::session::{Session, SessionEvent};
use crate::{Client, Cx, Profile};

/// A quota's key, and the values to draw from.
pub type Kind = (&'static str, &'static [f64]);

/// The quota of clients that write.
pub const PRODUCE: Kind = ("producer_byte_rate", &[300.0, 2000.0, 20_000.0]);
/// The quota of clients that read.
pub const FETCH: Kind = ("consumer_byte_rate", &[100.0, 1000.0, 10_000.0]);
/// About 1 and 5 requests per second.
pub const REQUEST: Kind = ("request_percentage", &[0.002, 0.01]);

/// The client's part of a plan.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Its client id.
    pub id: ClientId,
    /// The mean time between requests.
    pub interval: Nanos,
    /// Its connection.
    pub connection: Profile,
}

#[derive(Clone, Copy, Debug)]
enum Tag {
    Alter,
    Describe,
}

/// The state machine.
#[derive(Clone, Debug)]
pub struct QuotaAdmin {
    session: Session<Tag>,
    interval: u64,
    targets: Vec<(ClientId, Kind)>,
    next_at: u64,
    /// It only removes quotas. It keeps looking for them, because a change that timed out may take effect late.
    is_stopped: bool,
}

impl QuotaAdmin {
    /// `targets` lists the quotas that it may set.
    #[must_use]
    pub fn new(settings: &Settings, targets: Vec<(ClientId, Kind)>) -> QuotaAdmin {
        QuotaAdmin {
            session: Session::new(settings.connection),
            interval: settings.interval.0,
            targets,
            next_at: 0,
            is_stopped: false,
        }
    }

    fn can_send(&self) -> bool {
        self.session.is_up() && self.session.in_flight() == 0
    }

    fn draw_change(&self, cx: &mut Cx<'_>) -> alter::EntryData {
        let (client, (key, values)) = self.targets[cx.below(self.targets.len() as u64, 3) as usize];
        let value = values.get(cx.below(values.len() as u64 + 1, 4) as usize);
        let mut entity = vec![message!(alter_client_quotas_request::EntityData {
            entity_type: "client-id".into(),
            entity_name: Some(format!("client-{client}").into()),
        })];
        if client % 2 == 0 {
            let default_user = message!(alter_client_quotas_request::EntityData {
                entity_type: "user".into(),
                entity_name: None,
            });
            entity.insert(cx.below(2, 5) as usize, default_user);
        }
        let ops = vec![message!(alter_client_quotas_request::OpData {
            key: key.into(),
            value: F64Bits(value.map_or(0, |value| value.to_bits())),
            remove: value.is_none(),
        })];
        message!(alter_client_quotas_request::EntryData { entity, ops })
    }

    fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        tag: Tag,
        version: i16,
        frame: bytes::Bytes,
    ) -> Option<()> {
        let error = match tag {
            Tag::Alter => {
                let response =
                    Session::<Tag>::decode::<AlterClientQuotasRequest>(cx, version, frame)?;
                let mut codes = response.entries.iter().map(|entry| entry.error_code);
                codes.find(|code| *code != ErrorCode::NONE)
            }
            Tag::Describe => {
                let response =
                    Session::<Tag>::decode::<DescribeClientQuotasRequest>(cx, version, frame)?;
                let entries = Vec::from_iter(response.entries.into_iter().flatten().map(removal));
                if self.is_stopped && !entries.is_empty() && self.can_send() {
                    self.session.request(
                        cx,
                        &message!(AlterClientQuotasRequest { entries }),
                        Tag::Alter,
                    );
                }
                Some(response.error_code).filter(|code| *code != ErrorCode::NONE)
            }
        }?;
        let message = format!("a valid request to {tag:?} quotas returned {error}");
        cx.checker.violate(Invariant::Protocol, message);
        Some(())
    }
}

impl Client for QuotaAdmin {
    fn name(&self) -> String {
        "the quota admin".to_owned()
    }

    fn on_event(&mut self, cx: &mut Cx<'_>, event: Option<ToClient>) {
        for session_event in self.session.on_event(cx, event) {
            if let SessionEvent::Response {
                tag,
                version,
                frame,
            } = session_event
            {
                self.on_response(cx, tag, version, frame);
            }
        }
        if !self.can_send() || cx.now < self.next_at {
            return;
        }
        self.next_at = cx.now + self.interval / 2 + cx.below(self.interval + 1, 1);
        if self.is_stopped || self.targets.is_empty() || cx.below(5, 2) == 0 {
            self.session
                .request(cx, &DescribeClientQuotasRequest::default(), Tag::Describe);
        } else {
            let entries = vec![self.draw_change(cx)];
            self.session.request(
                cx,
                &message!(AlterClientQuotasRequest { entries }),
                Tag::Alter,
            );
        }
    }

    fn next_wake(&self) -> u64 {
        match self.can_send() {
            true => self.next_at,
            false => self.session.next_wake(),
        }
    }

    fn restart(&mut self, cx: &mut Cx<'_>) {
        self.session.restart(cx);
    }

    fn wind_down(&mut self, now: u64) {
        (self.is_stopped, self.interval, self.next_at) = (true, SECOND, now);
    }
}

fn removal(
    entry: trialog_core::wire::describe_client_quotas_response::EntryData,
) -> alter::EntryData {
    let entity = entry.entity.into_iter().map(|part| {
        message!(alter_client_quotas_request::EntityData {
            entity_type: part.entity_type,
            entity_name: part.entity_name,
        })
    });
    let ops = entry.values.into_iter().map(|value| {
        message!(alter_client_quotas_request::OpData {
            key: value.key,
            remove: true
        })
    });
    message!(alter_client_quotas_request::EntryData {
        entity: entity.collect(),
        ops: ops.collect()
    })
}

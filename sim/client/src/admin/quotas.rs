//! Sets, changes and removes quotas of the other clients while faults are injected, and removes all of them afterwards.
//!
//! The other clients ignore throttle times, so the nodes have to hold them back.
//!
//! No request is late while its connection is throttled. A fetch need not return all the records
//! that would fit if its node had a fetch quota for that client meanwhile.

use serde::{Deserialize, Serialize};
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::net::ClientId;
use trialog_sim_base::text::Nanos;
use trialog_sim_base::{Invariant, message};
use trialog_wire::wire::{
    AlterClientQuotasRequest, DescribeClientQuotasRequest, ErrorCode, F64Bits,
    alter_client_quotas_request as alter,
};

use super::{Sender, Workload};
use crate::session::Session;
use crate::{Cx, Profile};

/// A quota's key, and the values to draw from.
pub type Kind = (&'static str, &'static [f64]);

/// The quota of clients that write.
pub const PRODUCE: Kind = ("producer_byte_rate", &[300.0, 2000.0, 20_000.0]);
/// The quota of clients that read.
pub const FETCH: Kind = ("consumer_byte_rate", &[100.0, 1000.0, 10_000.0]);
/// About 1 and 5 requests per second.
pub const REQUEST: Kind = ("request_percentage", &[0.002, 0.01]);

/// The request that sets the `consumer_byte_rate` of the default user.
pub(crate) fn limit_consumers(rate: u32) -> AlterClientQuotasRequest {
    let entity = vec![message!(alter_client_quotas_request::EntityData {
        entity_type: "user".into(),
        entity_name: None
    })];
    let ops = vec![message!(alter_client_quotas_request::OpData {
        key: FETCH.0.into(),
        value: F64Bits(f64::from(rate).to_bits())
    })];
    let entries = vec![message!(alter_client_quotas_request::EntryData {
        entity,
        ops
    })];
    message!(AlterClientQuotasRequest { entries })
}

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

/// The request in flight.
#[derive(Clone, Copy, Debug)]
pub enum Tag {
    /// AlterClientQuotas.
    Alter,
    /// DescribeClientQuotas.
    Describe,
}

/// The workload that manages quotas. After the faults it keeps looking for quotas to remove,
/// because a change that timed out may take effect late.
#[derive(Clone, Debug)]
pub struct Quotas {
    interval: u64,
    targets: Vec<(ClientId, Kind)>,
}

impl Quotas {
    /// `targets` lists the quotas that it may set.
    #[must_use]
    pub fn new(settings: &Settings, targets: Vec<(ClientId, Kind)>) -> Quotas {
        Quotas {
            interval: settings.interval.0,
            targets,
        }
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
}

impl Workload for Quotas {
    const NAME: &'static str = "the quota admin";
    type Tag = Tag;

    fn send_next(&mut self, cx: &mut Cx<'_>, sender: &mut Sender<Self::Tag>) {
        let interval = if sender.is_winding_down {
            SECOND
        } else {
            self.interval
        };
        sender.pause_around(cx, interval, 1);
        if sender.is_winding_down || self.targets.is_empty() || cx.below(5, 2) == 0 {
            sender
                .session
                .request(cx, &DescribeClientQuotasRequest::default(), Tag::Describe);
        } else {
            let entries = vec![self.draw_change(cx)];
            sender.session.request(
                cx,
                &message!(AlterClientQuotasRequest { entries }),
                Tag::Alter,
            );
        }
    }

    fn on_response(
        &mut self,
        cx: &mut Cx<'_>,
        sender: &mut Sender<Self::Tag>,
        tag: Tag,
        version: i16,
        frame: bytes::Bytes,
    ) {
        let error = match tag {
            Tag::Alter => {
                let Some(response) =
                    Session::<Tag>::decode::<AlterClientQuotasRequest>(cx, version, frame)
                else {
                    return;
                };
                let mut codes = response.entries.iter().map(|entry| entry.error_code);
                codes.find(|code| *code != ErrorCode::NONE)
            }
            Tag::Describe => {
                let Some(response) =
                    Session::<Tag>::decode::<DescribeClientQuotasRequest>(cx, version, frame)
                else {
                    return;
                };
                let entries = Vec::from_iter(response.entries.into_iter().flatten().map(removal));
                if sender.is_winding_down && !entries.is_empty() && sender.session.is_free() {
                    sender.session.request(
                        cx,
                        &message!(AlterClientQuotasRequest { entries }),
                        Tag::Alter,
                    );
                }
                Some(response.error_code).filter(|code| *code != ErrorCode::NONE)
            }
        };
        if let Some(error) = error {
            let verb = match tag {
                Tag::Alter => "alter",
                Tag::Describe => "describe",
            };
            let message = format!("a valid request to {verb} quotas returned {error}");
            cx.violate(Invariant::Protocol, message);
        }
    }
}

fn removal(
    entry: trialog_wire::wire::describe_client_quotas_response::EntryData,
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

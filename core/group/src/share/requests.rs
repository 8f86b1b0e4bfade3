//! The requests for a share group, and their error responses.

use trialog_wire::share_group_describe_response::DescribedGroup;
use trialog_wire::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, ErrorCode, ShareGroupHeartbeatRequest,
    ShareGroupHeartbeatResponse, Str,
};

/// A request to one share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Joins, leaves, or keeps a session alive.
    Heartbeat(ShareGroupHeartbeatRequest),
    /// One group of ShareGroupDescribe.
    Describe(Str),
    /// Sets start offsets.
    AlterOffsets(AlterShareGroupOffsetsRequest),
    /// Deletes the delivery state of some topics.
    DeleteOffsets(DeleteShareGroupOffsetsRequest),
}

/// The response to the [`Request`] of the same name.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "as the requests")]
pub enum Response {
    Heartbeat(ShareGroupHeartbeatResponse),
    Describe(DescribedGroup),
    AlterOffsets(AlterShareGroupOffsetsResponse),
    DeleteOffsets(DeleteShareGroupOffsetsResponse),
}

impl Request {
    /// The group's id.
    #[must_use]
    pub fn group_id(&self) -> &Str {
        match self {
            Request::Heartbeat(request) => &request.group_id,
            Request::Describe(id) => id,
            Request::AlterOffsets(request) => &request.group_id,
            Request::DeleteOffsets(request) => &request.group_id,
        }
    }

    pub(crate) fn empty_response(&self) -> Response {
        match self {
            Request::Heartbeat(_) => Response::Heartbeat(Default::default()),
            Request::Describe(id) => Response::Describe(DescribedGroup {
                group_id: id.clone(),
                ..Default::default()
            }),
            Request::AlterOffsets(_) => Response::AlterOffsets(Default::default()),
            Request::DeleteOffsets(_) => Response::DeleteOffsets(Default::default()),
        }
    }
}

impl Response {
    /// A response of the same kind with nothing but this error.
    pub(crate) fn with_error(self, error_code: ErrorCode, error_message: Option<Str>) -> Response {
        match self {
            Response::Heartbeat(_) => Response::Heartbeat(ShareGroupHeartbeatResponse {
                error_code,
                error_message,
                ..Default::default()
            }),
            Response::Describe(DescribedGroup { group_id, .. }) => {
                Response::Describe(DescribedGroup {
                    group_id,
                    error_code,
                    error_message,
                    ..Default::default()
                })
            }
            Response::AlterOffsets(_) => Response::AlterOffsets(AlterShareGroupOffsetsResponse {
                error_code,
                error_message,
                ..Default::default()
            }),
            Response::DeleteOffsets(_) => {
                Response::DeleteOffsets(DeleteShareGroupOffsetsResponse {
                    error_code,
                    error_message,
                    ..Default::default()
                })
            }
        }
    }
}

impl From<Response> for crate::Response {
    fn from(response: Response) -> crate::Response {
        crate::Response::Share(response)
    }
}

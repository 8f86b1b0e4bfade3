//! Single requests with a known right response: the APIs that the other clients never use, and requests that a node must reject.
//!
//! Unlike the other clients, a probe is built from the state of an idle node and reaches it without delay. So it can be off by exactly one
//! epoch, and its response can be compared exactly. The group APIs have their own client.
//!
//! UnregisterBroker, UpdateFeatures, WriteTxnMarkers, ListTransactions and unclean elections are
//! probed only in forms that must be rejected.

mod acls;
mod admin;
mod brokers;
mod describe;
mod partitions;
mod quorum;
mod voters;

use std::fmt;

use bytes::Bytes;
use trialog_core::node::Node;
use trialog_metadata::{Image, Partition, Topic};
use trialog_sim_base::choice::{Choices, Subsystem};
use trialog_sim_base::difference::first_difference;
use trialog_sim_model::coverage::error_codes;
use trialog_wire::wire::{ApiKey, ErrorCode, Request, decode_response, request_frame};

/// Set in the id of a probe's connection, and in the subject of its random choices.
pub const TAG: u64 = trialog_sim_base::net::PROBE_TAG;

/// `User:ANONYMOUS` in the format of an Envelope. It is a super user wherever there is an authorizer.
pub(crate) const ANONYMOUS_PRINCIPAL: &[u8] = b"\0\0\x05User\x0aANONYMOUS\0\0";
const UNKNOWN_NODE: i32 = 99;
const UNKNOWN_PARTITION: i32 = 9999;
const UNKNOWN_TOPIC: &str = "no-such-topic";
const OTHER_CLUSTER: &str = "b3RoZXItY2x1c3Rlci1pZA";
const TIMEOUT_MS: i32 = 10_000;

/// Builds a probe, unless the node's state offers none of its kind.
type Builder = fn(&mut Target<'_>) -> Option<Probe>;

/// A closure that checks an outcome, and can be cloned with its world.
trait Check<T>: Fn(&T) -> Result<(), String> + Send {
    fn clone_box(&self) -> Box<dyn Check<T>>;
}

impl<T, F: Fn(&T) -> Result<(), String> + Clone + Send + 'static> Check<T> for F {
    fn clone_box(&self) -> Box<dyn Check<T>> {
        Box::new(self.clone())
    }
}

impl<T> Clone for Box<dyn Check<T>> {
    fn clone(&self) -> Self {
        (**self).clone_box()
    }
}

/// A request and its expected outcome.
#[derive(Clone)]
pub struct Probe {
    /// The request without its length prefix.
    pub frame: Bytes,
    api: ApiKey,
    /// Completes "a request with …".
    case: &'static str,
    /// The response's first error must be one of these. An empty list allows any.
    codes: Vec<ErrorCode>,
    content: Option<Box<dyn Check<Bytes>>>,
    effect: Option<Box<dyn Check<Node>>>,
}

/// The node that receives the next probe.
pub struct Target<'a> {
    /// Its node id.
    pub id: i32,
    /// Its state. It has no work due.
    pub node: &'a Node,
    /// The node ids of the quorum's voters.
    pub voters: Vec<i32>,
    /// The source of random choices.
    pub choices: &'a mut Choices,
}

impl Probe {
    /// Draws a probe for the node's controller listener or for its broker listener.
    pub fn draw(target: &mut Target<'_>, is_for_controller: bool) -> Option<Probe> {
        let controller = target.node.controller();
        let builders = match is_for_controller {
            true if controller.is_busy() => return None,
            true if controller.is_active() => [
                quorum::BUILDERS,
                brokers::BUILDERS,
                admin::BUILDERS,
                acls::BUILDERS,
                voters::BUILDERS,
            ]
            .concat(),
            true => [quorum::BUILDERS, brokers::STANDBY_BUILDERS].concat(),
            false => [partitions::BUILDERS, describe::BUILDERS].concat(),
        };
        target.pick(builders)?(target)
    }

    /// Checks the node right after it has received the request.
    ///
    /// # Errors
    /// The request had the wrong effect.
    pub fn check_effect(&self, node: &Node) -> Result<(), String> {
        self.effect.as_ref().map_or(Ok(()), |check| check(node))
    }

    /// The node has postponed the request, so the response need only be well-formed.
    pub fn allow_later_state(&mut self) {
        self.codes.clear();
        self.content = None;
    }

    /// Checks the response, which has no length prefix.
    ///
    /// # Errors
    /// The response has the wrong error code or content.
    pub fn check_response(&self, frame: &Bytes) -> Result<(), String> {
        let codes = error_codes(self.api, self.api.latest_stable_version(), frame)
            .ok_or("the response is malformed")?;
        let code = codes.first().copied().unwrap_or(ErrorCode::NONE);
        if !self.codes.is_empty() && !self.codes.contains(&code) {
            let expected = Vec::from_iter(self.codes.iter().map(ErrorCode::to_string));
            return Err(format!("expected {}, got {code}", expected.join(" or ")));
        }
        self.content.as_ref().map_or(Ok(()), |check| check(frame))
    }

    fn new<R: Request>(request: &R, case: &'static str, code: ErrorCode) -> Probe {
        let frame = request_frame(
            R::API.latest_stable_version(),
            1,
            Some("probe".into()),
            request,
        );
        let frame = frame
            .expect("probes use only fields of the latest version")
            .to_bytes();
        Probe {
            frame: frame.slice(size_of::<u32>()..),
            api: R::API,
            case,
            codes: vec![code],
            content: None,
            effect: None,
        }
    }

    /// A valid request. `extract` must return `expected` for its response.
    fn returning<R: Request + 'static, T: Clone + Send + PartialEq + fmt::Debug + 'static>(
        request: &R,
        expected: T,
        extract: fn(R::Response) -> T,
    ) -> Probe {
        let check = move |frame: &Bytes| {
            let response = decode_response::<R>(frame.clone(), R::API.latest_stable_version());
            compare(
                &expected,
                &extract(response.map_err(|error| error.to_string())?.1),
            )
        };
        Probe {
            content: Some(Box::new(check)),
            ..Probe::new(request, "valid fields", ErrorCode::NONE)
        }
    }

    /// Also accepts these error codes.
    fn or(mut self, codes: &[ErrorCode]) -> Probe {
        self.codes.extend(codes);
        self
    }

    /// `extract` must return `expected` for the controller's metadata after the request.
    fn leaving<T: Clone + Send + PartialEq + fmt::Debug + 'static>(
        self,
        expected: T,
        extract: impl Fn(&Image) -> T + Clone + Send + 'static,
    ) -> Probe {
        let check = move |node: &Node| {
            compare(&expected, &extract(node.controller().image()))
                .map_err(|why| format!("wrong effect on the metadata: {why}"))
        };
        Probe {
            effect: Some(Box::new(check)),
            ..self
        }
    }
}

impl fmt::Debug for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with {}", self.api.name(), self.case)
    }
}

impl<'a> Target<'a> {
    fn below(&mut self, bound: usize) -> usize {
        self.choices.below(bound as u64, Subsystem::Client, TAG) as usize
    }

    fn pick<T>(&mut self, options: impl IntoIterator<Item = T>) -> Option<T> {
        let mut options: Vec<T> = options.into_iter().collect();
        (!options.is_empty()).then(|| options.swap_remove(self.below(options.len())))
    }

    /// The controller's metadata, which includes uncommitted records.
    fn metadata(&self) -> &'a Image {
        self.node.controller().image()
    }

    fn partition(
        &mut self,
        image: &'a Image,
        filter: impl Fn(&Partition) -> bool,
    ) -> Option<(&'a Topic, i32, &'a Partition)> {
        let all = image.topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(move |(index, state)| (topic, *index, state))
        });
        self.pick(all.filter(|(.., state)| filter(state)))
    }
}

fn compare<T: PartialEq + fmt::Debug>(expected: &T, actual: &T) -> Result<(), String> {
    match expected == actual {
        true => Ok(()),
        false => Err(first_difference(expected, actual)),
    }
}

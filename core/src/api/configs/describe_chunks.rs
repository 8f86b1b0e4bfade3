//! Builds a DescribeConfigs response in chunks, within a memory limit.
//!
//! A few request bytes select hundreds of properties, and duplicates are described again, as in Kafka. If the response gets too large,
//! every resource gets INVALID_REQUEST instead. If even that is too large, the connection is closed.

use trialog_base::config::Config;
use trialog_base::io::CloseWhy;
use trialog_metadata::Image;
use trialog_wire::{DescribeConfigsRequest, DescribeConfigsResponse, EncodeError, Str};

use super::describe;
use crate::api::chunks::{Chunks, ITEMS};
use crate::api::connection::{Connections, Response};
use crate::api::context::RequestContext;

/// A chunk ends at this many properties, which is about a hundred topics.
const PROPERTIES: usize = 3_400;
/// A response up to this size is exempt from the memory budget.
const BYTES_FREE: u64 = 1 << 20;
/// The largest response. By default librdkafka accepts no more.
const BYTES_MAX: u64 = 100_000_000;
/// The error message for a response that would be too large.
const TOO_LARGE: &str =
    "The response would exceed the broker's memory limit. Describe fewer resources at a time.";
/// The first version with tagged fields.
const FLEXIBLE_SINCE: i16 = 4;

/// The progress of one response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Configs {
    request: DescribeConfigsRequest,
    /// The message with which every resource fails, if any.
    error: Option<&'static str>,
    /// The number of resources in the chunks so far.
    described: usize,
    /// The decoded request alone exceeds the request budget.
    exceeds_budget: bool,
}

impl Configs {
    pub fn start(
        conns: &mut Connections,
        ctx: &RequestContext,
        request: DescribeConfigsRequest,
    ) -> Configs {
        let mut configs = Configs::new(request);
        // The decoded request is kept until the last chunk, so it counts towards the budget.
        let bytes = configs.bytes();
        if bytes > BYTES_FREE && bytes > conns.requests().free_bytes() {
            configs.request.resources = Vec::new();
            configs.exceeds_budget = true;
        } else {
            conns.reserve(ctx, bytes);
        }
        configs
    }

    fn new(request: DescribeConfigsRequest) -> Configs {
        Configs {
            error: describe::request_error(&request),
            request,
            described: 0,
            exceeds_budget: false,
        }
    }

    /// The memory of the decoded request.
    fn bytes(&self) -> u64 {
        let resources = &self.request.resources;
        let keys = resources
            .iter()
            .filter_map(|resource| resource.configuration_keys.as_ref());
        let keys: usize = keys.map(Vec::len).sum();
        (size_of_val(resources.as_slice()) + keys * size_of::<Str>()) as u64
    }

    /// Adds the next chunk. Returns the response once it is complete. A large one must fit in `free_bytes`.
    pub fn resume(
        &mut self,
        ctx: &RequestContext,
        (config, image): (&Config, &Image),
        chunks: &mut Chunks,
        free_bytes: u64,
    ) -> Result<Option<Response>, EncodeError> {
        if self.exceeds_budget {
            let why = "the DescribeConfigs response would exceed the memory limit".to_owned();
            return Ok(Some(Response::Close(CloseWhy::Malformed(why))));
        }
        let next = self
            .request
            .resources
            .get(self.described..)
            .unwrap_or_default();
        let next = &next[..next.len().min(ITEMS)];
        let results = match self.error {
            Some(why) => describe::reject_all(next, why),
            None => describe::describe(&self.request, next, config, image, PROPERTIES),
        };
        self.described += results.len();
        let items = results.len();
        let chunk = DescribeConfigsResponse {
            results,
            ..Default::default()
        };
        let after = usize::from(ctx.version >= FLEXIBLE_SINCE);
        chunks.push(&chunk, items, ctx.version, after)?;
        let (head, is_last) = (
            DescribeConfigsResponse::default(),
            self.described == self.request.resources.len(),
        );
        if let Some(denied) = ctx.denied.as_ref().filter(|_| is_last) {
            for results in denied.complete(&head).results.chunks(ITEMS) {
                let chunk = DescribeConfigsResponse {
                    results: results.to_vec(),
                    ..Default::default()
                };
                chunks.push(&chunk, results.len(), ctx.version, after)?;
            }
        }
        let bytes = chunks.len();
        if bytes > BYTES_FREE && bytes > free_bytes.min(BYTES_MAX) {
            if self.error.is_some() {
                let many = self.request.resources.len();
                let why = format!(
                    "the request describes {many} resources, too many to fit in a response"
                );
                return Ok(Some(Response::Close(CloseWhy::Malformed(why))));
            }
            (self.error, self.described) = (Some(TOO_LARGE), 0);
            *chunks = Chunks::default();
            return Ok(None);
        }
        if !is_last {
            return Ok(None);
        }
        chunks.assemble(ctx, &head, after).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use trialog_metadata::Resource;
    use trialog_wire::describe_configs_request::DescribeConfigsResource;
    use trialog_wire::{ApiKey, ErrorCode, decode_response};

    use super::*;

    /// Describes the broker `many` times. Returns the response and the peak size of its chunks.
    fn call(many: usize, free_bytes: u64) -> (Response, u64) {
        let config = Config::single(1, &["/a"], &[]).expect("valid");
        let image = Image::default();
        let resource = DescribeConfigsResource {
            resource_type: Resource::BROKER,
            resource_name: "1".into(),
            ..Default::default()
        };
        let mut configs = Configs::new(DescribeConfigsRequest {
            resources: vec![resource; many],
            ..Default::default()
        });
        let (mut chunks, mut peak) = (Chunks::default(), 0);
        loop {
            let described = configs.described;
            let response = configs.resume(
                &RequestContext::for_test(ApiKey::DescribeConfigs, 4),
                (&config, &image),
                &mut chunks,
                free_bytes,
            );
            peak = peak.max(chunks.len());
            if let Some(response) = response.expect("written") {
                return (response, peak);
            }
            assert!(configs.described <= described + ITEMS, "a chunk is small");
        }
    }

    fn codes(response: &Response) -> Vec<(ErrorCode, usize)> {
        let Response::Frame(parts, _) = response else {
            panic!("{response:?}");
        };
        let frame = parts.to_bytes();
        let length = u32::from_be_bytes(*frame.first_chunk().expect("a length"));
        assert_eq!(length as usize, frame.len() - 4);
        let (_, response) =
            decode_response::<DescribeConfigsRequest>(frame.slice(4..), 4).expect("decoded");
        let results = response.results.iter();
        results.map(|r| (r.error_code, r.configs.len())).collect()
    }

    #[test]
    fn only_large_responses_need_free_memory() {
        for (many, free_bytes) in [(0, 0), (1, 0), (30, 0), (200, 20_000_000)] {
            let (response, _) = call(many, free_bytes);
            assert_eq!(codes(&response), vec![(ErrorCode::NONE, 350); many]);
        }
    }

    #[test]
    fn an_oversized_response_fails_every_resource() {
        let (response, peak) = call(2_000, 2_000_000);
        assert_eq!(codes(&response), [(ErrorCode::INVALID_REQUEST, 0); 2_000]);
        assert!(peak < 3_000_000, "{peak} bytes were held");
    }

    #[test]
    fn too_many_errors_close_the_connection() {
        let (response, peak) = call(100_000, 0);
        assert!(
            matches!(&response, Response::Close(CloseWhy::Malformed(why)) if why.contains("100000")),
            "{response:?}"
        );
        assert!(peak < 2_000_000, "{peak} bytes were held");
    }
}

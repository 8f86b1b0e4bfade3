//! DescribeClientQuotas (KIP-546).

use std::collections::BTreeMap;

use trialog_metadata::Image;
use trialog_metadata::quotas::{CLIENT_ID, IP, QuotaEntity, USER};
use trialog_wire::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use trialog_wire::{DescribeClientQuotasRequest, DescribeClientQuotasResponse, ErrorCode, Str};

const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

/// For each entity type that must be present, the name that it must have; `None` accepts any name and the default.
type Filter<'a> = BTreeMap<&'a str, Option<&'a Option<Str>>>;

pub fn handle(
    request: &DescribeClientQuotasRequest,
    image: &Image,
) -> DescribeClientQuotasResponse {
    let filter = match filter(request) {
        Ok(filter) => filter,
        Err((error_code, message)) => {
            return DescribeClientQuotasResponse {
                error_code,
                error_message: Some(Str::sentence(message)),
                entries: None,
                ..Default::default()
            };
        }
    };
    let mut found: BTreeMap<&QuotaEntity, Vec<ValueData>> = BTreeMap::new();
    for ((entity, key), value) in &image.quotas {
        let matching = entity.iter().filter(|(kind, name)| {
            let pattern = filter.get(kind.as_str());
            pattern.is_some_and(|pattern| pattern.is_none_or(|pattern| pattern == name))
        });
        if matching.count() == filter.len() && (!request.strict || entity.len() == filter.len()) {
            found.entry(entity).or_default().push(ValueData {
                key: key.clone(),
                value: *value,
                ..Default::default()
            });
        }
    }
    DescribeClientQuotasResponse {
        entries: Some(found.into_iter().map(entry).collect()),
        ..Default::default()
    }
}

fn filter(request: &DescribeClientQuotasRequest) -> Result<Filter<'_>, (ErrorCode, String)> {
    let invalid = |message: String| Err((ErrorCode::INVALID_REQUEST, message));
    let mut filter = Filter::new();
    for component in &request.components {
        let (kind, name) = (component.entity_type.as_str(), &component.r#match);
        if kind.is_empty() {
            return invalid("The entity type is empty.".to_owned());
        }
        if filter.contains_key(kind) {
            return invalid(format!("The filter has entity type {kind} more than once."));
        }
        if ![USER, CLIENT_ID, IP].contains(&kind) {
            let message = format!("Unknown quota entity type {kind}");
            return Err((ErrorCode::UNSUPPORTED_VERSION, message));
        }
        let pattern = match (component.match_type, name) {
            (MATCH_EXACT, Some(_)) | (MATCH_DEFAULT, None) => Some(name),
            (MATCH_ANY, None) => None,
            (number, Some(_)) => return invalid(format!("Match type {number} takes no name.")),
            (number, None) => {
                return invalid(format!("Match type {number} is unknown or needs a name."));
            }
        };
        filter.insert(kind, pattern);
    }
    if filter.contains_key(IP) && filter.len() > 1 {
        return invalid("A filter cannot combine ip with user or client-id.".to_owned());
    }
    Ok(filter)
}

fn entry((entity, values): (&QuotaEntity, Vec<ValueData>)) -> EntryData {
    let parts = entity.iter().map(|(kind, name)| EntityData {
        entity_type: kind.clone(),
        entity_name: name.clone(),
        ..Default::default()
    });
    EntryData {
        entity: parts.collect(),
        values,
        ..Default::default()
    }
}

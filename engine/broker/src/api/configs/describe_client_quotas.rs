//! DescribeClientQuotas 0-1 (KIP-546): v1 flexible.

use crate::api::context::Topics;
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use metadata::alterations::first_repeated;
use model::ErrorCode;
use wire::WireError;
use wire::messages::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse, QuotaComponent, QuotaEntity,
};

/// The entity types that can have quotas.
const ENTITIES: [&str; 3] = ["user", "client-id", "ip"];
/// The match types: an exact name, the default entity, or any name.
const EXACT: i8 = 0;
const DEFAULT: i8 = 1;
const SPECIFIED: i8 = 2;

pub(crate) async fn handle(
    topics: Topics<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<DescribeClientQuotasResponse, WireError> {
    let body = read::<DescribeClientQuotasRequest>(request)?;
    let response = match check(&body.components) {
        Ok(()) => {
            let (image, mut entries) = (topics.image(), Vec::new());
            for entry in
                image.secured.quotas.entries().filter(|one| matches_filter(&body, &one.entity))
            {
                let names = entry.entity.iter().flat_map(|part| &part.entity_name);
                size.add(200 + names.map(String::len).sum::<usize>()).await?;
                entries.push(entry);
            }
            DescribeClientQuotasResponse { entries: Some(entries), ..Default::default() }
        }
        Err((error, why)) => DescribeClientQuotasResponse {
            error_code: error.code(),
            error_message: Some(why.to_owned()),
            entries: None,
            ..Default::default()
        },
    };
    Ok(response)
}

fn matches_filter(filter: &DescribeClientQuotasRequest, entity: &[QuotaEntity]) -> bool {
    let has = |wanted: &QuotaComponent| {
        let part = entity.iter().find(|part| part.entity_type == wanted.entity_type);
        part.is_some_and(|part| {
            wanted.match_type == SPECIFIED || part.entity_name == wanted.matches
        })
    };
    filter.components.iter().all(has) && (!filter.strict || entity.len() == filter.components.len())
}

/// Validates the components of a filter.
fn check(components: &[QuotaComponent]) -> Result<(), (ErrorCode, &'static str)> {
    let invalid = |why| Err((ErrorCode::InvalidRequest, why));
    for component in components {
        if component.entity_type.is_empty() {
            return invalid("The entity type must not be empty.");
        }
        if !ENTITIES.contains(&component.entity_type.as_str()) {
            return Err((
                ErrorCode::UnsupportedVersion,
                "The entity type must be user, client-id or ip.",
            ));
        }
        match (component.match_type, &component.matches) {
            (EXACT, Some(_)) | (DEFAULT | SPECIFIED, None) => {}
            (EXACT, None) => return invalid("An exact match requires an entity name."),
            (DEFAULT | SPECIFIED, Some(_)) => {
                return invalid("Only an exact match may specify an entity name.");
            }
            _ => return invalid("The match type must be 0 (exact), 1 (default) or 2 (specified)."),
        }
    }
    if first_repeated(components.iter().map(|component| &component.entity_type)).is_some() {
        return invalid("The filter contains a duplicate entity type.");
    }
    let has_ip = components.iter().any(|component| component.entity_type == "ip");
    if has_ip && components.len() > 1 {
        return invalid("The entity type ip cannot be combined with user or client-id.");
    }
    Ok(())
}

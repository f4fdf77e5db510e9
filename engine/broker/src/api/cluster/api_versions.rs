//! ApiVersions 0-5: v1 throttle time, v3 flexible and the client's software (KIP-511).
//!
//! An unsupported version gets a version 0 response with UNSUPPORTED_VERSION (35) and the supported
//! ranges, so that the client can downgrade.

use crate::api::context::Topics;
use crate::network::request::Request;
use crate::shard::response::read;
use metadata::features::{FEATURES, STANDALONE_LEVELS};
use metadata::image::MetadataImage;
use model::ErrorCode;
use wire::WireError;
use wire::api_key::{APIS, Api, ApiKey};
use wire::messages::{ApiVersion, ApiVersionsRequest, ApiVersionsResponse, Feature};

/// The features of a standalone broker: consumer groups (KIP-848), share groups (KIP-932), streams
/// groups (KIP-1071) and the transaction protocol of KIP-890.
fn features() -> Vec<Feature> {
    let feature = |name: &str, level| Feature {
        name: name.to_owned(),
        min_level: 0,
        max_level: level,
        level,
    };
    STANDALONE_LEVELS.map(|(name, level)| feature(name, level)).into()
}

/// The features at the levels that the controller has finalized, and their epoch.
fn features_of(image: &MetadataImage) -> (Vec<Feature>, i64) {
    let (levels, since) = &image.features;
    if levels.is_empty() {
        return (features(), 0);
    }
    let feature = |&(name, min_level, max_level): &(&str, i16, i16)| {
        let level = levels.get(name).copied().unwrap_or(0);
        Feature { name: name.to_owned(), min_level, max_level, level }
    };
    (FEATURES.iter().map(feature).collect(), *since)
}

fn range_of(topics: Topics<'_>, api: &Api) -> Option<ApiVersion> {
    let (min_version, max_version) = topics.versions_of(api)?;
    let api_key = api.key as i16;
    (min_version <= max_version).then_some(ApiVersion { api_key, min_version, max_version })
}

/// Whether a client's software name or version is valid. KIP-511 allows letters and digits, with
/// dots and hyphens between them. Unlike Kafka, Weir also accepts an empty text.
fn is_valid_software(text: &str) -> bool {
    let is_separator = |c: char| c == '.' || c == '-';
    text.trim_matches(is_separator) == text
        && text.chars().all(|c| c.is_ascii_alphanumeric() || is_separator(c))
}

/// Returns the version in which to encode the response, and the response. An unsupported request
/// version yields version 0.
pub(crate) fn handle(
    topics: Topics<'_>,
    request: &Request,
) -> Result<(i16, ApiVersionsResponse), WireError> {
    let api_keys = APIS.iter().filter_map(|api| range_of(topics, api)).collect();
    let (features, features_epoch) = features_of(&topics.image());
    let mut response =
        ApiVersionsResponse { api_keys, features, features_epoch, ..Default::default() };
    let api = ApiKey::ApiVersions.api();
    if !(api.version_min..=api.version_max).contains(&request.version) {
        response.error_code = ErrorCode::UnsupportedVersion.code();
        return Ok((0, response));
    }
    let body = read::<ApiVersionsRequest>(request)?;
    if let Err(error) = check(topics, &body) {
        let error_code = error.code();
        return Ok((request.version, ApiVersionsResponse { error_code, ..Default::default() }));
    }
    let node = topics.node();
    if body.client_software_name == wire::messages::ASKS_FOR_STORE_ID && node.tiers() {
        // An empty text says that the broker has not yet read its local record of the bucket's id.
        let claim = node.remote.identity.claim();
        response.store_id = Some(claim.map(|claim| claim.to_string()).unwrap_or_default());
    }
    Ok((request.version, response))
}

/// Checks the client's software, and that the client has reached the node that it expects
/// (KIP-1242).
fn check(topics: Topics<'_>, request: &ApiVersionsRequest) -> Result<(), ErrorCode> {
    if !is_valid_software(&request.client_software_name)
        || !is_valid_software(&request.client_software_version)
        || request.cluster_id.is_some() == (request.node_id == -1)
    {
        return Err(ErrorCode::InvalidRequest);
    }
    let node = topics.node();
    let is_elsewhere = |cluster: &String| {
        cluster != node.cluster_id() || !node.advertises_id(&request.node_id.to_string())
    };
    match request.cluster_id.as_ref().is_some_and(is_elsewhere) {
        true => Err(ErrorCode::RebootstrapRequired),
        false => Ok(()),
    }
}

//! The ApiVersions response: a broker's supported API versions and the finalized features
//! (KIP-584).

use crate::message::{Message, TaggedFields};
use crate::primitives::{Field, Reader, Version, put_count, put_no_tags, put_string};
use crate::{ApiKey, WireError};
use model::varint::put_unsigned;

const TAG_SUPPORTED: u32 = 0;
const TAG_EPOCH: u32 = 1;
const TAG_FINALIZED: u32 = 2;
const TAG_STORE_ID: u32 = 10_000;
/// Before this version, clients fail on a feature whose minimum supported level is 0 (KAFKA-17011).
const LEVEL_ZERO_SINCE: i16 = 4;
message! {
    /// The supported version range of one API.
    ApiVersion {
        api_key: i16 = 0, _,
        min_version: i16 = 0, _,
        max_version: i16 = 0, _,
    }
}

/// A versioned feature, whose level clients check before they use it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Feature {
    /// The feature's name, such as `transaction.version`.
    pub name: String,
    /// The lowest supported level.
    pub min_level: i16,
    /// The highest supported level.
    pub max_level: i16,
    /// The finalized level. 0 means that the feature is disabled.
    pub level: i16,
}

/// The API versions that a broker supports. v1 adds the throttle time, and v3 adds features as
/// tagged fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApiVersionsResponse {
    /// The error code. The version ranges may be present even with an error.
    pub error_code: i16,
    /// The supported version range of each API.
    pub api_keys: Vec<ApiVersion>,
    /// The time for which the client is throttled.
    pub throttle_time_ms: i32,
    /// The features with their finalized levels.
    pub features: Vec<Feature>,
    /// The metadata offset at which the features are valid. The decoder ignores it and returns 0.
    pub features_epoch: i64,
    /// Weir's own tagged field: what the broker has recorded of its object store's identity.
    pub store_id: Option<String>,
}

/// The client software name with which a broker asks another for `ApiVersionsResponse::store_id`.
pub const ASKS_FOR_STORE_ID: &str = "weir-store-id";

impl Message for ApiVersionsResponse {
    const KEY: ApiKey = ApiKey::ApiVersions;
}

fn put_levels(out: &mut Vec<u8>, feature: &Feature, low: i16, high: i16) {
    put_string(out, Some(&feature.name), true);
    out.extend_from_slice(&low.to_be_bytes());
    out.extend_from_slice(&high.to_be_bytes());
    put_no_tags(out, true);
}

/// Decodes a list of feature names, each with two levels in wire order.
fn read_levels(reader: &mut Reader<'_>) -> Result<Vec<(String, i16, i16)>, WireError> {
    const FEATURES_MAX: usize = 1_000;
    let count = reader.count(true)?.unwrap_or(0);
    if count > FEATURES_MAX {
        return Err(WireError::Count);
    }
    let mut levels = Vec::new();
    for _ in 0..count {
        let name = reader.string(true)?.unwrap_or_default().to_owned();
        levels.push((name, reader.i16()?, reader.i16()?));
        reader.skip_tags(true)?;
    }
    Ok(levels)
}

/// The feature with this name, which is added at level 0 if it is missing.
fn feature_named(features: &mut Vec<Feature>, name: String) -> &mut Feature {
    let at = features.iter().position(|one| one.name == name).unwrap_or_else(|| {
        features.push(Feature { name, min_level: 0, max_level: 0, level: 0 });
        features.len() - 1
    });
    &mut features[at]
}

impl Field for ApiVersionsResponse {
    fn visit_error_codes(&self, visit: &mut impl FnMut(i16)) {
        visit(self.error_code);
    }

    fn write(&self, out: &mut Vec<u8>, version: Version) {
        self.error_code.write(out, version);
        self.api_keys.write(out, version);
        if version.number >= 1 {
            self.throttle_time_ms.write(out, version);
        }
        if !version.flexible {
            return;
        }
        let shown = |f: &&Feature| version.number >= LEVEL_ZERO_SINCE || f.min_level > 0;
        let supported: Vec<&Feature> = self.features.iter().filter(shown).collect();
        let mut tags = Vec::new();
        let mut tag = |number: u32, bytes: Vec<u8>| tags.push((number, bytes));
        if !supported.is_empty() {
            let mut bytes = Vec::new();
            put_count(&mut bytes, Some(supported.len()), true);
            for feature in supported {
                put_levels(&mut bytes, feature, feature.min_level, feature.max_level);
            }
            tag(TAG_SUPPORTED, bytes);
        }
        if !self.features.is_empty() {
            tag(TAG_EPOCH, self.features_epoch.to_be_bytes().to_vec());
            let mut bytes = Vec::new();
            let finalized = self.features.iter().filter(|feature| feature.level > 0);
            put_count(&mut bytes, Some(finalized.clone().count()), true);
            for feature in finalized {
                // In this field, the maximum level precedes the minimum.
                put_levels(&mut bytes, feature, feature.level, feature.level);
            }
            tag(TAG_FINALIZED, bytes);
        }
        if let Some(id) = &self.store_id {
            tag(TAG_STORE_ID, id.as_bytes().to_vec());
        }
        put_unsigned(out, tags.len() as u64);
        for (number, bytes) in tags {
            put_unsigned(out, u64::from(number));
            put_unsigned(out, bytes.len() as u64);
            out.extend_from_slice(&bytes);
        }
    }

    fn read(reader: &mut Reader<'_>, version: Version) -> Result<Self, WireError> {
        let error_code = i16::read(reader, version)?;
        let api_keys = Vec::read(reader, version)?;
        let throttle_time_ms = if version.number >= 1 { i32::read(reader, version)? } else { 0 };
        let (mut features, mut store_id) = (Vec::new(), None);
        let tags = if version.flexible { reader.unsigned()? } else { 0 };
        for _ in 0..tags {
            let tag = reader.unsigned()?;
            let length = reader.unsigned()? as usize;
            let mut inside = Reader::new(reader.take(length)?);
            if tag == TAG_SUPPORTED {
                for (name, min_level, max_level) in read_levels(&mut inside)? {
                    let feature = feature_named(&mut features, name);
                    (feature.min_level, feature.max_level) = (min_level, max_level);
                }
            } else if tag == TAG_FINALIZED {
                for (name, level, _) in read_levels(&mut inside)? {
                    let feature = feature_named(&mut features, name);
                    (feature.level, feature.max_level) = (level, feature.max_level.max(level));
                }
            } else if tag == TAG_STORE_ID {
                store_id = Some(String::from_utf8_lossy(inside.take(length)?).into_owned());
            }
        }
        Ok(Self { error_code, api_keys, throttle_time_ms, features, features_epoch: 0, store_id })
    }

    #[cfg(test)]
    fn sample(random: &mut dyn FnMut() -> u64, version: Version) -> Self {
        Self {
            error_code: i16::sample(random, version),
            api_keys: Vec::sample(random, version),
            throttle_time_ms: if version.number >= 1 { i32::sample(random, version) } else { 0 },
            features: Vec::new(),
            features_epoch: 0,
            store_id: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages as theirs;
    use kafka_protocol::protocol::Decodable;

    #[test]
    fn features_are_read_by_an_independent_codec() {
        let name = "transaction.version".to_owned();
        let features = vec![Feature { name, min_level: 0, max_level: 3, level: 2 }];
        let ours = ApiVersionsResponse { features, ..Default::default() };
        for version in 0..=4 {
            let mut bytes = Vec::new();
            ours.encode(&mut bytes, version);
            let mut rest = &bytes[..];
            let read = theirs::ApiVersionsResponse::decode(&mut rest, version).unwrap();
            assert!(rest.is_empty(), "v{version}");
            let supported = read.supported_features.first().map(|f| (f.min_version, f.max_version));
            assert_eq!(supported, (version >= 4).then_some((0, 3)), "v{version}");
            let level = read.finalized_features.first().map(|f| f.max_version_level);
            assert_eq!(level, (version >= 3).then_some(2), "v{version}");
            let again = ApiVersionsResponse::decode(&mut Reader::new(&bytes), version).unwrap();
            let level = again.features.first().map(|f| (f.name.as_str(), f.level));
            assert_eq!(level, (version >= 3).then_some(("transaction.version", 2)), "v{version}");
        }
    }
}

//! Finds `throttle_time_ms` in an encoded response, so that a connection can set it for any API.

use crate::header::read_response_header;
use crate::messages::DescribedDelegationToken;
use crate::primitives::{Field, Version};
use crate::{ApiKey, WireError, produce};

/// The first version whose response has a throttle time, or `None` if no version has one.
fn throttles_since(key: ApiKey) -> Option<i16> {
    use ApiKey as K;
    Some(match key {
        K::WriteTxnMarkers
        | K::SaslHandshake
        | K::SaslAuthenticate
        | K::Vote
        | K::BeginQuorumEpoch
        | K::EndQuorumEpoch
        | K::DescribeQuorum
        | K::Envelope
        | K::InitializeShareGroupState
        | K::ReadShareGroupState
        | K::WriteShareGroupState
        | K::DeleteShareGroupState
        | K::ReadShareGroupStateSummary => return None,
        K::ApiVersions
        | K::SyncGroup
        | K::Heartbeat
        | K::LeaveGroup
        | K::DescribeGroups
        | K::ListGroups
        | K::FindCoordinator
        | K::DeleteTopics => 1,
        K::JoinGroup | K::ListOffsets => 2,
        K::OffsetCommit | K::OffsetFetch | K::Metadata => 3,
        _ => 0,
    })
}

/// The position of the four bytes of the throttle time in a response's payload, if it has one.
/// `version` is that of the request. The payload of a fetch may end before its first records.
#[must_use]
pub fn position(payload: &[u8], key: ApiKey, version: i16) -> Option<usize> {
    // The response to an unknown version of ApiVersions has version 0.
    if !(throttles_since(key)?..=key.api().version_max).contains(&version) {
        return None;
    }
    let left = bytes_from_throttle_time(payload, key, version).ok()?;
    (left >= size_of::<i32>()).then(|| payload.len() - left)
}

/// The throttle time of a response, or 0 if it has none.
#[must_use]
pub fn time_ms(payload: &[u8], key: ApiKey, version: i16) -> i32 {
    let bytes = position(payload, key, version).and_then(|at| payload[at..].first_chunk());
    bytes.map_or(0, |bytes| i32::from_be_bytes(*bytes))
}

fn bytes_from_throttle_time(payload: &[u8], key: ApiKey, version: i16) -> Result<usize, WireError> {
    let (_, mut body) = read_response_header(payload, key, version)?;
    let encoding = Version { number: version, flexible: key.is_flexible(version) };
    match key {
        ApiKey::Produce => produce::read_topics(&mut body, version, |_, _, _, _| {})?,
        ApiKey::CreateDelegationToken => {
            body.i16()?;
            for _ in 0..if version >= 3 { 4 } else { 2 } {
                let _part_of_a_principal = String::read(&mut body, encoding)?;
            }
            let _timestamps = body.take(3 * size_of::<i64>())?;
            let _id_and_hmac =
                (String::read(&mut body, encoding)?, Vec::<u8>::read(&mut body, encoding)?);
        }
        ApiKey::RenewDelegationToken | ApiKey::ExpireDelegationToken => {
            let _error_and_expiry = body.take(size_of::<i16>() + size_of::<i64>())?;
        }
        ApiKey::DescribeDelegationToken => {
            body.i16()?;
            Vec::<DescribedDelegationToken>::read(&mut body, encoding)?;
        }
        ApiKey::OffsetDelete => drop(body.i16()?),
        ApiKey::ApiVersions => {
            let flexible = key.is_flexible(version);
            body.i16()?;
            for _ in 0..body.count(flexible)?.unwrap_or(0) {
                let _key_and_versions = (body.i16()?, body.i16()?, body.i16()?);
                body.skip_tags(flexible)?;
            }
        }
        _ => {}
    }
    Ok(body.rest().len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api_key::APIS;
    use crate::header::begin_response;
    use kafka_protocol::messages::{ApiKey as TheirKey, ResponseKind};

    /// A response without any entries, in the independent codec's encoding.
    fn empty_response(key: TheirKey, version: i16) -> Option<Vec<u8>> {
        let filler = |byte| ResponseKind::decode(key, &mut vec![byte; 256].into(), version).ok();
        // Zeros are empty arrays and strings in the classic encoding, and ones in the flexible one.
        let (response, mut out) = (filler(0).or_else(|| filler(1))?, Default::default());
        response.encode(&mut out, version).ok()?;
        Some(out.to_vec())
    }

    #[test]
    fn an_independent_codec_finds_the_throttle_time_in_the_same_place() {
        let mut compared = 0;
        for api in APIS {
            let Ok(their_key) = TheirKey::try_from(api.key as i16) else { continue };
            for version in api.version_min..=api.version_max {
                let Some(body) = empty_response(their_key, version) else { continue };
                let mut frame = Vec::new();
                begin_response(&mut frame, api.key, version, 7);
                let body_at = frame.len() - 4;
                let mut payload = [&frame[4..], &body].concat();
                let Some(at) = position(&payload, api.key, version) else { continue };
                payload[at..at + 4].copy_from_slice(&123_456i32.to_be_bytes());
                assert_eq!(time_ms(&payload, api.key, version), 123_456);
                let mut body = payload[body_at..].to_vec().into();
                let theirs = ResponseKind::decode(their_key, &mut body, version).unwrap();
                let text = format!("{theirs:?}");
                assert!(text.contains("throttle_time_ms: 123456"), "{} v{version}", api.name);
                compared += 1;
            }
        }
        assert!(compared > 80, "{compared}");
    }
}

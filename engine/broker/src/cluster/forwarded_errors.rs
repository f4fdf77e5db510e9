//! Counts the errors in the controller's responses, which a broker otherwise relays undecoded.

use crate::observe::api_counts::ApiCounts;
use crate::shard::response::Outcome;
use wire::ApiKey;
use wire::frame::PREFIX_BYTES;
use wire::header::read_response_header;
use wire::messages::{self, Message};

/// Adds the error codes in the controller's response to a forwarded request to the broker's
/// metrics. A response that this broker cannot decode is not counted.
pub(crate) fn count(counts: &ApiCounts, key: ApiKey, version: i16, outcome: &Outcome) {
    let Outcome::Respond(pieces) = outcome else { return };
    let Some(payload) = pieces.first().and_then(|frame| frame.get(PREFIX_BYTES..)) else { return };
    let Ok((_, mut body)) = read_response_header(payload, key, version) else { return };
    macro_rules! count_one_of {
        ($($response:ident),*) => {$(
            if key == messages::$response::KEY
                && let Ok(response) = messages::$response::decode(&mut body, version)
            {
                counts.on_response(&response);
            }
        )*};
    }
    count_one_of!(
        CreateTopicsResponse,
        DeleteTopicsResponse,
        CreatePartitionsResponse,
        AlterConfigsResponse,
        IncrementalAlterConfigsResponse,
        ElectLeadersResponse,
        AlterPartitionReassignmentsResponse,
        ListPartitionReassignmentsResponse,
        UnregisterBrokerResponse,
        UnregisterControllerResponse,
        UpdateFeaturesResponse,
        CreateAclsResponse,
        DeleteAclsResponse,
        AlterClientQuotasResponse,
        AlterUserScramCredentialsResponse,
        DescribeQuorumResponse,
        AddRaftVoterResponse,
        RemoveRaftVoterResponse
    );
}

//! Error responses to JoinGroup and SyncGroup.

use model::ErrorCode;
use wire::messages::{JoinGroupResponse, SyncGroupResponse};

pub(crate) fn join_refused(member_id: &str, error: ErrorCode) -> JoinGroupResponse {
    JoinGroupResponse {
        error_code: error.code(),
        member_id: member_id.to_owned(),
        ..Default::default()
    }
}

pub(super) fn sync_refused(error: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse { error_code: error.code(), ..Default::default() }
}

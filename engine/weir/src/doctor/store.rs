//! Checks that the object store of tiered storage is reachable and has atomic conditional writes.

use super::check::Check;
use object_store::{Bucket, ErrorKind, Store, StoreConfig};

pub(super) const NAME: &str = "remote.store";
pub(super) const REMEDY: &str =
    "check weir.remote.storage.url and weir.remote.storage.endpoint, and that the store is running";
/// The key prefix of the objects with which `weir doctor` tests the object store. A starting broker
/// runs its test under the same prefix, so both need the same permissions.
const PROBE_PREFIX: &str = "probe/";

pub(super) async fn probe(config: StoreConfig) -> Check {
    let location = config.location();
    let Err(error) = Bucket::new(Store::new(config)).probe(PROBE_PREFIX).await else {
        return Check::ok(NAME, format!("{location} is writable and has conditional writes"));
    };
    let remedy = error.remedy.as_deref().unwrap_or(match error.kind {
        // A guess could contradict the explanation of the store or of the credential service.
        ErrorKind::Denied => "remove the cause that the error names",
        ErrorKind::Unsupported => "use a store with atomic conditional writes",
        ErrorKind::NotFound => "create the bucket, or correct weir.remote.storage.url",
        ErrorKind::Conflict | ErrorKind::Unavailable => REMEDY,
    });
    let value = format!("{location}: {error}");
    Check::fail(NAME, value.trim_end_matches(&format!("; {remedy}")), remedy)
}

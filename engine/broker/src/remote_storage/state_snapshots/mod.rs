//! Snapshots of the cluster metadata and the committed offsets in the bucket, for a restore.
//!
//! In: the metadata image and the group coordinators. Out: the objects below `state/` and `cut/`.
//! Never: a change to the running cluster, or a write over a more recent snapshot.

mod capture;
mod commits;
mod descriptions;
mod positions;
mod progress;
pub(crate) mod upload;
mod upload_times;

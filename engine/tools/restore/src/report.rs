//! The results of a restore, a check and a repair. Their field names are those of `--format json`.

use serde::Serialize;

/// What a restore has done, or what a dry run would do.
#[derive(Debug, Default, Serialize)]
pub struct RestoreReport {
    /// Whether nothing was changed.
    pub dry_run: bool,
    /// Whether the bucket was only read, and the source cluster is not fenced.
    pub rehearsal: bool,
    /// The store, without credentials.
    pub store: String,
    /// The cluster that owned the data.
    pub source_cluster_id: String,
    /// The id of the restored cluster. A dry run knows it only if it is configured.
    pub cluster_id: Option<String>,
    /// The number of restores, including this one.
    pub generation: u32,
    /// The data directory.
    pub directory: String,
    /// The leader epoch of the broker's first start.
    pub leader_epoch: i32,
    /// The first producer id that the broker issues.
    pub first_producer_id: i64,
    /// The time since the metadata snapshot was last changed.
    pub metadata_age_ms: i64,
    /// The time since any snapshot of group offsets was last changed.
    pub offsets_age_ms: Option<i64>,
    /// The time as of which transactions are restored, in milliseconds since the Unix epoch.
    /// Without it, each partition ends at its last upload.
    pub cut_ms: Option<i64>,
    /// The number of topics, without the internal ones.
    pub topics: usize,
    /// The number of ACLs.
    pub acls: usize,
    /// The number of users and client ids with quotas.
    pub quotas: usize,
    /// The number of SCRAM credentials.
    pub scram_credentials: usize,
    /// The number of groups with committed offsets.
    pub groups: usize,
    /// The partitions of all topics except the internal ones.
    pub partitions: Vec<RestoredPartition>,
    /// What differs from the source cluster, or needs the operator's attention before the start.
    pub changed: Vec<Loss>,
    /// What the restore could not bring back.
    pub not_restored: Vec<Loss>,
}

/// One partition after a restore.
#[derive(Clone, Debug, Serialize)]
pub struct RestoredPartition {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// Whether its records come from the bucket.
    pub tiered: bool,
    /// The log start offset.
    pub start_offset: i64,
    /// The offset of the next record.
    pub end_offset: i64,
    /// The number of transactions that were open at the end of the bucket's records.
    pub aborted_transactions: usize,
    /// The number of uploaded offsets that are dropped, because they follow the cut.
    pub offsets_after_cut: i64,
}

/// One difference between the source cluster and the restored one.
#[derive(Debug, Serialize)]
pub struct Loss {
    /// A stable name for programs.
    pub kind: &'static str,
    /// A sentence for the operator.
    pub message: &'static str,
    /// The topics, groups, users or keys that it concerns. It is empty if it concerns all.
    pub names: Vec<String>,
}

impl Loss {
    pub(super) fn general(kind: &'static str, message: &'static str) -> Self {
        Self { kind, message, names: Vec::new() }
    }

    /// Creates the report entry for the affected `names`, or returns `None` if there are none.
    pub(super) fn of(
        kind: &'static str,
        message: &'static str,
        names: Vec<String>,
    ) -> Option<Self> {
        (!names.is_empty()).then_some(Self { kind, message, names })
    }
}

/// The result of `weir remote check`, which verifies a cluster's objects in the bucket.
#[derive(Debug, Default, Serialize)]
pub struct CheckReport {
    /// The store, without credentials.
    pub store: String,
    /// The cluster that owns the data, unless its `owner` is corrupt.
    pub cluster_id: Option<String>,
    /// The number of restores.
    pub generation: u32,
    /// Whether every record batch was read.
    pub deep: bool,
    /// The time since the metadata snapshot was last changed.
    pub metadata_age_ms: Option<i64>,
    /// The number of intact snapshots.
    pub snapshots: usize,
    /// The number of partitions with a head.
    pub partitions: usize,
    /// The number of objects that the heads name.
    pub objects: usize,
    /// Their total size.
    pub bytes: u64,
    /// The faults, and then the warnings.
    pub findings: Vec<Finding>,
}

/// How serious a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Records are unreadable, or a restore would lack something that was uploaded.
    Fault,
    /// No uploaded data is lost.
    Warning,
}

/// A problem that `weir remote check` has found with one object or key prefix in the bucket.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    /// How serious it is.
    pub severity: Severity,
    /// The key or prefix, relative to the store's URL.
    pub key: String,
    /// What is wrong, as a lower-case clause.
    pub problem: String,
}

/// What a repair has done, or would do.
#[derive(Debug, Default, Serialize)]
pub struct RepairReport {
    /// Whether the steps were carried out.
    pub executed: bool,
    /// The store, without credentials.
    pub store: String,
    /// The steps, in their order.
    pub steps: Vec<RepairStep>,
}

/// One change to the bucket.
#[derive(Debug, Serialize)]
pub struct RepairStep {
    /// A stable name for programs: `write_identity`, `rebuild_head`, `attach_objects`,
    /// `skip_offsets`, `update_owner`, `rebuild_snapshot` or `resume_tiering`.
    pub kind: &'static str,
    /// The key of the object that is written or replaced.
    pub key: String,
    /// What the step does, as a lower-case clause.
    pub action: String,
    /// The step skips lost records or metadata, and `--skip-lost` does not allow that. Its object
    /// stays as it is.
    pub refused: bool,
}

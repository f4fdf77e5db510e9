//! Authorization of requests: checks Kafka's operations on resources against the cluster's ACLs.
//!
//! Without a configured authorizer, every operation is allowed. A denial is logged and counted.
//! Checks that only filter a listing, or that have an alternative, use `may_*` and report nothing.

use crate::network::request::{Request, RequestPrincipal};
use crate::observe::audit;
use auth::acl::{CLUSTER, Kind, Operation};
use config::audit_log;
use controller::requests::ControllerRequest;
use metadata::authorization::{Permits, Withheld};
use metadata::image::MetadataImage;
use metadata::security::SecurityMetadata;
use model::{ErrorCode, TopicRef};
use std::collections::BTreeSet;
use std::hash::BuildHasher as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use wire::ApiKey;

/// The ACL operations that apply to a topic (KIP-430). The next two constants list those of a group
/// and of the cluster.
const TOPIC_OPERATIONS: [Operation; 8] = [
    Operation::Read,
    Operation::Write,
    Operation::Create,
    Operation::Delete,
    Operation::Alter,
    Operation::Describe,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];
const GROUP_OPERATIONS: [Operation; 5] = [
    Operation::Read,
    Operation::Delete,
    Operation::Describe,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];
const CLUSTER_OPERATIONS: [Operation; 7] = [
    Operation::IdempotentWrite,
    Operation::Create,
    Operation::Alter,
    Operation::Describe,
    Operation::ClusterAction,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];
/// The value of an `authorized_operations` field that the client did not request.
const OPERATIONS_OMITTED: i32 = i32::MIN;

/// Computes the bit field of authorized operations, if the client requested it.
pub(crate) fn operations_if_requested(is_requested: bool, operations: impl FnOnce() -> i32) -> i32 {
    if is_requested { operations() } else { OPERATIONS_OMITTED }
}

/// The permissions of one request's principal. All checks use the same snapshot of the ACLs.
pub(crate) struct Authorizer {
    /// `None` if no authorizer checks the request and no audit log records it.
    looked_up: Option<(Arc<RequestPrincipal>, Arc<SecurityMetadata>)>,
    api_key: i16,
    /// A hash of the last denied operation, or 0 before the first. A handler may repeat one check
    /// for each partition of a topic.
    last_denied: AtomicU64,
}

impl Clone for Authorizer {
    fn clone(&self) -> Self {
        let last_denied = self.last_denied.load(Ordering::Relaxed).into();
        Self { looked_up: self.looked_up.clone(), api_key: self.api_key, last_denied }
    }
}

impl Authorizer {
    pub(crate) fn of(request: &Request, image: impl FnOnce() -> Arc<MetadataImage>) -> Self {
        let principal = request
            .principal
            .as_ref()
            .filter(|requester| requester.guard.is_some() || audit_log::is_enabled());
        Self {
            looked_up: principal
                .map(|requester| (Arc::clone(requester), Arc::clone(&image().secured))),
            api_key: request.payload.first_chunk().map_or(-1, |code| i16::from_be_bytes(*code)),
            last_denied: AtomicU64::new(0),
        }
    }

    /// Whether an authorizer is configured, so that an operation can be denied.
    pub(crate) fn is_enforcing(&self) -> bool {
        self.looked_up.as_ref().is_some_and(|(requester, _)| requester.guard.is_some())
    }

    /// Checks that the principal may fetch as a follower. Outside the inter-broker listener, where
    /// brokers arrive only while they move to another listener, `super.users` or an ACL must name it.
    pub(crate) fn follower(&self, is_inter_broker: bool) -> Result<(), ErrorCode> {
        let is_named = |(requester, known): &(Arc<RequestPrincipal>, Arc<SecurityMetadata>)| {
            let who = &requester.identity;
            requester.guard.as_ref().is_some_and(|guard| {
                let by_acl =
                    known.acls.decide(who, Operation::ClusterAction, Kind::Cluster, CLUSTER);
                guard.super_users.contains(&who.principal) || by_acl == Some(true)
            })
        };
        self.cluster(Operation::ClusterAction)?;
        match is_inter_broker || self.looked_up.as_ref().is_some_and(is_named) {
            true => Ok(()),
            false => Err(ErrorCode::ClusterAuthorizationFailed),
        }
    }

    fn may(&self, operation: Operation, kind: Kind, name: &str) -> bool {
        let Some((requester, known)) = &self.looked_up else { return true };
        let guard = requester.guard.as_ref();
        guard.is_none_or(|guard| {
            guard.allows(&known.acls, &requester.identity, operation, (kind, name))
        })
    }

    /// Returns whether the ACLs allow the operation on the resource. Unlike `may`, it also logs and
    /// counts a denial, and logs an allowed operation if the audit log asks for that.
    fn require(&self, operation: Operation, kind: Kind, name: &str) -> bool {
        let is_allowed = self.may(operation, kind, name);
        if self.looked_up.is_some() && (!is_allowed || audit::reports_allowed()) {
            self.report(is_allowed, operation, kind, name);
        }
        is_allowed
    }

    #[inline(never)]
    fn report(&self, is_allowed: bool, operation: Operation, kind: Kind, name: &str) {
        let Some((requester, _)) = &self.looked_up else { return };
        let Some(key) = ApiKey::from_code(self.api_key) else { return };
        if !is_allowed {
            let hash =
                rustc_hash::FxBuildHasher.hash_one((operation.number(), kind.number(), name)) | 1;
            match self.last_denied.swap(hash, Ordering::Relaxed) {
                0 => requester.counts.on_denied(key),
                last if last == hash => return,
                _ => {}
            }
        }
        audit::authorization(is_allowed, &requester.identity, key, operation, (kind, name));
    }

    /// Whether a listing may include this topic.
    pub(crate) fn may_describe_topic(&self, name: &str) -> bool {
        self.may(Operation::Describe, Kind::Topic, name)
    }

    /// Whether a listing may include this group or transactional ID.
    pub(crate) fn may_describe(&self, kind: Kind, name: &str) -> bool {
        self.may(Operation::Describe, kind, name)
    }

    /// Whether the principal may perform this operation on the cluster. A denial is not logged,
    /// because this permission is only an alternative to another one.
    pub(crate) fn may_on_cluster(&self, operation: Operation) -> bool {
        self.may(operation, Kind::Cluster, CLUSTER)
    }

    pub(crate) fn topic(&self, operation: Operation, name: &str) -> Result<(), ErrorCode> {
        allowed(self.require(operation, Kind::Topic, name), ErrorCode::TopicAuthorizationFailed)
    }

    /// Requires the Describe permission on all these topics.
    pub(crate) fn describe_topics<'n>(
        &self,
        names: impl Iterator<Item = &'n String>,
    ) -> Result<(), ErrorCode> {
        let mut names = names.take_while(|_| self.looked_up.is_some());
        names.try_for_each(|name| self.topic(Operation::Describe, name))
    }

    pub(crate) fn group(&self, operation: Operation, id: &str) -> Result<(), ErrorCode> {
        allowed(self.require(operation, Kind::Group, id), ErrorCode::GroupAuthorizationFailed)
    }

    pub(crate) fn cluster(&self, operation: Operation) -> Result<(), ErrorCode> {
        allowed(
            self.require(operation, Kind::Cluster, CLUSTER),
            ErrorCode::ClusterAuthorizationFailed,
        )
    }

    pub(crate) fn transactional_id(&self, operation: Operation, id: &str) -> Result<(), ErrorCode> {
        let error = ErrorCode::TransactionalIdAuthorizationFailed;
        allowed(self.require(operation, Kind::TransactionalId, id), error)
    }

    /// Requires the Create permission on the cluster or on this topic.
    pub(crate) fn create_topic(&self, name: &str) -> Result<(), ErrorCode> {
        if self.may_on_cluster(Operation::Create) {
            Ok(())
        } else {
            self.topic(Operation::Create, name)
        }
    }

    /// Authorizes an idempotent producer, which needs Write on any topic or IdempotentWrite on the
    /// cluster.
    pub(crate) fn idempotent_write(&self) -> Result<(), ErrorCode> {
        let Some((requester, known)) = &self.looked_up else { return Ok(()) };
        let Some(guard) = &requester.guard else { return Ok(()) };
        let may = guard.allows_any(&known.acls, &requester.identity, Operation::Write, Kind::Topic);
        allowed(may, ErrorCode::ClusterAuthorizationFailed)
            .or_else(|_| self.cluster(Operation::IdempotentWrite))
    }

    /// Returns `image` without those of `topics` on which `operation` is denied. The request
    /// carries this image to other shards, so they need not authorize it again.
    pub(crate) fn authorized_image<'t>(
        &self,
        image: Arc<MetadataImage>,
        operation: Operation,
        topics: impl Iterator<Item = TopicRef<'t>>,
    ) -> Arc<MetadataImage> {
        if self.looked_up.is_none() {
            return image;
        }
        let (mut hidden, mut last) = (BTreeSet::new(), None);
        for topic in topics.filter_map(|topic| image.named(topic)) {
            // A topic's partitions are consecutive, so only the first is checked.
            if last.replace(topic.id) != Some(topic.id) {
                // `missing_topic_error` reports a denial, when the response needs the error.
                if !self.may(operation, Kind::Topic, &topic.name) {
                    hidden.insert(topic.id);
                } else if audit::reports_allowed() {
                    self.report(true, operation, Kind::Topic, &topic.name);
                }
            }
        }
        if hidden.is_empty() { image } else { Arc::new(image.without(&hidden)) }
    }

    /// The error for a topic that is missing from the authorized image: the authorization error if
    /// `operation` is denied, otherwise `error`.
    pub(crate) fn missing_topic_error(
        &self,
        image: &MetadataImage,
        operation: Operation,
        topic: TopicRef<'_>,
        error: ErrorCode,
    ) -> ErrorCode {
        let name = match (topic, image.named(topic)) {
            (TopicRef::Name(name), _) => name,
            (_, Some(topic)) => &topic.name,
            (_, None) => return error,
        };
        self.topic(operation, name).err().unwrap_or(error)
    }

    /// Removes the items that `check` denies from `all`, and returns each with its error.
    pub(crate) fn remove_denied<T>(
        &self,
        all: &mut Vec<T>,
        check: impl Fn(&Self, &T) -> Result<(), ErrorCode>,
    ) -> Vec<(T, ErrorCode)> {
        if self.looked_up.is_none() {
            return Vec::new();
        }
        let (mut allowed, mut refused) = (Vec::new(), Vec::new());
        for one in std::mem::take(all) {
            match check(self, &one) {
                Ok(()) => allowed.push(one),
                Err(error) => refused.push((one, error)),
            }
        }
        *all = allowed;
        refused
    }

    /// Removes the denied items from a controller request that is authorized item by item.
    pub(crate) fn withhold<R: ControllerRequest>(
        &self,
        image: &MetadataImage,
        request: &mut R,
    ) -> Option<Withheld<R::Response>> {
        self.looked_up.as_ref()?;
        let may = |operation, kind, name: &str| self.may(operation, kind, name);
        let name_of = |id| image.by_id.get(&id).map(|topic| topic.name.to_string());
        let is_there = |name: &str| image.topic(name).is_some();
        let report = |is_allowed, operation, kind, name: &str| {
            self.report(is_allowed, operation, kind, name);
        };
        request.withhold(&Permits {
            may: &may,
            report: &report,
            name_of: &name_of,
            topic_exists: &is_there,
        })
    }

    /// The principal's authorized operations on a topic, as a bit field of Kafka's operation codes.
    pub(crate) fn topic_operations(&self, name: &str) -> i32 {
        self.bits(&TOPIC_OPERATIONS, Kind::Topic, name)
    }

    /// The principal's authorized operations on a group.
    pub(crate) fn group_operations(&self, id: &str) -> i32 {
        self.bits(&GROUP_OPERATIONS, Kind::Group, id)
    }

    /// The principal's authorized operations on the cluster, or 0 without the Describe permission.
    pub(crate) fn cluster_operations(&self) -> i32 {
        let sees = self.may_on_cluster(Operation::Describe);
        if sees { self.bits(&CLUSTER_OPERATIONS, Kind::Cluster, CLUSTER) } else { 0 }
    }

    fn bits(&self, all: &[Operation], kind: Kind, name: &str) -> i32 {
        let allowed = all.iter().filter(|operation| self.may(**operation, kind, name));
        allowed.map(|operation| 1 << operation.number()).sum()
    }
}

fn allowed(may: bool, else_error: ErrorCode) -> Result<(), ErrorCode> {
    if may { Ok(()) } else { Err(else_error) }
}

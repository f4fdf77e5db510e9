//! Copies the ACLs and SCRAM users of the source cluster, and reports what it does not copy.

use crate::error::BrokerError;
use crate::metadata::topics::{fresh_id, secure};
use crate::shadow::metadata_log::SourceLog;
use crate::shard::shard::Shard;
use auth::acl::Acl;
use client::Cluster;
use config::logging::warning;
use metadata::security::{SecurityMetadata, acl_record};
use model::{ErrorCode, TopicId};
use std::collections::BTreeSet;
use std::rc::Rc;
use wire::ApiKey;
use wire::messages::{
    DescribeAclsRequest, DescribeAclsResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
};
use wire::metadata_records::{MetadataRecord, RemoveAccessControlEntryRecord};

/// The id of a copied ACL starts with these bytes. ACLs that were created on the shadow are kept.
const COPIED: &[u8; 6] = b"shadow";
/// The value of an ACL filter field that matches everything.
const ANY: i8 = 1;
/// A warning lists at most this many users.
const NAMES_MAX: usize = 20;

/// The state that a shadow keeps between two rounds of copying ACLs and SCRAM users from its source
/// cluster.
#[derive(Default)]
pub(super) struct AccessCopy {
    log: SourceLog,
    /// The last warning about ACLs and about users. A warning is logged only when it changes.
    warnings: [Option<String>; 2],
    has_checked_quotas: bool,
}

impl AccessCopy {
    /// Runs one round of copying ACLs and SCRAM users from the source cluster to the shadow.
    ///
    /// # Errors
    /// The source is unreachable, or the shadow would serve records that the source protects.
    pub(super) async fn sync(
        &mut self,
        shard: &Rc<Shard>,
        cluster: &mut Cluster,
        cluster_id: &str,
    ) -> Result<(), BrokerError> {
        let has_authorizer = shard.node.config.authorizer.is_some();
        if shard.id() != 0 && has_authorizer {
            return Ok(());
        }
        let request = DescribeAclsRequest {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
        };
        let response: DescribeAclsResponse = cluster.request(&request).await?;
        let acls = match ErrorCode::from_code(response.error_code) {
            ErrorCode::SecurityDisabled => Ok(()),
            _ if !has_authorizer => {
                return Err(BrokerError::Configuration(
                    "the source has an authorizer, and this broker would serve its \
                    records to every client; set authorizer.class.name=StandardAuthorizer"
                        .to_owned(),
                ));
            }
            ErrorCode::None => {
                let wanted = acls_of(&response)?;
                let stored = secure(shard, |known| acl_changes(known, &wanted)).await;
                stored?;
                Ok(())
            }
            error => Err(BrokerError::Configuration(format!(
                "The shadow cannot copy the source's ACLs ({}). Grant its principal Describe on the \
                 source cluster, or create them here with `weir acl`.",
                error.name()
            ))),
        };
        if shard.id() == 0 {
            let users = self.sync_users(shard, cluster, cluster_id).await;
            let texts = [acls, users].map(|result| result.err().map(String::from));
            for (last, current) in self.warnings.iter_mut().zip(texts) {
                if let Some(text) = current.as_ref().filter(|_| *last != current) {
                    warning!("{text}");
                }
                *last = current;
            }
            if !self.has_checked_quotas {
                self.has_checked_quotas = check_quotas(shard, cluster).await.is_ok();
            }
        }
        Ok(())
    }

    /// Copies the source cluster's SCRAM users from its metadata log, because brokers never return
    /// SCRAM credentials. If no source controllers are configured, it only reports the users that
    /// the shadow lacks, as an error.
    async fn sync_users(
        &mut self,
        shard: &Rc<Shard>,
        cluster: &mut Cluster,
        cluster_id: &str,
    ) -> Result<(), BrokerError> {
        let failed =
            |why: BrokerError| why.context("The shadow cannot copy the source's SCRAM users");
        let of = shard.node.config.shadow.as_ref().expect("only a shadow copies");
        if !of.controllers.is_empty() {
            let wanted = self.log.read(of, cluster_id).await.map_err(|why| failed(why.into()))?;
            let stored = secure(shard, |known| known.user_changes(&wanted)).await;
            return stored.map_err(|why| failed(why.into()));
        }
        let request = DescribeUserScramCredentialsRequest { users: None };
        let response: DescribeUserScramCredentialsResponse =
            cluster.request(&request).await.map_err(|why| failed(why.into()))?;
        let image = shard.image();
        let names = response.results.iter().map(|result| result.user.as_str());
        let missing: Vec<&str> = names.filter(|name| !image.secured.has_user(name)).collect();
        let cause = match ErrorCode::from_code(response.error_code) {
            ErrorCode::None if missing.is_empty() => return Ok(()),
            ErrorCode::None => {
                let listed = missing[..missing.len().min(NAMES_MAX)].join(", ");
                format!("brokers do not return credentials ({} missing: {listed})", missing.len())
            }
            error => error.name(),
        };
        Err(failed(BrokerError::Configuration(format!(
            "{cause}. Set weir.shadow.controllers, or create the users here with `weir user set`."
        ))))
    }
}

/// Warns if the source cluster has client quotas and the shadow has none, because the source's
/// clients would then be unlimited after a failover. Quotas are not copied, because they divide the
/// capacity of particular brokers.
async fn check_quotas(shard: &Shard, cluster: &mut Cluster) -> Result<(), BrokerError> {
    let has_own = !shard.image().secured.quotas.is_empty();
    if has_own || !cluster.supports(ApiKey::DescribeClientQuotas).await? {
        return Ok(());
    }
    let response: DescribeClientQuotasResponse =
        cluster.request(&DescribeClientQuotasRequest::default()).await?;
    if response.entries.is_some_and(|entries| !entries.is_empty()) {
        warning!(
            "The source has client quotas, which a shadow does not copy. Set them here with \
             `weir quota`."
        );
    }
    Ok(())
}

fn acls_of(response: &DescribeAclsResponse) -> Result<BTreeSet<Acl>, BrokerError> {
    let acls = response.resources.iter().flat_map(|on| {
        let resource = (on.resource_type, on.pattern_type, on.resource_name.as_str());
        on.acls.iter().map(move |acl| {
            Acl::stored(resource, &acl.principal, &acl.host, acl.operation, acl.permission_type)
        })
    });
    acls.collect::<Result<_, _>>()
        .map_err(|why| BrokerError::Configuration(format!("the source has an unknown ACL: {why}")))
}

fn acl_changes(known: &SecurityMetadata, wanted: &BTreeSet<Acl>) -> Vec<MetadataRecord> {
    let stale =
        known.acls.iter().filter(|(id, acl)| id.starts_with(COPIED) && !wanted.contains(acl));
    let removed = stale.map(|(id, _)| {
        let id = TopicId(*id);
        MetadataRecord::RemoveAccessControlEntryRecord(RemoveAccessControlEntryRecord { id })
    });
    let added = wanted.iter().filter(|acl| !known.acls.has(acl)).map(|acl| {
        let mut id = fresh_id();
        id.0[..COPIED.len()].copy_from_slice(COPIED);
        acl_record(id, acl)
    });
    removed.chain(added).collect()
}

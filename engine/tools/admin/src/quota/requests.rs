//! Reads and changes the quotas of a cluster (KIP-546).

use super::entity::Entity;
use crate::failures::format_error;
use client::Cluster;
use model::ErrorCode;
use runtime::timer;
use std::time::Duration;
use wire::ApiKey;
use wire::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, QuotaAlteration, QuotaOp,
};

/// A broker describes a change only after it has applied the controller's record.
const PROPAGATION_POLLS_MAX: u32 = 50;
const PROPAGATION_POLL: Duration = Duration::from_millis(100);

/// One key of one entity.
#[derive(Clone, Debug)]
pub(crate) struct Quota {
    pub(crate) entity: Entity,
    pub(crate) key: String,
    pub(crate) value: f64,
}

/// Why the quotas are unknown.
#[derive(Clone, Debug)]
pub(crate) struct DescribeError {
    pub(crate) is_denied: bool,
    pub(crate) message: String,
}

impl From<String> for DescribeError {
    fn from(message: String) -> Self {
        Self { is_denied: false, message }
    }
}

impl From<client::ClientError> for DescribeError {
    fn from(error: client::ClientError) -> Self {
        error.to_string().into()
    }
}

impl From<DescribeError> for String {
    fn from(error: DescribeError) -> Self {
        error.message
    }
}

/// All quotas, with the entities in the order of precedence.
pub(crate) async fn describe(cluster: &mut Cluster) -> Result<Vec<Quota>, DescribeError> {
    let response: DescribeClientQuotasResponse =
        cluster.request(&DescribeClientQuotasRequest::default()).await?;
    if response.error_code != 0 {
        let (code, message) = (response.error_code, response.error_message.as_deref());
        return Err(DescribeError {
            is_denied: code == ErrorCode::ClusterAuthorizationFailed.code(),
            message: failure("quotas", code, message, "DescribeConfigs"),
        });
    }
    let mut quotas = Vec::new();
    for entry in response.entries.unwrap_or_default() {
        let entity = Entity::from_wire(&entry.entity)?;
        quotas.extend(entry.values.into_iter().map(|one| Quota {
            entity: entity.clone(),
            key: one.key,
            value: f64::from_bits(one.value_bits.cast_unsigned()),
        }));
    }
    quotas.sort_by(|a, b| (&a.entity, &a.key).cmp(&(&b.entity, &b.key)));
    Ok(quotas)
}

/// Sets the keys that have a value and removes the others, atomically. It then waits until the
/// broker describes the change, so that the next command sees it.
pub(super) async fn alter(
    cluster: &mut Cluster,
    entity: &Entity,
    changes: &[(&str, Option<f64>)],
    validate_only: bool,
) -> Result<(), String> {
    if !cluster.supports(ApiKey::AlterClientQuotas).await? {
        return Err("the broker does not support AlterClientQuotas; upgrade it".to_owned());
    }
    let op = |(key, value): &(&str, Option<f64>)| QuotaOp {
        key: (*key).to_owned(),
        value_bits: value.unwrap_or_default().to_bits().cast_signed(),
        remove: value.is_none(),
    };
    let entry = QuotaAlteration { entity: entity.to_wire(), ops: changes.iter().map(op).collect() };
    let request = AlterClientQuotasRequest { entries: vec![entry], validate_only };
    let response: AlterClientQuotasResponse = cluster.request_forwarded(&request).await?;
    let result = response.entries.first().ok_or("the broker returned no result for the entity")?;
    if result.error_code != 0 {
        let message = result.error_message.as_deref();
        return Err(failure(&entity.to_string(), result.error_code, message, "AlterConfigs"));
    }
    if validate_only {
        return Ok(());
    }
    for _ in 0..PROPAGATION_POLLS_MAX {
        // The change is stored, so a failure to read it back is no failure of the command.
        let Ok(quotas) = describe(cluster).await else { break };
        let stored = |key: &str| {
            quotas.iter().find(|one| one.entity == *entity && one.key == key).map(|one| one.value)
        };
        if changes.iter().all(|(key, value)| stored(key) == *value) {
            break;
        }
        timer::sleep(PROPAGATION_POLL).await;
    }
    Ok(())
}

fn failure(subject: &str, code: i16, message: Option<&str>, operation: &str) -> String {
    if code != ErrorCode::ClusterAuthorizationFailed.code() {
        return format_error(subject, code, message);
    }
    format_error(subject, code, Some(&format!("the principal needs {operation} on the cluster")))
}

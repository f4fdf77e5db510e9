//! Compares this broker's configuration with the dynamic cluster-wide values that take precedence
//! over it.
//!
//! A cluster stores `min.insync.replicas` as a dynamic value from its first record on (KIP-966), so
//! a changed flag would otherwise have no effect.

use crate::cluster::controllers;
use crate::cluster::registration::dirs;
use crate::shard::shard::Shard;
use client::ClientError;
use config::logging::{info, warning};
use metadata::alterations::{RESOURCE_BROKER, SET, overridden_on_broker, setting_of};
use model::ErrorCode;
use runtime::timer;
use std::time::Duration;
use storage::directory::notes::{self, CONFIGURED_MIN_ISR};
use wire::messages::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, IncrementalConfig,
    IncrementalConfigsResource,
};

const MIN_ISR: &str = "min.insync.replicas";
/// The number of attempts to raise the cluster's `min.insync.replicas` through the controller, with
/// the delay `RETRY` in between.
const ATTEMPTS: usize = 5;
const RETRY: Duration = Duration::from_millis(500);

/// Applies a raised `min.insync.replicas`, and warns about each configured value that is not in
/// force.
pub(crate) async fn reconcile(shard: &Shard) {
    let mut in_force = shard.image().on_all_brokers.clone();
    // In a cluster of Kafka's controllers, only the operator changes the cluster's configuration.
    if shard.node.controller.is_some()
        && let Some(raised) = apply_raised_min_isr(shard, in_force.get(MIN_ISR)).await
    {
        in_force.insert(MIN_ISR.to_owned(), raised.to_string());
    }
    for line in overridden_on_broker(&shard.node.config.set, &in_force) {
        warning!("{line}");
    }
}

/// Raises the cluster's dynamic `min.insync.replicas` to this node's configured value, and returns
/// that value. It does so only if the cluster's value equals what this node was last started with,
/// and the node's value is now higher. A lower value is never applied, because one node with a
/// wrong flag must not make the cluster less safe.
async fn apply_raised_min_isr(shard: &Shard, in_force: Option<&String>) -> Option<i32> {
    let number = |text: &String| text.parse::<i32>().ok();
    let configured = shard.node.config.set.get(MIN_ISR).and_then(number).unwrap_or(1);
    let mut previous = None;
    for dir in dirs(shard) {
        let noted = notes::noted(&[dir], CONFIGURED_MIN_ISR).await.ok().flatten();
        previous = previous.max(noted.as_ref().and_then(number));
    }
    let in_force = in_force.and_then(number)?;
    let is_raised = previous == Some(in_force) && configured > in_force;
    if is_raised {
        let mut result = set_min_isr(shard, configured).await;
        for _ in 1..ATTEMPTS {
            if result.is_err() {
                controllers::forget(shard);
                timer::sleep(RETRY).await;
                result = set_min_isr(shard, configured).await;
            }
        }
        if let Err(why) = result {
            warning!(
                "Failed to raise the cluster's {MIN_ISR}.",
                configured = configured,
                error = why
            );
            return None;
        }
        info!(
            "Raised the cluster's {MIN_ISR} to this node's new value.",
            from = in_force,
            to = configured
        );
    }
    if previous != Some(configured) {
        // Without this file, the next start warns about a changed value instead of applying it.
        let _ = notes::put(&dirs(shard), CONFIGURED_MIN_ISR, &configured.to_string()).await;
    }
    is_raised.then_some(configured)
}

async fn set_min_isr(shard: &Shard, value: i32) -> Result<(), ClientError> {
    let value = Some(value.to_string());
    let resource = IncrementalConfigsResource {
        resource_type: RESOURCE_BROKER,
        resource_name: String::new(),
        configs: vec![IncrementalConfig { name: MIN_ISR.to_owned(), config_operation: SET, value }],
    };
    let request =
        IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let response: IncrementalAlterConfigsResponse =
        controllers::open(shard).await?.request(&request).await?;
    match response.responses.first().map(|result| ErrorCode::from_code(result.error_code)) {
        Some(ErrorCode::None) => Ok(()),
        error => Err(error.unwrap_or(ErrorCode::UnknownServerError).into()),
    }
}

/// Warns about each configured value that this broker's own dynamic configuration overrides. On a
/// standalone broker it also covers the default of all brokers, which `reconcile` does in a
/// cluster.
pub(crate) fn report_own(shard: &Shard) {
    for (name, dynamic) in &shard.image().dynamic {
        if (dynamic.is_own || !shard.node.is_in_cluster())
            && setting_of(RESOURCE_BROKER, name).is_ok()
            && let Some(value) =
                shard.node.config.set.get(name).filter(|set| **set != dynamic.value)
        {
            let id = if dynamic.is_own { shard.node.id().to_string() } else { "\"\"".to_owned() };
            warning!(
                "A dynamic value overrides a configured one; to change it, run `weir config set \
                 broker {id} {name}={value}`. dynamic_value={}",
                dynamic.value
            );
        }
    }
}

//! Log lines about a request's effect that name its principal and address.
//!
//! Changes of the cluster metadata are logged by the controller instead.

use crate::api::context::Partitions;
use crate::network::request::Request;
use crate::observe::audit;
use auth::acl::Operation;
use config::audit_log::{self, Kind};
use config::logging::{Level, event, limited, line, put_field};
use metadata::image::MetadataImage;
use model::{ErrorCode, TopicRef};
use std::hash::Hash;
use wire::api_key::{ApiKey, Effect};
use wire::produce::{ProduceRequest, ProduceResult};

fn with_requester(mut text: String, request: &Request) -> String {
    let who = request.identity();
    put_field(&mut text, "principal", &who.principal);
    put_field(&mut text, "address", &who.host);
    text
}

/// Whether a request has the listener, the permission and the client ID of a Weir or Kafka broker.
pub(crate) fn is_from_broker(held: Partitions<'_>, request: &Request) -> bool {
    const CLIENT_IDS: [&str; 3] = ["weir-broker-", "broker-", "Persister"];
    let id = request.client().id;
    held.is_inter_broker(request)
        && CLIENT_IDS.iter().any(|start| id.starts_with(start))
        && held.authorizer(request).may_on_cluster(Operation::ClusterAction)
}

/// Audits a request as its row in the API table requires.
pub(crate) fn audit_request(held: Partitions<'_>, key: ApiKey, request: &Request) {
    let is_audited = audit_log::is_enabled()
        && match key.api().effect {
            Effect::Read | Effect::Data => false,
            Effect::Internal => !is_from_broker(held, request),
            Effect::Admin => true,
        };
    if is_audited {
        audit::admin_request(&request.identity(), key, &request.client().id);
    }
}

/// Audits a change once for each connection and resource, because applications may repeat it.
pub(crate) fn audit_first_change(
    request: &Request,
    resource: impl Hash,
    text: impl FnOnce() -> String,
) {
    let principal = request.principal.as_ref().map(|one| &one.identity.principal);
    let key = (request.peer, principal, resource);
    audit_log::record_once(Kind::AdminChange, key, || with_requester(text(), request));
}

/// Logs a change that an administrator's request has made. `text` comes from `event!`.
pub(crate) fn admin_change(request: &Request, text: String) {
    let text = with_requester(text, request);
    line(Level::Info, module_path!(), &text);
    audit_log::record(Kind::AdminChange, || text);
}

/// Writes a change that an administrator's request has made to the audit log only. It is for
/// changes that other code writes to the node's log, or that applications also make.
pub(crate) fn audit_admin_change(request: &Request, text: String) {
    audit_log::record(Kind::AdminChange, || with_requester(text, request));
}

/// Logs the first rejected partition of each topic and error. The rate limit is per error and
/// address, and a suppressed line allocates nothing.
#[cold]
pub(crate) fn rejected_produce<'r>(
    request: &Request,
    image: &MetadataImage,
    produce: &ProduceRequest<'_>,
    results: impl Iterator<Item = &'r ProduceResult>,
) {
    let mut previous = None;
    for (partition, result) in produce.partitions().zip(results) {
        let (topic, error) = (partition.topic, result.error);
        if error == ErrorCode::None || previous.replace((topic, error)) == Some((topic, error)) {
            continue;
        }
        // Every leader change causes this error, and clients recover by themselves.
        let is_routine = error == ErrorCode::NotLeaderOrFollower;
        let level = if is_routine { Level::Debug } else { Level::Warn };
        limited(level, module_path!(), error.meaning(), request.peer, || {
            let name = match (image.named(topic), topic) {
                (Some(known), _) => known.name.to_string(),
                (None, TopicRef::Name(name)) => name.to_owned(),
                (None, TopicRef::Id(id)) => id.to_string(),
            };
            let text = event!(
                "Rejected a produce request.",
                topic = name,
                partition = format!("{name}-{}", partition.partition),
                error = error.name(),
                reason = result.message.unwrap_or(error.meaning()),
                client_id = request.client().id
            );
            with_requester(text, request)
        });
    }
}

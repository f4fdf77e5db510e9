//! DescribeConfigs 1-4: v3 documentation and types, v4 flexible.

use crate::api::authorizer::Authorizer;
use crate::api::configs::broker_loggers;
use crate::api::context::Topics;
use crate::metadata::broker_settings;
use crate::metadata::named::distinct;
use crate::network::request::Request;
use crate::shard::response::{ResponseSize, read};
use auth::acl::Operation;
use metadata::alterations::{
    RESOURCE_BROKER, RESOURCE_BROKER_LOGGER, RESOURCE_CLIENT_METRICS, RESOURCE_GROUP,
    RESOURCE_TOPIC,
};
use metadata::client_metrics::SUBSCRIPTION_SETTINGS;
use metadata::deletion_rules::{self, WEIR_VERSION};
use metadata::effective_config::{EffectiveConfig, SettingValues, Source, Value};
use metadata::group_settings::GROUP_SETTINGS;
use metadata::topic_settings::{TOPIC_SETTINGS, TopicSetting};
use model::{ErrorCode, ids};
use std::collections::BTreeMap;
use wire::WireError;
use wire::messages::{
    DescribeConfigsEntry, DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse,
    DescribeConfigsResult, DescribeConfigsSynonym,
};

pub(crate) async fn handle(
    topics: Topics<'_>,
    request: &Request,
    size: &mut ResponseSize,
) -> Result<DescribeConfigsResponse, WireError> {
    let body = read::<DescribeConfigsRequest>(request)?;
    let shown =
        Included { documentation: body.include_documentation, synonyms: body.include_synonyms };
    let authorizer = topics.authorizer(request);
    let describe = |resource: DescribeConfigsResource| {
        let wanted = |name: &str| match &resource.configuration_keys {
            Some(keys) if !keys.is_empty() => keys.iter().any(|key| key == name),
            _ => true,
        };
        let may = authorize(&authorizer, &resource);
        let result = match resource.resource_type {
            _ if may.is_err() => {
                let error = may.unwrap_err();
                Err((error, error.meaning()))
            }
            RESOURCE_TOPIC => topic(topics, &resource.resource_name, shown),
            RESOURCE_BROKER => broker(topics, &resource.resource_name, shown),
            RESOURCE_BROKER_LOGGER => broker_loggers::describe(topics, &resource.resource_name),
            RESOURCE_GROUP => group(topics, &resource.resource_name, shown),
            RESOURCE_CLIENT_METRICS => subscription(topics, &resource.resource_name, shown),
            _ => Err((ErrorCode::InvalidRequest, "The resource type is not supported.")),
        };
        let mut described = DescribeConfigsResult {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            ..Default::default()
        };
        match result {
            Ok(entries) => {
                let entries = entries.into_iter().filter(|entry| wanted(&entry.name));
                described.configs = entries.chain(version(&resource)).collect();
            }
            Err((error, why)) => {
                described.error_code = error.code();
                described.error_message = Some(why.to_owned());
            }
        }
        described
    };
    // Each resource is described once. If it is listed again, only the first entry applies.
    let key = |resource: &DescribeConfigsResource| {
        (resource.resource_type, resource.resource_name.clone())
    };
    let mut resources = BTreeMap::new();
    let order = distinct(body.resources.iter().map(key)).await;
    for resource in body.resources {
        resources.entry(key(&resource)).or_insert(resource);
    }
    let mut results = Vec::new();
    for key in order {
        let described = describe(resources.remove(&key).expect("each key has a resource"));
        let configs = described.configs.iter().map(bytes_of).sum::<usize>();
        size.add(described.resource_name.len() + configs).await?;
        results.push(described);
    }
    Ok(DescribeConfigsResponse { results, ..Default::default() })
}

/// An unknown resource type needs no permission, because it is refused as invalid.
fn authorize(authorizer: &Authorizer, resource: &DescribeConfigsResource) -> Result<(), ErrorCode> {
    let (operation, name) = (Operation::DescribeConfigs, &*resource.resource_name);
    let is_compared = |key: &String| deletion_rules::broker_names().any(|name| name == key);
    let keys = resource.configuration_keys.as_deref().unwrap_or_default();
    match resource.resource_type {
        // The brokers compare these defaults with each other.
        RESOURCE_BROKER
            if !keys.is_empty()
                && keys.iter().all(is_compared)
                && authorizer.may_on_cluster(Operation::ClusterAction) =>
        {
            Ok(())
        }
        RESOURCE_TOPIC => authorizer.topic(operation, name),
        RESOURCE_GROUP => authorizer.group(operation, name),
        RESOURCE_BROKER | RESOURCE_BROKER_LOGGER | RESOURCE_CLIENT_METRICS => {
            authorizer.cluster(operation)
        }
        _ => Ok(()),
    }
}

/// The read-only entry by which loadgen and other brokers identify Weir. It is not a setting, so a broker returns
/// it only to a request that names it.
fn version(resource: &DescribeConfigsResource) -> Option<DescribeConfigsEntry> {
    let is_named = resource.configuration_keys.iter().flatten().any(|key| key == WEIR_VERSION);
    (is_named && resource.resource_type == RESOURCE_BROKER).then(|| DescribeConfigsEntry {
        name: WEIR_VERSION.to_owned(),
        value: Some(env!("CARGO_PKG_VERSION").to_owned()),
        read_only: true,
        config_source: Source::Default.code(),
        ..Default::default()
    })
}

/// The approximate size of an entry in the response.
fn bytes_of(entry: &DescribeConfigsEntry) -> usize {
    let text = |text: &Option<String>| text.as_ref().map_or(0, String::len);
    let synonym = |s: &DescribeConfigsSynonym| 10 + s.name.len() + text(&s.value);
    let synonyms: usize = entry.synonyms.iter().map(synonym).sum();
    20 + entry.name.len() + text(&entry.value) + text(&entry.documentation) + synonyms
}

/// The config source of a value that is set on a group.
const SOURCE_GROUP: i8 = 8;

/// The optional parts of a response that the client requested.
#[derive(Clone, Copy)]
struct Included {
    documentation: bool,
    synonyms: bool,
}

type Described = Result<Vec<DescribeConfigsEntry>, (ErrorCode, &'static str)>;

fn topic(topics: Topics<'_>, name: &str, shown: Included) -> Described {
    if !ids::topic_name_is_valid(name) {
        let error = ErrorCode::InvalidTopicException;
        return Err((error, error.meaning()));
    }
    let image = topics.image();
    let Some(topic) = image.topic(name) else {
        return Err((ErrorCode::UnknownTopicOrPartition, "The topic does not exist."));
    };
    let on_broker = &topics.node().with_peer_defaults(image.on_broker(topics.on_broker()), &image);
    let source = |value: &Value| match image.dynamic.get(value.name) {
        Some(set) if value.source == Source::Broker => broker_settings::source_of(set),
        _ => value.source.code(),
    };
    let in_force = EffectiveConfig { on_topic: &topic.settings, on_broker };
    Ok(entries(in_force, TOPIC_SETTINGS, source, shown))
}

/// Describes a group's settings, which can exist before the group does.
fn group(topics: Topics<'_>, id: &str, shown: Included) -> Described {
    if id.is_empty() {
        return Err((ErrorCode::InvalidRequest, "The group name must not be empty."));
    }
    let image = topics.image();
    let in_force = EffectiveConfig { on_topic: image.on_group(id), on_broker: topics.on_broker() };
    let source = |value: &Value| match value.source {
        Source::Topic => SOURCE_GROUP,
        other => other.code(),
    };
    Ok(entries(in_force, GROUP_SETTINGS, source, shown))
}

/// Describes every setting of a resource. `source` returns the config source code of a value.
fn entries(
    in_force: EffectiveConfig<'_>,
    settings: &[TopicSetting],
    source: impl Fn(&Value) -> i8,
    shown: Included,
) -> Vec<DescribeConfigsEntry> {
    let entry = |setting: &TopicSetting| {
        let synonym = |value: Value| DescribeConfigsSynonym {
            name: value.name.to_owned(),
            source: source(&value),
            value: Some(value.value),
        };
        let synonyms = match shown.synonyms {
            true => in_force.values_of(setting).into_iter().map(synonym).collect(),
            false => Vec::new(),
        };
        let value = in_force.value_of(setting);
        DescribeConfigsEntry {
            name: setting.name.to_owned(),
            config_source: source(&value),
            value: Some(value.value),
            synonyms,
            config_type: setting.kind.code(),
            documentation: shown.documentation.then(|| setting.about.to_owned()),
            ..Default::default()
        }
    };
    settings.iter().map(entry).collect()
}

fn broker(topics: Topics<'_>, name: &str, shown: Included) -> Described {
    if !name.is_empty() && !topics.node().advertises_id(name) {
        return Err((
            ErrorCode::InvalidRequest,
            "The requested broker ID is not the ID of this broker.",
        ));
    }
    if name.is_empty() {
        return Ok(broker_settings::of_all_brokers(&topics.image(), shown.synonyms));
    }
    Ok(broker_settings::all(topics.node(), &topics.image(), shown.documentation, shown.synonyms))
}

fn subscription(topics: Topics<'_>, name: &str, shown: Included) -> Described {
    const SOURCE_SUBSCRIPTION: i8 = 7;
    if name.is_empty() {
        return Err((ErrorCode::InvalidRequest, "The subscription name must not be empty."));
    }
    let (image, none) = (topics.image(), SettingValues::new());
    let on_topic = image.subscriptions.get(name).unwrap_or(&none);
    let source = |value: &Value| match value.source {
        Source::Topic => SOURCE_SUBSCRIPTION,
        other => other.code(),
    };
    Ok(entries(
        EffectiveConfig { on_topic, on_broker: &none },
        SUBSCRIPTION_SETTINGS,
        source,
        shown,
    ))
}

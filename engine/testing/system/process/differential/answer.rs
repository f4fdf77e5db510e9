//! Flattens a message into paths and values, leaving out the fields that differ between any two
//! clusters.

use std::collections::BTreeMap;

/// The value at each path of a message. A structure or a list has the value `there`.
pub(crate) type Fields = BTreeMap<String, String>;

/// Cluster-specific values that are normalized before two responses are compared.
#[derive(Default)]
pub(crate) struct ClusterSpecifics {
    /// Each topic ID in its `Debug` form, with the topic name that replaces it.
    pub(crate) ids: Vec<(String, String)>,
    /// The initial leader epoch of a new partition.
    pub(crate) first_epoch: i32,
    /// Whether leader epoch 0 counts as the initial one, because it also means that none is stored.
    pub(crate) zero_is_first: bool,
    /// The epoch of a consumer or share group after its first member has joined.
    pub(crate) first_group_epoch: i32,
}

/// Fields that are not compared, such as addresses, generated IDs, sizes and timestamps.
pub(crate) const IGNORED_FIELDS: [&str; 22] = [
    "error_message",
    "acknowledge_error_message",
    "throttle_time_ms",
    "host",
    "port",
    "cluster_id",
    "rack",
    "producer_id",
    "member_id",
    "leader",
    "client_id",
    "client_host",
    "log_dir",
    "partition_size",
    "total_bytes",
    "usable_bytes",
    "last_timestamp",
    "transaction_start_time_ms",
    "documentation",
    "coordinator_epoch",
    "records",
    "current_leader",
];
/// Fields that identify an element of a list.
const KEY_FIELDS: [&str; 14] = [
    "name",
    "topic",
    "topic_name",
    "resource_name",
    "group_id",
    "partition_index",
    "partition",
    "partition_id",
    "key",
    "transactional_id",
    "api_key",
    "entity_type",
    "user",
    "topic_id",
];

/// Lists whose elements have no key and come in hash table order. They are sorted by content before
/// the comparison.
const UNORDERED: [&str; 3] = ["active_producers", "members", "acls"];

/// The test's records are older than this time, and those that a broker stamps are newer.
const BROKER_TIME_MS: i64 = 1_750_000_000_000;

#[derive(Clone)]
pub(crate) enum Node {
    Value(String),
    Fields(Vec<(String, Self)>),
    Items(Vec<Self>),
}

/// Parses the output of `{:#?}`.
fn parse(lines: &mut std::iter::Peekable<std::str::Lines<'_>>, first: &str) -> Node {
    let first = first.trim().trim_end_matches(',');
    match first.chars().last() {
        Some('{') => {
            let mut fields = Vec::new();
            while let Some(line) = lines.next() {
                let line = line.trim();
                if line.starts_with('}') {
                    break;
                }
                let (name, value) = line.split_once(": ").unwrap_or(("", line));
                fields.push((name.to_owned(), parse(lines, value)));
            }
            Node::Fields(fields)
        }
        Some('[') => {
            let mut items = Vec::new();
            while let Some(line) = lines.next() {
                let line = line.trim();
                if line.starts_with(']') {
                    break;
                }
                items.push(parse(lines, line));
            }
            Node::Items(items)
        }
        // A tuple such as `Some(`, which stands for the value on the next lines.
        Some('(') => {
            let line = lines.next().unwrap_or_default();
            let inner = parse(lines, line);
            lines.next();
            inner
        }
        _ if first == "[]" => Node::Items(Vec::new()),
        _ => Node::Value(first.to_owned()),
    }
}

fn flatten(node: &Node, path: &str, out: &mut Fields) {
    out.insert(path.to_owned(), "there".to_owned());
    match node {
        Node::Value(text) => {
            out.insert(path.to_owned(), text.clone());
        }
        Node::Fields(fields) => {
            for (name, value) in fields {
                if !IGNORED_FIELDS.contains(&name.as_str()) {
                    flatten(value, &format!("{path}.{name}"), out);
                }
            }
        }
        Node::Items(items) => {
            let mut places: BTreeMap<String, usize> = BTreeMap::new();
            let mut items: Vec<&Node> = items.iter().collect();
            if UNORDERED.iter().any(|name| path.ends_with(name)) {
                items.sort_by_cached_key(|item| {
                    let mut reports = BTreeMap::new();
                    flatten(item, "", &mut reports);
                    reports.into_iter().collect::<Vec<_>>()
                });
            }
            for (number, item) in items.into_iter().enumerate() {
                let label = label(item).unwrap_or_else(|| format!("#{number}"));
                let place = places.entry(label.clone()).or_default();
                *place += 1;
                let again = if *place > 1 { format!("/{place}") } else { String::new() };
                flatten(item, &format!("{path}[{label}{again}]"), out);
            }
        }
    }
}

fn label(item: &Node) -> Option<String> {
    match item {
        // A scalar is its own key, so the order of scalars is not compared.
        Node::Value(text) => Some(text.clone()),
        Node::Fields(fields) => {
            let of = |wanted: &&str| {
                fields.iter().find_map(|(name, value)| match value {
                    Node::Value(text) if name == wanted => Some(text.clone()),
                    _ => None,
                })
            };
            // Only short member IDs, which the test chose, are the same on both clusters. Generated
            // IDs differ.
            let is_chosen = |id: &String| id.len() < 12 && id != "None";
            // A topic that is identified by ID has an empty name.
            let named =
                KEY_FIELDS.iter().filter_map(of).find(|name| name != "\"\"" && name != "None");
            // Resources of different types can have the same name.
            let resource = of(&"resource_type").zip(of(&"resource_name"));
            resource
                .map(|(kind, name)| format!("{kind} {name}"))
                .or(named)
                .or_else(|| of(&"member_id").filter(is_chosen))
                .or_else(|| KEY_FIELDS.iter().find_map(of))
        }
        Node::Items(_) => None,
    }
}

impl ClusterSpecifics {
    /// Parses the `{:#?}` form of a message, and replaces each known topic ID by the topic's name.
    pub(crate) fn parse(&self, text: &str) -> Node {
        let mut text = text.to_owned();
        for (id, name) in &self.ids {
            text = text.replace(id, &format!("id of {name}"));
        }
        let mut lines = text.lines().peekable();
        let first = lines.next().unwrap_or_default();
        parse(&mut lines, first)
    }

    /// Converts the `{:#?}` form of a message into normalized paths and values.
    pub(crate) fn normalize(&self, text: &str) -> Fields {
        self.fields(&self.parse(text))
    }

    pub(crate) fn fields(&self, message: &Node) -> Fields {
        let mut out = Fields::new();
        flatten(message, "", &mut out);
        for (path, value) in &mut out {
            let since = |first: i32, epoch: i64| format!("first + {}", epoch - i64::from(first));
            *value = match (path.rsplit('.').next().unwrap_or_default(), value.parse::<i64>()) {
                ("topic_id", _) if !value.starts_with("id of ") && !value.starts_with("AAAA") => {
                    "an id".to_owned()
                }
                ("leader_epoch", Ok(0)) if self.zero_is_first => since(0, 0),
                ("leader_epoch", Ok(epoch @ 0..)) => since(self.first_epoch, epoch),
                ("member_epoch" | "group_epoch" | "assignment_epoch", Ok(epoch @ 1..)) => {
                    since(self.first_group_epoch, epoch)
                }
                ("timestamp", Ok(BROKER_TIME_MS..)) => "the broker's time".to_owned(),
                _ => continue,
            };
        }
        out
    }
}

/// Returns one line for each difference between two responses, in the form `path: Kafka | Weir`.
/// A structure that only one response has is reported once, and not for each of its fields.
pub(crate) fn differences(theirs: &Fields, ours: &Fields) -> Vec<String> {
    let paths: std::collections::BTreeSet<&String> = theirs.keys().chain(ours.keys()).collect();
    let (mut found, mut reported) = (Vec::new(), Vec::<&str>::new());
    for path in paths {
        let [kafka, weir] = [theirs, ours].map(|side| side.get(path).map_or("absent", |v| v));
        let is_inside = |outer: &&str| {
            path.strip_prefix(outer).is_some_and(|rest| rest.starts_with(['.', '[']))
        };
        if kafka != weir && !reported.iter().any(is_inside) {
            found.push(format!(
                "{}: {kafka} | {weir}",
                if path.is_empty() { "response" } else { path }
            ));
            reported.push(path);
        }
    }
    found
}

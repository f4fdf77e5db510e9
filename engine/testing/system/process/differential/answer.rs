//! Flattens a response into paths and values, leaving out the fields that differ between any two
//! clusters.

use std::collections::BTreeMap;

/// Cluster-specific values that are normalized before two responses are compared.
pub(crate) struct ClusterSpecifics {
    /// Each topic ID in its `Debug` form, with the topic name that replaces it.
    pub(crate) ids: Vec<(String, String)>,
    /// The initial leader epoch of a new partition.
    pub(crate) first_epoch: i32,
}

/// Fields that are not compared, such as addresses, generated IDs, sizes and timestamps.
const IGNORED_FIELDS: [&str; 21] = [
    "error_message",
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
const KEY_FIELDS: [&str; 15] = [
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
    "log_dir",
    "topic_id",
];

/// Lists whose elements have no key and come in hash table order. They are sorted by content before
/// the comparison.
const UNORDERED: [&str; 3] = ["active_producers", "members", "acls"];

enum Node {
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
        // A tuple such as `Some(`, whose value follows on separate lines.
        Some('(') => {
            let line = lines.next().unwrap_or_default();
            let inner = parse(lines, line);
            lines.next();
            match inner {
                Node::Value(text) => Node::Value(format!("{first}{text})")),
                other => other,
            }
        }
        _ if first == "[]" => Node::Items(Vec::new()),
        _ => Node::Value(first.to_owned()),
    }
}

fn flatten(node: &Node, path: &str, out: &mut BTreeMap<String, String>) {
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
            out.insert(format!("{path}.len"), items.len().to_string());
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
            let is_chosen = |id: &String| id.len() < 12;
            // A topic that is identified by ID has an empty name.
            let named = KEY_FIELDS.iter().filter_map(of).find(|name| name != "\"\"");
            named
                .or_else(|| of(&"member_id").filter(is_chosen))
                .or_else(|| KEY_FIELDS.iter().find_map(of))
        }
        Node::Items(_) => None,
    }
}

/// Converts the `{:#?}` form of a response into normalized paths and values.
pub(crate) fn normalize(text: &str, own: &ClusterSpecifics) -> BTreeMap<String, String> {
    let mut text = text.to_owned();
    for (id, name) in &own.ids {
        text = text.replace(id, &format!("id of {name}"));
    }
    let mut lines = text.lines().peekable();
    let first = lines.next().unwrap_or_default();
    let tree = parse(&mut lines, first);
    let mut out = BTreeMap::new();
    flatten(&tree, "", &mut out);
    for (path, value) in &mut out {
        if path.ends_with("topic_id") && !value.starts_with("id of ") && !value.starts_with("AAAA")
        {
            "an id".clone_into(value);
        }
        // Leader epochs are compared relative to the initial epoch. A committed leader epoch comes
        // from the consumer and is left unchanged.
        let number = value.trim_start_matches("Some(LeaderEpoch(").trim_end_matches(')');
        if path.ends_with(".leader_epoch")
            && let Ok(epoch) = number.parse::<i32>()
            && epoch >= 0
        {
            *value = format!("first + {}", epoch - own.first_epoch);
        }
    }
    out
}

/// Returns one line for each difference between two responses, in the form `path: Kafka | Weir`.
pub(crate) fn differences(
    theirs: &BTreeMap<String, String>,
    ours: &BTreeMap<String, String>,
) -> Vec<String> {
    let paths: std::collections::BTreeSet<&String> = theirs.keys().chain(ours.keys()).collect();
    let mut found = Vec::new();
    for path in paths {
        let (theirs_here, ours_here) = (theirs.get(path), ours.get(path));
        if theirs_here == ours_here {
            continue;
        }
        let of = |value: Option<&String>| value.map_or("-", String::as_str).to_owned();
        let mut line = format!("{path}: {} | {}", of(theirs_here), of(ours_here));
        // A list element that only one response has is reported once, not once per field.
        let elements = path.match_indices(']').map(|(at, _)| &path[..=at]);
        let has = |side: &BTreeMap<String, String>, element: &str| {
            side.keys().any(|key| key.starts_with(element))
        };
        for element in elements {
            match (has(theirs, element), has(ours, element)) {
                (true, false) => line = format!("{element}: there | absent"),
                (false, true) => line = format!("{element}: absent | there"),
                _ => continue,
            }
            break;
        }
        if path.ends_with(".len") && !line.contains("absent") {
            continue;
        }
        if !found.contains(&line) {
            found.push(line);
        }
    }
    found
}

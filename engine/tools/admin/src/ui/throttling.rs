//! Reads the throttle times and the quota usage of clients from a broker's Prometheus page.

use std::collections::BTreeMap;

/// Weir exports fewer. The limit bounds the console's memory whatever an address serves.
const CLIENTS_MAX: usize = 1000;
const LABEL_CHARS_MAX: usize = 1024;

/// A quota, and the entity for which a broker measures it. A part that the entity lacks is empty.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Client {
    pub(super) quota: String,
    pub(super) user: String,
    pub(super) client_id: String,
    pub(super) ip: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Usage {
    pub(super) throttle_seconds: Option<f64>,
    /// The throttle time that was added since the previous sample.
    pub(super) recent_throttle_seconds: Option<f64>,
    /// The measured rate divided by the quota.
    pub(super) ratio: Option<f64>,
}

/// The quota metrics of one broker.
#[derive(Debug, Default)]
pub(super) struct Throttling {
    pub(super) node_id: Option<i32>,
    /// The throttle time of all clients and quotas since the broker started.
    pub(super) throttle_seconds: f64,
    pub(super) clients: BTreeMap<Client, Usage>,
}

impl Throttling {
    /// Returns `None` if the page has no quota metrics.
    pub(super) fn parse(page: &str) -> Option<Self> {
        let (mut found, mut has_quotas) = (Self::default(), false);
        for (name, rest) in page.lines().filter_map(|line| line.split_once('{')) {
            let field: fn(&mut Usage) -> &mut Option<f64> = match name {
                "weir_client_throttle_seconds_total" => |usage| &mut usage.throttle_seconds,
                "weir_client_quota_usage_ratio" => |usage| &mut usage.ratio,
                "weir_quota_throttle_seconds_total" => {
                    has_quotas = true;
                    found.throttle_seconds += sample(rest).map_or(0.0, |(_, value)| value);
                    continue;
                }
                "weir_node_info" => {
                    let id = sample(rest).and_then(|(mut labels, _)| labels.remove("node_id"));
                    found.node_id = id.and_then(|id| id.parse().ok());
                    continue;
                }
                _ => continue,
            };
            let Some((mut labels, value)) = sample(rest) else { continue };
            let [quota, user, client_id, ip] = ["quota", "user", "client_id", "ip"]
                .map(|name| labels.remove(name).unwrap_or_default());
            let client = Client { quota, user, client_id, ip };
            if found.clients.len() < CLIENTS_MAX || found.clients.contains_key(&client) {
                *field(found.clients.entry(client).or_default()) = Some(value);
            }
        }
        has_quotas.then_some(found)
    }

    /// Derives the recent throttle times. A counter that has decreased has restarted from zero.
    pub(super) fn compare_with(&mut self, previous: &Self) {
        for (client, usage) in &mut self.clients {
            let before = previous.clients.get(client).and_then(|usage| usage.throttle_seconds);
            usage.recent_throttle_seconds = (usage.throttle_seconds.zip(before))
                .map(|(now, before)| if now < before { now } else { now - before });
        }
    }
}

/// The labels and the value of a line, from the text after its opening brace.
fn sample(mut text: &str) -> Option<(BTreeMap<&str, String>, f64)> {
    let mut labels = BTreeMap::new();
    loop {
        text = text.trim_start_matches([',', ' ']);
        if let Some(rest) = text.strip_prefix('}') {
            let value: f64 = rest.split_whitespace().next()?.parse().ok()?;
            return value.is_finite().then_some((labels, value));
        }
        let (name, rest) = text.split_once("=\"")?;
        let (mut characters, mut value) = (rest.chars(), String::new());
        loop {
            value.push(match characters.next()? {
                '"' => break,
                '\\' => characters.next().map(|one| if one == 'n' { '\n' } else { one })?,
                other => other,
            });
        }
        labels.insert(name, value.chars().take(LABEL_CHARS_MAX).collect());
        text = characters.as_str();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(lines: &str) -> Throttling {
        Throttling::parse(&format!("weir_quota_throttle_seconds_total{{quota=\"q\"}} 0\n{lines}"))
            .unwrap()
    }

    #[test]
    fn a_label_cannot_forge_another_label_or_a_value() {
        let found = page(
            r#"weir_client_quota_usage_ratio{quota="q",client_id="a\",user=\"b\"} 9\n\\"} 0.5 17
weir_client_quota_usage_ratio{quota="not a number"} NaN
weir_client_quota_usage_ratio{quota="truncated"#,
        );
        let [(client, usage)] = found.clients.iter().collect::<Vec<_>>()[..] else { panic!() };
        assert_eq!((&*client.client_id, &*client.user), ("a\",user=\"b\"} 9\n\\", ""));
        assert_eq!(usage.ratio, Some(0.5));
        assert!(Throttling::parse("up{job=\"kafka\"} 1").is_none());
    }

    #[test]
    fn the_recent_throttle_time_survives_a_restart_of_the_broker() {
        let at = |total| page(&format!("weir_client_throttle_seconds_total{{user=\"u\"}} {total}"));
        for (previous, expected) in [(at(1), Some(3.0)), (at(9), Some(4.0)), (page(""), None)] {
            let mut now = at(4);
            now.compare_with(&previous);
            assert_eq!(now.clients.values().next().unwrap().recent_throttle_seconds, expected);
        }
    }
}

//! Repeats the samples of a Prometheus metrics page under the metric names that dashboards for
//! Kafka use.

use crate::observe::metrics::{KAFKA_ALIASES, KafkaAlias};
use std::fmt::Write as _;

/// Appends a copy of each metric family in `page` that has a Kafka name, under that name.
pub(super) fn with_aliases(mut page: String) -> String {
    let mut aliases = String::new();
    // A label value cannot contain a line feed, so this finds only real headers.
    for family in page.split("\n# TYPE ").skip(1) {
        let (declaration, rest) = family.split_once('\n').unwrap_or((family, ""));
        let Some((name, kind)) = declaration.split_once(' ') else { continue };
        for alias in KAFKA_ALIASES.iter().filter(|alias| alias.of == name) {
            let _ =
                writeln!(aliases, "# HELP {0} An alias of {name}.\n# TYPE {0} {kind}", alias.name);
            for sample in rest.split('\n').filter_map(|line| line.strip_prefix(name)) {
                put_sample(alias, sample, &mut aliases);
            }
        }
    }
    page.push_str(&aliases);
    page
}

/// Writes one sample under its Kafka metric name, if its labels match the alias. `sample` is a line
/// of the metrics page without its metric name.
fn put_sample(alias: &KafkaAlias, sample: &str, out: &mut String) {
    let Some((labels, value)) = sample.rsplit_once(' ') else { return };
    let labels = labels.strip_prefix('{').and_then(|rest| rest.strip_suffix('}')).unwrap_or("");
    let Some(labels) = labels.strip_suffix(alias.only) else { return };
    let labels = labels.trim_end_matches(',');
    match labels {
        "" => out.push_str(alias.name),
        _ if labels.starts_with("group=") => out.extend([alias.name, "{consumer", labels, "}"]),
        _ => out.extend([alias.name, "{", labels, "}"]),
    }
    out.extend([" ", value, "\n"]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::metrics::{METRICS, put_header, put_metric};

    #[test]
    fn kafka_metric_aliases_select_samples_by_label_and_rename_group_label_to_consumergroup() {
        let mut page = String::new();
        put_metric(&mut page, "weir_partitions", 4);
        put_header(&mut page, "weir_in_sync_changes_total");
        page += "weir_in_sync_changes_total{direction=\"shrink\"} 2\n";
        page += "weir_in_sync_changes_total{direction=\"expand\"} 1\n";
        put_header(&mut page, "weir_group_lag_records");
        page += "weir_group_lag_records{group=\"a b} \\n# TYPE \",topic=\"t\",partition=\"0\"} 7\n";
        let both = with_aliases(page.clone());
        let added = both.strip_prefix(&page).unwrap().lines().filter(|line| !line.starts_with('#'));
        assert_eq!(
            added.collect::<Vec<_>>(),
            [
                "kafka_server_replicamanager_partitioncount 4",
                "kafka_server_replicamanager_isrshrinks_total 2",
                "kafka_server_replicamanager_isrexpands_total 1",
                "kafka_consumergroup_lag{consumergroup=\"a b} \\n# TYPE \",topic=\"t\",partition=\"0\"} 7",
            ]
        );
        for alias in KAFKA_ALIASES {
            assert!(METRICS.iter().any(|metric| metric.name == alias.of), "{}", alias.of);
        }
    }
}

//! `weir feature`, which shows and raises the cluster's feature levels (KIP-584).

use crate::failures::{format_error, join_failures, unchanged_if_any};
use crate::view::{Format, View, print_line};
use clap::Subcommand;
use client::Cluster;
use serde_json::json;
use wire::ApiKey;
use wire::messages::{
    ApiVersionsRequest, ApiVersionsResponse, Feature, FeatureUpdate, UpdateFeaturesRequest,
    UpdateFeaturesResponse,
};

const METADATA_VERSION: &str = "metadata.version";
/// Kafka's releases, each with its first and last `metadata.version`.
const RELEASES: [(&str, i16, i16); 8] = [
    ("3.7", 15, 19),
    ("3.8", 20, 20),
    ("3.9", 21, 21),
    ("4.0", 22, 25),
    ("4.1", 26, 27),
    ("4.2", 28, 29),
    ("4.3", 30, 30),
    ("4.4", 31, 33),
];

#[derive(Subcommand)]
pub(crate) enum Verb {
    /// List each feature's finalized level, and the levels that the responding broker supports
    #[command(alias = "describe")]
    List,
    /// Raise feature levels, all or none; metadata.version cannot be lowered again
    Upgrade {
        /// The new levels; metadata.version also takes a release, such as 4.3 or 4.3-IV0
        #[arg(required = true, value_name = "FEATURE=LEVEL", value_parser = parse_update)]
        levels: Vec<(String, i16)>,
        /// Only validate the change
        #[arg(long)]
        dry_run: bool,
    },
}

fn parse_update(text: &str) -> Result<(String, i16), String> {
    let (name, level) =
        text.split_once('=').ok_or("expected FEATURE=LEVEL, such as share.version=1")?;
    let of_release = || {
        let (release, step) = level.split_once("-IV").map_or((level, None), |(a, b)| (a, Some(b)));
        let (_, first, last) = RELEASES.into_iter().find(|(known, ..)| *known == release)?;
        let step =
            step.map_or(Some(last - first), |step| step.parse::<u8>().ok().map(i16::from))?;
        (name == METADATA_VERSION && first + step <= last).then_some(first + step)
    };
    let level = level.parse().ok().or_else(of_release);
    Ok((name.to_owned(), level.ok_or("the level is neither a number nor a known release")?))
}

/// Kafka's name for a level of `metadata.version`.
fn release_of(feature: &Feature) -> Option<String> {
    let found = RELEASES.iter().find(|(_, first, last)| (*first..=*last).contains(&feature.level));
    let (release, first, _) = found.filter(|_| feature.name == METADATA_VERSION)?;
    Some(format!("{release}-IV{}", feature.level - first))
}

async fn features(cluster: &mut Cluster) -> Result<Vec<Feature>, String> {
    let request = ApiVersionsRequest {
        client_software_name: "weir-admin".to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };
    let mut response: ApiVersionsResponse = cluster.request(&request).await?;
    if response.error_code != 0 {
        return Err(format_error("features", response.error_code, None));
    }
    response.features.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(response.features)
}

pub(crate) async fn run(cluster: &mut Cluster, verb: Verb, format: Format) -> Result<(), String> {
    let features = features(cluster).await?;
    match verb {
        Verb::List => {
            let mut view = View::new(&["FEATURE", "LEVEL", "RELEASE", "MIN-LEVEL", "MAX-LEVEL"]);
            for one in &features {
                view.row(vec![
                    json!(one.name),
                    json!(one.level),
                    json!(release_of(one)),
                    json!(one.min_level),
                    json!(one.max_level),
                ]);
            }
            view.show(format);
            Ok(())
        }
        Verb::Upgrade { levels, dry_run } => upgrade(cluster, &features, &levels, dry_run).await,
    }
}

async fn upgrade(
    cluster: &mut Cluster,
    features: &[Feature],
    levels: &[(String, i16)],
    dry_run: bool,
) -> Result<(), String> {
    let current = |name: &str| features.iter().find(|one| one.name == name).map(|one| one.level);
    let problem = |(name, level): &(String, i16)| match current(name) {
        None => Some(format!("the cluster has no feature {name}; see `weir feature list`")),
        Some(now) if *level < now => {
            Some(format!("{name} is at level {now}, which is above {level}"))
        }
        Some(_) => (levels.iter().filter(|(other, _)| other == name).count() > 1)
            .then(|| format!("{name} is named twice")),
    };
    unchanged_if_any(levels.iter().filter_map(problem).collect())?;
    // Version 0 has no dry run, and would make the change.
    let address = cluster.any_address().await?;
    let connection = client::Connection::open(&address, cluster.settings()).await?;
    if dry_run && connection.version(ApiKey::UpdateFeatures, 1)? == 0 {
        return Err("the cluster does not support --dry-run".to_owned());
    }
    let raised = levels.iter().filter(|(name, level)| current(name) != Some(*level));
    let update = |(name, level): &(String, i16)| FeatureUpdate {
        feature: name.clone(),
        max_version_level: *level,
        ..Default::default()
    };
    let request = UpdateFeaturesRequest {
        feature_updates: raised.map(update).collect(),
        validate_only: dry_run,
        ..Default::default()
    };
    if !request.feature_updates.is_empty() {
        let response: UpdateFeaturesResponse = cluster.request_at(&address, &request).await?;
        if response.error_code != 0 {
            return Err(format_error(
                "upgrade",
                response.error_code,
                response.error_message.as_deref(),
            ));
        }
        let failed = response.results.iter().filter(|one| one.error_code != 0);
        join_failures(
            failed
                .map(|one| format_error(&one.feature, one.error_code, one.error_message.as_deref()))
                .collect(),
        )?;
    }
    for (name, level) in levels {
        let verb = if current(name) == Some(*level) {
            "is already at"
        } else if dry_run {
            "can be raised to"
        } else {
            "was raised to"
        };
        print_line(&format!("{name} {verb} level {level}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_version_takes_a_level_or_a_release() {
        for (text, level) in [("29", 29), ("4.2", 29), ("4.2-IV0", 28), ("4.4", 33)] {
            assert_eq!(parse_update(&format!("{METADATA_VERSION}={text}")).unwrap().1, level);
        }
        for text in [
            "metadata.version=4.2-IV2",
            "metadata.version=9.9",
            "share.version=4.2",
            "share.version",
        ] {
            assert!(parse_update(text).is_err(), "{text}");
        }
    }
}

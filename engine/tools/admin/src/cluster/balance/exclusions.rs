//! The topics that `--exclude-topics` keeps the balancer from changing.

use balancer::{Mobility, Obstacle};
use clap::Args;

#[derive(Args)]
pub(crate) struct Exclusions {
    /// Topics whose replicas and leaders stay where they are, even on a drained broker; * in a name
    /// matches any characters
    #[arg(long, value_delimiter = ',', value_name = "TOPIC[,...]", value_parser = pattern)]
    exclude_topics: Vec<String>,
}

fn pattern(text: &str) -> Result<String, String> {
    if model::ids::topic_name_is_valid(&text.replace('*', "x")) {
        return Ok(text.to_owned());
    }
    Err("expected a topic name, in which * matches any characters; it is not a regular expression"
        .to_owned())
}

fn matches(pattern: &str, topic: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == topic };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = topic.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix));
    inner
        .and_then(|inner| {
            middle.split('*').try_fold(inner, |rest, part| Some(rest.split_once(part)?.1))
        })
        .is_some()
}

impl Exclusions {
    pub(super) fn contains(&self, topic: &str) -> bool {
        self.exclude_topics.iter().any(|pattern| matches(pattern, topic))
    }

    /// Pins the excluded partitions. Returns a sentence for each pattern that matches no topic.
    pub(super) fn apply(&self, model: &mut balancer::Cluster) -> Vec<String> {
        for one in model.partitions.iter_mut().filter(|one| self.contains(&one.topic)) {
            (one.mobility, one.obstacle) = (Mobility::Pinned, Some(Obstacle::Excluded));
        }
        let is_unused =
            |pattern: &&String| !model.partitions.iter().any(|one| matches(pattern, &one.topic));
        let unused = self.exclude_topics.iter().filter(is_unused);
        unused.map(|pattern| format!("--exclude-topics {pattern} matches no topic")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_matches_whole_names_and_only_its_asterisks_are_special() {
        for pattern in ["a.b-a", "*", "a*", "*a", "a**a", "*.*-*", "a.b-a*"] {
            assert!(matches(pattern, "a.b-a"), "{pattern}");
        }
        for pattern in ["a", "a.b.a", "*b", "*-*.*", "a.b*b-a"] {
            assert!(!matches(pattern, "a.b-a"), "{pattern}");
        }
        assert!(["", "a|b", "^a", "a b"].iter().all(|text| pattern(text).is_err()));
    }
}

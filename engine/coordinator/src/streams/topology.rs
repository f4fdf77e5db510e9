//! Validates a streams topology and derives its tasks and internal topics, as a pure function of
//! the topology and the existing topics.

use super::flow::{self, sources};
use super::status::Status;
use crate::consumer::refused::{Refused, refuse};
use crate::step::Topics;
use model::{ErrorCode, TopicName};
use std::collections::{BTreeMap, BTreeSet};
use wire::messages::{CopartitionGroup, InternalTopic, Subtopology, Topology};

/// The maximum number of tasks in a topology.
const TASKS_MAX: i64 = 50_000;
/// The limit on the approximate size of a topology, which is processed without yielding.
const TOPOLOGY_BYTES_MAX: usize = 512 * 1024;

/// The number of tasks in a subtopology, and whether they are stateful.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SubtopologyTasks {
    pub(crate) tasks: i32,
    /// Whether the tasks have changelogs, and can therefore have standby and warm-up replicas.
    pub(crate) is_stateful: bool,
}

/// The result of resolving a topology against the existing topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The tasks by subtopology id. The map is empty while `problem` is set.
    pub(crate) jobs: BTreeMap<String, SubtopologyTasks>,
    /// The Kafka status code and message that explain why tasks cannot be assigned.
    pub(crate) problem: Option<(i8, String)>,
    /// The missing internal topics, with their partition counts.
    pub(crate) to_create: Vec<InternalTopic>,
}

/// The names of all source, repartition and changelog topics of the topology.
pub(crate) fn required(topology: &Topology) -> BTreeSet<String> {
    let subtopologies = &topology.subtopologies;
    let kept = subtopologies.iter().flat_map(changelogs).map(|topic| topic.name.as_str());
    subtopologies.iter().flat_map(sources).chain(kept).map(str::to_owned).collect()
}

/// The changelog topics of a subtopology, except source topics that are reused as changelogs.
fn changelogs(subtopology: &Subtopology) -> impl Iterator<Item = &InternalTopic> {
    let read: BTreeSet<&String> = subtopology.source_topics.iter().collect();
    subtopology.state_changelog_topics.iter().filter(move |topic| !read.contains(&topic.name))
}

/// Validates the parts of a topology that do not depend on the existing topics.
pub(crate) fn check(topology: &Topology) -> Result<(), Refused> {
    let invalid = |why: String| refuse(ErrorCode::StreamsInvalidTopology, why);
    if topology.epoch < 0 {
        return invalid(format!("the topology's epoch {} is below 0", topology.epoch));
    }
    let mut bytes = 0;
    let mut ids = BTreeSet::new();
    for subtopology in &topology.subtopologies {
        let id = &subtopology.subtopology_id;
        if !ids.insert(id) {
            return invalid(format!("subtopology {id} is defined twice"));
        }
        if !subtopology.source_topic_regex.is_empty() {
            return invalid(format!("subtopology {id} must list its topics, not use a pattern"));
        }
        let internal = || {
            let changelogs = subtopology.state_changelog_topics.iter();
            changelogs.chain(&subtopology.repartition_source_topics)
        };
        let names = sources(subtopology).chain(internal().map(|topic| topic.name.as_str()));
        for name in names.chain(subtopology.repartition_sink_topics.iter().map(String::as_str)) {
            bytes += 8 + name.len();
            if TopicName::new(name).is_none() {
                return invalid(format!("{name:?} is not a valid topic name"));
            }
            if name.starts_with("__") {
                return invalid(format!("{name} is an internal topic of the broker"));
            }
        }
        for topic in internal() {
            let configs = topic.topic_configs.iter();
            bytes += configs.map(|config| 8 + config.key.len() + config.value.len()).sum::<usize>();
        }
        if let Some(topic) = subtopology.state_changelog_topics.iter().find(|t| t.partitions != 0) {
            return invalid(format!(
                "changelog {} specifies {} partitions, but the number of tasks determines its \
                 partition count",
                topic.name, topic.partitions
            ));
        }
        if let Some(topic) = internal().find(|t| t.partitions < 0 || t.replication_factor < -1) {
            return invalid(format!(
                "{} has a negative partition count or replication factor",
                topic.name
            ));
        }
        let (sources, repartitioned) =
            (subtopology.source_topics.len(), subtopology.repartition_source_topics.len());
        let is_there = |places: &[i16], count: usize| {
            places.iter().all(|place| usize::try_from(*place).is_ok_and(|place| place < count))
        };
        let is_whole = |group: &CopartitionGroup| {
            is_there(&group.source_topics, sources)
                && is_there(&group.repartition_source_topics, repartitioned)
                && group.source_topic_regex.is_empty()
        };
        if !subtopology.copartition_groups.iter().all(is_whole) {
            return invalid(format!("subtopology {id} copartitions a topic it does not read"));
        }
        let joined = subtopology.copartition_groups.iter();
        let joined = joined.map(|g| g.source_topics.len() + g.repartition_source_topics.len());
        bytes += 50 + id.len() + 8 * joined.sum::<usize>();
    }
    if bytes > TOPOLOGY_BYTES_MAX {
        return invalid(format!("the topology exceeds {TOPOLOGY_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// The state of the partition count derivation.
struct Counting<'a> {
    topology: &'a Topology,
    topics: &'a dyn Topics,
    /// The partition counts chosen for repartition topics, whether or not they exist yet.
    decided: BTreeMap<&'a str, i32>,
}

type Problem = (i8, String);

fn wrong<T>(status: Status, why: String) -> Result<T, Problem> {
    Err((status as i8, why))
}

/// Resolves the topology against the current topics.
pub(crate) fn plan(topology: &Topology, topics: &dyn Topics) -> Plan {
    let mut counting = Counting { topology, topics, decided: BTreeMap::new() };
    match counting.run() {
        Ok((jobs, to_create)) if to_create.is_empty() => Plan { jobs, ..Plan::default() },
        Ok((_, to_create)) => {
            let names: Vec<_> = to_create.iter().map(|topic| topic.name.as_str()).collect();
            let why = format!("Internal topics are missing: {}", names.join(", "));
            let problem = Some((Status::MissingInternalTopics as i8, why));
            Plan { jobs: BTreeMap::new(), problem, to_create }
        }
        Err(problem) => Plan { problem: Some(problem), ..Plan::default() },
    }
}

impl<'a> Counting<'a> {
    fn run(&mut self) -> Result<(BTreeMap<String, SubtopologyTasks>, Vec<InternalTopic>), Problem> {
        self.check_sources()?;
        self.count_repartitioned()?;
        self.align()?;
        let (mut jobs, mut internal, mut all) = (BTreeMap::new(), BTreeMap::new(), 0);
        for subtopology in &self.topology.subtopologies {
            let tasks = sources(subtopology).filter_map(|topic| self.count(topic)).max();
            let tasks = tasks.unwrap_or(0);
            all += i64::from(tasks);
            let is_stateful = !subtopology.state_changelog_topics.is_empty();
            jobs.insert(
                subtopology.subtopology_id.clone(),
                SubtopologyTasks { tasks, is_stateful },
            );
            internal.extend(changelogs(subtopology).map(|topic| (&topic.name, (topic, tasks))));
            for topic in &subtopology.repartition_source_topics {
                let count = self.count(&topic.name).unwrap_or(0);
                internal.insert(&topic.name, (topic, count));
            }
        }
        if all > TASKS_MAX {
            let why = format!("the application has {all} tasks; {TASKS_MAX} are allowed");
            return wrong(Status::IncorrectlyPartitionedTopics, why);
        }
        let mut to_create = Vec::new();
        for (name, (topic, expected)) in internal {
            match self.topics.find(name) {
                None => to_create.push(InternalTopic { partitions: expected, ..topic.clone() }),
                Some((_, found)) if found != expected => {
                    let why = format!("topic {name} has {found} partitions; {expected} expected");
                    return wrong(Status::IncorrectlyPartitionedTopics, why);
                }
                Some(_) => {}
            }
        }
        Ok((jobs, to_create))
    }

    /// The chosen or actual partition count of a topic, or `None` if it is not known yet.
    fn count(&self, topic: &str) -> Option<i32> {
        let decided = self.decided.get(topic).copied();
        decided.or_else(|| self.topics.find(topic).map(|(_, count)| count))
    }

    fn check_sources(&self) -> Result<(), Problem> {
        let named = self.topology.subtopologies.iter().flat_map(|s| &s.source_topics);
        let missing: BTreeSet<&str> =
            named.filter(|name| self.topics.find(name).is_none()).map(String::as_str).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let missing: Vec<_> = missing.into_iter().collect();
        let why = format!("Source topics {} are missing.", missing.join(", "));
        wrong(Status::MissingSourceTopics, why)
    }

    fn repartitioned(&self) -> impl Iterator<Item = &'a InternalTopic> + use<'a> {
        self.topology.subtopologies.iter().flat_map(|s| &s.repartition_source_topics)
    }

    /// Chooses the partition count of each repartition topic. Unless the topology specifies it, it
    /// is the largest count among the topics that its writers read.
    fn count_repartitioned(&mut self) -> Result<(), Problem> {
        let describe = self.repartitioned().filter(|topic| topic.partitions > 0);
        self.decided.extend(describe.map(|topic| (topic.name.as_str(), topic.partitions)));
        let open = self.repartitioned().map(|topic| topic.name.as_str());
        let open = open.filter(|topic| !self.decided.contains_key(topic));
        match flow::count(self.topology, open, &|topic| self.count(topic)) {
            Ok(counted) => self.decided.extend(counted),
            Err(open) => {
                let why = format!(
                    "the partition count of {} cannot be derived from the topology",
                    open.join(", ")
                );
                return wrong(Status::IncorrectlyPartitionedTopics, why);
            }
        }
        Ok(())
    }

    /// Enforces co-partitioning. Source topics and repartition topics with a specified count must
    /// already agree, and the other repartition topics adopt that count.
    fn align(&mut self) -> Result<(), Problem> {
        let fixed: BTreeSet<&str> = self
            .repartitioned()
            .filter(|topic| topic.partitions > 0)
            .map(|topic| topic.name.as_str())
            .collect();
        for subtopology in &self.topology.subtopologies {
            for group in &subtopology.copartition_groups {
                let outside = group.source_topics.iter();
                let outside = outside.filter_map(|at| subtopology.source_topics.get(*at as usize));
                let outside = outside.map(String::as_str);
                // Indexes from requests have been validated, but those from the log may be out of
                // range.
                let own = group.repartition_source_topics.iter();
                let own =
                    own.filter_map(|at| subtopology.repartition_source_topics.get(*at as usize));
                let own: Vec<&str> = own.map(|topic| topic.name.as_str()).collect();
                let set: Vec<(&str, i32)> = outside
                    .chain(own.iter().copied().filter(|topic| fixed.contains(topic)))
                    .filter_map(|topic| Some((topic, self.count(topic)?)))
                    .collect();
                if set.iter().any(|(_, count)| *count != set[0].1) {
                    let counts: Vec<_> =
                        set.iter().map(|(t, count)| format!("{t}: {count}")).collect();
                    let why = format!("Topics not co-partitioned: {}", counts.join(", "));
                    return wrong(Status::IncorrectlyPartitionedTopics, why);
                }
                let most = own.iter().filter_map(|topic| self.count(topic)).max();
                let Some(count) = set.first().map(|(_, count)| *count).or(most) else { continue };
                self.decided.extend(own.into_iter().map(|topic| (topic, count)));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::TopicId;

    fn internal(name: &str, partitions: i32) -> InternalTopic {
        InternalTopic { name: name.to_owned(), partitions, ..Default::default() }
    }

    fn named(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    /// Subtopology `a` has a changelog and writes the repartition topic `r`. Subtopology `b` joins
    /// `r` with its own source topics.
    fn two(b_reads: &[&str], partitions_of_r: i32) -> Topology {
        let a = Subtopology {
            subtopology_id: "a".to_owned(),
            source_topics: named(&["in", "more"]),
            state_changelog_topics: vec![internal("a-log", 0)],
            repartition_sink_topics: named(&["r"]),
            ..Default::default()
        };
        let joined = CopartitionGroup {
            source_topics: (0..b_reads.len() as i16).collect(),
            repartition_source_topics: vec![0],
            ..Default::default()
        };
        let b = Subtopology {
            subtopology_id: "b".to_owned(),
            source_topics: named(b_reads),
            repartition_source_topics: vec![internal("r", partitions_of_r)],
            copartition_groups: vec![joined],
            ..Default::default()
        };
        Topology { epoch: 0, subtopologies: vec![a, b] }
    }

    fn planned(topology: &Topology, topics: &[(&str, i32)]) -> Plan {
        check(topology).unwrap();
        let topic = |(name, count): &(&str, i32)| ((*name).to_owned(), (TopicId::ZERO, *count));
        plan(topology, &topics.iter().map(topic).collect::<BTreeMap<_, _>>())
    }

    fn to_create(plan: &Plan) -> Vec<(&str, i32)> {
        plan.to_create.iter().map(|topic| (topic.name.as_str(), topic.partitions)).collect()
    }

    #[test]
    fn internal_topic_partition_counts_follow_sources_and_copartitioning() {
        let given = [("in", 3), ("more", 5)];
        // The count comes from the largest source, from the co-partitioned topic, or from the
        // topology.
        for (reads, reported, there, expected) in [
            (&[][..], 0, &[][..], 5),
            (&["x"][..], 0, &[("x", 2)][..], 2),
            (&[][..], 4, &[][..], 4),
            (&["x"][..], 2, &[("x", 2)][..], 2),
        ] {
            let topology = two(reads, reported);
            let found = planned(&topology, &[&given[..], there].concat());
            assert_eq!(to_create(&found), [("a-log", 5), ("r", expected)]);
            assert!(found.jobs.is_empty());
            assert_eq!(found.problem.as_ref().unwrap().0, Status::MissingInternalTopics as i8);
            let created = [&given[..], there, &[("a-log", 5), ("r", expected)]].concat();
            let ready = planned(&topology, &created);
            assert_eq!(ready.problem, None);
            let job = |tasks, is_stateful| SubtopologyTasks { tasks, is_stateful };
            assert_eq!(ready.jobs["a"], job(5, true));
            assert_eq!(ready.jobs["b"], job(expected, false));
        }
    }

    #[test]
    fn missing_or_mispartitioned_topics_are_reported() {
        let given = &[("in", 3), ("more", 5), ("x", 2)];
        let wrong = |topology: &Topology, topics: &[(&str, i32)]| {
            let found = planned(topology, topics);
            assert!(found.jobs.is_empty() && found.to_create.is_empty());
            found.problem.unwrap()
        };
        let (code, why) = wrong(&two(&["x"], 0), &[("in", 3)]);
        assert_eq!((code, why.as_str()), (1, "Source topics more, x are missing."));
        let (code, why) = wrong(&two(&["x"], 3), given);
        assert_eq!((code, why.as_str()), (2, "Topics not co-partitioned: x: 2, r: 3"));
        let created = [&given[..], &[("r", 2), ("a-log", 4)]].concat();
        let (code, why) = wrong(&two(&["x"], 0), &created);
        assert_eq!((code, why.as_str()), (2, "topic a-log has 4 partitions; 5 expected"));
        // No subtopology writes `r`, so its partition count cannot be derived.
        let mut topology = two(&[], 0);
        topology.subtopologies.remove(0);
        assert_eq!(wrong(&topology, given).0, 2);
        let (code, _) = wrong(&two(&["x"], 0), &[("in", 30_000), ("more", 30_000), ("x", 30_000)]);
        assert_eq!(code, 2, "too many tasks");
    }

    #[test]
    fn repartition_cycle_gets_partition_count_of_external_source() {
        let part = |id: &str, reads: &[&str], from: &str, to: &str| Subtopology {
            subtopology_id: id.to_owned(),
            source_topics: named(reads),
            repartition_source_topics: vec![internal(from, 0)],
            repartition_sink_topics: named(&[to]),
            ..Default::default()
        };
        let subtopologies = vec![part("a", &["in"], "r2", "r1"), part("b", &[], "r1", "r2")];
        let found = planned(&Topology { epoch: 0, subtopologies }, &[("in", 3)]);
        assert_eq!(to_create(&found), [("r1", 3), ("r2", 3)]);
    }

    /// A `Topics` implementation that counts lookups.
    struct Counted(std::cell::Cell<usize>);

    impl Topics for Counted {
        fn find(&self, name: &str) -> Option<(TopicId, i32)> {
            self.0.set(self.0.get() + 1);
            (name == "in").then_some((TopicId::ZERO, 3))
        }

        fn name_of(&self, _: TopicId) -> Option<&str> {
            None
        }

        fn names(&self) -> Box<dyn Iterator<Item = &str> + '_> {
            Box::new(std::iter::empty())
        }
    }

    #[test]
    fn deep_topology_needs_a_linear_number_of_topic_lookups() {
        // Each subtopology reads the output of the next one, so a naive in-order scan would resolve
        // only one topic per pass.
        let depth = 3_000;
        let part = |at: usize| Subtopology {
            subtopology_id: format!("{at:05}"),
            source_topics: if at == depth { named(&["in"]) } else { Vec::new() },
            repartition_source_topics: (at < depth)
                .then(|| internal(&format!("r{:05}", at + 1), 0))
                .into_iter()
                .collect(),
            repartition_sink_topics: vec![format!("r{at:05}")],
            ..Default::default()
        };
        let topology = Topology { epoch: 0, subtopologies: (0..=depth).map(part).collect() };
        check(&topology).unwrap();
        let topics = Counted(Default::default());
        let found = plan(&topology, &topics);
        assert!(
            found.to_create.len() == depth && found.to_create.iter().all(|t| t.partitions == 3)
        );
        assert!(topics.0.get() < 10 * depth, "{}", topics.0.get());
    }

    #[test]
    fn invalid_topology_is_rejected() {
        let refused = |change: &dyn Fn(&mut Topology)| {
            let mut topology = two(&["x"], 0);
            change(&mut topology);
            check(&topology).unwrap_err().0
        };
        let changes: [&dyn Fn(&mut Topology); 8] = [
            &|t| t.subtopologies[1].subtopology_id = "a".to_owned(),
            &|t| t.subtopologies[0].source_topic_regex = named(&["in.*"]),
            &|t| t.subtopologies[0].source_topics = named(&["__consumer_offsets"]),
            &|t| t.subtopologies[0].repartition_sink_topics = named(&["no/topic"]),
            &|t| t.subtopologies[0].state_changelog_topics[0].partitions = 3,
            &|t| t.subtopologies[1].repartition_source_topics[0].partitions = -1,
            &|t| t.subtopologies[1].copartition_groups[0].source_topics = vec![-1],
            &|t| t.subtopologies[0].source_topics = vec!["t".repeat(200); 2_600],
        ];
        for change in changes {
            assert_eq!(refused(change), ErrorCode::StreamsInvalidTopology);
        }
    }
}

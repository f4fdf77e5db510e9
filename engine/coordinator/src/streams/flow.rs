//! Derives the partition counts of repartition topics. Each gets the largest partition count among
//! the source topics of the subtopologies that write to it. The computation takes one pass, even
//! for deep or cyclic topologies.

use std::collections::{BTreeMap, BTreeSet};
use wire::messages::{Subtopology, Topology};

/// The topics that a subtopology reads, including repartition topics.
pub(crate) fn sources(subtopology: &Subtopology) -> impl Iterator<Item = &str> {
    let internal = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
    subtopology.source_topics.iter().chain(internal).map(String::as_str)
}

/// A subtopology. Its task count is the largest partition count among its source topics.
struct Part<'a> {
    subtopology: &'a Subtopology,
    /// The number of source topics whose partition count is still unknown.
    open: usize,
    /// The largest known partition count among the source topics.
    most: i32,
    is_done: bool,
}

/// A repartition topic whose partition count is still unknown.
#[derive(Default)]
struct UnresolvedTopic {
    /// The number of unfinished subtopologies that write to the topic.
    writers: usize,
    most: i32,
    readers: Vec<usize>,
}

/// The state of the traversal.
struct Flow<'a> {
    parts: Vec<Part<'a>>,
    open: BTreeMap<&'a str, UnresolvedTopic>,
    ready: Vec<usize>,
    /// The subtopologies that are not finished and have at least one source topic with a known
    /// partition count.
    begun: BTreeSet<usize>,
    counted: BTreeMap<&'a str, i32>,
}

/// Derives the partition counts of the topics in `open`. `known` returns the partition count of any
/// other topic.
///
/// # Errors
/// Returns the topics whose partition count cannot be derived.
pub(super) fn count<'a>(
    topology: &'a Topology,
    open: impl Iterator<Item = &'a str>,
    known: &dyn Fn(&str) -> Option<i32>,
) -> Result<BTreeMap<&'a str, i32>, Vec<&'a str>> {
    let part = |subtopology| Part { subtopology, open: 0, most: 0, is_done: false };
    let mut flow = Flow {
        parts: topology.subtopologies.iter().map(part).collect(),
        open: open.map(|topic| (topic, UnresolvedTopic::default())).collect(),
        ready: Vec::new(),
        begun: BTreeSet::new(),
        counted: BTreeMap::new(),
    };
    flow.begin(known);
    loop {
        while let Some(part) = flow.ready.pop() {
            flow.finish(part);
        }
        // Break a cycle at a subtopology that has an input with a known partition count.
        let Some(part) = flow.begun.pop_first() else { break };
        flow.finish(part);
    }
    if flow.open.is_empty() { Ok(flow.counted) } else { Err(flow.open.into_keys().collect()) }
}

impl<'a> Flow<'a> {
    fn begin(&mut self, known: &dyn Fn(&str) -> Option<i32>) {
        for at in 0..self.parts.len() {
            let subtopology = self.parts[at].subtopology;
            for sink in &subtopology.repartition_sink_topics {
                self.open.entry(sink).and_modify(|topic| topic.writers += 1);
            }
            for source in sources(subtopology) {
                match self.open.get_mut(source) {
                    Some(topic) => {
                        topic.readers.push(at);
                        self.parts[at].open += 1;
                    }
                    None => self.reads(at, known(source).unwrap_or(0)),
                }
            }
            if self.parts[at].open == 0 {
                self.begun.remove(&at);
                self.ready.push(at);
            }
        }
    }

    /// Records that subtopology `at` reads a topic with `count` partitions.
    fn reads(&mut self, at: usize, count: i32) {
        let part = &mut self.parts[at];
        part.most = part.most.max(count);
        if part.most > 0 && !part.is_done {
            self.begun.insert(at);
        }
    }

    /// Fixes the task count of a subtopology, and resolves the topics for which it was the last
    /// unfinished writer.
    fn finish(&mut self, at: usize) {
        self.begun.remove(&at);
        let Part { subtopology, most, ref mut is_done, .. } = self.parts[at];
        if std::mem::replace(is_done, true) {
            return;
        }
        for sink in &subtopology.repartition_sink_topics {
            let Some(topic) = self.open.get_mut(sink.as_str()) else { continue };
            topic.writers -= 1;
            topic.most = topic.most.max(most);
            if topic.writers > 0 || topic.most == 0 {
                continue;
            }
            let (name, UnresolvedTopic { most, readers, .. }) =
                self.open.remove_entry(sink.as_str()).expect("checked above");
            self.counted.insert(name, most);
            for reader in readers {
                self.reads(reader, most);
                self.parts[reader].open -= 1;
                if self.parts[reader].open == 0 {
                    self.ready.push(reader);
                }
            }
        }
    }
}

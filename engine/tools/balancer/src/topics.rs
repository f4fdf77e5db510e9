//! Spreads each topic over the brokers where that copies almost nothing. An empty topic has no load
//! to level yet, but it gets its load on all its partitions at once.

use crate::goals::Goal;
use crate::placement::{Node, Placement, Step, Transfer};
use std::ops::Range;

impl Placement<'_> {
    pub(crate) fn spread_topics(&mut self) {
        let mut start = 0;
        for topic in self.cluster.partitions.chunk_by(|a, b| a.topic == b.topic) {
            let range = start..start + topic.len();
            start = range.end;
            if topic.len() > 1 {
                self.spread_replicas(range.clone());
                self.spread_leaders(range);
            }
        }
    }

    fn counts(&self, topic: Range<usize>, slots: usize) -> Vec<usize> {
        let mut counts = vec![0; self.nodes.len()];
        for replicas in &self.replicas[topic] {
            replicas.iter().take(slots).for_each(|node| counts[*node] += 1);
        }
        counts
    }

    /// Takes the first of these steps that evens out `counts`, undoes no recent move and raises no
    /// goal's penalty.
    fn take_first(&mut self, steps: Vec<Step>, counts: &mut [usize], reason: Goal) {
        let is_harmless = |step: &Step| {
            !self.is_wasteful(*step)
                && self.effect(*step).is_some_and(|effect| effect.iter().all(|change| *change <= 0))
        };
        if let Some(step) = steps.into_iter().find(is_harmless).filter(|_| !self.is_batch_full) {
            counts[step.from] -= 1;
            counts[step.to] += 1;
            self.take(step, reason);
        }
    }

    /// The steps from `from` to those `targets` that have at least two fewer, emptiest first.
    fn downhill(
        &self,
        from: Node,
        targets: &[Node],
        counts: &[usize],
        what: Transfer,
    ) -> Vec<Step> {
        let is_lower = |to: &&Node| counts[**to] + 1 < counts[from] && self.is_open(**to);
        let lower = targets.iter().filter(|_| self.is_open(from)).filter(is_lower);
        let mut steps: Vec<Step> = lower.map(|to| Step::new(from, *to, what)).collect();
        steps.sort_unstable_by_key(|step| (counts[step.to], step.to));
        steps
    }

    fn spread_replicas(&mut self, topic: Range<usize>) {
        let mut counts = self.counts(topic.clone(), usize::MAX);
        for at in topic {
            if !self.is_free(at) || !self.is_negligible(at) {
                continue;
            }
            let mut sources = self.replicas[at].clone();
            sources.sort_by_key(|node| std::cmp::Reverse(counts[*node]));
            for from in sources {
                let steps = self.downhill(from, &self.open, &counts, Transfer::Replica(at));
                self.take_first(steps, &mut counts, Goal::Replicas);
            }
        }
    }

    fn spread_leaders(&mut self, topic: Range<usize>) {
        let mut counts = self.counts(topic.clone(), 1);
        for at in topic {
            if let Some((leader, followers)) = self.replicas[at].split_first()
                && self.is_free(at)
            {
                let steps = self.downhill(*leader, followers, &counts, Transfer::Leadership(at));
                self.take_first(steps, &mut counts, Goal::Leaders);
            }
        }
    }
}

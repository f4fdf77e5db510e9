//! The task assignor of streams groups: a pure function of the members, the tasks and the previous
//! target assignment.
//!
//! Active tasks are balanced across members, both overall and among the stateful tasks. A task
//! stays with its owner or moves to a member that has its state. If the destination has not caught
//! up, the task stays for now and the destination gets a warm-up task. Standby tasks run in other
//! processes than their active task, and are balanced as far as that allows.

use super::member::Progress;
use super::tasks::{Role, Tasks};
use super::topology::SubtopologyTasks;
use std::collections::{BTreeMap, BTreeSet};

/// The assignor's view of a member, which is a stream thread.
#[derive(Clone, Debug)]
pub(crate) struct Thread<'a> {
    pub(crate) process: &'a str,
    /// The member's previous target assignment.
    pub(crate) before: &'a Tasks,
    pub(crate) progress: &'a Progress,
}

/// The settings for standby and warm-up tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplicaConfig {
    /// The number of standby replicas of each stateful task.
    pub(crate) standby: usize,
    /// The maximum number of warm-up tasks in the whole group.
    pub(crate) warmup: usize,
    /// A standby or warm-up task that lags by at most this number of records may become active.
    pub(crate) lag: i64,
}

/// A task, with the members that had it in the previous assignment and their roles.
struct Task<'a> {
    subtopology: &'a str,
    partition: i32,
    is_stateful: bool,
    before: Vec<(Role, usize)>,
    /// The members that report local state for the task. After an application restart, this is the
    /// only hint, because `before` is empty.
    known: Vec<usize>,
}

/// Returns the target assignment of each member, in the order of `threads`.
pub(crate) fn assign(
    threads: &[Thread<'_>],
    jobs: &BTreeMap<String, SubtopologyTasks>,
    replicas: ReplicaConfig,
) -> Vec<Tasks> {
    if threads.is_empty() {
        return Vec::new();
    }
    let tasks = tasks_of(threads, jobs);
    let mut processes: BTreeMap<&str, usize> = BTreeMap::new();
    for thread in threads {
        let next = processes.len();
        processes.entry(thread.process).or_insert(next);
    }
    let process_of = threads.iter().map(|thread| processes[thread.process]).collect();
    let mut given = AssignmentBuilder {
        threads,
        tasks: &tasks,
        process_of,
        holders: vec![Vec::new(); tasks.len()],
        loads: vec![0; threads.len()],
        by_load: (0..threads.len()).map(|thread| (0, thread)).collect(),
    };
    let wanted = given.spread_active();
    given.place_active(&wanted, replicas);
    given.place_standbys(replicas.standby.min(processes.len() - 1));
    let mut assigned = vec![Tasks::new(); threads.len()];
    for (task, holders) in tasks.iter().zip(&given.holders) {
        for (role, thread) in holders {
            let of_role = assigned[*thread].entry((*role, task.subtopology.to_owned()));
            of_role.or_default().insert(task.partition);
        }
    }
    assigned
}

/// Lists all tasks by partition and then by subtopology, so that the tasks of a subtopology are
/// spread across members.
fn tasks_of<'a>(
    threads: &[Thread<'_>],
    jobs: &'a BTreeMap<String, SubtopologyTasks>,
) -> Vec<Task<'a>> {
    let mut had: BTreeMap<(&str, i32), Vec<(Role, usize)>> = BTreeMap::new();
    let mut known: BTreeMap<(&str, i32), Vec<usize>> = BTreeMap::new();
    for (at, thread) in threads.iter().enumerate() {
        for (subtopology, partition) in thread.progress.reached.keys() {
            known.entry((subtopology, *partition)).or_default().push(at);
        }
        for ((role, subtopology), partitions) in thread.before {
            for partition in partitions {
                had.entry((subtopology, *partition)).or_default().push((*role, at));
            }
        }
    }
    let most = jobs.values().map(|job| job.tasks).max().unwrap_or(0);
    let mut tasks = Vec::new();
    for partition in 0..most {
        for (subtopology, job) in jobs.iter().filter(|(_, job)| partition < job.tasks) {
            let key = (subtopology.as_str(), partition);
            tasks.push(Task {
                subtopology,
                partition,
                is_stateful: job.is_stateful,
                before: had.remove(&key).unwrap_or_default(),
                known: known.remove(&key).unwrap_or_default(),
            });
        }
    }
    tasks
}

/// The assignment under construction.
struct AssignmentBuilder<'a> {
    threads: &'a [Thread<'a>],
    tasks: &'a [Task<'a>],
    process_of: Vec<usize>,
    /// For each task, the roles and indexes of the members that have it.
    holders: Vec<Vec<(Role, usize)>>,
    loads: Vec<usize>,
    by_load: BTreeSet<(usize, usize)>,
}

/// Tracks an even split of tasks. Every member may take `each` tasks, and `more` further members
/// may take one extra.
struct Quota {
    each: usize,
    more: usize,
    taken: Vec<usize>,
}

impl Quota {
    fn new(tasks: usize, taken: Vec<usize>) -> Self {
        let members = taken.len();
        let each = tasks / members;
        let above = taken.iter().filter(|taken| **taken > each).count();
        Self { each, more: (tasks % members).saturating_sub(above), taken }
    }

    fn has_capacity(&self, thread: usize) -> bool {
        self.taken[thread] < self.each || self.taken[thread] == self.each && self.more > 0
    }

    fn take(&mut self, thread: usize) {
        self.more -= usize::from(self.taken[thread] == self.each);
        self.taken[thread] += 1;
    }
}

impl AssignmentBuilder<'_> {
    fn give(&mut self, task: usize, role: Role, thread: usize) {
        self.holders[task].push((role, thread));
        self.set_load(thread, self.loads[thread] + 1);
    }

    fn set_load(&mut self, thread: usize, load: usize) {
        self.by_load.remove(&(self.loads[thread], thread));
        self.by_load.insert((load, thread));
        self.loads[thread] = load;
    }

    /// The member that had the task as an active task in the previous assignment.
    fn owner(&self, task: usize) -> Option<usize> {
        let before = self.tasks[task].before.iter();
        before.filter(|(role, _)| *role == Role::Active).map(|(_, thread)| *thread).next()
    }

    fn process_had_task(&self, task: usize, thread: usize) -> bool {
        let process = self.process_of[thread];
        self.tasks[task].before.iter().any(|(_, other)| self.process_of[*other] == process)
    }

    /// Whether the member's process has state for the task that lags by at most `lag` records.
    fn is_caught_up(&self, task: usize, thread: usize, lag: i64) -> bool {
        let Task { subtopology, partition, ref known, .. } = self.tasks[task];
        let key = (subtopology.to_owned(), partition);
        let beside = known.iter().filter(|at| self.process_of[**at] == self.process_of[thread]);
        beside.into_iter().any(|at| self.threads[*at].progress.is_caught_up(&key, lag))
    }

    /// For each task, the member that should eventually run it as an active task.
    fn spread_active(&self) -> Vec<usize> {
        let mut wanted = vec![usize::MAX; self.tasks.len()];
        let mut taken = vec![0; self.threads.len()];
        let (mut all, stateful): (usize, Vec<usize>) =
            (0, (0..self.tasks.len()).filter(|task| self.tasks[*task].is_stateful).collect());
        let stateless: Vec<usize> =
            (0..self.tasks.len()).filter(|task| !self.tasks[*task].is_stateful).collect();
        for class in [stateful, stateless] {
            all += class.len();
            let mut quota = Quota::new(all, taken);
            self.spread(class, &mut quota, &mut wanted);
            taken = quota.taken;
        }
        wanted
    }

    /// Chooses the eventual active member for each task of one class, stateful or stateless.
    fn spread(&self, class: Vec<usize>, quota: &mut Quota, wanted: &mut [usize]) {
        // Visit tasks that are warming up elsewhere last, so that they are the first to exceed
        // their owner's quota.
        let is_leaving =
            |task: &usize| self.tasks[*task].before.iter().any(|(role, _)| *role == Role::Warmup);
        let (leaving, staying): (Vec<usize>, Vec<usize>) = class.into_iter().partition(is_leaving);
        let mut open = Vec::new();
        for task in staying.into_iter().chain(leaving) {
            match self.owner(task).filter(|owner| quota.has_capacity(*owner)) {
                Some(owner) => {
                    quota.take(owner);
                    wanted[task] = owner;
                }
                None => open.push(task),
            }
        }
        // Next, prefer a member that has the task's state: a warm-up first, then a standby, then
        // reported local state.
        open.retain(|task| {
            let Task { before, known, .. } = &self.tasks[*task];
            let copies = before.iter().filter(|(role, _)| *role != Role::Active);
            let copies = copies.map(|(role, thread)| (u8::from(*role != Role::Warmup), *thread));
            let copies = copies.chain(known.iter().map(|thread| (2, *thread)));
            let place = copies.filter(|(_, thread)| quota.has_capacity(*thread)).min();
            if let Some((_, thread)) = place {
                quota.take(thread);
                wanted[*task] = thread;
            }
            place.is_none()
        });
        let mut free: BTreeSet<(usize, usize)> =
            quota.taken.iter().enumerate().map(|(thread, taken)| (*taken, thread)).collect();
        for task in open {
            let (_, thread) = free.pop_first().expect("there are members");
            quota.take(thread);
            wanted[task] = thread;
            free.insert((quota.taken[thread], thread));
        }
    }

    /// Assigns each active task to its eventual member. If that member must restore state first,
    /// the task stays with its owner and the member may get a warm-up task.
    fn place_active(&mut self, wanted: &[usize], replicas: ReplicaConfig) {
        let mut begun = Vec::new();
        for (task, wanted) in wanted.iter().copied().enumerate() {
            let owner = self.owner(task).filter(|owner| *owner != wanted);
            let is_told = self.threads[wanted].progress.reports_offsets;
            let may_wait = self.tasks[task].is_stateful && replicas.warmup > 0 && is_told;
            match owner {
                Some(owner)
                    if may_wait
                        && self.process_of[owner] != self.process_of[wanted]
                        && !self.is_caught_up(task, wanted, replicas.lag) =>
                {
                    self.give(task, Role::Active, owner);
                    begun.push((!self.process_had_task(task, wanted), task, wanted));
                }
                _ => self.give(task, Role::Active, wanted),
            }
        }
        // Within the limit on warm-up tasks, those already in progress come first.
        begun.sort_unstable();
        for (_, task, wanted) in begun.into_iter().take(replicas.warmup) {
            self.give(task, Role::Warmup, wanted);
        }
    }

    /// Whether no member of this member's process has the task in any role.
    fn is_apart(&self, task: usize, thread: usize) -> bool {
        let process = self.process_of[thread];
        self.holders[task].iter().all(|(_, other)| self.process_of[*other] != process)
    }

    fn place_standbys(&mut self, each: usize) {
        if each == 0 {
            return;
        }
        let stateful: Vec<usize> =
            (0..self.tasks.len()).filter(|task| self.tasks[*task].is_stateful).collect();
        let has = |holders: &[(Role, usize)]| {
            holders.iter().filter(|(role, _)| *role == Role::Standby).count()
        };
        for task in &stateful {
            // Prefer members that already had the task, including its previous active owner.
            let mut copies = self.tasks[*task].before.clone();
            copies.sort_by_key(|(role, _)| (*role != Role::Standby, *role));
            for (_, thread) in copies {
                if has(&self.holders[*task]) < each && self.is_apart(*task, thread) {
                    self.give(*task, Role::Standby, thread);
                }
            }
        }
        for task in &stateful {
            while has(&self.holders[*task]) < each {
                let mut free = self.by_load.iter().map(|(_, thread)| *thread);
                let Some(thread) = free.find(|thread| self.is_apart(*task, *thread)) else { break };
                self.give(*task, Role::Standby, thread);
            }
        }
        self.even_standbys(&stateful);
    }

    /// Moves standby tasks to less loaded members. Every move improves the balance, so the loop
    /// terminates.
    fn even_standbys(&mut self, stateful: &[usize]) {
        let mut is_done = false;
        while !is_done {
            is_done = true;
            for task in stateful {
                for place in 0..self.holders[*task].len() {
                    let (role, from) = self.holders[*task][place];
                    let least = self.by_load.first().map_or(0, |(load, _)| *load);
                    if role != Role::Standby || self.loads[from] < least + 2 {
                        continue;
                    }
                    let held = self.holders[*task].remove(place);
                    let less = self.by_load.range(..(self.loads[from] - 1, 0));
                    let to = less.map(|(_, thread)| *thread).find(|to| self.is_apart(*task, *to));
                    self.holders[*task].insert(place, (held.0, to.unwrap_or(from)));
                    if let Some(to) = to {
                        self.set_load(from, self.loads[from] - 1);
                        self.set_load(to, self.loads[to] + 1);
                        is_done = false;
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A test group in which each assignment is the input of the next.
    #[derive(Clone, Default)]
    struct Group {
        /// Each member's process id, tasks and reported changelog offsets.
        members: Vec<(String, Tasks, Progress)>,
        jobs: BTreeMap<String, SubtopologyTasks>,
    }

    impl Group {
        fn assigned(&self, copies: ReplicaConfig) -> Vec<Tasks> {
            let threads: Vec<_> = self
                .members
                .iter()
                .map(|(process, before, progress)| Thread { process, before, progress })
                .collect();
            assign(&threads, &self.jobs, copies)
        }

        fn renew(&mut self, copies: ReplicaConfig) {
            let assigned = self.assigned(copies);
            for ((_, tasks, _), now) in self.members.iter_mut().zip(assigned) {
                *tasks = now;
            }
        }

        /// Reports every assigned task as fully caught up.
        fn catch_up(&mut self) {
            for (_, tasks, progress) in &mut self.members {
                progress.reports_offsets = true;
                for ((_, subtopology), partitions) in &*tasks {
                    for partition in partitions {
                        progress.reached.insert((subtopology.clone(), *partition), 100);
                        progress.ends.insert((subtopology.clone(), *partition), 100);
                    }
                }
            }
        }

        fn count(&self, member: usize, role: Role, is_stateful: Option<bool>) -> usize {
            let tasks = self.members[member].1.iter();
            let of_role = tasks.filter(|((of, id), _)| {
                *of == role && is_stateful.is_none_or(|is| self.jobs[id].is_stateful == is)
            });
            of_role.map(|(_, partitions)| partitions.len()).sum()
        }

        /// Asserts the invariants of every assignment.
        fn check(&self, copies: ReplicaConfig) {
            let mut held: BTreeMap<(&str, i32), Vec<(Role, &str)>> = BTreeMap::new();
            for (process, tasks, _) in &self.members {
                for ((role, id), partitions) in tasks {
                    for partition in partitions {
                        held.entry((id, *partition)).or_default().push((*role, process));
                    }
                }
            }
            let processes: BTreeSet<&str> = self.members.iter().map(|(p, ..)| p.as_str()).collect();
            let standbys = copies.standby.min(processes.len() - 1);
            let mut warmups = 0;
            for (id, job) in &self.jobs {
                for partition in 0..job.tasks {
                    let holders = held.remove(&(id.as_str(), partition)).unwrap_or_default();
                    let has = |role| holders.iter().filter(|(of, _)| *of == role).count();
                    assert_eq!(has(Role::Active), 1, "{id}_{partition}: {holders:?}");
                    let apart: BTreeSet<&str> =
                        holders.iter().map(|(_, process)| *process).collect();
                    assert_eq!(apart.len(), holders.len(), "{id}_{partition}: {holders:?}");
                    warmups += has(Role::Warmup);
                    let most = if job.is_stateful { standbys } else { 0 };
                    let room = processes.len() - 1 - has(Role::Warmup);
                    assert_eq!(has(Role::Standby), most.min(room), "{id}_{partition}: {holders:?}");
                }
            }
            assert!(held.is_empty() && warmups <= copies.warmup, "{held:?}, {warmups} warm-ups");
        }

        fn check_even(&self) {
            for is_stateful in [None, Some(true)] {
                let counts = 0..self.members.len();
                let counts = counts.map(|member| self.count(member, Role::Active, is_stateful));
                let counts: Vec<usize> = counts.collect();
                let (most, least) = (counts.iter().max().unwrap(), counts.iter().min().unwrap());
                assert!(most - least <= 1, "{is_stateful:?}: {counts:?}");
            }
        }
    }

    #[test]
    #[ignore = "slow: cargo xtask check"]
    fn random_group_converges_to_a_balanced_and_stable_assignment() {
        for seed in 0..400u64 {
            let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
            let mut below = |bound: u64| {
                state = state
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1_442_695_040_888_963);
                (state >> 33) % bound
            };
            let mut group = Group::default();
            for id in 0..=below(4) {
                let job = SubtopologyTasks { tasks: below(9) as i32, is_stateful: below(3) > 0 };
                group.jobs.insert(id.to_string(), job);
            }
            let copies = ReplicaConfig {
                standby: below(3) as usize,
                warmup: below(4) as usize,
                lag: below(10) as i64,
            };
            for _ in 0..6 {
                if group.members.is_empty() || below(3) > 0 {
                    let process = format!("p{}", below(4));
                    let progress = Progress { reports_offsets: below(4) > 0, ..Default::default() };
                    group.members.push((process, Tasks::new(), progress));
                } else if group.members.len() > 1 {
                    group.members.remove(below(group.members.len() as u64) as usize);
                }
                group.renew(copies);
                group.check(copies);
                let before = group.members.clone();
                group.renew(copies);
                assert_eq!(before, group.members, "seed {seed}: the assignment is not stable");
                // As warm-up tasks catch up, they become active, until the group is balanced.
                for _ in 0..40 {
                    group.catch_up();
                    group.renew(copies);
                    group.check(copies);
                }
                group.check_even();
                let settled = group.members.clone();
                group.renew(copies);
                assert_eq!(settled, group.members, "seed {seed}: the assignment does not converge");
            }
        }
    }

    fn stateful(tasks: i32) -> Group {
        let jobs =
            BTreeMap::from([("0".to_owned(), SubtopologyTasks { tasks, is_stateful: true })]);
        Group { jobs, ..Default::default() }
    }

    fn reporting_progress() -> Progress {
        Progress { reports_offsets: true, ..Default::default() }
    }

    #[test]
    fn active_task_moves_only_after_its_warmup_catches_up() {
        let copies = ReplicaConfig { standby: 0, warmup: 1, lag: 10 };
        let mut group = stateful(4);
        group.members.push(("a".to_owned(), Tasks::new(), reporting_progress()));
        group.renew(copies);
        group.members.push(("b".to_owned(), Tasks::new(), reporting_progress()));
        group.renew(copies);
        let has = |group: &Group| {
            [0, 1].map(|m| (group.count(m, Role::Active, None), group.count(m, Role::Warmup, None)))
        };
        assert_eq!(has(&group), [(4, 0), (0, 1)], "one warm-up task at a time");
        let warm = group.members[1].1.clone();
        let progress = &mut group.members[1].2;
        let task = ("0".to_owned(), *warm.values().next().unwrap().first().unwrap());
        progress.reached.insert(task.clone(), 89);
        progress.ends.insert(task.clone(), 100);
        group.renew(copies);
        assert_eq!(group.members[1].1, warm, "the warm-up task lags by 11 records");
        group.members[1].2.reached.insert(task, 90);
        group.renew(copies);
        assert_eq!(has(&group), [(3, 0), (1, 1)]);
        // A member that does not report task offsets gets its active tasks immediately.
        group.members.push(("c".to_owned(), Tasks::new(), Progress::default()));
        group.renew(copies);
        assert_eq!(group.count(2, Role::Active, None), 1);
    }

    #[test]
    fn restarted_member_gets_the_tasks_of_its_local_state() {
        let copies = ReplicaConfig { standby: 0, warmup: 2, lag: 10 };
        let mut group = stateful(6);
        for (process, own) in [("a", [1, 3, 5]), ("b", [0, 2, 4])] {
            let reached = own.map(|partition| (("0".to_owned(), partition), 7)).into();
            let progress = Progress { reached, reports_offsets: true, ..Default::default() };
            group.members.push((process.to_owned(), Tasks::new(), progress));
        }
        group.renew(copies);
        let active = (Role::Active, "0".to_owned());
        assert_eq!(group.members[0].1, Tasks::from([(active.clone(), [1, 3, 5].into())]));
        assert_eq!(group.members[1].1, Tasks::from([(active, [0, 2, 4].into())]));
    }
}

//! Orders CPUs so that a program that uses only the first few gets the best ones.
#![allow(clippy::disallowed_methods)]

/// Sorts `cpus`: one hardware thread of each core, NUMA node by node, and then their siblings.
pub fn sort_by_preference(cpus: &mut [usize]) {
    let directory = |cpu: usize| format!("/sys/devices/system/cpu/cpu{cpu}");
    let core = |cpu| std::fs::read_to_string(directory(cpu) + "/topology/thread_siblings_list");
    let node = |cpu| {
        let mut entries = std::fs::read_dir(directory(cpu)).ok()?.flatten();
        entries.find_map(|entry| entry.file_name().to_str()?.strip_prefix("node")?.parse().ok())
    };
    sort(cpus, |cpu| core(cpu).unwrap_or_else(|_| cpu.to_string()), |cpu| node(cpu).unwrap_or(0));
}

fn sort<C: PartialEq>(
    cpus: &mut [usize],
    core_of: impl Fn(usize) -> C,
    node_of: impl Fn(usize) -> usize,
) {
    let cores: Vec<(usize, C)> = cpus.iter().map(|cpu| (*cpu, core_of(*cpu))).collect();
    cpus.sort_by_cached_key(|&cpu| {
        let core = core_of(cpu);
        let earlier_siblings = cores.iter().filter(|(other, of)| *other < cpu && *of == core);
        (earlier_siblings.count(), node_of(cpu), cpu)
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpus_are_sorted_by_numa_node_with_sibling_hyperthreads_last() {
        let mut cpus: Vec<usize> = (0..8).collect();
        sort(&mut cpus, |cpu| cpu / 2, |cpu| cpu / 2 % 2);
        assert_eq!(cpus, [0, 4, 2, 6, 1, 5, 3, 7]);
        let mut cpus = [1, 2, 3];
        sort(&mut cpus, |cpu| cpu / 2, |_| 0);
        assert_eq!(cpus, [1, 2, 3], "CPU 1 has its core to itself when CPU 0 is not allowed");
    }
}

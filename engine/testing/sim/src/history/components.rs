//! Finds the cycles of a dependency graph for the history checker.

/// Numbers each node's strongly connected component with Tarjan's algorithm. It uses an explicit
/// stack, because paths can have a million nodes.
pub(super) fn components(to: &[Vec<u32>]) -> Vec<u32> {
    let mut component_of = vec![NONE; to.len()];
    let (mut order, mut low) = (component_of.clone(), component_of.clone());
    let (mut visited, mut count, mut open, mut calls) = (0, 0, Vec::new(), Vec::new());
    for root in 0..to.len() {
        calls.extend((order[root] == NONE).then_some((root, 0)));
        while let Some(&mut (node, ref mut next)) = calls.last_mut() {
            if order[node] == NONE {
                (order[node], low[node]) = (visited, visited);
                visited += 1;
                open.push(node);
            }
            if let Some(child) = to[node].get(*next).map(|child| *child as usize) {
                *next += 1;
                if order[child] == NONE {
                    calls.push((child, 0));
                } else if component_of[child] == NONE {
                    low[node] = low[node].min(order[child]);
                }
                continue;
            }
            calls.pop();
            if let Some(&(caller, _)) = calls.last() {
                low[caller] = low[caller].min(low[node]);
            }
            if low[node] == order[node] {
                let first = open
                    .iter()
                    .rposition(|one| *one == node)
                    .expect("the node is still on the stack");
                open.drain(first..).for_each(|member| component_of[member] = count);
                count += 1;
            }
        }
    }
    component_of
}

pub(super) fn small(index: usize) -> u32 {
    u32::try_from(index).ok().filter(|index| *index != NONE).expect("fewer than 2^32 - 1")
}

/// The sentinel for an absent index. As the index of a client's `Step`, it stands for the final
/// read of a partition after the workload.
pub(super) const NONE: u32 = u32::MAX;

//! Attributes outages to injected faults, and finds when throughput recovered.

use crate::verdict::result::FaultFound;
use crate::workers::stalls::{OUTAGE_MIN_S, Stall};

/// Throughput has recovered once acknowledgements reach this fraction of the scheduled rate over
/// `RECOVERED_FOR_S` seconds.
const RECOVERED: f64 = 0.95;
const RECOVERED_FOR_S: f64 = 0.5;

/// Sets each fault's outage to the stall that lasted longest between the fault's start and the next
/// fault. The outage extends to the end of that stall.
pub(super) fn attribute(faults: &mut [FaultFound], stalls: &[Stall]) {
    let mut until = f64::INFINITY;
    for fault in faults.iter_mut().rev() {
        let inside = |stall: &&Stall| stall.to_s.min(until) - stall.from_s.max(fault.began_s);
        let own = stalls.iter().filter(|stall| inside(stall) >= OUTAGE_MIN_S);
        let longest = own.max_by(|a, b| inside(a).total_cmp(&inside(b)));
        fault.outage_s = longest.map(|stall| (stall.from_s.max(fault.began_s), stall.to_s));
        fault.outage_is_open = longest.is_some_and(|stall| stall.is_open);
        until = fault.began_s;
    }
}

/// The seconds from a fault's start until the acknowledged rate is again close to `planned`.
/// `acked` holds (second, cumulative count) pairs.
pub(super) fn recovery(
    fault: &FaultFound,
    acked: &[(f64, u64)],
    planned: impl Fn(f64) -> f64,
) -> Option<f64> {
    let after = fault.outage_s.map_or(fault.ended_s, |(_, to)| to);
    acked.iter().filter(|(at, _)| *at >= after).find_map(|&(at, count)| {
        let later = acked.iter().find(|(later, _)| *later >= at + RECOVERED_FOR_S)?;
        let rate = later.1.saturating_sub(count) as f64 / (later.0 - at);
        (rate >= planned(at) * RECOVERED).then_some(at - fault.began_s)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outages(begins: &[f64], stalls: &[(f64, f64)]) -> Vec<Option<(f64, f64)>> {
        let fault = |&began_s| FaultFound { began_s, ..FaultFound::default() };
        let mut faults: Vec<_> = begins.iter().map(fault).collect();
        let stall = |&(from_s, to_s)| Stall { from_s, to_s, is_open: false };
        attribute(&mut faults, &stalls.iter().map(stall).collect::<Vec<_>>());
        faults.iter().map(|fault| fault.outage_s).collect()
    }

    #[test]
    fn each_fault_gets_its_longest_stall_as_outage() {
        assert_eq!(outages(&[5.8], &[(5.8, 8.8)]), [Some((5.8, 8.8))]);
        // A stall of in-flight records starts slightly before the fault that causes it.
        let stalls = [(1.0, 1.2), (1.299, 4.3)];
        assert_eq!(outages(&[1.0, 1.3], &stalls), [Some((1.0, 1.2)), Some((1.3, 4.3))]);
        assert_eq!(outages(&[1.0, 1.3], &stalls[1..]), [None, Some((1.3, 4.3))]);
        assert_eq!(outages(&[1.0, 2.0], &[(1.0, 5.0)]), [Some((1.0, 5.0)), Some((2.0, 5.0))]);
        assert_eq!(outages(&[3.0], &[(1.0, 2.0)]), [None]);
    }
}

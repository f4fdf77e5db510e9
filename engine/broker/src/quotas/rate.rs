//! A rate over sample windows, with the same bursts and throttle times as Kafka's quotas.

use config::QuotaWindows;
use std::collections::VecDeque;

/// A recently throttled client may send at most this multiple of its quota.
const PACE_FACTOR: f64 = 2.0;
/// A recently throttled client may be this far ahead of `PACE_FACTOR` times its quota before it is
/// delayed.
const PACE_SLACK_MS: f64 = 20.0;

/// The state that limits a client to `PACE_FACTOR` times its quota `limit` for some time after it
/// was throttled.
struct Pace {
    limit: f64,
    ends_ms: u64,
    /// The time at which the client's usage so far would have been sent at `PACE_FACTOR` times its
    /// quota.
    free_ms: f64,
}

/// The amounts that were recorded from `first_ms` to `last_ms`, within one window length.
struct Sample {
    first_ms: u64,
    last_ms: u64,
    amount: f64,
}

/// The recent usage of one entity. Times are those of the monotonic clock, in milliseconds.
pub(crate) struct SampledRate {
    windows: QuotaWindows,
    samples: VecDeque<Sample>,
    /// The sum of all samples.
    total: f64,
    pace: Option<Pace>,
    /// The bytes that share fetches in progress may still add.
    pub(super) reserved: f64,
    /// A quota in bytes per second, and the time by which that rate covers all bytes that share
    /// fetches have acquired. This outlasts the samples, because every member of a share group
    /// could otherwise exceed the quota again.
    earned: Option<(f64, f64)>,
}

impl SampledRate {
    pub(crate) fn new(windows: QuotaWindows) -> Self {
        Self {
            windows,
            samples: VecDeque::new(),
            total: 0.0,
            pace: None,
            reserved: 0.0,
            earned: None,
        }
    }

    /// Adds usage.
    pub(crate) fn record(&mut self, amount: f64, now_ms: u64) {
        self.expire(now_ms);
        match self.samples.back_mut() {
            // Another shard may have recorded a slightly later time.
            Some(last) if now_ms < last.first_ms + self.windows.length_ms => {
                (last.last_ms, last.amount) = (last.last_ms.max(now_ms), last.amount + amount);
            }
            _ => self.samples.push_back(Sample { first_ms: now_ms, last_ms: now_ms, amount }),
        }
        self.total += amount;
    }

    /// The time after which the rate would be back at `limit` per second, if `more` were added now.
    pub(crate) fn throttle_ms(&mut self, more: f64, limit: f64, now_ms: u64) -> u32 {
        self.expire(now_ms);
        let earned_in_ms = (self.total + more) / limit * 1000.0;
        let excess_ms = (earned_in_ms - self.span_ms(now_ms) as f64).round();
        excess_ms.clamp(0.0, f64::from(i32::MAX)) as u32
    }

    /// Returns the throttle time for a request of size `amount`: `throttle_ms`, or else a delay
    /// that holds a recently throttled client to `PACE_FACTOR` times its quota. A client with a
    /// backlog then does not send a whole burst at full speed each time that its oldest window
    /// expires. Its average rate stays the same.
    pub(crate) fn paced_ms(
        &mut self,
        amount: f64,
        limit: f64,
        throttle_ms: u32,
        now_ms: u64,
    ) -> u32 {
        self.pace.take_if(|pace| now_ms >= pace.ends_ms || pace.limit != limit);
        if throttle_ms > 0 {
            let lifetime_ms = self.windows.count * self.windows.length_ms;
            let pace = self.pace.get_or_insert(Pace { limit, ends_ms: 0, free_ms: 0.0 });
            pace.ends_ms = now_ms + u64::from(throttle_ms) + 2 * lifetime_ms;
            return throttle_ms;
        }
        let Some(pace) = &mut self.pace else { return 0 };
        pace.free_ms = pace.free_ms.max(now_ms as f64) + amount / (PACE_FACTOR * limit) * 1000.0;
        (pace.free_ms - now_ms as f64 - PACE_SLACK_MS).clamp(0.0, f64::from(i32::MAX)) as u32
    }

    fn earned_ms(&self, limit: f64, now_ms: u64) -> f64 {
        let burst_ms = (self.windows.count - 1).max(1) * self.windows.length_ms;
        let earned = self.earned.filter(|(of, _)| *of == limit).map(|(_, at_ms)| at_ms);
        earned.unwrap_or(f64::MIN).max(now_ms as f64 - burst_ms as f64)
    }

    /// The amount that a share fetch may acquire now, or else the time until it may acquire some.
    /// It is at least 1, so that other consumers of the same quota cannot starve a share group.
    pub(crate) fn allowance(&mut self, limit: f64, now_ms: u64) -> Result<f64, u32> {
        let credit_ms = now_ms as f64 - self.earned_ms(limit, now_ms);
        if credit_ms < 0.0 {
            return Err((-credit_ms).ceil().min(f64::from(i32::MAX)) as u32);
        }
        self.expire(now_ms);
        let left = limit * self.span_ms(now_ms) as f64 / 1000.0 - self.total;
        Ok(left.min(limit * credit_ms / 1000.0).max(1.0))
    }

    /// Records what a share fetch has acquired, and returns the time until the next one may.
    pub(crate) fn record_acquired(&mut self, amount: f64, limit: f64, now_ms: u64) -> u32 {
        self.record(amount, now_ms);
        let mut earned_ms = self.earned_ms(limit, now_ms) + amount / limit * 1000.0;
        if let throttle_ms @ 1.. = self.throttle_ms(0.0, limit, now_ms) {
            earned_ms = earned_ms.max(now_ms as f64 + f64::from(throttle_ms));
        }
        self.earned = Some((limit, earned_ms));
        self.allowance(limit, now_ms).err().unwrap_or(0)
    }

    /// The measured usage per second.
    pub(crate) fn per_second(&mut self, now_ms: u64) -> f64 {
        self.expire(now_ms);
        self.total * 1000.0 / self.span_ms(now_ms) as f64
    }

    /// Whether all usage has expired.
    pub(crate) fn is_empty(&mut self, now_ms: u64) -> bool {
        self.expire(now_ms);
        self.samples.is_empty()
    }

    fn expire(&mut self, now_ms: u64) {
        let lifetime_ms = self.windows.count * self.windows.length_ms;
        while self.samples.front().is_some_and(|first| now_ms >= first.last_ms + lifetime_ms) {
            self.samples.pop_front();
            self.total = self.samples.iter().map(|sample| sample.amount).sum();
        }
    }

    /// The time that the samples cover. A short history counts as if empty windows preceded it.
    fn span_ms(&self, now_ms: u64) -> u64 {
        let QuotaWindows { count, length_ms } = self.windows;
        let elapsed_ms = self.samples.front().map_or(0, |one| now_ms.saturating_sub(one.first_ms));
        let missing = (count - 1).saturating_sub(elapsed_ms / length_ms);
        (elapsed_ms + missing * length_ms).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT: QuotaWindows = QuotaWindows { count: 11, length_ms: 1000 };

    #[test]
    fn a_new_client_may_use_ten_seconds_of_its_quota_at_once() {
        let mut rate = SampledRate::new(DEFAULT);
        rate.record(1000.0, 5000);
        assert_eq!(rate.throttle_ms(0.0, 100.0, 5000), 0);
        assert_eq!(rate.throttle_ms(250.0, 100.0, 5000), 2500);
        assert_eq!(rate.throttle_ms(250.0, 100.0, 5400), 2100);
        assert_eq!(rate.throttle_ms(f64::MAX, 1e-300, 5400), i32::MAX as u32);
        assert!(!rate.is_empty(15_999) && rate.is_empty(16_000));
    }

    #[test]
    fn share_fetches_that_each_overshoot_by_a_batch_stay_near_the_fetch_quota_on_average() {
        for batch in [100.0, 5000.0, 50_000.0] {
            let (mut rate, mut delivered) = (SampledRate::new(DEFAULT), 0.0);
            for now_ms in (0..1_000_000).step_by(10) {
                if rate.allowance(1000.0, now_ms).is_ok() {
                    rate.record_acquired(batch, 1000.0, now_ms);
                    delivered += batch;
                }
            }
            assert!((850.0..1070.0).contains(&(delivered / 1000.0)), "{batch}: {delivered}");
            assert!(rate.allowance(1e9, 1_000_000).is_ok(), "a new limit ends the debt");
        }
    }

    #[test]
    fn pacing_a_throttled_client_removes_its_repeated_bursts_and_keeps_its_average_rate() {
        let run = |paces: bool| {
            let (mut rate, mut now_ms, mut seconds) = (SampledRate::new(DEFAULT), 0, [0.0; 600]);
            while now_ms < 600_000 {
                rate.record(100.0, now_ms);
                seconds[now_ms as usize / 1000] += 100.0;
                let throttle_ms = rate.throttle_ms(0.0, 1000.0, now_ms);
                let paced_ms = rate.paced_ms(100.0, 1000.0, throttle_ms, now_ms);
                now_ms += 1 + u64::from(if paces { paced_ms } else { throttle_ms });
            }
            let later = &seconds[2..];
            (later.iter().copied().fold(0.0, f64::max), later.iter().sum::<f64>() / 598.0)
        };
        let ((burst, average), (paced_burst, paced_average)) = (run(false), run(true));
        assert!(burst > 5000.0 && paced_burst <= 2200.0, "{burst}, {paced_burst}");
        assert!((paced_average / average - 1.0).abs() < 0.08, "{average}, {paced_average}");
    }

    #[test]
    fn a_client_that_waits_for_its_throttle_times_reaches_its_quota() {
        for (windows, amount) in [
            (DEFAULT, 10.0),
            (DEFAULT, 500.0),
            (QuotaWindows { count: 2, length_ms: 5000 }, 100.0),
            (QuotaWindows { count: 1, length_ms: 1000 }, 10.0),
        ] {
            let (mut rate, mut now_ms, mut sent) = (SampledRate::new(windows), 0, 0.0);
            while now_ms < 600_000 {
                rate.record(amount, now_ms);
                sent += amount;
                now_ms += 1 + u64::from(rate.throttle_ms(0.0, 1000.0, now_ms));
                assert!(rate.samples.len() as u64 <= windows.count + 1);
            }
            let reached = sent / 600.0;
            assert!((950.0..1100.0).contains(&reached), "{windows:?}, {amount}: {reached}");
        }
    }
}

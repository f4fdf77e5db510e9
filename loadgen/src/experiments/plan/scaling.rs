//! Fits a curve to the throughput at several numbers of connections.

use crate::statistics::nnls;
use serde::{Deserialize, Serialize};

pub(super) const CONNECTIONS: [u32; 5] = [1, 2, 4, 8, 16];

/// Gunther's Universal Scalability Law: X(n) = lambda n / (1 + sigma (n-1) + kappa n (n-1)).
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Usl {
    /// The records per second of one connection.
    lambda: f64,
    /// The cost of contention, and that of coherency.
    sigma: f64,
    kappa: f64,
    /// The largest relative error at a measured point.
    worst_error: f64,
}

impl Usl {
    fn at(&self, n: f64) -> f64 {
        self.lambda * n / (1.0 + self.sigma * (n - 1.0) + self.kappa * n * (n - 1.0))
    }

    /// Fits the Universal Scalability Law to points of connections n and throughput X(n). It fits n
    /// / X(n), which is linear in the coefficients. Returns `None` with fewer than the four points
    /// that three unknowns need.
    pub(super) fn fit(points: &[(f64, f64)]) -> Option<Self> {
        if points.len() < 4 || points.iter().any(|(_, rate)| *rate <= 0.0) {
            return None;
        }
        // The weight X / n makes the relative error of each point count.
        let row =
            |(n, rate): &(f64, f64)| [1.0, n - 1.0, n * (n - 1.0)].map(|term| term * rate / n);
        let rows: Vec<Vec<f64>> = points.iter().map(|point| row(point).to_vec()).collect();
        let solved = nnls(&rows, &vec![1.0; points.len()]);
        let lambda = Some(1.0 / solved[0]).filter(|lambda| lambda.is_finite())?;
        let usl =
            Self { lambda, sigma: solved[1] * lambda, kappa: solved[2] * lambda, worst_error: 0.0 };
        let errors = points.iter().map(|(n, rate)| (usl.at(*n) / rate - 1.0).abs());
        Some(Self { worst_error: errors.fold(0.0, f64::max), ..usl })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scalability_law_fit_recovers_known_coefficients_and_needs_four_points() {
        let truth = Usl { lambda: 1000.0, sigma: 0.06, kappa: 0.002, worst_error: 0.0 };
        let points = CONNECTIONS.map(|n| (f64::from(n), truth.at(f64::from(n))));
        let usl = Usl::fit(&points).unwrap();
        assert!((usl.sigma - 0.06).abs() < 1e-6 && (usl.kappa - 0.002).abs() < 1e-6);
        assert!(usl.worst_error < 1e-6 && Usl::fit(&points[..3]).is_none());
    }
}

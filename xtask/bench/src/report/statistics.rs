//! Summarises a few samples that were measured on a noisy machine. The summary also shows how much
//! they differ.

/// Median, smallest and largest of some samples.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Summary {
    /// The middle sample; with an even number of samples, the mean of the middle two.
    pub median: f64,
    /// The smallest sample.
    pub min: f64,
    /// The largest sample.
    pub max: f64,
}

impl Summary {
    /// Summarises samples. Without any, all fields are NaN, which meets no aim.
    pub fn of(samples: impl IntoIterator<Item = f64>) -> Self {
        let mut sorted: Vec<f64> = samples.into_iter().collect();
        sorted.sort_by(f64::total_cmp);
        let at = |index: usize| sorted.get(index).copied().unwrap_or(f64::NAN);
        let last = sorted.len().saturating_sub(1);
        Self {
            median: f64::midpoint(at(last / 2), at(sorted.len() / 2)),
            min: at(0),
            max: at(last),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_does_not_depend_on_the_order() {
        let odd = Summary::of([9.0, 1.0, 4.0]);
        assert_eq!((odd.min, odd.median, odd.max), (1.0, 4.0, 9.0));
        let even = Summary::of([4.0, 1.0, 9.0, 2.0]);
        assert_eq!((even.min, even.median, even.max), (1.0, 3.0, 9.0));
        assert_eq!(Summary::of([7.0]).median, 7.0);
        assert!(Summary::of([]).median.is_nan());
    }
}

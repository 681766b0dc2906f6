//! Summarises a few samples that were measured on a noisy machine. The summary also shows how much
//! they differ.

use serde::Serialize;

/// Median, smallest and largest of some samples.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Summary {
    /// The middle sample; with an even number of samples, the mean of the middle two.
    pub median: f64,
    /// The smallest sample.
    pub min: f64,
    /// The largest sample.
    pub max: f64,
}

impl Summary {
    /// Summarises samples; `None` if there are none.
    pub fn of(samples: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut sorted: Vec<f64> = samples.into_iter().collect();
        sorted.sort_by(f64::total_cmp);
        let (&min, &max) = (sorted.first()?, sorted.last()?);
        let (lower, upper) = ((sorted.len() - 1) / 2, sorted.len() / 2);
        Some(Self {
            median: f64::midpoint(sorted[lower], sorted[upper]),
            min,
            max,
        })
    }
}

/// Two values from one round, of a baseline and of the thing that is compared with it, and their
/// ratio.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Figures {
    /// How many times `measured` is as large as `baseline`. Usually, this is one field divided by
    /// the other. Except for 99th percentiles, `probe compare` instead gives the median ratio of
    /// values that were taken right after each other, so that disturbances by the machine cancel
    /// out.
    pub ratio: f64,
    /// Value of the baseline.
    pub baseline: f64,
    /// The value that is compared with the baseline.
    pub measured: f64,
}

impl From<(f64, f64)> for Figures {
    /// Takes the value of a baseline and the value that is compared with it. The ratio is
    /// `measured / baseline`.
    fn from((baseline, measured): (f64, f64)) -> Self {
        Self {
            ratio: measured / baseline,
            baseline,
            measured,
        }
    }
}

/// Summary of several comparisons.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Comparison {
    /// Summary of the baseline's values in all rounds.
    pub baseline: Summary,
    /// Summary of the values that are compared with the baseline, in all rounds.
    pub measured: Summary,
    /// Summary of the rounds' ratios of the measured value to the baseline. Its median can differ
    /// from `measured.median / baseline.median`.
    pub ratio: Summary,
}

impl Comparison {
    /// Summarises the comparisons of several rounds; `None` if there are none.
    pub fn of(rounds: impl IntoIterator<Item = Figures>) -> Option<Self> {
        let rounds: Vec<Figures> = rounds.into_iter().collect();
        let sum = |of: fn(&Figures) -> f64| Summary::of(rounds.iter().map(of));
        Some(Self {
            baseline: sum(|round| round.baseline)?,
            measured: sum(|round| round.measured)?,
            ratio: sum(|round| round.ratio)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_does_not_depend_on_the_order() {
        let odd = Summary::of([9.0, 1.0, 4.0]).unwrap();
        assert_eq!((odd.min, odd.median, odd.max), (1.0, 4.0, 9.0));
        let even = Summary::of([4.0, 1.0, 9.0, 2.0]).unwrap();
        assert_eq!((even.min, even.median, even.max), (1.0, 3.0, 9.0));
        assert_eq!(Summary::of([7.0]).unwrap().median, 7.0);
        assert_eq!(Summary::of([]), None);
    }

    #[test]
    fn median_ratio_is_that_of_the_rounds_ratios_and_not_the_ratio_of_the_medians() {
        let rounds = [(1.1, 10.0, 11.0), (1.2, 100.0, 110.0), (1.3, 10.0, 11.0)];
        let rounds = rounds.map(|(ratio, baseline, measured)| Figures {
            ratio,
            baseline,
            measured,
        });
        let compared = Comparison::of(rounds).unwrap();
        assert_eq!((compared.ratio.median, compared.ratio.max), (1.2, 1.3));
        assert_eq!(compared.baseline.max, 100.0);
        assert_eq!(compared.measured.median, 11.0);
    }
}

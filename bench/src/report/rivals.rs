//! Compares Quorate with other brokers, metric by metric, over pairs of alternating runs.

use crate::report::Run;
use crate::report::metric::{METRICS, Metric};
use crate::schema::{MetricChange, Results, RivalMetric, RivalReport, Spread};

/// A smaller factor between two brokers counts as no difference.
const DIFFERENCE: f64 = 1.1;

/// The compared metrics for each rival, in the order of `rivals` in the runs.
pub(super) fn metrics(runs: &[Run]) -> Vec<Vec<RivalMetric>> {
    let rivals = runs.iter().map(|run| run.rivals.len()).min();
    let against = |index: usize| {
        let rivals: Vec<_> = runs
            .iter()
            .filter_map(|run| Some((run, run.rivals.get(index)?)))
            .collect();
        let pairs: Vec<_> = rivals
            .iter()
            .map(|(run, rival)| (&run.report.results, &rival.results))
            .collect();
        let comparable = rivals.iter().all(|(_, rival)| is_latency_comparable(rival));
        let metrics = METRICS
            .iter()
            .filter(|metric| comparable || !metric.is_latency());
        metrics
            .filter_map(|metric| versus(metric, &pairs))
            .collect()
    };
    (0..rivals.unwrap_or_default()).map(against).collect()
}

/// In a closed loop with many messages in flight, latency is only the length of the queue.
const fn is_latency_comparable(rival: &RivalReport) -> bool {
    rival.results.open_loop || rival.in_flight == 1
}

fn versus(metric: &Metric, pairs: &[(&Results, &Results)]) -> Option<RivalMetric> {
    let values = pairs.iter().map(|(ours, theirs)| {
        let theirs = (metric.value)(theirs).filter(|theirs| *theirs > 0.0)?;
        Some(((metric.value)(ours)?, theirs))
    });
    let values: Vec<_> = values.collect::<Option<_>>()?;
    let median = |values: Vec<f64>| Spread::of(metric.name, values).map(|spread| spread.median);
    let ratio = values.iter().map(|(ours, theirs)| ours / theirs);
    let ratio = Spread::of(metric.name, ratio.collect())?;
    Some(RivalMetric {
        metric: metric.name.to_owned(),
        quorate: median(values.iter().map(|(ours, _)| *ours).collect())?,
        rival: median(values.iter().map(|(_, theirs)| *theirs).collect())?,
        verdict: verdict(metric, &ratio),
        ratio,
    })
}

fn verdict(metric: &Metric, ratio: &Spread) -> MetricChange {
    let more = ratio.min > DIFFERENCE;
    let less = ratio.max < 1.0 / DIFFERENCE;
    match (more, less) {
        (true, _) if metric.more_is_better => MetricChange::Better,
        (_, true) if metric.more_is_better => MetricChange::Worse,
        (true, _) => MetricChange::Worse,
        (_, true) => MetricChange::Better,
        (false, false) => MetricChange::Same,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::metric::Noise;

    fn judged(more_is_better: bool, ratios: &[f64]) -> MetricChange {
        let metric = Metric {
            name: "",
            value: |_| None,
            more_is_better,
            noise: Noise::Steady,
        };
        verdict(&metric, &Spread::of("", ratios.to_vec()).unwrap())
    }

    #[test]
    fn verdict_needs_agreement_of_all_pairs() {
        assert_eq!(judged(true, &[20.0, 1.2]), MetricChange::Better);
        assert_eq!(judged(true, &[20.0, 1.05]), MetricChange::Same);
        assert_eq!(judged(true, &[0.5, 0.9]), MetricChange::Worse);
        assert_eq!(judged(true, &[0.5, 2.0]), MetricChange::Same);
    }

    #[test]
    fn lower_latency_is_better() {
        assert_eq!(judged(false, &[0.3]), MetricChange::Better);
        assert_eq!(judged(false, &[3.0]), MetricChange::Worse);
    }
}

//! Registers values that are read at each scrape as metrics.

use std::fmt;

use prometheus_client::{
    encoding::{EncodeCounterValue, EncodeGaugeValue, EncodeMetric, MetricEncoder, NoLabelSet},
    metrics::{MetricType, TypedMetric, counter::ConstCounter, gauge::ConstGauge},
    registry::Registry,
};

use super::latencies::Latencies;

/// Declares a struct of values that are read at each scrape.
///
/// A field with `=> gauge` or `=> counter` becomes a metric. By default, the metric's name is `$prefix` followed by the
/// field's name. A name in parentheses, as in `=> counter("name")`, replaces both parts. Counters get the suffix
/// `_total`. The doc comment of the field becomes the description of the metric.
macro_rules! figures {
    (
        $(#[$attribute:meta])*
        pub struct $figures:ident, $prefix:literal {$(
            $(#[doc = $help:literal])*
            pub $field:ident: $type:ty $(=> $kind:ident $(($name:literal))?)?,
        )+}
    ) => {
        $(#[$attribute])*
        pub struct $figures {$(
            $(#[doc = $help])*
            pub $field: $type,
        )+}

        impl $figures {
            /// Registers the metrics, with one series for each element of `series`.
            #[allow(unused_variables, reason = "not every field is a metric")]
            pub(super) fn register(series: &[(Labels, &Self)], set: &mut Constants) {$(
                let help = concat!($($help),*);
                $(
                    let name = None::<&str> $(.or(Some($name)))?;
                    let name = name.unwrap_or(concat!($prefix, stringify!($field)));
                    let values = series.iter().map(|(labels, it)| (labels.clone(), it.$field));
                    set.$kind(name, help, values.collect());
                )?
            )+}
        }
    };
}

pub(super) use figures;

/// The registry of one scrape.
pub(super) struct Constants(pub(super) Registry);

impl Constants {
    pub(super) fn gauge<N>(&mut self, name: &str, help: &str, series: Series<N>)
    where
        N: EncodeGaugeValue + fmt::Debug + Send + Sync + 'static,
    {
        self.family(name, help, series, ConstGauge::new);
    }

    pub(super) fn counter<N>(&mut self, name: &str, help: &str, series: Series<N>)
    where
        N: EncodeCounterValue + fmt::Debug + Send + Sync + 'static,
    {
        self.family(name, help, series, ConstCounter::new);
    }

    pub(super) fn latencies(&mut self, name: &str, help: &str, series: Series<Latencies>) {
        self.family(name, help, series, |latencies| latencies);
    }

    pub(super) fn histogram(&mut self, name: &str, help: &str, histogram: ConstHistogram) {
        self.0.register(name, help, histogram);
    }

    fn family<V, M>(&mut self, name: &str, help: &str, series: Series<V>, metric: fn(V) -> M)
    where
        M: EncodeMetric + TypedMetric + fmt::Debug + Send + Sync + 'static,
    {
        let series = series
            .into_iter()
            .map(|(labels, value)| (labels, metric(value)));
        self.0
            .register(name, help_text(help), Family(series.collect()));
    }
}

/// Converts a comment to the description of a metric. Removes the final full stop, because the metrics library adds
/// one.
pub(super) fn help_text(comment: &str) -> &str {
    comment.trim().trim_end_matches('.')
}

/// Names and values of the labels of one series.
pub(super) type Labels = Vec<(&'static str, String)>;
/// The series of a metric: labels and value of each.
pub(super) type Series<V> = Vec<(Labels, V)>;

/// The single series of a metric without labels.
pub(super) fn single<V>(value: V) -> Series<V> {
    vec![(Vec::new(), value)]
}

/// Creates one series for each value of a label.
pub(super) fn by(label: &'static str, values: &[(&str, u64)]) -> Series<u64> {
    let values = values.iter();
    values
        .map(|&(value, count)| (vec![(label, value.to_owned())], count))
        .collect()
}

/// The values of a histogram at the time of a scrape, for histograms that another module updates.
#[derive(Debug)]
pub(super) struct ConstHistogram {
    /// Upper bounds of the buckets in ascending order, with the number of values in each bucket. The last bound is
    /// infinity.
    pub(super) buckets: Vec<(f64, u64)>,
    pub(super) sum: f64,
}

impl EncodeMetric for ConstHistogram {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        let count = self.buckets.iter().map(|(_, count)| count).sum();
        encoder.encode_histogram::<NoLabelSet>(self.sum, count, &self.buckets, None)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

#[derive(Debug)]
struct Family<M>(Series<M>);

impl<M: EncodeMetric + TypedMetric> EncodeMetric for Family<M> {
    fn encode(&self, mut encoder: MetricEncoder) -> fmt::Result {
        for (labels, metric) in &self.0 {
            if labels.is_empty() {
                // `encode_family` would write empty braces.
                return metric.encode(encoder);
            }
            metric.encode(encoder.encode_family(labels)?)?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        M::TYPE
    }
}

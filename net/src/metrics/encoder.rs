//! Writes metric families through `prometheus_client`, and spells out the invisible characters of label values.

use std::fmt::{self, Write};

use prometheus_client::encoding::{
    DescriptorEncoder, EncodeCounterValue, EncodeGaugeValue, EncodeLabelValue, LabelValueEncoder,
    MetricEncoder, NoLabelSet,
};
use prometheus_client::metrics::MetricType;
use trialog_base::escape::is_invisible;

use super::counters::Histogram;

/// The value of a label.
#[derive(Clone, Copy)]
pub enum Label<'a> {
    Text(&'a str),
    Number(i32),
}

/// The labels of one series.
pub type Labels<'a, const N: usize> = [(&'static str, Label<'a>); N];

/// Writes one metric family per call.
pub struct Encoder<'a>(pub DescriptorEncoder<'a>);

impl Encoder<'_> {
    /// A gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl EncodeGaugeValue) -> fmt::Result {
        self.gauges(name, help, [([], value)])
    }

    /// A counter without labels.
    pub fn counter(
        &mut self,
        name: &str,
        help: &str,
        value: impl EncodeCounterValue,
    ) -> fmt::Result {
        self.counters(name, help, [([], value)])
    }

    /// A gauge with one series for each set of labels.
    pub fn gauges<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels<'a, N>, impl EncodeGaugeValue)>,
    ) -> fmt::Result {
        self.family(name, help, MetricType::Gauge, series, |metric, value| {
            metric.encode_gauge(&value)
        })
    }

    /// A counter with one series for each set of labels. `name` ends in `_total`, as queries spell it.
    pub fn counters<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels<'a, N>, impl EncodeCounterValue)>,
    ) -> fmt::Result {
        let family = name.trim_end_matches("_total");
        self.family(
            family,
            help,
            MetricType::Counter,
            series,
            |metric, value| metric.encode_counter::<NoLabelSet, _, u64>(&value, None),
        )
    }

    /// A histogram in seconds for each set of labels.
    pub fn histograms<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels<'a, N>, &'a Histogram)>,
    ) -> fmt::Result {
        self.family(
            name,
            help,
            MetricType::Histogram,
            series,
            |metric, histogram| {
                metric.encode_histogram::<NoLabelSet>(
                    histogram.sum.as_secs_f64(),
                    histogram.count(),
                    &histogram.buckets(),
                    None,
                )
            },
        )
    }

    fn family<'a, V, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        kind: MetricType,
        series: impl IntoIterator<Item = (Labels<'a, N>, V)>,
        encode: impl Fn(&mut MetricEncoder, V) -> fmt::Result,
    ) -> fmt::Result {
        let mut family = self.0.encode_descriptor(name, help, None, kind)?;
        series.into_iter().try_for_each(|(labels, value)| match N {
            0 => encode(&mut family, value),
            _ => encode(&mut family.encode_family(&labels)?, value),
        })
    }
}

impl EncodeLabelValue for Label<'_> {
    fn encode(&self, out: &mut LabelValueEncoder) -> fmt::Result {
        let text = match self {
            Label::Number(number) => return EncodeLabelValue::encode(number, out),
            Label::Text(text) => text,
        };
        if !text.contains(|character| character == '\\' || is_invisible(character)) {
            return out.write_str(text);
        }
        text.char_indices().try_for_each(|(index, character)| {
            // A name that spells out an escape must not share a series with the name that has the character.
            let looks_escaped = text[index..].starts_with("\\u{");
            // The format has an escape only for a line feed, so the value gets the text `\u{1b}`.
            if looks_escaped || (character != '\n' && is_invisible(character)) {
                write!(out, "{}", character.escape_unicode())
            } else {
                out.write_char(character)
            }
        })
    }
}

//! Prometheus' text format, version 0.0.4.

use std::fmt::Write;
use std::time::Duration;

use skep_api::{DURATION_BOUNDS_US, DurationCounts};

use super::table::{Kind, Metric};

/// A page of metrics.
#[derive(Default)]
pub struct Page(String);

/// The samples of one metric, which the format requires to be adjacent.
pub struct Family<'a> {
    page: &'a mut String,
    metric: &'static Metric,
}

impl Page {
    /// Starts a metric; its samples follow.
    pub fn family(&mut self, metric: &'static Metric) -> Family<'_> {
        let Metric { name, kind, help, .. } = metric;
        self.put(format_args!("# HELP {name} {help}\n# TYPE {name} {}\n", kind.name()));
        Family { page: &mut self.0, metric }
    }

    /// A metric with one value.
    pub fn single(&mut self, metric: &'static Metric, value: u64) {
        self.family(metric).add(&[], value);
    }

    /// The text.
    pub(super) fn finish(self) -> String {
        self.0
    }

    fn put(&mut self, text: std::fmt::Arguments<'_>) {
        put(&mut self.0, text);
    }
}

impl Family<'_> {
    /// Adds a sample with its label values.
    pub fn add(&mut self, labels: &[&str], value: u64) {
        self.line("", labels, "", format_args!("{value}"));
    }

    /// The same in seconds.
    pub(super) fn add_time(&mut self, labels: &[&str], time: Duration) {
        self.line("", labels, "", format_args!("{}", time.as_secs_f64()));
    }

    /// Adds a duration histogram.
    pub fn add_durations(&mut self, labels: &[&str], durations: &DurationCounts) {
        debug_assert!(self.metric.kind == Kind::Histogram, "{}", self.metric.name);
        let mut total = 0;
        for (count, bound) in durations.counts.iter().zip(DURATION_BOUNDS_US) {
            total += count;
            let bound = format!("{}", Duration::from_micros(bound).as_secs_f64());
            self.line("_bucket", labels, &bound, format_args!("{total}"));
        }
        self.line("_bucket", labels, "+Inf", format_args!("{}", durations.total()));
        self.line("_sum", labels, "", format_args!("{}", durations.sum.as_secs_f64()));
        self.line("_count", labels, "", format_args!("{}", durations.total()));
    }

    /// One line; `bound` is the label of a histogram's buckets.
    fn line(&mut self, suffix: &str, labels: &[&str], bound: &str, value: std::fmt::Arguments<'_>) {
        let Metric { name, labels: names, .. } = self.metric;
        debug_assert_eq!(names.len(), labels.len(), "{name}");
        put(self.page, format_args!("{name}{suffix}"));
        let bound = Some(("le", bound)).filter(|(_, bound)| !bound.is_empty());
        let mut opening = '{';
        for (label, value) in names.iter().copied().zip(labels.iter().copied()).chain(bound) {
            put(self.page, format_args!("{opening}{label}=\"{}\"", escaped(value)));
            opening = ',';
        }
        let closing = if opening == ',' { "}" } else { "" };
        put(self.page, format_args!("{closing} {value}\n"));
    }
}

fn put(page: &mut String, text: std::fmt::Arguments<'_>) {
    // Writing to a String cannot fail.
    let _ = page.write_fmt(text);
}

fn escaped(value: &str) -> String {
    value.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNTER: Metric = Metric::new("a_total", Kind::Counter, &["x", "y"], "What A counts.");
    const TIMES: Metric = Metric::new("b_seconds", Kind::Histogram, &["x"], "How long B took.");

    #[test]
    fn a_page_is_what_prometheus_reads() {
        let mut page = Page::default();
        page.family(&COUNTER).add(&["1", "a \"quote\"\\\n"], 7);
        let mut counts = DurationCounts { sum: Duration::from_millis(1500), ..Default::default() };
        (counts.counts[0], counts.counts[14]) = (2, 1);
        page.family(&TIMES).add_durations(&["web"], &counts);
        let text = page.finish();
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[..6],
            [
                "# HELP a_total What A counts.",
                "# TYPE a_total counter",
                r#"a_total{x="1",y="a \"quote\"\\\n"} 7"#,
                "# HELP b_seconds How long B took.",
                "# TYPE b_seconds histogram",
                r#"b_seconds_bucket{x="web",le="0.0005"} 2"#,
            ]
        );
        assert_eq!(
            lines[18..],
            [
                r#"b_seconds_bucket{x="web",le="60"} 2"#,
                r#"b_seconds_bucket{x="web",le="+Inf"} 3"#,
                r#"b_seconds_sum{x="web"} 1.5"#,
                r#"b_seconds_count{x="web"} 3"#,
            ]
        );
    }
}

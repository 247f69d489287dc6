//! Stores the time series of one process, and formats them for Prometheus.
//!
//! All series are created together, from the table in `families.rs`. Memory therefore never grows, and recording needs
//! no mutex, which a forked child could inherit in the locked state.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use engine::Process;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

use super::families::{Family, Kind, families};
use super::series::Series;

static CURRENT: ArcSwapOption<Registry> = ArcSwapOption::const_empty();

/// The metrics of one process. `Display` returns them in the Prometheus text format.
pub(super) struct Registry {
    process: Process,
    /// Each family, with one series for each of its label values.
    families: Vec<(Family, Vec<Arc<Series>>)>,
}

impl Registry {
    /// Returns this process's registry. A forked child gets a new one, because it holds none of its parent's locks.
    pub(super) fn current() -> Arc<Registry> {
        let process = Process::current();
        loop {
            let stored = CURRENT.load();
            if let Some(registry) = stored.as_ref().filter(|found| found.process == process) {
                return Arc::clone(registry);
            }
            CURRENT.compare_and_swap(&stored, Some(Arc::new(Registry::new(process))));
        }
    }

    fn new(process: Process) -> Self {
        let with_series = |family: Family| {
            let new_series = |_| Arc::new(Series::new(family.kind.bounds()));
            let series = family.label_values.iter().map(new_series).collect();
            (family, series)
        };
        Registry {
            process,
            families: families().into_iter().map(with_series).collect(),
        }
    }

    fn find(&self, key: &Key) -> Option<Arc<Series>> {
        let mut families = self.families.iter();
        let (family, series) = families.find(|(family, _)| family.name == key.name())?;
        let value = key.labels().next().map_or("", |label| label.value());
        let index = family.label_values.iter().position(|one| *one == value)?;
        series.get(index).cloned()
    }
}

impl fmt::Display for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (family, all_series) in &self.families {
            let Family { name, label, .. } = family;
            writeln!(f, "# HELP {name} {}", family.help)?;
            writeln!(f, "# TYPE {name} {}", family.kind.name())?;
            for (value, series) in family.label_values.iter().zip(all_series) {
                match family.kind {
                    Kind::Histogram(_) => write_histogram(f, name, series)?,
                    _ if label.is_empty() => writeln!(f, "{name} {}", series.value())?,
                    _ => writeln!(f, "{name}{{{label}=\"{value}\"}} {}", series.value())?,
                }
            }
        }
        Ok(())
    }
}

fn write_histogram(f: &mut fmt::Formatter<'_>, name: &str, series: &Series) -> fmt::Result {
    // The count comes from the buckets, so that the two agree even while other threads record values.
    let mut total = 0;
    for (bound, count) in series.cumulative_buckets() {
        match bound.is_finite() {
            true => writeln!(f, "{name}_bucket{{le=\"{bound}\"}} {count}")?,
            false => writeln!(f, "{name}_bucket{{le=\"+Inf\"}} {count}")?,
        }
        total = count;
    }
    writeln!(f, "{name}_sum {}", series.value())?;
    writeln!(f, "{name}_count {total}")
}

/// Sends the engine's measurements to the registry of the current process.
pub(super) struct ProcessRecorder;

impl Recorder for ProcessRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let series = Registry::current().find(key);
        series.map_or_else(Counter::noop, |series| Counter::from_arc(series))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        let series = Registry::current().find(key);
        series.map_or_else(Gauge::noop, |series| Gauge::from_arc(series))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        let series = Registry::current().find(key);
        series.map_or_else(Histogram::noop, |series| Histogram::from_arc(series))
    }
}
